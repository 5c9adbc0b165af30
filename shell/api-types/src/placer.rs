//! The placer, which chooses the nodes of each shard in keyspaces with `placement = balanced`.

use std::ops::Not;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::strict::{whole, whole_or_null};

/// The shards of the balanced keyspaces and their moves, as one node knows them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct PlacerStatus {
    /// Whether no replica moves, and the placer has no further step to take. Obstacles may remain.
    pub is_settled: bool,
    /// Whether an operator has stopped the placer from beginning moves.
    pub is_held: bool,
    /// All members, in the order of their numbers.
    pub nodes: Vec<PlacedNode>,
    /// The shards of the balanced keyspaces.
    pub shards: Vec<PlacedShard>,
    /// The moves under way.
    pub moves: Vec<ShardMove>,
    /// The conditions that keep the placer from its goal.
    pub obstacles: Vec<PlacerObstacle>,
    /// The keyspaces that prefer zones for their leaders; absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lead_in: Vec<LeaderZones>,
}

/// The zones in which a keyspace's leaders belong.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct LeaderZones {
    /// Name of the keyspace, or `meta`.
    pub keyspace: String,
    /// The zones, sorted. A zone without a voter of a shard has no effect on that shard.
    pub zones: Vec<String>,
}

/// One node's share of the listed shards.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct PlacedNode {
    /// Number of the node.
    pub node: u64,
    /// Zone of the node; null if none is recorded.
    pub zone: Option<String>,
    /// Whether the node is a data node, which keeps only shards of balanced keyspaces.
    pub is_data: bool,
    /// Whether the node is a standby node, or a switch is turning it into a standby node; absent if it is neither.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub is_standby: bool,
    /// Whether the responding node has recently heard from this node.
    pub reachable: bool,
    /// Number of its replicas, including those that arrive or leave.
    pub replicas: u32,
    /// Number of shards that it leads.
    pub leaders: u32,
    /// Sum of the reported sizes of its replicas, in bytes.
    pub bytes: u64,
}

/// A shard of a balanced keyspace.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct PlacedShard {
    /// Name of the keyspace.
    pub keyspace: String,
    /// Number of the shard, from 0.
    pub shard: u32,
    /// The node that leads; null if no leader is known.
    pub leader: Option<u64>,
    /// The node that should lead.
    pub preferred_leader: u64,
    /// Whether an operator has chosen the nodes. The placer then only repairs the shard.
    pub is_pinned: bool,
    /// Whether an operator has chosen the preferred leader.
    pub is_leader_pinned: bool,
    /// The replicas, in the order of their nodes.
    pub replicas: Vec<PlacedReplica>,
}

/// One replica of a shard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct PlacedReplica {
    /// Number of the node.
    pub node: u64,
    /// `joining`, `voter`, `leaving`, `erasing` or `standby`. Later releases may add states.
    pub state: String,
    /// Size of its keys and streams, in bytes; null if the node has not reported it.
    pub bytes: Option<u64>,
}

/// A change of a shard's replicas that is under way.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct ShardMove {
    /// Name of the keyspace.
    pub keyspace: String,
    /// Number of the shard.
    pub shard: u32,
    /// The nodes whose replicas leave.
    pub from: Vec<u64>,
    /// The nodes whose replicas arrive.
    pub to: Vec<u64>,
    /// The reason for the move in one word, such as `balance`, `zones` or `silent`.
    pub reason: String,
    /// The step that the move waits for in one word, such as `copy` or `unreachable`.
    pub waits_for: String,
    /// A sentence with the reason, and the step that the move waits for.
    pub message: String,
}

/// A condition that keeps the placer from its goal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct PlacerObstacle {
    /// The cause in one word, such as `full_target`.
    pub cause: String,
    /// The node that causes the condition, or null.
    pub node: Option<u64>,
    /// A sentence with the cause and the next step.
    pub message: String,
}

/// A request to make a Raft keyspace balanced, or to change its number of replicas.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PlaceRequest {
    /// Number of replicas of each shard. By default, a balanced keyspace keeps its number, and any other keyspace
    /// gets 3.
    #[serde(default, deserialize_with = "whole_or_null", skip_serializing_if = "Option::is_none")]
    #[schemars(range(max = u32::MAX), extend("nullable" = true))]
    pub replicas: Option<u32>,
}

/// A request to move one replica of a shard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct MoveRequest {
    /// The node that gives up its replica.
    #[serde(deserialize_with = "whole")]
    #[schemars(range(max = u64::MAX))]
    pub from: u64,
    /// The node that gets a replica.
    #[serde(deserialize_with = "whole")]
    #[schemars(range(max = u64::MAX))]
    pub to: u64,
}

/// A request to keep a keyspace's leaders in some zones.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct LeadInRequest {
    /// The zones, in any order. Each zone must have a node. An empty list ends the preference.
    pub zones: Vec<String>,
}

impl LeadInRequest {
    /// A request for these zones.
    pub fn new(zones: Vec<String>) -> LeadInRequest {
        LeadInRequest { zones }
    }
}

/// A request to let a replica lead its shard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct LeaderRequest {
    /// The replica's node.
    #[serde(deserialize_with = "whole")]
    #[schemars(range(max = u64::MAX))]
    pub node: u64,
}
