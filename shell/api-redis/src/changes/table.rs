//! The keys of one keyspace that this node's clients may have cached.
//!
//! A key is registered after its read, with the read's revision. The watch may be behind that revision or ahead of it.
//! An older change then invalidates nothing, and a newer change that has already passed invalidates the key at once.
//!
//! Invariant: a registration leaves the table only with an invalidation.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::{Bound, RangeBounds},
    sync::{Arc, Weak},
};

use bytes::Bytes;
use types::Sharding;
use xxhash_rust::xxh3::xxh3_64;

use super::inbox::{Cause, Inbox, KEY_OVERHEAD_BYTES};

/// Size of a keyspace's registrations at one node. Beyond it, arbitrary keys are invalidated.
const TRACKED_BYTES_MAX: usize = 128 * 1024 * 1024;
/// Number of hash buckets in which a shard remembers its last changes. A collision causes a needless invalidation.
const BUCKETS: usize = 1_024;

/// A shard, a key's hash, the key, and a client. The hash makes the neighbour of a key an arbitrary key.
type Slot = (u32, u64, Bytes, u64);

#[derive(Debug)]
struct Registration {
    inbox: Weak<Inbox>,
    /// The oldest revision at which the client has read the key.
    revision: u64,
}

#[derive(Debug)]
struct WatchedShard {
    /// The last revision whose changes were delivered.
    position: u64,
    /// For each bucket, a revision after which none of its keys has changed, up to the position.
    last_changes: Vec<u64>,
}

/// The sizes of a node's tables, for `INFO`.
#[derive(Debug, Default)]
pub(crate) struct TrackingCounts {
    pub(crate) items: usize,
    pub(crate) prefixes: BTreeSet<Bytes>,
}

#[derive(Debug)]
pub(super) struct TrackingTable {
    keyspace: Arc<str>,
    /// Number of resets. Revisions from different epochs cannot be compared.
    epoch: u64,
    sharding: Option<Sharding>,
    shards: BTreeMap<u32, WatchedShard>,
    registrations: BTreeMap<Slot, Registration>,
    bytes: usize,
    /// The clients of `BCAST`, by prefix and number.
    prefixes: BTreeMap<Bytes, BTreeMap<u64, Arc<Inbox>>>,
}

fn slots_of(shard: u32) -> impl RangeBounds<Slot> {
    (shard, 0, Bytes::new(), 0)..(shard + 1, 0, Bytes::new(), 0)
}

impl TrackingTable {
    pub(super) fn new(keyspace: Arc<str>) -> TrackingTable {
        let (shards, registrations, prefixes) = Default::default();
        TrackingTable { keyspace, epoch: 0, sharding: None, shards, registrations, bytes: 0, prefixes }
    }

    /// The epoch and its shards, if the keyspace is watched.
    pub(super) fn layout(&self) -> Option<(u64, Sharding)> {
        Some((self.epoch, self.sharding?))
    }

    pub(super) fn position(&self, shard: u32) -> Option<u64> {
        Some(self.shards.get(&shard)?.position)
    }

    pub(super) fn is_cached(&self, shard: u32) -> bool {
        !self.prefixes.is_empty() || self.registrations.range(slots_of(shard)).next().is_some()
    }

    pub(super) fn add_to(&self, counts: &mut TrackingCounts) {
        counts.items += self.registrations.len();
        counts.prefixes.extend(self.prefixes.keys().cloned());
    }

    /// Invalidates all keys, and begins an epoch without watches.
    pub(super) fn reset(&mut self, sharding: Option<Sharding>) {
        (0..self.sharding.map_or(0, |old| old.shards)).for_each(|shard| self.distrust(shard));
        assert_eq!(self.bytes, 0, "only watched shards have registrations");
        self.shards.clear();
        (self.epoch, self.sharding) = (self.epoch + 1, sharding);
    }

    /// Notes that a shard is watched after a revision, and returns whether all shards are watched.
    pub(super) fn begin(&mut self, shard: u32, position: u64, is_new: bool) -> bool {
        if !is_new {
            self.distrust(shard);
        }
        self.shards.insert(shard, WatchedShard { position, last_changes: vec![position; BUCKETS] });
        self.sharding.is_some_and(|sharding| sharding.shards as usize == self.shards.len())
    }

    /// Invalidates the keys of a shard whose changes may be missing.
    pub(super) fn distrust(&mut self, shard: u32) {
        self.invalidate(slots_of(shard), None);
        self.prefixes.values().flat_map(BTreeMap::values).for_each(|inbox| inbox.invalidate_all());
    }

    pub(super) fn end_registrations(&mut self) {
        self.invalidate(.., None);
    }

