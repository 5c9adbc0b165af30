//! The part of a recent revision that a watch receives. Watches that select the same changes share one copy of them, so
//! that the driver also needs to encode them only once.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use keyspace::{
    KeyRange,
    history::{KeyEvent, Revision, Version},
    program::Journal,
};
use storage::StoreError;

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

/// The changes of a revision that are in a watch's range.
pub(super) enum SelectedChanges {
    None,
    Some(Arc<Revision>),
    /// Their values cannot be assembled in this poll.
    Postponed,
}

impl SelectedChanges {
    /// The [outline](keyspace::history::outline) of the changes in a range.
    pub(super) fn outline(all: &Revision, range: &KeyRange) -> SelectedChanges {
        let events = if range.end.is_none() { &all.events[..] } else { all.key_events() };
        let is_within = |event: &&KeyEvent| {
            event.key >= range.start && range.end.as_ref().is_none_or(|end| event.key < *end)
        };
        let outline = |event: &KeyEvent| KeyEvent {
            key: event.key.clone(),
            put: event.put.as_ref().map(|put| Version { lease: None, value: Bytes::new(), ..*put }),
            prev_revision: event.prev_revision,
            prev: None,
        };
        let events: Vec<KeyEvent> = events.iter().filter(is_within).map(outline).collect();
        if events.is_empty() {
            return SelectedChanges::None;
        }
        SelectedChanges::Some(Arc::new(Revision::of(all.revision, events)))
    }
}

impl Selections {
    /// Selects the changes in a range. If any value may be a head, `assemble` reads the same changes from the store.
    pub(super) fn within(
        &mut self,
        all: &Revision,
        range: &KeyRange,
        prev: bool,
        assemble: impl FnOnce() -> Result<Option<Revision>, StoreError>,
    ) -> Result<SelectedChanges, StoreError> {
        let of_keys = all.key_events();
        let before = |key: &Vec<u8>| of_keys.partition_point(|event| event.key < *key);
        let (start, end) = (before(&range.start), range.end.as_ref().map_or(of_keys.len(), before));
        if start >= end {
            return Ok(SelectedChanges::None);
        }
        let selection = Selection { revision: all.revision, start, end, prev };
        if let Some(selected) = self.0.get(&selection) {
            return Ok(SelectedChanges::Some(selected.clone()));
        }
        let copy = |event: &KeyEvent| KeyEvent {
            key: event.key.clone(),
            put: event.put.clone(),
            prev_revision: event.prev_revision,
            prev: event.prev.as_ref().filter(|_| prev).cloned(),
        };
        let events: Vec<KeyEvent> = all.events[start..end].iter().map(copy).collect();
        let has_head = events
            .iter()
            .flat_map(|event| event.put.iter().chain(&event.prev))
            .any(|version| Journal::in_head(&version.value).is_some());
        let selected = if has_head { assemble()? } else { Some(Revision::of(all.revision, events)) };
        let Some(selected) = selected.map(Arc::new) else { return Ok(SelectedChanges::Postponed) };
        self.0.insert(selection, selected.clone());
        Ok(SelectedChanges::Some(selected))
    }
}
