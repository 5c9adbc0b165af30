//! Results that a watch keeps fresh, and their maximum age. A silent watch does not prove that nothing changed: its
//! node may be partitioned. So an occasional strong read returns the keyspace's current revision. Once the watch
//! has reached that revision, all cached results are as fresh as the read.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

/// Limits of a cache that a watch keeps fresh.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct WatchedSettings {
    /// Maximum age of a result, unless it is marked as degraded. One strong read in half of this time keeps all
    /// cached keys fresh. While other keys of the keyspace change constantly, a watch gets its progress only once a
    /// second, so values below 2 s cause more reads.
    pub age_max: Duration,
    /// Maximum age of a degraded result, which is returned if the cluster does not respond.
    pub if_error: Duration,
    /// Maximum number of keys; beyond it the least recently used one is removed.
    pub entries_max: usize,
    /// Maximum size of keys and values in bytes; beyond it the least recently used one is removed.
    pub bytes_max: usize,
}

impl Default for WatchedSettings {
    fn default() -> WatchedSettings {
        WatchedSettings {
            age_max: Duration::from_secs(5),
            if_error: Duration::from_secs(60),
            entries_max: 10_000,
            bytes_max: 64 * 1024 * 1024,
        }
    }
}

/// Maximum number of strong reads that the watch has not caught up with. Further ones would prove nothing new.
const PROOFS_MAX: usize = 64;

/// A strong read: everything that was committed when it began is included in this revision.
#[derive(Clone, Copy, Debug)]
struct Proof {
    began: Duration,
    revision: u64,
}

/// A requested key.
#[derive(Clone, Debug)]
struct Slot<V> {
    /// Revision after which the watch delivers all changes of this key.
    since: u64,
    /// With several shards: the time from which it does.
    tracked_at: Duration,
    /// `None` until the value is known.
    known: Option<CachedValue<V>>,
    bytes: usize,
    used: u64,
}

#[derive(Clone, Debug)]
struct CachedValue<V> {
    value: V,
    /// Revision at which the value was valid.
    revision: u64,
    /// Start of the read that returned it; `None` if it came from the watch.
    began: Option<Duration>,
}

/// State of the cache and its watch.
#[derive(Clone, Debug)]
pub struct Watched<V> {
    settings: WatchedSettings,
    /// Revision up to which the watch has delivered all changes.
    delivered: u64,
    /// Strong reads above that revision, the oldest first.
    proofs: VecDeque<Proof>,
    /// Time up to which all commits are included in the delivered changes.
    proven: Option<Duration>,
    slots: BTreeMap<Vec<u8>, Slot<V>>,
    by_use: BTreeMap<u64, Vec<u8>>,
    uses: u64,
    bytes: usize,
}

impl<V: Clone> Watched<V> {
    /// An empty cache, whose watch begins after this revision.
    pub fn new(settings: WatchedSettings, delivered: u64) -> Watched<V> {
        Watched {
            settings,
            delivered,
            proofs: VecDeque::new(),
            proven: None,
            slots: BTreeMap::new(),
            by_use: BTreeMap::new(),
            uses: 0,
            bytes: 0,
        }
    }

    /// The settings of the cache.
    pub fn settings(&self) -> &WatchedSettings {
        &self.settings
    }

    /// The value of a key, with its maximum age.
    pub fn get(&mut self, now: Duration, key: &[u8]) -> Option<(V, Duration)> {
        let slot = self.slots.get_mut(key)?;
        self.by_use.remove(&slot.used);
        (self.uses, slot.used) = (self.uses + 1, self.uses);
        self.by_use.insert(slot.used, key.to_vec());
        let known = slot.known.as_ref()?;
        let as_of = known.began.max(self.proven)?;
        Some((known.value.clone(), now.saturating_sub(as_of)))
    }

    /// Records the start of a strong read of the key. From now on changes from the watch apply to it too.
    pub fn on_read(&mut self, key: &[u8]) {
        self.track(Duration::ZERO, key);
    }

