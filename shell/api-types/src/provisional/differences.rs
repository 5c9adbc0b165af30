//! Differences: provisional writes that were not simply applied.

use bytes::Bytes;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{Absent, Outcome, Write};
use crate::{binary::Text, receipt::Receipt};

/// A provisional write that was not simply applied: it was refused, held, merged, or applied over another value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct Difference {
    /// The outcome.
    #[serde(flatten)]
    pub outcome: Outcome,
    /// The provisional write.
    pub write: Write,
    /// The key's state at the moment when the leader reconciled the provisional write; null if the key did not exist.
    pub found: Option<Found>,
}

/// A version of a key, such as the version that a provisional write met.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "KeyVersion")]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct Found {
    /// Revision at which the key got this value.
    pub revision: u64,
    /// Length of the value, in bytes.
    pub value_bytes: u64,
    /// The value, either as bytes or as a typed value such as a counter or set. The field is null if compaction has
    /// removed the value from the history.
    pub value: Option<Value>,
}

impl Found {
    /// The bytes of a plain value.
    pub fn bytes(&self) -> Option<Bytes> {
        Text::deserialize(self.value.as_ref()?).ok().map(|Text(bytes)| bytes.into())
    }
}

/// A page of differences, with the counts of the whole keyspace.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct Differences {
    /// The differences of the page.
    pub differences: Vec<Difference>,
    /// Position at which the next page starts; null on the last page.
    pub next: Option<String>,
    /// Cursor that marks the end of this page. To remove only the differences that you have listed so far, send this
    /// cursor as the `through` parameter of a `DELETE` request.
    pub through: String,
    /// Total number of differences, including the writes that are waiting for a client's decision.
    pub total: u64,
    /// Number of provisional writes that are waiting for a client to apply or refuse them.
    pub held: u64,
    /// Number of provisional writes on this node that have no outcome yet.
    pub pending: u64,
    /// Nodes that are unreachable. These nodes may store provisional writes that this node has not received.
    pub absent: Vec<Absent>,
    /// The consistency and durability guarantees that apply to this response.
    pub receipt: Receipt,
}

/// Result of undoing a difference.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct Undone {
    /// Revision of the keyspace after the change.
    pub revision: u64,
    /// The consistency and durability guarantees that apply to this response.
    pub receipt: Receipt,
}

/// Result of undoing a difference, with the key that changed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Undone")]
pub struct UndoAnswer {
    /// The key that the undo changed. The field is null if the request was a retry of an earlier request with the same
    /// idempotency key.
    pub key: Option<Text>,
    /// Revision and receipt.
    #[serde(flatten)]
    pub undone: Undone,
}

/// Result of removing differences from the list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Acknowledged {
    /// Number of items that were removed from the list.
    pub acknowledged: u64,
    /// The consistency and durability guarantees that apply to this response.
    pub receipt: Receipt,
}
