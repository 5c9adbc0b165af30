//! The disk space that the store has, and the space that its jobs need.

use super::{
    Store,
    engine::required_bytes,
    memtable::Memtable,
    runs::{COPIED_BYTES_MAX, Sizes, Totals},
    shrink,
};

/// A checkpoint begins early once it would free this part of a full memtable's size.
const FREED_MEMTABLE_PARTS: u64 = 4;

/// The free space that the store's owner needs. Work that can wait leaves it alone.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskRoom {
    /// Free bytes below which puts are refused.
    pub for_puts: u64,
    /// Free bytes that are reserved for deletes.
    pub for_deletes: u64,
    /// Whether the disk is so full that merges should free all that they can.
    pub is_short: bool,
}

/// The most bytes that a checkpoint writes for a deleted row: its deletion, its event and its version.
pub fn deletion_bytes(key_bytes: usize, value_bytes: u64) -> u64 {
    /// Lengths, revisions, hashes and filters of these three rows, and the history's prefixes of the key.
    const ROWS_BYTES: u64 = 160;
    // The indexes of long keys repeat them.
    6 * key_bytes as u64 + value_bytes.min(COPIED_BYTES_MAX) + ROWS_BYTES
}

impl Store {
    /// Tells later jobs how much space to leave.
    pub fn set_room(&mut self, room: DiskRoom) {
        self.room = room;
    }

    /// Says whether so little is written that merges have time to free smaller parts of their files.
    pub fn set_quiet(&mut self, is_quiet: bool) {
        self.is_quiet = is_quiet;
    }

    pub(super) fn totals(&self) -> Totals {
        self.view().runs.totals
    }

    pub(super) fn sizes(&self) -> Sizes {
        Sizes::new(self.full_memtable_bytes, self.run_bytes(), self.inline_bytes_max)
    }

    /// Returns the length of the files of rows and values at the last checkpoint.
    pub fn run_bytes(&self) -> u64 {
        self.totals().file_bytes
    }

    /// Returns the most runs that a get searches.
    pub fn depth(&self) -> usize {
        self.totals().depth
    }

    /// Returns the approximate space that replaced and removed data takes in files, [`Store::kept_bytes`] included.
    pub fn waste_bytes(&self) -> u64 {
        self.totals().waste_bytes + self.slot.engine().directory.pinned_bytes(&self.totals())
    }

    /// Returns the length of the replaced files, if a backup, a snapshot or a verification keeps any files.
    pub fn kept_bytes(&self) -> u64 {
        let directory = &self.view().engine().directory;
        if directory.has_readers() { directory.pinned_bytes(&self.totals()) } else { 0 }
    }

    /// Whether a checkpoint would free much space, or any on a full disk. Removed data takes little memory, so it
    /// causes no checkpoint by itself.
    pub(super) fn frees_space(&self) -> bool {
        let freed_bytes = self.active.groups.iter().map(|(group, own)| {
            let before_bytes = self.state_below_active(*group).bytes;
            own.state.map_or(0, |state| before_bytes.saturating_sub(state.bytes)).cast_signed()
                - own.history_growth
        });
        freed_bytes.sum::<i64>() > (self.full_memtable_bytes / FREED_MEMTABLE_PARTS).cast_signed()
            || self.room.is_short && self.has_removals()
    }

    /// The space of a checkpoint, and of the merges that free its deleted rows.
    fn required_bytes(&self, rows: u64, bytes: u64) -> u64 {
        required_bytes(rows, bytes, self.file_bytes()) + self.totals().merge_bytes
    }

    /// Returns the size of all rows in the state file, if they are few enough that a shorter copy may be worthwhile.
    pub fn sparse_file_rows_bytes(&self) -> Option<u64> {
        let bytes = self.rows_bytes();
        shrink::has_lost_data(self.file_bytes(), bytes).then_some(bytes)
    }

    /// Returns the length of the state file at the last checkpoint, in bytes.
    pub fn file_bytes(&self) -> u64 {
        self.view().file_bytes()
    }

    /// Returns the disk space that the state file took at the last checkpoint, in bytes.
    pub fn occupied_bytes(&self) -> u64 {
        self.file_bytes().saturating_sub(self.view().hole_bytes)
    }

    /// Returns the size of the rows in the state file at the last checkpoint.
    pub fn rows_bytes(&self) -> u64 {
        self.totals().table_bytes
    }

    /// Returns the free space that the disk must have for a checkpoint of all changes in memory, in bytes.
    pub fn checkpoint_bytes_required(&self) -> u64 {
        let frozen = |size: fn(&Memtable) -> u64| self.frozen.as_ref().map_or(0, |at| size(&at.memtable));
        let rows = self.active_changes() + frozen(Memtable::changes);
        let bytes = self.memtable_bytes() + self.frozen_bytes();
        self.required_bytes(rows, bytes) + self.tail_bytes() + frozen(Memtable::tail_bytes)
    }

    /// Like [`Store::checkpoint_bytes_required`], but without the changes that a running checkpoint is writing now.
    pub fn next_checkpoint_bytes_required(&self) -> u64 {
        self.required_bytes(self.active_changes(), self.memtable_bytes()) + self.tail_bytes()
    }

    fn active_changes(&self) -> u64 {
        self.active.changes() + self.elsewhere.changes
    }

    /// Like [`Store::checkpoint_bytes_required`], for a checkpoint with almost no changes.
    pub fn checkpoint_bytes_least(&self) -> u64 {
        self.required_bytes(0, 0)
    }
}
