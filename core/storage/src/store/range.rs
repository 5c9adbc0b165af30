//! Scans of a checkpoint: the rows of the runs, over those of the old tables.

use std::cmp::Ordering;

use super::{
    boundary::{Boundary, Share},
    key::Key,
    memtable::StoredRow,
    old::OldRange,
    runs::RunScan,
};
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
    runs: Option<RunScan>,
    old: Option<Box<OldRows>>,
}

struct OldRows {
    range: OldRange,
    boundary: Boundary,
    /// The next row, if it was read already.
    ahead: Option<ViewRow>,
}

impl ViewRange {
    pub(super) fn new(runs: Option<RunScan>, old: Option<OldRange>, boundary: &Boundary) -> ViewRange {
        let old = old.map(|range| Box::new(OldRows { range, boundary: boundary.clone(), ahead: None }));
        ViewRange { runs, old }
    }

    pub(crate) fn next(&mut self) -> Result<Option<ViewRow>, StoreError> {
        let Some(old) = &mut self.old else { return self.runs.as_mut().map_or(Ok(None), RunScan::next_row) };
        loop {
            while old.ahead.is_none()
                && let Some(at) = old.range.next_row()?
            {
                old.ahead = Some(at).filter(|at| !old.boundary.hides(&at.key, at.row.meta.mod_revision));
            }
            let Some(runs) = &mut self.runs else { return Ok(old.ahead.take()) };
            let order = |key: &[u8]| old.ahead.as_ref().map_or(Ordering::Less, |ahead| key.cmp(&ahead.key));
            match runs.key().map(order) {
                None | Some(Ordering::Greater) => return Ok(old.ahead.take()),
                Some(Ordering::Equal) => old.ahead = None,
                Some(Ordering::Less) => {}
            }
            if let Some(row) = runs.take()? {
                return Ok(Some(row));
            }
        }
    }
}
