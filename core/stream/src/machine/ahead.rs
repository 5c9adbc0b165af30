//! Offsets beyond the end of a partition, which Kafka's tools commit when they copy a group before its records.
//!
//! A group skips the records below such an offset. No committed or staged offset is therefore beyond the end if the
//! stream's contract relies on it.

use super::{
    Step, require,
    rows::Rows,
    schema::{Log, key},
};
use crate::{Contract, Delivery, Partition, Refusal, Stream};

/// The highest offset that a change can commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OffsetLimit {
    /// The partition's end.
    End,
    /// The partition's end if the contract relies on the group's offsets, and otherwise none.
    ByContract,
}

impl Contract {
    /// Whether `delivery = exactly_once` or `cleanup = consumed` takes a group's offset as proof that the group has
    /// processed the records below it.
    pub fn relies_on_offsets(&self, group: &str) -> bool {
        self.delivery == Delivery::ExactlyOnce || self.groups.iter().any(|name| name == group)
    }
}

impl Rows<'_> {
    /// The partition, if a group can commit an offset in it. The end of another shard's partition is unknown here.
    pub fn committable(
        &self,
        group: &str,
        at: &Partition,
        offset: u64,
        limit: OffsetLimit,
    ) -> Step<(Stream, Log)> {
        let (stream, log) = self.any_partition(at)?;
        let is_free = limit == OffsetLimit::ByContract && !stream.contract.relies_on_offsets(group);
        require(
            is_free || offset <= log.end || !self.owns(&stream, at.partition)?,
            Refusal::OutOfRange { offset, start: log.start, end: log.end },
        )?;
        Ok((stream, log))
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
                let (partition, end) = (progress.place.1, self.log(progress.place)?.end);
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
