//! The health of the shards: what they serve, and which further losses they survive.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The health of all shards, as one node judges it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct ClusterHealth {
    /// The worst state of any keyspace. It is at least `impaired` while the cluster is split into two sides.
    pub state: HealthState,
    /// The verdict as one sentence.
    pub says: String,
    /// Number of further nodes that may fail while every shard serves everything; null if a shard serves less already.
    pub failures_tolerated: Option<u32>,
    /// Whether the cluster has users. Writes and strong reads then also need a majority of the voters.
    pub has_users: bool,
    /// The nodes whose disks have no room for puts.
    pub full_nodes: Vec<u64>,
    /// The nodes whose disks have no room for appends to the streams that they lead; absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub full_for_appends: Vec<u64>,
    /// The group `meta`, and then all keyspaces by name.
    pub keyspaces: Vec<KeyspaceHealth>,
}

/// The health of a keyspace's shards.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct KeyspaceHealth {
    /// Name of the keyspace.
    pub name: String,
    /// The worst state of any shard.
    pub state: HealthState,
    /// Number of shards.
    pub shards: u32,
    /// Number of shards that serve at most stale reads.
    pub stopped_shards: u32,
    /// Number of further nodes that may fail while every shard serves everything; null if a shard serves less already.
    pub failures_tolerated: Option<u32>,
    /// The zones whose loss, in addition to the present failures, would make further shards serve less.
    pub vital_zones: Vec<String>,
    /// The shards that are not well, the worst first.
    pub problems: Vec<ShardProblem>,
}

/// Shards of one keyspace that have the same problem.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct ShardProblem {
    /// Numbers of the shards.
    pub shards: Vec<u32>,
    /// The state of these shards.
    pub state: HealthState,
    /// The requests that they serve: `nothing`, `stale_reads`, `reads`, `provisional` or `everything`.
    pub serves: String,
    /// The cause: `no_quorum`, `no_leader`, `no_meta`, `no_space`, `silent`, `lag` or `reshard`.
    pub cause: String,
    /// The nodes that cause the problem, as far as they are known.
    pub nodes: Vec<u64>,
    /// A sentence with the shards, the cause and the next step.
    pub message: String,
}

/// The severity of a problem. A later state is worse.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(inline)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub enum HealthState {
    /// All replicas are well.
    Ok,
    /// Everything is served, but a replica is silent, is full or lags.
    AtRisk,
    /// Puts fail, or are only provisional.
    Impaired,
    /// At most stale reads are served.
    Outage,
    /// A state that this release does not know.
    #[serde(other)]
    #[schemars(skip)]
    Other,
}
