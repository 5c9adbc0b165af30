//! Verification of a group's checkpoint outside the node's loop, and the store's part in [`crate::scrub`].

use std::collections::BTreeSet;

use types::GroupId;

use super::{Checkpoint, Store, engine::guarded};
use crate::{
    File, ReadRows, StoreError,
    scrub::{reads::MeteredReads, runs::RunPosition},
    segments::{Block, PinnedSegments, block_key},
};

/// A job that verifies the rows and segments of a group. It may run at the same time as other jobs.
#[derive(Debug)]
pub struct ScrubJob {
    rows: Checkpoint,
    group: GroupId,
    segments: PinnedSegments,
}

impl Store {
    /// Reads all rows of a group as of the last checkpoint and verifies every checksum. Returns the group's state
    /// hash, which equals that of [`Store::checkpointed`]. The call takes as long as reading the rows;
    /// [`Store::scrub_job`] can run on another thread.
    ///
    /// # Errors
    /// [`StoreError::Corrupt`] for a row, value or sum that does not match.
    pub fn scrub(&self, group: GroupId) -> Result<u128, StoreError> {
        self.view().scrub(group)
    }

    /// Returns [`Store::scrub`] as a job.
    pub fn scrub_job(&self, group: GroupId) -> ScrubJob {
        let rows = self.checkpoint_of(&[group]);
        ScrubJob { segments: self.pin_segments(&rows, group), rows, group }
    }

    /// Takes the names of the value files in which rewrites have found damage since the last call.
    pub fn take_damaged_files(&self) -> BTreeSet<String> {
        self.slot.engine().directory.take_damaged()
    }

    pub(crate) fn is_shrinking(&self) -> bool {
        self.shrinking.is_some()
    }

    /// Whether a running job may remove rows of a group that reads still see.
    pub(crate) fn may_drop_rows(&self, group: GroupId) -> bool {
        self.installing.contains_key(&group)
            || self.reclaiming.is_some_and(|(_, removed)| removed.is_some())
            || self.frozen.as_ref().is_some_and(|frozen| frozen.void.contains(&group))
    }
}

impl Checkpoint {
    /// The state file that has this checkpoint, even if a shorter copy has replaced it.
    pub(crate) fn file(&self) -> &dyn File {
        &*self.0.engine().file
    }

    pub(crate) fn scrub_catalog(&self, reads: &mut MeteredReads) -> Result<(), StoreError> {
        guarded(|| self.0.runs.catalog.verify(self.0.transaction().0)).map(|bytes| reads.count(bytes))
    }

    /// Verifies the next files of a group. Returns the position of the rest.
    pub(crate) fn scrub_runs(
        &self,
        from: RunPosition,
        reads: &mut MeteredReads,
        damaged: &mut Vec<(String, u64)>,
    ) -> Option<RunPosition> {
        self.0.runs.scrub(from, reads, damaged)
    }

    pub(crate) fn group_after(&self, last: Option<GroupId>) -> Option<GroupId> {
        self.0.groups().find(|group| Some(*group) > last)
    }
}

impl ScrubJob {
    /// Verifies the rows as [`Store::scrub`] does, and then all blocks.
    ///
    /// # Errors
    /// [`StoreError::Corrupt`] also for damaged blocks. That error is not final: the node repairs them.
    pub fn run(&self) -> Result<u128, StoreError> {
        let (group, hash) = (self.group, self.rows.0.scrub(self.group)?);
        let (mut first, mut damaged) = (None, 0_u64);
        self.rows.scan(group, &block_key(0, 0), None, &mut |key, row| {
            let Some((block, _)) = Block::of_row(key, &row.value) else { return false };
            if let Err(place) = self.segments.block(block).load() {
                first.get_or_insert(place);
                damaged += 1;
            }
            true
        })?;
        let Some(file) = first else { return Ok(hash) };
        let reason =
            format!("{damaged} blocks are damaged in all; the node repairs them from peers, so verify again");
        Err(StoreError::Corrupt { file, reason })
    }
}
