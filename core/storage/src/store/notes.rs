//! The keys of a group's changed rows, for a reader that follows the group from fork to fork.
//!
//! Invariant: a wanted row that differs between two calls of [`Store::take_notes`] is among the second call's keys. The notes
//! are only in memory.

use std::collections::BTreeSet;

use types::GroupId;

use super::Store;

/// Memory of a noted key besides its bytes.
const NOTE_BYTES: u64 = 64;

/// The notes of one group.
#[derive(Debug)]
pub(super) struct ChangeNotes {
    /// `None` once the keys have exceeded their memory.
    keys: Option<BTreeSet<Vec<u8>>>,
    bytes: u64,
    bytes_max: u64,
    is_wanted: fn(&[u8]) -> bool,
}

impl ChangeNotes {
    /// The notes for a lent store. A loan is short, and the store's own limit applies at its end.
    pub fn for_loan(&self) -> ChangeNotes {
        ChangeNotes { keys: Some(BTreeSet::new()), bytes: 0, bytes_max: u64::MAX, is_wanted: self.is_wanted }
    }

    pub fn add(&mut self, key: &[u8]) {
        let Some(keys) = self.keys.as_mut().filter(|_| (self.is_wanted)(key)) else { return };
        if keys.insert(key.to_vec()) {
            self.bytes += NOTE_BYTES + key.len() as u64;
            self.keys.take_if(|_| self.bytes > self.bytes_max);
        }
    }
}

impl Store {
    /// Returns the keys that have changed since the last call, and begins new notes with this much memory. `None` at the
    /// first call, after a snapshot, and if the notes have exceeded their memory.
    pub fn take_notes(
        &mut self,
        group: GroupId,
        bytes_max: u64,
        is_wanted: fn(&[u8]) -> bool,
    ) -> Option<BTreeSet<Vec<u8>>> {
        self.notes
            .insert(group, ChangeNotes { keys: Some(BTreeSet::new()), bytes: 0, bytes_max, is_wanted })?
            .keys
    }

    /// The memory of a group's notes, in percent of its limit.
    pub fn notes_percent(&self, group: GroupId) -> u64 {
        self.notes.get(&group).map_or(0, |notes| 100 * notes.bytes / notes.bytes_max)
    }

    /// Ends the notes of a group, if it has any.
    pub fn end_notes(&mut self, group: GroupId) {
        self.notes.remove(&group);
    }

    /// Takes over the notes that a lent store has for its groups.
    pub(super) fn add_notes_of(&mut self, lent: &mut Store) {
        for (group, theirs) in std::mem::take(&mut lent.notes) {
            if let Some(own) = self.notes.get_mut(&group) {
                theirs.keys.into_iter().flatten().for_each(|key| own.add(&key));
            }
        }
    }

    /// Takes over the notes of a fork. A fork that is older than the notes has none, so its whole memtable is noted.
    pub(super) fn add_notes_of_fork(&mut self, group: GroupId, fork: &mut Store) {
        if fork.notes.contains_key(&group) {
            self.add_notes_of(fork);
        } else if let Some((notes, changed)) = self.notes.get_mut(&group).zip(fork.active.groups.get(&group))
        {
            changed.changes.entries().for_each(|(key, _)| notes.add(key));
        }
    }
}
