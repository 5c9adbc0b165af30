//! Flow control: a queue shares its workers among the keys of its jobs, and limits each key and the whole queue.
//!
//! No entry reads a record, so a worker's node reads the keys, and sends them as [`Labels`].

use std::ops::Range;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_128;

use super::{ByState, ChangeResult, Partition, Worked};
use crate::limits::JOB_KEY_BYTES_MAX;

/// The key of a job's record. The jobs without a key are listed as one key, which has no limits.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct JobKey(pub Option<Bytes>);

impl JobKey {
    /// A key above [`JOB_KEY_BYTES_MAX`] becomes its beginning and its hash. Text stays text, and a shortened key stands
    /// for itself.
    pub fn of(key: Option<&[u8]>) -> JobKey {
        JobKey(key.map(|key| {
            if key.len() <= JOB_KEY_BYTES_MAX {
                return Bytes::copy_from_slice(key);
            }
            let hash = format!("{:032x}", xxh3_128(key));
            let room = JOB_KEY_BYTES_MAX - hash.len();
            // In UTF-8, at most three bytes continue a character, and their first bits are 10.
            let end = (room - 3..=room).rev().find(|at| key[*at] >> 6 != 0b10).unwrap_or(room);
            Bytes::from([&key[..end], hash.as_bytes()].concat())
        }))
    }

    /// Whether a record's key is this key. It allocates only for a long key.
    pub(crate) fn is_of(&self, key: Option<&[u8]>) -> bool {
        match key {
            Some(long) if long.len() > JOB_KEY_BYTES_MAX => *self == JobKey::of(key),
            _ => self.0.as_deref() == key,
        }
    }
}

/// A number of starts in a number of seconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobRate {
    pub jobs: u32,
    pub per_s: u32,
}

impl JobRate {
    /// The size of the token bucket: the jobs of one second, and at least one.
    pub fn burst(self) -> u64 {
        u64::from(self.jobs / self.per_s).max(1)
    }
}

/// The limits of each key, or the override of one key. An override inherits the limits that it lacks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct KeyLimits {
    /// Most running jobs.
    pub concurrency: Option<u32>,
    pub rate: Option<JobRate>,
    /// Whether the jobs run one at a time, by offset.
    pub order: Option<bool>,
    /// Number of failures in a row that open the circuit breaker.
    pub breaker: Option<u32>,
    /// Only an override has it.
    pub is_paused: bool,
}

impl KeyLimits {
    /// The limits of a key with this override.
    pub fn or(self, all: KeyLimits) -> KeyLimits {
        KeyLimits {
            concurrency: self.concurrency.or(all.concurrency),
            rate: self.rate.or(all.rate),
            order: self.order.or(all.order),
            breaker: self.breaker.or(all.breaker),
            is_paused: self.is_paused,
        }
    }

    pub fn is_ordered(&self) -> bool {
        self.order == Some(true)
    }
}

/// The flow control of a group in a stream. Backups have its JSON form.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FlowSettings {
    /// Without fairness, a partition gives out its jobs in the order in which they became ready.
    pub is_fair: bool,
    pub is_paused: bool,
    /// Most running jobs of all partitions.
    pub concurrency: Option<u32>,
    pub rate: Option<JobRate>,
    pub keys: KeyLimits,
}

impl Default for FlowSettings {
    fn default() -> FlowSettings {
        let keys = KeyLimits::default();
        FlowSettings { is_fair: true, is_paused: false, concurrency: None, rate: None, keys }
    }
}

/// The change of one setting. `None` removes a limit, or lets an override inherit it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FlowChange {
    /// `true` also makes the queue read its keys from now on.
    Fair(bool),
    Concurrency(Option<u32>),
    Rate(Option<JobRate>),
    /// For a key, `false` also ends its snooze, and closes its breaker.
    Paused(bool),
    KeyConcurrency(Option<u32>),
    KeyRate(Option<JobRate>),
    KeyOrder(Option<bool>),
    KeyBreaker(Option<u32>),
}

impl FlowChange {
    /// Whether an override cannot have the setting.
    pub(crate) fn is_of_queue(self) -> bool {
        matches!(self, FlowChange::Fair(_) | FlowChange::Concurrency(_) | FlowChange::Rate(_))
    }
}

impl FlowSettings {
    /// The settings after some changes.
    pub(crate) fn with(mut self, changes: &[FlowChange]) -> FlowSettings {
        for change in changes {
            match *change {
                FlowChange::Fair(is_fair) => self.is_fair = is_fair,
                FlowChange::Concurrency(limit) => self.concurrency = limit,
                FlowChange::Rate(rate) => self.rate = rate,
                FlowChange::Paused(is_paused) => self.is_paused = is_paused,
                FlowChange::KeyConcurrency(limit) => self.keys.concurrency = limit,
                FlowChange::KeyRate(rate) => self.keys.rate = rate,
                FlowChange::KeyOrder(order) => self.keys.order = order,
                FlowChange::KeyBreaker(failures) => self.keys.breaker = failures,
            }
        }
        self
    }
}

