//! The room on each node's disk while a plan grows.
//!
//! Guarantee G-FULL-DISK-LEFT: replicas leave a filling disk while other nodes have room.
//!
//! A disk gives up replicas above [`FILLING_PERCENT`], and gets replicas only up to [`DISK_PERCENT_MAX`]. A replica that
//! has left a filling disk does not fit into the gap that it has left, so it does not return.
//!
//! The placer only estimates the space of a copy. The receiver decides: a node that has refused a shard's snapshot has
//! no room for that shard.

use types::{NodeId, topology::StorageReport};

use super::layout::Layout;

/// Share of its disk that a target may use with the new replica, in percent.
pub(super) const DISK_PERCENT_MAX: u64 = 80;
/// Share of its disk above which a node gives up copies and replicas, in percent.
pub(super) const FILLING_PERCENT: u64 = 90;

/// The size of a disk to which the percentages refer.
#[derive(Clone, Copy, Debug)]
pub(super) enum DiskSize {
    /// The whole disk: for a shard that needs a replica, and for an operator's move.
    Whole,
    /// The part that a node can fill before it refuses writes: for the moves that the placer chooses.
    Writable,
}

fn is_within(disk: &StorageReport, size: DiskSize, percent: u64, added_bytes: i128) -> bool {
    let size_bytes = match size {
        DiskSize::Whole => i128::from(disk.capacity_bytes),
        DiskSize::Writable => i128::from(disk.capacity_bytes) - i128::from(disk.required_bytes),
    };
    let used_bytes = disk.capacity_bytes.saturating_sub(disk.free_bytes);
    (i128::from(used_bytes) + added_bytes) * 100 <= size_bytes * i128::from(percent)
}

impl Layout<'_> {
    pub(super) fn disk(&self, node: NodeId) -> Option<&StorageReport> {
        self.input.facts.storage.get(&node).filter(|disk| disk.capacity_bytes > 0)
    }

    /// Whether a node stays within a share of its disk, with its copies and further bytes. An unknown disk does.
    pub(super) fn stays_within(&self, node: NodeId, size: DiskSize, percent: u64, bytes: u64) -> bool {
        let added_bytes = self.loads[&node].incoming_bytes.saturating_add(bytes);
        !self.input.facts.exhausted.contains(&node)
            && self.disk(node).is_none_or(|disk| is_within(disk, size, percent, added_bytes.into()))
    }

    fn has_refused(&self, at: usize, node: NodeId) -> bool {
        let disk = self.input.facts.storage.get(&node);
        disk.is_some_and(|disk| disk.refused_snapshots.contains(&self.shards[at].group))
    }

    /// Whether a target has room for the rest of its copy.
    pub(super) fn can_finish_copy(&self, at: usize, node: NodeId) -> bool {
        !self.has_refused(at, node) && self.stays_within(node, DiskSize::Whole, FILLING_PERCENT, 0)
    }

    /// Whether a node has room for a shard.
    pub(super) fn has_room(&self, at: usize, node: NodeId, size: DiskSize) -> bool {
        types::planted!(let size = if types::Planted::FillingDiskRefilled.is_planted() { DiskSize::Whole } else { size });
        let shard = &self.shards[at];
        let kept = shard.placement.on(node).filter(|_| shard.has_copy_on(node));
        if kept.is_some_and(|replica| self.input.facts.is_caught_up(shard.group, replica.member)) {
            // The replica needs no further space, but it may be leaving for lack of space.
            return matches!(size, DiskSize::Whole) || self.stays_within(node, size, DISK_PERCENT_MAX, 0);
        }
        // A snapshot stays on the disk until its rows are installed. Its file must leave the space that writes need.
        let peak_bytes = shard.bytes.saturating_mul(2);
        let takes_snapshot = |disk: &StorageReport| {
            let added_bytes = peak_bytes.saturating_add(self.loads[&node].incoming_bytes);
            is_within(disk, DiskSize::Writable, 100, i128::from(added_bytes))
        };
        types::planted!(let takes_snapshot = |disk| types::Planted::FillingDiskRefilled.is_planted() || takes_snapshot(disk));
        !self.has_refused(at, node)
            && self.stays_within(node, size, DISK_PERCENT_MAX, shard.bytes)
            && self.stays_within(node, size, FILLING_PERCENT, peak_bytes)
            && self.disk(node).is_none_or(takes_snapshot)
    }

    /// Whether a disk is too full, even after the moves under way. A node that copies is judged afterwards, since a
    /// snapshot takes its space only for a while. A replica can free twice the size of its rows. A lower guess would move
    /// too many replicas, and some would return.
    pub(super) fn is_filling(&self, node: NodeId) -> bool {
        let load = &self.loads[&node];
        load.copies == 0
            && self.disk(node).is_some_and(|disk| {
                !is_within(disk, DiskSize::Writable, FILLING_PERCENT, -2 * i128::from(load.outgoing_bytes))
            })
    }
}
