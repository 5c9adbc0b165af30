//! The ledger: requests that a node's clients could save, and requests that they did save.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The ledger of a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Ledger {
    /// Number of the node.
    pub node: u64,
    /// Statistics for each recent client, including counts of its repeated reads and chained reads. A repeated read
    /// gets the same result as a recent read of the same key. A chained read fetches a key that the previous response
    /// referred to.
    pub clients: Vec<ClientStatistics>,
    /// Maximum number of clients for which the node keeps statistics.
    pub clients_max: u64,
    /// Number of clients whose statistics were evicted because the node had reached `clients_max`.
    pub forgotten: u64,
}

/// Request statistics of one client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct ClientStatistics {
    /// Name of the client.
    pub client: String,
    /// Number of reads.
    pub reads: u64,
    /// Number of reads that got the same result as a recent read.
    pub repeated_reads: u64,
    /// Number of reads of a key that the previous response referred to.
    pub chained_reads: u64,
    /// Number of reads in the longest chain.
    pub chain_longest: u64,
    /// Number of requests that the client saved with batches and pipelines.
    pub calls_saved: u64,
    /// The reads that the client repeated most often.
    pub most_repeated: Vec<RepeatedRead>,
}

/// A read that a client repeated with the same result.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct RepeatedRead {
    /// Name of the read.
    pub read: String,
    /// Number of times that the client sent the read.
    pub times: u64,
    /// Time since the first of these reads, in milliseconds.
    pub in_ms: u64,
}
