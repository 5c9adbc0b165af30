//! Arguments of the tools. Agents read the descriptions.

use quorate::api::binary::Text;
use rmcp::schemars::{self, JsonSchema};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{pages::PAGE_MAX, tools::WAIT_MS_MAX};

/// Read one key.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Read {
    /// The key.
    pub key: String,
    /// The keyspace. Default: the server's keyspace.
    pub keyspace: Option<String>,
    /// Freshness of the response: "strong", "causal", "bounded(2s)" or "eventual". Default: the freshness in the
    /// keyspace's contract.
    pub read: Option<String>,
    /// If true, the response contains the whole receipt, which explain takes.
    #[serde(default)]
    pub receipt: bool,
}

/// Read many keys, then the keys named in their values.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ReadMany {
    /// Up to 1024 keys.
    // `left_to_read` has a key in base64 if it is not UTF-8.
    #[schemars(with = "Vec<String>")]
    pub keys: Vec<Text>,
    /// Further steps: each reads the keys named in the values of the previous step.
    #[serde(default)]
    pub follow: Vec<Follow>,
    /// The keyspace. Default: the server's keyspace.
    pub keyspace: Option<String>,
    /// Freshness of the response, as for read.
    pub read: Option<String>,
}

/// How a value names further keys.
// The schema states the default of `follow` only if this type can be serialized.
#[derive(Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(inline)]
pub struct Follow {
    /// JSON pointer to the names in a value, such as "/next" or "/posts/*". Empty: the whole value is the name.
    #[serde(default)]
    pub pointer: String,
    /// Text of the key before the name, such as "post/".
    #[serde(default)]
    pub prefix: String,
    /// Text of the key after the name.
    #[serde(default)]
    pub suffix: String,
    /// Number of times to repeat the step, 1 to 64, for instance along a linked list.
    #[serde(default = "once")]
    #[schemars(range(min = 1, max = 64))]
    pub times: u32,
}

fn once() -> u32 {
    1
}

/// List one page of keys.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct List {
    /// List only keys with this prefix. Empty: all keys.
    #[serde(default)]
    pub prefix: String,
    /// Number of keys on the page at most, 1 to 200.
    #[serde(default = "page")]
    #[schemars(range(min = 1, max = PAGE_MAX))]
    pub limit: u32,
    /// If true, the list begins at the highest key.
    #[serde(default)]
    pub descending: bool,
    /// An earlier list's `position`, to see that state. A cursor keeps its list's state.
    pub at: Option<String>,
    /// `next` of the previous page. Only a null `next` ends the list.
    pub cursor: Option<String>,
    /// The keyspace. Default: the server's keyspace.
    pub keyspace: Option<String>,
}

fn page() -> u32 {
    50
}

/// Wait for a change.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Watch {
    /// Watch this one key. Give either key or prefix.
    pub key: Option<String>,
    /// Watch all keys with this prefix.
    pub prefix: Option<String>,
    /// `position` of a list or of the last response, so that no change is missed. Default: changes from now on.
    pub after: Option<String>,
    /// Watch only this shard, from 0.
    pub shard: Option<u32>,
    /// The first revision of a single shard, in place of after.
    pub from_revision: Option<u64>,
    /// Time to wait at most, in milliseconds, 1 to 30000.
    #[serde(default = "patience")]
    #[schemars(range(min = 1, max = WAIT_MS_MAX))]
    pub wait_ms: u64,
    /// The keyspace. Default: the server's keyspace.
    pub keyspace: Option<String>,
}

fn patience() -> u64 {
    10_000
}

/// Change one key.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Write {
    /// The key.
    pub key: String,
    /// The new value. Left out: the key is removed. Null counts as left out, and so removes the key too.
    pub value: Option<String>,
    /// Write only if the key was last changed at this revision. 0: only if the key does not exist.
    pub if_revision: Option<u64>,
    /// Name of this change. A change sent again under the same name is applied once. Default: a generated name,
    /// which the response contains. A leaderless keyspace accepts no name.
    pub idempotency_key: Option<String>,
    /// Replicas that must have the change: "quorum" or "all". A change that names them is never provisional. Default:
    /// as in the keyspace's contract.
    pub ack: Option<String>,
    /// The keyspace. Default: the server's keyspace.
    pub keyspace: Option<String>,
}

