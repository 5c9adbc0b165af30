//! The state at the end of a leader's log: the rows of entries that the store has not applied yet, over the store.
//!
//! [`crate::apply`] has the same effect on these rows as it will have on the store, history included.

use std::{collections::BTreeMap, ops::Bound};

use storage::{GroupState, ReadRows, Row, RowMeta, StoreError, WriteRows, segments::SegmentChange};
use types::GroupId;

/// The changes of one group's unapplied entries. Its owner drops it when these entries may be replaced.
#[derive(Debug, Default)]
pub struct Pending {
    /// The newest change of each key, with the index of its entry.
    changes: BTreeMap<Vec<u8>, (u64, Change)>,
    /// The group, and its state after the last entry.
    last: Option<(GroupId, GroupState)>,
    /// The store's applied index when changes were last released.
    released: u64,
}

#[derive(Debug)]
enum Change {
    Put(Row),
    /// A row whose value is still in the store, under this key. No earlier pending entry changes that key.
    Moved(RowMeta, Vec<u8>),
    Delete,
}

impl Pending {
    /// The rows after the pending entries. It first releases the changes that `rows` has applied.
    pub fn over<'a>(&'a mut self, rows: &'a dyn ReadRows) -> PendingRows<'a> {
        if let Some((group, _)) = self.last {
            self.release(rows.state(group).applied_index);
        }
        PendingRows { pending: self, rows }
    }

    /// Frees the changes of the entries up to this index, which the store has applied.
    pub fn release(&mut self, applied_index: u64) {
        if applied_index != self.released {
            self.released = applied_index;
            self.changes.retain(|_, (index, _)| *index > applied_index);
            self.last = self.last.filter(|(_, state)| state.applied_index > applied_index);
        }
    }
}

/// The rows of a [`Pending`] and of its store. The state's `applied_index` is that of the last entry in either.
pub struct PendingRows<'a> {
    pending: &'a mut Pending,
    rows: &'a dyn ReadRows,
}

impl std::fmt::Debug for PendingRows<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.pending.fmt(f)
    }
}

/// Called with a key and its row. Returns whether to continue.
type Visitor<'a, T> = dyn FnMut(&[u8], T) -> bool + 'a;

impl Change {
    fn meta(&self) -> Option<RowMeta> {
        match self {
            Change::Put(row) => Some(RowMeta::of(row)),
            Change::Moved(meta, _) => Some(*meta),
            Change::Delete => None,
        }
    }

    fn row(&self, rows: &dyn ReadRows, group: GroupId) -> Result<Option<Row>, StoreError> {
        Ok(match self {
            Change::Put(row) => Some(row.clone()),
            Change::Moved(meta, from) => rows.get(group, from)?.map(|row| meta.with_value(row.value)),
            Change::Delete => None,
        })
    }
}

impl PendingRows<'_> {
    fn change(&self, key: &[u8]) -> Option<&Change> {
        self.pending.changes.get(key).map(|(_, change)| change)
    }

    /// Sets the change of a key, and returns the previous change.
    fn set(&mut self, group: GroupId, key: &[u8], change: Change) -> Option<Change> {
        let index = self.state(group).applied_index + 1;
        self.pending.changes.insert(key.to_vec(), (index, change)).map(|(_, change)| change)
    }

    /// Visits the changes of a range and the rows that `scan` finds in the store, in key order.
    fn merge<T>(
        &self,
        (start, end): (&[u8], Option<&[u8]>),
        scan: impl FnOnce(&mut Visitor<'_, T>) -> Result<(), StoreError>,
        read: impl Fn(&Change) -> Result<Option<T>, StoreError>,
        visit: &mut Visitor<'_, T>,
    ) -> Result<(), StoreError> {
        if end.is_some_and(|end| end <= start) {
            return Ok(());
        }
        let bounds = (Bound::Included(start), end.map_or(Bound::Unbounded, Bound::Excluded));
        let mut changes = self.pending.changes.range::<[u8], _>(bounds).peekable();
        // Visits all up to a row of the store, or up to the range's end, and returns whether to continue.
        let mut advance = |stored: Option<(&[u8], T)>| -> Result<bool, StoreError> {
            let until = stored.as_ref().map(|(key, _)| *key);
            while let Some((key, (_, change))) =
                changes.next_if(|(key, _)| until.is_none_or(|until| key.as_slice() <= until))
            {
                let proceed = read(change)?.is_none_or(|row| visit(key, row));
                if !proceed || until == Some(key.as_slice()) {
                    return Ok(proceed);
                }
            }
            Ok(stored.is_some_and(|(key, row)| visit(key, row)))
        };
        let mut proceed = Ok(true);
        scan(&mut |key, row| {
            proceed = advance(Some((key, row)));
            proceed == Ok(true)
        })?;
        if proceed? {
            advance(None)?;
        }
        Ok(())
    }
}

