//! Returns free space to the file system. The engine reuses freed pages, but shortens its file only if the end
//! happens to be free. So the live rows are copied to a new file, which then replaces the old one.
//!
//! No read waits: open views keep reading the old file, whose space is returned when the last of them is closed. A
//! crash leaves either the old file or the new one, each complete: the new file gets its name only after all its
//! content is durable.

use std::{
    fmt,
    ops::Bound,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use redb::{CompactionMode, Key, ReadTransaction, ReadableTable, TableDefinition, WriteTransaction};

use crate::{
    DiskError, StoreError,
    store::{
        StoreOptions,
        engine::{
            Engine, NEW_STATE_FILE, STATE_FILE, engine_error, guarded, lacks_room, on_reserve, write_format,
        },
        runs::{CATALOG, CHUNKS},
        view::View,
    },
};

/// Smallest gain, in bytes, for which the file is copied without an operator's request.
const WORTH_BYTES_MIN: u64 = 32 * 1024 * 1024;
/// The engine doubles a full file, but adds at most this many bytes.
const GROWTH_STEP_BYTES_MAX: u64 = 4 * 1024 * 1024 * 1024;
/// Number of bytes copied between two checks of the free space.
const LOOK_EVERY_BYTES: u64 = 4 * 1024 * 1024;

/// The database that jobs write to, until a shorter copy replaces it.
#[derive(Debug)]
pub(super) struct Slot {
    current: Mutex<Arc<Engine>>,
    options: StoreOptions,
}

impl Slot {
    pub fn new(engine: Arc<Engine>, options: StoreOptions) -> Slot {
        Slot { current: Mutex::new(engine), options }
    }

    fn lock(&self) -> MutexGuard<'_, Arc<Engine>> {
        self.current.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn engine(&self) -> Arc<Engine> {
        self.lock().clone()
    }

    /// Moves the content at the file's end to unused pages before it, and cuts off the end. Returns false if
    /// another reader has the file open, or if not even the reserve has room for the commits.
    pub fn compact(&self) -> Result<bool, StoreError> {
        let mut current = self.lock();
        let Some(engine) = Arc::get_mut(&mut current) else { return Ok(false) };
        let compact = || guarded(|| engine.database.compact(CompactionMode::Balanced).map_err(engine_error));
        match on_reserve(&*engine.files, 0, compact) {
            Err(error) if error.is_shortage() => Ok(false),
            compacted => compacted.map(|_| true),
        }
    }
}

/// A job that measures the state file, and replaces it with a shorter copy if that frees enough space. The jobs of
/// a store run one at a time, in the order in which they were begun.
pub struct ShrinkJob {
    pub(super) slot: Arc<Slot>,
    pub(super) number: u64,
    /// Whether an operator requested the job. Then any gain is worth a copy.
    pub(super) asked: bool,
    /// Free space that the copy leaves for the log and for checkpoints, in bytes.
    pub(super) leaves_bytes: u64,
    /// See [`ShrinkJob::release_pages_first`].
    pub(super) releases_pages: bool,
    /// The replaced file. Closing it takes time, so it is closed on the thread that drops the job.
    pub(super) replaced: Mutex<Option<Arc<Engine>>>,
}

/// The result of a [`ShrinkJob`]; for [`super::Store::finish_shrink`].
#[derive(Debug)]
pub struct ShrinkDone {
    pub(super) number: u64,
    pub(super) view: Option<View>,
    shrunk: ShrinkResult,
    live_bytes: u64,
}

/// Result of shortening the state file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShrinkResult {
    /// Length of the file before, in bytes.
    pub before_bytes: u64,
    /// Length of the file after, in bytes.
    pub after_bytes: u64,
    /// Set if the disk had too little free space for a copy, or no inode or file handle. Then the file is unchanged.
    pub lacks_room: Option<SpaceShortage>,
}

/// Free space that a copy needs, and the free space that the disk had.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SpaceShortage {
    /// Free space that the copy needs, in bytes.
    pub required_bytes: u64,
    /// Free space of the disk, in bytes.
    pub free_bytes: u64,
}

impl ShrinkDone {
    /// Returns the size of the pages that were in use before the job.
    pub fn live_bytes(&self) -> u64 {
        self.live_bytes
    }

    /// Returns the change of the file's length.
    pub fn shrunk(&self) -> ShrinkResult {
        self.shrunk
    }
}

impl ShrinkJob {
    /// Makes the job begin with an empty commit. The engine counts the pages that a commit has freed as used until the
    /// next commit, which may never come on a disk that refuses puts.
    pub fn release_pages_first(&mut self) {
        self.releases_pages = true;
    }

    /// Whether a reader still uses the replaced file. Its space is freed when the job is dropped after that.
    pub fn is_read(&self) -> bool {
        let replaced = self.replaced.lock().unwrap_or_else(PoisonError::into_inner);
        replaced.as_ref().is_some_and(|engine| Arc::strong_count(engine) > 1)
    }

