//! The conversion of a store of formats 1 to 4, or of one whose migration an earlier release has left unfinished. See
//! `core/storage/src/store/convert/README.md`.
//!
//! The old store is only read. Its rows are copied into new files and a new database, whose rename is the only commit.
//!
//! Wherever the conversion ends, the directory has the whole old store or the whole new one. A copied group has the
//! totals and the hash that its state records.

mod blocks;
mod rows;
mod source;

use std::sync::{Arc, atomic::AtomicBool};

use types::{GroupId, Limits};

use self::source::OldSource;
use super::{
    Store, StoreOptions,
    engine::{Engine, NEW_STATE_FILE, STATE_FILE, corrupt, guarded, lacks_room, required_bytes},
    memtable::StoredRow,
    runs::{self, Sizes},
    verify::GroupSum,
    view::View,
};
use crate::{DiskError, Files, GroupState, MemFiles, StoreError};

/// Generous size of a copied row beside its key and its value: its revisions, and its part of the indexes and filters.
const ROW_HEAD_BYTES: u64 = 64;
/// The margin of that estimate, as a part of it. Indexes repeat long keys.
const MARGIN_PARTS: u64 = 8;

/// A store that must be converted before [`Store::open`] accepts it.
pub struct OldStore {
    source: OldSource,
    options: StoreOptions,
    /// See [`OldStore::expect_memtables_of`].
    memtable_bytes: u64,
}

fn copied_bytes(key: &[u8], row: &StoredRow) -> u64 {
    key.len() as u64 + row.meta.value_bytes + ROW_HEAD_BYTES
}

impl OldStore {
    /// Opens the directory's store. `None` if there is none, or if it needs no conversion.
    ///
    /// # Errors
    /// As for [`Store::open`].
    pub fn open(files: Arc<dyn Files>, options: StoreOptions) -> Result<Option<OldStore>, StoreError> {
        if !files.list()?.iter().any(|name| name == STATE_FILE) {
            return Ok(None);
        }
        let (engine, Some(tables)) = Engine::open_any(files, options)? else { return Ok(None) };
        let source = guarded(|| OldSource::open(engine, tables))?;
        Ok(Some(OldStore { source, options, memtable_bytes: Limits::default().overlay_bytes }))
    }

    /// Like [`Store::expect_memtables_of`]: it decides the sizes of the new files, which are built in memory.
    pub fn expect_memtables_of(&mut self, bytes: u64) {
        self.memtable_bytes = bytes;
    }

    /// Makes the reading of rows fail once the flag is set. A conversion then removes its unfinished copy.
    pub fn stop_when(&mut self, is_stopped: Arc<AtomicBool>) {
        self.source.is_stopped = is_stopped;
    }

    fn sizes_for(&self, all_bytes: u64) -> Sizes {
        Sizes::new(self.memtable_bytes, all_bytes, runs::INLINE_BYTES_MAX)
    }

    /// Returns a store in memory that has only the meta group.
    ///
    /// # Errors
    /// [`StoreError::Corrupt`] if the group is damaged.
    pub fn meta(&self) -> Result<Store, StoreError> {
        let files: Arc<dyn Files> = Arc::new(MemFiles::new());
        if let Some(state) = self.source.states.get(&GroupId::META) {
            let engine = Arc::new(Engine::open(files.clone(), self.options)?);
            self.copy_group(&engine, self.sizes_for(0), (GroupId::META, *state), &mut |_| {})?;
        }
        Store::open(files, self.options)
    }

