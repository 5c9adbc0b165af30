//! Admission control: the contracts' rate limits, and the node's free memory. A request is rejected before it costs
//! anything, and the error says when to retry.

mod memory;
mod pace;

use host::admission::RETRY_AFTER_MS;
use types::{ErrorCode, Problem};

pub(crate) use memory::FreeMemory;
pub(crate) use pace::{Paces, WAIT_MS_MAX};

/// Error for a request that arrives while memory is short.
pub(crate) fn short_of_memory() -> Problem {
    let problem = Problem::not_applied(
        ErrorCode::Overloaded,
        "this node has too little free memory to accept requests",
        "use another node, or retry later; give this node more memory, or lower its limits",
    );
    Problem { retry_after_ms: Some(RETRY_AFTER_MS), ..problem }
}

/// Error for a request beyond the rate that the keyspace's contract allows.
pub(crate) fn too_fast(keyspace: &str, per_s: u32, retry_after_ms: u64) -> Problem {
    let message = format!(
        "requests to keyspace {keyspace:?} exceed the limit of its contract: {per_s} requests per second and node"
    );
    let next_step = format!(
        "retry after {retry_after_ms} ms, and send fewer requests; or raise requests_per_s: quorate keyspace alter {keyspace}"
    );
    let problem = Problem::not_applied(ErrorCode::Overloaded, message, next_step);
    Problem { retry_after_ms: Some(retry_after_ms), ..problem }
}
