//! The rows of some groups, apart from the store, so that several threads can apply entries at once.

use std::collections::BTreeSet;

use types::GroupId;

use super::{Store, memtable::Memtable};

/// The memtables of some groups, with shared access to the two layers below them.
#[derive(Debug)]
pub struct LentRows(Store);

/// Size of the active memtable's changes that a lent store does not hold. Limits on memory and disk space count them.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ExternalUsage {
    pub groups: usize,
    pub changes: u64,
    pub bytes: u64,
    pub tail_bytes: u64,
}

impl LentRows {
    /// A store that is valid only for the lent groups.
    pub fn store(&self) -> &Store {
        &self.0
    }

    /// The same store, for changes. It must not begin or end a job.
    pub fn store_mut(&mut self) -> &mut Store {
        &mut self.0
    }
}

impl Store {
    /// Takes each set of groups out of the store. Their rows must not be used until [`Store::take_back`].
    ///
    /// # Panics
    /// In the middle of an entry.
    pub fn lend(&mut self, sets: &[Vec<GroupId>]) -> Vec<LentRows> {
        assert_eq!(self.applying, None, "rows are lent between entries");
        let (changes, bytes, tail_bytes) = (self.active.changes(), self.memtable_bytes(), self.tail_bytes());
        let all_groups = self.active.groups.len();
        let lend = |groups: &Vec<GroupId>| {
            let mut active = Memtable::default();
            groups.iter().for_each(|group| active.add_groups(self.active.remove_group(*group)));
            let notes = groups.iter().filter_map(|group| Some((*group, self.notes.get(group)?.for_loan())));
            LentRows(Store {
                notes: notes.collect(),
                slot: self.slot.clone(),
                segments: self.segments.clone(),
                touched: BTreeSet::new(),
                view: self.view.clone(),
                elsewhere: ExternalUsage {
                    groups: all_groups - active.groups.len(),
                    changes: changes - active.changes(),
                    bytes: bytes - active.bytes(),
                    tail_bytes: tail_bytes - active.tail_bytes(),
                },
                lent: Some(groups.clone()),
                active,
                forgotten: Vec::new(),
                frozen: self.frozen.clone(),
                installing: self.installing.clone(),
                skipped_deletions: None,
                ..*self
            })
        };
        sets.iter().map(lend).collect()
    }

    /// Ends a loan.
    ///
    /// # Panics
    /// In the middle of an entry, or if a job of the store began or ended during the loan.
    pub fn take_back(&mut self, LentRows(mut lent): LentRows) {
        assert_eq!(lent.applying, None, "rows are returned between entries");
        let jobs = |store: &Store| (store.jobs_begun, store.job_finished);
        assert_eq!(jobs(&lent), jobs(self), "the layers below a lent memtable do not change");
        self.add_notes_of(&mut lent);
        self.active.add_groups(lent.active);
        self.touched.append(&mut lent.touched);
    }

    /// Whether this store has a group's newest rows. A lent store would return old rows for other groups.
    pub(super) fn has_rows_of(&self, group: GroupId) -> bool {
        self.lent.as_ref().is_none_or(|lent| lent.contains(&group))
    }
}
