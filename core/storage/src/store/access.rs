//! Reads and writes of rows: reads merge the store's three layers, and writes go to the memtable.

use types::{
    GroupId,
    limits::{
        KEY_BYTES_MAX, ROW_KEY_BYTES_MAX, VALUE_BYTES_MAX, is_commit_key, is_history_key, is_journal_key,
        is_page_key, is_reserved_key,
    },
};

use super::{
    Store, backward,
    memtable::{Change, StoredRow},
    range::ViewRow,
};
use crate::{
    GroupState, ReadRows, Row, RowMeta, StoreError, WriteRows,
    rows::RECORD_BYTES_MAX,
    segments::{SegmentChange, is_stream_key},
    work::StoreWork,
};

impl Store {
    /// Returns the newest change of a key in the memtables.
    fn change(&self, group: GroupId, key: &[u8]) -> Option<&Change> {
        debug_assert!(self.has_rows_of(group), "group {group} was not lent");
        StoreWork::Lookup.count();
        let frozen = || self.frozen(group)?.change(group, key);
        self.active.change(group, key).or_else(frozen)
    }

    /// Visits every live row of a range in key order, from all layers, until `visit` returns false.
    fn walk(
        &self,
        group: GroupId,
        start: &[u8],
        end: Option<&[u8]>,
        visit: &mut RowVisitor<'_>,
    ) -> Result<(), StoreError> {
        debug_assert!(self.has_rows_of(group), "group {group} was not lent");
        if end.is_some_and(|end| end <= start) {
            return Ok(());
        }
        StoreWork::Lookup.count();
        let frozen = self.frozen(group).and_then(|frozen| frozen.range(group, start, end));
        let mut frozen = frozen.into_iter().flatten().peekable();
        let active = self.active.range(group, start, end);
        let mut active = active.into_iter().flatten().peekable();
        let mut range = self.view().range(group, start, end)?;
        let mut stored = range.next()?;
        loop {
            let newest = active.peek().map(|(key, _)| *key);
            let newer = frozen.peek().map(|(key, _)| *key);
            let oldest = stored.as_ref().map(|row| row.key());
            let Some(key) = [newest, newer, oldest].into_iter().flatten().min() else {
                return Ok(());
            };
            StoreWork::RowScanned.count();
            let in_active = newest == Some(key);
            let in_frozen = newer == Some(key);
            let at = if oldest == Some(key) { stored.take() } else { None };
            let advance = at.is_some();
            let change = frozen.next_if(|_| in_frozen);
            let change = active.next_if(|_| in_active).or(change);
            let proceed = match (change, &at) {
                (Some((key, Change::Put(row))), _) => visit(key, RowSource::Overlaid(row))?,
                (Some((_, Change::Delete)), _) => true,
                (None, Some(at)) => visit(at.key(), RowSource::Stored(at))?,
                (None, None) => unreachable!("the smallest key is in one of the layers"),
            };
            if !proceed {
                return Ok(());
            }
            if advance {
                stored = range.next()?;
            }
        }
    }

    fn begin_change(&mut self, group: GroupId) {
        assert!(!self.installing.contains_key(&group), "group {group} is installing a snapshot");
        let applying = *self.applying.get_or_insert(group);
        assert_eq!(applying, group, "an entry changes one group");
    }
}

/// Layer in which the newest version of a row was found.
enum RowSource<'a> {
    Overlaid(&'a StoredRow),
    Stored(&'a ViewRow),
}

/// Called with a key and its row. Returns whether to continue.
type RowVisitor<'a> = dyn FnMut(&[u8], RowSource<'_>) -> Result<bool, StoreError> + 'a;

impl ReadRows for Store {
    fn state(&self, group: GroupId) -> GroupState {
        debug_assert!(self.has_rows_of(group), "group {group} was not lent");
        let frozen = || self.frozen(group)?.state(group);
        self.active.state(group).or_else(frozen).unwrap_or_else(|| self.checkpointed(group))
    }

    fn meta(&self, group: GroupId, key: &[u8]) -> Result<Option<RowMeta>, StoreError> {
        self.meta_written(group, key, 0)
    }

    fn get(&self, group: GroupId, key: &[u8]) -> Result<Option<Row>, StoreError> {
        self.get_written(group, key, 0)
    }

    fn meta_written(
        &self,
        group: GroupId,
        key: &[u8],
        mod_revision: u64,
    ) -> Result<Option<RowMeta>, StoreError> {
        match self.change(group, key) {
            Some(Change::Put(row)) => Ok(Some(row.meta)),
            Some(Change::Delete) => Ok(None),
            None => self.view().meta(group, key, mod_revision),
        }
    }

