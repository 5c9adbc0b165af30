//! Shortening of the state file: on request, and automatically once a good part of it is unused.

use keyspace::history;
use storage::{ShrinkDone, ShrinkResult};
use types::{GroupId, Now};

use super::Disk;
use crate::{
    api::{Fatal, NodeConfig, NodeEvent, Output, space_level::SpaceLevel},
    outbox::Outbox,
};

/// Length below which the file is shortened only on request, in bytes.
const FILE_BYTES_MIN: u64 = 64 * 1024 * 1024;
/// Length up to which the file is checked without a sign of unused space, in bytes.
const QUICK_CHECK_BYTES_MAX: u64 = 256 * 1024 * 1024;
/// Pause between two checks of the file, in milliseconds: normally, and while disk space is short.
const LOOK_EVERY_MS: (u64, u64) = (60_000, 5_000);
/// Ratio of the pause to the duration of the last check, which reads the whole file.
const PAUSE_TIMES: u64 = 50;
/// Longest wait of a requested shrink while the compacted history does not get shorter, in milliseconds.
const HISTORY_WAIT_MS: u64 = 10_000;

/// Progress of shortening the state file.
#[derive(Debug, Default)]
pub(super) struct ShrinkProgress {
    asked: Option<ShrinkStage>,
    /// Start of the job under way, and whether an operator requested it.
    begun: Option<(u64, bool)>,
    not_before_ms: u64,
    /// Length of the files of runs at the last request.
    run_bytes: u64,
    /// Rows were written or removed since the last check.
    changed: bool,
    /// Length of the file and size of its rows at the last check, in bytes.
    checked: Option<(u64, u64)>,
    /// Result of the last attempt.
    pub last: Option<ShrinkResult>,
}

