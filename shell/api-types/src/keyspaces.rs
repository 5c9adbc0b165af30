//! Keyspaces and their contracts.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{receipt::Receipt, strict::given};

// Responses have this type too, so it accepts unknown fields and words. The server checks a request's contract with the
// parser that also reads contracts in TOML, and adds that parser's words to the OpenAPI document.
/// The settings of a keyspace. A request omits the settings that keep their default or current value. A response omits
/// the settings that are not set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Contract {
    /// The replication protocol.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replication: Option<String>,
    /// Behaviour of a node that cannot reach a majority. With `reject`, the node rejects requests. With `accept`, the
    /// node keeps accepting requests. With `degrade`, the node serves stale reads, and accepts provisional writes that
    /// the leader may refuse later.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub on_partition: Option<String>,
    /// Number of nodes that hold a replica of the keyspace. Null means all nodes.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[schemars(range(max = u32::MAX), extend("nullable" = true))]
    pub replicas: Option<Option<u32>>,
    /// Default acknowledgement level: the replicas that must have a write before the client gets a response.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ack: Option<String>,
    /// Default consistency of reads: `strong`, `causal`, `eventual`, or a staleness bound such as `bounded(5s)`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(pattern(r"^(strong|causal|eventual|bounded\([0-9]{1,9}m?s\))$"))]
    pub read: Option<String>,
    /// Whether a leader that holds a read lease serves strong reads without contacting a majority. The same applies to
    /// keep-alives, except those that have to be logged.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lease_reads: Option<bool>,
    /// Type of the values.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub values: Option<String>,
    /// Number of shards.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(max = u32::MAX))]
    pub shards: Option<u32>,
    /// Maximum total size of keys and values, in bytes; null if there is no limit.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[schemars(range(max = u64::MAX), extend("nullable" = true))]
    pub quota_bytes: Option<Option<u64>>,
    /// Maximum requests per second that each node accepts for the keyspace; null if there is no limit.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[schemars(range(max = u32::MAX), extend("nullable" = true))]
    pub requests_per_s: Option<Option<u32>>,
    /// Retention time of idempotency keys, in seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(max = u64::MAX))]
    pub idempotency_ttl_s: Option<u64>,
    /// Time for which old revisions can be watched and read, in seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(max = u64::MAX))]
    pub history_ttl_s: Option<u64>,
    /// Time for which a node must be cut off from a majority before it degrades, in milliseconds. A degraded node
    /// serves stale reads and accepts provisional writes. This setting applies only with `on_partition = degrade`.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[schemars(range(max = u64::MAX), extend("nullable" = true))]
    pub degrade_after_ms: Option<Option<u64>>,
    /// Rule that resolves conflicts between provisional writes and the committed data. A provisional write is a write
    /// that a node accepted without a majority.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("nullable" = true))]
    pub reconcile: Option<String>,
    /// Minimum value of every counter in the keyspace. An operation that would take a counter below this minimum is
    /// rejected. Null means no minimum.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[schemars(range(max = u64::MAX), extend("nullable" = true))]
    pub at_least: Option<Option<u64>>,
    /// Storage of Redis' hashes, sets and sorted sets. With `whole`, the other APIs can read a collection of up to
    /// 1.5 MiB. With `paged`, that limit is 2 KiB, which saves disk space. A response omits `whole`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub collections: Option<String>,
    /// Size of all stored data, including streams and the history, at which new data is rejected, in bytes. Null means
    /// no limit, and a response omits it.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[schemars(range(max = u64::MAX), extend("nullable" = true))]
    pub disk_quota_bytes: Option<Option<u64>>,
    /// The hash that maps keys to shards. By default, a new balanced keyspace gets `slots`, and any other `xxh3`. A
    /// response omits `xxh3`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hash: Option<String>,
    /// The nodes that keep each Raft shard: all voters, or as many nodes as `replicas` says, balanced over the cluster.
    /// A response omits `voters`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub placement: Option<String>,
    /// Whether a keyspace with the name `redis-N` is database N of the Redis API. A response omits `false`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub redis_database: Option<bool>,
    /// The settings of later releases. They are kept, so that a program which writes the contract back does not reset
    /// them.
    #[serde(flatten)]
    #[schemars(skip)]
    pub unknown: BTreeMap<String, Value>,
}

