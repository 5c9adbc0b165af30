//! Requests that wait for other clients: for records, jobs, changes, a lock or another leader.
//!
//! Such a request keeps its connection, and its client repeats it for ever. Enough of them would lock out the producers
//! and the locks' holders that they wait for. No wait therefore begins while connections are scarce.

use types::{ErrorCode, Problem};

use crate::RequestState;

/// Pause before a refused client asks again, in milliseconds. It bounds the delay of a record for that client.
const RETRY_AFTER_MS: u64 = 1_000;

/// The wait that a request for records or jobs gets.
#[derive(Clone, Copy)]
pub(super) struct Wait {
    pub(super) ms: u64,
    is_refused: bool,
}

impl Wait {
    pub(super) fn of(state: &RequestState, wanted_ms: u64) -> Wait {
        let is_refused = wanted_ms > 0 && !is_allowed(state);
        Wait { ms: if is_refused { 0 } else { wanted_ms }, is_refused }
    }

    /// Fails a request that has found nothing and could not wait. After an empty response, the client would ask again at
    /// once.
    pub(super) fn check(self, is_empty: bool) -> Result<(), Problem> {
        if self.is_refused && is_empty { Err(refusal()) } else { Ok(()) }
    }
}

/// Whether a request may begin to wait.
pub(super) fn is_allowed(state: &RequestState) -> bool {
    !state.api.connections.are_scarce()
}

/// The error of a request that would have to wait, but may not.
pub(super) fn refusal() -> Problem {
    let problem = Problem::not_applied(
        ErrorCode::Overloaded,
        "the request cannot wait for other clients: three quarters of the node's connections are in use",
        "retry after a pause or at another node, or raise http_connections_max and the limit of open files",
    );
    Problem { retry_after_ms: Some(RETRY_AFTER_MS), ..problem }
}
