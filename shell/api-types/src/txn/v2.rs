//! The request of a transaction, as of release 0.4.0. The parent module's types of the same names are exhaustive,
//! so a further variant or field there would break the programs that use them.

#[allow(clippy::duplicate_mod, reason = "the file takes other types from this parent")]
#[path = "document.rs"]
mod document;

pub use document::{Txn, TxnCompare, TxnOp};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::TxnPut;
use crate::strict::{whole, whole_or_null};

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