impl ShrinkProgress {
    pub fn is_running(&self) -> bool {
        self.begun.is_some()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ShrinkStage {
    /// Removed rows have to leave memory first.
    ForCheckpoint {
        /// The fewest compacted revisions that were left, and the time at which they were first seen.
        least: u64,
        since_ms: u64,
    },
    /// That checkpoint is under way.
    Checkpointing,
    /// The shrink follows the merges that remove the waste of the runs.
    Merging,
}

impl Disk {
    /// Notes an operator's request to shorten the state file.
    pub fn request_shrink(&mut self, now: Now) {
        self.shrinking.run_bytes = self.store.run_bytes();
        self.shrinking
            .asked
            .get_or_insert(ShrinkStage::ForCheckpoint { least: u64::MAX, since_ms: now.mono_ms });
    }

    /// Begins to shorten the state file if that is due. Returns whether the caller must request a checkpoint first.
    pub fn shrink_when_due(
        &mut self,
        now: Now,
        config: &NodeConfig,
        raft_groups: impl FnOnce() -> Vec<GroupId>,
        out: &mut Outbox,
    ) -> Result<bool, Fatal> {
        if self.shrinking.is_running() {
            return Ok(false);
        }
        let mut must_checkpoint = false;
        if let Some(ShrinkStage::ForCheckpoint { least, since_ms }) = self.shrinking.asked {
            let left = self.compacted_revisions(raft_groups())?;
            let (least, since_ms) = (least, since_ms).min((left, now.mono_ms));
            if left > 0 && now.mono_ms < since_ms + HISTORY_WAIT_MS {
                self.shrinking.asked = Some(ShrinkStage::ForCheckpoint { least, since_ms });
                return Ok(false);
            }
            must_checkpoint = self.store.has_changes() || self.store.checkpoint_running();
            self.shrinking.asked = Some(ShrinkStage::Checkpointing);
            if !must_checkpoint {
                self.merge_for_shrink();
            }
        }
        let asked = self.shrinking.asked == Some(ShrinkStage::Merging);
        if asked && self.store.is_merging() {
            return Ok(false);
        }
        // A node that starts on a full disk does not know its free pages yet.
        let needs_count = self.shrinking.last.is_none() && self.room() < SpaceLevel::Everything;
        let looks = (self.shrinking.changed || needs_count)
            && now.mono_ms >= self.shrinking.not_before_ms
            && self.store.file_bytes() >= FILE_BYTES_MIN
            && self.is_worth_a_check(now);
        if !asked && !looks {
            return Ok(must_checkpoint);
        }
        if let Some(mut job) = self.store.begin_shrink(asked, self.copy_leaves_bytes(config, asked)) {
            if self.is_short(&config.limits) {
                job.release_pages_first();
            }
            if asked {
                self.shrinking.asked = None;
                self.store.end_full_merge();
            }
            self.shrinking.changed = false;
            self.shrinking.begun = Some((now.mono_ms, asked));
            out.push(Output::Shrink(job));
        }
        Ok(must_checkpoint)
    }

    /// Whether the file may have enough unused space. A check reads the whole file, and checkpoints wait meanwhile.
    fn is_worth_a_check(&mut self, now: Now) -> bool {
        let file_bytes = self.store.file_bytes();
        if file_bytes <= QUICK_CHECK_BYTES_MAX || self.room() < SpaceLevel::Everything {
            return true;
        }
        let lacked_room = self.shrinking.last.is_some_and(|last| last.lacks_room.is_some());
        let is_news = |rows_bytes: &u64| {
            let differs = |(file, rows)| file != file_bytes || *rows_bytes <= rows - rows / 8;
            lacked_room || self.shrinking.checked.is_none_or(differs)
        };
        let Some(rows_bytes) = self.store.sparse_file_rows_bytes().filter(is_news) else {
            self.shrinking.not_before_ms = now.mono_ms + LOOK_EVERY_MS.1;
            return false;
        };
        self.shrinking.checked = Some((file_bytes, rows_bytes));
        true
    }

    /// A checkpoint ended, or found no space.
    pub(super) fn shrink_after_checkpoint(&mut self) {
        self.space.follow_file(&self.store);
        self.shrinking.changed = true;
        if self.shrinking.asked == Some(ShrinkStage::Checkpointing) {
            self.merge_for_shrink();
        }
    }

    fn merge_for_shrink(&mut self) {
        self.shrinking.asked = Some(ShrinkStage::Merging);
        self.store.request_full_merge();
    }

    /// A merge or a removal ended. After a removal, the file is checked without a pause if disk space is short.
    pub(super) fn shrink_after_reclaim(&mut self, has_removed_group: bool) {
        self.space.follow_file(&self.store);
        self.shrinking.changed = true;
        if has_removed_group && self.room() < SpaceLevel::Everything {
            self.shrinking.not_before_ms = 0;
        }
    }

    /// Takes the result of a shrink job, and schedules the next check.
    pub fn on_shrink_done(&mut self, now: Now, done: ShrinkDone, out: &mut Outbox) -> Result<(), Fatal> {
        let (begun_ms, asked) = self.shrinking.begun.take().expect("it was begun here");
        let mut shrunk = done.shrunk();
        self.space.follow_file(&self.store);
        self.space.free_pages.on_counted(done.live_bytes());
        self.store.finish_shrink(done);
        // Without room for a copy, a requested shrink compacts the file in place, which pauses this node.
        if asked
            && shrunk.lacks_room.is_some()
            && let Some((before_bytes, after_bytes)) = self.store.compact()?
        {
            types::mark!("state_file_compacted_in_place");
            shrunk = ShrinkResult { before_bytes, after_bytes, lacks_room: None };
        }
        self.space.follow_file(&self.store);
        shrunk.before_bytes += self.store.run_bytes().max(if asked { self.shrinking.run_bytes } else { 0 });
        shrunk.after_bytes += self.store.run_bytes();
        let (usual_ms, short_ms) = LOOK_EVERY_MS;
        let least_ms = if self.room() < SpaceLevel::Everything { short_ms } else { usual_ms };
        let took_ms = now.mono_ms - begun_ms;
        self.shrinking.not_before_ms = now.mono_ms + least_ms.max(PAUSE_TIMES * took_ms);
        self.shrinking.last = Some(shrunk);
        out.push(Output::Event(NodeEvent::Shrunk { asked, shrunk }));
        Ok(())
    }

    /// Number of compacted revisions whose rows are still being removed.
    fn compacted_revisions(&self, groups: Vec<GroupId>) -> Result<u64, Fatal> {
        groups.into_iter().try_fold(0_u64, |sum, group| {
            let floor = history::floor(&self.store, group)?;
            Ok(sum.saturating_add(floor.revision.saturating_sub(floor.reclaimed)))
        })
    }
}
