//! Consumer groups and their committed offsets.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::UnavailablePartition;
use crate::{
    receipt::Receipt,
    strict::{objects, whole},
};

/// A consumer group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "ConsumerGroup")]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct GroupSummary {
    /// Name of the group.
    pub name: String,
    /// The group's protocol. `native` means that the group uses Quorate's own API. `classic` and `consumer` are
    /// Kafka's group protocols.
    #[schemars(extend("enum" = ["native", "classic", "consumer"]))]
    pub kind: String,
    /// Generation or epoch of a Kafka group.
    pub generation: i32,
    /// Number of Kafka clients in the group.
    pub members: u32,
    /// Whether the group is shared, so that its workers take single records as jobs. It is absent otherwise.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub shared: bool,
}

/// A page of consumer groups, sorted by name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "ConsumerGroups")]
pub struct GroupPage {
    /// The items of the page.
    pub groups: Vec<GroupSummary>,
    /// Position at which the next page starts; null on the last page.
    pub next: Option<String>,
    /// The consistency and durability guarantees that apply to this response.
    pub receipt: Receipt,
}

/// A consumer group with its progress.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "ConsumerGroupShown")]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct GroupState {
    /// Name and kind.
    #[serde(flatten)]
    pub group: GroupSummary,
    /// The group's progress in each partition of the streams that it consumes.
    pub partitions: Vec<Progress>,
    /// The group's lag in each stream that it consumes. The field is present only if the request has a `limit`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub streams: Vec<StreamLag>,
    /// The partitions that the response omits, since stopped shards have or hold them. It needs `Quorate-Partial`, and is
    /// absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unavailable: Vec<UnavailablePartition>,
    /// The consistency and durability guarantees that apply to this response.
    pub receipt: Receipt,
}

impl GroupState {
    /// Number of offsets that the group has yet to commit, in all partitions.
    pub fn lag(&self) -> u64 {
        let listed = self.partitions.iter().map(|progress| progress.lag).fold(0, u64::saturating_add);
        listed.max(self.streams.iter().map(|total| total.lag).fold(0, u64::saturating_add))
    }

    /// The greatest [`lag_ms`](Progress::lag_ms) of the partitions.
    pub fn lag_ms(&self) -> Option<u64> {
        let listed = self.partitions.iter().filter_map(|progress| progress.lag_ms);
        listed.chain(self.streams.iter().map(|total| total.lag_ms)).max()
    }
}

/// Lag of a group in all partitions of a stream.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct StreamLag {
    /// Name of the stream.
    #[schemars(extend("example" = "orders"))]
    pub stream: String,
    /// Number of the stream's partitions.
    pub partitions: u64,
    /// Number of offsets that the group has not committed yet. A shared group counts its jobs that are neither finished
    /// nor dead.
    pub lag: u64,
    /// Age of the group's oldest uncommitted record in milliseconds, accurate to ten seconds.
    pub lag_ms: u64,
}

/// Progress of a group in a partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "GroupProgress")]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct Progress {
    /// Name of the stream.
    #[schemars(extend("example" = "orders"))]
    pub stream: String,
    /// Number of the partition.
    pub partition: u32,
    /// Offset of the next record to process; null before the first commit.
    pub committed: Option<u64>,
    /// First offset that can be read.
    pub start: u64,
    /// Offset that the next appended record will get.
    pub high_watermark: u64,
    /// Number of offsets that the group has not committed yet. A shared group counts its jobs that are neither finished
    /// nor dead.
    pub lag: u64,
    /// Age of the group's oldest uncommitted record in milliseconds, accurate to ten seconds.
    #[schemars(with = "u64")]
    pub lag_ms: Option<u64>,
    /// The member that holds the lease on the partition; null if there is none.
    pub owner: Option<String>,
    /// Number of times that the next record has been delivered.
    pub attempts: u32,
    /// Time of the last commit, in milliseconds since 1970; null before the first commit.
    pub committed_at_ms: Option<u64>,
}

/// A request to set a group's committed offsets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "GroupReset")]
pub struct ResetRequest {
    /// The new offsets.
    #[serde(deserialize_with = "objects")]
    pub offsets: Vec<NewOffset>,
    /// Whether the new offsets may be lower than the currently committed offsets.
    #[serde(default)]
    pub backwards: bool,
}

/// The offset to commit in one partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(inline)]
pub struct NewOffset {
    /// Name of the stream.
    #[schemars(extend("example" = "orders"))]
    pub stream: String,
    /// Number of the partition.
    #[serde(deserialize_with = "whole")]
    pub partition: u32,
    /// Offset of the next record to process.
    #[serde(deserialize_with = "whole")]
    pub next: u64,
}
