//! Parsing of arguments that several commands share.

use bytes::Bytes;

use super::{
    Answer, Failure, glob,
    number::whole,
    reply::Reply,
    view::{Expiry, View},
};

/// Unit and reference point of a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Time {
    Seconds,
    Millis,
    UnixSeconds,
    UnixMillis,
}

impl Time {
    /// `EX`, `PX`, `EXAT` or `PXAT`.
    pub(super) fn of_option(word: &[u8]) -> Option<Time> {
        match word.to_ascii_uppercase().as_slice() {
            b"EX" => Some(Time::Seconds),
            b"PX" => Some(Time::Millis),
            b"EXAT" => Some(Time::UnixSeconds),
            b"PXAT" => Some(Time::UnixMillis),
            _ => None,
        }
    }

    /// Whether the time counts from the Unix epoch.
    pub(super) fn is_absolute(self) -> bool {
        matches!(self, Time::UnixSeconds | Time::UnixMillis)
    }

    /// Milliseconds from now until a time; 0 or less if it has passed.
    pub(super) fn left_ms(self, view: &View, text: &[u8], command: &str) -> Result<i64, Failure> {
        let given = whole(text)?;
        let invalid = || Failure::new(format!("ERR invalid expire time in '{command}' command"));
        let seconds = matches!(self, Time::Seconds | Time::UnixSeconds);
        let given = if seconds { given.checked_mul(1_000).ok_or_else(invalid)? } else { given };
        let now_ms = view.now_ms() as i64;
        if matches!(self, Time::Seconds | Time::Millis) {
            given.checked_add(now_ms).ok_or_else(invalid)?;
            return Ok(given);
        }
        Ok(given.saturating_sub(now_ms))
    }

    /// Like [`Time::left_ms`], but a relative time of 0 or less is an error.
    pub(super) fn expiry(self, view: &View, text: &[u8], command: &str) -> Result<Expiry, Failure> {
        let left_ms = self.left_ms(view, text, command)?;
        if whole(text)? <= 0 {
            return Err(Failure::new(format!("ERR invalid expire time in '{command}' command")));
        }
        Ok(lives_for(left_ms))
    }
}

/// An expiry after this number of milliseconds.
pub(super) fn lives_for(left_ms: i64) -> Expiry {
    Expiry::In(u64::try_from(left_ms).unwrap_or(0))
}

/// Whether an argument is this word, in upper or lower case.
pub(super) fn is(argument: &[u8], word: &str) -> bool {
    argument.eq_ignore_ascii_case(word.as_bytes())
}

/// The part of a list of this length between two indexes, clamped to the list. Negative indexes count from the end.
/// `None` if the part is empty.
pub(super) fn span(start: i64, end: i64, length: usize) -> Option<std::ops::Range<usize>> {
    let length = length as i64;
    let from_start = |index: i64| if index < 0 { (index.saturating_add(length)).max(0) } else { index };
    let (start, end) = (from_start(start), if end < -length { return None } else { from_start(end) });
    let end = end.min(length - 1);
    (start <= end).then(|| start as usize..end as usize + 1)
}

/// Splits arguments into pairs. An odd number is reported as a wrong number of arguments for the command.
pub(super) fn pairs<'a>(
    arguments: &'a [Bytes],
    command: &str,
) -> Result<impl Iterator<Item = (&'a Bytes, &'a Bytes)>, Failure> {
    if arguments.is_empty() || !arguments.len().is_multiple_of(2) {
        return Err(Failure::wrong_count(command));
    }
    Ok(arguments.chunks_exact(2).map(|pair| (&pair[0], &pair[1])))
}

/// Draws `count` random elements without repetition. A negative number draws that many with repetition.
pub(super) fn picked<T: Clone>(view: &mut View, all: &[T], count: i64) -> Result<Vec<T>, Failure> {
    if all.is_empty() {
        return Ok(Vec::new());
    }
    let many = usize::try_from(count.unsigned_abs()).unwrap_or(usize::MAX);
    if count < 0 {
        if many > PICKED_MAX {
            return Err(Failure::known("ERR value is out of range"));
        }
        return Ok((0..many).map(|_| all[view.chance(all.len())].clone()).collect());
    }
    let mut left: Vec<&T> = all.iter().collect();
    Ok((0..many.min(all.len())).map(|_| left.swap_remove(view.chance(left.len())).clone()).collect())
}

/// Most members that are drawn with repetition, since the response is in memory.
const PICKED_MAX: usize = 65_536;

/// Keys that follow their number, and the remaining arguments. Errors have the messages of commands on sorted sets.
pub(super) fn counted_keys<'a>(
    arguments: &'a [Bytes],
    command: &str,
) -> Result<(&'a [Bytes], &'a [Bytes]), Failure> {
    let count = usize::try_from(whole(&arguments[0])?).unwrap_or(0);
    if count == 0 {
        return Err(Failure::new(format!("ERR at least 1 input key is needed for '{command}' command")));
    }
    if count > arguments.len() - 1 {
        return Err(Failure::SYNTAX);
    }
    Ok(arguments[1..].split_at(count))
}

/// Response to a scan within a key: all matches at once, and the final cursor.
pub(super) fn scanned<T>(
    arguments: &[Bytes],
    members: impl IntoIterator<Item = (Bytes, T)>,
    value: impl Fn(T) -> Option<Reply>,
) -> Answer {
    let cursor = std::str::from_utf8(&arguments[2]).ok().and_then(|text| text.parse::<u64>().ok());
    cursor.ok_or(Failure::known("ERR invalid cursor"))?;
    if arguments.len().is_multiple_of(2) {
        return Err(Failure::SYNTAX);
    }
    let mut pattern: &[u8] = b"*";
    for option in arguments[3..].chunks_exact(2) {
        if is(&option[0], "match") {
            pattern = &option[1];
        } else if !is(&option[0], "count") || whole(&option[1])? < 1 {
            return Err(Failure::SYNTAX);
        }
    }
    let matching = members.into_iter().filter(|(member, _)| glob::matches(pattern, member));
    let found = matching.flat_map(|(member, rest)| [Some(Reply::Bulk(member)), value(rest)]).flatten();
    Ok(Reply::Array(vec![Reply::text("0"), Reply::Array(found.collect())]))
}
