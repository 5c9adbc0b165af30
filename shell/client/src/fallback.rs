//! Second forms of a request. A part that the client added itself must never be the reason why a call fails.

use std::time::Duration;

use crate::{
    Applied, Client, Code, Error,
    outgoing::Outgoing,
    policy::call::{ATTEMPT_MIN, RequestedWait},
};

impl Error {
    /// Whether the request may succeed without its idempotency key. Nodes before 0.6.0 say so only in a sentence.
    fn is_key_refused(&self) -> bool {
        match self.reason() {
            Some(reason) => matches!(reason, "idempotency_key" | "leaderless_idempotency_key"),
            None => {
                matches!(self.code(), Code::InvalidArgument | Code::NoSpace)
                    && self.detail().contains("idempotency key")
            }
        }
    }

    /// The wait that a node asks for with this error. Nodes before 0.6.0 name a reshard only in a sentence.
    pub(crate) fn requested_wait(&self) -> Option<RequestedWait> {
        let phrases = ["is paused while it gets other shards", "got other shards while the request waited"];
        let is_reshard = match self.reason() {
            Some(reason) => reason == "reshard",
            None => {
                self.code() == Code::Unavailable
                    && phrases.iter().any(|phrase| self.detail().contains(phrase))
            }
        };
        if is_reshard && self.is_temporary() {
            return Some(RequestedWait::Reshard);
        }
        let is_refusal = matches!(self.code(), Code::Unavailable | Code::Overloaded)
            && self.applied() == Applied::NotApplied;
        (is_refusal && self.retry_after() > Some(Duration::ZERO)).then_some(RequestedWait::RetryAfter)
    }

    /// Whether a node of an earlier release has refused this query parameter.
    pub(crate) fn is_unknown_parameter(&self, name: &str) -> bool {
        self.code() == Code::InvalidArgument && self.detail() == format!("unknown parameter {name:?}")
    }
}

impl Client {
    /// The request to send in place of a call that began at `began`, and failed.
    ///
    /// # Errors
    /// The call's error, if no other form helps.
    pub(crate) fn fallback(
        &self,
        mut outgoing: Outgoing,
        began: Duration,
        error: Error,
    ) -> Result<Outgoing, Error> {
        if outgoing.is_key_automatic && error.is_key_refused() && error.applied() == Applied::NotApplied {
            // No attempt was applied. Without a key, the write is repeated only after attempts without an effect.
            outgoing.idempotency_key = None;
        } else if error.is_unknown_parameter("snapshot") || error.is_unknown_parameter("at") {
            // Such a node has no transactions across shards, and its only positions are revisions.
            outgoing.omit("snapshot");
            outgoing
                .query
                .iter_mut()
                .filter(|(name, _)| *name == "at")
                .for_each(|(name, _)| *name = "revision");
        } else if let (Code::Conflict, Some(body)) = (error.code(), outgoing.body_after_conflict.take()) {
            outgoing.body = body;
        } else {
            return Err(error);
        }
        let deadline = outgoing.deadline.unwrap_or(self.settings().deadline);
        outgoing.deadline = Some(deadline.saturating_sub(self.now() - began).max(ATTEMPT_MIN));
        Ok(outgoing)
    }
}
