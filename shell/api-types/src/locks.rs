//! Locks, and elections, which are locks whose candidates publish values.

use bytes::Bytes;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{
    binary::{base64_schema, in_base64},
    leases::LeaseId,
    limits::{LEASE_TTL_MS_MAX, LEASE_TTL_MS_MIN, LOCK_QUEUE_COUNT_MAX},
    receipt::Receipt,
    strict::{given, given_whole, whole},
};

/// Request to acquire a lock, or to become a candidate in an election.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(extend(
    "oneOf" = [{"required": ["lease"]}, {"required": ["ttl_ms"]}],
    "not" = {"required": ["value", "value_base64"]}
))]
pub struct LockAcquire {
    /// ID of the lease.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub lease: Option<LeaseId>,
    /// Grant a new lease with this time to live, in milliseconds. Send either `ttl_ms` or `lease`.
    #[serde(default, deserialize_with = "given_whole", skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = LEASE_TTL_MS_MIN, max = LEASE_TTL_MS_MAX), extend("example" = 10_000))]
    pub ttl_ms: Option<u64>,
    /// The value.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub value: Option<String>,
    /// The value's bytes, in base64.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "base64_schema")]
    pub value_base64: Option<String>,
    /// Whether the client keeps its place in the queue when the request's deadline passes. The client can then
    /// continue to wait by repeating the request with the same lease.
    #[serde(default)]
    pub keep_place: bool,
}

/// Response to the client that has acquired a lock, or leads an election.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "LockHeld")]
pub struct LockGrant {
    /// Name of the lock or election.
    pub name: String,
    /// ID of the lease.
    pub lease: LeaseId,
    /// Fencing token of the lock holder or candidate.
    pub token: u64,
    /// Send this value in the header `Quorate-Fence` to make a write conditional on holding the lock.
    pub fence: String,
    /// The consistency and durability guarantees that apply to this response.
    pub receipt: Receipt,
}

/// State of a lock or an election.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Lock")]
pub struct LockState {
    /// Name of the lock or election.
    pub name: String,
    /// The client that holds the lock or leads the election; null if there is none.
    pub holder: Option<LockHolder>,
    /// Number of waiting clients. The maximum stands for that many or more.
    #[schemars(range(max = LOCK_QUEUE_COUNT_MAX))]
    pub waiters: u64,
    /// The consistency and durability guarantees that apply to this response.
    pub receipt: Receipt,
}

/// The client that holds a lock, or leads an election.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct LockHolder {
    /// ID of the lease.
    pub lease: LeaseId,
    /// Fencing token of the lock holder or candidate.
    pub token: u64,
    /// Revision of the key's last change.
    pub mod_revision: u64,
    /// The value's bytes, in base64.
    #[serde(rename = "value_base64", with = "in_base64")]
    #[schemars(with = "String")]
    pub value: Bytes,
}

/// Response to the release of a lock, or to a resignation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LockReleased {
    /// Name of the lock or election.
    pub name: String,
    /// Whether the client with this lease was the lock's holder or a waiter before this request.
    pub released: bool,
    /// The consistency and durability guarantees that apply to this response.
    pub receipt: Receipt,
}

/// Request to set the value that a candidate publishes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(extend("not" = {"required": ["value", "value_base64"]}))]
pub struct Proclaim {
    /// ID of the lease.
    pub lease: LeaseId,
    /// Fencing token of the lock holder or candidate.
    #[serde(deserialize_with = "whole")]
    #[schemars(range(max = i64::MAX))]
    pub token: u64,
    /// The value.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub value: Option<String>,
    /// The value's bytes, in base64.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "base64_schema")]
    pub value_base64: Option<String>,
}

/// Response to a candidate that has set its value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Proclaimed {
    /// Name of the lock or election.
    pub name: String,
    /// Fencing token of the lock holder or candidate.
    pub token: u64,
    /// Revision of the key's last change.
    pub mod_revision: u64,
    /// The consistency and durability guarantees that apply to this response.
    pub receipt: Receipt,
}
