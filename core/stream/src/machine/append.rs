//! Appends of the native API, and delayed records.

use std::collections::BTreeMap;

use super::{
    Machine, Step,
    catalog::place_of,
    log::check_size,
    require,
    schema::{DelayedBatch, Place, key},
    within,
};
use crate::{
    Cleanup, NewRecord, RecordPosition, Refusal, RuleSet, Stream, batch,
    limits::{COMMAND_BYTES_MAX, DELAY_MS_MAX, DELAYED_BYTES_MAX, DELAYED_MAX},
};

/// Most delayed records, and most of their bytes, that one tick appends.
const RELEASED_PER_TICK: (usize, usize) = (1_024, 2 * 1024 * 1024);

/// Refuses a record without a key for a compacted stream. `index` is the record's place in its request.
pub(super) fn check_key(stream: &Stream, record: &NewRecord, index: Option<usize>) -> Step {
    if record.key.is_some() || !stream.contract.cleanup.contains(&Cleanup::Compact) {
        return Ok(());
    }
    let mut message = "the stream has cleanup = compact, so each record needs a key".to_owned();
    message.extend(index.map(|index| format!("; the record at index {index} has none")));
    Err(Refusal::Invalid(message).into())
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
        self.append_records(stream, records, any, stream.contract.batch_bytes_max)
    }

    /// The target's limits do not apply: a refusal would block the letter's origin.
    pub(super) fn append_dead_letter(
        &mut self,
        target: &Stream,
        record: NewRecord,
        partition: Option<u32>,
    ) -> Step {
        types::mark!("dead_letter_moved");
        let record = NewRecord { partition, deliver_at_ms: None, ..record };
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
        let any = any.unwrap_or_else(|| batch::partition_of(&self.next_id().to_be_bytes(), partitions));
        let mut appended = Vec::with_capacity(records.len());
        let mut batches = BTreeMap::<Place, Vec<usize>>::new();
        for (number, record) in records.iter().enumerate() {
            let partition = record.partition_among(partitions).unwrap_or(any);
            let place = place_of(stream, partition)?;
            appended.push(RecordPosition { partition, offset: None });
            match record.deliver_at_ms.filter(|due_wall_ms| *due_wall_ms > self.wall_ms) {
                Some(due_wall_ms) => self.delay(place, record, due_wall_ms, bytes_max)?,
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

    fn delay(&mut self, place: Place, record: &NewRecord, due_wall_ms: u64, bytes_max: u64) -> Step {
        let batch = batch::encode(&[record], due_wall_ms);
        self.head.delayed += 1;
        if !self.is_decided {
            if due_wall_ms - self.wall_ms > DELAY_MS_MAX {
                let message =
                    format!("deliver_at_ms is more than a year after the current time, {}", self.wall_ms);
                return Err(Refusal::Invalid(message).into());
            }
            within(self.head.delayed, DELAYED_MAX, "delayed records of a keyspace")?;
            check_size(batch.len(), bytes_max.min(DELAYED_BYTES_MAX as u64))?;
        }
        self.head.due_wall_ms = self.head.due_wall_ms.min(due_wall_ms);
        let key = key::delayed(due_wall_ms, self.next_id());
        self.rows.put(key, &DelayedBatch { due_wall_ms, place, batch: batch.into() });
        Ok(())
    }

    /// Appends delayed records that are due.
    pub(super) fn release_delayed(&mut self) -> Step {
        let (mut records, mut bytes) = RELEASED_PER_TICK;
        let mut from = key::delayed(self.head.due_wall_ms, 0);
        while self.head.due_wall_ms <= self.wall_ms && records > 0 && bytes > 0 {
            let first = self.rows.take(from.onwards(0), 1)?.pop();
            self.head.due_wall_ms = first.as_ref().map_or(u64::MAX, |(_, delayed)| delayed.due_wall_ms);
            let Some((key, delayed)) = first.filter(|_| self.head.due_wall_ms <= self.wall_ms) else { break };
            from = key;
            self.rows.delete(from.clone());
            self.head.delayed -= 1;
            (records, bytes) = (records - 1, bytes.saturating_sub(delayed.batch.len()));
            if let Some(stream) = self.rows.stream_by_id(delayed.place.0)? {
                types::mark!("delayed_record_appended");
                let mut log = self.rows.log(delayed.place)?;
                self.append_batch(&stream.contract, &mut log, delayed.batch.into())?;
            }
        }
        Ok(())
    }
}
