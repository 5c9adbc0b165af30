//! The recent lookups in one view, including those that found nothing.
//!
//! An entry checks all its keys before it writes the first, and a leader has read them twice before. A view never
//! changes, so no result becomes outdated.

use std::sync::{Mutex, PoisonError};

use types::{GroupId, limits::is_history_key};
use xxhash_rust::xxh3::xxh3_64;

use super::{format::Head, key::Key};
use crate::StoreError;

/// Number of results. It is several times the number of keys that busy clients have under way.
const SLOTS: usize = 4_096;
/// Most bytes of a result's key and value. A full page of a collection fits, and all results take at most 10 MiB.
const RESULT_BYTES_MAX: usize = 2_304;

/// The head of a row and its inline value, if the row exists.
pub(super) type FoundRow = Option<(Head, Vec<u8>)>;

/// Each key has one slot, so colliding keys only repeat their searches.
pub(super) struct LookupCache(Vec<Mutex<Option<Box<Lookup>>>>);

struct Lookup {
    group: GroupId,
    key: Key,
    row: FoundRow,
}

impl LookupCache {
    pub fn new() -> LookupCache {
        LookupCache((0..SLOTS).map(|_| Mutex::new(None)).collect())
    }

    /// Passes a key's row to `take`. No lock is held during `search`, which may wait for the disk.
    pub fn find<T>(
        &self,
        group: GroupId,
        key: &[u8],
        search: impl FnOnce() -> Result<FoundRow, StoreError>,
        take: impl FnOnce(Head, &[u8]) -> T,
    ) -> Result<Option<T>, StoreError> {
        let slot = &self.0[xxh3_64(key).wrapping_add(group.0) as usize % SLOTS];
        let lock = || slot.lock().unwrap_or_else(PoisonError::into_inner);
        let take = |row: &FoundRow| row.as_ref().map(|(head, inline)| take(*head, inline));
        if let Some(known) = lock().as_ref().filter(|known| known.group == group && *known.key == *key) {
            return Ok(take(&known.row));
        }
        let row = search()?;
        let (taken, bytes) = (take(&row), key.len() + row.as_ref().map_or(0, |(_, inline)| inline.len()));
        // Rows of the history are read once each, in great numbers.
        if bytes <= RESULT_BYTES_MAX && !is_history_key(key) {
            *lock() = Some(Box::new(Lookup { group, key: key.into(), row }));
        }
        Ok(taken)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_searched_once_in_each_group() {
        let cache = LookupCache::new();
        let is_searched = |group: usize, key: &[u8]| {
            let mut is_searched = false;
            let search = || {
                is_searched = true;
                Ok(None)
            };
            cache.find(GroupId(group as u64), key, search, |_, _| ()).unwrap();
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
