//! The streams' part of the recovery from a lost majority: offsets and IDs jump, so that those which only the lost
//! nodes knew are never assigned again.

use storage::{ReadRows, STATE_FILE, StoreError};
use types::{GroupId, Now};

use super::{Machine, Step, Writes, rows::Rows, schema::key, split};
use crate::{Producer, batch};

impl<'a> Machine<'a> {
    /// Moves all IDs and the end of each partition ahead by `by`, which is at least 1. Open transactions are aborted,
    /// and all producers are forgotten, because their last sequence numbers and epochs may be lost.
    ///
    /// # Errors
    /// If the rows cannot be read, or contradict each other.
    pub fn recover(
        rows: &'a dyn ReadRows,
        group: GroupId,
        term: u64,
        wall_ms: u64,
        ids_from: u64,
        by: u64,
    ) -> Result<Writes, StoreError> {
        // The last reading of the clock is repeated, so no time passes.
        let mono_ms = Rows::new(rows, group).get(&key::head())?.map_or(0, |head| head.mono_ms);
        let mut machine =
            Machine::begin(rows, group, term, Now { mono_ms, wall_ms })?.with_ids_from(ids_from);
        split(machine.jump(by))?.map_err(|refusal| StoreError::Corrupt {
            file: STATE_FILE.to_owned(),
            reason: format!("the streams of group {group} cannot be recovered: {refusal}"),
        })?;
        Ok(machine.finish())
    }

    fn jump(&mut self, by: u64) -> Step {
        self.head.last_id += by;
        self.head.version += by;
        // Readers move only past batches, so a marker ends each gap. Its producer has no records.
        let marker = batch::marker(Producer { id: self.next_producer_id(), epoch: 0 }, true, self.wall_ms);
        for (_, stream) in self.rows.take(key::stream("").onwards(0), usize::MAX)? {
            for partition in 0..stream.contract.partitions {
                let mut log = self.rows.log((stream.id, partition))?;
                self.close_segment(&mut log);
                self.review_in(&mut log, 0);
                log.end += by - 1;
                self.append_batch(&stream.contract, &mut log, marker.clone())?;
            }
        }
        // The markers of the aborted transactions follow the gap, where no offset was assigned before.
        for (_, mut row) in self.rows.take(key::producer(0).onwards(0), usize::MAX)? {
            self.finish_transaction(&mut row, false)?;
            self.forget_producer(row.producer.id)?;
        }
        Ok(())
    }
}
