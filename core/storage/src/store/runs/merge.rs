//! The steps of merges. A step rewrites a few files, takes their range from the newer runs, and commits. No merge thus
//! delays a checkpoint for long, or needs much free space.

use std::{
    cmp::Reverse,
    sync::{Arc, atomic::Ordering::Relaxed},
};

use types::GroupId;

use super::{
    commit::{Commit, commit},
    cursor::{Cursor, MergedRuns, Scope},
    group::{GroupRuns, Kind, overlapping},
    plan::{Merge, Sizes, Totals, WasteLimit},
    read::SkippedDeletions,
    row::Body,
    writer::RunWriter,
};
use crate::{
    DiskError, StoreError,
    store::{DiskRoom, engine::Engine, key::Key, view::View},
};

/// Files that a job writes while the disk has room. They share one commit, which the next checkpoint waits for.
const FILES_PER_JOB: usize = 4;
/// Most files that a job reads for each written file. It ends a step through a range that is nearly all deleted.
const READ_PER_WRITTEN: u64 = 4;
/// Runs of rows beyond which checkpoints merge too, which paces the writes.
const DEPTH_MAX: usize = 12;
/// Jobs that a checkpoint runs for each further run. They write as much as a full memtable does.
const JOBS_PER_EXCESS_RUN: usize = 2;
/// A disk counts as full once fewer whole jobs fit above the space that puts need.
const SPARE_JOBS_MIN: u64 = 4;

/// The work of a job that merges.
#[derive(Clone, Debug)]
pub(in crate::store) struct MergeOrder {
    pub sizes: Sizes,
    pub room: DiskRoom,
    pub limit: WasteLimit,
    pub deletions: Option<SkippedDeletions>,
}

/// The work that a job may still do.
pub(super) struct Budget {
    files: usize,
    pub bytes: u64,
    /// Whether the disk is so full that a step must free the files that it reads.
    must_free: bool,
    has_merged: bool,
    /// Whether due work had to wait for free space, or for the end of a reader.
    pub is_blocked: bool,
}

impl Budget {
    pub fn spend(&mut self, bytes: u64) {
        (self.bytes, self.has_merged) = (self.bytes.saturating_sub(bytes), true);
    }
}

impl MergeOrder {
    /// Runs one job. Returns whether it has committed.
    pub fn run(&self, engine: &Arc<Engine>) -> Result<bool, StoreError> {
        let catalog = engine.catalog().clone();
        let (totals, file_bytes) = (Totals::of_all(&catalog), self.sizes.file_bytes);
        if self.deletions.is_none() && !totals.wants_merge(self.limit) {
            return Ok(false);
        }
        let free_bytes = engine.files.free_bytes()?;
        let must_free = free_bytes
            < self.room.for_puts.saturating_add(SPARE_JOBS_MIN * FILES_PER_JOB as u64 * file_bytes);
        // A snapshot or a backup may keep the files that earlier steps have replaced.
        let is_pinned_full =
            free_bytes < self.room.for_deletes && engine.directory.pinned_bytes(&totals) > file_bytes;
        let limit_of =
            |group| WasteLimit { kept_below: engine.directory.kept_below(group), must_free, ..self.limit };
        engine.check_space(0, file_bytes.min(totals.file_bytes + totals.table_bytes))?;
        let files = if must_free { 1 } else { FILES_PER_JOB };
        let mut budget = Budget {
            files,
            bytes: files as u64 * file_bytes,
            must_free,
            has_merged: false,
            is_blocked: false,
        };
        let mut groups =
            Vec::from_iter(catalog.groups.iter().filter(|(_, runs)| runs.totals.wants_merge(self.limit)));
        // Each unfinished merge takes space, so a full disk ends one before it begins the next.
        groups.sort_by_key(|(_, runs)| match must_free {
            true => {
                Reverse((runs.stacks.iter().any(|stack| !stack.merges.is_empty()), runs.totals.waste_bytes))
            }
            false => Reverse((false, runs.totals.depth as u64)),
        });
        commit(&View::open(engine.clone())?, self.sizes, |commit| {
            if let Some(deletions) = self.deletions.as_ref().filter(|_| !must_free) {
                commit.merge_deletions(deletions, &mut budget)?;
            }
            for &(group, runs) in &groups {
                let limit = limit_of(*group);
                budget.is_blocked |= limit.kept_below > 0;
                // The new files of a group that has just changed cannot be read yet.
                let is_readable = Arc::ptr_eq(runs, &commit.catalog.groups[group]);
                if budget.bytes > 0 && is_readable && !(is_pinned_full && limit.kept_below > 0) {
                    commit.merge_group(*group, limit, &mut budget)?;
                }
            }
            // Values have a budget of their own, or a busy node's merges would never leave them any.
            budget.bytes = files as u64 * file_bytes;
            groups.sort_by_key(|(_, runs)| Reverse(runs.totals.waste_bytes));
            for (group, runs) in groups {
                let limit = limit_of(*group);
                if budget.bytes > 0 && runs.values.due_rewrite(self.sizes, limit).is_some() {
                    commit.rewrite_values(*group, limit, &mut budget)?;
                }
            }
            if !budget.has_merged && (budget.is_blocked || must_free && self.deletions.is_some()) {
                return Err(DiskError::NoSpace.into());
            }
            Ok(true)
        })
    }

