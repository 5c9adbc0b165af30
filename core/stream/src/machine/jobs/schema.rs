//! The stored format of queues.

use std::{collections::BTreeMap, ops::Range};

use serde::{Deserialize, Deserializer, Serialize};
use types::rows::StreamRow;

use super::bucket::Bucket;
use crate::machine::base::{Key, Place, TimerId, keys};
use crate::{ByReason, ByState, FlowSettings, JobHolder, JobKey, JobSpan, JobState, KeyLimits, WaitReason};

// The second number of a row about a queue's keys tells its kind.
const KEY: u64 = 0;
const LANE: u64 = 1;
const READY: u64 = 2;
const DELAYED: u64 = 3;

keys! {
    /// The stream comes first, so that its deletion finds its queues.
    queue(group: u64, (stream, partition): Place) -> Queue = JobQueue[stream, group, partition.into()];
    /// The unfinished jobs that end at an offset. A scan from an offset begins with the span that has the offset.
    span(queue: u64, end: u64) -> Span = JobSpan[queue, end];
    /// The index of the spans by state and time.
    turn(queue: u64, state: JobState, due_ms: u64, end: u64) -> Turn = JobTurn[queue, state as u64, due_ms, end];
    /// The new jobs that end at an offset. No state has the highest number.
    arrival(queue: u64, end: u64) -> Turn = JobTurn[queue, u64::MAX, end];
    /// Some ready keys, in the line of the keys with as many running jobs. A page has a fixed range of tickets.
    ready(queue: u64, running: u64, page: u64) -> LinePage = JobKeys[queue, READY, running, page];
    /// A key that waits until a time.
    delayed(queue: u64, due_ms: u64, ticket: u64) -> JobKey = JobKeys[queue, DELAYED, due_ms, ticket];
}

/// A key within the key of a row. The jobs without a key come first.
fn name_of(key: &JobKey) -> Vec<u8> {
    key.0.as_ref().map_or(vec![0], |bytes| [&[1][..], &bytes[..]].concat())
}

pub fn key_row(queue: u64, key: &JobKey) -> Key<KeyRow> {
    Key::new(StreamRow::JobKeys, &[queue, KEY], &name_of(key))
}

/// A page of a [`Lane`]. The length keeps the lanes of a key apart from those of a longer key.
pub fn lane_row(queue: u64, key: &JobKey, lane: usize, (major, minor): Rank) -> Key<Vec<Turn>> {
    let name = name_of(key);
    let place = [lane as u64, major, minor].map(u64::to_be_bytes);
    Key::new(
        StreamRow::JobKeys,
        &[queue, LANE, name.len() as u64],
        &[&name[..], place.as_flattened()].concat(),
    )
}

/// The override of a key, under the ID of its [`Flow`].
pub fn override_row(flow: u64, key: &JobKey) -> Key<(JobKey, KeyLimits)> {
    Key::new(StreamRow::JobKeys, &[flow], &name_of(key))
}

/// The jobs of a shared group in a partition.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Queue {
    /// The first number in the keys of the queue's other rows. A reset assigns a new ID, so later entries can remove the
    /// old rows.
    pub(super) id: u64,
    pub(super) group: u64,
    pub(super) place: Place,
    /// The offsets from here on were never taken. A lower offset is finished unless a span has it.
    pub(super) next: u64,
    /// Number of offsets in spans.
    pub(super) counts: ByState,
    /// Lower bounds for the first turns, so that no scan passes the deleted rows before them.
    pub(super) due_ms: ByState,
    /// Lower tokens are from before a reset, a restore or a recovery, and may have stood for other records.
    pub(super) first_token: u64,
    /// Number of unfinished offsets that retention or a trim has removed.
    pub(super) removed: u64,
    pub(super) has_workers: bool,
    /// Offset and token of the last job that has run alone, because it may be a poison job.
    pub(super) isolated: Option<(u64, u64)>,
    pub(super) timer: Option<TimerId>,
    #[serde(skip_serializing_if = "is_default", deserialize_with = "or_default")]
    pub(super) tail: QueueTail,
}

/// The fields that only the sixth set of rules fills. A row ends before them while they are empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueTail {
    /// The oldest and the newest [arrival](super::arrivals), or the only one. Those between them are rows.
    pub arrivals: Vec<Turn>,
    /// All spans below this offset are dead. It is 0 in a queue without dead jobs.
    pub living_from: u64,
    /// Only the queue of partition 0 has it, for the whole stream.
    pub flow: Option<Box<Flow>>,
    /// `None` until the queue reads keys.
    pub keys: Option<Box<Keys>>,
    /// A reset has finished the jobs below the end of these offsets, among which some [stale](super::stale) spans remain.
    pub skipped: Option<Range<u64>>,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Reads the last field of a row, which may end before it.
fn or_default<'de, D: Deserializer<'de>, T: Default + Deserialize<'de>>(
    deserializer: D,
) -> Result<T, D::Error> {
    Ok(T::deserialize(deserializer).unwrap_or_default())
}

