//! The table of a memtable: ordered by key, with an index by hash.
//!
//! One put of a client looks its key up five times. A search in key order follows a pointer for each of some thirty
//! comparisons, and a search among hashes follows none. Keys with equal hashes cost one search in key order, so no
//! choice of keys makes the table slow.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    mem,
    ops::Bound,
    sync::Arc,
};

use types::limits::is_history_key;
use xxhash_rust::xxh3::xxh3_64;

/// Entries of one allocation. A table that grows copies no more than these.
const CHUNK_ENTRIES: usize = 256;

/// Values by key. Entries are never removed, so each keeps its number.
#[derive(Clone, Debug)]
pub(super) struct Table<V> {
    chunks: Vec<Vec<(Arc<[u8]>, V)>>,
    by_key: BTreeMap<Arc<[u8]>, usize>,
    /// The first entry with each hash.
    by_hash: BTreeMap<u32, usize>,
}

/// The hash of a key; `None` for records of the history, which are written once and seldom read.
fn hash(key: &[u8]) -> Option<u32> {
    (!is_history_key(key)).then(|| xxh3_64(key) as u32)
}

impl<V> Default for Table<V> {
    fn default() -> Table<V> {
        Table { chunks: Vec::new(), by_key: BTreeMap::new(), by_hash: BTreeMap::new() }
    }
}

impl<V> Table<V> {
    pub fn len(&self) -> usize {
        self.by_key.len()
    }

    pub fn get(&self, key: &[u8]) -> Option<&V> {
        if let Some(hash) = hash(key) {
            let (first, value) = self.entry(*self.by_hash.get(&hash)?);
            if first == key {
                return Some(value);
            }
        }
        self.by_key.get(key).map(|number| self.entry(*number).1)
    }

    /// Sets the value of a key, and returns the previous value.
    pub fn insert(&mut self, key: &[u8], value: V) -> Option<V> {
        let next = self.len();
        let first = hash(key).map(|hash| *self.by_hash.entry(hash).or_insert(next));
        let number = match first.filter(|first| *first < next && self.entry(*first).0 == key) {
            Some(first) => first,
            None => match self.by_key.entry(key.into()) {
                Entry::Occupied(known) => *known.get(),
                Entry::Vacant(new) => {
                    self.chunks.resize_with(next / CHUNK_ENTRIES + 1, || {
                        Vec::with_capacity(next.min(CHUNK_ENTRIES))
                    });
                    self.chunks[next / CHUNK_ENTRIES].push((new.key().clone(), value));
                    new.insert(next);
                    return None;
                }
            },
        };
        Some(mem::replace(&mut self.chunks[number / CHUNK_ENTRIES][number % CHUNK_ENTRIES].1, value))
    }

    /// The entries from `start` to before `end`, in key order. `start` is not above `end`.
    pub fn range<'a>(
        &'a self,
        start: &[u8],
        end: Option<&[u8]>,
    ) -> impl Iterator<Item = (&'a [u8], &'a V)> + use<'a, V> {
        let bounds = (Bound::Included(start), end.map_or(Bound::Unbounded, Bound::Excluded));
        self.by_key.range::<[u8], _>(bounds).map(|(key, number)| (&**key, self.entry(*number).1))
    }

    /// All entries, the oldest key first.
    pub fn entries(&self) -> impl Iterator<Item = (&[u8], &V)> {
        self.chunks.iter().flatten().map(|(key, value)| (&**key, value))
    }

    fn entry(&self, number: usize) -> (&[u8], &V) {
        let (key, value) = &self.chunks[number / CHUNK_ENTRIES][number % CHUNK_ENTRIES];
        (key, value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_with_equal_hashes_stay_apart() {
        let mut seen = BTreeMap::new();
        let mut keys = (0_u64..).map(u64::to_be_bytes);
        let (one, other) = keys.find_map(|key| Some((seen.insert(hash(&key), key)?, key))).unwrap();
        let mut table = Table::default();
        assert_eq!((table.insert(&other, 1), table.get(&one)), (None, None));
        assert_eq!(
            [table.insert(&one, 2), table.insert(&one, 3), table.insert(&other, 4)],
            [None, Some(2), Some(1)]
        );
        assert_eq!([table.get(&one), table.get(&other)], [Some(&3), Some(&4)]);
        assert!(table.range(&[], None).eq([(&one[..], &3), (&other[..], &4)]));
    }
}
