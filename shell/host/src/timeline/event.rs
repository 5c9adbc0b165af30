//! One entry of the timeline.

use serde::{Deserialize, Serialize};
use types::{
    GroupId, describe_shards,
    limits::SHARDS_MAX,
    phrases::{AFTER_CRASH, EVENT_NODE},
};

const _: () = assert!(SHARDS_MAX <= u64::BITS, "an event has one bit for each shard");

/// Names of the topics. Events replace only older events of their own topic.
pub(super) const TOPICS: [&str; 6] = ["starts", "elections", "silences", "degradations", "disks", "moves"];
/// Most keyspaces that an event names.
const KEYSPACES_MAX: usize = 4;
/// Longest text. Texts are ASCII, and have no input of clients.
const TEXT_BYTES_MAX: usize = 240;
/// Longest pause within a series of like events.
const SERIES_GAP_MS_MAX: u64 = 2_000;
/// Longest series.
const SERIES_MS_MAX: u64 = 60_000;

/// The kind of an event. Its name is stored, and is part of the HTTP API.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    /// The process started.
    Started,
    /// The process stopped in order.
    Stopped,
    /// The cluster's version rose.
    Upgraded,
    /// The timeline's file was damaged.
    HistoryLost,
    /// This node became a leader.
    Elected,
    /// This node began to follow a leader.
    Follows,
    /// This node has known no leader for so long that it refuses requests.
    NoLeader,
    /// A peer fell silent.
    Silent,
    /// A peer's silence ended.
    Heard,
    /// This node's event loop did not run.
    Paused,
    /// A replica began to serve without a majority.
    Degraded,
    /// A replica's degradation ended.
    Restored,
    /// The disk has too little space for some writes.
    DiskFull,
    /// The disk has space for puts again.
    DiskFree,
    /// This node transferred leadership because of its slow log.
    SlowLog,
    /// Stored data is damaged or was repaired, or replicas differ.
    Damaged,
    /// A node joined, left or changed its state.
    Membership,
    /// Replicas moved between nodes.
    Moved,
    /// A snapshot replaced a replica's state.
    Snapshot,
    /// A reshard began or ended.
    Reshard,
}

impl Kind {
    /// The index in [`TOPICS`].
    pub(super) fn topic(self) -> usize {
        use Kind::*;
        match self {
            Started | Stopped | Upgraded | HistoryLost => 0,
            Elected | Follows | NoLeader => 1,
            Silent | Heard | Paused => 2,
            Degraded | Restored => 3,
            DiskFull | DiskFree | SlowLog | Damaged => 4,
            Membership | Moved | Snapshot | Reshard => 5,
        }
    }
}

/// An event, or a series of like events. Times are in milliseconds since the Unix epoch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// Number of the earlier events of its topic.
    pub(super) number: u64,
    /// Time of the first occurrence.
    pub at_ms: u64,
    /// Time of the last occurrence, or the end of a pause.
    pub last_ms: u64,
    /// The kind.
    pub kind: Kind,
    /// The other node that the event is about.
    pub peer: Option<u64>,
    /// Number of occurrences.
    pub count: u64,
    /// The predicate of a sentence whose subject is the recording node. The keyspaces follow it.
    pub(super) text: String,
    /// The first affected keyspaces.
    pub keyspaces: Vec<String>,
    /// Whether further keyspaces are affected.
    pub has_more: bool,
    /// For each of the keyspaces, a bit for each affected shard. Release 0.4.0 records none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) shard_bits: Vec<u64>,
    /// Whether [`Kind::Paused`] stands for a slow link, and [`Kind::Heard`] for its end.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_link: bool,
    /// Whether [`Kind::Reshard`] stands for a reshard's failure.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_failure: bool,
}

impl Event {
    pub(super) fn new(at_ms: u64, kind: Kind, text: impl Into<String>) -> Event {
        let mut text = text.into();
        if text.len() > TEXT_BYTES_MAX {
            text = text.chars().take(TEXT_BYTES_MAX).chain(['…']).collect();
        }
        let keyspaces = Vec::new();
        Event {
            number: 0,
            at_ms,
            last_ms: at_ms,
            kind,
            peer: None,
            count: 1,
            text,
            keyspaces,
            has_more: false,
            shard_bits: Vec::new(),
            is_link: false,
            is_failure: false,
        }
    }