    /// Delivers the changes of a shard's next revision.
    pub(super) fn advance<'a>(&mut self, shard: u32, revision: u64, keys: impl Iterator<Item = &'a Bytes>) {
        let Some(mut watched) = self.shards.remove(&shard) else { return };
        let cause = Cause { keyspace: self.keyspace.clone(), shard, revision };
        for key in keys {
            let hash = xxh3_64(key);
            watched.last_changes[hash as usize % BUCKETS] = revision;
            self.invalidate(
                (shard, hash, key.clone(), 0)..=(shard, hash, key.clone(), u64::MAX),
                Some(&cause),
            );
            for (_, clients) in self.prefixes.iter().filter(|(prefix, _)| key.starts_with(prefix)) {
                clients.values().for_each(|inbox| inbox.invalidate(key, Some(&cause)));
            }
        }
        watched.position = watched.position.max(revision);
        self.shards.insert(shard, watched);
    }

    /// Whether any change of a key after this read is still to be delivered.
    pub(super) fn will_report(&self, key: &[u8], read: &Cause) -> bool {
        self.shards.get(&read.shard).is_some_and(|watched| {
            watched.last_changes[xxh3_64(key) as usize % BUCKETS] <= read.revision
                || access::has_bug!(TrackingMissesOvertakenRead)
        })
    }

    /// Registers a key for which [`TrackingTable::will_report`] holds.
    pub(super) fn register(&mut self, inbox: &Arc<Inbox>, key: &[u8], read: &Cause) {
        let slot = (read.shard, xxh3_64(key), Bytes::copy_from_slice(key), inbox.client);
        let earlier = self.registrations.get(&slot);
        self.bytes += if earlier.is_none() { key.len() + KEY_OVERHEAD_BYTES } else { 0 };
        let revision = earlier.map_or(read.revision, |earlier| earlier.revision.min(read.revision));
        self.registrations.insert(slot.clone(), Registration { inbox: Arc::downgrade(inbox), revision });
        while self.bytes > TRACKED_BYTES_MAX {
            let later = self.registrations.range((Bound::Excluded(&slot), Bound::Unbounded));
            let Some(next) = later.chain(&self.registrations).next().map(|(next, _)| next.clone()) else {
                break;
            };
            self.invalidate(next.clone()..=next, None);
        }
    }

    pub(super) fn add_prefix(&mut self, prefix: &Bytes, inbox: &Arc<Inbox>) {
        self.prefixes.entry(prefix.clone()).or_default().insert(inbox.client, inbox.clone());
    }

    pub(super) fn remove_prefix(&mut self, prefix: &Bytes, inbox: &Arc<Inbox>) {
        let Some(clients) = self.prefixes.get_mut(prefix) else { return };
        // The connection may have turned tracking on again.
        if clients.get(&inbox.client).is_some_and(|known| Arc::ptr_eq(known, inbox)) {
            clients.remove(&inbox.client);
        }
        if clients.is_empty() {
            self.prefixes.remove(prefix);
        }
    }

    /// Ends the registrations from before a cause, or all registrations in the range.
    fn invalidate(&mut self, slots: impl RangeBounds<Slot>, cause: Option<&Cause>) {
        let is_outdated =
            |_: &Slot, one: &mut Registration| cause.is_none_or(|cause| one.revision < cause.revision);
        for ((_, _, key, _), registration) in self.registrations.extract_if(slots, is_outdated) {
            self.bytes -= key.len() + KEY_OVERHEAD_BYTES;
            if let Some(inbox) = registration.inbox.upgrade() {
                inbox.invalidate(&key, cause);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn watched() -> (TrackingTable, Arc<Inbox>) {
        let mut table = TrackingTable::new("k".into());
        table.reset(Some(Sharding::ONE));
        table.begin(0, 10, false);
        (table, Inbox::new(1))
    }

    fn at(revision: u64) -> Cause {
        Cause { keyspace: "k".into(), shard: 0, revision }
    }

    #[test]
    fn only_changes_after_a_read_count_whichever_arrives_first() {
        let ((mut table, inbox), key) = (watched(), Bytes::from("a"));
        assert!(!table.will_report(&key, &at(9)));
        table.register(&inbox, &key, &at(11));
        table.advance(0, 11, [&key].into_iter());
        assert!(inbox.is_empty());
        table.advance(0, 12, [&key].into_iter());
        assert!(!table.will_report(&key, &at(11)) && table.will_report(&key, &at(12)));
        assert_eq!(inbox.take().keys, [(key, Some(at(12)))]);
    }

    #[test]
    fn no_limit_drops_a_key_in_silence() {
        let ((mut table, inbox), mut key) = (watched(), [0; 4_096]);
        let (count, mut invalidated) = (TRACKED_BYTES_MAX / key.len(), 0);
        for number in 0..count {
            key[..8].copy_from_slice(&(number as u64).to_le_bytes());
            table.register(&inbox, &key, &at(10));
            invalidated += inbox.take().keys.len();
        }
        assert!(invalidated > 0 && table.bytes <= TRACKED_BYTES_MAX);
        assert_eq!(invalidated + table.registrations.len(), count);
        table.reset(None);
        assert!(inbox.take().is_total);
    }
}