    /// Measures the file, and replaces it if that frees enough space.
    ///
    /// # Errors
    /// Every error is final. Lack of space is no error, but part of the result.
    pub fn run(&self) -> Result<ShrinkDone, StoreError> {
        let old = self.slot.engine();
        match old.directory.remove_unused() {
            Ok(()) | Err(DiskError::NoSpace) => {}
            Err(error) => return Err(error.into()),
        }
        if self.releases_pages {
            match old.check_space(0, 0) {
                Ok(()) => guarded(|| old.begin_write()?.commit().map_err(engine_error))?,
                Err(StoreError::Disk(DiskError::NoSpace)) => {}
                Err(error) => return Err(error),
            }
        }
        let before_bytes = old.file_bytes()?;
        let live_bytes = guarded(|| old.live_bytes())?;
        let done = |view, after_bytes, lacks_room| {
            let shrunk = ShrinkResult { before_bytes, after_bytes, lacks_room };
            ShrinkDone { number: self.number, view, shrunk, live_bytes }
        };
        let worth_it =
            if self.asked { live_bytes < before_bytes } else { has_lost_data(before_bytes, live_bytes) };
        if !worth_it {
            return Ok(done(None, before_bytes, None));
        }
        let required_bytes = live_bytes + live_bytes / 8 + self.leaves_bytes;
        let has_room = old.files.free_bytes()? >= required_bytes;
        let copied = has_room.then(|| copy(&old, self.slot.options, self.leaves_bytes)).transpose()?;
        let Some(new) = copied.flatten().map(Arc::new) else {
            let shortage = SpaceShortage { required_bytes, free_bytes: old.files.free_bytes()? };
            return Ok(done(None, before_bytes, Some(shortage)));
        };
        let after_bytes = new.file_bytes()?;
        if after_bytes >= before_bytes {
            drop(new);
            old.files.remove(NEW_STATE_FILE)?;
            return Ok(done(None, before_bytes, None));
        }
        old.files.rename(NEW_STATE_FILE, STATE_FILE)?;
        let view = View::open(new.clone())?;
        *self.slot.lock() = new;
        *self.replaced.lock().unwrap_or_else(PoisonError::into_inner) = Some(old);
        Ok(done(Some(view), after_bytes, None))
    }
}

/// Whether so much data has left a file that a copy is worthwhile: a third of what the file once held.
///
/// The file's last growth may never have been used, and a copy would grow in the same steps. So that part does not
/// count.
pub(super) fn has_lost_data(file_bytes: u64, live_bytes: u64) -> bool {
    let held_bytes = file_bytes - (file_bytes / 2).min(GROWTH_STEP_BYTES_MAX);
    live_bytes <= held_bytes - held_bytes / 3 && file_bytes - live_bytes >= WORTH_BYTES_MIN
}

/// Copies all tables to a new file, which is then durable under its temporary name. `None` if the disk lacks space, an
/// inode or a file handle. The old file is only read, so it is unchanged in any case.
fn copy(old: &Arc<Engine>, options: StoreOptions, leaves_bytes: u64) -> Result<Option<Engine>, StoreError> {
    let copied = guarded(|| {
        let new = old.create_copy(options)?;
        let write = new.begin_write()?;
        if copy_tables(old, &write, leaves_bytes)? {
            write.commit().map(|()| Some(new)).map_err(engine_error)
        } else {
            write.abort().map(|()| None).map_err(engine_error)
        }
    });
    if !matches!(copied, Ok(Some(_))) {
        match old.files.remove(NEW_STATE_FILE) {
            Ok(()) | Err(DiskError::NotFound(_)) => {}
            Err(error) => return Err(error.into()),
        }
    }
    copied.or_else(|error| if lacks_room(&error) { Ok(None) } else { Err(error) })
}

/// Copies the tables. Returns false if the disk became too full.
fn copy_tables(old: &Arc<Engine>, write: &WriteTransaction, leaves_bytes: u64) -> Result<bool, StoreError> {
    let view = View::open(old.clone())?;
    let mut room = SpaceMonitor { engine: old, leaves_bytes, copied_bytes: 0 };
    write_format(write)?;
    let (read, _) = view.transaction();
    Ok(copy_table(read, write, CATALOG, &mut room)? && copy_table(read, write, CHUNKS, &mut room)?)
}

/// Copies one table. Returns false if the disk became too full.
fn copy_table<K: Key + 'static>(
    read: &ReadTransaction,
    write: &WriteTransaction,
    table: TableDefinition<'_, K, &'static [u8]>,
    room: &mut SpaceMonitor<'_>,
) -> Result<bool, StoreError> {
    let mut copy = write.open_table(table).map_err(engine_error)?;
    let mut end = copy.lower_bound_mut(Bound::<K::SelfType<'_>>::Unbounded).map_err(engine_error)?;
    for entry in read.open_table(table).map_err(engine_error)?.iter().map_err(engine_error)? {
        let (key, value) = entry.map_err(engine_error)?;
        end.insert_before(key.value(), value.value()).map_err(engine_error)?;
        if !room.is_left_after(K::as_bytes(&key.value()).as_ref().len() + value.value().len())? {
            return Ok(false);
        }
    }
    end.close().map_err(engine_error)?;
    Ok(true)
}

/// Checks the free space from time to time.
struct SpaceMonitor<'a> {
    engine: &'a Engine,
    leaves_bytes: u64,
    copied_bytes: u64,
}

impl SpaceMonitor<'_> {
    fn is_left_after(&mut self, bytes: usize) -> Result<bool, DiskError> {
        self.copied_bytes += bytes as u64;
        if self.copied_bytes < LOOK_EVERY_BYTES {
            return Ok(true);
        }
        self.copied_bytes = 0;
        Ok(self.engine.files.free_bytes()? >= self.leaves_bytes)
    }
}

impl fmt::Debug for ShrinkJob {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ShrinkJob")
            .field("number", &self.number)
            .field("asked", &self.asked)
            .finish_non_exhaustive()
    }
}
