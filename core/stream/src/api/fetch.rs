//! Reads of batches. Any replica can answer them.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{Bounds, Partition, Refusal};

/// A read of batches from several partitions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fetch {
    pub parts: Vec<FetchPart>,
    /// The fetch waits until this many bytes are available or a part is refused, for at most `wait_ms`.
    pub min_bytes: u64,
    pub wait_ms: u64,
    /// Only the first batch of the first partition with records may exceed this limit, or that of its part.
    pub max_bytes: u64,
    /// Whether to stop at the last stable offset, and list aborted transactions.
    pub committed: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FetchPart {
    pub at: Partition,
    pub offset: u64,
    pub max_bytes: u64,
}

/// The batches of one partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FetchedBatches {
    /// ID of the stream.
    pub id: u64,
    pub bounds: Bounds,
    /// Whole batches. The first may begin below the requested offset.
    pub batches: Vec<Bytes>,
    /// Producer and first offset of each aborted transaction that may overlap the batches, by first offset.
    pub aborted: Vec<(i64, u64)>,
    /// Wall time at which the requested offset was appended, to within ten seconds; `None` at the end.
    pub appended_ms: Option<u64>,
}

/// The result for each part of a fetch, in order.
pub type FetchResults = Vec<Result<FetchedBatches, Refusal>>;
