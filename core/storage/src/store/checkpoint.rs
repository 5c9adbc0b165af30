//! Writes an immutable memtable to the disk, in one transaction, outside the node's loop.

use std::{fmt, sync::Arc};

use super::{
    engine::{Engine, on_reserve, required_bytes},
    memtable::Memtable,
    runs::{self, MergeOrder},
    shrink::Slot,
    view::View,
};
use crate::{DiskError, StoreError, segments::SegmentFiles};

/// Job that writes an immutable memtable to disk. Jobs of one store run one at a time, in the order in which they
/// were begun.
#[derive(Clone)]
pub struct CheckpointJob {
    pub(super) slot: Arc<Slot>,
    pub(super) segments: Arc<SegmentFiles>,
    pub(super) frozen: Arc<Memtable>,
    pub(super) merges: Box<MergeOrder>,
    /// For a checkpoint of [one small group](super::Store::begin_small_checkpoint): the most bytes that it writes.
    pub(super) small_bytes: Option<u64>,
    pub(super) number: u64,
}

/// A durable checkpoint, for [`super::Store::finish_checkpoint`].
#[derive(Debug)]
pub struct CheckpointDone {
    pub(super) number: u64,
    pub(super) view: View,
}

impl CheckpointJob {
    /// Approximate size of the keys and values to write, in bytes.
    pub fn estimated_bytes(&self) -> u64 {
        self.frozen.bytes()
    }

    /// Whether the store still reads the memtable. Dropping the last reference is slow, since it frees memory for each
    /// change.
    pub fn is_read(&self) -> bool {
        Arc::strong_count(&self.frozen) > 1
    }

    /// Writes and syncs the batches of streams, and then the rows and every group's state in one durable commit.
    ///
    /// # Errors
    /// A [shortage](StoreError::is_shortage) if nothing was committed: then call [`super::Store::abort_checkpoint`].
    /// Every other error is final.
    pub fn run(&self) -> Result<CheckpointDone, StoreError> {
        let engine = self.slot.engine();
        if let Some(bytes) = self.small_bytes {
            on_reserve(&*engine.files, bytes, || self.commit(&engine, None))?;
            return Ok(CheckpointDone { number: self.number, view: View::open(engine)? });
        }
        engine.directory.remove_unused()?;
        let tail_bytes = self.frozen.tail_bytes();
        if tail_bytes > 0 && engine.files.free_bytes()? < tail_bytes {
            return Err(DiskError::NoSpace.into());
        }
        let groups = self.frozen.groups.iter();
        self.segments.write(
            groups.flat_map(|(group, own)| own.tails.files().map(|(file, tail)| (*group, file, tail))),
        )?;
        self.segments.sync_restored()?;
        let committed = self.commit(&engine, self.room(&engine)?);
        if committed.as_ref().is_err_and(StoreError::is_shortage) {
            engine.directory.remove_unused()?;
        }
        committed?;
        self.merges.catch_up(&engine)?;
        let view = View::open(engine)?;
        self.segments.sweep(&view, self.frozen.releases_segments)?;
        Ok(CheckpointDone { number: self.number, view })
    }

    /// The usual estimate is several times the size of a run with short rows. If it does not fit, the files are tried, or
    /// a large deletion would keep a node with free space from ever writing again.
    ///
    /// Returns the space that the files must then leave for redb, which cannot go on after a failed write.
    fn room(&self, engine: &Engine) -> Result<Option<u64>, StoreError> {
        match engine.check_space(self.frozen.changes(), self.frozen.bytes()) {
            Err(StoreError::Disk(DiskError::NoSpace)) => {
                let changes =
                    self.frozen.groups.values().map(|own| runs::table_changes(own, self.merges.sizes));
                let (rows, bytes) = changes.fold((0, 0), |sum, own| (sum.0 + own.0, sum.1 + own.1));
                engine.check_space(rows, bytes)?;
                Ok(Some(required_bytes(rows, bytes, engine.file_bytes()?)))
            }
            checked => checked.map(|()| None),
        }
    }

    fn commit(&self, engine: &Arc<Engine>, table_bytes: Option<u64>) -> Result<(), StoreError> {
        let copies_values = self.has_room_for_copies(engine)?;
        runs::commit(&View::open(engine.clone())?, self.merges.sizes, |commit| {
            commit.leave_free(table_bytes);
            self.frozen.groups.iter().try_for_each(|(group, own)| commit.flush(*group, own, copies_values))
        })
    }

    /// Whether versions get copies of the values that they have in files. Otherwise a deletion takes no space for them.
    fn has_room_for_copies(&self, engine: &Engine) -> Result<bool, StoreError> {
        let bytes: u64 = self.frozen.groups.values().map(|own| own.referred_bytes).sum();
        let own_bytes = required_bytes(self.frozen.changes(), self.frozen.bytes(), engine.file_bytes()?);
        Ok(bytes < self.merges.sizes.embedded_bytes
            || types::has_bug!(types::Planted::DeletionCopiesValues.is_planted())
            || engine.files.free_bytes()?
                >= own_bytes.max(self.merges.room.for_puts).saturating_add(2 * bytes))
    }
}

impl fmt::Debug for CheckpointJob {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let groups: Vec<_> = self.frozen.groups.keys().collect();
        f.debug_struct("CheckpointJob")
            .field("number", &self.number)
            .field("groups", &groups)
            .finish_non_exhaustive()
    }
}