/// A keyspace with its contract.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Keyspace {
    /// Name of the keyspace.
    pub name: String,
    /// Number of the Raft group.
    pub group: u64,
    /// Version of the contract.
    pub version: u64,
    /// The keyspace's contract: its replication, consistency and durability settings.
    pub contract: Contract,
}

/// The list of keyspaces.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Keyspaces {
    /// All keyspaces.
    pub keyspaces: Vec<Keyspace>,
    /// The consistency and durability guarantees that apply to this response.
    pub receipt: Receipt,
}

/// A keyspace with the explanation of its contract.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "KeyspaceShown")]
pub struct KeyspaceDetails {
    /// The keyspace.
    #[serde(flatten)]
    pub keyspace: Keyspace,
    /// Describes how the keyspace behaves under failures, given its contract.
    pub explanation: Explanation,
    /// The consistency and durability guarantees that apply to this response.
    pub receipt: Receipt,
}

/// Response to the creation of a keyspace, or to the replacement of its contract.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct KeyspaceCreated {
    /// The keyspace.
    #[serde(flatten)]
    pub keyspace: Keyspace,
    /// Whether the keyspace was created by this request.
    #[serde(default)]
    pub created: bool,
    /// The consistency and durability guarantees that apply to this response.
    pub receipt: Receipt,
}

/// Response to a change of a contract.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct KeyspaceAltered {
    /// The keyspace after the change.
    #[serde(flatten)]
    pub keyspace: Keyspace,
    /// The contract fields that changed, each in the format `field: old value -> new value`.
    pub changes: Vec<String>,
    /// The consistency and durability guarantees that apply to this response.
    pub receipt: Receipt,
}

/// Response to the deletion of a keyspace.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct KeyspaceDeleted {
    /// The keyspace before its deletion.
    #[serde(flatten)]
    pub keyspace: Keyspace,
    /// The consistency and durability guarantees that apply to this response.
    pub receipt: Receipt,
}

/// The cluster's verdict on a contract that is not in effect yet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ContractChecked {
    /// The contract, with the defaults of omitted fields.
    pub contract: Contract,
    /// Reason why the cluster would reject the contract; null if the contract is valid.
    pub refusal: Option<ContractRefusal>,
    /// Describes how the keyspace would behave under failures; null if the contract is not valid.
    pub explanation: Option<Explanation>,
    /// The fields that differ from the existing or the default contract, each as `field: old value -> new value`.
    pub changes: Vec<String>,
    /// The possible values of each field whose value is one of a few words.
    pub choices: BTreeMap<String, Vec<String>>,
}

/// Reason why a contract cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ContractRefusal {
    /// The contradiction, or the exceeded limit.
    pub reason: String,
    /// The suggested correction, in words.
    pub next_step: String,
    /// The contract with the fewest changes that has no contradiction; null if the refusal has another cause.
    pub nearest: Option<Contract>,
}

/// Behaviour of a keyspace under failures.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Explanation {
    /// Number of nodes that hold a replica of the keyspace.
    pub replicas: u32,
    /// Number of replicas that form a majority.
    pub majority: u32,
    /// Number of replicas that can fail without the keyspace losing its majority.
    pub failures_survived: u32,
    /// Number of replica failures that the keyspace tolerates if one replica is already slow. The remaining replicas
    /// must form a majority without the slow replica.
    pub failures_survived_with_one_slow: u32,
    /// The keyspace's behaviour when one node fails.
    pub one_failure: String,
    /// The keyspace's behaviour when two nodes fail.
    pub two_failures: String,
    /// The keyspace's behaviour during a network partition.
    pub partition: String,
    /// The keyspace's behaviour when a node is slow.
    pub slow_node: String,
    /// Other consequences of the contract.
    pub notes: Vec<String>,
}

/// The leaders of a keyspace, as one node knows them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ShardLeaders {
    /// For each shard, the number of its leader's node, or null if this node knows no leader. The list is empty if this
    /// node has no Raft replica of the keyspace.
    pub leaders: Vec<Option<u64>>,
}
