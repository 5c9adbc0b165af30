//! The counts of a replica's data, which the preview of a reshard and its senders report.

use keyspace::{idempotency::Summary, lease, provisional};
use storage::{ReadRows, Store, StoreError};
use types::GroupId;

use crate::degrade::stored_writes;

/// The numbers of a replica's data, for the kinds that an operator can drop, and the size of its notes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShardContents {
    /// The keys.
    pub keys: u64,
    /// The idempotency records.
    pub idempotency_keys: u64,
    /// Those of them whose keys the clients have chosen.
    pub chosen_idempotency_keys: u64,
    /// The leases whose home is this shard.
    pub leases: u64,
    /// The streams.
    pub streams: u64,
    /// The outcomes of provisional writes, and this node's writes without an outcome.
    pub provisional_writes: u64,
    /// The reservations.
    pub reservations: u64,
    /// The memory of the notes for the next pass, in percent of its limit.
    pub notes_percent: u64,
    /// The idempotency records that a new shard on this node has so far; `None` without such a shard.
    pub received: Option<Summary>,
}

impl ShardContents {
    pub(crate) fn of(
        store: &Store,
        group: GroupId,
        new: Option<GroupId>,
    ) -> Result<ShardContents, StoreError> {
        let records = provisional::Records::of(store, group);
        let (totals, mut pending) = (records.totals()?, 0);
        for write in stored_writes(store, group)? {
            pending += u64::from(records.reconciled(write.id.dot.actor)? < write.id.dot.counter);
        }
        let summary = Summary::of(store, group)?;
        Ok(ShardContents {
            keys: store.state(group).keys,
            idempotency_keys: summary.keys(),
            chosen_idempotency_keys: summary.chosen_keys(),
            leases: lease::count(store, group)?,
            streams: stream::passes::stream_count(store, group)?,
            provisional_writes: totals.decisions.min(provisional::OUTCOMES_MAX).max(totals.differences)
                + pending,
            reservations: totals.reservations,
            notes_percent: store.notes_percent(group),
            received: new.map(|new| Summary::of(store, new)).transpose()?,
        })
    }
}
