//! Appends of the native API.

use std::collections::BTreeMap;

use super::{Machine, Step, catalog::place_of, log::check_size, require, schema::Place};
use crate::{
    Cleanup, Due, NewRecord, RecordPosition, Refusal, RuleSet, Stream, batch, limits::COMMAND_BYTES_MAX,
};

/// Refuses a record without a key for a compacted stream. `index` is the record's place in its request.
pub(super) fn check_key(stream: &Stream, record: &NewRecord, index: Option<usize>) -> Step {
    if record.key.is_some() || !stream.contract.cleanup.contains(&Cleanup::Compact) {
        return Ok(());
    }
    let mut message = "the stream has cleanup = compact, so each record needs a key".to_owned();
    message.extend(index.map(|index| format!("; the record at index {index} has none")));
    Err(Refusal::Invalid(message).into())
}

/// The partition for records without a key, which a number from the shard's counter selects.
pub(super) fn partition_by_lot(lot: u64, partitions: u32) -> u32 {
    batch::partition_of(&lot.to_be_bytes(), partitions)
}

impl Machine<'_> {
    pub(super) fn append(&mut self, name: &str, records: &[NewRecord]) -> Step<Vec<RecordPosition>> {
        let stream = self.rows.stream(name)?;
        require(self.rows.shard_row()?.shards == 1, Refusal::OtherShard)?;
        self.append_to(&stream, records, None)
    }

    pub(super) fn append_routed(
        &mut self,
        name: &str,
        expected: (u64, u32),
        any: Option<u32>,
        records: &[NewRecord],
    ) -> Step<Vec<RecordPosition>> {
        let (stream, any) = self.rows.routed(name, expected)?.zip(any).ok_or(Refusal::Taken)?;
        let partitions = stream.contract.partitions;
        if self.rules < RuleSet::Third && !self.rows.is_spread(&stream)? {
            return self.append_to(&stream, records, None);
        }
        for record in records {
            let (_, partition) = place_of(&stream, record.partition_among(partitions).unwrap_or(any))?;
            if !self.rows.owns(&stream, partition)? {
                return Err(Refusal::spread(name, "an atomic append to partitions in several shards").into());
            }
        }
        self.append_to(&stream, records, Some(any))
    }

    pub(super) fn append_to(
        &mut self,
        stream: &Stream,
        records: &[NewRecord],
        any: Option<u32>,
    ) -> Step<Vec<RecordPosition>> {
        let names_record = self.rules != RuleSet::First && records.len() > 1;
        for (index, record) in records.iter().enumerate() {
            check_key(stream, record, names_record.then_some(index))?;
        }
        self.append_of_client(stream, records, any)
    }

    /// Appends within the stream's limits. A refusal discards the appended batches with the rest of the entry.
    pub(super) fn append_of_client(
        &mut self,
        stream: &Stream,
        records: &[NewRecord],
        any: Option<u32>,
    ) -> Step<Vec<RecordPosition>> {
        let appended = self.append_records(stream, records, any, stream.contract.batch_bytes_max)?;
        if !self.is_decided && !self.is_consuming {
            for positions in appended.chunk_by(|one, next| one.partition == next.partition) {
                self.rows.check_queue_room(stream, positions[0].partition)?;
            }
        }
        Ok(appended)
    }

    pub(super) fn append_dead_letter(
        &mut self,
        target: &Stream,
        record: NewRecord,
        partition: Option<u32>,
    ) -> Step {
        types::mark!("dead_letter_moved");
        self.append_accepted(target, record, partition)
    }

    /// Appends a record that the keyspace has already. The target's limits do not apply: a refusal would block the
    /// record's origin.
    pub(super) fn append_accepted(
        &mut self,
        target: &Stream,
        record: NewRecord,
        partition: Option<u32>,
    ) -> Step {
        let record = NewRecord { partition, due: Due::Now, ..record };
        self.append_records(target, &[record], partition, 2 * COMMAND_BYTES_MAX as u64).map(drop)
    }

    /// Appends one batch to each partition that gets records. `any` is the partition for records without a key.
    pub(super) fn append_records(
        &mut self,
        stream: &Stream,
        records: &[NewRecord],
        any: Option<u32>,
        bytes_max: u64,
    ) -> Step<Vec<RecordPosition>> {
        let partitions = stream.contract.partitions;
        let any = any.unwrap_or_else(|| partition_by_lot(self.next_id(), partitions));
        let mut appended = Vec::with_capacity(records.len());
        let mut batches = BTreeMap::<Place, Vec<usize>>::new();
        for (number, record) in records.iter().enumerate() {
            let partition = record.partition_among(partitions).unwrap_or(any);
            let place = place_of(stream, partition)?;
            appended.push(RecordPosition { partition, offset: None, delay: None });
            match Some(record.due.time_ms(self.wall_ms)).filter(|due_wall_ms| *due_wall_ms > self.wall_ms) {
                Some(due_ms) => {
                    appended[number].delay = self.delay((stream, place), record, due_ms, bytes_max)?
                }
                None => batches.entry(place).or_default().push(number),
            }
        }
        for (place, numbers) in batches {
            let own: Vec<_> = numbers.iter().map(|number| &records[*number]).collect();
            let batch = batch::encode(&own, self.wall_ms);
            if !self.is_decided {
                check_size(batch.len(), bytes_max)?;
            }
            let mut log = self.rows.log(place)?;
            let first = self.append_batch(&stream.contract, &mut log, batch)?.offset;
            (first..).zip(numbers).for_each(|(offset, number)| appended[number].offset = Some(offset));
        }
        Ok(appended)
    }
}
