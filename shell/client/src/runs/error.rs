//! The errors within a function and of a wait for its result, and the conversions of values that can cause them.

use std::{fmt, panic::AssertUnwindSafe};

use futures_util::{FutureExt, future::BoxFuture};
use serde::{Serialize, de::DeserializeOwned};

use super::RunStatus;
use crate::{
    Code, Error,
    api::runs::{ERROR_BYTES_MAX, STEP_BYTES_MAX},
    error::describe,
    jobs::{is_outage, panic_text},
};

/// The future of a function or a step, whose value is JSON text.
pub(super) type ValueFuture<'a> = BoxFuture<'a, Result<String, RunError>>;

/// The error of a function or a step. `?` converts any other error, or a string, to it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum RunError {
    /// A step's last attempt, or a gathered child, has failed.
    #[non_exhaustive]
    StepFailed {
        /// Name of the step.
        step: String,
        /// The recorded error.
        message: String,
    },
    /// A wait has ended without its signal.
    #[non_exhaustive]
    WaitTimeout {
        /// Name of the wait.
        step: String,
    },
    /// The run was cancelled or has failed, so only its undo steps may still run.
    Cancelled,
    /// A step that returns this error fails without a retry.
    Rejected(String),
    /// Any other error.
    #[non_exhaustive]
    Other {
        /// The error's text.
        message: String,
        /// The code of this client's error within it.
        code: Option<Code>,
    },
}

impl RunError {
    /// The step that a resumption of the run repeats.
    pub(super) fn step(&self) -> Option<String> {
        match self {
            RunError::StepFailed { step, .. } | RunError::WaitTimeout { step } => Some(step.clone()),
            _ => None,
        }
    }

    pub(super) fn code(&self) -> Option<Code> {
        if let RunError::Other { code, .. } = self { *code } else { None }
    }

    /// Whether the error is a passing state of the cluster. As for any job, that costs no attempt, and fails no run.
    pub(super) fn is_obstacle(&self) -> bool {
        self.code().is_some_and(|code| is_outage(code) && code != Code::DeadlineExceeded)
    }

    pub(super) fn recorded_text(&self) -> String {
        let mut text = self.to_string();
        text.truncate(text.floor_char_boundary(ERROR_BYTES_MAX));
        text
    }
}

impl fmt::Display for RunError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            RunError::StepFailed { step, message } => write!(f, "step {step} has failed: {message}"),
            RunError::WaitTimeout { step } => write!(f, "the signal {step} has not arrived in time"),
            RunError::Cancelled => f.write_str("the run was cancelled"),
            RunError::Rejected(message) | RunError::Other { message, .. } => f.write_str(message),
        }
    }
}

/// This conversion is the reason why a `RunError` cannot implement `std::error::Error` itself.
impl<E: Into<Box<dyn std::error::Error + Send + Sync>>> From<E> for RunError {
    fn from(error: E) -> RunError {
        let error: Box<dyn std::error::Error + Send + Sync> = error.into();
        let (message, code) = describe(error);
        RunError::Other { message, code }
    }
}

/// The reason why [`Function::result`](super::Function::result) has no value.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ResultError {
    /// The run has failed.
    #[error("run {:?} has failed: {}", .0.id, .0.error.as_deref().unwrap_or("no error is recorded"))]
    Failed(Box<RunStatus>),
    /// The run was cancelled.
    #[error("run {:?} was cancelled", .0.id)]
    Cancelled(Box<RunStatus>),
    /// The run does not exist, the cluster does not respond, or the result has another type.
    #[error(transparent)]
    Call(#[from] Error),
}

pub(super) fn to_json(value: &impl Serialize) -> Result<String, Error> {
    serde_json::to_string(value).map_err(|error| {
        Error::invalid(format!("a value has no JSON text: {error}"), "use a type that JSON can represent")
    })
}

/// The JSON text of a value that has been computed. Another attempt would fail in the same way.
pub(super) fn to_record(value: &impl Serialize) -> Result<String, RunError> {
    let text = to_json(value).map_err(|error| RunError::Rejected(error.to_string()))?;
    if text.len() > STEP_BYTES_MAX {
        let detail = format!("a value of {} bytes is too large to record", text.len());
        let error = Error::invalid(detail, "store it in a key, and pass the key");
        return Err(RunError::Rejected(error.to_string()));
    }
    Ok(text)
}

pub(super) fn from_json<T: DeserializeOwned>(what: &str, text: &str) -> Result<T, Error> {
    serde_json::from_str(text).map_err(|error| {
        Error::invalid(format!("{what} has another type: {error}"), "use a type that fits the recorded JSON")
    })
}

/// Turns a panic into an error.
pub(super) async fn caught(future: ValueFuture<'_>) -> Result<String, RunError> {
    match AssertUnwindSafe(future).catch_unwind().await {
        Ok(result) => result,
        Err(panic) => Err(RunError::Other { message: format!("panic: {}", panic_text(&*panic)), code: None }),
    }
}
