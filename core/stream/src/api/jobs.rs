//! Shared groups, in which each record is a job.

use std::{collections::BTreeMap, ops::Range};

use serde::{Deserialize, Serialize};

use super::{Bounds, Contract, GroupSummary, NewRecord, Partition};

/// The hint with the backoff after a job's first failed attempt, in milliseconds.
pub const BACKOFF: &str = "quorate.backoff.ms";
/// The hint with a job's longest backoff, in milliseconds.
pub const BACKOFF_MAX: &str = "quorate.backoff.max.ms";
/// The names of these hints as fields of the HTTP API's contract, which shows them only if they are set.
pub const BACKOFF_FIELDS: [(&str, &str); 2] = [("backoff_ms", BACKOFF), ("backoff_max_ms", BACKOFF_MAX)];
/// The first backoff by default, in milliseconds. It outlasts a dropped connection or an election.
const BACKOFF_MS_DEFAULT: u64 = 1_000;
/// The longest backoff by default, in milliseconds. A job runs within an hour after a long outage of its target.
const BACKOFF_MAX_MS_DEFAULT: u64 = 60 * 60 * 1_000;
/// The protocol type of a shared group. A group of Kafka's clients also has a kind.
const SHARED: &str = "shared";

/// A shared group's settings for Kafka's share consumers. The state machine only stores them.
pub type GroupSettings = BTreeMap<String, String>;

impl GroupSummary {
    pub fn shared() -> GroupSummary {
        GroupSummary { protocol_type: SHARED.to_owned(), ..GroupSummary::default() }
    }

    pub fn is_shared(&self) -> bool {
        GroupSummary::names_shared(&self.kind, &self.protocol_type)
    }

    pub(crate) fn names_shared(kind: &str, protocol_type: &str) -> bool {
        kind.is_empty() && protocol_type == SHARED
    }
}

impl Contract {
    /// A job's backoff after this number of attempts, without jitter. A first backoff above the default maximum raises it.
    pub fn backoff_ms(&self, attempts: u32) -> u64 {
        let first_ms = self.hint(BACKOFF).unwrap_or(BACKOFF_MS_DEFAULT);
        let max_ms = self.hint(BACKOFF_MAX).unwrap_or(first_ms.max(BACKOFF_MAX_MS_DEFAULT));
        first_ms.saturating_mul(2u64.saturating_pow(attempts.saturating_sub(1))).min(max_ms)
    }
}

/// The state of an unfinished job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum JobState {
    Waiting,
    Running,
    Retrying,
    /// The job needs a [`JobChange::Bury`].
    Dying,
}

impl JobState {
    pub const ALL: [JobState; 4] =
        [JobState::Waiting, JobState::Running, JobState::Retrying, JobState::Dying];

    pub fn name(self) -> &'static str {
        match self {
            JobState::Waiting => "waiting",
            JobState::Running => "running",
            JobState::Retrying => "retrying",
            JobState::Dying => "dying",
        }
    }
}

/// A number for each state of jobs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ByState(pub [u64; 4]);

impl ByState {
    pub fn sum(&self) -> u64 {
        self.0.iter().sum()
    }
}

impl std::ops::Index<JobState> for ByState {
    type Output = u64;

    fn index(&self, state: JobState) -> &u64 {
        &self.0[state as usize]
    }
}

impl std::ops::IndexMut<JobState> for ByState {
    fn index_mut(&mut self, state: JobState) -> &mut u64 {
        &mut self.0[state as usize]
    }
}

/// Consecutive unfinished jobs that differ only in their records. Some of the offsets may have no record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobSpan {
    pub offsets: Range<u64>,
    pub state: JobState,
    /// The end of the lease or the wait, on the streams' clock.
    pub due_ms: u64,
    pub attempts: u32,
    /// The token of the last take; 0 before the first.
    pub token: u64,
    /// The worker of the last take, until it has reported the end of its attempt.
    pub holder: Option<JobHolder>,
    pub error: Option<String>,
}

impl JobSpan {
    /// Jobs that no worker has taken.
    pub fn untaken(offsets: Range<u64>, due_ms: u64) -> JobSpan {
        JobSpan {
            offsets,
            state: JobState::Waiting,
            due_ms,
            attempts: 0,
            token: 0,
            holder: None,
            error: None,
        }
    }