    pub(super) fn in_shard(self, keyspace: &str, group: GroupId) -> Event {
        let shard_bits = vec![group.shard_number().map_or(0, |shard| 1 << shard)];
        Event { keyspaces: vec![keyspace.to_owned()], shard_bits, ..self }
    }

    /// The name of the event's kind in the HTTP API.
    pub fn kind_name(&self) -> String {
        match (self.kind, self.is_link) {
            (Kind::Paused, true) => "slow_link".to_owned(),
            (Kind::Heard, true) => "link_ok".to_owned(),
            (kind, _) => serde_json::json!(kind).as_str().unwrap_or_default().to_owned(),
        }
    }

    /// The named keyspaces with their affected shards.
    pub fn shards(&self) -> impl Iterator<Item = (&str, Vec<u32>)> {
        self.keyspaces.iter().enumerate().map(|(at, name)| {
            let bits = self.shard_bits.get(at).copied().unwrap_or(0);
            (name.as_str(), (0..SHARDS_MAX).filter(|shard| bits & (1 << shard) != 0).collect())
        })
    }

    pub(super) fn about(self, peer: types::NodeId) -> Event {
        Event { peer: Some(peer.0), ..self }
    }

    /// Whether the event is a fault, and not a recovery or a planned change.
    pub fn is_problem(&self) -> bool {
        use Kind::*;
        matches!(
            self.kind,
            HistoryLost | NoLeader | Silent | Paused | Degraded | DiskFull | SlowLog | Damaged
        ) || self.text.ends_with(AFTER_CRASH)
            || self.is_failure
    }

    /// Whether a silence or a slow link begins with this event.
    pub(super) fn begins_state(&self) -> bool {
        self.kind == Kind::Silent || (self.kind == Kind::Paused && self.is_link)
    }

    /// Whether this event ends such a state. A node that has restarted records a lasting state again.
    pub(super) fn ends(&self, state: &Event) -> bool {
        match self.kind {
            Kind::Heard => {
                (self.peer, self.is_link) == (state.peer, state.is_link) && self.number > state.number
            }
            Kind::Started => self.at_ms > state.at_ms,
            _ => false,
        }
    }

    /// The event as a sentence about the node that recorded it.
    pub fn message(&self, node: u64) -> String {
        let mut message = format!("{EVENT_NODE}{node} {}", self.text);
        if !self.keyspaces.is_empty() {
            let names = Vec::from_iter(self.shards().map(|(name, shards)| describe_shards(name, &shards)));
            message += &format!(" {}{}", names.join(", "), if self.has_more { " and others" } else { "" });
        }
        if self.count > self.shards().map(|(_, shards)| shards.len().max(1)).sum::<usize>().max(1) as u64 {
            message += &format!(" ({} times)", self.count);
        }
        message
    }

    /// Counts a new event as part of this series, if it continues the series. Only events of shards and of blocks form
    /// series, since one cause has thousands of them.
    pub(super) fn absorb(&mut self, new: &Event) -> bool {
        let end_ms =
            self.last_ms.saturating_add(SERIES_GAP_MS_MAX).min(self.at_ms.saturating_add(SERIES_MS_MAX));
        let continues = (self.last_ms..=end_ms).contains(&new.at_ms)
            && (self.kind, &self.text) == (new.kind, &new.text)
            && (!new.keyspaces.is_empty() || new.kind == Kind::Damaged);
        if !continues {
            return false;
        }
        (self.last_ms, self.count) = (new.at_ms, self.count.saturating_add(1));
        for (name, bits) in new.keyspaces.iter().zip(&new.shard_bits) {
            if !self.keyspaces.contains(name) && self.keyspaces.len() < KEYSPACES_MAX {
                self.keyspaces.push(name.clone());
            }
            self.shard_bits.resize(self.keyspaces.len(), 0);
            match self.keyspaces.iter().position(|known| known == name) {
                Some(at) => self.shard_bits[at] |= bits,
                None => self.has_more = true,
            }
        }
        true
    }
}
