//! The operations of a function's worker. It takes each wakeup as a job, and names that job in every operation.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{COMMIT_STEPS_MAX, RUNS_MAX, RunStep, StepKind};
use crate::{
    problem::Problem,
    receipt::Receipt,
    strict::{given, given_object, given_whole, objects, whole},
    txn::Txn,
};

/// The operations of a worker's runs. Each succeeds or fails alone, and is safe to repeat.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct RunOperations {
    /// The operations.
    #[serde(deserialize_with = "objects")]
    #[schemars(length(min = 1, max = RUNS_MAX))]
    pub operations: Vec<RunOperation>,
}

/// An operation on one run. It has exactly one of `claim`, `commit` and `steps_after`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct RunOperation {
    /// The run's ID, which is the value of the job's record.
    #[schemars(extend("example" = "17"))]
    pub id: String,
    /// The job's offset.
    #[serde(deserialize_with = "whole")]
    pub offset: u64,
    /// The job's token.
    #[serde(deserialize_with = "whole")]
    pub token: u64,
    /// Makes the job the run's owner, and returns the recorded steps.
    #[serde(default, deserialize_with = "given_object", skip_serializing_if = "Option::is_none")]
    #[schemars(with = "RunClaim")]
    pub claim: Option<RunClaim>,
    /// Records steps, and perhaps the run's end.
    #[serde(default, deserialize_with = "given_object", skip_serializing_if = "Option::is_none")]
    #[schemars(with = "RunCommit")]
    pub commit: Option<RunCommit>,
    /// Returns the page of steps that follows an outcome's `next`.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub steps_after: Option<String>,
}

/// The claim of a run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct RunClaim {
    /// The declared version of the worker's code.
    #[serde(deserialize_with = "whole")]
    pub version: u32,
    /// The job's `attempt`.
    #[serde(deserialize_with = "whole")]
    pub attempt: u32,
    /// The job's `timestamp_ms`.
    #[serde(deserialize_with = "whole")]
    pub timestamp_ms: u64,
}

/// Changes of a run that take effect together.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct RunCommit {
    /// The `sequence` of this claim's last applied commit; 0 before the first.
    #[serde(deserialize_with = "whole")]
    pub after: u32,
    /// A number above that of every earlier commit of this claim. A commit whose number equals `after` changes nothing,
    /// and only asks whether the run should stop.
    #[serde(deserialize_with = "whole")]
    pub sequence: u32,
    /// The new steps. Only the last may have an `error`, or the kind `sleep`, `wait` or `gather`.
    #[serde(deserialize_with = "objects", skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = COMMIT_STEPS_MAX))]
    pub steps: Vec<NewStep>,
    /// The transaction of the last step, without an `else`. If a compare does not hold, the commit has no effect.
    #[serde(deserialize_with = "given_object", skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Txn")]
    pub txn: Option<Txn>,
    /// The run's progress, as JSON text.
    #[serde(deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub progress: Option<String>,
    /// The error that the function has raised. Only undo steps can follow it. The run keeps its first error.
    #[serde(deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// With `error`: the step that has raised it, which a resumption repeats.
    #[serde(deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub failed_step: Option<String>,
    /// Whether the run ends. It is completed unless it has an error.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub end: bool,
    /// With `end`: the function's result, as JSON text; default: `null`.
    #[serde(deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub result: Option<String>,
}

/// A step to record.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct NewStep {
    /// The name, which is unique within the run. A `wait` has the name of its signal.
    #[schemars(extend("example" = "charge"))]
    pub name: String,
    /// The kind; default: `step`.
    #[serde(default)]
    pub kind: StepKind,
    /// The step's value, or a child's input, as JSON text.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub value: Option<String>,
    /// The time that the attempt has taken, in milliseconds.
    #[serde(default, deserialize_with = "whole")]
    pub duration_ms: u64,
    /// The error of a failed attempt.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// With `error`: the number of attempts after which the step fails; default: 5.
    #[serde(default, deserialize_with = "given_whole", skip_serializing_if = "Option::is_none")]
    pub attempts_max: Option<u32>,
    /// The time of a `sleep`, or the timeout of a `wait`, in milliseconds. With `error`: the first backoff; default: 1000.
    #[serde(default, deserialize_with = "given_whole", skip_serializing_if = "Option::is_none")]
    pub delay_ms: Option<u64>,
    /// The function of a `child`.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub function: Option<String>,
    /// The key of a `child`.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// The names of the steps whose children a `gather` waits for.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub children: Vec<String>,
}

/// Response to a worker's operations.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct RunOutcomes {
    /// One item for each operation.
    pub outcomes: Vec<RunOutcome>,
    /// The consistency and durability guarantees that apply to this response.
    pub receipt: Receipt,
}

/// The worker's next action. `continue`: run the function. `conflict`: run the step's transaction again. The other
/// verdicts end the worker's part, and name the result of its job: `ack`, or `snooze` or `fail` with `delay_ms`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(inline)]
#[allow(missing_docs, reason = "a variant's comment would turn the schema into a list of alternatives")]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub enum RunVerdict {
    Continue,
    Conflict,
    Ack,
    Snooze,
    Fail,
    #[serde(other)]
    #[schemars(skip)]
    Other,
}

/// The outcome of an operation. It has either a `verdict` or a `problem`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct RunOutcome {
    /// The worker's next action.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verdict: Option<RunVerdict>,
    /// The error of an operation that has failed, or whose effect is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<Problem>,
    /// With `snooze` and `fail`: the job's wait, in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub delay_ms: Option<u64>,
    /// Whether the run was cancelled or has an error, so that only its undo steps may still run.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stopping: bool,
    /// The run, after a claim.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub run: Option<ClaimedRun>,
    /// Recorded steps. Each replaces the worker's record of the same name.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub steps: Vec<RunStep>,
    /// If further steps follow: the `steps_after` that returns them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
}

/// A run that a worker has claimed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct ClaimedRun {
    /// The function's argument, as JSON text.
    pub input: String,
    /// The version of the code that began the run.
    pub version: u32,
    /// A hash of the keyspace, the function and the ID. A step's idempotency key is this text, `-`, and the step's name.
    pub idempotency_prefix: String,
}