/// The reason why a key, or a whole queue, starts no job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum WaitReason {
    /// The key is ready, and waits for its turn.
    Worker,
    /// The key has no waiting or retrying job.
    NoJob,
    /// All its jobs wait for their own backoffs or snoozes.
    Backoff,
    Pause,
    Snooze,
    Breaker,
    /// An earlier job runs, waits for its retry, or is dead.
    Order,
    Concurrency,
    Rate,
    /// The partition has [`OPEN_JOBS_MAX`](crate::limits::OPEN_JOBS_MAX) open jobs, and the key has one of them.
    OpenJobs,
}

/// A number of keys for each reason, in the order of [`WaitReason::ALL`].
pub type ByReason = [u64; WaitReason::ALL.len()];

impl WaitReason {
    pub const ALL: [WaitReason; 10] = {
        use WaitReason::*;
        [Worker, NoJob, Backoff, Pause, Snooze, Breaker, Order, Concurrency, Rate, OpenJobs]
    };

    pub fn name(self) -> &'static str {
        match self {
            WaitReason::Worker => "worker",
            WaitReason::NoJob => "no_job",
            WaitReason::Backoff => "backoff",
            WaitReason::Pause => "pause",
            WaitReason::Snooze => "snooze",
            WaitReason::Breaker => "breaker",
            WaitReason::Order => "order",
            WaitReason::Concurrency => "concurrency",
            WaitReason::Rate => "rate",
            WaitReason::OpenJobs => "open_jobs",
        }
    }
}

/// The first job of a queue whose key is unknown.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LabelCursor {
    pub at: Partition,
    pub stream_id: u64,
    /// A reset, a restore and a recovery change it. No queue has 0.
    pub first_token: u64,
    pub offset: u64,
}

/// The keys of the records from a cursor to `end`. An offset outside the runs has no record.
///
/// An offset never gets another record, so labels that come late or twice are still true. The queue uses those from
/// its own cursor on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Labels {
    pub from: LabelCursor,
    /// The partition's start if that is above the cursor, or else 0.
    pub start: u64,
    pub end: u64,
    pub runs: Vec<KeyRun>,
    /// Whether no other request should read these keys yet, because the sender continues, or has failed.
    pub continues: bool,
}

impl Labels {
    /// Labels without any offset.
    pub fn none(from: LabelCursor) -> Labels {
        Labels { start: 0, end: from.offset, runs: Vec::new(), continues: true, from }
    }
}

/// Consecutive records with the same key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyRun {
    pub offsets: Range<u64>,
    pub key: JobKey,
}

/// The work that a take leaves to its sender.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyWork {
    /// The queues whose keys the sender should read, at most one for each stream. A take without jobs has waited for
    /// these labels, and the sender must repeat it with them.
    pub offers: Vec<LabelCursor>,
    /// The IDs of the streams in which the take has left jobs behind, and whose queues have met no key so far.
    pub unkeyed: Vec<u64>,
}

impl ChangeResult {
    /// The result of [`JobChange::Work`](super::JobChange::Work); `None` for any other result.
    pub fn worked(self) -> Option<(Worked, KeyWork)> {
        match self {
            ChangeResult::Worked(worked) => Some((*worked, KeyWork::default())),
            ChangeResult::WorkedWithKeys(both) => Some(*both),
            _ => None,
        }
    }
}

/// The flow control of a group in the available partitions of a stream.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FlowState {
    pub settings: FlowSettings,
    /// Number of keys with an override or a pause.
    pub overrides: u64,
    /// `Pause`, `Concurrency` or `Rate`, while a setting of the whole queue stops all keys.
    pub reason: Option<WaitReason>,
    /// The keys that the queue knows.
    pub keys: ByReason,
    /// Number of jobs whose keys a queue that reads keys lacks. In a query's answer, it leaves out the jobs above `next`.
    pub unlabelled: u64,
    /// Whether the queue serves its jobs by their keys.
    pub reads_keys: bool,
    /// Whether a job of a partition can start only with its label, because its key may be blocked.
    pub needs_labels: bool,
    /// Whether a partition labels no new jobs because of [`LABELLED_SPANS_MAX`](crate::limits::LABELLED_SPANS_MAX).
    pub is_full: bool,
}

/// A place in the list of a stream's keys: a partition, and a key.
pub type KeyCursor = (u32, JobKey);

/// A key with unfinished jobs, or with a snooze or a bucket that still matters.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyState {
    pub partition: u32,
    pub key: JobKey,
    pub counts: ByState,
    /// The lowest offset among its next new job, its next retry and its first dead job. Under order, that job blocks the
    /// others unless a job runs.
    pub oldest: Option<u64>,
    pub reason: WaitReason,
    /// The time until the reason ends by itself, in milliseconds.
    pub due_in_ms: Option<u64>,
    /// The failures in a row that its breaker has counted.
    pub failures: u32,
    /// The limits with the key's override.
    pub limits: KeyLimits,
}