/// A [`JobSpan`] with its label.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Span {
    pub offsets: Range<u64>,
    pub state: JobState,
    pub due_ms: u64,
    pub attempts: u32,
    pub token: u64,
    pub holder: Option<JobHolder>,
    pub error: Option<String>,
    #[serde(skip_serializing_if = "is_default", deserialize_with = "or_default")]
    pub label: Label,
}

impl From<Span> for JobSpan {
    fn from(Span { offsets, state, due_ms, attempts, token, holder, error, .. }: Span) -> JobSpan {
        JobSpan { offsets, state, due_ms, attempts, token, holder, error }
    }
}

/// The key of a span's jobs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Label {
    #[default]
    Unknown,
    /// The keys are unknown, and must wait as long as these jobs.
    Snoozing,
    Key(JobKey),
}

/// An entry of the index that orders a queue's jobs: the time at which a span or an arrival is due, and its end offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Turn {
    pub due_ms: u64,
    pub end: u64,
    /// A repeated take finds its jobs by this number, without reading the spans of all running jobs.
    pub take_id: Option<u64>,
}

/// The flow control of a group in a stream. It outlasts a reset.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Flow {
    pub id: u64,
    pub settings: FlowSettings,
    pub overrides: u64,
    pub bucket: Bucket,
    /// Number of the operators' changes, by which the list of a recovery's losses notices a lost override.
    pub changes: u64,
}

/// The state of a queue that reads keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Keys {
    /// Exactly the spans below this offset have a [`Label::Key`]. It is at most the queue's `next`.
    pub cursor: u64,
    /// The numbers of these spans, and of their jobs.
    pub spans: u64,
    pub jobs: u64,
    /// A lower bound for the untried spans with labels, apart from stale ones.
    pub untried_from: u64,
    /// No job among these offsets is finished, so retention need not read their spans.
    pub untouched: Range<u64>,
    /// Until this time, one request reads the keys from the cursor on, and no other request gets that work.
    pub offered_until_ms: u64,
    /// An upper bound for the snoozes of all keys.
    pub snoozed_until_ms: u64,
    /// The last ticket. A key draws one whenever its [`Stand`] changes.
    pub ticket: u64,
    /// The lines of the ready keys, by their number of running jobs. No line is empty.
    pub lines: BTreeMap<u64, Line>,
    /// Whether the jobs without a key stand in a line. It saves other queues the read of their row.
    pub keyless_are_ready: bool,
    /// Number of jobs that the last turn has given to a key. As many jobs without a key may pass the lines.
    pub keyless_credit: u64,
    /// A lower bound for the times of the delayed keys.
    pub due_ms: u64,
    pub reasons: ByReason,
    /// The keys from this key on have their stands from earlier limits.
    pub review_from: Option<JobKey>,
    /// The rows that the entry is changing, each with the number of rows that were opened before it.
    #[serde(skip)]
    pub open: BTreeMap<JobKey, (usize, KeyRow)>,
    /// The pages of the lines that the entry is changing, by the numbers of the running jobs and of the page.
    #[serde(skip)]
    pub pages: BTreeMap<(u64, u64), LinePage>,
}

/// Ready keys with their tickets, in the order of these. A stored page is not empty.
pub type LinePage = Vec<(u64, JobKey)>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Line {
    pub keys: u64,
    /// A lower bound for their tickets, so that no scan passes the deleted rows before them.
    pub first_ticket: u64,
}

/// A key in a queue.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyRow {
    pub key: JobKey,
    pub counts: ByState,
    /// The spans that do not run: those that no worker has got, the other waiting and retrying spans, and the dying and
    /// dead spans.
    pub lanes: [Lane; 3],
    pub bucket: Bucket,
    pub snoozed_until_ms: u64,
    pub breaker: Breaker,
    /// `None` only before the row is stored.
    pub reason: Option<WaitReason>,
    pub stand: Stand,
    pub ticket: u64,
}

/// The place of a span in its lane.
pub type Rank = (u64, u64);

/// Spans of one key, in order. A key with few spans has no [pages](super::lanes).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lane {
    /// The spans before the pages, and then those behind them.
    pub ends: Vec<Turn>,
    pub pages: u64,
    /// A lower and an upper bound for the ranks in the pages; `None` without pages.
    pub paged: Option<(Rank, Rank)>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Breaker {
    /// Number of `fail` results since the last `ack`.
    pub failures: u32,
    /// Number of the jobs that have started since the breaker opened, and the earliest time of the next.
    pub probes: u32,
    pub probe_ms: u64,
}

/// The row by which a take or a timer finds a key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Stand {
    /// There is no such row. Only a change of its jobs or of its limits can make the key ready.
    #[default]
    Aside,
    /// The key is in the line for this number of running jobs.
    Ready(u64),
    /// The key waits until this time.
    Delayed(u64),
}
