//! The busiest keys, shards and users, and the largest keys.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::binary::Text;

/// Number of rows in each list, unless the request sets a limit.
pub const TOP_ROWS_DEFAULT: u32 = 10;
/// Most rows in each list.
pub const TOP_ROWS_MAX: u32 = 50;
/// Longest time for which a node waits for its peers.
pub const TOP_WAIT: Duration = Duration::from_millis(1_500);

/// The operations of about the last minute, over all nodes and APIs. All numbers are estimates from samples.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct Busiest {
    /// The nodes that have not answered. The operations of their clients are missing.
    pub missing_nodes: Vec<u64>,
    /// All operations, also those that the lists omit.
    pub estimate: LoadEstimate,
    /// The busiest keys, ranges, locks and streams, the busiest first.
    pub keys: Vec<Busy<UsedKey>>,
    /// The busiest shards.
    pub shards: Vec<Busy<UsedShard>>,
    /// The busiest users, with a row for each API and keyspace.
    pub users: Vec<Busy<ActiveUser>>,
}

/// A key, shard or user with its operations.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct Busy<T> {
    /// The keyspace.
    pub keyspace: String,
    /// The key, shard or user.
    #[serde(flatten)]
    pub subject: T,
    /// The operations.
    pub estimate: LoadEstimate,
}

/// Estimated numbers of operations. A request has one operation for each key that it names.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct LoadEstimate {
    /// Number of reads.
    pub reads: u64,
    /// Number of writes.
    pub writes: u64,
    /// Reads and writes in a second.
    pub per_s: f64,
}

/// The target of operations.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct UsedKey {
    /// The kind of target.
    pub kind: UsedKind,
    /// The key, the start of the range, or the name. Absent if the caller may not read it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<Text>,
}

/// A kind of target.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(inline)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub enum UsedKind {
    /// One key.
    Key,
    /// The ranges of keys with one start.
    Range,
    /// A lock or an election.
    Lock,
    /// A stream, which is a topic in the Kafka API.
    Stream,
    /// A kind of a later release.
    #[serde(other)]
    #[schemars(skip)]
    Unknown,
}

/// A shard.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct UsedShard {
    /// Number of the shard.
    pub shard: u32,
}

/// The origin of operations.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct ActiveUser {
    /// The user. Without a login, this is the client's name for itself, or its address.
    pub name: String,
    /// Whether `name` is a user who has logged in.
    pub logged_in: bool,
    /// `http`, `etcd`, `redis` or `kafka`.
    pub api: String,
}

/// The keys with the largest values.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct LargestKeys {
    /// The nodes that were asked for their replicas, and have not answered.
    pub missing_nodes: Vec<u64>,
    /// The keys, the largest first.
    pub keys: Vec<LargeKey>,
    /// The keyspaces that were not scanned completely for this request. Larger keys of theirs may be missing.
    pub incomplete: Vec<IncompleteScan>,
}

/// A key with its size.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct LargeKey {
    /// The keyspace.
    pub keyspace: String,
    /// Number of the shard.
    pub shard: u32,
    /// The key. Absent if the caller may not read it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<Text>,
    /// Size of the stored value, with all members of a collection.
    pub bytes: u64,
    /// Whether the size is that of an earlier scan, or of a minority of a Paxos keyspace's replicas.
    pub estimated: bool,
}

/// A keyspace whose list is from an earlier scan, or is missing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct IncompleteScan {
    /// The keyspace.
    pub keyspace: String,
    /// Time since the last complete scan began, in milliseconds; null if there is none.
    pub age_ms: Option<u64>,
    /// The state in words.
    pub message: String,
}