    pub fn count(&self) -> u64 {
        self.offsets.end.saturating_sub(self.offsets.start)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobHolder {
    pub member: String,
    /// The number by which a repeated take finds the jobs.
    pub take_id: Option<u64>,
}

/// The changes of a shared group. Each comment names its [`ChangeResult`](super::ChangeResult), unless that is `Done`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum JobChange {
    /// `Worked`. Applies the reports, and then takes jobs. A take creates the group.
    Work { reports: Vec<JobReport>, lease_ms: u64, take: Option<Take> },
    /// Finishes offsets that the sender has found to be no jobs of the group. With the `token` of the sender's take, the
    /// running jobs of other takes remain, since their workers may have the records.
    Skip { at: Partition, stream_id: u64, offsets: Vec<Range<u64>>, token: Option<u64> },
    /// Finishes a dying job, and appends its letter to the contract's `dead_letter` stream. Refused with `Taken` if the
    /// job has changed.
    Bury { job: JobToken, letter: Box<NewRecord> },
    /// `JobChanged`. Makes a retrying or dying job waiting.
    Run { at: Partition, offset: u64 },
    /// `JobChanged`. Finishes a job. The sender has read its record, or has seen it run.
    Cancel { at: Partition, stream_id: u64, offset: u64 },
    /// Commits the offsets of those partitions in which the group has none yet. The sender has read their bounds.
    /// Creates the group.
    Begin { stream: String, stream_id: u64, offsets: Vec<(u32, u64)> },
    /// Sets or removes some [`GroupSettings`]. Creates the group.
    Configure { changes: BTreeMap<String, Option<String>> },
    /// Retries a dying job whose record fits into no letter, after its backoff. Refused with `Taken` if the job has changed.
    Reprieve { job: JobToken },
}

/// A job under one of its tokens.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobToken {
    pub at: Partition,
    pub offset: u64,
    pub token: u64,
}

/// A worker's result for consecutive jobs of one take.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobReport {
    pub at: Partition,
    pub offsets: Range<u64>,
    pub token: u64,
    pub action: JobAction,
}

/// `docs/reference/jobs.md` has the effects.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum JobAction {
    Ack,
    Renew,
    Release,
    Snooze {
        delay_ms: u64,
    },
    Fail {
        error: String,
        delay_ms: Option<u64>,
    },
    Reject {
        error: String,
    },
    /// A node's `Release` of jobs that it has not passed on, which go to the front. It is fenced unless their lease
    /// still ends at this time, since a repetition of the take may have passed them on.
    Undo {
        due_ms: u64,
    },
}

/// The effect of a report on one job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum JobOutcome {
    Applied,
    Finished,
    Fenced,
    NoDeadLetter,
}

/// A request for jobs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Take {
    /// By priority.
    pub sources: Vec<JobSource>,
    pub max: u64,
    pub holder: JobHolder,
    /// Whether the running jobs of an earlier take with the holder's `take_id`, if any, replace new jobs.
    pub is_repeated: bool,
}

/// A stream with jobs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobSource {
    pub stream: String,
    /// The stream's ID, and the bounds of its available partitions in ascending order. A spread stream needs them.
    /// Another ID is refused with `Recreated`.
    pub bounds: Option<(u64, Vec<(u32, Bounds)>)>,
}

/// Jobs of one partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionJobs {
    pub at: Partition,
    pub stream_id: u64,
    pub spans: Vec<JobSpan>,
}

/// The result of [`JobChange::Work`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Worked {
    /// One for each offset of each report.
    pub outcomes: Vec<JobOutcome>,
    pub taken: Vec<PartitionJobs>,
    /// Jobs that the sender should bury.
    pub dying: Vec<PartitionJobs>,
    /// Number of unfinished offsets that retention or a trim had removed.
    pub removed: u64,
    /// Whether a partition gave no new jobs because of [`OPEN_JOBS_MAX`](crate::limits::OPEN_JOBS_MAX).
    pub is_limited: bool,
}

/// The queries about a shared group. Each is answered by the variant of [`JobAnswer`] with its name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum JobQuery {
    /// The names of the streams that the group has used.
    Streams,
    /// The state of each source's available partitions, also before the group's first take.
    Queues {
        sources: Vec<JobSource>,
    },
    /// A page of the jobs in one state, in the order of their turns, from a due time and an offset on. The waiting jobs
    /// end with a span for all offsets that were never taken.
    Spans {
        at: Partition,
        state: JobState,
        from: (u64, u64),
    },
    Status {
        at: Partition,
        offset: u64,
    },
    /// A group that does not exist has no settings.
    Settings,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum JobAnswer {
    Streams(Vec<String>),
    Queues(Vec<Vec<QueueState>>),
    Spans { jobs: PartitionJobs, more: bool, clock_ms: u64 },
    Status { stream_id: u64, is_finished: bool, is_running: bool },
    Settings(GroupSettings),
}

/// The jobs of a shared group in one partition.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueState {
    pub partition: u32,
    pub bounds: Bounds,
    /// The lowest unfinished offset that the partition has.
    pub oldest: u64,
    /// The offsets from here on were never taken. The counts lack them.
    pub next: u64,
    pub counts: ByState,
    pub removed: u64,
    /// Whether a worker has ever asked for the partition's jobs.
    pub has_workers: bool,
    /// An estimate of the jobs that a take would get. It is 0 only if a take would change nothing.
    pub ready: u64,
    /// Whether a job may soon become ready without an append.
    pub is_busy: bool,
    pub is_limited: bool,
    /// The longest time for which a job that was taken before has been ready again, in milliseconds.
    pub due_for_ms: u64,
}

/// The part of a partition from an offset on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unread {
    /// Number of offsets up to the last record, without the gaps.
    pub offsets: u64,
    /// The offsets that recoveries have skipped or used for their markers.
    pub gaps: Vec<Range<u64>>,
    /// Wall time at which the first record was appended, to within ten seconds.
    pub oldest_ms: Option<u64>,
}
