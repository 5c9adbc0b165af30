//! Messages between members about their disks and their progress. They are JSON: they are rare, and later releases may
//! add fields.

use node::roster::Report;
use serde::{Deserialize, Serialize};
use types::{KnownStart, NodeId};

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Message {
    Ask {
        /// Number of the request, which the response repeats.
        number: u64,
        ask: MemberRequest,
    },
    #[serde(rename = "told")]
    Response {
        number: u64,
        #[serde(rename = "told")]
        outcome: Result<Outcome, String>,
    },
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum MemberRequest {
    /// Requests the receiver's record of this member's disk, and the progress of the receiver's groups.
    Report { about: NodeId },
    /// Requests that the receiver records this mark of the sender's disk. Sent from cluster version 13 on.
    Mark { node: NodeId, mark: KnownStart },
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Outcome {
    Report(Report),
    Done,
}
