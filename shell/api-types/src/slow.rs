//! Slow requests, with the time that each spent in its phases.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::binary::Text;

/// The slow requests of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct SlowRequests {
    /// The requests that the nodes keep, the newest first.
    pub requests: Vec<SlowRequest>,
    /// The nodes that have answered.
    pub nodes: Vec<SlowCount>,
    /// Numbers of the nodes whose requests are missing.
    pub unanswered: Vec<u64>,
}

/// The number of a node's slow requests.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct SlowCount {
    /// Number of the node.
    pub node: u64,
    /// Duration from which the node lists a request, in milliseconds.
    pub threshold_ms: u64,
    /// Number of slow requests since the node's start. The node keeps only the newest.
    pub total: u64,
}

/// A slow request. It never has a value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct SlowRequest {
    /// Node that received the request from its client.
    pub node: u64,
    /// Start of the request, in milliseconds since 1970.
    pub time_ms: u64,
    /// Duration in microseconds.
    pub took_us: u64,
    /// The client's API: `http`, `etcd`, `redis` or `kafka`.
    pub api: String,
    /// The user; null without a login.
    pub user: Option<String>,
    /// The client's address.
    pub address: Option<String>,
    /// Kind of the request, such as `put`, or its first Redis command.
    pub operation: String,
    /// Name of the keyspace.
    pub keyspace: String,
    /// The first key, stream or group of the request. The field is missing if the caller may not read it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<Text>,
    /// Whether `key` is only the beginning of a longer name.
    pub key_truncated: bool,
    /// ID of the request's trace; null without a trace.
    pub trace_id: Option<String>,
    /// The error's code, or `CANCELLED` if the client left before the response; null after a success.
    pub error: Option<String>,
    /// The longest phase; null for a cancelled request whose phases are not known.
    pub cause: Option<String>,
    /// Microseconds in each phase, by the phase's name.
    pub phases_us: BTreeMap<String, u64>,
    /// The shard of the request, or of its last step; null if it reached none.
    #[serde(default)]
    pub shard: Option<u32>,
    /// The other node that served the request, or led its shard; null if there was none.
    #[serde(default)]
    pub peer: Option<u64>,
    /// The slow links from `node` to `peer`, or else to the shard's replicas, at the request's end.
    #[serde(default)]
    pub slow_links: Vec<SlowPeer>,
}

/// A node behind a slow link.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct SlowPeer {
    /// Number of the node.
    pub peer: u64,
    /// The link's round trip in milliseconds.
    pub round_trip_ms: u64,
}
