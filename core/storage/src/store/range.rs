//! Scans of a checkpoint: the rows of the table `rows` and of the packed history, merged in key order.

use std::{
    cmp::Ordering,
    collections::{BinaryHeap, binary_heap::PeekMut},
};

use redb::{AccessGuard, Range};

use crate::{
    StoreError,
    store::{
        engine::{corrupt, engine_error, guarded},
        format::{Head, decode_row},
        history::Cursor,
    },
};

type Guard = AccessGuard<'static, &'static [u8]>;

/// A position in a [`ViewRange`].
pub(crate) struct ViewRow(Source);

enum Source {
    Table { key: Guard, row: Guard },
    Packed { key: Vec<u8>, head: Head, inline: Vec<u8> },
}

impl ViewRow {
    /// The key, without its group.
    pub(crate) fn key(&self) -> &[u8] {
        match &self.0 {
            Source::Table { key, .. } => &key.value()[8..],
            Source::Packed { key, .. } => key,
        }
    }

    /// The verified head of the row, and its inline value.
    pub(super) fn decode(&self) -> Result<(Head, &[u8]), StoreError> {
        match &self.0 {
            Source::Table { key, row } => decode_row(key.value(), row.value()),
            Source::Packed { head, inline, .. } => Ok((*head, inline)),
        }
    }
}

/// Rows of one group in key order.
pub(crate) struct ViewRange {
    /// `None` after the table's last row.
    rows: Option<Range<'static, &'static [u8], &'static [u8]>>,
    /// The table's next row, if it was read already.
    ahead: Option<ViewRow>,
    runs: BinaryHeap<HeapCursor>,
    /// The key at which the runs end.
    end: Option<Vec<u8>>,
}

impl ViewRange {
    /// Merges a range of the table with the rows of cursors before `end`.
    pub(super) fn new(
        rows: Range<'static, &'static [u8], &'static [u8]>,
        cursors: Vec<Cursor>,
        end: Option<&[u8]>,
    ) -> ViewRange {
        let end = end.filter(|_| !cursors.is_empty()).map(<[u8]>::to_vec);
        let runs = cursors.into_iter().map(|cursor| HeapCursor(Box::new(cursor))).collect();
        ViewRange { rows: Some(rows), ahead: None, runs, end }
    }

    pub(crate) fn next(&mut self) -> Result<Option<ViewRow>, StoreError> {
        guarded(|| {
            if self.ahead.is_none() {
                self.ahead = self.next_of_table()?;
            }
            let limit = self.ahead.as_ref().map(ViewRow::key).or(self.end.as_deref());
            let is_next = |run: &PeekMut<'_, HeapCursor>| limit.is_none_or(|limit| run.0.key() < limit);
            let Some(mut run) = self.runs.peek_mut().filter(is_next) else { return Ok(self.ahead.take()) };
            let (head, inline) = run.0.row();
            let row = Source::Packed { key: run.0.key().to_vec(), head, inline: inline.to_vec() };
            if !run.0.advance()? {
                PeekMut::pop(run);
            }
            Ok(Some(ViewRow(row)))
        })
    }

    fn next_of_table(&mut self) -> Result<Option<ViewRow>, StoreError> {
        let Some(entry) = self.rows.as_mut().and_then(Iterator::next) else {
            self.rows = None;
            return Ok(None);
        };
        let (key, row) = entry.map_err(engine_error)?;
        if key.value().len() < 8 {
            return Err(corrupt("a row has no group".into()));
        }
        Ok(Some(ViewRow(Source::Table { key, row })))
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
