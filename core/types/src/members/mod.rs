//! The members of one Raft group, and the quorums among them.

mod entry;

use std::fmt;

use serde::{Deserialize, Serialize};

pub use self::entry::{ENTRY_KIND, is_members_entry};
use crate::NodeId;

/// Identifier of a node's replicas on one disk. A node number can be used again, but a replica ID never is. A node on
/// a new disk is therefore another member, and no earlier vote or acknowledgement counts for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ReplicaId(pub u64);

impl ReplicaId {
    /// The ID of a node that waits to be admitted. No group has a member with this ID.
    pub const UNADMITTED: ReplicaId = ReplicaId(u64::MAX);

    /// The ID of a node that founded the cluster.
    pub fn of_founder(node: NodeId) -> ReplicaId {
        ReplicaId(node.0.saturating_add(1))
    }

    /// The ID of a replica that a placed shard adds on a disk. The shard counts `number` from 1, so a replica that
    /// returns to a disk is another member. All other members have their disk's ID.
    pub fn of_added(disk: ReplicaId, number: u32) -> ReplicaId {
        crate::planted!(if crate::Planted::MemberIdReused.is_planted() {
            return disk;
        });
        ReplicaId(u64::from(number) << 32 | disk.0)
    }

    /// The ID in a field of a message. The field is 0 for a founder, so that all releases read the message.
    pub fn from_field(field: u64, node: NodeId) -> ReplicaId {
        if field == 0 { ReplicaId::of_founder(node) } else { ReplicaId(field) }
    }

    /// The inverse of [`ReplicaId::from_field`].
    pub fn to_field(self, node: NodeId) -> u64 {
        if self == ReplicaId::of_founder(node) { 0 } else { self.0 }
    }
}

impl fmt::Display for ReplicaId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// A node on one disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Replica {
    /// The node's number.
    pub node: NodeId,
    /// The ID of its replicas.
    pub id: ReplicaId,
}

impl Replica {
    /// A node that founded the cluster.
    pub fn founder(node: NodeId) -> Replica {
        Replica { node, id: ReplicaId::of_founder(node) }
    }
}

/// The members of a Raft group. Each list is sorted, and a node has the same ID in all lists.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Members {
    /// Index of the log entry that set these members; 0 for the group's first members.
    pub index: u64,
    /// Revision of the [topology](crate::topology) or placement that the leader followed with that entry. A leader that
    /// knows only an earlier revision changes nothing.
    pub topology_revision: u64,
    /// The voters. During a joint change, these are the voters after the change.
    pub voters: Vec<Replica>,
    /// During a joint change, all voters from before the change; otherwise empty.
    pub outgoing: Vec<Replica>,
    /// Members that get the log, but count for no quorum. None of them is in the other lists.
    pub learners: Vec<Replica>,
}

impl Members {
    /// The members with which a group begins.
    pub fn first(mut voters: Vec<Replica>) -> Members {
        voters.sort_unstable();
        Members { voters, ..Members::default() }
    }

    /// The first members of a group on the nodes that founded the cluster.
    pub fn of_founders(founders: &[NodeId]) -> Members {
        Members::first(founders.iter().copied().map(Replica::founder).collect())
    }

    /// Whether a quorum needs majorities of two sets.
    pub fn is_joint(&self) -> bool {
        !self.outgoing.is_empty()
    }

    /// The voters of both sets, each once.
    pub fn all_voters(&self) -> impl Iterator<Item = Replica> {
        let leaving = self.outgoing.iter().filter(|replica| !self.voters.contains(replica));
        self.voters.iter().chain(leaving).copied()
    }

    /// Voters and learners, each once.
    pub fn all(&self) -> impl Iterator<Item = Replica> {
        self.all_voters().chain(self.learners.iter().copied())
    }

    /// The ID of a node's replica, if it is a member.
    pub fn replica_of(&self, node: NodeId) -> Option<ReplicaId> {
        self.all().find(|replica| replica.node == node).map(|replica| replica.id)
    }

    /// Whether a node votes in either set.
    pub fn is_voter(&self, node: NodeId) -> bool {
        self.voters.iter().chain(&self.outgoing).any(|replica| replica.node == node)
    }

    /// Number of voters in both sets together.
    pub fn voter_count(&self) -> u32 {
        self.all_voters().count() as u32
    }

    /// The larger of the two sets. Receipts count its voters, since every quorum has a majority of them.
    pub fn larger_set(&self) -> &[Replica] {
        if self.outgoing.len() > self.voters.len() { &self.outgoing } else { &self.voters }
    }

    /// The majority of the larger set. No quorum has fewer nodes.
    pub fn quorum_size(&self) -> u32 {
        self.larger_set().len() as u32 / 2 + 1
    }

    /// Whether the nodes for which `counts` holds are a majority of each set.
    pub fn is_quorum(&self, counts: impl Fn(NodeId) -> bool) -> bool {
        let has_majority = |set: &[Replica]| is_majority(set.iter().map(|replica| replica.node), &counts);
        has_majority(&self.voters) && (!self.is_joint() || has_majority(&self.outgoing))
    }
}

/// Whether `counts` holds for more than half of the nodes.
pub fn is_majority(nodes: impl ExactSizeIterator<Item = NodeId>, counts: impl Fn(NodeId) -> bool) -> bool {
    let half = nodes.len() / 2;
    nodes.filter(|node| counts(*node)).count() > half
}
