//! The rows of one group, apart from the store, so that several threads can apply entries at once.

use std::collections::BTreeSet;

use types::GroupId;

use super::{Store, view::LastFound};
use crate::WriteRows;

/// One group's memtable, with shared access to the two layers below it.
#[derive(Debug)]
pub struct LentRows(Store);

impl LentRows {
    /// The rows. They are valid only for the group that was lent.
    pub fn rows(&mut self) -> &mut dyn WriteRows {
        &mut self.0
    }
}

impl Store {
    /// Takes a group's rows out of the store. Until [`Store::take_back`], the caller may only lend other groups.
    ///
    /// # Panics
    /// In the middle of an entry.
    pub fn lend(&mut self, group: GroupId) -> LentRows {
        assert_eq!(self.applying, None, "rows are lent between entries");
        LentRows(Store {
            slot: self.slot.clone(),
            segments: self.segments.clone(),
            touched: BTreeSet::new(),
            view: self.view.clone(),
            last_found: LastFound::default(),
            active: self.active.remove_group(group),
            frozen: self.frozen.clone(),
            installing: self.installing.clone(),
            ..*self
        })
    }

    /// Ends a loan. Returns the partitions that the applied entries touched, as [`Store::take_touched`] does.
    ///
    /// # Panics
    /// In the middle of an entry, or if a job of the store began or ended during the loan.
    pub fn take_back(&mut self, LentRows(lent): LentRows) -> BTreeSet<(u64, u32)> {
        assert_eq!(lent.applying, None, "rows are returned between entries");
        let jobs = |store: &Store| (store.jobs_begun, store.job_finished);
        assert_eq!(jobs(&lent), jobs(self), "the layers below a lent memtable do not change");
        self.active.add_groups(lent.active);
        lent.touched
    }
}
