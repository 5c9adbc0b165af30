//! Counts of the most frequent items in bounded memory: Space-Saving, with evictions in batches.
//!
//! A count is never too high. It lacks at most 2/`CAPACITY` of the sum of all counts.

use std::collections::BTreeMap;

/// Numbers of reads and writes.
pub(super) type Counts = [u64; 2];

#[derive(Debug)]
struct Entry {
    counts: Counts,
    /// The most that the item can have had, also before its insertion.
    bound: u64,
}

/// The counts of at most `CAPACITY` items.
#[derive(Debug)]
pub(super) struct Tally<T, const CAPACITY: usize> {
    entries: BTreeMap<T, Entry>,
    /// The highest bound of an evicted item.
    floor: u64,
}

impl<T, const CAPACITY: usize> Default for Tally<T, CAPACITY> {
    fn default() -> Self {
        Tally { entries: BTreeMap::new(), floor: 0 }
    }
}

impl<T: Ord, const CAPACITY: usize> Tally<T, CAPACITY> {
    pub(super) fn add(&mut self, item: T, [reads, writes]: Counts) {
        let entry = self.entries.entry(item).or_insert(Entry { counts: [0; 2], bound: self.floor });
        entry.counts = [entry.counts[0] + reads, entry.counts[1] + writes];
        entry.bound += reads + writes;
        if self.entries.len() > CAPACITY {
            let mut bounds: Vec<u64> = self.entries.values().map(|entry| entry.bound).collect();
            self.floor = *bounds.select_nth_unstable(CAPACITY / 2).1;
            self.entries.retain(|_, entry| entry.bound > self.floor);
        }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&T, Counts)> {
        self.entries.iter().map(|(item, entry)| (item, entry.counts))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn counts_and_memory_stay_within_their_bounds(
            uses in prop::collection::vec((prop_oneof![0..2_u32, 0..500_u32], 1..9_u64), 0..400),
        ) {
            let (mut tally, mut exact) = (Tally::<u32, 16>::default(), BTreeMap::<u32, u64>::new());
            for (item, weight) in uses {
                tally.add(item, [weight, 0]);
                *exact.entry(item).or_default() += weight;
                prop_assert!(tally.iter().count() <= 16);
            }
            let error_max = exact.values().sum::<u64>() / 8;
            for (item, count) in exact {
                let counted = tally.iter().find(|(known, _)| **known == item).map_or(0, |(_, counts)| counts[0]);
                prop_assert!(counted <= count && count <= counted + error_max);
            }
        }
    }
}
