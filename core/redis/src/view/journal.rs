//! Rollback of a failed command, and of a stopped script with all its commands.
//!
//! Each savepoint begins an epoch. A key or page is saved at its first change in an epoch.

use bytes::Bytes;
use keyspace::program::PageId;

use super::{
    View,
    edits::{Edit, MemberId},
    keys::KeySlot,
    pages::PageSlot,
    patches::ReplacedPart,
};
use crate::{Answer, Run};

#[derive(Debug, Default)]
pub(super) struct Journal {
    pub epoch: u64,
    /// The epoch at which the client's current command began.
    pub command_epoch: u64,
    pub saved: Vec<SavedSlot>,
}

#[derive(Debug)]
pub(super) enum SavedSlot {
    Key(Bytes, KeySlot),
    Part(Bytes, ReplacedPart),
    Page(PageId, PageSlot),
    Edit(MemberId, Option<Edit>),
}

/// A state to which a view can return.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Savepoint {
    epoch: u64,
    saved: usize,
    published: usize,
    events: usize,
}

impl View<'_> {
    /// Begins a client's command. Earlier savepoints become invalid.
    pub(crate) fn begin(&mut self) -> Savepoint {
        self.journal.saved.clear();
        let start = self.savepoint();
        self.journal.command_epoch = start.epoch;
        start
    }

    /// Runs a function within the command that began at `outer`. The function changes nothing if it fails.
    pub(crate) fn attempt(&mut self, outer: Savepoint, run: Run, arguments: &[Bytes]) -> Answer {
        let start = self.savepoint();
        self.budget.command_began = Some(self.work());
        self.budget.joined_bytes = 0;
        let answer = run(self, arguments);
        self.budget.command_began = None;
        let answer = self.check().and(answer);
        if answer.is_err() {
            self.roll_back(start);
        }
        // A script keeps only the oldest copy of a page, however often it changes the page.
        let is_repeated = |saved: &mut SavedSlot| match saved {
            SavedSlot::Key(_, slot) => slot.epoch >= outer.epoch,
            SavedSlot::Part(..) => false,
            SavedSlot::Edit(_, edit) => edit.as_ref().is_some_and(|edit| edit.epoch >= outer.epoch),
            SavedSlot::Page(_, slot) => slot.epoch >= outer.epoch,
        };
        self.journal.saved.extract_if(start.saved.., is_repeated).for_each(drop);
        answer
    }

    /// Undoes the changes since a savepoint. Keys that were found to be due stay deleted.
    pub(crate) fn roll_back(&mut self, savepoint: Savepoint) {
        for saved in self.journal.saved.drain(savepoint.saved..).rev() {
            match saved {
                SavedSlot::Key(key, slot) => drop(self.keys.insert(key, slot)),
                SavedSlot::Part(key, part) => part.restore(self.keys.get_mut(&key)),
                SavedSlot::Edit(id, Some(edit)) => drop(self.edits.members.insert(id, edit)),
                SavedSlot::Edit(id, None) => drop(self.edits.members.remove(&id)),
                SavedSlot::Page(id, slot) => drop(self.pages.insert(id, slot)),
            }
        }
        self.published.truncate(savepoint.published);
        self.observed.roll_back(savepoint.events);
        self.wait = None;
    }

    fn savepoint(&mut self) -> Savepoint {
        self.journal.epoch += 1;
        let Journal { epoch, saved, .. } = &self.journal;
        Savepoint {
            epoch: *epoch,
            saved: saved.len(),
            published: self.published.len(),
            events: self.observed.events.len(),
        }
    }
}
