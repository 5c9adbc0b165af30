//! The reads of one step, and their share of the scrub's rate.

use crate::{DiskError, File, StoreError};

/// Least bytes that a read counts as, so that the rate also limits the disk's operations.
const READ_COST_BYTES_MIN: u64 = 32 * 1024;

/// Totals of a step's reads.
#[derive(Debug)]
pub(crate) struct MeteredReads {
    pub bytes: u64,
    /// Bytes that count against the rate.
    pub cost_bytes: u64,
    cost_bytes_max: u64,
    /// The disk's last error, except for a read beyond a file's length.
    pub failure: Option<DiskError>,
    /// Whether a file could not be opened for lack of a handle. The step's findings mean nothing then.
    pub lacked_handle: bool,
}

impl MeteredReads {
    pub fn new(cost_bytes_max: u64) -> MeteredReads {
        MeteredReads { bytes: 0, cost_bytes: 0, cost_bytes_max, failure: None, lacked_handle: false }
    }

    /// Notes why a file could not be opened or read.
    pub fn note(&mut self, error: impl Into<StoreError>) {
        let error: StoreError = error.into();
        self.lacked_handle |= error.is_shortage();
        if let StoreError::Disk(error) = error {
            self.failure = Some(error);
        }
    }

    /// Reads from the device; `None` if the bytes are missing, or unreadable twice in a row.
    pub fn read(&mut self, file: &dyn File, offset: u64, bytes: u64) -> Option<Vec<u8>> {
        self.count(bytes);
        let mut buffer = vec![0; bytes as usize];
        if file.read_uncached_at(offset, &mut buffer).is_ok() {
            return Some(buffer);
        }
        if file.len().is_ok_and(|length| offset.saturating_add(bytes) <= length) {
            let Err(error) = file.read_uncached_at(offset, &mut buffer) else { return Some(buffer) };
            self.failure = Some(error);
        }
        None
    }

    /// Counts one operation that reads so many bytes.
    pub fn count(&mut self, bytes: u64) {
        self.bytes += bytes;
        self.cost_bytes += bytes.max(READ_COST_BYTES_MIN);
    }

    /// Counts bytes that were read through a cache, many in each operation of the disk.
    pub fn count_cached(&mut self, bytes: u64) {
        self.bytes += bytes;
        self.cost_bytes += bytes;
    }

    /// Whether the step should end.
    pub fn are_spent(&self) -> bool {
        self.cost_bytes >= self.cost_bytes_max
    }
}
