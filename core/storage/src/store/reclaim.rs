//! Background work in short jobs, outside the node's loop: the removal of a deleted group, and the merges of runs.

use std::{
    fmt, mem,
    sync::{Arc, Mutex, PoisonError},
};

use types::GroupId;

use super::{
    Store,
    engine::{ROW_REWRITE_BYTES, on_reserve},
    memtable::Memtable,
    runs::{self, MergeOrder, Sizes, WasteLimit},
    shrink::Slot,
    view::View,
};
use crate::{DiskError, StoreError, segments::SegmentFiles};

/// Rows of the catalog and of embedded files for which the removal of a group wants space.
const REMOVED_ROWS: u64 = 1_024;
/// The same on a full disk.
const REMOVED_ROWS_ON_RESERVE: u64 = 128;

/// Job that frees space, and changes no row of a living group. Jobs of one store run one at a time, in the order in
/// which they were begun.
pub struct ReclaimJob {
    slot: Arc<Slot>,
    segments: Arc<SegmentFiles>,
    forgotten: Mutex<Vec<Memtable>>,
    work: Work,
    number: u64,
}

#[derive(Debug)]
enum Work {
    Remove(GroupId, Sizes),
    Merge(Box<MergeOrder>),
}

/// The durable result of a [`ReclaimJob`], for [`Store::finish_reclaim`].
#[derive(Debug)]
pub struct ReclaimDone {
    number: u64,
    removed: Option<GroupId>,
    /// `None` if the job has only removed unused files.
    view: Option<Box<View>>,
}

impl ReclaimJob {
    /// Does a limited amount of work, in one durable commit.
    ///
    /// # Errors
    /// A [shortage](StoreError::is_shortage) if nothing was changed: then call [`Store::abort_reclaim`]. Every other
    /// error is final.
    pub fn run(&self) -> Result<ReclaimDone, StoreError> {
        // These changes may refer to files, which become unused with them.
        self.forgotten.lock().unwrap_or_else(PoisonError::into_inner).clear();
        let engine = self.slot.engine();
        engine.directory.remove_unused()?;
        let (group, sizes) = match &self.work {
            Work::Remove(group, sizes) => (*group, *sizes),
            Work::Merge(order) => {
                let view = order.run(&engine)?.then(|| View::open(engine).map(Box::new)).transpose()?;
                return Ok(ReclaimDone { number: self.number, removed: None, view });
            }
        };
        let remove = || {
            runs::commit(&View::open(engine.clone())?, sizes, |commit| {
                commit.remove_group(group);
                Ok(())
            })
        };
        match engine.check_space(REMOVED_ROWS, 0) {
            Err(StoreError::Disk(DiskError::NoSpace)) => {
                on_reserve(&*engine.files, REMOVED_ROWS_ON_RESERVE * ROW_REWRITE_BYTES, remove)?;
            }
            checked => checked.and_then(|()| remove())?,
        }
        let view = View::open(engine)?;
        self.segments.sweep(&view, true)?;
        Ok(ReclaimDone { number: self.number, removed: Some(group), view: Some(Box::new(view)) })
    }
}

impl Store {
    /// Begins to remove durable rows of a forgotten group. `None` if such a job is
    /// running, or if a running checkpoint or installation may still write rows of the group.
    pub fn begin_reclaim(&mut self, group: GroupId) -> Option<ReclaimJob> {
        if self.reclaiming.is_some() || self.frozen.is_some() || self.installing.contains_key(&group) {
            return None;
        }
        Some(self.begin_work(Work::Remove(group, self.sizes())))
    }

    /// Begins the next step of the merges, if any is due and no checkpoint or shrink is running.
    pub fn begin_merge(&mut self) -> Option<ReclaimJob> {
        if self.reclaiming.is_some() || self.frozen.is_some() || self.shrinking.is_some() {
            return None;
        }
        let full_below = if self.room.is_short { u64::MAX } else { self.full_merge_below };
        let (view, limit) =
            (self.view(), WasteLimit { is_quiet: self.is_quiet, full_below, ..WasteLimit::BUSY });
        let runs = &view.runs;
        let is_due = runs.totals.wants_merge(limit) || view.engine().directory.has_unused();
        // The shrink after a full merge must get its turn beside a steady load.
        if self.full_merge_below > 0 && !self.is_merging() {
            return None;
        }
        let deletions = runs.skipped_deletions().or_else(|| self.skipped_deletions.clone());
        if !is_due && deletions.is_none() {
            return None;
        }
        self.skipped_deletions = None;
        let order = MergeOrder { limit, deletions, ..self.merge_order() };
        Some(self.begin_work(Work::Merge(Box::new(order))))
    }

    pub(super) fn merge_order(&self) -> MergeOrder {
        MergeOrder { sizes: self.sizes(), room: self.room, limit: WasteLimit::BUSY, deletions: None }
    }

    /// Makes merges rewrite the present files wherever that frees space.
    pub fn request_full_merge(&mut self) {
        self.full_merge_below = self.view().engine().directory.next_number();
    }

    /// Whether the merges of [`Store::request_full_merge`] have work left, or any merge is running.
    pub fn is_merging(&self) -> bool {
        self.reclaiming.is_some_and(|(_, removed)| removed.is_none())
            || self.full_merge_below > 0 && self.totals().has_waste(self.full_merge_below)
    }

    /// Ends a [`Store::request_full_merge`].
    pub fn end_full_merge(&mut self) {
        self.full_merge_below = 0;
    }

    fn begin_work(&mut self, work: Work) -> ReclaimJob {
        let number = self.next_job();
        self.reclaiming = Some((number, if let Work::Remove(group, _) = work { Some(group) } else { None }));
        let forgotten = Mutex::new(mem::take(&mut self.forgotten));
        ReclaimJob { slot: self.slot.clone(), segments: self.segments.clone(), forgotten, work, number }
    }

    /// Ends a job. Returns the group that it has removed, if any.
    ///
    /// # Panics
    /// If the job was not begun here, or a job begun before it has not been finished.
    pub fn finish_reclaim(&mut self, done: ReclaimDone) -> Option<GroupId> {
        let number = self.reclaiming.take().map(|(number, _)| number);
        assert_eq!(number, Some(done.number), "a reclaim is finished once, by its own store");
        if let Some(view) = done.view {
            self.replace_view(done.number, *view);
        }
        done.removed
    }

    /// Ends a job that changed nothing for a shortage.
    ///
    /// # Panics
    /// If no such job is running.
    pub fn abort_reclaim(&mut self) {
        self.reclaiming.take().expect("only a running reclaim is aborted");
        self.end_full_merge();
    }
}

impl fmt::Debug for ReclaimJob {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReclaimJob").field("number", &self.number).finish_non_exhaustive()
    }
}
