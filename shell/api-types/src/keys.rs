//! Writes of one key, lists of keys, and the compaction of their history.

use bytes::Bytes;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{
    binary::{in_base64, optional_base64},
    limits::{EXACT_MAX, SHARDS_MAX},
    receipt::Receipt,
    values::OperationResult,
};

// The server serializes its own receipt as `R`, which saves a copy in its most frequent write.
/// Response to a committed put.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "PutAnswer")]
pub struct PutAnswer<R = Receipt> {
    /// Revision of the keyspace after the change.
    pub revision: u64,
    /// Revision at which the key was created.
    pub create_revision: u64,
    /// Number of changes to the key. The key's creation counts as the first change.
    pub version: u64,
    /// The consistency and durability guarantees that apply to this response.
    pub receipt: R,
}

/// Response to a committed deletion.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DeleteAnswer {
    /// Revision of the keyspace after the change.
    pub revision: u64,
    /// Whether the key existed before the request.
    pub existed: bool,
    /// The consistency and durability guarantees that apply to this response.
    pub receipt: Receipt,
}

/// Response to a write that is not committed yet, and whose effect is unknown.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct AcceptedAnswer {
    /// Always null, because the write is not committed yet.
    #[serde(default)]
    pub revision: (),
    /// Identifies the provisional write. A provisional write is a write that a node accepted without a majority. The
    /// leader later reconciles the write with the committed data.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub provisional: Option<ProvisionalAck>,
    /// Whether the key existed, if the node accepted a delete provisionally (without a majority). The result reflects
    /// only the data on this node's side of the network partition.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub existed: Option<bool>,
    /// Results of the operations, if the node accepted them provisionally (without a majority). The results reflect
    /// only the data on this node's side of the network partition.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub answers: Option<Vec<OperationResult>>,
    /// The consistency and durability guarantees that apply to this response.
    pub receipt: Receipt,
}

/// A write that a node accepted without a majority.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Provisional")]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct ProvisionalAck {
    /// ID of the provisional write.
    pub id: String,
    /// Nodes that have the write on disk.
    pub disks: Vec<u64>,
}

/// A page of keys in order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct Page {
    /// The items of the page.
    pub items: Vec<Item>,
    /// With the parameter `delimiter`: the folders of the page, in order. The field is absent if the page has none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub folders: Vec<Folder>,
    /// The `cursor` of the next page; null on the last page.
    pub next: Option<String>,
    /// The revision of each shard that the page covers, as in `17,4,9`. Later pages take it as `at`, and a watch as
    /// `after`. Leaderless and degraded pages have no position.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub position: Option<String>,
    /// Digest of the keys and revisions of this page and the earlier pages, for a compare with the target `digest`. It
    /// needs the header `Quorate-Digest`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub digest: Option<String>,
    /// The consistency and durability guarantees that apply to this response.
    pub receipt: Receipt,
}

/// The common prefix of at least one key, up to and including a delimiter.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct Folder {
    /// The prefix, percent-encoded.
    #[serde(rename = "prefix")]
    pub prefix_encoded: String,
    /// The prefix's bytes, in base64.
    #[serde(rename = "prefix_base64", with = "in_base64")]
    #[schemars(with = "String")]
    pub prefix: Bytes,
}

/// A key with its value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct Item {
    /// The key, percent-encoded.
    #[serde(rename = "key", default)]
    pub key_encoded: String,
    /// The key's bytes, in base64.
    #[serde(rename = "key_base64", with = "in_base64")]
    #[schemars(with = "String")]
    pub key: Bytes,
    /// Revision at which the key was created.
    pub create_revision: u64,
    /// Revision of the key's last change.
    pub mod_revision: u64,
    /// Number of changes to the key. The key's creation counts as the first change.
    pub version: u64,
    /// Length of the value, in bytes.
    #[serde(default)]
    pub value_bytes: u64,
    /// The value's bytes, in base64. The field is absent if only keys were requested, or if a pipeline did not
    /// find the key.
    #[serde(
        rename = "value_base64",
        default,
        with = "optional_base64",
        skip_serializing_if = "Option::is_none"
    )]
    #[schemars(with = "String")]
    pub value: Option<Bytes>,
    /// Whether the key has an expiry or a lease, or a field of its value expires. Only a list with values has the field,
    /// and only if it is true.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub expires: bool,
}

/// A version of a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "TxnItem")]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct Version {
    /// Revision at which the key was created.
    pub create_revision: u64,
    /// Revision of the key's last change.
    pub mod_revision: u64,
    /// Number of changes to the key. The key's creation counts as the first change.
    pub version: u64,
    /// The value's bytes, in base64.
    #[serde(rename = "value_base64", with = "in_base64")]
    #[schemars(with = "String")]
    pub value: Bytes,
}

impl Version {
    /// A version from the body and the headers of a read of its key.
    pub fn new(value: Bytes, create_revision: u64, mod_revision: u64, version: u64) -> Version {
        Version { create_revision, mod_revision, version, value }
    }
}

/// Request to remove the oldest revisions from a keyspace's history.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Compaction {
    /// Last revision to remove.
    #[schemars(range(min = 1, max = EXACT_MAX))]
    pub revision: u64,
    /// Shard of the keyspace; default: 0.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(max = SHARDS_MAX - 1), extend("nullable" = true))]
    pub shard: Option<u32>,
}

/// Response to a compaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Compacted {
    /// Revision of the keyspace after the change.
    pub revision: u64,
    /// Oldest revision that can be watched.
    pub oldest_revision: u64,
    /// The consistency and durability guarantees that apply to this response.
    pub receipt: Receipt,
}
