//! The state of the whole cluster, as one node has gathered it. Its size depends only on the numbers of nodes and
//! keyspaces, apart from the numbers of the shards with a problem.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{
    health::ClusterHealth,
    keyspaces::Contract,
    nodes::Node,
    status::{DiskStatus, Split, StandbyStatus},
    upgrade::UpgradeStatus,
};

/// The state of all nodes and keyspaces, as one node has gathered it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct ClusterStatus {
    /// Number of the node that gathered the state. Nodes on different sides of a partition report different states.
    pub observer: u64,
    /// ID of the cluster.
    pub cluster: String,
    /// Always true: the observer has asked the other nodes.
    pub gathered: bool,
    /// The number of further failures that the cluster tolerates.
    pub tolerance: Tolerance,
    /// All members and invited nodes, in the order of their numbers.
    pub nodes: Vec<ClusterNode>,
    /// Whether a change of nodes is under way.
    pub changing: bool,
    /// Estimate of the completed part of the changes of nodes, from 0 to 1.
    pub progress: f64,
    /// The cluster's version, and the members' releases.
    pub upgrade: UpgradeStatus,
    /// Number of the node that leads the group `meta`, which stores the lists of keyspaces and nodes; null if no leader
    /// is known.
    pub leader: Option<u64>,
    /// All keyspaces, sorted by name.
    pub keyspaces: Vec<KeyspaceSummary>,
    /// Numbers of the writes that a client or an operator should look at.
    pub attention: Attention,
    /// The first 100 warnings.
    pub warnings: Vec<Warning>,
    /// Number of further warnings.
    pub warnings_omitted: u64,
    /// Further facts about each item of `keyspaces`, in the same order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub keyspace_details: Vec<KeyspaceDetails>,
    /// The members and invited nodes that are data nodes; absent if there are none. A data node keeps only shards of
    /// balanced keyspaces, and its membership stays `learner`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub data_nodes: Vec<u64>,
    /// The health of all shards; absent while the node joins.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub health: Option<ClusterHealth>,
    /// The standby side; absent without standby nodes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub standby: Option<StandbyStatus>,
    /// The alarm that removed nodes still accept writes; absent unless a node has found such nodes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub split: Option<Split>,
    /// The running reshards; absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub reshards: Vec<crate::reshard::ReshardStatus>,
}

/// The streams and the present fault tolerance of a keyspace.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct KeyspaceDetails {
    /// Name of the keyspace.
    pub name: String,
    /// Size of the records of its streams in one replica of each shard, in bytes. It is null if a shard's size is
    /// unknown, as before the first checkpoint.
    pub stream_bytes: Option<u64>,
    /// Number of further nodes that may fail while each shard keeps a majority; null if the observer knows of no
    /// majority for a shard.
    pub failures_tolerated: Option<u32>,
}

/// The number of further failures that a cluster tolerates.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct Tolerance {
    /// Number of voters that may fail, in the worst case, while a majority remains; null if the observer knows of no
    /// majority.
    pub failures: Option<u32>,
    /// The same as one sentence.
    pub says: String,
}

/// A member or an invited node, with its last known status.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ClusterNode {
    /// The node's part in the cluster, and its addresses.
    #[serde(flatten)]
    pub member: Node,
    /// Whether the observer does not hear from the node. The field `status` is then out of date.
    pub silent: bool,
    /// Time since `status` arrived at the observer, in milliseconds; null if there is no status.
    pub age_ms: Option<u64>,
    /// The node's last status; null if the observer has received none since its start.
    pub status: Option<NodeSummary>,
}

/// A node's report about itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NodeSummary {
    /// Time since the node started, in milliseconds. Use it as the time of the counters in `requests`.
    pub uptime_ms: u64,
    /// Whether the node serves every keyspace.
    pub ready: bool,
    /// Whether the node is ready, and has disk space for puts.
    pub healthy: bool,
    /// Number of client requests that are waiting for a response.
    pub pending_requests: u64,
    /// Free and required disk space, and the size of the state file.
    pub disk: DiskStatus,
    /// Typical time to sync the log to disk, in microseconds; null if the node has recently written too little.
    pub log_sync_us: Option<u64>,
    /// The links to the other nodes, as this node sees them.
    pub links: Vec<PeerLink>,
    /// The requests of this node's clients.
    pub requests: RequestCounts,
}

