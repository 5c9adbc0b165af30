//! The table of a memtable: keys are found by hash, and are ordered only when a scan needs them.
//!
//! One put of a client looks its key up five times, and adds two rows to the history. A search in key order follows a
//! pointer for each of some thirty comparisons, and a search by hash reads one cache line. Keys that do not fit into
//! their bucket cost one search in key order, so no choice of keys makes the table slow.

use std::{
    collections::BTreeMap,
    iter, mem,
    ops::Bound,
    sync::{Mutex, MutexGuard, PoisonError},
};

use xxhash_rust::xxh3::xxh3_64;

use super::key::{Key, section, shared_bytes};

/// Entries of one allocation. A table that grows copies no more than these.
const CHUNK_ENTRIES: usize = 256;
/// Slots of a bucket. On average, at most half of them are in use.
const SLOTS: usize = 8;
/// Fewest and most entries that a scan takes from the order at once.
const BATCH_MIN: usize = 4;
const BATCH_MAX: usize = 256;

/// Values by key. Entries are never removed, so each keeps its number.
#[derive(Debug)]
pub(super) struct Table<V> {
    chunks: Vec<Vec<(Key, V)>>,
    len: usize,
    /// The [`section_bit`]s of all keys. Each write looks for a record of its key, and most tables have no such records.
    sections: u128,
    /// Empty, or a power of two of buckets. The low bits of a key's hash select its bucket.
    buckets: Vec<Bucket>,
    /// Entries whose bucket is full.
    spilled: BTreeMap<Key, u32>,
    order: Mutex<Order>,
}

/// Hashes and numbers of entries, filled from the front.
#[derive(Clone, Copy, Debug)]
#[repr(align(64))]
struct Bucket([(u32, u32); SLOTS]);

/// The number in an unused slot.
const UNUSED: u32 = u32::MAX;

/// The order of the keys. Each entry is in one of the two fields.
#[derive(Clone, Debug, Default)]
struct Order {
    by_key: BTreeMap<Key, u32>,
    /// Entries that no scan has needed yet, by their [`section`].
    waiting: BTreeMap<u16, Vec<u32>>,
}

fn section_bit(key: &[u8]) -> u128 {
    1 << (u32::from(section(key)) % u128::BITS)
}

/// The first 16 bytes as numbers, padded with zeros. Abbreviations that differ are in the order of their keys.
fn abbreviation(key: &[u8]) -> [u64; 2] {
    let mut bytes = [[0; 8]; 2];
    let length = key.len().min(16);
    bytes.as_flattened_mut()[..length].copy_from_slice(&key[..length]);
    bytes.map(u64::from_be_bytes)
}

fn hash(key: &[u8]) -> u32 {
    xxh3_64(key) as u32
}

impl<V> Default for Table<V> {
    fn default() -> Table<V> {
        Table {
            chunks: Vec::new(),
            len: 0,
            sections: 0,
            buckets: Vec::new(),
            spilled: BTreeMap::new(),
            order: Mutex::default(),
        }
    }
}

impl<V: Clone> Clone for Table<V> {
    fn clone(&self) -> Table<V> {
        let (chunks, buckets, spilled) = (self.chunks.clone(), self.buckets.clone(), self.spilled.clone());
        Table {
            chunks,
            len: self.len,
            sections: self.sections,
            buckets,
            spilled,
            order: Mutex::new(self.order().clone()),
        }
    }
}

impl<V> Table<V> {
    pub fn len(&self) -> usize {
        self.len
    }

    pub fn get(&self, key: &[u8]) -> Option<&V> {
        if self.sections & section_bit(key) == 0 {
            return None;
        }
        self.find(hash(key), key).map(|number| &self.entry(number).1)
    }

    /// The value of a key. A new key gets `first`.
    pub fn get_or_insert(&mut self, key: &[u8], first: impl FnOnce() -> V) -> &mut V {
        let hash = hash(key);
        let number = self.find(hash, key).unwrap_or_else(|| self.push(hash, key, first())) as usize;
        &mut self.chunks[number / CHUNK_ENTRIES][number % CHUNK_ENTRIES].1
    }

