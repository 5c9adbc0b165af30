//! Provisional writes and their outcomes.

use bytes::Bytes;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::Difference;
use crate::{binary::Text, receipt::Receipt, shapes::merge_variants, values::Operation};

/// State of a provisional write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(inline)]
#[non_exhaustive]
pub enum State {
    /// The write waits for a majority.
    Pending,
    /// The write waits for a client's decision.
    Held,
    /// The write was applied. If it replaced a value that its writer had not seen, it is a difference.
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
    /// A state that this release does not know.
    #[serde(other)]
    #[schemars(skip)]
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

/// Outcome of a provisional write. It is also the data of the event `outcome`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct Outcome {
    /// ID of the provisional write.
    pub id: String,
    /// The write's outcome.
    #[serde(rename = "outcome")]
    pub state: State,
    /// Reason why the write was refused; null if the outcome is not `refused`.
    #[schemars(extend("enum" = [
        "changed", "after_refused", "over_quota", "below_minimum", "key_forgotten", "key_reused",
        "invalid_operation", "declined", null,
    ]))]
    pub reason: Option<String>,
    /// Revision at which the write took effect. The field is null unless the outcome is `applied`, `merged` or
    /// `repeated`.
    pub revision: Option<u64>,
    /// Shard of the keyspace.
    pub shard: u32,
    /// Sequence number of this outcome among the shard's outcomes, starting at 1. The field is null if the outcome is
    /// `pending`, `unknown` or `expired`.
    pub number: Option<u64>,
}

/// The data of the event `started`, which precedes the outcomes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct OutcomesStarted {
    /// Cursor after which the outcomes begin.
    pub cursor: String,
    /// The consistency and durability guarantees that apply to this response.
    pub receipt: Receipt,
}

/// One node's knowledge about a provisional write.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "OutcomeShown")]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct Report {
    /// The outcome.
    #[serde(flatten)]
    pub outcome: Outcome,
    /// The provisional write's entry in the list of differences, if the write is listed. That list contains the
    /// provisional writes that met a conflict or were refused.
    pub difference: Option<Difference>,
    /// Nodes that are unreachable, if the outcome is `unknown`. These nodes may store provisional writes that this
    /// node has not received.
    pub absent: Vec<Absent>,
    /// The consistency and durability guarantees that apply to this response.
    pub receipt: Receipt,
}

/// A node that the responding node cannot reach.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct Absent {
    /// Number of the node.
    pub node: u64,
    /// Time of the node's last message, in milliseconds since 1970; null if it is unknown.
    pub since_ms: Option<u64>,
}

/// A provisional write with its origin.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "ProvisionalWrite")]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct Write {
    /// ID of the provisional write.
    pub id: String,
    /// The key.
    #[serde(with = "as_text")]
    #[schemars(with = "Text")]
    pub key: Bytes,
    /// The change.
    #[serde(flatten)]
    pub content: Content,
    /// Node that accepted the write.
    pub node: u64,
    /// Time of the write, in milliseconds since 1970.
    pub time_ms: u64,
    /// The request's `Quorate-Client` header; empty if the request had no such header.
    pub client: String,
    /// The request's `Quorate-Request-Id` header; empty if the request had no such header.
    pub request_id: String,
    /// Revision of the key's last committed change, as known to the node when it accepted the write; 0 if the key did
    /// not exist.
    pub base_revision: u64,
}

/// The change that a provisional write makes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "op", rename_all = "snake_case")]
#[schemars(transform = merge_variants("op", "Kind of the write."))]
#[non_exhaustive]
pub enum Content {
    /// The write sets the key.
    Put {
        /// The value.
        #[serde(with = "as_text")]
        #[schemars(with = "Text")]
        value: Bytes,
    },
    /// The write removes the key.
    Delete,
    /// The write changes a typed value.
    Operate {
        /// The operations, in the order in which they are applied.
        #[schemars(with = "Vec<Operation>")]
        operations: Vec<Value>,
    },
    /// The write spends a part of a reservation.
    Spend {
        /// Amount of the reservation that was spent, or that was released back to the counter.
        amount: u64,
    },
    /// The write returns a reservation to its counter.
    Release {
        /// The returned amount.
        amount: u64,
    },
    /// A change that this release does not know.
    #[serde(other)]
    #[schemars(skip)]
    Other,
}

/// A page of the writes that are pending on one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "PendingWrites")]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct Pending {
    /// The writes of the page.
    #[serde(rename = "pending")]
    pub writes: Vec<Write>,
    /// Position at which the next page starts; null on the last page.
    pub next: Option<String>,
    /// The consistency and durability guarantees that apply to this response.
    pub receipt: Receipt,
}

/// A decision about a held write.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "Decision")]
pub struct DecisionRequest {
    /// `apply` applies the held write on top of the key's current value. `refuse` refuses the held write.
    #[schemars(extend("enum" = [DecisionRequest::APPLY, DecisionRequest::REFUSE]))]
    pub decision: String,
}

impl DecisionRequest {
    /// The decision to apply the write.
    pub const APPLY: &str = "apply";
    /// The decision to refuse the write.
    pub const REFUSE: &str = "refuse";
}

/// The final outcome of a write that was held.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "OutcomeDecided")]
pub struct DecisionAnswer {
    /// The outcome.
    #[serde(flatten)]
    pub outcome: Outcome,
    /// The consistency and durability guarantees that apply to this response.
    pub receipt: Receipt,
}

/// `Bytes` in the form of [`Text`].
mod as_text {
    use bytes::Bytes;
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    use crate::binary::Text;

    pub fn serialize<S: Serializer>(bytes: &Bytes, serializer: S) -> Result<S::Ok, S::Error> {
        Text::from(&bytes[..]).serialize(serializer)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Bytes, D::Error> {
        Text::deserialize(deserializer).map(|Text(bytes)| bytes.into())
    }
}
