//! Durable functions: their runs, and the requests that start, read and mend them.
//!
//! Inputs, results and other values are strings with JSON text. The nodes never parse them, so a replay gets exactly the
//! text that was recorded.

mod work;

pub use work::{
    ClaimedRun, NewStep, RunClaim, RunCommit, RunOperation, RunOperations, RunOutcome, RunOutcomes,
    RunVerdict,
};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{
    receipt::Receipt,
    streams::WAIT_MS_MAX,
    strict::{objects, whole},
};

/// Beginning of the name of a function's stream of wakeups. The group of its workers has the same name.
pub const QUEUE_PREFIX: &str = "_runs.";
/// Beginning of the name of the step that undoes another step.
pub const UNDO_PREFIX: &str = "undo:";
/// Most runs of one request, and most operations of a worker's request.
pub const RUNS_MAX: usize = 1_000;
/// Most steps of one commit.
pub const COMMIT_STEPS_MAX: usize = 128;
/// Longest name of a function, a step or a signal, in bytes.
pub const RUN_NAME_BYTES_MAX: usize = 128;
/// Largest value of a step, in bytes.
pub const STEP_BYTES_MAX: usize = 1024 * 1024;
/// Largest progress of a run, in bytes.
pub const PROGRESS_BYTES_MAX: usize = 1_024;
/// Length up to which a run or a step keeps an error, in bytes.
pub const ERROR_BYTES_MAX: usize = 2_048;
/// Size of unsent values and inputs from which a worker commits them at once, in bytes. A commit then always fits into
/// one transaction.
pub const UNSENT_BYTES_MAX: usize = 256 * 1024;

/// The state of a run. The last three are final, unless an operator resumes a failed run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(inline)]
#[allow(missing_docs, reason = "a variant's comment would turn the schema into a list of alternatives")]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub enum RunState {
    Queued,
    Running,
    Waiting,
    Completed,
    Failed,
    Cancelled,
    #[serde(other)]
    #[schemars(skip)]
    Other,
}

/// The kind of a step.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(inline)]
#[allow(missing_docs, reason = "a variant's comment would turn the schema into a list of alternatives")]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub enum StepKind {
    #[default]
    Step,
    Transaction,
    Undo,
    Sleep,
    Wait,
    Child,
    Gather,
    #[serde(other)]
    #[schemars(skip)]
    Other,
}

/// The state of a step. `waiting` also stands for a backoff, and for an unfinished child.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(inline)]
#[allow(missing_docs, reason = "a variant's comment would turn the schema into a list of alternatives")]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub enum StepState {
    Waiting,
    Completed,
    Failed,
    TimedOut,
    Cancelled,
    #[serde(other)]
    #[schemars(skip)]
    Other,
}

/// The name of a run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct RunName {
    /// Name of the function.
    pub function: String,
    /// The run's ID.
    pub id: String,
}

/// The status of a run. Its times are in milliseconds since 1970.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct RunStatus {
    /// Name of the function.
    pub function: String,
    /// The run's ID.
    pub id: String,
    /// The state.
    pub state: RunState,
    /// The key for limits and lists; null if the run has none.
    pub key: Option<String>,
    /// The version of the code that began the run; null until a worker begins it.
    pub version: Option<u32>,
    /// The last progress that the function has reported, as JSON text; null if there is none.
    pub progress: Option<String>,
    /// The reason why the run has failed, or undoes its steps; null otherwise.
    pub error: Option<String>,
    /// The step that has raised that error; null if there is none.
    pub failed_step: Option<String>,
    /// The step for which the run waits; null if there is none.
    pub waits_for: Option<String>,
    /// The time at which that wait ends; null for a wait without an end.
    pub due_ms: Option<u64>,
    /// Whether a client has cancelled the run.
    pub cancel_requested: bool,
    /// Number of recorded steps.
    pub steps: u32,
    /// Number of started children.
    pub children: u32,
    /// Number of the children that have ended.
    pub children_ended: u32,
    /// Number of the children that have failed or were cancelled.
    pub children_failed: u32,
    /// The run that has started this run as a child; null if there is none.
    pub parent: Option<RunName>,
    /// The time of the start; null for a start in a transaction, until a worker begins the run.
    pub created_ms: Option<u64>,
    /// The time of the end; null before the end.
    pub ended_ms: Option<u64>,
}

/// A recorded step. Its times are in milliseconds since 1970.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct RunStep {
    /// The name, which is unique within the run.
    pub name: String,
    /// The step's place in the order of the records, from 0.
    pub number: u32,
    /// The kind.
    pub kind: StepKind,
    /// The state.
    pub state: StepState,
    /// The value of a completed step, as JSON text; null if it has none.
    pub value: Option<String>,
    /// The error of the last failed attempt; null if no attempt has failed.
    pub error: Option<String>,
    /// Number of the attempts that have ended with a value or an error.
    pub attempts: u32,
    /// The beginning of the first attempt.
    pub started_ms: u64,
    /// The end of the step; null while it waits.
    pub ended_ms: Option<u64>,
    /// The run of a step of the kind `child`; null otherwise.
    pub child: Option<RunName>,
}

/// A run to start.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct NewRun {
    /// The ID, without `~` and control characters. It starts only one run while that run is kept.
    #[schemars(length(min = 1, max = 255), extend("example" = "17"))]
    pub id: String,
    /// The function's argument, as JSON text; default: `null`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("nullable" = true))]
    pub input: Option<String>,
    /// The key for flow control and lists, such as a customer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 256), extend("nullable" = true))]
    pub key: Option<String>,
    /// The parent of the run's spans, as in the header `traceparent`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("nullable" = true))]
    pub traceparent: Option<String>,
}