    fn push(&mut self, hash: u32, key: &[u8], value: V) -> u32 {
        if self.len >= self.buckets.len() * SLOTS / 2 {
            self.grow();
        }
        let number = u32::try_from(self.len).expect("a memtable has fewer than 4 billion keys");
        let capacity = self.len.min(CHUNK_ENTRIES);
        self.chunks.resize_with(self.len / CHUNK_ENTRIES + 1, || Vec::with_capacity(capacity));
        self.chunks[self.len / CHUNK_ENTRIES].push((key.into(), value));
        self.len += 1;
        self.sections |= section_bit(key);
        self.index(hash, number);
        let order = self.order.get_mut().unwrap_or_else(PoisonError::into_inner);
        order.waiting.entry(section(key)).or_default().push(number);
        number
    }

    /// The entries from `start` to before `end`, in key order. `start` is not above `end`.
    pub fn range<'a>(
        &'a self,
        start: &'a [u8],
        end: Option<&'a [u8]>,
    ) -> impl Iterator<Item = (&'a [u8], &'a V)> {
        self.order_sections(start, end);
        // The lock is not held between batches, so the caller may start other scans.
        let (mut from, end) = (Some(Bound::Included(start)), end.map_or(Bound::Unbounded, Bound::Excluded));
        let mut most = BATCH_MIN;
        let batches = iter::from_fn(move || {
            let bounds = (from?, end);
            let batch: Vec<u32> =
                self.order().by_key.range::<[u8], _>(bounds).take(most).map(|(_, number)| *number).collect();
            from = batch.get(most - 1).map(|last| Bound::Excluded(&*self.entry(*last).0));
            most = BATCH_MAX.min(4 * most);
            Some(batch)
        });
        batches.flatten().map(|number| self.entry(number)).map(|(key, value)| (&**key, value))
    }

    /// Like [`Table::range`], from the highest key down.
    pub fn range_back<'a>(
        &'a self,
        start: &'a [u8],
        mut end: &'a [u8],
    ) -> impl Iterator<Item = (&'a [u8], &'a V)> {
        self.order_sections(start, Some(end));
        iter::from_fn(move || {
            let bounds = (Bound::Included(start), Bound::Excluded(end));
            let (key, value) = self.entry(*self.order().by_key.range::<[u8], _>(bounds).next_back()?.1);
            end = key;
            Some((end, value))
        })
    }

    /// Adds the waiting entries of a range's sections to the order.
    fn order_sections(&self, start: &[u8], end: Option<&[u8]>) {
        let Order { by_key, waiting } = &mut *self.order();
        for (_, numbers) in waiting.range_mut(section(start)..=end.map_or(u16::MAX, section)) {
            by_key.extend(numbers.drain(..).map(|number| (self.entry(number).0.clone(), number)));
        }
    }

    /// All entries, in the order in which their keys were first inserted.
    pub fn entries(&self) -> impl Iterator<Item = (&[u8], &V)> {
        self.chunks.iter().flatten().map(|(key, value)| (&**key, value))
    }

    /// All entries in key order. It takes no lock, so it delays no scan of another thread.
    pub fn sorted(&self) -> Vec<(&[u8], &V)> {
        // The prefix that all keys of a section share.
        let mut prefixes: BTreeMap<u16, &[u8]> = BTreeMap::new();
        for (key, _) in self.entries() {
            let prefix = prefixes.entry(section(key)).or_insert(key);
            *prefix = &prefix[..shared_bytes(prefix, key)];
        }
        let mut sections: BTreeMap<u16, Vec<_>> = BTreeMap::new();
        for (number, (key, _)) in (0..).zip(self.entries()) {
            let section = section(key);
            sections
                .entry(section)
                .or_default()
                .push((abbreviation(&key[prefixes[&section].len()..]), number));
        }
        let mut sorted = Vec::with_capacity(self.len);
        for mut numbers in sections.into_values() {
            // Most comparisons read no key, which would be a cache miss. Some sections are in order already, which the
            // sort notices at once.
            let key = |number: &u32| &self.entry(*number).0;
            numbers.sort_unstable_by(|one, other| {
                one.0.cmp(&other.0).then_with(|| key(&one.1).cmp(key(&other.1)))
            });
            sorted.extend(
                numbers.iter().map(|(_, number)| self.entry(*number)).map(|(key, value)| (&**key, value)),
            );
        }
        sorted
    }

    fn find(&self, hash: u32, key: &[u8]) -> Option<u32> {
        let bucket = self.buckets.get(hash as usize & self.buckets.len().wrapping_sub(1))?;
        for (other, number) in bucket.0 {
            if number == UNUSED {
                return None;
            }
            if other == hash && *self.entry(number).0 == *key {
                return Some(number);
            }
        }
        self.spilled.get(key).copied()
    }

    fn index(&mut self, hash: u32, number: u32) {
        let bucket = hash as usize & (self.buckets.len() - 1);
        match self.buckets[bucket].0.iter_mut().find(|(_, number)| *number == UNUSED) {
            Some(slot) => *slot = (hash, number),
            None => drop(self.spilled.insert(self.entry(number).0.clone(), number)),
        }
    }

    /// Doubles the number of buckets.
    fn grow(&mut self) {
        let buckets = vec![Bucket([(0, UNUSED); SLOTS]); (2 * self.buckets.len()).max(1)];
        let slots = mem::replace(&mut self.buckets, buckets).into_iter().flat_map(|bucket| bucket.0);
        let spilled = mem::take(&mut self.spilled).into_iter().map(|(key, number)| (hash(&key), number));
        for (hash, number) in slots.filter(|(_, number)| *number != UNUSED).chain(spilled) {
            self.index(hash, number);
        }
    }

    fn entry(&self, number: u32) -> &(Key, V) {
        &self.chunks[number as usize / CHUNK_ENTRIES][number as usize % CHUNK_ENTRIES]
    }

    fn order(&self) -> MutexGuard<'_, Order> {
        self.order.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};
    use types::limits::RESERVED_KEY_PREFIX;

    use super::*;

    impl<V: Copy> Table<V> {
        fn insert(&mut self, key: &[u8], value: V) -> Option<V> {
            let (len, old) = (self.len, mem::replace(self.get_or_insert(key, || value), value));
            (len == self.len).then_some(old)
        }
    }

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

    #[test]
    fn keys_of_a_full_bucket_are_found_while_the_table_grows() {
        let keys: Vec<_> =
            (0_u64..).map(u64::to_be_bytes).filter(|key| hash(key) & 31 == 0).take(600).collect();
        let mut table = Table::default();
        for (count, key) in keys.iter().enumerate() {
            assert_eq!(table.insert(key, count), None);
            assert!(keys.iter().enumerate().all(|(at, key)| table.get(key) == (at <= count).then_some(&at)));
        }
        assert!(table.spilled.len() > 500);
    }

    fn key() -> impl Strategy<Value = Vec<u8>> {
        let prefix = prop_oneof![Just(0), Just(7), Just(8), Just(8)];
        let rest = vec(prop_oneof![Just(0_u8), Just(b'h'), Just(b'v'), Just(0xff)], 0..4);
        let padding = prop_oneof![Just(0), 35..40_usize];
        (prefix, rest, padding).prop_map(|(prefix, rest, padding)| {
            [&RESERVED_KEY_PREFIX[..prefix], &rest, &vec![1; padding]].concat()
        })
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn scans_between_inserts_equal_those_of_an_ordered_map(
            steps in vec((vec(key(), 0..60), key(), proptest::option::of(key())), 1..8),
        ) {
            let (mut table, mut map) = (Table::default(), BTreeMap::new());
            for (step, (keys, start, end)) in steps.into_iter().enumerate() {
                for key in keys {
                    prop_assert_eq!(table.insert(&key, step), map.insert(key, step));
                }
                let all = || map.iter().map(|(key, step)| (&key[..], step));
                let end = end.as_deref().filter(|end| *end >= &start[..]);
                let within = all().filter(|(key, _)| *key >= &start[..] && end.is_none_or(|end| *key < end));
                prop_assert!(table.range(&start, end).eq(within));
                prop_assert!(table.sorted().into_iter().eq(all()));
            }
        }
    }
}
