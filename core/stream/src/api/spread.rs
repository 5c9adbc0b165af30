//! Streams whose partitions are spread over the shards of their keyspace.
//!
//! Shard 0 has the list of streams, the producers' IDs, the groups and the transactions. Every other shard has a copy
//! of each spread stream's contract, and the logs of its own partitions.

use serde::{Deserialize, Serialize};

use super::{Bounds, Change, Cleanup, Contract, Delivery, NewRecord, Partition, Query, Stream};
use crate::batch;

/// The hint that says whether a stream is spread: `true` or `false`. It has no effect in a keyspace with one shard.
pub const SPREAD: &str = "quorate.spread";

/// The shard of a spread stream's partition.
pub fn shard_of(id: u64, partition: u32, shards: u32) -> u32 {
    (id.wrapping_add(partition.into()) % u64::from(shards)) as u32
}

impl Contract {
    /// The value of the hint [`SPREAD`].
    pub fn spread(&self) -> Option<bool> {
        self.hint(SPREAD)
    }

    pub fn set_spread(&mut self, is_spread: bool) {
        self.hints.insert(SPREAD.to_owned(), is_spread.to_string());
    }

    /// A setting that needs the records and the groups in the same shard below cluster version 10.
    pub(crate) fn setting_of_one_shard(&self) -> Option<&'static str> {
        let settings = [
            ("delivery = exactly_once", self.delivery == Delivery::ExactlyOnce),
            ("cleanup = consumed", self.cleanup.contains(&Cleanup::Consumed)),
            ("dead_letter", self.dead_letter.is_some()),
        ];
        settings.into_iter().find_map(|(name, is_used)| is_used.then_some(name))
    }
}

impl Stream {
    /// Whether the stream is spread, given the number of its keyspace's shards.
    pub fn is_spread(&self, shards: u32) -> bool {
        shards > 1 && self.contract.spread() == Some(true)
    }

    /// The shard that has a partition's records.
    pub fn shard_of(&self, partition: u32, shards: u32) -> u32 {
        self.route(shards).shard_of(partition, shards)
    }

    pub fn route(&self, shards: u32) -> Route {
        Route { id: self.id, partitions: self.contract.partitions, is_spread: self.is_spread(shards) }
    }
}

impl NewRecord {
    /// The partition that the record names, or that its key selects.
    pub fn partition_among(&self, partitions: u32) -> Option<u32> {
        self.partition.or_else(|| Some(batch::partition_of(self.key.as_ref()?, partitions)))
    }
}

impl Change {
    /// The partition whose shard applies the change. For a `Produce`, it is that of the first batch.
    pub fn partition(&self) -> Option<&Partition> {
        match self {
            Change::Produce { batches, .. } => batches.first().map(|(at, _)| at),
            Change::Trim { at, .. }
            | Change::BeginRewrite { at }
            | Change::Rewrite { at, .. }
            | Change::EndRewrite { at, .. } => Some(at),
            Change::Reclaim { of, .. } => Some(&of.at),
            _ => None,
        }
    }

    /// Whether a shard other than shard 0 can apply the change.
    pub(crate) fn suits_every_shard(&self) -> bool {
        self.partition().is_some()
            || matches!(
                self,
                Change::Tick
                    | Change::Expire
                    | Change::Restore { .. }
                    | Change::AppendRouted { .. }
                    | Change::Copy { .. }
                    | Change::Recall { .. }
                    | Change::Admit(_)
                    | Change::Mark(_)
            )
    }
}

impl Query {
    /// The partition whose shard answers the query.
    pub fn partition(&self) -> Option<&Partition> {
        match self {
            Query::Seek { at, .. }
            | Query::EpochEnd { at, .. }
            | Query::Segments { at, .. }
            | Query::SegmentAge { at, .. }
            | Query::EndsInGap { at, .. }
            | Query::Unread { at, .. }
            | Query::Bounds { at } => Some(at),
            Query::Retained { of, .. } => Some(&of.at),
            _ => None,
        }
    }
}

/// The facts from which a node finds the shards of a stream's records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Route {
    pub id: u64,
    pub partitions: u32,
    pub is_spread: bool,
}

impl Route {
    /// The shard that has a partition's records.
    pub fn shard_of(&self, partition: u32, shards: u32) -> u32 {
        if self.is_spread { shard_of(self.id, partition, shards) } else { 0 }
    }
}

/// The way in which appends under a name have found their shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum EarlierRoute {
    Shard(u32),
    /// The shard of partition 0, and the number of partitions.
    Spread(u32, u32),
}

/// The knowledge of shard 0 about a stream's name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NameState {
    /// `None` unless a stream has the name.
    pub route: Option<Route>,
    /// The routes before added partitions and of deleted streams. Their shards may remember a repeated append.
    pub earlier: Vec<EarlierRoute>,
    /// Time for which no shard has accepted an earlier route, at least, in milliseconds.
    pub settled_ms: u64,
    /// Whether all shards have the last creation, change or deletion under the name.
    pub is_copied: bool,
}

/// A partition as seen from an offset. The fields are those of [`GroupOffset`](super::GroupOffset).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Backlog {
    pub bounds: Bounds,
    pub lag: u64,
    pub oldest_ms: Option<u64>,
}

/// A spread stream on its way from shard 0 to another shard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StreamCopy {
    pub stream: Stream,
    /// Producers with lower IDs may have written to a deleted stream of the same name.
    pub continues_below: i64,
    /// Whether all shards have had this version. A shard that lacks it has then lost it.
    pub is_confirmed: bool,
}

/// The copies that a shard has.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Copies {
    /// Version of shard 0's list in the last `Copy`.
    pub version: u64,
    /// The ID of each stream with the version of its contract, which is 0 from a restore until the next `Copy`.
    pub streams: Vec<(u64, u64)>,
    pub starts: Vec<((u64, u32), LogStart)>,
}

/// The start of a partition, by which shard 0 decides whether an idle group's offset still matters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogStart {
    pub offset: u64,
    pub has_records: bool,
}
