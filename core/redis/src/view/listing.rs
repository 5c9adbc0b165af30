//! Counts, lists, scans and the removal of all keys.
//!
//! A script may keep its cursor for a later program, which another leader can run. The cursor is therefore the hash of
//! the next key. The store has no index of these hashes, so each program lists the matching keys once for a scan.

use std::{collections::BTreeSet, ops::Bound};

use bytes::Bytes;
use keyspace::prefix_range;
use types::limits::{RESERVED_KEY_PREFIX, RUN_KEY_PREFIX};
use xxhash_rust::xxh3::xxh3_64;

use super::{
    View,
    budget::LOAD_NS,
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
/// Number of neighbouring keys among which `RANDOMKEY` chooses.
const SAMPLE_KEYS: usize = 128;

/// The keys of an unfinished scan, in the order of their hashes.
pub(super) struct Listing {
    pattern: Vec<u8>,
    keys: Vec<(u64, Bytes)>,
}

impl<'a> View<'a> {
    /// The number of keys in the keyspace. As in Redis, it includes due keys that no command has met.
    pub(crate) fn key_count(&mut self) -> Result<u64, Failure> {
        let Context { rows, group, .. } = self.only_shard(b"")?;
        self.charge_items(self.keys.len() as u64)?;
        // The shard's number includes the keys of durable functions.
        let mut hidden = 0_u64;
        let scanned = rows.scan_meta(group, &RUN_KEY_PREFIX, Some(&RESERVED_KEY_PREFIX), &mut |_, _| {
            hidden += 1;
            self.spend(KEY_NS);
            self.check().is_ok()
        });
        self.stored(scanned)?;
        self.check()?;
        let count = |wanted: fn(&&KeySlot) -> bool| self.keys.values().filter(wanted).count() as u64;
        let with_loaded = rows.state(group).keys + count(|slot| slot.now.is_some());
        Ok(with_loaded.saturating_sub(hidden + count(|slot| slot.existed())))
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

    /// Removes all keys of the keyspace.
    pub(crate) fn remove_all(&mut self) -> Result<(), Failure> {
        self.matching_names(b"*")?.iter().try_for_each(|key| {
            self.remove(key);
            self.check()
        })
    }

    /// A key of this shard. Each key can be chosen, but keys with a rare prefix are chosen more often.
    pub(crate) fn random_key(&mut self) -> Result<Option<Bytes>, Failure> {
        self.charge_items(self.keys.len() as u64)?;
        let created = self.keys.iter().filter(|(_, slot)| slot.now.is_some() && !slot.existed());
        let mut sample: Vec<Bytes> = created.map(|(key, _)| key.clone()).collect();
        let prefix = self.random_prefix()?;
        sample.extend(self.stored_keys(&prefix, &prefix, SAMPLE_KEYS)?);
        let mut start = Vec::new();
        loop {
            while !sample.is_empty() {
                let key = sample.swap_remove(self.chance(sample.len()));
                if self.exists(&key) {
                    return Ok(Some(key));
                }
            }
            // All keys of the sample are deleted or due.
            sample = self.stored_keys(b"", &start, SAMPLE_KEYS)?;
            let Some(last) = sample.last() else { return self.only_shard(b"").map(|_| None) };
            start = [&last[..], &[0]].concat();
        }
    }

    /// Extends a prefix by random bytes of stored keys, until it is a key or has few keys. The store has no access by
    /// rank, so a uniform choice would read half of the keys.
    fn random_prefix(&mut self) -> Result<Bytes, Failure> {
        let (mut prefix, mut has_fewer_keys) = (Bytes::new(), true);
        while !has_fewer_keys || self.stored_keys(&prefix, &prefix, SAMPLE_KEYS)?.len() == SAMPLE_KEYS {
            let (mut branches, mut start) = (Vec::new(), prefix.to_vec());
            while let Some(mut branch) = self.stored_keys(&prefix, &start, 1)?.pop() {
                branch.truncate(prefix.len() + 1);
                start = if branch == prefix { [&branch[..], &[0]].concat() } else { end_of(&branch) };
                branches.push(branch);
            }
            let chosen = branches.swap_remove(self.chance(branches.len()));
            if chosen == prefix {
                break;
            }
            (prefix, has_fewer_keys) = (chosen, !branches.is_empty());
        }
        Ok(prefix)
    }

    /// The first keys with a prefix from `start` on, without the program's changes.
    fn stored_keys(&mut self, prefix: &[u8], start: &[u8], count: usize) -> Result<Vec<Bytes>, Failure> {
        let (Context { rows, group, .. }, end, mut found) = (self.shard()?, end_of(prefix), Vec::new());
        if start < end.as_slice() {
            self.stored(rows.scan_meta(group, start, Some(&end), &mut |key, _| {
                found.push(Bytes::copy_from_slice(key));
                found.len() < count
            }))?;
        }
        self.spend(LOAD_NS + found.iter().map(|key| KEY_NS + key.len() as u64).sum::<u64>());
        self.check().map(|()| found)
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
        let prefix = glob::prefix(pattern);
        let Context { rows, group, .. } = self.only_shard(prefix)?;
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
        let end = &end_of(prefix)[..];
        if loaded.iter().all(|key| visit(key)) && prefix < end {
            let scanned = rows.scan_meta(group, prefix, Some(end), &mut |key, _| visit(key));
            self.stored(scanned)?;
        }
        self.check()?;
        Ok(found)
    }

    /// The shard, if no other shard can have keys with this prefix.
    pub(crate) fn only_shard(&self, prefix: &[u8]) -> Result<Context<'a>, Failure> {
        let has_all = |&Context { shard, sharding, .. }: &Context<'_>| {
            sharding.shards == 1 || prefix_range(prefix).tagged_shard(sharding) == Some(shard)
        };
        self.context.filter(has_all).ok_or(Failure::known(
            "ERR quorate: scripts and transactions can list or count keys only in a keyspace with one shard, or by a \
             pattern with the hash tag of their keys",
    ))
    }
}

/// The end of the clients' keys with a prefix. The keys of durable functions follow all of them.
fn end_of(prefix: &[u8]) -> Vec<u8> {
    let end = prefix_range(prefix).end.filter(|end| end.as_slice() < RUN_KEY_PREFIX.as_slice());
    end.unwrap_or_else(|| RUN_KEY_PREFIX.to_vec())
}
