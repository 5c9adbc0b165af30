//! A change of a keyspace's shards: a reshard, which the cluster runs, or the phases of a restore into other shards.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A keyspace's running reshard, and the responding node's facts for planning a reshard.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct ReshardState {
    /// The hidden shards of a reshard or a restore; null if there are none.
    pub running: Option<Reshard>,
    /// The running reshard, or else the last one; null if the keyspace has had none.
    pub job: Option<ReshardJob>,
    /// The responding node.
    pub node: u64,
    /// The node's replicas of the keyspace.
    pub replicas: Vec<ReplicaSize>,
    /// The node's free disk space beyond its reserve, in bytes; null if it is unknown.
    pub spare_bytes: Option<u64>,
    /// The most idempotency keys of a shard; null unless the node's configuration limits them.
    pub idempotency_keys_max: Option<u64>,
    /// Number of the node's gRPC connections to the keyspace's etcd API.
    pub etcd_connections: u64,
    /// Number of the node's watches that name a shard, or cover an untagged range without `after`.
    pub watches_without_position: u64,
    /// The reason why the standby nodes cannot store new shards, so that a switch would wait for them in vain; absent if
    /// the node knows none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub standby_obstacle: Option<String>,
    /// The part of `spare_bytes` that can be used before the node refuses appends to streams; null if it is unknown.
    #[serde(default)]
    #[schemars(extend("nullable" = true))]
    pub append_spare_bytes: Option<u64>,
}

/// The hidden shards of a reshard or a restore.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct Reshard {
    /// The number that a restore's further requests name.
    pub number: u64,
    /// Number of the new shards.
    pub shards: u32,
    /// Whether the new shards get a backup instead of the keyspace's present data.
    pub is_restore: bool,
}

/// The data in one replica of a shard.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct ReplicaSize {
    /// The shard.
    pub shard: u32,
    /// The replica's revision.
    pub revision: u64,
    /// Number of keys.
    pub keys: u64,
    /// Size of the keys, the values and the records of streams.
    pub bytes: u64,
    /// The part of that size for the records of streams.
    #[serde(default)]
    pub stream_bytes: u64,
    /// Number of idempotency keys.
    pub idempotency_keys: u64,
    /// Number of those that are not automatic.
    #[serde(default)]
    pub chosen_idempotency_keys: u64,
    /// Number of the leases whose home is this shard.
    #[serde(default)]
    pub leases: u64,
    /// Number of streams.
    #[serde(default)]
    pub streams: u64,
    /// Number of the outcomes of provisional writes, and of this node's writes without an outcome.
    #[serde(default)]
    pub provisional_writes: u64,
    /// Number of reservations.
    #[serde(default)]
    pub reservations: u64,
}

/// The shards of a paused keyspace.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct FrozenShards {
    /// All shards, in order.
    pub shards: Vec<FrozenShard>,
}

/// The last state of a shard.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct FrozenShard {
    /// A replica has all data once it has applied this log index.
    pub index: u64,
    /// The last revision.
    pub revision: u64,
}

/// The result of a cancellation.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct ReshardCancelled {
    /// False if no such reshard was running.
    pub cancelled: bool,
}

/// A reshard or a restore that has new shards.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct ReshardStatus {
    /// The keyspace.
    pub keyspace: String,
    /// Number of the new shards.
    pub shards: u32,
    /// Whether the keyspace is paused, or is about to be.
    pub paused: bool,
    /// The progress of a reshard; absent for a restore.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub progress: Option<ReshardProgress>,
    /// The state in words.
    pub message: String,
}

/// The state of a reshard's passes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct ReshardProgress {
    /// The number of the pass, from 1.
    pub pass: u64,
    /// Whether the nodes compare the copy after that pass.
    pub comparing: bool,
    /// An estimate of all rows of the pass or the comparison.
    pub rows: u64,
    /// An estimate of its remaining rows.
    pub rows_left: u64,
    /// The pause if it began now, in milliseconds; null until a pass has run at full speed.
    #[schemars(extend("nullable" = true))]
    pub expected_pause_ms: Option<u64>,
    /// The longest time for which the keyspace's writes wait, in milliseconds.
    pub write_delay_ms: u64,
}

/// The new shards of a keyspace, and the choices for the reshard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct ReshardRequest {
    /// Number of the new shards.
    #[schemars(range(min = 1, max = 64))]
    pub shards: u32,
    /// Their hash, `slots` or `xxh3`. By default, it is `slots` after one shard, and otherwise stays.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("nullable" = true))]
    pub hash: Option<String>,
    /// The kinds of data that stay behind, and are lost.
    #[serde(default)]
    pub drop: Vec<DroppedKind>,
    /// Whether the reshard begins although clients would break, or space seems short.
    #[serde(default)]
    pub force: bool,
    /// Whether the pause ends before the standby nodes have the new shards. A promotion until then loses the keyspace's data.
    #[serde(default)]
    pub without_standby: bool,
    /// The longest pause, in milliseconds. The reshard fails instead of a longer one. By default, there is no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("nullable" = true))]
    pub pause_max_ms: Option<u64>,
}

