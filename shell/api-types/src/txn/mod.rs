//! Transactions: compares and operations over many keys and streams of a keyspace.
//!
//! A request gives bytes either as text, such as `key`, or in base64, such as `key_base64`.

mod document;
mod forms;

pub use document::{
    Txn, TxnAck, TxnCancelDelayed, TxnCompare, TxnDeleteSchedule, TxnMoveDelayed, TxnOp, TxnPutDelayed,
    TxnPutSchedule,
};

use bytes::Bytes;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Number, Value};

use crate::{
    binary::{base64_schema, optional_base64},
    keys::{Item, Version},
    leases::LeaseId,
    limits::{LEASE_TTL_MS_MAX, RANGE_ITEMS_MAX},
    receipt::Receipt,
    streams::Position,
    strict::{given, given_whole, whole, whole_or_null},
};

/// A property of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(inline)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub enum CompareTarget {
    /// Number of changes to the key; 0 if it does not exist.
    Version,
    /// Revision at which the key was created.
    CreateRevision,
    /// Revision of the key's last change.
    ModRevision,
    /// The key's value, in the order of its bytes.
    Value,
    /// The decimal whole number in the key; 0 if the key does not exist.
    Number,
    /// The `digest` of a list of the range. It changes when a key is added, changed or deleted.
    Digest,
}

/// Relation between a compare's target and its value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(inline)]
pub enum Relation {
    /// The target equals the value.
    #[default]
    Equal,
    /// The target differs from the value.
    NotEqual,
    /// The target is greater than the value.
    Greater,
    /// The target is less than the value.
    Less,
}

/// The value of a compare.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(untagged, expecting = "expected a whole number, or text")]
#[schemars(inline)]
pub enum NumberOrText {
    /// A version, a revision, an offset or a key's number.
    Number(Number),
    /// A key's value.
    Text(String),
}

/// A partition, as one consumer group reads it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(inline)]
pub struct GroupPartition {
    /// Name of the consumer group.
    pub group: String,
    /// Name of the stream.
    #[schemars(extend("example" = "orders"))]
    pub stream: String,
    /// Number of the partition.
    #[serde(deserialize_with = "whole")]
    pub partition: u32,
}

/// Arguments of `put`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(inline, transform = forms::any_of(&[&["key", "value"]]))]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct TxnPut {
    /// The key.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// The key's bytes, in base64.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "base64_schema")]
    pub key_base64: Option<String>,
    /// The value.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub value: Option<String>,
    /// The value's bytes, in base64.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "base64_schema")]
    pub value_base64: Option<String>,
    /// ID of a lease to bind the key to.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub lease: Option<LeaseId>,
    /// Time after which the key is deleted, in milliseconds. It cannot be combined with `lease`.
    #[serde(default, deserialize_with = "given_whole", skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = LEASE_TTL_MS_MAX))]
    pub ttl_ms: Option<u64>,
    /// Whether an existing key keeps its deadline or its lease. It cannot be combined with `lease` or `ttl_ms`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keep_ttl: bool,
}

/// Arguments of `increment`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(inline, transform = forms::any_of(&[forms::KEY]))]
pub struct TxnIncrement {
    /// The key.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// The key's bytes, in base64.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "base64_schema")]
    pub key_base64: Option<String>,
    /// The number to add.
    #[serde(deserialize_with = "whole")]
    #[schemars(range(min = i64::MIN, max = i64::MAX))]
    pub by: i64,
}

/// Arguments of `get`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(inline, transform = forms::any_of(&[forms::KEY]))]
pub struct TxnGet {
    /// The key.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// The key's bytes, in base64.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "base64_schema")]
    pub key_base64: Option<String>,
}

/// Arguments of `range`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(inline, transform = forms::any_of(&[forms::RANGE, forms::PREFIX]))]
pub struct TxnRange {
    /// The key.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// The key's bytes, in base64.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "base64_schema")]
    pub key_base64: Option<String>,
    /// Exclusive end of a range that starts at the key.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub range_end: Option<String>,
    /// Exclusive end of a range that starts at the key, in base64.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "base64_schema")]
    pub range_end_base64: Option<String>,
    /// The prefix.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub prefix: Option<String>,
    /// The prefix's bytes, in base64.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "base64_schema")]
    pub prefix_base64: Option<String>,
    /// Maximum number of keys.
    #[serde(default = "limit_default", deserialize_with = "whole")]
    #[schemars(range(min = 1, max = RANGE_ITEMS_MAX))]
    pub limit: u32,
    /// Whether the values are omitted.
    #[serde(default)]
    pub keys_only: bool,
}

fn limit_default() -> u32 {
    RANGE_ITEMS_MAX
}

impl Default for TxnRange {
    fn default() -> TxnRange {
        TxnRange {
            key: None,
            key_base64: None,
            range_end: None,
            range_end_base64: None,
            prefix: None,
            prefix_base64: None,
            limit: limit_default(),
            keys_only: false,
        }
    }
}