    fn get_written(&self, group: GroupId, key: &[u8], mod_revision: u64) -> Result<Option<Row>, StoreError> {
        match self.change(group, key) {
            Some(Change::Put(row)) => self.view().load_stored(group, key, row).map(Some),
            Some(Change::Delete) => Ok(None),
            None => self.view().get(group, key, mod_revision),
        }
    }

    fn scan(
        &self,
        group: GroupId,
        start: &[u8],
        end: Option<&[u8]>,
        visit: &mut dyn FnMut(&[u8], Row) -> bool,
    ) -> Result<(), StoreError> {
        self.walk(group, start, end, &mut |key, found| {
            let row = match found {
                RowSource::Overlaid(row) => self.view().load_stored(group, key, row)?,
                RowSource::Stored(at) => self.view().row(group, at)?,
            };
            Ok(visit(key, row))
        })
    }

    fn scan_meta(
        &self,
        group: GroupId,
        start: &[u8],
        end: Option<&[u8]>,
        visit: &mut dyn FnMut(&[u8], RowMeta) -> bool,
    ) -> Result<(), StoreError> {
        self.walk(group, start, end, &mut |key, found| {
            let meta = match found {
                RowSource::Overlaid(row) => row.meta,
                RowSource::Stored(at) => self.view().row_meta(at)?,
            };
            Ok(visit(key, meta))
        })
    }

    fn scan_back(
        &self,
        group: GroupId,
        start: &[u8],
        end: &[u8],
        visit: &mut dyn FnMut(&[u8], RowMeta) -> bool,
    ) -> Result<(), StoreError> {
        debug_assert!(self.has_rows_of(group), "group {group} was not lent");
        if end <= start {
            return Ok(());
        }
        StoreWork::Lookup.count();
        let mut layers = Vec::from_iter(self.active.range_back(group, start, end));
        layers.extend(self.frozen(group).and_then(|frozen| frozen.range_back(group, start, end)));
        layers.push(self.view().range_back(group, start, end)?);
        backward::visit_rows(backward::merge(layers), visit)
    }
}

impl WriteRows for Store {
    fn put(&mut self, group: GroupId, key: &[u8], row: Row) {
        assert!(key.len() <= ROW_KEY_BYTES_MAX, "a key of {} bytes", key.len());
        assert!(row.value.len() <= VALUE_BYTES_MAX, "a value of {} bytes", row.value.len());
        let revision = self.state(group).revision;
        if is_reserved_key(key) && !is_history_key(key) {
            assert!(row.mod_revision >= revision, "a record's revision never goes back");
            assert!(
                row.value.len() <= RECORD_BYTES_MAX
                    || is_stream_key(key)
                    || is_page_key(key)
                    || is_journal_key(key)
                    || is_commit_key(key),
                "a record of {} bytes",
                row.value.len()
            );
        } else {
            assert!(row.mod_revision > revision, "a change has a new revision");
        }
        self.begin_change(group);
        StoreWork::RowWritten.count();
        self.active.put(group, key, row);
    }

    fn restore(&mut self, group: GroupId, key: &[u8], row: Row) {
        assert!(key.len() <= KEY_BYTES_MAX && !is_reserved_key(key), "a client's key");
        assert!(row.value.len() <= VALUE_BYTES_MAX, "a value of {} bytes", row.value.len());
        self.begin_change(group);
        StoreWork::RowWritten.count();
        self.active.put(group, key, row);
    }

    fn delete(&mut self, group: GroupId, key: &[u8]) {
        self.begin_change(group);
        StoreWork::RowWritten.count();
        self.active.delete(group, key);
    }

    fn move_row(
        &mut self,
        group: GroupId,
        from: &[u8],
        to: &[u8],
        mod_revision: u64,
    ) -> Result<(), StoreError> {
        assert!(to.len() <= ROW_KEY_BYTES_MAX && is_history_key(to), "rows are moved to the history");
        assert!(mod_revision > self.state(group).revision, "a change has a new revision");
        let row = match self.change(group, from) {
            Some(Change::Put(row)) => Some(row.clone()),
            Some(Change::Delete) => None,
            None => self.view().stored(group, from)?,
        };
        if let Some(mut row) = row {
            row.meta.mod_revision = mod_revision;
            self.begin_change(group);
            StoreWork::RowWritten.count();
            self.active.put_stored(group, to, row);
            StoreWork::RowWritten.count();
            self.active.delete(group, from);
        }
        Ok(())
    }

    fn change_segments(&mut self, group: GroupId, change: SegmentChange) {
        self.begin_change(group);
        self.note_segments(group, change);
    }

    fn set_state(&mut self, group: GroupId, state: GroupState) {
        self.begin_change(group);
        self.active.set_state(group, state);
        self.applying = None;
    }
}