    /// Replaces the store with one of the current format. `progress` gets each further percent.
    ///
    /// An earlier release removed a group in steps, so its remains look like damage. Such a group keeps only its state if
    /// it `is_removed`, and the node then completes the removal.
    ///
    /// # Errors
    /// [`StoreError::NoRoomToConvert`], damage, or a failure of the disk. The call can be repeated after any error.
    pub fn convert(
        self,
        is_removed: &dyn Fn(GroupId) -> bool,
        progress: &mut dyn FnMut(u64),
    ) -> Result<(), StoreError> {
        let (files, directory) = (self.source.engine.files.clone(), self.source.engine.directory.clone());
        directory.remove_unused()?;
        let (all_bytes, free_bytes) = (self.measure(), files.free_bytes()?);
        let margin_bytes = all_bytes / MARGIN_PARTS + required_bytes(0, 0, all_bytes);
        let no_room = |bytes: u64| StoreError::NoRoomToConvert {
            required_bytes: bytes.saturating_add(margin_bytes),
            free_bytes,
        };
        if free_bytes < all_bytes + margin_bytes {
            return Err(no_room(all_bytes));
        }
        match self.copy(all_bytes, is_removed, progress) {
            Ok(new) => {
                files.rename(NEW_STATE_FILE, STATE_FILE)?;
                // A file counts as unused once its catalog is dropped, so the new catalog has to outlive the removal.
                drop(self);
                directory.remove_unused()?;
                drop(new);
                Ok(())
            }
            Err(error) => {
                // The next start removes what a failing disk keeps here.
                let _ = (directory.remove_unused(), files.remove(NEW_STATE_FILE));
                let is_full =
                    lacks_room(&error) && !matches!(error, StoreError::Disk(DiskError::NoHandle(_)));
                Err(if is_full { no_room(free_bytes) } else { error })
            }
        }
    }

    /// Estimates the size of the copy from all rows, without reading long values.
    fn measure(&self) -> u64 {
        let mut bytes = 0;
        for group in self.source.states.keys() {
            // The copy meets the same error, and knows whether it is damage.
            let _ = self.source.scan(*group, &mut |key, row| {
                bytes += copied_bytes(key, row);
                Ok(())
            });
        }
        bytes
    }

    /// Copies all groups into a database that is then durable under its temporary name.
    fn copy(
        &self,
        all_bytes: u64,
        is_removed: &dyn Fn(GroupId) -> bool,
        progress: &mut dyn FnMut(u64),
    ) -> Result<Arc<Engine>, StoreError> {
        let new = Arc::new(self.source.engine.create_empty(self.options)?);
        let (sizes, mut done_bytes, mut percent) = (self.sizes_for(all_bytes), 0, 0);
        let mut count = |bytes: u64| {
            done_bytes += bytes;
            if done_bytes * 100 >= (percent + 1) * all_bytes {
                percent = done_bytes * 100 / all_bytes.max(1);
                progress(percent);
            }
        };
        for (&group, &state) in &self.source.states {
            match self.copy_group(&new, sizes, (group, state), &mut count) {
                Err(StoreError::Corrupt { .. }) if is_removed(group) => {
                    runs::commit(&View::open(new.clone())?, sizes, |commit| {
                        commit.replace_group(group, state, |_| Ok(()))
                    })?;
                }
                copied => copied?,
            }
        }
        Ok(new)
    }

    /// Commits a group to another database, if its rows match its state. `count` gets the size of each row.
    fn copy_group(
        &self,
        to: &Arc<Engine>,
        sizes: Sizes,
        (group, state): (GroupId, GroupState),
        count: &mut dyn FnMut(u64),
    ) -> Result<(), StoreError> {
        runs::commit(&View::open(to.clone())?, sizes, |commit| {
            commit.replace_group(group, state, |insert| {
                let mut sum = GroupSum::default();
                self.source.scan(group, &mut |key, row| {
                    sum.add(key, &row.meta);
                    count(copied_bytes(key, row));
                    insert(key, &row.meta, &self.source.value(group, key, row)?)
                })?;
                sum.check(&state).map_err(|reason| corrupt(format!("group {group}: {reason}")))
            })
        })
    }
}

impl std::fmt::Debug for OldStore {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("OldStore").field("states", &self.source.states).finish_non_exhaustive()
    }
}
