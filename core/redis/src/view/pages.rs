//! Reads and changes of the pages of collections.

use bytes::Bytes;
use keyspace::program::{PageId, next_collection, page};
use types::limits::{PAGE_BYTES_MAX, VALUE_BYTES_MAX};

use super::{
    View,
    budget::{APPLY_NS, LOAD_NS},
    changes::CHANGE_BYTES_MAX,
    journal::SavedSlot,
    too_large,
};
use crate::{Context, Failure};

/// Size up to which a hash, set or sorted set always stays one value.
pub(super) const WHOLE_BYTES_MAX: usize = 2 * 1024;
/// Estimated time to search or rewrite a loaded page.
const PAGE_NS: u64 = 300;

#[derive(Clone, Debug, Default)]
pub(super) struct PageSlot {
    /// Whether `stored` was read. A page is deleted without being read.
    pub is_loaded: bool,
    pub stored: Option<Bytes>,
    pub now: Option<Bytes>,
    /// The joined parts of a [long leaf](super::large), once they were needed.
    pub leaf: Option<Bytes>,
    /// The journal's epoch at the last change; 0 for an unchanged page.
    pub epoch: u64,
}

/// The form in which a hash, set or sorted set is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Storage {
    Whole,
    Pages,
    PagesWithJournal,
}

impl<'a> View<'a> {
    /// The form for a changed collection that has this size as one value.
    pub(crate) fn storage_for(&mut self, whole_bytes: usize) -> Result<Storage, Failure> {
        let Some(context) = self.context.filter(|_| whole_bytes > WHOLE_BYTES_MAX) else {
            return Ok(Storage::Whole);
        };
        Ok(if whole_bytes <= VALUE_BYTES_MAX && self.has_journals()? {
            // Without room, the collection gets its pages with a later change.
            if self.edits.has_room_for(whole_bytes) { Storage::PagesWithJournal } else { Storage::Whole }
        } else if whole_bytes > VALUE_BYTES_MAX || context.pages_all || self.is_in_script() {
            Storage::Pages
        } else {
            Storage::Whole
        })
    }

    /// An unused number for a collection.
    pub(crate) fn new_collection(&mut self) -> Result<u64, Failure> {
        if self.new_collections.is_empty() {
            let Context { rows, group, .. } = self.shard()?;
            let first = self.stored(next_collection(rows, group))?;
            self.new_collections = first..first;
        }
        self.new_collections.end += 1;
        Ok(self.new_collections.end - 1)
    }

    /// The bytes of a page.
    pub(crate) fn page(&mut self, id: PageId) -> Result<Option<Bytes>, Failure> {
        self.spend(PAGE_NS);
        self.check()?;
        if let Some(slot) = self.pages.get(&id).filter(|slot| slot.is_loaded) {
            return Ok(slot.now.clone());
        }
        let mut stored = None;
        if !self.new_collections.contains(&id.collection) {
            let Context { rows, group, .. } = self.shard()?;
            stored = self.stored(page(rows, group, id))?;
            self.spend(LOAD_NS);
            self.count_read(stored.as_ref().map_or(0, Bytes::len))?;
        }
        let slot = self.pages.entry(id).or_default();
        if slot.epoch == 0 {
            slot.now.clone_from(&stored);
        }
        (slot.is_loaded, slot.stored) = (true, stored);
        Ok(slot.now.clone())
    }

    /// Writes a page.
    pub(crate) fn put_page(&mut self, id: PageId, page: Bytes) {
        let bytes = page.len();
        if bytes > PAGE_BYTES_MAX {
            self.refuse(too_large(format!(
                "a member needs {bytes} bytes, and the limit is {PAGE_BYTES_MAX}"
            )));
        }
        self.spend(bytes as u64 / 4);
        self.budget.written_bytes += bytes;
        if self.page(id).is_ok() {
            self.change_page(id, Some(page));
        }
    }

    /// Removes a page without reading it.
    pub(crate) fn delete_page(&mut self, id: PageId) {
        self.change_page(id, None);
    }

    fn change_page(&mut self, id: PageId, now: Option<Bytes>) {
        self.budget.written_bytes += CHANGE_BYTES_MAX;
        let slot = self.pages.entry(id).or_default();
        if slot.epoch != self.journal.epoch {
            self.journal.saved.push(SavedSlot::Page(id, slot.clone()));
        }
        (slot.now, slot.leaf) = (now, None);
        if std::mem::replace(&mut slot.epoch, self.journal.epoch) == 0 {
            self.spend(APPLY_NS);
        }
    }

    /// The shard's rows, which a snapshot lacks.
    pub(super) fn shard(&self) -> Result<Context<'a>, Failure> {
        self.context.ok_or(Failure::known(
            "UNAVAILABLE not carried out: lists, streams and large collections need a majority of the nodes, \
             and a finalized upgrade; see `quorate status`, and send the command again",
        ))
    }
}
