//! The stored format of delayed records and schedules. All times are wall times.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::batch::{Record, RecordReader};
use crate::machine::base::{Key, Place, Value, keys};
use crate::{DelayedItem, DelayedKind, Due, NewRecord, Schedule, api::ASSIGNED};

/// The first number in the key of a [`UniqueJob`]. The lower numbers are those of [`DelayedKind`].
pub const UNIQUE_JOB: u64 = 2;
/// The first number in the key of [`key::taken_until`].
pub const TAKEN_UNTIL: u64 = 3;

keys! {
    /// A record that a tick appends.
    delayed(due_ms: u64, number: u64) -> DelayedRow = Delayed[due_ms, number];
    /// In shard 0: a named record or a schedule, under the shard of its partition.
    named(shard: u32, due_ms: u64, number: u64) -> DelayedRow = Named[shard.into(), due_ms, number];
    /// A row of a hidden stream, under the ID of its restore.
    hidden(restore: u64, due_ms: u64, number: u64) -> DelayedRow = HiddenDelayed[restore, due_ms, number];
    by_id(kind: DelayedKind, stream: u64, id: &str) -> Slot = DelayedId[kind as u64, stream] + id;
    /// In shard 0, and in the shard of the job's partition.
    unique_job(stream: u64, name: &str) -> UniqueJob = DelayedId[UNIQUE_JOB, stream] + name;
    /// Outside shard 0: the offset below which all jobs were taken when the partition got its last unique job.
    taken_until((stream, partition): Place) -> u64 = DelayedId[TAKEN_UNTIL, stream, partition.into()];
    /// Exists while a timer sweeps the unique jobs, and precedes their rows.
    sweep() -> bool = DelayedId[UNIQUE_JOB];
    /// The order of a stream's records. Schedules have none.
    by_time(stream: u64, due_ms: u64, id: &str) -> (Slot, String) = DelayedOrder[stream, due_ms] + id;
    counts(stream: u64) -> StreamCounts = DelayedCounts[stream];
    /// No stream has the ID 0.
    totals() -> Totals = DelayedCounts[0];
}

/// The two numbers with which the key of a [`DelayedRow`] ends.
pub fn time_and_number(key: &[u8]) -> (u64, u64) {
    let both = u128::from_be_bytes(*key.last_chunk().expect("the key ends with two numbers"));
    ((both >> 64) as u64, both as u64)
}

/// A delayed record or a schedule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DelayedRow {
    /// For a schedule: the time of the leader's next look, which is the highest number during a pause.
    pub due_ms: u64,
    pub place: Place,
    /// A batch with the one record.
    pub batch: Bytes,
    /// `None` before the fifth set of rules. Only a row with a label is indexed.
    pub label: Option<Label>,
    /// Only a named record can have one, from cluster version 13 on.
    pub rule: Option<NameRule>,
}

/// The part of a put that later puts under its name must know.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NameRule {
    /// The record keeps its name until a worker takes it.
    Unique,
    /// No debounce postpones the record beyond this time.
    Latest(u64),
}

/// The last job that a unique record of a name has become.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UniqueJob {
    pub place: Place,
    pub offset: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Label {
    pub id: String,
    pub schedule: Option<Schedule>,
}

impl Label {
    pub fn kind(&self) -> DelayedKind {
        if self.schedule.is_some() { DelayedKind::Schedule } else { DelayedKind::Record }
    }

    pub fn is_named(&self) -> bool {
        !self.id.starts_with(ASSIGNED)
    }
}

/// The label and the rule follow the other fields, so a row without them has the bytes that it always had.
impl Value for DelayedRow {
    fn encode(&self) -> Vec<u8> {
        let bytes = crate::encode(&(self.due_ms, self.place, &self.batch), Vec::new());
        let bytes = self.label.iter().fold(bytes, |bytes, label| crate::encode(label, bytes));
        self.rule.iter().fold(bytes, |bytes, rule| crate::encode(rule, bytes))
    }

    fn decode(_: &[u8], value: &[u8]) -> Option<DelayedRow> {
        let ((due_ms, place, batch), rest) = postcard::take_from_bytes(value).ok()?;
        if rest.is_empty() {
            return Some(DelayedRow { due_ms, place, batch, label: None, rule: None });
        }
        let (label, rest) = postcard::take_from_bytes(rest).ok()?;
        let rule = if rest.is_empty() { None } else { Some(postcard::from_bytes(rest).ok()?) };
        Some(DelayedRow { due_ms, place, batch, label: Some(label), rule })
    }
}

impl DelayedRow {
    pub fn schedule(&self) -> Option<&Schedule> {
        self.label.as_ref()?.schedule.as_ref()
    }

    /// The row of a schedule with a new state, and a new time for the leader's next look.
    pub fn with_schedule(self, (schedule, due_ms): (Schedule, u64)) -> DelayedRow {
        let label = self.label.map(|label| Label { schedule: Some(schedule), ..label });
        DelayedRow { due_ms, label, ..self }
    }

    /// `None` if the batch is invalid, which only an earlier release has accepted from a forged backup.
    pub fn record(&self) -> Option<Record> {
        Some(RecordReader::new(&self.batch).ok()?.read().ok()??.to_record())
    }

    /// The record with its partition and timestamp.
    pub fn new_record(&self) -> Option<NewRecord> {
        let Record { timestamp_ms, key, value, headers, .. } = self.record()?;
        let timestamp_ms = timestamp_ms.try_into().ok();
        Some(NewRecord { partition: Some(self.place.1), key, value, headers, timestamp_ms, due: Due::Now })
    }

    /// A row with a label as a list shows it. An invalid batch stays listed, so that it can be cancelled.
    pub fn into_item(self) -> Option<DelayedItem> {
        let record =
            self.new_record().unwrap_or(NewRecord { partition: Some(self.place.1), ..NewRecord::default() });
        let Label { id, schedule } = self.label?;
        Some(DelayedItem { id, due_ms: self.due_ms, record, schedule })
    }
}

/// The place of a [`DelayedRow`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Slot {
    /// For a named row: the shard of its partition.
    pub shard: Option<u32>,
    pub due_ms: u64,
    /// A named row gets a new number with each change by a client.
    pub number: u64,
    /// [`Schedule::handled_until_ms`], or 0.
    pub handled_until_ms: u64,
}

impl Slot {
    pub fn key(self) -> Key<DelayedRow> {
        match self.shard {
            Some(shard) => key::named(shard, self.due_ms, self.number),
            None => key::delayed(self.due_ms, self.number),
        }
    }
}

/// The indexed rows of a stream in this shard. A stream without any has no such row.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StreamCounts {
    pub records: u64,
    pub schedules: u64,
    /// Time and ID of the first record. Scans begin there, and so pass none of the deleted rows before it.
    pub first: Option<(u64, String)>,
}

/// The indexed rows of all streams in this shard.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Totals {
    pub assigned: u64,
    pub named: u64,
    pub schedules: u64,
    /// For each shard: time and number of the first named row.
    pub firsts: BTreeMap<u32, (u64, u64)>,
    /// Time and number from which the search for rows without a label continues.
    pub unindexed_from: (u64, u64),
    /// An upper bound for the schedules' `handled_until_ms`. A schedule that waits for a clock counts with a lower time.
    pub handled_until_ms: u64,
    /// The ID that the last removal by a client has taken. A move of an assigned ID counts too.
    pub removal_id: u64,
}
