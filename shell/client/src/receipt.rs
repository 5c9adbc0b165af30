//! The receipt of a response: its guarantees, as the node states them.

use serde::{Deserialize, Serialize};

/// Consistency level of a response. Weaker levels compare as greater.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Guarantee {
    /// The operation took effect at one instant between its call and its response.
    Linearizable,
    /// The response includes everything that the session has seen.
    Causal,
    /// The response is no staler than requested.
    Bounded,
    /// The response is from some earlier state.
    Eventual,
    /// The response is a [provisional write](crate::provisional), or includes one.
    Provisional,
    /// A level that this version of the client does not know.
    #[serde(other)]
    Other,
}

/// Replicas that acknowledged an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Acks {
    /// Number of required acknowledgements.
    pub required: u32,
    /// Number of acknowledgements at the time of the response.
    pub got: u32,
    /// Number of replicas.
    pub of: u32,
    /// Number of replicas with the write on disk.
    pub durable: u32,
}

/// Time and reason of a keyspace's degradation, in which it guarantees less than its contract without faults.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Degraded {
    /// Start in milliseconds since the Unix epoch, by the responding node's clock.
    pub since_ms: u64,
    /// The reason, for people.
    pub reason: String,
}

/// The lease with which a leader served a strong read without asking a majority.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ReadLease {
    /// Remaining time of the lease in milliseconds.
    pub left_ms: u64,
    /// Largest difference between the speeds of two nodes' clocks, in percent, for which the guarantee holds.
    pub clock_drift_percent_max: u32,
}

/// The position of an append, read or poll in its stream. `None` marks values that are unknown, or do not apply.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct StreamReceipt {
    /// The stream's name.
    pub name: String,
    /// The partition's number.
    pub partition: Option<u32>,
    /// Offset of the first record.
    pub offset: Option<u64>,
    /// Offset after the last record.
    pub next: Option<u64>,
    /// Offset of the next record to be appended.
    pub high_watermark: Option<u64>,
    /// Time by which the reader is behind, in milliseconds.
    pub lag_ms: Option<u64>,
}

/// Guarantees of one response. `None` marks values that are unknown, or do not apply.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Receipt {
    /// The keyspace of the request.
    pub keyspace: String,
    /// The requested consistency level.
    pub requested: Guarantee,
    /// The delivered consistency level.
    pub delivered: Guarantee,
    /// The session token after this response. [`Client::join_session`](crate::Client::join_session) accepts it once it
    /// is parsed as a [`Session`](crate::Session).
    #[serde(default)]
    pub session: String,
    /// Time of the response on the node's hybrid clock, as `milliseconds.counter`.
    #[serde(default)]
    pub hlc: String,
    /// The keyspace's revision that the response reflects.
    pub revision: Option<u64>,
    /// Upper bound of the response's staleness in milliseconds.
    pub staleness_ms: Option<u64>,
    /// Replicas that acknowledged the operation.
    pub acks: Acks,
    /// The node that served the request.
    pub served_by: u64,
    /// That node's role: `leader`, `follower` or `candidate`.
    pub role: String,
    /// The term in which the request was served.
    pub term: u64,
    /// Number of attempts inside the cluster.
    pub attempts: u32,
    /// Set if the response was given in a degraded state.
    #[serde(default)]
    pub degraded: Option<Degraded>,
    /// Whether this repeats the outcome of an earlier request with the same idempotency key.
    #[serde(default)]
    pub deduplicated: bool,
    /// Number of shards, if the response combines several.
    #[serde(default)]
    pub shards: Option<u32>,
    /// Number of siblings of the key, in a keyspace with `values = siblings`.
    #[serde(default)]
    pub siblings: Option<u32>,
    /// Set if a strong read depends on the leader's lease, and so on clocks.
    #[serde(default)]
    pub read_lease: Option<ReadLease>,
    /// Number of the session's provisional writes that have no outcome yet, and that the response does not include.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pending: Option<u64>,
    /// Advice on how to send fewer requests, if this client repeats itself.
    #[serde(default)]
    pub hint: Option<String>,
    /// Set for appends, reads and polls of a stream.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stream: Option<Box<StreamReceipt>>,
}
