//! Redis' keys in a snapshot for etcd. A key with a deadline gets a lease, and a key with only pages is left out.

use std::collections::BTreeMap;

use etcd::snapshot::Lease;
use keyspace::{Item, lease, program};
use node::backup::ShardView;
use storage::StoreError;
use types::{LeaseId, limits::LEASE_TTL_MS_MAX};

/// The lowest ID of a lease for deadlines.
const LEASES_FROM: u64 = 0x3ed17 << 44;

/// The records of the keys at a snapshot's revision.
pub(super) struct RedisKeys {
    /// `None` if no key has a record, since a checkpoint in use makes the state file grow.
    view: Option<Box<ShardView>>,
    clock_ms: u64,
    /// The leases by their times to live. Keys that expire in the same second share a lease.
    leases: BTreeMap<u64, LeaseId>,
    last_id: LeaseId,
    /// Number of keys that were left out.
    pub left_out: u64,
}

impl RedisKeys {
    pub fn of(view: Option<Box<ShardView>>) -> Result<RedisKeys, StoreError> {
        let none = RedisKeys {
            view: None,
            clock_ms: 0,
            leases: BTreeMap::new(),
            last_id: LeaseId(LEASES_FROM),
            left_out: 0,
        };
        let Some(view) = view else { return Ok(none) };
        let (totals, clock_ms) = (program::totals(&view.rows, view.group)?, view.clock_ms()?);
        let view = (totals.deadlines + totals.collections > 0).then_some(view);
        Ok(RedisKeys { view, clock_ms, ..none })
    }

    /// A key as etcd gets it.
    pub fn convert(&mut self, mut item: Item) -> Result<Option<Item>, StoreError> {
        let Some(view) = &self.view else { return Ok(Some(item)) };
        let record = program::record_beyond_value(&view.rows, view.group, &item.key)?;
        if record.collection.is_some() {
            self.left_out += 1;
            return Ok(None);
        }
        let Some(deadline) = record.deadline else { return Ok(Some(item)) };
        let ttl_s =
            deadline.clock_ms.saturating_sub(self.clock_ms).clamp(1, LEASE_TTL_MS_MAX).div_ceil(1_000);
        while !self.leases.contains_key(&ttl_s) {
            self.last_id.0 += 1;
            if lease::record(&view.rows, view.group, self.last_id)?.is_none() {
                self.leases.insert(ttl_s, self.last_id);
            }
        }
        item.row.lease = self.leases.get(&ttl_s).copied();
        Ok(Some(item))
    }

    /// The leases of the converted keys.
    pub fn into_leases(self) -> impl Iterator<Item = (LeaseId, Lease)> {
        self.leases.into_iter().map(|(ttl_s, id)| (id, Lease { id, ttl_s }))
    }
}
