//! Rewinding: keys get their values of an earlier revision or time, as new writes.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{
    binary::Text,
    limits::{EXACT_MAX, SHARDS_MAX},
    receipt::Receipt,
    strict::whole,
};

/// Most keys of one [`RewindRequest`].
pub const REWIND_KEYS_MAX: usize = 256;

/// The revision of a shard at a time, by the wall clocks of its leaders.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct RevisionAtTime {
    /// The newest revision that has no write from after the time. If `as_of_ms` is null, this is only the last revision
    /// whose time is unknown.
    pub revision: u64,
    /// The revision has every write from before this time, in milliseconds since 1970. Null if the requested time is
    /// before the shard's first time mark.
    pub as_of_ms: Option<u64>,
    /// Time of the shard's first time mark, in milliseconds since 1970; null if the shard has none.
    pub first_mark_ms: Option<u64>,
    /// Whether later revisions have earlier times, because a wall clock jumped back.
    pub ambiguous: bool,
    /// The consistency and durability guarantees that apply to this response.
    pub receipt: Receipt,
}

/// A page of the keys that differ between two revisions of a shard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct KeyDifferences {
    /// The later revision. Send it as `from` with the requests for further pages.
    pub from: u64,
    /// The keys, in order. The list may be empty although a page follows.
    pub items: Vec<KeyDifference>,
    /// Position at which the next page starts; null on the last page.
    pub next: Option<String>,
    /// The consistency and durability guarantees that apply to this response.
    pub receipt: Receipt,
}

/// A key whose value or lease differs between two revisions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct KeyDifference {
    /// The key.
    pub key: Text,
    /// The value at the earlier revision; null if the key did not exist.
    pub earlier: Option<ValueSummary>,
    /// The value at the later revision; null if the key did not exist.
    pub later: Option<ValueSummary>,
    /// Whether the earlier version was bound to a lease that has ended, or had a Redis expiry that has passed or is lost.
    pub lease_ended: bool,
    /// Whether nodes hold reservations of the counter, so that a rewind skips it.
    pub reserved: bool,
    /// Whether either version is a Redis-only collection, so that a rewind skips the key.
    pub paged: bool,
    /// Whether `lease_ended` stands for a Redis expiry that cannot be brought back, and may not have passed.
    #[serde(default)]
    pub expiry_lost: bool,
}

/// The length of a stored value, with its bytes if it is short.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct ValueSummary {
    /// Length of the value, in bytes.
    pub value_bytes: u64,
    /// The value; absent if it has more than 64 bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<Text>,
}

/// Request to give keys of one shard their values of an earlier revision.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RewindRequest {
    /// Shard of the keyspace; default: 0.
    #[serde(default, deserialize_with = "whole")]
    #[schemars(range(max = SHARDS_MAX - 1))]
    pub shard: u32,
    /// The revision whose values the keys get. A key that did not exist then is deleted.
    #[serde(deserialize_with = "whole")]
    #[schemars(range(max = EXACT_MAX))]
    pub to: u64,
    /// Keys that have changed after this revision are skipped.
    #[serde(deserialize_with = "whole")]
    #[schemars(range(max = EXACT_MAX))]
    pub from: u64,
    /// Whether a key whose lease has ended is written without a lease. By default, the key is skipped.
    #[serde(default)]
    pub drop_leases: bool,
    /// The keys, in ascending order of their bytes.
    #[schemars(length(min = 1, max = REWIND_KEYS_MAX))]
    pub keys: Vec<Text>,
}

/// Response to a rewind.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct Rewound {
    /// Revision of the shard after the change.
    pub revision: u64,
    /// For each of the first keys of the request: true if the key has its earlier value now, and false if it was
    /// skipped. If the values are large, the list is shorter than `keys`: send the remaining keys again.
    pub rewound: Vec<bool>,
    /// The consistency and durability guarantees that apply to this response.
    pub receipt: Receipt,
}
