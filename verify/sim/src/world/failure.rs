//! Broken invariants: the kind, name and moment of each.

use serde::Serialize;

/// Kind of a broken invariant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Promise {
    /// Something happened that must never happen.
    Safety,
    /// Something that had to happen did not happen in time.
    Liveness,
    /// The code under test stopped, or rejected a request, without a fault as the reason.
    Crash,
}

/// A broken invariant, with the moment at which the world stopped.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Failure {
    /// Kind of the invariant.
    pub promise: Promise,
    /// Name of the invariant.
    pub invariant: &'static str,
    /// Description of the failure.
    pub message: String,
    /// Number of the event.
    pub step: u64,
    /// Virtual time in microseconds.
    pub time_us: u64,
}

/// A broken invariant. The world adds the moment to make a [`Failure`].
#[derive(Clone, Debug)]
pub struct Violation {
    /// Kind of the invariant.
    pub promise: Promise,
    /// Name of the invariant.
    pub invariant: &'static str,
    /// Description of the failure.
    pub message: String,
}

impl Violation {
    /// Creates a broken safety invariant.
    pub fn safety(invariant: &'static str, message: impl Into<String>) -> Violation {
        Violation { promise: Promise::Safety, invariant, message: message.into() }
    }

    /// Creates a broken liveness invariant.
    pub fn liveness(invariant: &'static str, message: impl Into<String>) -> Violation {
        Violation { promise: Promise::Liveness, invariant, message: message.into() }
    }

    /// Creates the failure of a node that stopped by itself.
    pub fn crash(invariant: &'static str, message: impl Into<String>) -> Violation {
        Violation { promise: Promise::Crash, invariant, message: message.into() }
    }
}

/// Result of a seed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    /// No invariant was broken.
    Passed,
    /// An invariant was broken.
    Failed(Failure),
    /// A checker gave up. This does not count as a pass.
    Unknown(String),
    /// The run stopped where `--until` said.
    Stopped,
}
