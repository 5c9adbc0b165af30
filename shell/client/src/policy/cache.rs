//! Cached results. Fresh ones are returned directly. Older ones are returned while a new one is fetched
//! (stale-while-revalidate), or if the fetch fails (stale-if-error, both of RFC 5861). Each result has its age.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

/// Maximum ages of cached results for each use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct CacheSettings {
    /// Age up to which a result is returned without a request.
    pub fresh: Duration,
    /// Age up to which a result is returned while a newer one is fetched.
    pub while_revalidating: Duration,
    /// Age up to which a result is returned if no newer one is available.
    pub if_error: Duration,
    /// Maximum number of results; beyond it the oldest is removed.
    pub entries_max: usize,
}

impl Default for CacheSettings {
    fn default() -> CacheSettings {
        CacheSettings {
            fresh: Duration::ZERO,
            while_revalidating: Duration::ZERO,
            if_error: Duration::from_secs(60),
            entries_max: 10_000,
        }
    }
}

/// Content of the cache for a key. Ages are upper bounds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Found<V> {
    /// A fresh result.
    Fresh(V, Duration),
    /// A usable result, for which a newer one should be fetched.
    Aging(V, Duration),
    /// No result that may be returned before a request was tried.
    Missing,
}

/// A cache of results by key.
#[derive(Clone, Debug)]
pub struct Cache<K, V> {
    settings: CacheSettings,
    entries: BTreeMap<K, (Duration, V)>,
    by_age: BTreeSet<(Duration, K)>,
}

impl<K: Ord + Clone, V: Clone> Cache<K, V> {
    /// An empty cache.
    pub fn new(settings: CacheSettings) -> Cache<K, V> {
        Cache { settings, entries: BTreeMap::new(), by_age: BTreeSet::new() }
    }

    /// The settings of the cache.
    pub fn settings(&self) -> &CacheSettings {
        &self.settings
    }

    /// Stores a result that was valid at `as_of`, unless there is a newer one.
    pub fn put(&mut self, as_of: Duration, key: K, value: V) {
        if let Some((before, _)) = self.entries.get(&key) {
            if *before > as_of {
                return;
            }
            self.by_age.remove(&(*before, key.clone()));
        }
        self.by_age.insert((as_of, key.clone()));
        self.entries.insert(key, (as_of, value));
        if self.entries.len() > self.settings.entries_max {
            let (_, oldest) = self.by_age.pop_first().expect("as many as there are entries");
            self.entries.remove(&oldest);
        }
    }

    /// The cached result, before any request.
    pub fn get(&self, now: Duration, key: &K) -> Found<V> {
        let Some((as_of, value)) = self.entries.get(key) else { return Found::Missing };
        let age = now.saturating_sub(*as_of);
        if age < self.settings.fresh {
            Found::Fresh(value.clone(), age)
        } else if age < self.settings.while_revalidating {
            Found::Aging(value.clone(), age)
        } else {
            Found::Missing
        }
    }

    /// The cached result after a request failed.
    pub fn get_after_error(&self, now: Duration, key: &K) -> Option<(V, Duration)> {
        let (as_of, value) = self.entries.get(key)?;
        let age = now.saturating_sub(*as_of);
        (age < self.settings.if_error).then(|| (value.clone(), age))
    }

    /// Number of cached results.
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Whether the cache is empty.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }
}
