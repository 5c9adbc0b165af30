//! The state store: every group's rows, as of the last applied entry.
//!
//! It has three layers, newest first: the **active memtable** takes writes, the **frozen memtable** is being written
//! to disk, and the runs hold the last durable checkpoint. A crash loses only the memtables.
//! The write-ahead log has their entries, which are applied again.
//!
//! Guarantee G-CHECKPOINT: a job is durable as a whole or not at all, rows and group states together. Every
//! row and value read from disk was verified by checksum. Equal calls give equal bytes. The groups on disk need not
//! be equally new after a crash: all are from the same checkpoint, but groups apply their entries independently.
//!
//! The owner's duties: run jobs one at a time, in the order in which they were begun, and return their results in
//! that order; begin a checkpoint when [`Store::memtable_bytes`] passes its limit; run the jobs of
//! [`Store::begin_merge`]; drop [`SnapshotReader`]s in bounded time. See `core/storage/STORE.md`.

mod access;
mod backward;
mod beside;
mod boundary;
mod carried;
mod checkpoint;
mod convert;
pub(crate) mod engine;
mod fork;
pub(crate) mod format;
mod gaps;
mod install;
mod key;
mod lent;
mod memtable;
mod notes;
mod places;
pub(crate) mod range;
mod reclaim;
mod row_cache;
pub(crate) mod runs;
mod scrub;
mod segments;
mod shrink;
mod slabs;
mod space;
mod table;
mod usage;
mod varint;
pub(crate) mod verify;
pub(crate) mod view;
mod walk;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex},
};

use types::{GroupId, Limits, LogPosition};

pub use beside::Checkpoint;
pub use checkpoint::{CheckpointDone, CheckpointJob};
pub use convert::OldStore;
pub use engine::STATE_FILE;
pub use install::{InstallDone, InstallJob, StagedSnapshot};
pub use lent::LentRows;
pub use reclaim::{ReclaimDone, ReclaimJob};
pub use runs::exercise_decoders;
pub use scrub::ScrubJob;
pub(crate) use segments::end_file;
pub use shrink::{ShrinkDone, ShrinkJob, ShrinkResult, SpaceShortage};
pub use space::{DiskRoom, deletion_bytes};
pub use usage::DiskUsage;

use crate::{Files, GroupState, SnapshotReader, StoreError, rows::RECORD_BYTES_MAX, segments::SegmentFiles};
use engine::{Engine, ROW_REWRITE_BYTES};
use lent::ExternalUsage;
use memtable::Memtable;
use notes::ChangeNotes;
use shrink::Slot;
use view::View;

/// Options of a store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoreOptions {
    /// Memory for pages of the database, for the indexes of runs and for recently read rows, in bytes.
    pub cache_bytes: usize,
}

/// The rows and states of all groups on a node: durable rows in the state file, and newer ones in memory.
#[derive(Debug)]
pub struct Store {
    slot: Arc<Slot>,
    segments: Arc<SegmentFiles>,
    /// See [`Store::take_touched`].
    touched: BTreeSet<(u64, u32)>,
    /// See [`Store::take_notes`].
    notes: BTreeMap<GroupId, ChangeNotes>,
    /// Rows of the last checkpoint. `None` only within [`Store::compact`], and after it failed.
    view: Option<Arc<View>>,
    active: Memtable,
    /// The changes of [forgotten](Store::forget) groups. The next [`ReclaimJob`] frees them, since that would stall
    /// the node's loop.
    forgotten: Vec<Memtable>,
    /// The only groups of a [lent](Store::lend) store.
    lent: Option<Vec<GroupId>>,
    /// Zero unless this store is lent.
    elsewhere: ExternalUsage,
    frozen: Option<ImmutableMemtable>,
    /// Groups with an unfinished installation, each with the job's number.
    installing: BTreeMap<GroupId, u64>,
    /// Number of the unfinished [`ReclaimJob`], and the group that it removes.
    reclaiming: Option<(u64, Option<GroupId>)>,
    /// The range that a scan of an earlier view has asked to merge.
    skipped_deletions: Option<runs::SkippedDeletions>,
    /// See [`Store::request_full_merge`]: the first number of a later file, or 0.
    full_merge_below: u64,
    room: DiskRoom,
    /// See [`Store::set_quiet`].
    is_quiet: bool,
    /// Number of the unfinished job that shortens the state file.
    shrinking: Option<u64>,
    /// The group whose entry is being applied: its rows may have changed, but its state is not set yet.
    applying: Option<GroupId>,
    /// See [`Store::expect_memtables_of`].
    full_memtable_bytes: u64,
    /// See [`Store::place_values_above`].
    inline_bytes_max: u64,
    jobs_begun: u64,
    /// Number of the last job whose result is in `view`.
    job_finished: u64,
}

