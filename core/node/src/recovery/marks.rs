//! A shard's state at one entry of a survivor's log, as far as the list of [losses](super::losses) needs it.

use std::collections::BTreeMap;

use keyspace::commit::{AttemptId, CommitState, Seats};
use serde::{Deserialize, Serialize};
use storage::{ReadRows, Store, StoreError};
use types::GroupId;
use xxhash_rust::xxh3::xxh3_64;

use super::baseline::Baseline;
use crate::api::cuts::ShardPosition;

/// The number that no partition has, under which a mark has the last ID of the shard's streams.
const LAST_ID: u32 = u32::MAX;

/// The numbers that a shard has reached at one entry, and its unfinished transactions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct LogMark {
    /// The entry.
    pub position: ShardPosition,
    /// The next offset of each partition, by the stream's ID and the partition's number. One stream also has the
    /// partition `LAST_ID`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub ends: BTreeMap<u64, BTreeMap<u32, u64>>,
    /// The partitions of Kafka's open transactions.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub open: Vec<OpenRecords>,
    /// The prepared parts, each with the `key_hash` of a key that its first and its second branch change. A part
    /// that takes several revisions is listed once for each.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub parts: Vec<(AttemptId, [Option<u64>; 2])>,
    /// The parts that follow other parts of their convoy, with the seats of these. From cluster version 13 on.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub following: Vec<(AttemptId, Seats)>,
    /// The decisions of transactions, each with whether it takes the first branch.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub decisions: Vec<(AttemptId, bool)>,
    /// Producer and number of each committed transaction that may lack its markers in other shards.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub committing: Vec<(i64, u64)>,
    /// The state without a history, from cluster version 12 on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub baseline: Option<Baseline>,
}

/// The records of an open transaction in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenRecords {
    /// ID of the stream.
    pub stream: u64,
    /// Number of the partition.
    pub partition: u32,
    /// ID of the producer.
    pub producer: i64,
    /// Offset of the first record.
    pub offset: u64,
    /// Number of the transaction, if another shard decides it.
    pub transaction: Option<u64>,
}

/// The hash that stands for a key, since an inspection has no keys.
pub(super) fn key_hash(key: &[u8]) -> u64 {
    xxh3_64(key)
}

impl LogMark {
    /// The mark of a group's applied rows. With a number of items, it has a baseline of at most that size.
    pub(super) fn of(store: &Store, group: GroupId, items_max: Option<usize>) -> Result<LogMark, StoreError> {
        let (state, commits) = (store.state(group), CommitState::load(store, group)?);
        let hashes = |keys: [Option<Vec<u8>>; 2]| keys.map(|key| key.as_deref().map(key_hash));
        let markers = commits.decisions().filter_map(|decision| decision.markers.as_ref());
        let mut mark = LogMark {
            position: ShardPosition {
                index: state.applied_index,
                term: state.applied_term,
                revision: state.revision,
            },
            parts: commits.changed_keys().map(|(attempt, keys)| (attempt, hashes(keys))).collect(),
            following: commits.following().collect(),
            decisions: commits.decisions().map(|decision| (decision.attempt, decision.succeeded)).collect(),
            committing: markers
                .filter(|markers| markers.commit)
                .map(|it| (it.producer.id, it.transaction))
                .collect(),
            baseline: items_max.map(|items_max| Baseline::of(store, group, items_max)).transpose()?,
            ..LogMark::default()
        };
        for stream::PartitionEnd { stream, partition, end, open } in stream::partition_ends(store, group)? {
            mark.ends.entry(stream).or_default().insert(partition, end);
            let records = |(producer, offset, transaction)| OpenRecords {
                stream,
                partition,
                producer,
                offset,
                transaction,
            };
            mark.open.extend(open.into_iter().map(records));
        }
        if let Some((last_id, stream)) = stream::WrittenStreams::of(store, group)?.last_id()? {
            mark.ends.entry(stream).or_default().insert(LAST_ID, last_id);
        }
        Ok(mark)
    }

    /// The last ID of the shard's streams; `None` without a stream, and in the marks of release 0.6.0.
    pub(super) fn last_id(&self) -> Option<u64> {
        self.ends.values().find_map(|ends| ends.get(&LAST_ID)).copied()
    }
}
