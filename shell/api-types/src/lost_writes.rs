//! Lost writes: writes that were acknowledged before they were committed, and then lost in a failover.

use bytes::Bytes;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{binary::in_base64, receipt::Receipt, shapes::merge_variants};

/// A page of the list of lost writes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LostWrites {
    /// The items of the page.
    pub items: Vec<LostItem>,
    /// Position at which the next page starts; null on the last page.
    pub next: Option<String>,
    /// The consistency and durability guarantees that apply to this response.
    pub receipt: Receipt,
}

/// An item of the list of lost writes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LostItem {
    /// ID of the item.
    pub id: String,
    /// Name of the keyspace.
    pub keyspace: String,
    /// Number of the Raft group.
    pub group: u64,
    /// The fields that depend on the item's kind.
    #[serde(flatten)]
    pub loss: Loss,
}

/// The known facts about one or more lost writes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "snake_case")]
#[schemars(transform = merge_variants(
    "kind",
    "A `write` is one write. A `bound` is a range of the log in which writes may have been lost, while the nodes \
     that acknowledged them are absent. `more` counts the writes that did not fit into the list. A `recovery` has \
     the risks that a recovery from a lost majority, or the removal of a lost disk, stated for the keyspace.",
))]
pub enum Loss {
    /// One write.
    Write {
        /// The key of a `write`, percent-encoded.
        key: String,
        /// The key's bytes, in base64.
        #[serde(rename = "key_base64", with = "in_base64")]
        #[schemars(with = "String")]
        key_bytes: Bytes,
        /// Whether the `write` set or deleted the key.
        #[schemars(extend("enum" = ["put", "delete"]))]
        operation: String,
        /// Raft term in which the leader accepted the writes, for `write` and `more`.
        term: u64,
        /// Index of the `write` in that leader's log.
        index: u64,
        /// Node that accepted the writes, for `write` and `more`.
        leader: u64,
        /// Time of the `write`, or of the plan of a `recovery`, in milliseconds since 1970.
        wall_ms: u64,
        /// The `Quorate-Client` header of the `write`; empty if the request had no such header.
        client: String,
        /// The `Quorate-Request-Id` header of the `write`; empty if the request had no such header.
        request_id: String,
        /// Whether the client was sent an acknowledgement of the `write`. The value is `perhaps` if the old leader has
        /// restarted, and cannot know whether it responded.
        #[schemars(extend("enum" = ["yes", "perhaps"]))]
        acknowledged: String,
        /// State of the `write`: `undecided` if a later leader may still commit it.
        #[schemars(extend("enum" = ["lost", "undecided"]))]
        state: String,
    },
    /// A range of the log in which writes may have been lost.
    Bound {
        /// The writes of a `bound` were accepted before this term.
        before_term: u64,
        /// The writes of a `bound` have log indexes above this index.
        after_index: u64,
        /// Nodes that may have accepted the writes of a `bound`, or the lost nodes of a `recovery`.
        nodes: Vec<u64>,
        /// The writes of a `bound` were accepted after this time, in milliseconds since 1970; 0 if it is unknown.
        since_wall_ms: u64,
        /// Time at which the leader that reports the `bound` was elected, in milliseconds since 1970.
        elected_wall_ms: u64,
    },
    /// A count of writes that are not listed one by one.
    More {
        /// Raft term in which the leader accepted the writes.
        term: u64,
        /// Node that accepted the writes.
        leader: u64,
        /// Maximum number of writes that `more` stands for.
        writes: u64,
    },
    /// The risks of a recovery from a lost majority, or from a lost disk.
    Recovery {
        /// Nodes that were lost.
        nodes: Vec<u64>,
        /// Time of the recovery's plan, in milliseconds since 1970.
        wall_ms: u64,
        /// The sentences in which the plan of a `recovery` stated the keyspace's risks.
        risks: Vec<String>,
    },
    /// A kind that this release does not know.
    #[serde(other)]
    #[schemars(skip)]
    Other,
}

/// Result of removing items from the list of lost writes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LostAcknowledged {
    /// Number of items that were removed from the list.
    pub acknowledged: u64,
    /// The consistency and durability guarantees that apply to this response.
    pub receipt: Receipt,
}