/// The memtable that a checkpoint job is writing.
#[derive(Clone, Debug)]
struct ImmutableMemtable {
    memtable: Arc<Memtable>,
    job: u64,
    /// Groups that began an installation after the checkpoint began. Their rows in this memtable are obsolete.
    void: BTreeSet<GroupId>,
}

impl ImmutableMemtable {
    fn of(&self, group: GroupId) -> Option<&Memtable> {
        (!self.void.contains(&group)).then_some(&*self.memtable)
    }
}

impl Store {
    /// Opens the store in this directory, or creates one. Removes files of interrupted starts and snapshots.
    ///
    /// # Errors
    /// [`StoreError::Corrupt`], [`StoreError::UnsupportedFormat`] and [`StoreError::OldFormat`] change nothing.
    pub fn open(files: Arc<dyn Files>, options: StoreOptions) -> Result<Store, StoreError> {
        let names = files.list()?;
        names.iter().filter(|name| install::is_staging_file(name)).try_for_each(|name| files.remove(name))?;
        let segments = Arc::new(SegmentFiles::new(files.clone(), &names));
        let engine = Arc::new(Engine::open(files, options)?);
        let view = Arc::new(View::open(engine.clone())?);
        Ok(Store {
            segments,
            touched: BTreeSet::new(),
            notes: BTreeMap::new(),
            slot: Arc::new(Slot::new(engine, options)),
            view: Some(view),
            active: Memtable::default(),
            forgotten: Vec::new(),
            lent: None,
            elsewhere: ExternalUsage::default(),
            frozen: None,
            installing: BTreeMap::new(),
            reclaiming: None,
            skipped_deletions: None,
            full_merge_below: 0,
            room: DiskRoom::default(),
            is_quiet: false,
            shrinking: None,
            applying: None,
            full_memtable_bytes: Limits::default().overlay_bytes,
            inline_bytes_max: runs::INLINE_BYTES_MAX,
            jobs_begun: 0,
            job_finished: 0,
        })
    }

    /// Names the size of the memtable at which the owner begins a checkpoint, in bytes. It decides the sizes of files.
    pub fn expect_memtables_of(&mut self, bytes: u64) {
        self.full_memtable_bytes = bytes;
    }

    /// Gives shorter values a place than usual, so that a small simulated store has many value files.
    ///
    /// # Panics
    /// If the store has changed since it was opened, or if the store's own records would get places.
    pub fn place_values_above(&mut self, bytes: u64) {
        assert!(self.active.is_empty() && self.frozen.is_none() && bytes >= RECORD_BYTES_MAX as u64);
        self.inline_bytes_max = bytes;
    }

    /// Returns the sizes of each group's rows at the last checkpoint.
    pub fn usage(&self) -> &BTreeMap<GroupId, DiskUsage> {
        self.view().usage()
    }

    /// Whether a checkpoint has work besides the changed rows: it would remove segment files, make repairs durable,
    /// or free space.
    pub fn wants_checkpoint(&self) -> bool {
        self.active.releases_segments || self.segments.wants_checkpoint() || self.frees_space()
    }

    /// Returns the groups with a state, in order.
    pub fn groups(&self) -> Vec<GroupId> {
        let mut groups: BTreeSet<GroupId> = self.view().groups().collect();
        groups.extend(self.active.groups.keys());
        if let Some(frozen) = &self.frozen {
            groups.extend(frozen.memtable.groups.keys().filter(|group| !frozen.void.contains(group)));
        }
        groups.into_iter().collect()
    }

    /// Returns the store's directory.
    pub fn files(&self) -> Arc<dyn Files> {
        self.slot.engine().files.clone()
    }

