//! Scans of the old tables: the rows of the table `rows`, of its levels and of the packed history, merged in key order.

use std::{
    cmp::Ordering,
    collections::{BinaryHeap, binary_heap::PeekMut},
    sync::{Arc, OnceLock},
};

use redb::{OwnedAccessGuard, OwnedRange};

use super::{
    cursor::Cursor,
    levels::DELETION,
    row::{stored_row, verify_row},
};
use crate::{
    StoreError,
    store::{
        engine::{corrupt, engine_error, guarded},
        format::Head,
        range::ViewRow,
    },
};

type Guard = OwnedAccessGuard<&'static [u8]>;
type TableRange = OwnedRange<&'static [u8], &'static [u8]>;

/// Consecutive deletions in the levels that a scan skips before it requests their removal.
pub(super) const SKIPPED_MAX: usize = 1_024;

/// The key from which a scan skipped more than [`SKIPPED_MAX`] deletions.
pub(super) type DeletedFrom = Arc<OnceLock<Vec<u8>>>;

/// A row that is not verified yet, if it is from the table.
enum OldRow {
    Table { key: Guard, row: Guard },
    Packed { key: Vec<u8>, head: Head, inline: Vec<u8> },
}

impl OldRow {
    /// The key, without its group.
    fn key(&self) -> &[u8] {
        match self {
            OldRow::Table { key, .. } => &key.value()[8..],
            OldRow::Packed { key, .. } => key,
        }
    }

    fn verify(self) -> Result<ViewRow, StoreError> {
        let own = self.key().into();
        let row = match self {
            OldRow::Table { key, row } => verify_row(key.value(), row.value())?,
            OldRow::Packed { head, inline, .. } => stored_row((head, inline)),
        };
        Ok(ViewRow { key: own, row, version: None })
    }
}

/// Rows of one group in key order.
pub(in crate::store) struct OldRange {
    /// `None` after the table's last row.
    rows: Option<TableRange>,
    /// `None` if no level has rows in the range.
    levels: Option<Box<LevelScan>>,
    /// The next row of the table and its levels, if it was read already.
    ahead: Option<OldRow>,
    runs: BinaryHeap<HeapCursor>,
    /// The key at which the runs end.
    end: Option<Vec<u8>>,
}

impl OldRange {
    /// Merges a range of the table with the rows of cursors before `end`.
    pub(super) fn new(
        rows: TableRange,
        levels: Option<LevelScan>,
        cursors: Vec<Cursor>,
        end: Option<&[u8]>,
    ) -> OldRange {
        let end = end.filter(|_| !cursors.is_empty()).map(<[u8]>::to_vec);
        let runs = cursors.into_iter().map(|cursor| HeapCursor(Box::new(cursor))).collect();
        OldRange { rows: Some(rows), levels: levels.map(Box::new), ahead: None, runs, end }
    }

    pub fn next_row(&mut self) -> Result<Option<ViewRow>, StoreError> {
        guarded(|| self.next_unverified()?.map(OldRow::verify).transpose())
    }

    fn next_unverified(&mut self) -> Result<Option<OldRow>, StoreError> {
        if self.ahead.is_none() {
            self.ahead = match &mut self.levels {
                Some(levels) => levels.next(&mut self.rows)?,
                None => next_of_table(&mut self.rows)?,
            };
        }
        let limit = self.ahead.as_ref().map(OldRow::key).or(self.end.as_deref());
        let is_next = |run: &PeekMut<'_, HeapCursor>| limit.is_none_or(|limit| run.0.key() < limit);
        let Some(mut run) = self.runs.peek_mut().filter(is_next) else { return Ok(self.ahead.take()) };
        let (head, inline) = run.0.row();
        let row = OldRow::Packed { key: run.0.key().to_vec(), head, inline: inline.to_vec() };
        if !run.0.advance()? {
            PeekMut::pop(run);
        }
        Ok(Some(row))
    }
}

fn next_of_table(rows: &mut Option<TableRange>) -> Result<Option<OldRow>, StoreError> {
    let Some(entry) = rows.as_mut().and_then(Iterator::next) else {
        *rows = None;
        return Ok(None);
    };
    let (key, row) = entry.map_err(engine_error)?;
    if key.value().len() < 8 {
        return Err(corrupt("a row has no group".into()));
    }
    Ok(Some(OldRow::Table { key, row }))
}

/// The rows and deletions that the levels have in a range. They hide the table's rows.
pub(super) struct LevelScan {
    /// The newest level is first. Invariant: each cursor is before `end`.
    cursors: Vec<Cursor>,
    end: Option<Vec<u8>>,
    /// The table's next row, if it was read already.
    below: Option<OldRow>,
    deleted_from: DeletedFrom,
}

impl LevelScan {
    pub fn new(mut cursors: Vec<Cursor>, end: Option<Vec<u8>>, deleted_from: DeletedFrom) -> LevelScan {
        cursors.retain(|cursor| end.as_deref().is_none_or(|end| cursor.key() < end));
        LevelScan { cursors, end, below: None, deleted_from }
    }

    fn next(&mut self, rows: &mut Option<TableRange>) -> Result<Option<OldRow>, StoreError> {
        let (mut first_skipped, mut skipped) = (None, 0);
        loop {
            if self.below.is_none() {
                self.below = next_of_table(rows)?;
            }
            let is_next =
                |cursor: &&Cursor| self.below.as_ref().is_none_or(|row| cursor.key()[8..] <= *row.key());
            let Some(cursor) = self.cursors.iter().min_by_key(|cursor| cursor.key()).filter(is_next) else {
                return Ok(self.below.take());
            };
            let (head, inline) = cursor.row();
            let (mut key, inline) = (cursor.key().to_vec(), inline.to_vec());
            self.pass(&key)?;
            if head != DELETION {
                key.drain(..8);
                return Ok(Some(OldRow::Packed { key, head, inline }));
            }
            let first = first_skipped.get_or_insert(key);
            skipped += 1;
            if skipped == SKIPPED_MAX {
                self.deleted_from.get_or_init(|| first.clone());
            }
        }
    }

    /// Moves all sources past the rows with this key.
    fn pass(&mut self, row_key: &[u8]) -> Result<(), StoreError> {
        self.below.take_if(|row| *row.key() == row_key[8..]);
        for at in (0..self.cursors.len()).rev() {
            let cursor = &mut self.cursors[at];
            if cursor.key() == row_key
                && !(cursor.advance()? && self.end.as_deref().is_none_or(|end| cursor.key() < end))
            {
                self.cursors.remove(at);
            }
        }
        Ok(())
    }
}

/// A cursor in a heap whose top has the lowest key.
struct HeapCursor(Box<Cursor>);

impl Ord for HeapCursor {
    fn cmp(&self, other: &HeapCursor) -> Ordering {
        other.0.key().cmp(self.0.key())
    }
}

impl PartialOrd for HeapCursor {
    fn partial_cmp(&self, other: &HeapCursor) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for HeapCursor {
    fn eq(&self, other: &HeapCursor) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for HeapCursor {}
