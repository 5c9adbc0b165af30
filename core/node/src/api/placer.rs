//! Operators' requests to the placer, and its status.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use types::{
    GroupId, NodeId,
    topology::{MoveReason, ReplicaState},
};

/// An operation on the placement of shards. The request names the keyspace. Each operation is safe to repeat.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PlacerOp {
    /// Read the status of all balanced keyspaces. With `read = eventual`, this node's replica answers.
    Show,
    /// Stop or resume the start of moves, in all keyspaces. Moves under way continue.
    Hold(bool),
    /// Make a Raft keyspace balanced, or change its number of replicas.
    Place {
        /// Replicas of each shard; by default 3, or the number that a balanced keyspace has.
        replicas: Option<u32>,
    },
    /// Move one replica, and pin its shard.
    Move {
        /// Number of the shard.
        shard: u32,
        /// The node that gives up its replica.
        from: NodeId,
        /// The node that gets a replica.
        to: NodeId,
    },
    /// Let the placer choose nodes and leaders again.
    Unpin {
        /// Number of the shard; by default all shards.
        shard: Option<u32>,
    },
    /// Set and pin the preferred leader, in a Raft keyspace that is balanced or has several shards.
    PreferLeader {
        /// Number of the shard; by default all shards in which the node votes.
        shard: Option<u32>,
        /// The node.
        node: NodeId,
    },
    /// Prefer leaders in these zones, in a Raft keyspace or the meta group. Without a zone, the preference ends.
    LeadIn(BTreeSet<String>),
}

/// The answer to a [`PlacerOp`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlacerAnswer {
    /// Revision of the meta group that the status shows.
    pub revision: u64,
    /// Whether the operation changed anything.
    pub is_changed: bool,
    /// The status after the operation.
    pub status: PlacerStatus,
}

/// The placement of all balanced keyspaces, with the reports that one node has.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct PlacerStatus {
    /// Whether an operator holds the placer.
    pub is_held: bool,
    /// Whether no move is under way, and none is due. A move that an obstacle prevents is not due, except for a hold.
    /// It is false while a node joins that may get replicas.
    pub is_settled: bool,
    /// All bound nodes, sorted.
    pub nodes: Vec<NodeLoad>,
    /// The shards, sorted by keyspace and number.
    pub shards: Vec<PlacedShardStatus>,
    /// The conditions that need an operator.
    pub obstacles: Vec<Obstacle>,
    /// The zones in which each keyspace's leaders belong.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub lead_in: BTreeMap<String, BTreeSet<String>>,
}

/// One node's share of the balanced keyspaces.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct NodeLoad {
    /// The node.
    pub node: NodeId,
    /// The node's zone in the topology.
    pub zone: Option<String>,
    /// Whether the node responds.
    pub is_reachable: bool,
    /// Number of its replicas once the moves under way have ended.
    pub replicas: u32,
    /// Number of shards that prefer it as their leader.
    pub preferred_leaders: u32,
    /// Bytes in its replicas.
    pub bytes: u64,
    /// Size of its disk; 0 if it is unknown.
    pub capacity_bytes: u64,
    /// The unused part of that size.
    pub free_bytes: u64,
    /// The condition that keeps replicas on a departing node, as a sentence with the next step.
    pub obstacle: Option<String>,
}

/// One shard of a balanced keyspace.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct PlacedShardStatus {
    /// Name of the keyspace.
    pub keyspace: String,
    /// Number of the shard.
    pub shard: u32,
    /// The shard's group.
    pub group: GroupId,
    /// The contract's number of replicas.
    pub wanted_replicas: u32,
    /// The replicas, sorted by node.
    pub replicas: Vec<PlacedReplicaStatus>,
    /// The node that leads, if one is known.
    pub leader: Option<NodeId>,
    /// The node that should lead.
    pub preferred_leader: NodeId,
    /// Whether an operator has chosen the nodes.
    pub is_pinned: bool,
    /// Whether an operator has chosen the preferred leader.
    pub is_leader_pinned: bool,
    /// The move under way.
    pub moving: Option<MoveStatus>,
}

/// One replica of such a shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct PlacedReplicaStatus {
    /// The replica's node.
    pub node: NodeId,
    /// The replica's state.
    pub state: ReplicaState,
    /// Bytes of rows and streams; `None` without a report.
    pub bytes: Option<u64>,
    /// Whether the node responds, and the replica has caught up with its leader.
    pub is_caught_up: bool,
}

/// A move under way.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct MoveStatus {
    /// Why the move began.
    pub reason: MoveReason,
    /// The nodes that give up their replicas.
    pub from: Vec<NodeId>,
    /// The nodes that get replicas.
    pub to: Vec<NodeId>,
    /// The condition that the move waits for.
    pub waits_for: MoveWait,
    /// That condition as a clause for the operator, such as "node 4 copies the data".
    pub message: String,
}

/// The condition that a move waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum MoveWait {
    /// The shard has no quorum.
    Quorum,
    /// A node of the move does not respond.
    Unreachable,
    /// The target copies the data.
    Copy,
    /// The leader exchanges the voters.
    Voters,
    /// The leaving replica hands over the data that only it has.
    Handover,
    /// A node erases its replica.
    Erasure,
}

impl MoveWait {
    /// The name in the API.
    pub fn name(self) -> &'static str {
        match self {
            MoveWait::Quorum => "quorum",
            MoveWait::Unreachable => "unreachable",
            MoveWait::Copy => "copy",
            MoveWait::Voters => "voters",
            MoveWait::Handover => "handover",
            MoveWait::Erasure => "erasure",
        }
    }
}

/// A condition that keeps shards from their best placement.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Obstacle {
    /// The kind of condition.
    pub kind: ObstacleKind,
    /// The node that causes it, if there is one.
    pub node: Option<NodeId>,
    /// The affected keyspaces, sorted.
    pub keyspaces: Vec<String>,
    /// Number of affected shards.
    pub shards: u32,
    /// A sentence for the operator, with the next step.
    pub message: String,
}

/// The kinds of [`Obstacle`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub enum ObstacleKind {
    /// Shards have no quorum, so their replicas cannot move.
    NoQuorum,
    /// A node should get replicas, and its disk has no room for them.
    FullTarget,
    /// The target of a move does not respond.
    DeadTarget,
    /// No node is left that could take a replica.
    TooFewNodes,
    /// Each possible target would give one zone a majority.
    TooFewZones,
    /// The loss of one zone would stop shards.
    VitalZone,
    /// Over a third of the nodes are silent, so their replicas stay.
    RepairPaused,
    /// Moves are due, and an operator holds the placer.
    Held,
}

impl ObstacleKind {
    /// All kinds.
    pub const ALL: [ObstacleKind; 8] = [
        ObstacleKind::NoQuorum,
        ObstacleKind::FullTarget,
        ObstacleKind::DeadTarget,
        ObstacleKind::TooFewNodes,
        ObstacleKind::TooFewZones,
        ObstacleKind::VitalZone,
        ObstacleKind::RepairPaused,
        ObstacleKind::Held,
    ];

    /// The name in the API and in metrics.
    pub fn name(self) -> &'static str {
        match self {
            ObstacleKind::NoQuorum => "no_quorum",
            ObstacleKind::FullTarget => "full_target",
            ObstacleKind::DeadTarget => "dead_target",
            ObstacleKind::TooFewNodes => "too_few_nodes",
            ObstacleKind::TooFewZones => "too_few_zones",
            ObstacleKind::VitalZone => "vital_zone",
            ObstacleKind::RepairPaused => "repair_paused",
            ObstacleKind::Held => "held",
        }
    }
}