    /// Returns a group's state in the last durable checkpoint, from which a node continues after a crash.
    pub fn checkpointed(&self, group: GroupId) -> GroupState {
        self.view().state(group).unwrap_or_default()
    }

    /// Returns the approximate memory of the active memtable, in bytes.
    pub fn memtable_bytes(&self) -> u64 {
        self.active.bytes() + self.elsewhere.bytes
    }

    /// Whether the active memtable has changed or removed any row.
    pub fn has_changes(&self) -> bool {
        self.memtable_bytes() > 0 || self.has_removals()
    }

    /// Whether the active memtable has removed any row. Its space returns only after a checkpoint.
    pub fn has_removals(&self) -> bool {
        self.active.groups.values().any(|own| own.has_removals)
    }

    /// Like [`Store::memtable_bytes`], for the memtable that a checkpoint is writing.
    pub fn frozen_bytes(&self) -> u64 {
        self.frozen.as_ref().map_or(0, |frozen| frozen.memtable.bytes())
    }

    /// Returns the memory that the active memtable would have if all its groups had as many changes as this group.
    pub fn memtable_bytes_at_pace_of(&self, group: GroupId) -> u64 {
        self.active.group_bytes(group) * (self.active.groups.len() + self.elsewhere.groups) as u64
    }

    /// Whether a checkpoint was begun and neither finished nor aborted.
    pub fn checkpoint_running(&self) -> bool {
        self.frozen.is_some()
    }

    /// Whether a job was begun after the running checkpoint, and so must be finished after it.
    pub fn has_job_behind_checkpoint(&self) -> bool {
        self.frozen.as_ref().is_some_and(|frozen| frozen.job < self.jobs_begun)
    }

    /// Freezes the memtable for a checkpoint. `None` if a checkpoint is running, or if there are no changes.
    ///
    /// # Panics
    /// In the middle of an entry, between changing a row and setting the state.
    pub fn begin_checkpoint(&mut self) -> Option<CheckpointJob> {
        if self.frozen.is_some() || self.active.is_empty() && !self.wants_checkpoint() {
            return None;
        }
        let memtable = std::mem::take(&mut self.active);
        Some(self.freeze(memtable))
    }

    /// Like [`Store::begin_checkpoint`], for one group without streams. The job may borrow from the
    /// [reserve](crate::reserve), so that it succeeds on a full disk. The other groups keep their changes in memory, as
    /// if they had applied their entries later.
    pub fn begin_small_checkpoint(&mut self, group: GroupId) -> Option<CheckpointJob> {
        if self.frozen.is_some() || !self.active.groups.contains_key(&group) || self.has_tail(group) {
            return None;
        }
        let memtable = self.active.remove_group(group);
        // A group's rows are neighbours, so they share their pages.
        let usage = self.usage().get(&group).copied().unwrap_or_default();
        let pages_bytes = 2 * usage.state_file_bytes();
        let bytes = (memtable.changes() * ROW_REWRITE_BYTES).min(pages_bytes) + 2 * memtable.bytes();
        Some(CheckpointJob { small_bytes: Some(bytes), ..self.freeze(memtable) })
    }

    fn freeze(&mut self, memtable: Memtable) -> CheckpointJob {
        assert_eq!(self.applying, None, "a checkpoint holds whole entries");
        let memtable = Arc::new(memtable);
        let number = self.next_job();
        self.frozen =
            Some(ImmutableMemtable { memtable: memtable.clone(), job: number, void: BTreeSet::new() });
        self.check_invariants();
        CheckpointJob {
            slot: self.slot.clone(),
            segments: self.segments.clone(),
            frozen: memtable,
            merges: Box::new(self.merge_order()),
            small_bytes: None,
            number,
        }
    }

    /// Ends a checkpoint that is durable. Reads now use its rows, and its memtable is freed.
    ///
    /// # Panics
    /// If the checkpoint is not the running one, or an installation begun before it has not been finished.
    pub fn finish_checkpoint(&mut self, done: CheckpointDone) {
        let frozen = self.frozen.take().expect("a checkpoint is finished once");
        assert_eq!(frozen.job, done.number, "a checkpoint's result is handed to its own store");
        self.replace_view(done.number, done.view);
    }

