//! The planner's prediction for faults of the running cluster.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::strict::{whole_pairs, wholes};

/// Faults that begin at the same moment. They are only predicted, and never injected.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PlanRequest {
    /// Nodes that are down. Their disks are intact.
    #[serde(default, deserialize_with = "wholes", skip_serializing_if = "Vec::is_empty")]
    #[schemars(inner(range(max = u64::MAX)))]
    pub lose: Vec<u64>,
    /// Nodes that are lost with their disks.
    #[serde(default, deserialize_with = "wholes", skip_serializing_if = "Vec::is_empty")]
    #[schemars(inner(range(max = u64::MAX)))]
    pub destroy: Vec<u64>,
    /// Pairs of nodes that cannot communicate.
    #[serde(default, deserialize_with = "whole_pairs", skip_serializing_if = "Vec::is_empty")]
    #[schemars(inner(inner(range(max = u64::MAX))))]
    pub cut: Vec<[u64; 2]>,
    /// Predicts only this keyspace, but every operation. Otherwise the prediction has each keyspace's default
    /// operations.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("nullable" = true))]
    pub keyspace: Option<String>,
}

/// The predicted behaviour of the cluster under faults.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct Prediction {
    /// The voters.
    pub nodes: Vec<u64>,
    /// The voters that are silent already. The prediction counts them as lost.
    pub silent: Vec<u64>,
    /// The links between other nodes that are silent already; absent without one. The prediction counts them as cut.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub silent_links: Vec<[u64; 2]>,
    /// The predictions, sorted by the name of the keyspace.
    pub keyspaces: Vec<KeyspacePrediction>,
    /// Keyspaces that the planner does not support: they are leaderless, and have replicas on only some nodes or
    /// `on_partition = reject`.
    pub not_planned: Vec<String>,
    /// Sentences about shards that are on only some nodes, or still move; absent if the faults do not harm them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub shard_risks: Vec<String>,
    /// Sentences about a promotion of the standby side; absent without standby nodes, and while the voters keep a
    /// majority.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub promotion: Vec<String>,
}

/// The predicted behaviour of one keyspace.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct KeyspacePrediction {
    /// Name of the keyspace.
    pub keyspace: String,
    /// The prediction as sentences.
    pub says: Vec<String>,
    /// The running nodes, in groups that can communicate. The largest group is first.
    pub sides: Vec<Vec<u64>>,
    /// The possible leaders; empty if no node can lead, or no leader is needed.
    pub leaders: Vec<u64>,
    /// Number of further nodes that may fail until writes and strong reads stop; null if they have stopped.
    pub failures_tolerated: Option<u32>,
    /// The possible loss of acknowledged writes, for each acknowledgement level.
    pub losses: Vec<PredictedLoss>,
    /// The responses of each voter. For a balanced keyspace, these are the replicas of its weakest shard.
    pub nodes: Vec<NodePrediction>,
}

/// The possible loss of writes with one acknowledgement level.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct PredictedLoss {
    /// The acknowledgement level.
    pub ack: String,
    /// Whether any of these writes may be lost.
    pub possible: bool,
    /// The writes that may be lost, and how the loss is reported.
    pub what: String,
}

/// The predicted responses of one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NodePrediction {
    /// Number of the node.
    pub node: u64,
    /// Time after which the node can degrade, in milliseconds; null if it does not degrade.
    pub degrades_after_ms: Option<u64>,
    /// The response to each operation.
    pub answers: Vec<PredictedAnswer>,
}

/// The predicted response to one operation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PredictedAnswer {
    /// The operation, such as `read strong`.
    pub operation: String,
    /// Whether a request without options gets this operation.
    pub by_contract: bool,
    /// Whether the operation succeeds with every possible leader.
    pub served: bool,
    /// The outcome in words.
    pub outcome: String,
    /// The outcome in words once the node has degraded, for a request that names no guarantee; null if the outcome
    /// stays the same.
    pub degraded: Option<String>,
}
