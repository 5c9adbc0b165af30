//! Descriptions of streams, and their changes.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Contract, DelayedCounts};
use crate::{receipt::Receipt, strict::whole};

/// A stream with its contract.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Stream")]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct StreamSummary {
    /// Name of the stream.
    pub name: String,
    /// ID of the stream. It is unique in the keyspace, and never reused.
    pub id: u64,
    /// Version of the contract, from 1.
    pub version: u64,
    /// The contract, with all fields.
    pub contract: Contract,
}

/// A page of streams, sorted by name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Streams")]
pub struct StreamPage {
    /// The items of the page.
    pub streams: Vec<StreamSummary>,
    /// Position at which the next page starts; null on the last page.
    pub next: Option<String>,
    /// The consistency and durability guarantees that apply to this response.
    pub receipt: Receipt,
}

/// Result of creating or altering a stream.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct StreamChanged {
    /// The stream after the request.
    #[serde(flatten)]
    pub stream: StreamSummary,
    /// The consistency and durability guarantees that apply to this response.
    pub receipt: Receipt,
}

/// A stream with the offsets of its partitions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "StreamShown")]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct StreamState {
    /// Name and contract.
    #[serde(flatten)]
    pub stream: StreamSummary,
    /// The requested partitions, in order; by default all.
    pub partitions: Vec<Bounds>,
    /// The partitions that the response omits, since stopped shards have or hold them. It needs `Quorate-Partial`, and is
    /// absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unavailable: Vec<UnavailablePartition>,
    /// The numbers of delayed records and schedules. They are absent with `limit`, and while they are unknown: while
    /// the cluster counts those of an earlier release, and while a shard of the stream is stopped.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "DelayedCounts")]
    pub delayed: Option<DelayedCounts>,
    /// The consistency and durability guarantees that apply to this response.
    pub receipt: Receipt,
}

/// A partition that a stopped shard has, or holds with an open transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct UnavailablePartition {
    /// Name of the stream.
    #[schemars(extend("example" = "orders"))]
    pub stream: String,
    /// Number of the partition.
    pub partition: u32,
    /// Number of the stopped shard.
    pub shard: u32,
}

/// Offsets and size of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "StreamPartition")]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct Bounds {
    /// Number of the partition.
    pub partition: u32,
    /// First offset that can be read.
    pub start: u64,
    /// Last stable offset: the first offset of an open Kafka transaction, or `high_watermark` if no transaction is
    /// open.
    pub stable: u64,
    /// Offset that the next appended record will get.
    pub high_watermark: u64,
    /// Size of the partition's segments, in bytes.
    pub bytes: u64,
}

/// A request to remove the oldest records of a partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "StreamTrim")]
pub struct TrimRequest {
    /// Number of the partition.
    #[serde(deserialize_with = "whole")]
    pub partition: u32,
    /// First offset to keep.
    #[serde(deserialize_with = "whole")]
    pub before: u64,
}

/// Result of trimming a partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "StreamTrimmed")]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct Trimmed {
    /// First offset that can be read.
    pub start: u64,
    /// The consistency and durability guarantees that apply to this response.
    pub receipt: Receipt,
}

/// Result of a change that returns only its receipt.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "StreamDone")]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct Confirmed {
    /// The consistency and durability guarantees that apply to this response.
    pub receipt: Receipt,
}