/// Arguments of a transaction's operation `start`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(inline)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct TxnStart {
    /// Name of the function.
    #[schemars(extend("example" = "order"))]
    pub function: String,
    /// The run.
    #[serde(deserialize_with = "crate::strict::object")]
    pub run: NewRun,
}

/// A request to start runs of one function. It is safe to repeat.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct StartRequest {
    /// The runs. After an error, some of them may have started.
    #[serde(deserialize_with = "objects")]
    #[schemars(length(min = 1, max = RUNS_MAX))]
    pub runs: Vec<NewRun>,
}

/// Response to a start.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct RunsStarted {
    /// One item for each run of the request.
    pub runs: Vec<StartedRun>,
    /// The consistency and durability guarantees that apply to this response.
    pub receipt: Receipt,
}

/// A run after a start.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct StartedRun {
    /// False if a run with this ID existed, perhaps from an earlier attempt of the same request.
    pub created: bool,
    /// The run.
    pub run: RunStatus,
}

/// A request that names one run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct RunRequest {
    /// The run's ID.
    #[schemars(extend("example" = "17"))]
    pub id: String,
}

/// The deletion of a run and its descendants.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct RunDeletion {
    /// The run's ID.
    #[schemars(extend("example" = "17"))]
    pub id: String,
    /// Whether unfinished runs are deleted too. Their steps are not undone.
    #[serde(default)]
    pub force: bool,
}

/// A signal to a run. Only the first signal of a name counts, and it may arrive before the run waits for it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct SignalRequest {
    /// The run's ID.
    #[schemars(extend("example" = "17"))]
    pub id: String,
    /// Name of the signal.
    #[schemars(length(min = 1, max = 128), extend("example" = "address"))]
    pub name: String,
    /// The value, as JSON text; default: `null`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("nullable" = true))]
    pub value: Option<String>,
}

/// Response to a signal, a cancellation, a resumption or a deletion.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct RunChanged {
    /// False if the change was made before, or does not apply to the run's state.
    pub changed: bool,
    /// The run's state after the request; null after a deletion.
    pub state: Option<RunState>,
    /// The consistency and durability guarantees that apply to this response.
    pub receipt: Receipt,
}

/// A page of a function's runs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct RunPage {
    /// The runs. A page may be empty although more follow.
    pub runs: Vec<RunStatus>,
    /// The `after` of the next page; null on the last page.
    pub next: Option<String>,
    /// The consistency and durability guarantees that apply to this response.
    pub receipt: Receipt,
}

/// A run with its values, and a page of its steps.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct RunDetails {
    /// The status.
    pub run: RunStatus,
    /// The function's argument, as JSON text.
    pub input: String,
    /// The result of a completed run, as JSON text; null otherwise.
    pub result: Option<String>,
    /// The steps, in the order of their names.
    pub steps: Vec<RunStep>,
    /// The `after` of the next page of steps; null on the last page.
    pub next: Option<String>,
    /// The consistency and durability guarantees that apply to this response.
    pub receipt: Receipt,
}

/// A request for the outcomes of runs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct ResultsRequest {
    /// The IDs of the runs.
    #[schemars(length(min = 1, max = RUNS_MAX), extend("example" = ["17"]))]
    pub ids: Vec<String>,
    /// Maximum time to wait until any of these runs has ended, in milliseconds.
    #[serde(default, deserialize_with = "whole")]
    #[schemars(range(max = WAIT_MS_MAX))]
    pub wait_ms: u64,
}

/// The outcomes of runs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct RunResults {
    /// The runs that have ended, with up to about 2 MiB of results. Ask again for the other runs.
    pub runs: Vec<EndedRun>,
    /// The IDs without a run. The request does not wait if there are any.
    pub missing: Vec<String>,
    /// The consistency and durability guarantees that apply to this response.
    pub receipt: Receipt,
}

/// A run that has ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct EndedRun {
    /// The status.
    pub run: RunStatus,
    /// The result of a completed run, as JSON text; null otherwise.
    pub result: Option<String>,
}

/// A test's request to bring all deadlines of a function's waiting runs nearer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct AdvanceRequest {
    /// The time to subtract from each deadline, in milliseconds.
    #[serde(deserialize_with = "whole")]
    pub by_ms: u64,
}

/// Response to such a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct TimeAdvanced {
    /// Number of moved deadlines.
    pub moved: u64,
    /// The consistency and durability guarantees that apply to this response.
    pub receipt: Receipt,
}

/// Response to the declaration of a function.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct FunctionDeclared {
    /// Whether the request has created the function's queue.
    pub created: bool,
    /// The consistency and durability guarantees that apply to this response.
    pub receipt: Receipt,
}

/// The functions of a keyspace.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct FunctionList {
    /// The functions whose runs the caller may read, by name.
    pub functions: Vec<FunctionInfo>,
    /// The consistency and durability guarantees that apply to this response.
    pub receipt: Receipt,
}

/// A function, with the numbers of its runs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct FunctionInfo {
    /// Name of the function.
    pub name: String,
    /// Time for which a run is kept after its end, in seconds; null if it is kept until a client deletes it.
    pub retention_s: Option<u64>,
    /// Number of runs that wait for a worker.
    pub queued: u64,
    /// Number of runs that a worker has claimed.
    pub running: u64,
    /// Number of runs that wait for a time, a signal or their children.
    pub waiting: u64,
    /// Number of the waiting runs whose time passed more than a minute ago.
    pub overdue: u64,
    /// Number of completed runs.
    pub completed: u64,
    /// Number of failed runs.
    pub failed: u64,
    /// Number of cancelled runs.
    pub cancelled: u64,
    /// Whether the count has stopped early, so that the numbers are lower bounds. The next request counts further.
    pub partial: bool,
}
