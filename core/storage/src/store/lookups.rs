//! The recent lookups in one view, including those that found nothing.
//!
//! An entry checks all its keys before it writes the first, and a leader has read them twice before. A view never
//! changes, so no result becomes outdated.

use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};

use types::{GroupId, limits::is_history_key};
use xxhash_rust::xxh3::xxh3_64;

use super::{key::Key, memtable::StoredRow, runs::FileValue};
use crate::StoreError;

/// Number of results. It is several times the number of keys that busy clients have under way.
const SLOTS: usize = 4_096;
/// Most bytes of a result's key and value. The longest inline value fits, and all results take at most 18 MiB.
const RESULT_BYTES_MAX: usize = 4_352;

/// A row of a checkpoint.
pub(super) struct FoundRow {
    pub row: StoredRow,
    /// The position of an inline value that a version should refer to, instead of copying it.
    pub origin: Option<FileValue>,
}

/// Each key has one slot, so colliding keys only repeat their searches. The views of jobs never need slots.
#[derive(Default)]
pub(super) struct LookupCache(OnceLock<Vec<Slot>>);

type Slot = Mutex<Option<Box<Lookup>>>;

struct Lookup {
    group: GroupId,
    key: Key,
    row: Option<FoundRow>,
}

impl LookupCache {
    fn slot(&self, group: GroupId, key: &[u8]) -> MutexGuard<'_, Option<Box<Lookup>>> {
        self.0.get_or_init(|| (0..SLOTS).map(|_| Slot::default()).collect())
            [xxh3_64(key).wrapping_add(group.0) as usize % SLOTS]
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// Passes the result of a recent lookup to `take`, if there is one.
    pub fn peek<T>(
        &self,
        group: GroupId,
        key: &[u8],
        take: impl FnOnce(Option<&FoundRow>) -> T,
    ) -> Option<T> {
        self.slot(group, key)
            .as_ref()
            .filter(|known| known.is_of(group, key))
            .map(|known| take(known.row.as_ref()))
    }

    /// Passes a key's row to `take`. No lock is held during `search`, which may wait for the disk.
    pub fn find<T>(
        &self,
        group: GroupId,
        key: &[u8],
        search: impl FnOnce() -> Result<Option<FoundRow>, StoreError>,
        take: impl FnOnce(&FoundRow) -> T,
    ) -> Result<Option<T>, StoreError> {
        // Rows of the history are read once each, in great numbers.
        if is_history_key(key) {
            return Ok(search()?.as_ref().map(take));
        }
        if let Some(known) = self.slot(group, key).as_ref().filter(|known| known.is_of(group, key)) {
            return Ok(known.row.as_ref().map(take));
        }
        let row = search()?;
        let taken = row.as_ref().map(take);
        if key.len() + row.as_ref().map_or(0, |found| found.row.value.held().len()) <= RESULT_BYTES_MAX {
            *self.slot(group, key) = Some(Box::new(Lookup { group, key: key.into(), row }));
        }
        Ok(taken)
    }
}

impl Lookup {
    fn is_of(&self, group: GroupId, key: &[u8]) -> bool {
        self.group == group && *self.key == *key
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_searched_once_in_each_group() {
        let cache = LookupCache::default();
        let is_searched = |group: usize, key: &[u8]| {
            let mut is_searched = false;
            let search = || {
                is_searched = true;
                Ok(None)
            };
            cache.find(GroupId(group as u64), key, search, |_| ()).unwrap();
            is_searched
        };
        let searches =
            |keys: std::ops::Range<u32>| keys.filter(|key| is_searched(1, &key.to_be_bytes())).count();
        assert_eq!(searches(100..50_100), 50_000, "keys of one slot stay apart");
        assert_eq!(searches(0..100), 100);
        assert!(searches(0..100) <= 10);
        assert_eq!([1, 1, 1 + SLOTS].map(|group| is_searched(group, b"k")), [true, false, true]);
        assert_eq!([1, 1].map(|group| is_searched(group, &[0; RESULT_BYTES_MAX + 1])), [true, true]);
    }
}
