//! The phases of a change of a keyspace's shards, which `quorate keyspace reshard` requests.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A keyspace's running reshard, and the responding node's facts for planning a reshard.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct ReshardState {
    /// The running reshard; null if there is none.
    pub running: Option<Reshard>,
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
    /// Always true. Without it, the command line of 0.7.0 pauses the keyspace for the whole copy.
    #[serde(default)]
    pub live_reshards: bool,
    /// Whether `idempotency_keys_max` makes a new shard on this node forget keys that programs have chosen.
    #[serde(default)]
    pub cuts_idempotency_keys: bool,
    /// The part of `spare_bytes` that can be used before the node refuses appends to streams; null if it is unknown.
    #[serde(default)]
    #[schemars(extend("nullable" = true))]
    pub append_spare_bytes: Option<u64>,
}

/// A reshard that has begun.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct Reshard {
    /// The number that its further requests name.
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
    /// The last report of a live reshard's command.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub progress: Option<ReshardProgress>,
    /// The state in words.
    pub message: String,
}

/// A command's report on the passes of its live reshard.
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
    /// The part of each 100 ms in which the keyspace's writes wait, in milliseconds.
    #[schemars(range(max = 80))]
    pub write_delay_ms: u64,
}

/// A request for work on one old shard of a live reshard. Unfinished work is continued, whatever the request names.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct PassRequest {
    /// The old shard.
    pub shard: u32,
    /// The node that sends the shard. Any other node refuses the request.
    #[schemars(extend("nullable" = true))]
    pub node: Option<u64>,
    /// The next work.
    pub work: PassWork,
    /// For the last pass: the shard's index in the response to the freeze.
    pub frozen_index: u64,
    /// Whether the node works as fast as it can, at the cost of its clients' latency.
    pub urgent: bool,
    /// Whether the idempotency keys stay behind. This field and the next two count only in the first request.
    pub drop_idempotency_keys: bool,
    /// Whether the leases stay behind, with their keys.
    pub drop_leases: bool,
    /// Whether the streams stay behind, with their groups.
    pub drop_streams: bool,
}

/// The kinds of work on an old shard, in their order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub enum PassWork {
    /// A pass. The first pass sends all rows, and each later pass the changed rows.
    #[default]
    Pass,
    /// A scan of all rows, which shows that the passes have missed nothing.
    Comparison,
    /// The pass after the freeze.
    LastPass,
    /// The rest, after the last passes of all old shards.
    Close,
}

/// The state of the work on an old shard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct PassReport {
    /// The current work.
    pub work: PassWork,
    /// Whether it is complete.
    pub done: bool,
    /// The rows that it has visited.
    pub rows: u64,
    /// An estimate of all its rows.
    pub rows_planned: u64,
    /// The size of its changes so far.
    pub bytes: u64,
    /// The memory of the notes for the next pass, in percent of its limit. Beyond it, the reshard has to begin again.
    pub notes_percent: u64,
    /// The shard's keys.
    pub keys: u64,
    /// Its idempotency keys.
    pub idempotency_keys: u64,
    /// The leases whose home is this shard.
    pub leases: u64,
    /// Its streams. Shard 0 has all streams.
    pub streams: u64,
    /// Its consumer groups.
    pub groups: u64,
    /// Its outcomes of provisional writes, and the node's pending writes. No reshard moves them.
    pub provisional_writes: u64,
    /// Its reservations. No reshard moves them.
    pub reservations: u64,
}
