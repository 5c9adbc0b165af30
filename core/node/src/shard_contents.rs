//! The counts of a replica's data, which the preview of a reshard and its senders report.

use keyspace::{idempotency::Summary, lease, provisional};
use storage::{ReadRows, Store, StoreError};
use types::GroupId;

use crate::{api::catalog::ShardContents, degrade::stored_writes};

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