/// Look up a provisional write.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Outcome {
    /// provisional.id from the response of write.
    pub id: String,
    /// Time to wait at most while the write is pending or unknown, in milliseconds, 0 to 30000.
    #[serde(default)]
    #[schemars(range(min = 0, max = WAIT_MS_MAX))]
    pub wait_ms: u64,
    /// The keyspace. Default: the server's keyspace.
    pub keyspace: Option<String>,
}

/// List one page of differences.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Differences {
    /// `next` of the previous page.
    pub cursor: Option<String>,
    /// The keyspace. Default: the server's keyspace.
    pub keyspace: Option<String>,
}

/// List one page of streams.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ListStreams {
    /// `next` of the previous page.
    pub cursor: Option<String>,
    /// The keyspace. Default: the server's keyspace.
    pub keyspace: Option<String>,
}

/// Read one page of a partition.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ReadStream {
    /// The stream.
    pub stream: String,
    /// The partition, from 0. list_streams returns the number of partitions.
    #[serde(default)]
    pub partition: u32,
    /// The first record. Default: the oldest.
    pub from: Option<Position>,
    /// Number of records at most, 1 to 200.
    #[serde(default = "page")]
    #[schemars(range(min = 1, max = PAGE_MAX))]
    pub limit: u32,
    /// Time to wait at most for a first record, in milliseconds, 0 to 30000.
    #[serde(default)]
    #[schemars(range(min = 0, max = WAIT_MS_MAX))]
    pub wait_ms: u64,
    /// The keyspace. Default: the server's keyspace.
    pub keyspace: Option<String>,
}

/// A position in a partition.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(untagged, expecting = "from must be an offset, \"earliest\", \"latest\" or \"time:MS\"")]
#[schemars(inline)]
pub enum Position {
    /// An offset, such as `next` of the previous page.
    Offset(u64),
    /// "earliest", "latest", or "time:MS" with milliseconds since the Unix epoch.
    Named(String),
}

/// Append records to a stream.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Append {
    /// The stream, which must exist.
    pub stream: String,
    /// 1 to 256 records.
    #[schemars(length(min = 1, max = 256))]
    pub records: Vec<Record>,
    /// Name of this append, as for write.
    pub idempotency_key: Option<String>,
    /// The keyspace. Default: the server's keyspace.
    pub keyspace: Option<String>,
}

/// A record to append.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(inline)]
pub struct Record {
    /// The key. Records with the same key go to the same partition, and keep their order.
    pub key: Option<String>,
    /// The value.
    pub value: String,
}

/// Look up the lag of a consumer group.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Lag {
    /// The group. Left out: the response lists the groups.
    pub group: Option<String>,
    /// `next` of the previous page of groups.
    pub cursor: Option<String>,
    /// The keyspace. Default: the server's keyspace.
    pub keyspace: Option<String>,
}

/// Start a run of a durable function.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct StartRun {
    /// The function.
    pub function: String,
    /// ID of the run. A start sent again under the same ID starts no second run. Default: a generated ID, which the
    /// response contains.
    pub id: Option<String>,
    /// The function's argument, as JSON text. A string needs its double quotes.
    pub input: Option<String>,
    /// A key for limits and lists, such as a customer.
    pub key: Option<String>,
    /// The keyspace. Default: the server's keyspace.
    pub keyspace: Option<String>,
}

/// Look up a run.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct FollowRun {
    /// The function.
    pub function: String,
    /// ID of the run.
    pub id: String,
    /// Time to wait at most for the end of the run, in milliseconds, 0 to 30000.
    #[serde(default)]
    #[schemars(range(min = 0, max = WAIT_MS_MAX))]
    pub wait_ms: u64,
    /// Number of the first step to list, such as `next` of the previous response.
    #[serde(default)]
    pub from_step: u32,
    /// The keyspace. Default: the server's keyspace.
    pub keyspace: Option<String>,
}

/// Explain a receipt or an error code.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Explain {
    /// The receipt from a response.
    #[schemars(with = "Option<serde_json::Map<String, Value>>")]
    pub receipt: Option<Value>,
    /// An error code, such as NO_QUORUM.
    pub code: Option<String>,
}
