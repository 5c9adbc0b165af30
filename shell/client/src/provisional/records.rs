//! Outcomes, pending writes and differences. They serialize as the HTTP API spells them.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{Receipt, values::parse_member};

/// State of a provisional write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum State {
    /// The write waits for a majority.
    Pending,
    /// The write waits for a [decision](crate::Keyspace::decide).
    Held,
    /// The write was applied. If it replaced a value that its writer had not seen, it is a [`Difference`].
    Applied,
    /// The operations ran on a value that the majority had changed.
    Merged,
    /// A request with the same idempotency key had the effect already.
    Repeated,
    /// The write had no effect.
    Refused,
    /// The outcome is no longer kept.
    Expired,
    /// The responding node has not received the write.
    Unknown,
    /// A state that this version of the client does not know.
    #[serde(other)]
    Other,
}

impl State {
    /// Whether a majority has processed the write. All reconciled states are final, except [`State::Held`].
    pub fn is_reconciled(self) -> bool {
        !matches!(self, State::Pending | State::Unknown)
    }

    /// Whether the write is known to have taken effect.
    pub fn has_effect(self) -> bool {
        matches!(self, State::Applied | State::Merged | State::Repeated)
    }
}

/// Outcome of a provisional write.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Outcome {
    /// The write's ID.
    pub id: String,
    /// The write's state.
    #[serde(rename = "outcome")]
    pub state: State,
    /// Reason of a refusal, such as `changed` or `below_minimum`.
    pub reason: Option<String>,
    /// Revision of the write's effect, if it had one.
    pub revision: Option<u64>,
    /// The shard of the key.
    pub shard: u32,
    /// Position of the outcome among those of its shard, from 1.
    pub number: Option<u64>,
}

/// One node's knowledge about a provisional write.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Report {
    /// The outcome.
    #[serde(flatten)]
    pub outcome: Outcome,
    /// The write's difference, while it is listed.
    pub difference: Option<Difference>,
    /// For [`State::Unknown`]: unreachable nodes, which may hold the write.
    pub absent: Vec<Absent>,
    /// Guarantees of the response.
    pub receipt: Receipt,
}

/// A node that the responding node cannot reach.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Absent {
    /// The node.
    pub node: u64,
    /// Time of its last message in milliseconds since the Unix epoch, if it is known.
    pub since_ms: Option<u64>,
}

/// A provisional write with its origin.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Write {
    /// The write's ID.
    pub id: String,
    /// The key.
    #[serde(with = "text_or_base64")]
    pub key: Bytes,
    /// The change.
    #[serde(flatten)]
    pub content: Content,
    /// The node that accepted the write.
    pub node: u64,
    /// Time of the acceptance, in milliseconds since the Unix epoch.
    pub time_ms: u64,
    /// Name of the client; empty if it gave none.
    pub client: String,
    /// ID of the request; empty if it had none.
    pub request_id: String,
    /// The key's committed revision on that node; 0 if the key did not exist.
    pub base_revision: u64,
}

/// The change that a provisional write makes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "op", rename_all = "snake_case")]
#[non_exhaustive]
pub enum Content {
    /// The write sets the key.
    Put {
        /// The new value.
        #[serde(with = "text_or_base64")]
        value: Bytes,
    },
    /// The write removes the key.
    Delete,
    /// The write changes a typed value.
    Operate {
        /// The operations, as in the HTTP API.
        operations: Vec<Value>,
    },
    /// The write spends a part of a reservation.
    Spend {
        /// The spent amount.
        amount: u64,
    },
    /// The write returns a reservation to its counter.
    Release {
        /// The returned amount.
        amount: u64,
    },
    /// A change that this version of the client does not know.
    #[serde(other)]
    Other,
}

/// A page of the writes that are pending on one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Pending {
    /// The writes.
    #[serde(rename = "pending")]
    pub writes: Vec<Write>,
    /// Position of the next page; `None` after the last page.
    pub next: Option<String>,
    /// Guarantees of the response.
    pub receipt: Receipt,
}

/// A provisional write that was not simply applied: it was refused, held, merged, or applied over another value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Difference {
    /// The outcome.
    #[serde(flatten)]
    pub outcome: Outcome,
    /// The provisional write.
    pub write: Write,
    /// The key as reconciliation found it; `None` if the key did not exist.
    pub found: Option<Found>,
}

/// The version of a key that a provisional write met.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Found {
    /// Revision of the version.
    pub revision: u64,
    /// Length of the stored value in bytes.
    pub value_bytes: u64,
    /// The plain or typed value, as in the HTTP API; `None` if it was too long to keep, and is compacted.
    pub value: Option<Value>,
}

impl Found {
    /// The bytes of a plain value.
    pub fn bytes(&self) -> Option<Bytes> {
        parse_member(self.value.as_ref()?)
    }
}

/// A page of differences, with the counts of the whole keyspace.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Differences {
    /// The differences.
    pub differences: Vec<Difference>,
    /// Position of the next page; `None` after the last page.
    pub next: Option<String>,
    /// End of this page, for [`acknowledge_through`](crate::Keyspace::acknowledge_through).
    pub through: String,
    /// Number of all differences, held writes included.
    pub total: u64,
    /// Number of held writes.
    pub held: u64,
    /// Number of writes that are pending on the responding node.
    pub pending: u64,
    /// Unreachable nodes, which may hold further provisional writes.
    pub absent: Vec<Absent>,
    /// Guarantees of the response.
    pub receipt: Receipt,
}

/// Result of undoing a difference.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Undone {
    /// Revision of the write that reversed the difference.
    pub revision: u64,
    /// Guarantees of the response.
    pub receipt: Receipt,
}

/// Bytes as a string if they are UTF-8, and as `{"base64": ..}` otherwise.
mod text_or_base64 {
    use bytes::Bytes;
    use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error};

    use crate::values::{member, parse_member};

    pub fn serialize<S: Serializer>(bytes: &Bytes, serializer: S) -> Result<S::Ok, S::Error> {
        std::str::from_utf8(bytes).map_or_else(|_| member(bytes), Into::into).serialize(serializer)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Bytes, D::Error> {
        let said = serde_json::Value::deserialize(deserializer)?;
        parse_member(&said).ok_or_else(|| D::Error::custom("expected text or base64"))
    }
}
