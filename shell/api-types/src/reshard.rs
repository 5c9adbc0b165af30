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