impl ReshardRequest {
    /// A reshard to this number of shards that keeps all data.
    pub fn new(shards: u32) -> ReshardRequest {
        ReshardRequest {
            shards,
            hash: None,
            drop: Vec::new(),
            force: false,
            without_standby: false,
            pause_max_ms: None,
        }
    }
}

/// A kind of data that a reshard can leave behind. Provisional writes and reservations cannot move.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub enum DroppedKind {
    /// A retry of an earlier request takes effect again.
    IdempotencyKeys,
    /// Leased keys are missing, and all locks are free.
    Leases,
    /// All records, offsets, jobs and schedules are missing; unfinished runs continue once their workers start again.
    Streams,
    /// Pending and held writes are never applied, and outcomes are unknown.
    ProvisionalWrites,
    /// The amounts stay subtracted from their counters.
    Reservations,
}

/// The preview of a reshard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct ReshardPlan {
    /// The keyspace.
    pub keyspace: String,
    /// Number of the new shards.
    pub shards: u32,
    /// Their hash.
    pub hash: String,
    /// Number of the keys.
    pub keys: u64,
    /// Size of the keys, the values and the records of streams.
    pub bytes: u64,
    /// The most idempotency keys that each new shard gets.
    pub idempotency_keys: u64,
    /// The approximate disk space of the new shards on each node, in bytes.
    pub disk_bytes: u64,
    /// The least free space of such a node beyond its reserve, in bytes; null if it is unknown.
    pub spare_bytes: Option<u64>,
    /// A rough estimate of the copy's duration.
    pub estimated_seconds: u64,
    /// A sentence about each change that clients see afterwards.
    pub effects: Vec<String>,
    /// A sentence about each reason for which the start would be refused.
    pub obstacles: Vec<String>,
    /// The nodes that have not responded, so that their clients and their space are unknown.
    pub silent_nodes: Vec<u64>,
}

/// A reshard that the cluster runs, or has run. Times are in milliseconds since the Unix epoch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct ReshardJob {
    /// The ID, which a cancellation may name.
    pub id: u64,
    /// The keyspace.
    pub keyspace: String,
    /// Number of the old shards.
    pub from_shards: u32,
    /// Number of the new shards.
    pub shards: u32,
    /// Their hash.
    pub hash: String,
    /// The phase, or the outcome.
    pub phase: ReshardPhase,
    /// The number of the attempt, from 1. The copy begins again after the loss of a node that sends a shard.
    pub attempt: u32,
    /// The state of the attempt's passes.
    pub progress: ReshardProgress,
    /// Time of the start.
    pub started_ms: u64,
    /// Time of the outcome; null until then.
    pub ended_ms: Option<u64>,
    /// Length of the last attempt's pause, in milliseconds; null without an outcome or a pause.
    pub pause_ms: Option<u64>,
    /// Number of the old shards' keys at the last complete pass.
    pub keys: u64,
    /// Number of the streams that move.
    pub streams: u64,
    /// Number of the idempotency keys that move. A key counts in each old shard that has it.
    pub idempotency_keys: u64,
    /// A sentence about each lost attempt, each rise of the pace, and each kind of dropped data.
    pub changes: Vec<String>,
    /// The cause of a failure; null in all other phases.
    pub error: Option<ReshardError>,
    /// The state in words.
    pub message: String,
}

/// The phase of a reshard, or its outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub enum ReshardPhase {
    /// The nodes copy the keyspace while it serves.
    Copying,
    /// The keyspace serves, and the pause waits for the standby nodes, for Kafka's open transactions, or for a short pass.
    Preparing,
    /// Requests wait for the last pass and the switch.
    Paused,
    /// The new shards serve.
    Done,
    /// An operator has cancelled the reshard, and the old shards serve.
    Cancelled,
    /// The reshard has failed, and the old shards serve.
    Failed,
    /// A phase of a later release.
    #[serde(other)]
    #[schemars(skip)]
    Unknown,
}

impl ReshardPhase {
    /// Whether the reshard is known to have no outcome yet.
    pub fn is_running(self) -> bool {
        matches!(self, ReshardPhase::Copying | ReshardPhase::Preparing | ReshardPhase::Paused)
    }
}

/// The cause of a reshard's failure.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct ReshardError {
    /// The error code, such as `NO_SPACE`.
    pub code: String,
    /// The cause in words.
    pub message: String,
    /// The next step.
    pub next_step: String,
}