    /// Merges after a checkpoint, the longer the further the merges have fallen behind.
    pub fn catch_up(&self, engine: &Arc<Engine>) -> Result<(), StoreError> {
        let depth = || Totals::of_all(&engine.catalog()).depth;
        let mut jobs = 0;
        while jobs < JOBS_PER_EXCESS_RUN * depth().saturating_sub(DEPTH_MAX) {
            types::mark!("checkpoint_merges");
            match self.run(engine) {
                Ok(true) => jobs += 1,
                Err(error) if !error.is_shortage() => return Err(error),
                Ok(false) | Err(_) => break,
            }
        }
        Ok(())
    }
}

impl Commit<'_> {
    fn merge_deletions(&mut self, skipped: &SkippedDeletions, budget: &mut Budget) -> Result<(), StoreError> {
        let SkippedDeletions { group, start, end } = skipped.clone();
        let mut own = self.catalog.edit(group);
        if let Some(runs) = own.stacks[Kind::Rows as usize].span() {
            self.step((group, &mut own), Kind::Rows, Merge { runs, start, end: Some(end) }, budget)?;
            self.catalog.set(group, own, self.sink.sizes);
        }
        Ok(())
    }

    /// Runs a step of the newest merge in each stack. The history comes first, since it has little work.
    fn merge_group(
        &mut self,
        group: GroupId,
        limit: WasteLimit,
        budget: &mut Budget,
    ) -> Result<(), StoreError> {
        let mut own = self.catalog.edit(group);
        for kind in Kind::ALL.into_iter().rev() {
            if budget.bytes == 0 {
                break;
            }
            let due = own.due_merge(kind, self.sink.sizes, limit);
            if let Some(merge) = due.or_else(|| own.stacks[kind as usize].merges.pop()) {
                let rest = self.step((group, &mut own), kind, merge, budget)?;
                own.stacks[kind as usize].merges.extend(rest);
            }
        }
        self.catalog.set(group, own, self.sink.sizes);
        Ok(())
    }

    /// Merges the beginning of a range, and returns the rest.
    fn step(
        &mut self,
        (group, own): (GroupId, &mut GroupRuns),
        kind: Kind,
        merge: Merge,
        budget: &mut Budget,
    ) -> Result<Option<Merge>, StoreError> {
        let mut end = budget.must_free.then(|| first_kept(own, kind, &merge)).flatten().or(merge.end.clone());
        if end.as_ref().is_some_and(|end| *end <= merge.start) {
            budget.is_blocked = true;
            return Ok(Some(merge));
        }
        let stack = &mut own.stacks[kind as usize];
        // An older run may still have the row that a deletion hides.
        let is_oldest = stack.runs.range(..merge.runs.start()).next().is_none();
        let drops_deletions = is_oldest || types::has_bug!(types::Planted::MergeDropsDeletion.is_planted());
        let chunks = self.stored_chunks().clone();
        let (start, boundary) = (merge.start.clone(), own.boundary.clone());
        let scope = Arc::new(Scope { chunks, start, end: end.clone(), boundary, is_backward: false });
        let cursors =
            stack.runs.range(merge.runs.clone()).rev().filter_map(|(_, run)| Cursor::new(&scope, kind, run));
        let (mut rows, mut writer) = (MergedRuns::new(cursors.collect())?, RunWriter::new(group, kind));
        let read_bytes_max = READ_PER_WRITTEN * budget.files as u64 * self.sink.sizes.file_bytes;
        while let Some(cursor) = rows.first() {
            let (key, body) = (&cursor.rows.key[..], cursor.rows.body());
            if writer.files() == budget.files || rows.passed_bytes >= read_bytes_max {
                types::mark!("merge_in_steps");
                end = Some(key.into());
                break;
            }
            if !body.is_empty() {
                let inline = Body::decode(body).ok_or_else(|| cursor.file().malformed())?.inline();
                writer.push_encoded(&mut self.sink, key, body, inline.len())?;
            } else if !drops_deletions {
                writer.push_encoded(&mut self.sink, key, body, 0)?;
            }
            rows.advance()?;
        }
        // The new pieces take the place of the merged range, so that range leaves first.
        stack.remove(&Merge { end: end.clone(), ..merge.clone() });
        stack.insert(*merge.runs.start(), writer.finish(&mut self.sink)?);
        budget.spend(rows.passed_bytes);
        Ok(end.filter(|end| Some(end) != merge.end.as_ref()).map(|start| Merge { start, ..merge }))
    }
}

/// The start of the first piece in a merge whose file would stay for the values of versions.
fn first_kept(own: &GroupRuns, kind: Kind, Merge { runs, start, end }: &Merge) -> Option<Key> {
    let runs = own.stacks[kind as usize].runs.range(runs.clone());
    let pieces = runs.flat_map(|(_, run)| &run[overlapping(run, start, end.as_deref())]);
    let kept = pieces.filter(|piece| {
        own.kept.contains_key(&piece.file.info.number)
            || piece.file.referred_at.load(Relaxed) > own.state.revision
    });
    kept.map(|piece| &piece.start).min().cloned()
}
