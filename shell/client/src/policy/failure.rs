//! The properties of a failed attempt that policies need, and when the same request may be sent again.

use std::time::Duration;

use crate::Applied;

/// Effect of sending a request twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Repeat {
    /// No effect, since the request changes nothing.
    Read,
    /// No further effect, since the request has an idempotency key, or sets an absolute value.
    Keyed,
    /// The change may be applied twice, so it is repeated only if it surely was not applied.
    Once,
}

/// Meaning of a failure for the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The node cannot be reached; nothing was sent.
    Unreachable,
    /// The node did not respond, or not in time.
    Silent,
    /// The node reports that it is unavailable: it is starting, stopping, or sees no majority.
    Unavailable,
    /// The node is overloaded.
    Overloaded,
    /// The node works, and the same request may succeed later or at another node.
    Temporary,
    /// The node works, and the same request will fail again.
    Final,
}

impl Fault {
    /// Whether the node is at fault.
    pub fn is_of_the_node(self) -> bool {
        matches!(self, Fault::Unreachable | Fault::Silent | Fault::Unavailable)
    }
}

/// A failed attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Failure {
    /// Meaning of the failure for the node.
    pub fault: Fault,
    /// Whether the attempt applied the change.
    pub applied: Applied,
    /// Whether the error was decided in the order of the keyspace's changes, so after all earlier attempts with the
    /// same idempotency key.
    pub decided: bool,
    /// Time after which the node suggests a retry.
    pub retry_after: Option<Duration>,
}

impl Failure {
    /// A failure without any effect.
    pub fn not_applied(fault: Fault) -> Failure {
        Failure { fault, applied: Applied::NotApplied, decided: false, retry_after: None }
    }

    /// Whether repeating the request after this failure is safe and may succeed.
    pub fn may_repeat(&self, repeat: Repeat) -> bool {
        let harmless = match repeat {
            Repeat::Read | Repeat::Keyed => true,
            Repeat::Once => self.applied == Applied::NotApplied,
        };
        harmless && self.fault != Fault::Final && self.applied != Applied::Applied
    }
}

/// Whether a change was applied by any attempt of its call.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Outcome(pub Applied);

impl Outcome {
    pub(crate) fn learn(&mut self, failure: &Failure) {
        self.0 = match (self.0, failure.applied) {
            (_, Applied::NotApplied) if failure.decided => Applied::NotApplied,
            (_, Applied::Applied) => Applied::Applied,
            (Applied::NotApplied, now) => now,
            (before, _) => before,
        };
    }
}
