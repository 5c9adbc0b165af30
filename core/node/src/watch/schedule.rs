//! Selects the watches of a group that a poll must visit, so that a write costs nothing for watches of other keys.

use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
};

use keyspace::KeyRange;

/// Longest prefix by which a watch is indexed. It bounds the lookups for one changed key.
const PREFIX_BYTES_MAX: usize = 256;

/// The reasons to visit watches, which are known by their tokens. The result may name a watch that needs no visit, or
/// that has ended. It never omits a watch that needs one.
#[derive(Debug, Default)]
pub(super) struct WatchSchedule {
    /// Pairs of a hash and a watch's token. The hash is of the prefix that all keys of the watch's range share.
    by_prefix: BTreeSet<(u64, u64)>,
    /// Number of watches for each length of prefix.
    lengths: BTreeMap<usize, usize>,
    at_next_poll: Vec<u64>,
    at_next_revision: BTreeSet<u64>,
    /// Pairs of a due time, in milliseconds on the monotonic clock, and a waiting watch's token.
    at_time: BTreeSet<(u64, u64)>,
}

impl WatchSchedule {
    /// Adds a watch, which the next poll visits.
    pub(super) fn insert(&mut self, token: u64, range: &KeyRange) {
        let prefix = shared_prefix(range);
        self.by_prefix.insert((hash(prefix), token));
        *self.lengths.entry(prefix.len()).or_default() += 1;
        self.at_next_poll(token);
    }

    pub(super) fn remove(&mut self, token: u64, range: &KeyRange) {
        let prefix = shared_prefix(range);
        self.by_prefix.remove(&(hash(prefix), token));
        self.at_next_revision.remove(&token);
        let count = self.lengths.get_mut(&prefix.len()).expect("a watch is removed once");
        *count -= 1;
        if *count == 0 {
            self.lengths.remove(&prefix.len());
        }
    }

    pub(super) fn at_next_poll(&mut self, token: u64) {
        self.at_next_poll.push(token);
    }

    pub(super) fn at_next_revision(&mut self, token: u64) {
        self.at_next_revision.insert(token);
    }

    pub(super) fn at_time(&mut self, token: u64, time_ms: u64) {
        self.at_time.insert((time_ms, token));
    }

    /// Records that there are new revisions, which change these keys.
    pub(super) fn on_revisions<'a>(&mut self, keys: impl Iterator<Item = &'a [u8]>) {
        self.at_next_poll.extend(std::mem::take(&mut self.at_next_revision));
        let prefixes =
            keys.flat_map(|key| self.lengths.range(..=key.len()).map(|(length, _)| &key[..*length]));
        let mut hashes: Vec<u64> = prefixes.map(hash).collect();
        hashes.sort_unstable();
        hashes.dedup();
        for hash in hashes {
            let watches = self.by_prefix.range((hash, 0)..=(hash, u64::MAX));
            self.at_next_poll.extend(watches.map(|(_, token)| *token));
        }
    }

    /// Takes the watches to visit now, in ascending order.
    pub(super) fn take(&mut self, now_ms: u64) -> Vec<u64> {
        let mut tokens = std::mem::take(&mut self.at_next_poll);
        while let Some(&(time_ms, token)) = self.at_time.first()
            && time_ms <= now_ms
        {
            self.at_time.pop_first();
            tokens.push(token);
        }
        tokens.sort_unstable();
        tokens.dedup();
        tokens
    }
}

/// A prefix of every key in the range.
fn shared_prefix(range: &KeyRange) -> &[u8] {
    let Some(end) = &range.end else { return &[] };
    let shared = range.start.iter().zip(end).take_while(|(start, end)| start == end).count();
    // The range of the prefix `ab` ends at `ac`.
    let has_next_byte = matches!(
        (range.start.get(shared), &end[shared..]),
        (Some(start), [end]) if start.checked_add(1) == Some(*end)
    );
    &range.start[..(shared + usize::from(has_next_byte)).min(PREFIX_BYTES_MAX)]
}

/// A collision only causes a needless visit.
fn hash(prefix: &[u8]) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(prefix)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn watching(ranges: &[KeyRange]) -> WatchSchedule {
        let mut due = WatchSchedule::default();
        (0..).zip(ranges).for_each(|(token, range)| due.insert(token, range));
        assert_eq!(due.take(0).len(), ranges.len());
        due
    }

    fn visited(due: &mut WatchSchedule, key: &[u8]) -> Vec<u64> {
        due.on_revisions([key].into_iter());
        due.take(0)
    }

    #[test]
    fn a_change_visits_every_watch_whose_range_has_the_key() {
        let mut keys = vec![Vec::new()];
        for at in 0..21 {
            let longer = [0, 1, 254, 255].map(|byte| [&keys[at][..], &[byte]].concat());
            keys.extend(longer);
        }
        let ends = || keys.iter().cloned().map(Some).chain([None]);
        let ranges: Vec<KeyRange> =
            keys.iter().flat_map(|start| ends().map(|end| KeyRange { start: start.clone(), end })).collect();
        let mut due = watching(&ranges);
        for key in &keys {
            let visited = visited(&mut due, key);
            for (token, range) in (0..).zip(&ranges) {
                let is_inside = *key >= range.start && range.end.as_ref().is_none_or(|end| key < end);
                assert!(!is_inside || visited.binary_search(&token).is_ok(), "{key:?} in {range:?}");
            }
        }
    }

    #[test]
    fn a_change_visits_no_watch_of_another_key_or_prefix() {
        let range = |start: &str, end: &str| KeyRange { start: start.into(), end: Some(end.into()) };
        let ranges = [range("k/1", "k/1\0"), range("k/2", "k/2\0"), range("k/a", "k/b"), range("k/b", "k/c")];
        let mut due = watching(&ranges);
        assert_eq!(visited(&mut due, b"k/2"), [1]);
        assert_eq!(visited(&mut due, b"k/ax"), [2]);
        due.remove(2, &ranges[2]);
        assert_eq!(visited(&mut due, b"k/ax"), [0_u64; 0]);
    }
}