/// A link between two nodes, as one end sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PeerLink {
    /// Number of the node at the other end.
    pub node: u64,
    /// Whether this end has a connection on which it can send.
    pub connected: bool,
    /// The last measured round trip, in microseconds; null before the first measurement.
    pub round_trip_us: Option<u64>,
    /// Time since the last message from the other end, in milliseconds; null if no message has arrived yet.
    pub silent_ms: Option<u64>,
    /// Whether the failure detector suspects that the other node has failed.
    pub suspected: bool,
}

/// Counters of the requests for data that a node has answered since its start, over all APIs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RequestCounts {
    /// Number of requests.
    pub total: u64,
    /// Number of requests that the cluster could not serve, for example without a majority or under overload.
    /// Conflicts, missing keys and invalid requests do not count.
    pub failed: u64,
    /// Sum of the latencies of the requests in `latency_buckets`, in microseconds.
    pub latency_us: u64,
    /// Numbers of requests by latency. The first bucket ends at 250 microseconds, each further bucket ends at twice the
    /// previous end, and the last bucket has no end. Requests that wait for a lock or for records are in no bucket.
    pub latency_buckets: Vec<u64>,
}

/// A keyspace, over all its shards and over the nodes that are not silent.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct KeyspaceSummary {
    /// Name of the keyspace.
    pub name: String,
    /// The keyspace's contract, which includes its number of shards and its quota.
    pub contract: Contract,
    /// Number of keys.
    pub keys: u64,
    /// Size of the keys and values, in bytes. The records of streams do not count.
    pub bytes: u64,
    /// Highest Raft term of the shards; null if the keyspace does not use Raft.
    pub term: Option<u64>,
    /// Number of Raft shards for which no leader is known.
    pub shards_without_leader: u32,
    /// Number of provisional writes that met a conflict or were refused.
    pub differences: u64,
    /// Number of provisional writes that are waiting for a client to apply or refuse them.
    pub held: u64,
    /// Number of sibling values beyond the first of each key, with `values = siblings`.
    pub siblings: u64,
    /// The nodes that have a replica, in the order of their numbers.
    pub replicas: Vec<ReplicaSummary>,
}

/// One node's replicas of the shards of a keyspace.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ReplicaSummary {
    /// Number of the node.
    pub node: u64,
    /// Number of shards that the node leads.
    pub leads: u32,
    /// Largest lag in any shard, in log entries, or in changes for a leaderless keyspace; null if it is unknown.
    pub lag_entries: Option<u64>,
    /// Largest lag in any Raft shard, in milliseconds; null if it is unknown.
    pub lag_ms: Option<u64>,
    /// Whether the node serves a shard without a majority.
    pub degraded: bool,
    /// Number of provisional writes on the node that have no outcome yet.
    pub pending: u64,
}

/// Numbers of the writes that a client or an operator should look at, over all keyspaces.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct Attention {
    /// Number of writes on the list of lost writes.
    pub lost_writes: u64,
    /// Number of provisional writes that met a conflict or were refused, including the held writes.
    pub differences: u64,
    /// Number of provisional writes that are waiting for a client to apply or refuse them.
    pub held: u64,
    /// Number of provisional writes without an outcome. For each keyspace, the node with the most writes counts.
    pub pending: u64,
    /// Number of sibling values beyond the first of each key.
    pub siblings: u64,
}

/// A problem that an operator should know of.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct Warning {
    /// Number of the node that reports the problem; null if the warning is about a keyspace or the cluster.
    pub node: Option<u64>,
    /// Name of the keyspace; null if the warning is about a node or the cluster.
    pub keyspace: Option<String>,
    /// The whole warning, as `quorate status` prints it.
    pub message: String,
}
