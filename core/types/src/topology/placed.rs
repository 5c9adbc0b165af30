//! The replicas of a shard in a balanced keyspace, as the meta group records them.
//!
//! The record states the goal. The shard's log decides its members, and its leader moves them towards that goal.

use serde::{Deserialize, Serialize};

use crate::{GroupId, NodeId, Replica, ReplicaId};

/// The state of a replica of a placed shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ReplicaState {
    /// The replica votes, or will once it has caught up.
    Voter,
    /// The replica gives up its vote, and hands over the data that only it has.
    Leaving,
    /// The shard no longer needs the replica, and its node erases it.
    Erasing,
}

/// One replica of a placed shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlacedReplica {
    /// The node, and the replica's [ID](ReplicaId::of_added) among the shard's members.
    pub member: Replica,
    /// The replica's state.
    pub state: ReplicaState,
}

/// Where a shard's replicas and its leader belong.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardPlacement {
    /// Revision of the meta group that last changed this record; 0 if the shard is as it was created.
    #[serde(skip)]
    pub revision: u64,
    /// The replicas, sorted. A node has at most one.
    pub replicas: Vec<PlacedReplica>,
    /// The node that should lead.
    pub preferred_leader: NodeId,
    /// Number of the replica that was added last; 0 if none was.
    pub last_added: u32,
    /// Whether an operator has chosen the nodes. The placer then only repairs the shard.
    pub is_pinned: bool,
}

impl ShardPlacement {
    /// The replica on a node.
    pub fn on(&self, node: NodeId) -> Option<PlacedReplica> {
        self.replicas.iter().copied().find(|replica| replica.member.node == node)
    }

    /// The members in one state, sorted.
    pub fn in_state(&self, state: ReplicaState) -> impl Iterator<Item = Replica> + Clone {
        self.replicas.iter().filter(move |replica| replica.state == state).map(|replica| replica.member)
    }
}

/// How far one replica has followed its shard's [`ShardPlacement`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaReport {
    /// The shard.
    pub group: GroupId,
    /// The replica's ID among the members.
    pub member: ReplicaId,
    /// Revision of the placement that the flags refer to. The node has this revision in its checkpoint.
    pub revision: u64,
    /// Bytes of rows and streams that the replica stores.
    pub bytes: u64,
    /// Whether the replica is a member, and has caught up with the leader.
    pub is_caught_up: bool,
    /// Whether the members on the replica's disk are final: their voters are the goal's, and no leader with an
    /// earlier placement can change them.
    pub is_settled: bool,
    /// Whether a leaving replica has no data left that only it has.
    pub is_drained: bool,
    /// Whether an erasing replica is gone from the disk, also after a crash.
    pub is_erased: bool,
}

/// A node's disk and its replicas of placed shards.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StorageReport {
    /// Size of the disk, or the quota if that is less; 0 if it is unknown.
    pub capacity_bytes: u64,
    /// The unused part of that size.
    pub free_bytes: u64,
    /// One item for each placement that names the node's disk, sorted by group.
    pub replicas: Vec<ReplicaReport>,
}
