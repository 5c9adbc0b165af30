//! The error of all APIs for a response of the wrong kind.

use types::{ErrorCode, Problem};

/// Error for a response that does not match the request, perhaps from a node of another version.
pub fn unexpected() -> Problem {
    Problem::unknown(
        ErrorCode::UnsupportedVersion,
        "the node's response does not match the request: the nodes may run incompatible releases",
        "compare the nodes' releases with GET /v1/status",
    )
}
