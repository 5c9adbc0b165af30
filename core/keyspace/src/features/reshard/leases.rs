//! The way of leases and locks into other shards.

use std::collections::{BTreeMap, BTreeSet};

use backup::{Kind, Lease, LeaseTime, REVISIONS_SKIPPED, Row, Shard};
use types::lease::{CHOSEN_LEASES_END, EXPIRY_BITS, OLD_EXPIRY_PREFIX};
use types::{LeaseId, Sharding, limits::LOCK_NAME_BYTES_MAX, shard::has_tag};

use super::SectionSorter;
use crate::features::lease::{client_lock_name, stored_lock_name};
use crate::rows::leases::{lock_key, lock_of_key};

/// The leases of all old shards.
#[derive(Debug, Default)]
pub(super) struct LeaseMoves {
    /// Each lease that a client has granted, without guests, and its remaining time.
    pub granted: BTreeMap<u64, (Lease, u64)>,
    /// The time of day, if known, and the remaining time of each lease that stands for an expiry. Its keys get a
    /// deadline instead.
    pub expiries: BTreeMap<u64, (Option<u64>, u64)>,
    /// The number of keys, for each lease and each new shard that has any.
    pub keys: BTreeMap<(u64, u32), u64>,
    /// The keys of the places that [`renamed_place`] adds. They replace leftovers of an earlier move.
    pub renamed: BTreeSet<Vec<u8>>,
    /// No old shard has assigned a higher ID.
    pub floor: u64,
}

impl LeaseMoves {
    /// Adds the head of one of `shards` old shards.
    pub fn add_head(&mut self, head: &Shard, shards: u32) {
        self.floor = self.floor.max(highest_id(head.revision, head.index, head.lease_floor, shards));
    }

    pub fn add(&mut self, Lease { id, ttl_ms, until_ms, owner, .. }: Lease) {
        if stands_for_expiry(LeaseId(id), until_ms) {
            self.expiries.insert(id, (until_ms, ttl_ms));
        } else {
            self.granted.insert(id, (Lease { id, ttl_ms, until_ms: None, guests: 0, owner }, ttl_ms));
        }
    }

    pub fn add_time(&mut self, LeaseTime { id, remaining_ms }: LeaseTime) {
        self.expiries.entry(id).and_modify(|(_, time_ms)| *time_ms = remaining_ms);
        self.granted.entry(id).and_modify(|(_, time_ms)| *time_ms = remaining_ms);
    }

    /// Each lease for the shard of its ID, and as a guest for each other shard with its keys.
    pub fn routed(&self, shards: u32) -> impl Iterator<Item = (u32, Lease)> {
        self.granted.iter().flat_map(move |(&id, &(lease, _))| {
            let home = LeaseId(id).shard(shards);
            let with_keys = self.keys.range((id, 0)..(id, shards)).map(|(&(_, shard), _)| 1_u64 << shard);
            let guests = with_keys.sum::<u64>() & !(1 << home);
            let others = (0..shards).filter(move |shard| guests & (1 << shard) != 0);
            others.map(move |shard| (shard, lease)).chain([(home, Lease { guests, ..lease })])
        })
    }

    pub fn route_times(&self, shards: u32, out: &mut SectionSorter) {
        for (&id, &(_, remaining_ms)) in &self.granted {
            out.push(LeaseId(id).shard(shards), Kind::Times, &LeaseTime { id, remaining_ms });
        }
    }
}

/// An upper bound of the lease IDs of one of `shards` old shards. An ID counts the entries of its shard, from the
/// shard's first revision or from its floor. The margin covers the grants after a backup.
pub(super) fn highest_id(revision: u64, index: u64, floor: u64, shards: u32) -> u64 {
    let ids_of = |entries: u64| entries.saturating_mul(shards.into());
    let first = CHOSEN_LEASES_END.saturating_add(ids_of(revision)).max(floor);
    first.saturating_add(ids_of(index.saturating_add(REVISIONS_SKIPPED)))
}

/// Whether the keys of a lease get a deadline instead.
pub(super) fn stands_for_expiry(id: LeaseId, until_ms: Option<u64>) -> bool {
    until_ms.is_some() || id.0 >> EXPIRY_BITS == OLD_EXPIRY_PREFIX
}

/// The copy of a queued key, if its lock gets another stored name. The copy has the same revisions, and so the same
/// token. The original loses its place but stays, since it may be a client's own key.
pub(super) fn renamed_place(row: &mut Row, from: Sharding, to: Sharding) -> Option<Row> {
    if !row.queued || types::has_bug!(types::Planted::LockNotCopied.is_planted()) {
        return None;
    }
    let (stored, lease) = lock_of_key(&row.key)?;
    if from.shards > 1 && !has_tag(stored) {
        // No client could hold this lock. With one shard, the key would overtake the holder of the lock with its name.
        row.queued = false;
        return None;
    }
    let name = if from.shards > 1 { client_lock_name(stored) } else { stored };
    let key = lock_key(&stored_lock_name(name, to), lease);
    if key == row.key || name.len() > LOCK_NAME_BYTES_MAX {
        return None;
    }
    let copy = Row { key, ..row.clone() };
    row.queued = false;
    Some(copy)
}
