//! The rows of a replica in the state store, as a batch of its log entries changes them.
//!
//! A merged value can be longer than one row. The rest is then in rows of its own.

use leaderless::Rows;
use storage::{GroupState, ReadRows, Row, RowMeta, Store, StoreError, WriteRows, rows::row_hash};
use types::{GroupId, rows::LeaderlessPart};

/// Length of each part of a long row except the last, in bytes. Part of the format on disk: with another length, stored
/// rows would be read truncated.
const ROW_PART_BYTES: usize = 1_536 * 1024;
// The store must accept such rows.
const _: () = assert!(ROW_PART_BYTES <= types::limits::VALUE_BYTES_MAX);

/// A group's rows, for a batch of entries that are applied together.
pub(super) struct StoreRows<'a> {
    store: &'a mut Store,
    group: GroupId,
    state: GroupState,
    /// The first failure. It is kept because setting a row returns no result.
    failed: Option<StoreError>,
}

impl<'a> StoreRows<'a> {
    /// The rows, for applying the next entries, if there are any.
    pub fn new(store: &'a mut Store, group: GroupId) -> StoreRows<'a> {
        let state = store.state(group);
        StoreRows { store, group, state, failed: None }
    }

    /// Ends the batch: records that `entries` more entries are applied.
    ///
    /// # Errors
    /// When the store failed meanwhile.
    pub fn end(self, term: u64, entries: u64) -> Result<(), StoreError> {
        let index = self.state.applied_index + entries;
        let state = GroupState { applied_index: index, applied_term: term, revision: index, ..self.state };
        self.store.set_state(self.group, state);
        self.failed.map_or(Ok(()), Err)
    }

    /// Sets one row, and returns the metadata of the previous row.
    fn set(&mut self, key: &[u8], value: Option<Vec<u8>>) -> Result<Option<RowMeta>, StoreError> {
        let old = self.store.meta(self.group, key)?;
        if let Some(old) = &old {
            self.state.state_hash = self.state.state_hash.wrapping_sub(row_hash(key, old));
            self.state.keys -= 1;
            self.state.bytes -= key.len() as u64 + old.value_bytes;
        }
        let Some(value) = value else {
            if old.is_some() {
                self.store.delete(self.group, key);
            }
            return Ok(old);
        };
        let index = self.state.applied_index + 1;
        let row = Row {
            create_revision: old.map_or(index, |old| old.create_revision),
            mod_revision: index,
            version: old.map_or(1, |old| old.version + 1),
            lease: None,
            value,
        };
        let new = RowMeta::of(&row);
        self.state.state_hash = self.state.state_hash.wrapping_add(row_hash(key, &new));
        self.state.keys += 1;
        self.state.bytes += key.len() as u64 + new.value_bytes;
        self.store.put(self.group, key, row);
        Ok(old)
    }

    /// Sets a row and its continuation rows. A full part means that another part follows.
    fn set_all(&mut self, key: &[u8], mut row: Option<Vec<u8>>) -> Result<(), StoreError> {
        for number in 0.. {
            let is_full = |part: &&mut Vec<u8>| part.len() >= ROW_PART_BYTES;
            let rest = row.as_mut().filter(is_full).map(|part| part.split_off(ROW_PART_BYTES));
            let old = self.set(&part_key(key, number), row)?;
            let more = old.is_some_and(|old| old.value_bytes == ROW_PART_BYTES as u64);
            row = rest;
            if row.is_none() && !more {
                break;
            }
        }
        Ok(())
    }

    fn read(&self) -> ReadOnlyRows<'_> {
        ReadOnlyRows { rows: &*self.store, group: self.group }
    }
}

/// Read-only view of the same rows.
pub(crate) struct ReadOnlyRows<'a> {
    pub rows: &'a dyn ReadRows,
    pub group: GroupId,
}

impl ReadOnlyRows<'_> {
    fn rest(&self, key: &[u8], value: &mut Vec<u8>) -> Result<(), StoreError> {
        for number in 1.. {
            if value.len() < number * ROW_PART_BYTES {
                break;
            }
            let part = self.rows.get(self.group, &part_key(key, number))?;
            value.extend(part.map(|row| row.value).unwrap_or_default());
        }
        Ok(())
    }
}

/// The key of a part of a row, from 0.
fn part_key(key: &[u8], number: usize) -> Vec<u8> {
    match number {
        0 => [&[LeaderlessPart::First as u8], key].concat(),
        _ => [&[LeaderlessPart::Continuation as u8, number as u8], key].concat(),
    }
}

impl Rows for ReadOnlyRows<'_> {
    type Error = StoreError;

    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        let Some(row) = self.rows.get(self.group, &part_key(key, 0))? else { return Ok(None) };
        let mut value = row.value;
        self.rest(key, &mut value)?;
        Ok(Some(value))
    }

    fn range(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
        visit: &mut dyn FnMut(&[u8], &[u8]) -> bool,
    ) -> Result<(), StoreError> {
        let start = part_key(start, 0);
        let end = end.map_or_else(|| vec![LeaderlessPart::First as u8 + 1], |end| part_key(end, 0));
        let mut result = Ok(());
        self.rows.scan(self.group, &start, Some(&end), &mut |key, row| {
            let (key, mut value) = (&key[1..], row.value);
            result = self.rest(key, &mut value);
            result.is_ok() && visit(key, &value)
        })?;
        result
    }

    fn keys_back(
        &self,
        start: &[u8],
        end: &[u8],
        visit: &mut dyn FnMut(&[u8]) -> bool,
    ) -> Result<(), StoreError> {
        self.rows
            .scan_back(self.group, &part_key(start, 0), &part_key(end, 0), &mut |key, _| visit(&key[1..]))
    }

    fn put(&mut self, _: &[u8], _: Vec<u8>) {
        unreachable!("these rows are only read");
    }

    fn delete(&mut self, _: &[u8]) {
        unreachable!("these rows are only read");
    }
}

impl Rows for StoreRows<'_> {
    type Error = StoreError;

    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        self.read().get(key)
    }

    fn range(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
        visit: &mut dyn FnMut(&[u8], &[u8]) -> bool,
    ) -> Result<(), StoreError> {
        self.read().range(start, end, visit)
    }

    fn keys_back(
        &self,
        start: &[u8],
        end: &[u8],
        visit: &mut dyn FnMut(&[u8]) -> bool,
    ) -> Result<(), StoreError> {
        self.read().keys_back(start, end, visit)
    }

    fn put(&mut self, key: &[u8], row: Vec<u8>) {
        if self.failed.is_none() {
            self.failed = self.set_all(key, Some(row)).err();
        }
    }

    fn delete(&mut self, key: &[u8]) {
        if self.failed.is_none() {
            self.failed = self.set_all(key, None).err();
        }
    }
}
