//! Removal of a stream's oldest entries: the options `MAXLEN`, `MINID` and `LIMIT` of `XADD` and `XTRIM`.

use bytes::Bytes;

use super::{id::EntryId, not_negative, stream::Stream, unlimited_if_zero};
use crate::{Failure, View, arguments::is};

/// A trim with `~` removes whole batches of at most this many entries and about this many bytes. Most commands that
/// add to a capped stream then change only its last leaf.
const BATCH_ENTRIES_MAX: usize = 100;
const BATCH_BYTES: usize = 4_096;

/// Most entries that a trim with `~` and without `LIMIT` removes.
const DEFAULT_LIMIT: u64 = 10_000;

#[derive(Clone, Copy)]
enum Threshold {
    MaxLength(u64),
    MinId(EntryId),
}

/// Options of a trim. The default removes nothing.
#[derive(Default)]
pub(super) struct Trim {
    threshold: Option<Threshold>,
    is_approximate: bool,
    limit: Option<u64>,
}

impl Trim {
    /// Parses one option, and returns the arguments after it; `None` if they begin with no option of a trim.
    pub fn parse_option<'a>(&mut self, arguments: &'a [Bytes]) -> Result<Option<&'a [Bytes]>, Failure> {
        let [name, value, rest @ ..] = arguments else { return Ok(None) };
        if is(name, "limit") {
            self.limit = Some(not_negative(value, "ERR The LIMIT argument must be >= 0.")?);
            return Ok(Some(rest));
        }
        if !is(name, "maxlen") && !is(name, "minid") {
            return Ok(None);
        }
        if self.threshold.is_some() {
            return Err(syntax("MAXLEN and MINID options at the same time are not compatible"));
        }
        self.is_approximate = value == "~";
        let (value, rest) =
            rest.split_first().filter(|_| value == "~" || value == "=").unwrap_or((value, rest));
        self.threshold = Some(if is(name, "maxlen") {
            Threshold::MaxLength(not_negative(value, "ERR The MAXLEN argument must be >= 0.")?)
        } else {
            Threshold::MinId(EntryId::parse(value)?)
        });
        Ok(Some(rest))
    }

    /// Checks that the options fit together.
    pub fn validate(&self, needs_threshold: bool) -> Result<(), Failure> {
        match (self.threshold, self.limit) {
            (None, Some(1..)) => Err(syntax("LIMIT cannot be used without specifying a trimming strategy")),
            (None, _) if needs_threshold => Err(syntax("XTRIM must be called with a trimming strategy")),
            (_, Some(_)) if !self.is_approximate => {
                Err(syntax("LIMIT cannot be used without the special ~ option"))
            }
            _ => Ok(()),
        }
    }

    /// Removes entries, and returns their number.
    pub fn apply(&self, view: &mut View<'_>, stream: &mut Stream) -> Result<u64, Failure> {
        let mut count = match self.threshold {
            None => return Ok(0),
            Some(Threshold::MaxLength(length)) => stream.len().saturating_sub(length),
            Some(Threshold::MinId(id)) => id.rank_in(view, stream.entries())?.min(stream.len()),
        };
        if self.is_approximate {
            count = count.min(self.limit.map_or(DEFAULT_LIMIT, unlimited_if_zero));
            if (1..stream.len()).contains(&count) {
                let entry_bytes = stream.entries().get(view, 0)?.value.len().max(1);
                let batch = (BATCH_BYTES / entry_bytes).clamp(1, BATCH_ENTRIES_MAX) as u64;
                // Batches count from the first entry that was ever added.
                let removed = (stream.entries_added as u64).saturating_sub(stream.len() - count);
                count = count.saturating_sub(removed % batch);
            }
        }
        stream.entries().remove(view, 0..count)?;
        stream.collection.count -= count;
        Ok(count)
    }
}

fn syntax(reason: &str) -> Failure {
    Failure::new(format!("{}, {reason}", Failure::SYNTAX))
}
