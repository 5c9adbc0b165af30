//! The timeline of the cluster: elections, silent nodes, degraded replicas, full disks, moves, upgrades and starts.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The events of all nodes that one node reaches. Times are in milliseconds since the Unix epoch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct Timeline {
    /// Number of the node that gathered the events.
    pub observer: u64,
    /// The present time at that node.
    pub now_ms: u64,
    /// The events, oldest first. Each node uses its own clock, so close events of two nodes may be out of order.
    pub events: Vec<TimelineEvent>,
    /// All members, with the gaps in their events.
    pub nodes: Vec<TimelineSource>,
    /// The events for a reader, oldest first: like events of several nodes are one entry, which has the first node.
    #[serde(default)]
    pub summary: Vec<TimelineEvent>,
}

/// An event, or a series of like events in several shards.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct TimelineEvent {
    /// Time of the first occurrence.
    pub at_ms: u64,
    /// Time of the last occurrence, or the end of a pause.
    pub last_ms: u64,
    /// Number of the node that recorded the event.
    pub node: u64,
    /// The kind, such as `elected`, `silent`, `degraded` or `disk_full`. Later releases may add kinds.
    pub kind: String,
    /// Whether the event is a fault, and not a recovery or a planned change.
    pub problem: bool,
    /// Number of the other node that the event is about, or null.
    pub peer: Option<u64>,
    /// Up to four of the affected keyspaces.
    pub keyspaces: Vec<String>,
    /// The affected shards of these keyspaces. The list may be empty, as for the metadata.
    #[serde(default)]
    pub shards: BTreeMap<String, Vec<u32>>,
    /// Whether further keyspaces are affected.
    #[serde(default)]
    pub has_more: bool,
    /// Number of occurrences.
    pub count: u64,
    /// The event as a sentence.
    pub message: String,
}

/// One node as a source of events.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct TimelineSource {
    /// Number of the node.
    pub node: u64,
    /// Whether the node's events are included. A node that is silent, or needs an upgrade, sends none.
    pub answered: bool,
    /// The topics of which the node has dropped events that may lie in the requested period.
    pub dropped: Vec<DroppedEvents>,
    /// The reason why the node's newest events are only in its memory, or null.
    pub save_error: Option<String>,
}

/// The events of one topic that newer events have replaced.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct DroppedEvents {
    /// Name of the topic, such as `elections`.
    pub topic: String,
    /// Number of the events.
    pub count: u64,
    /// Time of the topic's oldest remaining event.
    pub until_ms: u64,
}
