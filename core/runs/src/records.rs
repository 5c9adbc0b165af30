//! The values of a run's keys: a format byte, and then postcard's encoding, which goes by position.

use serde::{Deserialize, Serialize, de::DeserializeOwned};
use types::{ErrorCode, Problem};

use crate::keys::{self, RunKeys};
use crate::{RunName, State, Step, StepKind, StepState};

const FORMAT: u8 = 1;
/// Longest input or result within the header, in bytes. It saves a key and a read, and each commit writes it again.
pub(crate) const INLINE_BYTES_MAX: usize = 256;

pub(crate) fn encode(value: &impl Serialize) -> Vec<u8> {
    stream::encode(value, vec![FORMAT])
}

pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Problem> {
    let decoded = match bytes {
        [FORMAT, rest @ ..] => stream::decode(rest),
        _ => Err("its format is unknown".to_owned()),
    };
    decoded.map_err(|reason| {
        Problem::not_applied(
            ErrorCode::UnsupportedVersion,
            format!("a key of the run cannot be read: {reason}"),
            "use a node of the release that has written the run",
        )
    })
}

/// Whether a put is the record of a step that may have committed a user's writes. An unreadable step counts as one.
pub fn is_step_with_writes(key: &[u8], value: &[u8]) -> bool {
    keys::is_of_step(key)
        && decode::<StepRecord>(value).ok().is_none_or(|StepRecord { step, .. }| {
            step.state == StepState::Completed && matches!(step.kind, StepKind::Transaction | StepKind::Undo)
        })
}

/// The state of a run. Every transaction that decides by it compares its revision.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Header {
    pub name: RunName,
    pub state: State,
    pub key: Option<String>,
    pub traceparent: Option<String>,
    /// `None` until the first claim.
    pub version: Option<u32>,
    /// `None` if the input has a key of its own.
    pub input: Option<String>,
    /// The same for the result of a completed run.
    pub result: Option<String>,
    pub result_bytes: u64,
    pub progress: Option<String>,
    /// The function's error. From then on, only undo steps run.
    pub error: Option<Failure>,
    /// The reason why the run has failed before its function or its undo steps were over.
    pub halt: Option<Failure>,
    pub has_undone: bool,
    pub is_cancelled: bool,
    pub steps: u32,
    pub signals: u32,
    pub children: u32,
    /// Size of the input, the steps' values and the signals.
    pub bytes: u64,
    /// The last claim. It stays after the run has left the state `Running`, so that repetitions get their outcome.
    pub owner: Option<Owner>,
    pub wait: Option<Wait>,
    pub parent: Option<Parent>,
    /// 0 for a start in a transaction, until the first claim.
    pub created_ms: u64,
    pub ended_ms: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Failure {
    pub message: String,
    /// The step that a resumption repeats.
    pub step: Option<String>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Owner {
    pub offset: u64,
    pub token: u64,
    pub attempt: u32,
    /// The number of the claim's last commit. After a restore, it fences a worker that is ahead of the run.
    pub sequence: u32,
    /// The backoff, if the job itself wakes the run for a step's next attempt.
    pub backoff_ms: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Wait {
    pub step: String,
    pub kind: StepKind,
    pub due_ms: Option<u64>,
    pub has_timer: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Parent {
    pub name: RunName,
    /// The name and the number of the parent's step.
    pub step: String,
    pub number: u32,
    /// Whether the parent counts the child as failed; `None` before the child's first end.
    pub counts_failure: Option<bool>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StepRecord {
    pub step: Step,
    /// The steps of a gather's children, while it waits.
    pub children: Vec<String>,
}

impl From<Step> for StepRecord {
    fn from(step: Step) -> StepRecord {
        StepRecord { step, children: Vec::new() }
    }
}

impl Header {
    /// Whether only undo steps may still run.
    pub fn is_stopping(&self) -> bool {
        self.is_cancelled || self.error.is_some()
    }

    /// Whether a cancellation ends the current step's wait. The backoff of an undo step continues.
    pub fn is_interrupted(&self) -> bool {
        self.is_cancelled && self.error.is_none()
    }

    pub fn due_ms(&self) -> Option<u64> {
        self.wait.as_ref().and_then(|wait| wait.due_ms)
    }

    /// The run's keys in the indexes.
    pub fn index_keys(&self, run: &RunKeys) -> Vec<Vec<u8>> {
        let time_ms = match self.state {
            State::Queued | State::Running => self.created_ms,
            State::Waiting => self.due_ms().unwrap_or(u64::MAX),
            State::Completed | State::Failed | State::Cancelled => self.ended_ms,
        };
        let function = &self.name.function;
        let mut all = vec![keys::in_index(keys::by_state(function, Some(self.state)), time_ms, &run.digest)];
        if let Some(key) = &self.key {
            all.push(keys::in_index(keys::by_key(function, key), self.created_ms, &run.digest));
        }
        all
    }
}
