//! A node's report of its progress in a change of the nodes.

use serde::{Deserialize, Serialize};

/// How far one node has followed the topology.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeReport {
    /// Revision of the topology that all other fields refer to. The node has this revision in its checkpoint.
    pub revision: u64,
    /// Number of the node's Raft groups.
    pub groups: u32,
    /// Groups in which the node is a member, and has caught up with the leader.
    pub groups_caught_up: u32,
    /// Groups whose voters are those of the goal, as the node's disk records.
    pub groups_settled: u32,
    /// Bytes of streams that the node still has to copy.
    pub missing_bytes: u64,
    /// Whether the node leads a group whose writes it slows down for a learner.
    pub is_pacing: bool,
    /// Whether the node's data of all groups without a log has reached a majority of their new holders.
    pub has_handed_over: bool,
    /// Whether a leaving node has no data left that only it has.
    pub is_drained: bool,
}

impl NodeReport {
    /// Whether the node has caught up in all groups.
    pub fn is_caught_up(&self) -> bool {
        self.groups > 0 && self.groups_caught_up == self.groups
    }

    /// Whether all groups on the node have the voters of the goal.
    pub fn is_settled(&self) -> bool {
        self.groups > 0 && self.groups_settled == self.groups
    }
}
