//! Early syncs of the state file's large transactions.
//!
//! A copy or a merge can leave gigabytes in the page cache. One sync of all these pages fills the disk's queue, and the
//! log's syncs then wait long enough for an election. So a large transaction reaches the disk in small steps.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// Bytes that a transaction writes without an early sync. One sync of this size is brief, and faster than several.
const BURST_BYTES_MAX: u64 = 32 * 1024 * 1024;
/// Bytes between two early syncs.
const STEP_BYTES: u64 = 2 * 1024 * 1024;

/// Counts the bytes that were written to a file since its owner's last sync.
#[derive(Debug, Default)]
pub(super) struct WrittenBytes(AtomicU64);

impl WrittenBytes {
    /// Counts a write. Returns whether an early sync is due.
    pub fn add(&self, bytes: u64) -> bool {
        let before = self.0.fetch_add(bytes, Relaxed);
        let after = before + bytes;
        after >= BURST_BYTES_MAX && after / STEP_BYTES > before / STEP_BYTES
    }

    pub fn reset(&self) {
        self.0.store(0, Relaxed);
    }
}