/// Arguments of `delete`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(inline, transform = forms::any_of(&[forms::KEY, forms::RANGE, forms::PREFIX]))]
pub struct TxnDelete {
    /// The key.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// The key's bytes, in base64.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "base64_schema")]
    pub key_base64: Option<String>,
    /// Exclusive end of a range that starts at the key.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub range_end: Option<String>,
    /// Exclusive end of a range that starts at the key, in base64.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "base64_schema")]
    pub range_end_base64: Option<String>,
    /// The prefix.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub prefix: Option<String>,
    /// The prefix's bytes, in base64.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "base64_schema")]
    pub prefix_base64: Option<String>,
}

/// Arguments of `commit_offset`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(inline)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct TxnCommitOffset {
    /// Name of the consumer group.
    pub group: String,
    /// Name of the stream.
    #[schemars(extend("example" = "orders"))]
    pub stream: String,
    /// Number of the partition.
    #[serde(deserialize_with = "whole")]
    pub partition: u32,
    /// Offset of the next record that the group reads.
    #[serde(deserialize_with = "whole")]
    pub next: u64,
    /// The `stream_id` of the poll or the read that gave the records. It is required unless the poll has none. If the
    /// stream was deleted and created again since, the commit fails with `FENCED`.
    #[serde(default, deserialize_with = "whole_or_null", skip_serializing_if = "Option::is_none")]
    #[schemars(extend("nullable" = true))]
    pub stream_id: Option<u64>,
}

impl TxnCommitOffset {
    /// A commit that still needs its `stream_id`.
    pub fn new(group: &str, stream: &str, partition: u32, next: u64) -> TxnCommitOffset {
        TxnCommitOffset {
            group: group.to_owned(),
            stream: stream.to_owned(),
            partition,
            next,
            stream_id: None,
        }
    }
}

/// Response to a transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TxnAnswer {
    /// Whether all conditions in `compares` were true.
    pub succeeded: bool,
    /// Revision of the keys' shard after the change. If the keys are in several shards, the field is 9000000000000000,
    /// which no request accepts: use each result's `mod_revision`.
    pub revision: u64,
    /// A response to each operation in the branch that was applied (`then` or `else`).
    pub responses: Vec<TxnResponse>,
    /// The consistency and durability guarantees that apply to this response.
    pub receipt: Receipt,
}

/// Result of one operation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(transform = forms::results)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub enum TxnResponse {
    /// Result of a put.
    Put {
        /// Revision at which the key was created.
        create_revision: u64,
        /// Number of changes to the key. The key's creation counts as the first change.
        version: u64,
        /// Revision of the change in the key's shard.
        mod_revision: u64,
    },
    /// Result of an increment.
    Increment {
        /// The new number.
        value: i64,
        /// Revision at which the key was created.
        create_revision: u64,
        /// Number of changes to the key. The key's creation counts as the first change.
        version: u64,
        /// Revision of the change in the key's shard.
        mod_revision: u64,
    },
    /// Result of a get.
    Get {
        /// The key's content; null if the key does not exist.
        item: Option<Version>,
    },
    /// Result of reading a range.
    Range {
        /// The keys.
        items: Vec<Item>,
        /// The first key after the limit, in base64; null if there is none.
        #[serde(rename = "next_base64", default, with = "optional_base64")]
        #[schemars(with = "Option<String>")]
        next: Option<Bytes>,
    },
    /// Result of a deletion.
    Delete {
        /// Number of removed keys.
        deleted: u64,
        /// Revision of the change in the keys' shard. It is absent if no key was removed, or keys of several shards.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        mod_revision: Option<u64>,
    },
    /// Result of a nested transaction.
    Txn {
        /// Whether its conditions held.
        succeeded: bool,
        /// Results of the branch that ran.
        responses: Vec<TxnResponse>,
    },
    /// Result of an append.
    Append(Position),
    /// Result of committing an offset.
    CommitOffset {},
    /// Result of finishing a job.
    Ack {},
    /// Result of `put_delayed`.
    PutDelayed {
        /// Whether the record existed before this operation.
        found: bool,
    },
    /// Result of `move_delayed`.
    MoveDelayed {
        /// Whether the record existed before this operation.
        found: bool,
    },
    /// Result of `cancel_delayed`.
    CancelDelayed {
        /// Whether the record existed before this operation.
        found: bool,
    },
    /// Result of `put_schedule`.
    PutSchedule {
        /// Whether the schedule existed before this operation.
        found: bool,
    },
    /// Result of `delete_schedule`.
    DeleteSchedule {
        /// Whether the schedule existed before this operation.
        found: bool,
    },
    /// Result of `start`.
    Start {
        /// False if a run with this ID existed.
        created: bool,
    },
    /// A result that this release does not know.
    #[serde(untagged)]
    #[schemars(skip)]
    Other(Map<String, Value>),
}