    /// Ends a checkpoint that could not be written for lack of space. Its changes become part of the next
    /// checkpoint.
    ///
    /// # Panics
    /// If no checkpoint is running.
    pub fn abort_checkpoint(&mut self) {
        let frozen = self.frozen.take().expect("only a running checkpoint is aborted");
        let mut memtable = Arc::unwrap_or_clone(frozen.memtable);
        frozen.void.iter().for_each(|group| drop(memtable.remove_group(*group)));
        memtable.merge(std::mem::take(&mut self.active));
        self.active = memtable;
        self.check_invariants();
    }

    /// Returns a snapshot of a group as of the last checkpoint, in chunks of `chunk_bytes` bytes of rows. Later
    /// changes do not affect it.
    ///
    /// # Errors
    /// If the checkpoint cannot be read.
    ///
    /// # Panics
    /// If `chunk_bytes` is 0 or above [`types::limits::SNAPSHOT_CHUNK_BYTES`].
    pub fn open_snapshot(&self, group: GroupId, chunk_bytes: usize) -> Result<SnapshotReader, StoreError> {
        SnapshotReader::open(self.view().only(&[group]), &self.segments, group, chunk_bytes)
    }

    /// Returns all groups as of the last checkpoint. They can be read while the store is used.
    pub fn checkpoint(&self) -> Checkpoint {
        Checkpoint(self.view().clone())
    }

    /// Like [`Store::checkpoint`], for a reader that may be slow. It keeps only the files that these
    /// groups have now. It has the states of all groups, and a read of another group's rows panics.
    pub fn checkpoint_of(&self, groups: &[GroupId]) -> Checkpoint {
        Checkpoint(self.view().only(groups))
    }

    /// Begins to receive a snapshot. An unfinished snapshot of the same group is discarded.
    ///
    /// # Errors
    /// [`StoreError::BadSnapshot`] while another snapshot of the group is being installed.
    pub fn begin_staging(&mut self, group: GroupId) -> Result<StagedSnapshot, StoreError> {
        self.check_not_installing(group)?;
        StagedSnapshot::create(self.slot.engine().files.clone(), group)
    }

    /// Like [`Store::begin_staging`], for a group without streams on a full disk. The snapshot stays in memory, and its
    /// installation borrows from the [reserve](crate::reserve). A piece that would need more is refused.
    pub fn begin_small_staging(&mut self, group: GroupId) -> Result<StagedSnapshot, StoreError> {
        self.check_not_installing(group)?;
        StagedSnapshot::in_memory(group, self.slot.engine().small_bytes_max()?)
    }

    fn check_not_installing(&self, group: GroupId) -> Result<(), StoreError> {
        if self.installing.contains_key(&group) {
            let reason = "another one is being installed".to_owned();
            return Err(StoreError::BadSnapshot { group, reason });
        }
        Ok(())
    }

    /// Begins to replace the group's rows with a received snapshot. Until [`Store::finish_install`], the group has
    /// the state of the last checkpoint and accepts no writes.
    ///
    /// # Errors
    /// [`StoreError::BadSnapshot`] if the snapshot is incomplete or does not end at `expected`. Then nothing has
    /// changed.
    ///
    /// # Panics
    /// If the group already has an unfinished installation, in the middle of an entry, or if the snapshot is of
    /// another group.
    pub fn begin_install(
        &mut self,
        group: GroupId,
        staged: StagedSnapshot,
        expected: LogPosition,
    ) -> Result<InstallJob, StoreError> {
        assert_eq!(staged.group(), group, "a snapshot is installed in its own group");
        assert_eq!(self.applying, None, "a snapshot is installed between entries");
        assert!(!self.installing.contains_key(&group), "group {group} is installing a snapshot");
        let state = staged.check_complete(expected)?;
        self.end_notes(group);
        self.active.remove_group(group);
        if let Some(frozen) = &mut self.frozen {
            frozen.void.insert(group);
        }
        let number = self.next_job();
        self.installing.insert(group, number);
        self.check_invariants();
        let (slot, segments) = (self.slot.clone(), self.segments.clone());
        Ok(InstallJob { slot, segments, staged, state, sizes: self.sizes(), number })
    }

