//! `cleanup = consumed` for the partitions of other shards than shard 0, which has the offsets.
//!
//! A commit lists its partition in shard 0, whose leader then trims it by a transaction. Shard 0 decides that
//! transaction from the current offsets and contract, so no trim overtakes a reset.

use std::collections::BTreeMap;

use storage::{ReadRows, StoreError};
use types::GroupId;

use super::{
    Machine, Step,
    rows::Rows,
    schema::{Place, key},
    split,
};
use crate::{Cleanup, Partition, PartitionAction, Refusal, Stream, TxnPart, TxnStep};

/// Most partitions of one [`TrimPage`].
const PAGE_PARTITIONS: usize = 64;

/// The trims for some of the listed partitions.
#[derive(Debug, Default)]
pub struct TrimPage {
    /// One transaction for each shard, so that a stopped shard delays no other shard.
    pub transactions: BTreeMap<u32, TxnPart>,
    /// The partition at which the next page begins.
    pub next: Option<(u64, u32)>,
}

/// The trims that are due from a partition on, by the rows of shard 0.
pub fn due_trims(rows: &dyn ReadRows, group: GroupId, from: (u64, u32)) -> Result<TrimPage, StoreError> {
    Ok(split(Rows::new(rows, group).due_trims(from))?.unwrap_or_default())
}

impl Rows<'_> {
    fn due_trims(&self, from: Place) -> Step<TrimPage> {
        let listed = self.take(key::consumed(from).onwards(0), PAGE_PARTITIONS + 1)?;
        let mut page =
            TrimPage { next: listed.get(PAGE_PARTITIONS).map(|(_, place)| *place), ..TrimPage::default() };
        let shards = self.shard_row()?.shards;
        for (_, place) in listed.into_iter().take(PAGE_PARTITIONS) {
            let Some(stream) = self.stream_by_id(place.0)? else { continue };
            let before = self.consumed(&stream.contract, place)?;
            let step =
                |action| TxnStep::routed(Partition::new(&stream.name, place.1), stream.route(shards), action);
            let steps = &mut page.transactions.entry(stream.shard_of(place.1, shards)).or_default().then;
            steps.push(step(PartitionAction::CheckConsumed { before }));
            if before > self.known_log(&stream, place)?.start {
                steps.push(step(PartitionAction::Trim { before }));
            }
        }
        Ok(page)
    }
}

impl Machine<'_> {
    /// Lists a stream's partitions in other shards, whose offsets may allow a trim under a new or restored contract.
    pub(super) fn review_elsewhere(&mut self, stream: &Stream) -> Step {
        (0..stream.contract.partitions).try_for_each(|partition| self.list_for_trim(stream, partition))
    }

    /// Lists one partition, if another shard has it and its records go once they are consumed.
    pub(super) fn list_for_trim(&mut self, stream: &Stream, partition: u32) -> Step {
        if self.rows.shard() == 0
            && stream.contract.cleanup.contains(&Cleanup::Consumed)
            && !self.rows.owns(stream, partition)?
        {
            let place = (stream.id, partition);
            self.rows.put(key::consumed(place), &place);
        }
        Ok(())
    }

    pub(super) fn check_consumed(&mut self, stream: &Stream, place: Place, before: u64) -> Step {
        let consumed = self.rows.consumed(&stream.contract, place)?;
        if consumed < before && !has_bug!(TrimOvertakesReset) {
            types::mark!("outdated_trim_refused");
            return Err(Refusal::Taken.into());
        }
        if consumed == before {
            self.rows.delete(key::consumed(place));
        }
        Ok(())
    }

    pub(super) fn trim_consumed(&mut self, place: Place, before: u64) -> Step {
        types::mark!("consumed_trimmed");
        let mut log = self.rows.log(place)?;
        let start = before.min(log.stable());
        self.raise_start(&mut log, start)?;
        self.review_in(&mut log, 0);
        self.save_log(&log);
        Ok(())
    }
}