    /// Like [`on_read`](Self::on_read), with the time that [`store`](Self::store) compares.
    pub(crate) fn track(&mut self, tracked_at: Duration, key: &[u8]) {
        if !self.slots.contains_key(key) {
            let slot =
                Slot { since: self.delivered, tracked_at, known: None, bytes: key.len(), used: self.uses };
            self.bytes += slot.bytes;
            self.by_use.insert(slot.used, key.to_vec());
            self.slots.insert(key.to_vec(), slot);
            self.uses += 1;
            self.shrink();
        }
    }

    /// Records the result of the read that began at `began`: the value at this revision, with its size in bytes.
    pub fn on_answer(&mut self, began: Duration, key: &[u8], revision: u64, value: V, bytes: usize) {
        self.store(began, key, revision, value, bytes);
        self.proofs.push_back(Proof { began, revision });
        self.prove();
        if self.proofs.len() > PROOFS_MAX {
            self.proofs.pop_back();
        }
    }

    /// Like [`on_answer`](Self::on_answer), but the revision proves nothing about other keys, whose shards may differ.
    pub(crate) fn store(&mut self, began: Duration, key: &[u8], revision: u64, value: V, bytes: usize) {
        if let Some(slot) = self.slots.get_mut(key) {
            // The result is stored only if it is at least as new as the start of tracking and as the cached value. An
            // older result may miss a change that the watch delivered before it tracked this key.
            let is_newest = slot.known.as_ref().is_none_or(|known| revision >= known.revision);
            if revision >= slot.since && began >= slot.tracked_at && is_newest {
                slot.known = Some(CachedValue { value, revision, began: Some(began) });
                self.resize(key, bytes);
            }
        }
    }

    /// Records that the watch of several shards has delivered every write from before this time.
    pub(crate) fn on_proven(&mut self, as_of: Option<Duration>) {
        self.proven = self.proven.max(as_of);
    }

    /// Records a change from the watch: the key has this value from this revision on. After all changes of a
    /// revision, call [`on_told`](Self::on_told).
    pub fn on_change(&mut self, key: &[u8], revision: u64, value: V, bytes: usize) {
        let Some(slot) = self.slots.get_mut(key) else { return };
        if slot.known.as_ref().is_none_or(|known| revision > known.revision) {
            slot.known = Some(CachedValue { value, revision, began: None });
            self.resize(key, bytes);
        }
    }

    /// Records that the watch has delivered all changes up to this revision.
    pub fn on_told(&mut self, revision: u64) {
        self.delivered = self.delivered.max(revision);
        self.prove();
    }

    /// Time for which the watch has not caught up with a read. A short lag is normal; a long one means that its
    /// node is behind.
    pub fn lag(&self, now: Duration) -> Duration {
        self.proofs.front().map_or(Duration::ZERO, |proof| now.saturating_sub(proof.began))
    }

    /// Drops the reads that the watch did not catch up with, because it continues at another node.
    pub fn on_left(&mut self) {
        self.proofs.clear();
    }

    /// Number of cached keys.
    pub fn len(&self) -> usize {
        self.slots.len()
    }

    /// Whether the cache is empty.
    pub fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    /// Size of the cached keys and values in bytes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    fn prove(&mut self) {
        let delivered = self.delivered;
        self.proofs.retain(|proof| {
            if proof.revision <= delivered {
                self.proven = self.proven.max(Some(proof.began));
            }
            proof.revision > delivered
        });
    }

    fn resize(&mut self, key: &[u8], bytes: usize) {
        let slot = self.slots.get_mut(key).expect("it has just been changed");
        self.bytes = self.bytes - slot.bytes + key.len() + bytes;
        slot.bytes = key.len() + bytes;
        self.shrink();
    }

    fn shrink(&mut self) {
        while self.slots.len() > self.settings.entries_max || self.bytes > self.settings.bytes_max {
            let (_, key) = self.by_use.pop_first().expect("each key has its last use");
            let slot = self.slots.remove(&key).expect("it is kept");
            self.bytes -= slot.bytes;
        }
    }
}