    /// Ends an installation. The group now has the state of the snapshot.
    ///
    /// # Panics
    /// If the installation was not begun here, or a job begun before it has not been finished.
    pub fn finish_install(&mut self, done: InstallDone) {
        let number = self.installing.remove(&done.group());
        assert_eq!(number, Some(done.number), "an install is finished once, by its own store");
        self.replace_view(done.number, done.view);
    }

    /// Forgets the changes of a deleted group that no checkpoint contains. The group accepts no more writes.
    ///
    /// # Panics
    /// In the middle of an entry.
    pub fn forget(&mut self, group: GroupId) {
        assert_eq!(self.applying, None, "a group is forgotten between entries");
        self.segments.release(group);
        self.end_notes(group);
        self.forgotten.push(self.active.remove_group(group));
        if let Some(frozen) = &mut self.frozen {
            frozen.void.insert(group);
        }
        self.check_invariants();
    }

    /// Frees the changes of forgotten groups, for a caller that runs no [`ReclaimJob`].
    pub fn free_forgotten(&mut self) {
        self.forgotten.clear();
    }

    /// Begins to free unused space in the state file. With `asked`, any gain is enough. The copy leaves
    /// `leaves_bytes` of the disk free. `None` if such a job is running.
    pub fn begin_shrink(&mut self, asked: bool, leaves_bytes: u64) -> Option<ShrinkJob> {
        if self.shrinking.is_some() {
            return None;
        }
        let number = self.next_job();
        self.shrinking = Some(number);
        let (slot, replaced) = (self.slot.clone(), Mutex::default());
        Some(ShrinkJob { slot, number, asked, leaves_bytes, releases_pages: false, replaced })
    }

    /// From now on the store reads the file that the job left.
    ///
    /// # Panics
    /// If it was not begun here, or a job begun before it has not been finished.
    pub fn finish_shrink(&mut self, done: ShrinkDone) {
        assert_eq!(self.shrinking.take(), Some(done.number), "a shrink is finished once, by its own store");
        if let Some(view) = done.view {
            self.replace_view(done.number, view);
        }
    }

    /// Shortens the state file in place, which needs no further space. The caller waits while the content at the
    /// file's end is moved. Returns the file's length before and after, or `None` if nothing was done because a job
    /// is running or another reader has the file open.
    ///
    /// # Errors
    /// Every error is final.
    ///
    /// # Panics
    /// In the middle of an entry.
    pub fn compact(&mut self) -> Result<Option<(u64, u64)>, StoreError> {
        assert_eq!(self.applying, None, "a store is compacted between entries");
        let jobs = self.frozen.is_some() || self.reclaiming.is_some() || self.shrinking.is_some();
        if jobs || !self.installing.is_empty() || Arc::strong_count(self.view()) > 1 {
            return Ok(None);
        }
        let before_bytes = self.file_bytes();
        self.view = None;
        let compacted = self.slot.compact()?;
        self.view = Some(Arc::new(View::open(self.slot.engine())?));
        Ok(compacted.then(|| (before_bytes, self.file_bytes())))
    }

    fn view(&self) -> &Arc<View> {
        self.view.as_ref().expect("a store whose compaction failed is not used again")
    }

    fn next_job(&mut self) -> u64 {
        self.jobs_begun += 1;
        self.jobs_begun
    }

    fn replace_view(&mut self, job: u64, view: View) {
        assert!(job > self.job_finished, "jobs are finished in the order in which they were begun");
        self.job_finished = job;
        let skipped = self.view().runs.skipped_deletions();
        self.skipped_deletions = skipped.or(self.skipped_deletions.take());
        self.view = Some(Arc::new(view));
        self.check_invariants();
    }

    /// Returns the memtable that is being written, unless its rows of this group are obsolete.
    fn frozen(&self, group: GroupId) -> Option<&Memtable> {
        self.frozen.as_ref()?.of(group)
    }

    fn check_invariants(&self) {
        for (group, job) in &self.installing {
            assert!(!self.active.groups.contains_key(group), "an installing group takes no writes");
            assert!(*job > self.job_finished, "jobs are finished in the order in which they were begun");
        }
        let frozen = self.frozen.as_ref();
        assert!(frozen.is_none_or(|frozen| frozen.job > self.job_finished));
    }
}
