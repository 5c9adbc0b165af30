//! Failure of one attempt, and its meaning for the policies.

use std::time::Duration;

use serde::{Deserialize, Deserializer};

use crate::{
    Applied, Code, Receipt,
    policy::{Failure, Fault},
};

/// An RFC 9457 problem from a node. Codes of newer versions are kept as text.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct RemoteProblem {
    /// The stable error code.
    pub code: String,
    /// Whether the operation was applied. It is unknown if the problem does not say.
    #[serde(default = "unknown")]
    pub applied: Applied,
    /// Description of the problem.
    #[serde(default)]
    pub detail: String,
    /// The next step.
    #[serde(default)]
    pub next_step: String,
    /// For a conflict: the key's revision, 0 if the key does not exist.
    #[serde(default)]
    pub current_revision: Option<u64>,
    /// For compacted history: the oldest available revision.
    #[serde(default)]
    pub oldest_revision: Option<u64>,
    /// Guarantees of the error, if the keyspace decided it.
    #[serde(default)]
    pub receipt: Option<serde_json::Value>,
    /// Time after which the node suggests a retry.
    #[serde(default, rename = "retry_after_ms", deserialize_with = "milliseconds")]
    pub retry_after: Option<Duration>,
}

fn milliseconds<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Duration>, D::Error> {
    Ok(Option::<u64>::deserialize(from)?.map(Duration::from_millis))
}

fn unknown() -> Applied {
    Applied::Unknown
}

impl RemoteProblem {
    /// Adds the header `Retry-After`, in whole seconds, unless the problem has a more precise time.
    #[must_use]
    pub fn or_after(self, header: Option<&str>) -> RemoteProblem {
        let said = header.and_then(|seconds| seconds.parse().ok()).map(Duration::from_secs);
        RemoteProblem { retry_after: self.retry_after.or(said), ..self }
    }

    /// The receipt, if the problem has a valid one.
    pub fn typed_receipt(&self) -> Option<Receipt> {
        Receipt::deserialize(self.receipt.as_ref()?).ok()
    }

    /// Whether the problem comes from a degraded node. It does not depend on the other fields of the receipt.
    pub(crate) fn is_degraded(&self) -> bool {
        self.receipt
            .as_ref()
            .and_then(|receipt| receipt.get("degraded"))
            .is_some_and(|state| state.is_object())
    }

    /// A problem with only these fields.
    pub fn new(code: &str, applied: Applied, detail: impl Into<String>) -> RemoteProblem {
        RemoteProblem {
            code: code.to_owned(),
            applied,
            detail: detail.into(),
            next_step: String::new(),
            current_revision: None,
            oldest_revision: None,
            receipt: None,
            retry_after: None,
        }
    }
}

/// Failure of one attempt.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AttemptError {
    /// No connection could be established; nothing was sent.
    #[error("cannot connect: {reason}")]
    Unreachable {
        /// Error of the operating system.
        reason: String,
    },
    /// The connection was lost after the node may have read the request.
    #[error("the connection broke before the answer: {reason}")]
    Lost {
        /// Error of the operating system.
        reason: String,
    },
    /// The response did not arrive in time.
    #[error("no answer in time")]
    TimedOut,
    /// The node returned an error.
    #[error("{}: {}", .0.code, .0.detail)]
    Problem(Box<RemoteProblem>),
    /// The responding server is not Quorate.
    #[error("the response (status {status}) is not from a Quorate node")]
    Foreign {
        /// HTTP status.
        status: u16,
    },
    /// The request cannot be expressed in HTTP.
    #[error("the request cannot be sent: {reason}")]
    Unsendable {
        /// The reason.
        reason: String,
    },
}

/// A failed attempt with the header `Quorate-Reason`.
#[derive(Debug)]
pub(crate) struct FailedAttempt {
    pub error: AttemptError,
    pub reason: Option<String>,
}

impl From<AttemptError> for FailedAttempt {
    fn from(error: AttemptError) -> FailedAttempt {
        FailedAttempt { error, reason: None }
    }
}

impl AttemptError {
    /// Whether a proxy, or a node's HTTP server, has refused the size of the request.
    pub(crate) fn is_too_large(&self) -> bool {
        matches!(self, AttemptError::Foreign { status: 413 | 414 | 431 })
    }

    /// Whether a proxy got no response from its node.
    pub(crate) fn is_bad_gateway(&self) -> bool {
        matches!(self, AttemptError::Foreign { status: 502..=504 })
    }

    /// Whether a change may have been applied, or may still be.
    pub fn may_have_applied(&self) -> bool {
        self.applied() != Applied::NotApplied
    }

    /// Whether the change was applied.
    pub fn applied(&self) -> Applied {
        match self {
            AttemptError::Unreachable { .. } | AttemptError::Unsendable { .. } => Applied::NotApplied,
            AttemptError::Problem(problem) => problem.applied,
            AttemptError::Foreign { .. } if self.is_too_large() => Applied::NotApplied,
            AttemptError::Lost { .. } | AttemptError::TimedOut | AttemptError::Foreign { .. } => {
                Applied::Unknown
            }
        }
    }

    /// The properties of the failure that policies need.
    pub fn failure(&self) -> Failure {
        let fault = match self {
            AttemptError::Unreachable { .. } => Fault::Unreachable,
            AttemptError::Lost { .. } | AttemptError::TimedOut => Fault::Silent,
            AttemptError::Foreign { .. } if self.is_bad_gateway() => Fault::Silent,
            AttemptError::Foreign { .. } | AttemptError::Unsendable { .. } => Fault::Final,
            AttemptError::Problem(problem) => match Code::from_name(&problem.code) {
                Code::NoQuorum | Code::NotLeader | Code::Unavailable => Fault::Unavailable,
                Code::Overloaded => Fault::Overloaded,
                Code::DeadlineExceeded | Code::TooStale => Fault::Temporary,
                _ => Fault::Final,
            },
        };
        let problem = if let AttemptError::Problem(problem) = self { Some(&**problem) } else { None };
        let is_decided = |problem: &RemoteProblem| {
            // A degraded node does not know whether the majority applied an earlier attempt.
            problem.receipt.is_some() && !problem.is_degraded()
                || Code::from_name(&problem.code) == Code::IdempotencyKeyReused
        };
        Failure {
            fault,
            applied: self.applied(),
            decided: problem.is_some_and(is_decided),
            retry_after: problem.and_then(|problem| problem.retry_after),
        }
    }
}
