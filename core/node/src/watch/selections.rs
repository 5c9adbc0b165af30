//! The part of a recent revision that a watch receives. Watches that select the same changes share one copy of them, so
//! that the driver also needs to encode them only once.

use std::{collections::BTreeMap, sync::Arc};

use keyspace::{
    KeyRange,
    history::{KeyEvent, Revision},
};

/// The changes that watches of one group have selected during one poll.
#[derive(Debug, Default)]
pub(super) struct Selections(BTreeMap<Selection, Arc<Revision>>);

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Selection {
    revision: u64,
    /// Index of the first change. The changes are sorted by key, so those of a range are adjacent.
    start: usize,
    end: usize,
    prev: bool,
}

impl Selections {
    /// The changes of a revision that are in the range; `None` if there are none.
    pub(super) fn within(&mut self, all: &Revision, range: &KeyRange, prev: bool) -> Option<Arc<Revision>> {
        let before = |key: &Vec<u8>| all.events.partition_point(|event| event.key < *key);
        let (start, end) = (before(&range.start), range.end.as_ref().map_or(all.events.len(), before));
        if start >= end {
            return None;
        }
        let selected =
            self.0.entry(Selection { revision: all.revision, start, end, prev }).or_insert_with(|| {
                let copy = |event: &KeyEvent| KeyEvent {
                    key: event.key.clone(),
                    put: event.put.clone(),
                    prev_revision: event.prev_revision,
                    prev: event.prev.as_ref().filter(|_| prev).cloned(),
                };
                Arc::new(Revision::of(all.revision, all.events[start..end].iter().map(copy).collect()))
            });
        Some(selected.clone())
    }
}
