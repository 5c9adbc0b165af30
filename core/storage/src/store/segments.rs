//! The store's part in [`crate::segments`].

use std::collections::BTreeSet;

use types::GroupId;

use super::{StagedSnapshot, Store};
use crate::{
    ReadRows, StoreError,
    segments::{Block, BlockRead, SegmentChange, SegmentFiles, block_key},
};

impl Store {
    /// The segment files.
    pub fn segments(&self) -> &SegmentFiles {
        &self.segments
    }

    /// Prepares the read of a block, without reading the disk.
    pub fn block(&self, group: GroupId, block: Block) -> BlockRead {
        let memtables = self.frozen(group).into_iter().chain([&self.active]);
        let tail =
            memtables.filter_map(|memtable| memtable.groups.get(&group)).flat_map(|own| own.tails.of(block));
        BlockRead { files: self.segments.clone(), group, block, tail: tail.collect() }
    }

    /// Approximate memory of the batches that wait for the next checkpoint, in bytes.
    pub fn tail_bytes(&self) -> u64 {
        self.active.tail_bytes() + self.elsewhere.tail_bytes
    }

    /// Whether a group has batches that wait for the next checkpoint.
    pub fn has_tail(&self, group: GroupId) -> bool {
        self.active.groups.get(&group).is_some_and(|own| own.tails.bytes() > 0)
    }

    /// Whether a group has blocks in a file.
    pub fn has_segment(&self, group: GroupId, file: u64) -> Result<bool, StoreError> {
        let mut has = false;
        self.scan_meta(
            group,
            &block_key(file, 0),
            Some(&block_key(file.saturating_add(1), 0)),
            &mut |_, _| {
                has = true;
                false
            },
        )?;
        Ok(has)
    }

    /// The blocks that a snapshot has described since the last call, and that the last checkpoint does not have. They
    /// must be [restored](SegmentFiles::restore) before the snapshot is installed.
    pub fn missing_blocks(&self, staging: &mut StagedSnapshot) -> Result<Vec<Block>, StoreError> {
        let (group, mut missing) = (staging.group(), Vec::new());
        for (key, block) in staging.blocks.drain(..) {
            self.segments.hold(group);
            let own = self.view().get(group, &key, 0)?;
            if own.and_then(|own| Some(Block::of_row(&key, &own.value)?.0)) != Some(block) {
                missing.push(block);
            }
        }
        Ok(missing)
    }

    /// Takes the partitions of [`SegmentChange::Touch`]. The caller does so before it applies another group's entries.
    pub fn take_touched(&mut self) -> BTreeSet<(u64, u32)> {
        std::mem::take(&mut self.touched)
    }

    pub(super) fn note_segments(&mut self, group: GroupId, change: SegmentChange) {
        match change {
            SegmentChange::Append { file, position, bytes } => {
                self.active.append(group, file, position, bytes)
            }
            SegmentChange::Release => self.active.releases_segments = true,
            SegmentChange::Touch(stream, partition) => drop(self.touched.insert((stream, partition))),
        }
    }

    /// Whether a checkpoint would remove segment files, or make repairs durable.
    pub fn segments_want_checkpoint(&self) -> bool {
        self.active.releases_segments || self.segments.wants_checkpoint()
    }
}
