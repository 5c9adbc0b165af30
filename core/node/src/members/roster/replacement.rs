//! What a member knows of another member's disk and of the groups, and why an empty disk cannot replace a lost one yet.

use serde::{Deserialize, Serialize};
use types::{GroupId, KnownStart, NodeId};

use super::Mismatch;

/// One member's report about another member, which asks for it while it catches up. Release 0.7.0 requires every field.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// Knowledge of that member.
    pub peer: DiskKnowledge,
    /// Its replicas of groups with a leader.
    pub groups: Vec<GroupReport>,
    /// Always 0.
    pub decided_anew: u64,
}

/// One member's knowledge of the disk that is to be accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DiskKnowledge {
    /// No message came from the member since this node started, or since the connection was lost.
    Nothing,
    /// The disk is accepted.
    Accepted(KnownStart),
    /// The disk is refused.
    Refused {
        /// Last start of the refused disk.
        start: KnownStart,
        /// Whether it has no data.
        is_new: bool,
        /// Time since the first refusal, in milliseconds.
        for_ms: u64,
    },
    /// The member is refused since its list of members differs.
    OtherMembers,
    /// The member is refused until it has the plan of a recovery.
    Unrecovered,
}

/// State of one replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupReport {
    /// The group.
    pub group: GroupId,
    /// The replica's term.
    pub term: u64,
    /// The leader that it follows, or is.
    pub leader: Option<NodeId>,
    /// Highest index that it knows to be committed.
    pub commit_index: u64,
    /// On the leader: index up to which the other member has acknowledged the log.
    pub acknowledged: u64,
}

/// The condition that is not met. Nothing was changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReplacementError {
    /// There is no such member.
    #[error("node {0} is not a member of this cluster")]
    NoMember(NodeId),
    /// The member is not refused.
    #[error("the other members accept node {0}: nothing has to be replaced")]
    NotRefused(NodeId),
    /// The member does not run, or cannot reach all others.
    #[error(
        "node {by} has not heard from node {node} on an empty disk; start node {node} on its disk if that still exists, and \
         otherwise with a new, empty data directory"
    )]
    NotHeard {
        /// The member.
        node: NodeId,
        /// The node that has not heard of it.
        by: NodeId,
    },
    /// The member has data.
    #[error(
        "node {0} runs on an old copy of its data directory; stop it, move the directory aside, start it with an empty one, and repeat this \
         command"
    )]
    HasData(NodeId),
    /// The member survived the loss of a majority, and lacks the plan of the recovery.
    #[error("{}", Mismatch::PeerUnrecovered { peer: *.0 })]
    Unrecovered(NodeId),
    /// The lists of members differ.
    #[error(
        "node {0} was configured with other members; correct its list, move its data directory aside, and start it with an \
         empty one"
    )]
    OtherMembers(NodeId),
}
