//! Counts, lists and scans of all keys.
//!
//! A script may keep its cursor for a later program, which another leader can run. The cursor is therefore the hash of
//! the next key. The store has no index of these hashes, so each program lists the matching keys once for a scan.

use std::{collections::BTreeSet, ops::Bound};

use bytes::Bytes;
use keyspace::prefix_range;
use types::limits::RESERVED_KEY_PREFIX;
use xxhash_rust::xxh3::xxh3_64;

use super::{
    View,
    keys::{KEY_NS, KeySlot},
};
use crate::{
    Context, Failure,
    collection::{Step, unindexed_step},
    glob,
};

/// Size of a cursor. Lua prints only numbers of up to 14 digits exactly.
const CURSOR_BITS: u32 = 46;
/// Most listings that a program keeps: those of a loop, and of a loop within it.
const LISTINGS_MAX: usize = 2;

/// The keys of an unfinished scan, in the order of their hashes.
pub(super) struct Listing {
    pattern: Vec<u8>,
    keys: Vec<(u64, Bytes)>,
}

impl<'a> View<'a> {
    /// The number of keys in the keyspace. As in Redis, it includes due keys that no command has met.
    pub(crate) fn key_count(&mut self) -> Result<u64, Failure> {
        let Context { rows, group, .. } = self.only_shard()?;
        self.charge_items(self.keys.len() as u64)?;
        let count = |wanted: fn(&&KeySlot) -> bool| self.keys.values().filter(wanted).count() as u64;
        let with_loaded = rows.state(group).keys + count(|slot| slot.now.is_some());
        Ok(with_loaded.saturating_sub(count(|slot| slot.existed())))
    }

    /// The keys of the keyspace that match a pattern, in order.
    pub(crate) fn matching_keys(&mut self, pattern: &[u8]) -> Result<BTreeSet<Bytes>, Failure> {
        let mut found = self.matching_names(pattern)?;
        found.retain(|key| self.exists(key));
        Ok(found)
    }

    /// About `count` matching keys from a cursor on, and the next cursor.
    pub(crate) fn scan_keys(
        &mut self,
        pattern: &[u8],
        cursor: u64,
        count: usize,
    ) -> Result<(BTreeSet<Bytes>, u64), Failure> {
        // A higher number is a cursor of the API. Starting again repeats keys, but misses none.
        let cursor = if cursor >> CURSOR_BITS == 0 { cursor } else { 0 };
        let kept = self.listings.iter().position(|listing| listing.pattern == pattern);
        // Each new scan renews the listing, so a listing is never older than a scan that uses it.
        let listing = match kept.map(|at| self.listings.remove(at)) {
            Some(listing) if cursor > 0 => listing,
            _ => self.list(pattern)?,
        };
        let rest = &listing.keys[listing.keys.partition_point(|(hash, _)| *hash < cursor)..];
        let last =
            rest.get(unindexed_step(count, listing.keys.len()) - 1).map_or(u64::MAX, |(hash, _)| *hash);
        let (step, later) = rest.split_at(rest.partition_point(|(hash, _)| *hash <= last));
        self.charge_items(step.len() as u64)?;
        let found = step.iter().map(|(_, key)| key.clone()).filter(|key| self.exists(key)).collect();
        let Some(&(next, _)) = later.first() else { return Ok((found, 0)) };
        self.listings.insert(0, listing);
        self.listings.truncate(LISTINGS_MAX);
        Ok((found, next))
    }

    fn list(&mut self, pattern: &[u8]) -> Result<Listing, Failure> {
        let mut names = self.matching_names(pattern)?;
        names.retain(|key| self.keys.get(key).is_none_or(|slot| slot.now.is_some()));
        Step::SortMember.charge(self, names.len() as u64)?;
        let mut keys =
            Vec::from_iter(names.into_iter().map(|key| (xxh3_64(&key) >> (u64::BITS - CURSOR_BITS), key)));
        keys.sort_unstable();
        Ok(Listing { pattern: pattern.to_vec(), keys })
    }

    /// The matching keys, including those that are due or that the program has deleted.
    fn matching_names(&mut self, pattern: &[u8]) -> Result<BTreeSet<Bytes>, Failure> {
        let (Context { rows, group, .. }, prefix) = (self.only_shard()?, glob::prefix(pattern));
        let loaded = self.keys.range::<[u8], _>((Bound::Included(prefix), Bound::Unbounded));
        let loaded: Vec<Bytes> =
            loaded.map(|(key, _)| key.clone()).take_while(|key| key.starts_with(prefix)).collect();
        let mut found = BTreeSet::new();
        let mut visit = |key: &[u8]| {
            self.spend(KEY_NS + key.len() as u64);
            let matches = self.matches(pattern, key);
            if matches == Ok(true) {
                found.insert(Bytes::copy_from_slice(key));
            }
            matches.is_ok()
        };
        let (end, reserved) = (prefix_range(prefix).end, RESERVED_KEY_PREFIX.as_slice());
        let end = end.as_deref().map_or(reserved, |end| end.min(reserved));
        if loaded.iter().all(|key| visit(key)) && prefix < end {
            let scanned = rows.scan_meta(group, prefix, Some(end), &mut |key, _| visit(key));
            self.stored(scanned)?;
        }
        self.check()?;
        Ok(found)
    }

    fn only_shard(&self) -> Result<Context<'a>, Failure> {
        self.context.filter(|context| context.sharding.shards == 1).ok_or(Failure::known(
            "ERR quorate: scripts and transactions can list or count keys only in a keyspace with one shard",
        ))
    }
}
