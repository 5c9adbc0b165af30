//! Descriptions of streams and groups, and the results of their changes.

use serde::{Deserialize, Serialize};

use super::Contract;
use crate::Receipt;

/// A stream with its contract.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct StreamSummary {
    /// The stream's name.
    pub name: String,
    /// Distinguishes the stream from deleted streams of the same name.
    pub id: u64,
    /// Version of the contract, from 1.
    pub version: u64,
    /// The contract, with all its fields.
    pub contract: Contract,
}

/// Result of creating or altering a stream.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Versioned {
    /// The stream after the call.
    #[serde(flatten)]
    pub stream: StreamSummary,
    /// Whether the stream is new.
    #[serde(default)]
    pub created: bool,
    /// Guarantees of the response.
    pub receipt: Receipt,
}

/// A stream with the offsets of its partitions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct StreamState {
    /// Name and contract.
    #[serde(flatten)]
    pub stream: StreamSummary,
    /// The partitions, in order.
    pub partitions: Vec<Bounds>,
    /// Guarantees of the response.
    pub receipt: Receipt,
}

/// Offsets and size of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Bounds {
    /// The partition's number, from 0.
    pub partition: u32,
    /// The lowest offset that is kept.
    pub start: u64,
    /// End of the readable records: the first offset of an open Kafka transaction, or else the high watermark.
    pub stable: u64,
    /// Offset of the next record to be appended.
    pub high_watermark: u64,
    /// Stored size of the records.
    pub bytes: u64,
}

/// A consumer group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct GroupSummary {
    /// The group's name.
    pub name: String,
    /// `native`, or the protocol of its Kafka clients: `classic` or `consumer`.
    pub kind: String,
    /// Generation of a group of Kafka clients.
    pub generation: i32,
    /// Number of Kafka clients in the group.
    pub members: u32,
}

/// A consumer group with its progress.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct GroupState {
    /// Name and kind.
    #[serde(flatten)]
    pub group: GroupSummary,
    /// Every partition of each stream that the group has used.
    pub partitions: Vec<Progress>,
    /// Guarantees of the response.
    pub receipt: Receipt,
}

impl GroupState {
    /// Number of offsets that the group has yet to commit, in all partitions.
    pub fn lag(&self) -> u64 {
        self.partitions.iter().map(|progress| progress.lag).fold(0, u64::saturating_add)
    }

    /// The greatest [`lag_ms`](Progress::lag_ms) of the partitions.
    pub fn lag_ms(&self) -> Option<u64> {
        self.partitions.iter().filter_map(|progress| progress.lag_ms).max()
    }
}

/// Progress of a group in a partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Progress {
    /// The stream's name.
    pub stream: String,
    /// The partition's number.
    pub partition: u32,
    /// Offset of the next record to process; `None` before the first commit.
    pub committed: Option<u64>,
    /// The lowest offset that is kept.
    pub start: u64,
    /// Offset of the next record to be appended.
    pub high_watermark: u64,
    /// Number of offsets that the group has yet to commit.
    pub lag: u64,
    /// Age of the oldest of these records in milliseconds, to within ten seconds.
    pub lag_ms: Option<u64>,
    /// The member that has leased the partition.
    pub owner: Option<String>,
    /// Deliveries of the next record so far.
    pub attempts: u32,
    /// Time of the last commit, in milliseconds since the Unix epoch.
    pub committed_at_ms: Option<u64>,
}

/// A page of streams or groups, by name.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct Listing<T> {
    /// The streams or groups.
    #[serde(rename = "streams", alias = "groups")]
    pub items: Vec<T>,
    /// The argument `after` for the next page; `None` on the last page.
    pub next: Option<String>,
    /// Guarantees of the response.
    pub receipt: Receipt,
}

/// Result of trimming a partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Trimmed {
    /// The lowest offset that is kept.
    pub start: u64,
    /// Guarantees of the response.
    pub receipt: Receipt,
}

/// Result of a change that returns only its receipt.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Confirmed {
    /// Guarantees of the response.
    pub receipt: Receipt,
}
