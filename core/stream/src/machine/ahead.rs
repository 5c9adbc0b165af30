//! Offsets beyond the end of a partition, which Kafka's tools commit when they copy a group before its records.
//!
//! A group skips the records below such an offset. No committed or staged offset is therefore beyond the end if the
//! stream's contract relies on it.

use super::{
    Machine, Step, require,
    rows::Rows,
    schema::{Log, Place, Progress, key},
};
use crate::{Contract, Delivery, Partition, Refusal, Stream};

/// The highest offset that a change can commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OffsetLimit {
    /// The partition's end.
    End,
    /// The same, but the sender has checked the end of another shard's partition, and names the stream's ID.
    CheckedEnd,
    /// The partition's end if the contract relies on the group's offsets, and otherwise none.
    ByContract,
}

impl Contract {
    /// Whether `delivery = exactly_once` or `groups` takes a group's offset as proof that the group has
    /// processed the records below it.
    pub fn relies_on_offsets(&self, group: &str) -> bool {
        self.delivery == Delivery::ExactlyOnce || self.names_group(group)
    }
}

impl Rows<'_> {
    /// The partition, if a group can commit an offset in it. In another shard's partition, only an offset that the
    /// contract relies on is checked here.
    pub fn committable(
        &self,
        group: &str,
        at: &Partition,
        offset: u64,
        limit: OffsetLimit,
    ) -> Step<(Stream, Log)> {
        let (stream, log) = self.any_partition(at)?;
        let is_relied_on = stream.contract.relies_on_offsets(group);
        let end = match self.owns(&stream, at.partition)? {
            true if is_relied_on || limit != OffsetLimit::ByContract => log.end,
            false if is_relied_on && limit != OffsetLimit::CheckedEnd => {
                let progress =
                    self.progress(self.get(&key::group(group))?.map_or(0, |group| group.id), log.place)?;
                self.known_end(&stream, &progress)?.max(progress.next())
            }
            _ => u64::MAX,
        };
        require(offset <= end, Refusal::OutOfRange { offset, start: log.start, end })?;
        Ok((stream, log))
    }

    /// A partition's end. For another shard it is a lower bound, since ends never go back: the last noted end, or that of
    /// the group's last poll.
    fn known_end(&self, stream: &Stream, progress: &Progress) -> Step<u64> {
        if self.owns(stream, progress.place.1)? {
            return Ok(self.log(progress.place)?.end);
        }
        Ok(self.get(&key::end(progress.place))?.max(progress.claim.map(|(_, until)| until)).unwrap_or(0))
    }

    /// Refuses a contract that would begin to rely on an offset beyond the end. Only `CommitAhead` and `StageAhead`
    /// store such offsets, so no entry before cluster version 7 is refused.
    pub fn check_reliance(&self, stream: &Stream, contract: &Contract) -> Step {
        let mut names = contract.groups.clone();
        if contract.delivery == Delivery::ExactlyOnce && stream.contract.delivery != Delivery::ExactlyOnce {
            self.scan(key::group("").onwards(0), |_, group| {
                if group.streams.binary_search_by_key(&stream.id, |(id, _)| *id).is_ok() {
                    names.push(group.name);
                }
                true
            })?;
        }
        for name in names.iter().filter(|name| !stream.contract.relies_on_offsets(name)) {
            let Some(group) = self.get(&key::group(name))? else { continue };
            for (_, progress) in self.take(key::progress(group.id, (stream.id, 0)).onwards(2), usize::MAX)? {
                let offset =
                    progress.staged.iter().map(|(_, staged)| staged.next).fold(progress.next(), u64::max);
                let (partition, end) = (progress.place.1, self.known_end(stream, &progress)?);
                if offset > end {
                    return Err(Refusal::Invalid(format!(
                        "group {name:?} has offset {offset} in partition {partition}, which ends at {end}, so the \
                         group would skip records; move the offset back first with quorate stream reset"
                    ))
                    .into());
                }
            }
        }
        Ok(())
    }
}

impl Machine<'_> {
    pub(super) fn note_ends(&mut self, ends: &[(Place, u64)]) -> Step {
        for &(place, end) in ends {
            if self.rows.get(&key::stream_name(place.0))?.is_some()
                && self.rows.get(&key::end(place))?.unwrap_or(0) < end
            {
                self.rows.put(key::end(place), &end);
            }
        }
        Ok(())
    }
}
