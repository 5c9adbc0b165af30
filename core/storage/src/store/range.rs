//! Scans of a checkpoint.

use super::{boundary::Share, key::Key, memtable::StoredRow, runs::RunScan};
use crate::StoreError;

/// A verified row of a checkpoint.
pub(crate) struct ViewRow {
    pub(super) key: Key,
    pub(super) row: StoredRow,
    /// For an event: the share of the version that it replaced, if the event has it.
    pub(super) version: Option<Share>,
}

impl ViewRow {
    pub(crate) fn key(&self) -> &[u8] {
        &self.key
    }
}

/// Rows of one group in key order.
pub(crate) struct ViewRange {
    pub(super) runs: Option<RunScan>,
}

impl ViewRange {
    pub(crate) fn next(&mut self) -> Result<Option<ViewRow>, StoreError> {
        self.runs.as_mut().map_or(Ok(None), RunScan::next_row)
    }
}
