//! Superseded writes of a leaderless keyspace, which reads do not return.

use bytes::Bytes;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{binary::in_base64, receipt::Receipt};

/// Name of the rule that supersedes writes: a read returns the later of concurrent assignments, by the nodes' hybrid
/// clocks.
pub const LATER_WINS: &str = "later_wins";

/// A page of superseded writes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Conflicts {
    /// The items of the page.
    pub items: Vec<Conflict>,
    /// Number of older entries that were evicted from this list because the list was full.
    pub dropped: u64,
    /// Position at which the next page starts; null on the last page.
    pub next: Option<String>,
    /// The consistency and durability guarantees that apply to this response.
    pub receipt: Receipt,
}

/// A write that a concurrent write superseded.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Conflict {
    /// The key, percent-encoded.
    pub key: String,
    /// The key's bytes, in base64.
    #[serde(rename = "key_base64", with = "in_base64")]
    #[schemars(with = "String")]
    pub key_bytes: Bytes,
    /// The map field or member that the write changed, percent-encoded. Null means that the write set the whole value.
    pub part: Option<String>,
    /// The first 1,024 bytes of the superseded value, in base64.
    #[serde(rename = "value_base64", with = "in_base64")]
    #[schemars(with = "String")]
    pub value: Bytes,
    /// Length of the value, in bytes.
    pub value_bytes: u64,
    /// XXH3 hash of the whole value.
    pub value_xxh3_128: String,
    /// Time and node of the superseded write.
    #[serde(flatten)]
    pub origin: WriteOrigin,
    /// The rule that chose the winning write: the later timestamp wins.
    #[schemars(extend("enum" = [LATER_WINS]))]
    pub rule: String,
    /// Time of the write that won the conflict, and the node that accepted that write.
    pub by: WriteOrigin,
}

/// Time and node of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct WriteOrigin {
    /// Time of the write, in milliseconds since 1970.
    pub wall_ms: u64,
    /// Node that accepted the write; null if it is not known.
    pub node: Option<u64>,
}
