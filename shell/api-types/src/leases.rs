//! Leases.

use std::{borrow::Cow, fmt, str::FromStr};

use bytes::Bytes;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};

use crate::{
    binary::in_base64,
    limits::{LEASE_TTL_MS_MAX, LEASE_TTL_MS_MIN},
    receipt::Receipt,
    strict::{given, whole},
};

/// ID of a lease: a number from 1 to `i64::MAX`, which is hexadecimal text in JSON and in paths.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LeaseId(pub u64);

/// Error for text that is not a lease ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseIdError;

impl fmt::Display for LeaseIdError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(
            "a lease ID has 1 to 16 lower-case hexadecimal digits without leading zeros, and is at most \
             7fffffffffffffff",
        )
    }
}

impl std::error::Error for LeaseIdError {}

impl fmt::Display for LeaseId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}", self.0)
    }
}

impl FromStr for LeaseId {
    type Err = LeaseIdError;

    /// Each lease has only one valid text, since the key of a lock contains it.
    fn from_str(text: &str) -> Result<LeaseId, LeaseIdError> {
        let number = i64::from_str_radix(text, 16).ok().filter(|number| *number > 0);
        let id = number.map(|number| LeaseId(number.unsigned_abs()));
        id.filter(|id| id.to_string() == text).ok_or(LeaseIdError)
    }
}

impl Serialize for LeaseId {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for LeaseId {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<LeaseId, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(D::Error::custom)
    }
}

impl JsonSchema for LeaseId {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        "LeaseId".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({
            "type": "string",
            "pattern": "^([1-9a-f][0-9a-f]{0,14}|[1-7][0-9a-f]{15})$",
            "example": "4000000000000123",
        })
    }
}

/// Request for a lease.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct LeaseGrant {
    /// The lease's time to live, in milliseconds.
    #[serde(deserialize_with = "whole")]
    #[schemars(range(min = LEASE_TTL_MS_MIN, max = LEASE_TTL_MS_MAX), extend("example" = 10_000))]
    pub ttl_ms: u64,
    /// ID of the lease.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 16))]
    pub id: Option<LeaseId>,
    /// A key that selects the lease's shard. The lease is created in the shard that this key belongs to. Keys of other
    /// shards can be bound to it too, at a higher cost.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub beside: String,
}

/// Response to a request for a lease.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LeaseGranted {
    /// ID of the lease.
    pub id: LeaseId,
    /// The lease's time to live, in milliseconds.
    pub ttl_ms: u64,
    /// The consistency and durability guarantees that apply to this response.
    pub receipt: Receipt,
}

/// Response to a keep-alive.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "LeaseKept")]
pub struct LeaseRenewal {
    /// ID of the lease.
    pub id: LeaseId,
    /// The lease's time to live, in milliseconds.
    pub ttl_ms: u64,
    /// Time until the lease expires, in milliseconds.
    pub remaining_ms: u64,
    /// The consistency and durability guarantees that apply to this response.
    pub receipt: Receipt,
}

/// A lease with its keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Lease")]
pub struct LeaseDetails {
    /// ID of the lease.
    pub id: LeaseId,
    /// The lease's time to live, in milliseconds.
    pub ttl_ms: u64,
    /// Time until the lease expires, in milliseconds.
    pub remaining_ms: u64,
    /// Keys that are bound to the lease.
    pub keys: Vec<LeasedKey>,
    /// The consistency and durability guarantees that apply to this response.
    pub receipt: Receipt,
}

/// A key that is bound to a lease.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct LeasedKey {
    /// The key, percent-encoded.
    #[serde(rename = "key", default)]
    pub key_encoded: String,
    /// The key's bytes, in base64.
    #[serde(rename = "key_base64", with = "in_base64")]
    #[schemars(with = "String")]
    pub key: Bytes,
}

/// A page of leases.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Leases {
    /// The leases of the page.
    pub leases: Vec<LeaseSummary>,
    /// Position at which the next page starts; null on the last page.
    pub next: Option<LeaseId>,
    /// The consistency and durability guarantees that apply to this response.
    pub receipt: Receipt,
}

/// A lease in a list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct LeaseSummary {
    /// ID of the lease.
    pub id: LeaseId,
    /// The lease's time to live, in milliseconds.
    pub ttl_ms: u64,
    /// Number of keys that are bound to the lease.
    pub keys: u64,
}

/// Response to the revocation of a lease.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LeaseRevoked {
    /// ID of the lease.
    pub id: LeaseId,
    /// Number of deleted keys.
    pub keys: u64,
    /// The consistency and durability guarantees that apply to this response.
    pub receipt: Receipt,
}