impl ReadRows for PendingRows<'_> {
    fn state(&self, group: GroupId) -> GroupState {
        self.pending.last.map_or_else(|| self.rows.state(group), |(_, state)| state)
    }

    fn meta(&self, group: GroupId, key: &[u8]) -> Result<Option<RowMeta>, StoreError> {
        self.change(key).map_or_else(|| self.rows.meta(group, key), |change| Ok(change.meta()))
    }

    fn get(&self, group: GroupId, key: &[u8]) -> Result<Option<Row>, StoreError> {
        self.change(key).map_or_else(|| self.rows.get(group, key), |change| change.row(self.rows, group))
    }

    fn meta_written(
        &self,
        group: GroupId,
        key: &[u8],
        mod_revision: u64,
    ) -> Result<Option<RowMeta>, StoreError> {
        self.change(key)
            .map_or_else(|| self.rows.meta_written(group, key, mod_revision), |change| Ok(change.meta()))
    }

    fn get_written(&self, group: GroupId, key: &[u8], mod_revision: u64) -> Result<Option<Row>, StoreError> {
        let stored = || self.rows.get_written(group, key, mod_revision);
        self.change(key).map_or_else(stored, |change| change.row(self.rows, group))
    }

    fn scan(
        &self,
        group: GroupId,
        start: &[u8],
        end: Option<&[u8]>,
        visit: &mut dyn FnMut(&[u8], Row) -> bool,
    ) -> Result<(), StoreError> {
        let read = |change: &Change| change.row(self.rows, group);
        self.merge((start, end), |visit| self.rows.scan(group, start, end, visit), read, visit)
    }

    fn scan_meta(
        &self,
        group: GroupId,
        start: &[u8],
        end: Option<&[u8]>,
        visit: &mut dyn FnMut(&[u8], RowMeta) -> bool,
    ) -> Result<(), StoreError> {
        let read = |change: &Change| Ok(change.meta());
        self.merge((start, end), |visit| self.rows.scan_meta(group, start, end, visit), read, visit)
    }
}

impl WriteRows for PendingRows<'_> {
    fn put(&mut self, group: GroupId, key: &[u8], row: Row) {
        self.set(group, key, Change::Put(row));
    }

    fn delete(&mut self, group: GroupId, key: &[u8]) {
        self.set(group, key, Change::Delete);
    }

    fn move_row(
        &mut self,
        group: GroupId,
        from: &[u8],
        to: &[u8],
        mod_revision: u64,
    ) -> Result<(), StoreError> {
        let moved = match self.set(group, from, Change::Delete) {
            Some(Change::Put(row)) => Some(Change::Put(Row { mod_revision, ..row })),
            Some(Change::Moved(..)) => unreachable!("rows of the history are not moved"),
            Some(Change::Delete) => None,
            None => self
                .rows
                .meta(group, from)?
                .map(|meta| Change::Moved(RowMeta { mod_revision, ..meta }, from.to_vec())),
        };
        if let Some(moved) = moved {
            self.set(group, to, moved);
        }
        Ok(())
    }

    /// No entry's effect depends on the bytes of segments.
    fn change_segments(&mut self, _: GroupId, _: SegmentChange) {}

    fn set_state(&mut self, group: GroupId, state: GroupState) {
        self.pending.last = Some((group, state));
    }
}
