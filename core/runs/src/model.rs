//! Requests about runs, and their results. The HTTP API's types have the same fields, and describe each.
//!
//! Values are JSON texts, which this crate never parses. Stored records contain the enums in postcard's encoding, so new
//! variants go to the end.

#![allow(missing_docs, reason = "fields such as `function` and `id` need no comment")]

use keyspace::Txn;
use serde::{Deserialize, Serialize};
use stream::TxnPart;

/// The value of an absent input, signal or result.
pub(crate) const NULL: &str = "null";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum State {
    #[default]
    Queued,
    Running,
    Waiting,
    Completed,
    Failed,
    Cancelled,
}

impl State {
    pub const ALL: [State; 6] =
        [State::Queued, State::Running, State::Waiting, State::Completed, State::Failed, State::Cancelled];

    pub fn name(self) -> &'static str {
        match self {
            State::Queued => "queued",
            State::Running => "running",
            State::Waiting => "waiting",
            State::Completed => "completed",
            State::Failed => "failed",
            State::Cancelled => "cancelled",
        }
    }

    pub fn has_ended(self) -> bool {
        matches!(self, State::Completed | State::Failed | State::Cancelled)
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum StepKind {
    #[default]
    Step,
    Transaction,
    Undo,
    Sleep,
    Wait,
    Child,
    Gather,
}

impl StepKind {
    /// Whether the node decides the outcome of such a step, and not the worker.
    pub fn waits(self) -> bool {
        matches!(self, StepKind::Sleep | StepKind::Wait | StepKind::Gather)
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum StepState {
    /// Also a backoff, an unfinished child, and the step that a resumption repeats.
    #[default]
    Waiting,
    Completed,
    Failed,
    TimedOut,
    Cancelled,
}

impl StepState {
    /// Whether a replay gets this outcome instead of running the step.
    pub fn is_final(self) -> bool {
        matches!(self, StepState::Completed | StepState::Failed | StepState::TimedOut)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RunName {
    pub function: String,
    pub id: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    pub function: String,
    pub id: String,
    pub state: State,
    pub key: Option<String>,
    pub version: Option<u32>,
    pub progress: Option<String>,
    pub error: Option<String>,
    pub failed_step: Option<String>,
    pub waits_for: Option<String>,
    pub due_ms: Option<u64>,
    pub cancel_requested: bool,
    pub steps: u32,
    pub children: u32,
    pub children_ended: u32,
    pub children_failed: u32,
    pub parent: Option<RunName>,
    pub created_ms: Option<u64>,
    pub ended_ms: Option<u64>,
}

/// A recorded step.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Step {
    pub name: String,
    pub number: u32,
    pub kind: StepKind,
    pub state: StepState,
    pub value: Option<String>,
    pub error: Option<String>,
    pub attempts: u32,
    pub started_ms: u64,
    pub ended_ms: Option<u64>,
    pub child: Option<RunName>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NewRun {
    pub id: String,
    pub input: Option<String>,
    pub key: Option<String>,
    pub traceparent: Option<String>,
}

/// A function, with the retention of its queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Function {
    pub name: String,
    pub retention_s: Option<u64>,
}

/// The numbers of a function's runs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// In the order of [`State::ALL`].
    pub by_state: [u64; 6],
    pub overdue: u64,
    /// Whether a count has stopped early, so that the numbers are lower bounds.
    pub is_partial: bool,
}

impl Counts {
    pub fn of(&self, state: State) -> u64 {
        self.by_state[state as usize]
    }
}

/// The selection of a page of runs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Filter {
    pub state: Option<State>,
    pub key: Option<String>,
    pub after: Option<String>,
    pub limit: u32,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Details {
    pub run: Status,
    pub input: String,
    pub result: Option<String>,
    pub steps: Vec<Step>,
    pub next: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Results {
    /// Runs that have ended, each with its result.
    pub runs: Vec<(Status, Option<String>)>,
    pub missing: Vec<String>,
}

/// The work of one sweep.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Swept {
    pub failed: u64,
    pub deleted: u64,
    /// Whether the sweep has left so much work that the next should follow at once.
    pub has_more: bool,
}

/// A worker's operation on a run, under the offset and the token of its job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Operation {
    pub id: String,
    pub offset: u64,
    pub token: u64,
    pub action: Action,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    Claim(Claim),
    Commit(Box<Commit>),
    StepsAfter(String),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Claim {
    pub version: u32,
    pub attempt: u32,
    pub timestamp_ms: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Commit {
    pub after: u32,
    pub sequence: u32,
    pub steps: Vec<NewStep>,
    /// The caller has checked its limits, its permissions, and that it names no key of a run apart from its starts.
    pub txn: Option<(Txn, TxnPart)>,
    pub progress: Option<String>,
    pub error: Option<String>,
    pub failed_step: Option<String>,
    pub end: bool,
    pub result: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NewStep {
    pub name: String,
    pub kind: StepKind,
    pub value: Option<String>,
    pub duration_ms: u64,
    pub error: Option<String>,
    pub attempts_max: Option<u32>,
    pub delay_ms: Option<u64>,
    pub function: Option<String>,
    pub key: Option<String>,
    pub children: Vec<String>,
}

/// The worker's next action. The last three are results of its job.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Verdict {
    #[default]
    Continue,
    /// A compare of the commit's transaction did not hold, so the commit had no effect.
    Conflict,
    Ack,
    Snooze {
        delay_ms: u64,
    },
    Fail {
        delay_ms: u64,
    },
}

/// The outcome of an [`Operation`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reply {
    pub verdict: Verdict,
    pub stopping: bool,
    pub run: Option<ClaimedRun>,
    pub steps: Vec<Step>,
    pub next: Option<String>,
    /// The run's final state, if this operation has ended it.
    pub ended: Option<State>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClaimedRun {
    pub input: String,
    pub version: u32,
    pub idempotency_prefix: String,
}
