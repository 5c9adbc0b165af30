//! A copy of one group's rows, on which another thread works for any time while the store is used.

use types::GroupId;

use super::{LentRows, Store};
use crate::{GroupState, ReadRows};

impl Store {
    /// Returns a group's present rows. Changes of the fork and of the store do not affect each other. Only the group's
    /// part of the active memtable is copied, without its values.
    ///
    /// # Panics
    /// In the middle of an entry.
    pub fn fork(&mut self, group: GroupId) -> LentRows {
        let fork = self.lend(&[vec![group]]).remove(0);
        self.active.add_groups(fork.store().active.clone());
        fork
    }

    /// Like [`Store::fork`], for a reader that may be slow. The fork has [only these groups](Store::checkpoint_of) of the
    /// checkpoint, which must include its own.
    pub fn fork_for_reading(&mut self, group: GroupId, groups: &[GroupId]) -> LentRows {
        let mut fork = self.fork(group);
        fork.store_mut().view = Some(self.view().only(groups));
        fork
    }

    /// Gives a group the rows of a fork that has applied its next entry, and returns true. Changes nothing if a
    /// checkpoint has meanwhile taken or returned changes of the group: they would be written twice, or lost.
    ///
    /// # Panics
    /// If the fork is not exactly one entry ahead.
    #[must_use]
    pub fn adopt(&mut self, group: GroupId, mut fork: LentRows) -> bool {
        let fork = fork.store_mut();
        assert_eq!(fork.state(group).applied_index, self.state(group).applied_index + 1, "group {group}");
        let fits =
            fork.state_below_active(group).applied_index == self.state_below_active(group).applied_index;
        if fits {
            self.add_notes_of_fork(group, fork);
            self.active.remove_group(group);
            self.active.add_groups(std::mem::take(&mut fork.active));
        }
        fits
    }

    /// A group's state without the changes in the active memtable.
    pub(super) fn state_below_active(&self, group: GroupId) -> GroupState {
        let frozen = self.frozen(group).and_then(|frozen| frozen.state(group));
        frozen.unwrap_or_else(|| self.checkpointed(group))
    }
}
