//! The replicas of a shard in a balanced keyspace, as the meta group records them.
//!
//! The record states the goal. The shard's log decides its members, and its leader moves them towards that goal.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{ShardReplicas, Topology};
use crate::{Contract, GroupId, NodeId, Replica, ReplicaId};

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
    /// The replica is a learner on a standby node.
    Standby,
}

impl ReplicaState {
    /// Whether the replica stays where it is.
    pub fn stays(self) -> bool {
        matches!(self, ReplicaState::Voter | ReplicaState::Standby)
    }
}

/// One replica of a placed shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlacedReplica {
    /// The node, and the replica's [ID](ReplicaId::of_added) among the shard's members.
    pub member: Replica,
    /// The replica's state.
    pub state: ReplicaState,
}

/// Why a shard's replicas move.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MoveReason {
    /// A node's disk is lost.
    Lost,
    /// A node has been silent for too long.
    Silent,
    /// A node leaves the cluster.
    Leaving,
    /// The disk of a replica, or of the previous target, fills up.
    Full,
    /// The shard has more or fewer replicas than its contract.
    Resize,
    /// The shard can span more zones.
    Zones,
    /// The nodes have uneven numbers of replicas.
    Balance,
    /// An operator has requested the move.
    Operator,
}

impl MoveReason {
    /// The name in the API.
    pub fn name(self) -> &'static str {
        match self {
            MoveReason::Lost => "lost",
            MoveReason::Silent => "silent",
            MoveReason::Leaving => "leaving",
            MoveReason::Full => "full",
            MoveReason::Resize => "resize",
            MoveReason::Zones => "zones",
            MoveReason::Balance => "balance",
            MoveReason::Operator => "operator",
        }
    }
}

/// A change of a shard's replicas, until the last old replica is erased.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardMove {
    /// The reason of the last change.
    pub reason: MoveReason,
    /// The voters that the move adds.
    pub targets: Vec<NodeId>,
    /// The earlier goals whose voters the shard's log may still have. The list is empty once the voters are final.
    pub earlier_voters: Vec<Vec<NodeId>>,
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
    /// Whether an operator has chosen the preferred leader.
    pub is_leader_pinned: bool,
    /// The move under way.
    pub moving: Option<ShardMove>,
}

impl ShardPlacement {
    /// The placement of a new shard.
    pub fn first(voters: &[Replica], preferred_leader: NodeId) -> ShardPlacement {
        let voter = |member: &Replica| PlacedReplica { member: *member, state: ReplicaState::Voter };
        let mut replicas: Vec<PlacedReplica> = voters.iter().map(voter).collect();
        replicas.sort_unstable_by_key(|replica| replica.member);
        ShardPlacement {
            revision: 0,
            replicas,
            preferred_leader,
            last_added: 0,
            is_pinned: false,
            is_leader_pinned: false,
            moving: None,
        }
    }

    /// The nodes of the goal's voters, sorted.
    pub fn voters(&self) -> impl Iterator<Item = NodeId> + Clone {
        self.in_state(ReplicaState::Voter).map(|member| member.node)
    }

    /// See [`ShardMove::earlier_voters`].
    pub fn earlier_voters(&self) -> &[Vec<NodeId>] {
        self.moving.as_ref().map_or(&[], |moving| &moving.earlier_voters)
    }

    /// Whether the shard's log may not have the goal's voters yet.
    pub fn is_changing_voters(&self) -> bool {
        !self.earlier_voters().is_empty()
    }

    /// The replicas for a [verdict](ShardReplicas::judge). The weakest earlier goal stands for the outgoing voters.
    pub fn shard_replicas(
        &self,
        topology: &Topology,
        keyspace: &str,
        group: GroupId,
        contract: Contract,
        reachable: &BTreeSet<NodeId>,
    ) -> ShardReplicas {
        let members = self.replicas.iter().map(|replica| replica.member);
        let lost: Vec<NodeId> =
            members.filter(|member| topology.is_lost(*member)).map(|member| member.node).collect();
        let spare = |set: &&Vec<NodeId>| {
            let running = set.iter().filter(|node| reachable.contains(node) && !lost.contains(node));
            running.count().checked_sub(set.len() / 2)
        };
        let outgoing = self.earlier_voters().iter().min_by_key(spare).cloned().unwrap_or_default();
        let leaving = self.in_state(ReplicaState::Leaving).map(|member| member.node);
        ShardReplicas {
            fixed_replicas: contract.replicas,
            former: leaving.filter(|node| !outgoing.contains(node)).collect(),
            outgoing,
            lost,
            ..ShardReplicas::settled(keyspace, group, contract, self.voters().collect())
        }
    }

    /// The replica on a node.
    pub fn on(&self, node: NodeId) -> Option<PlacedReplica> {
        self.replicas.iter().copied().find(|replica| replica.member.node == node)
    }

    /// Adds a replica on a disk that has none.
    pub fn add(&mut self, disk: Replica, state: ReplicaState) {
        self.last_added += 1;
        let member = Replica { id: ReplicaId::of_added(disk.id, self.last_added), ..disk };
        self.replicas.push(PlacedReplica { member, state });
        self.replicas.sort_unstable_by_key(|replica| replica.member);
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
    /// The free space that the node needs to accept writes.
    pub required_bytes: u64,
    /// Whether the node has too little space for appends to the streams that it leads.
    pub refuses_appends: bool,
    /// The groups whose snapshots the node has refused, and still has no room for.
    pub refused_snapshots: BTreeSet<GroupId>,
    /// One item for each placement that names the node's disk, sorted by group.
    pub replicas: Vec<ReplicaReport>,
}
