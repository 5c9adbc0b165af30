//! Second forms of a request. A part that the client added itself must never be the reason why a call fails.

use std::time::Duration;

use crate::{
    Applied, Client, Code, Error,
    outgoing::Outgoing,
    policy::call::{ATTEMPT_MIN, RequestedWait},
};

impl Error {
    /// Whether the request may succeed without its idempotency key.
    fn is_key_refused(&self) -> bool {
        matches!(self.reason(), Some("idempotency_key" | "leaderless_idempotency_key"))
    }

    /// The wait that a node asks for with this error.
    pub(crate) fn requested_wait(&self) -> Option<RequestedWait> {
        if self.reason() == Some("reshard") && self.is_temporary() {
            return Some(RequestedWait::Reshard);
        }
        let is_refusal = matches!(self.code(), Code::Unavailable | Code::Overloaded)
            && self.applied() == Applied::NotApplied;
        (is_refusal && self.retry_after() > Some(Duration::ZERO)).then_some(RequestedWait::RetryAfter)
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
        if !(outgoing.is_key_automatic && error.is_key_refused() && error.applied() == Applied::NotApplied) {
            return Err(error);
        }
        // No attempt was applied. Without a key, the write is repeated only after attempts without an effect.
        outgoing.idempotency_key = None;
        let deadline = outgoing.deadline.unwrap_or(self.settings().deadline);
        outgoing.deadline = Some(deadline.saturating_sub(self.now() - began).max(ATTEMPT_MIN));
        Ok(outgoing)
    }
}
