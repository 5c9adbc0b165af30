//! Reads of the old tables, in one transaction.

use std::{collections::BTreeMap, iter, ops::Bound, sync::OnceLock};

use redb::{ReadOnlyTable, ReadTransaction, ReadableTable, ReadableTableMetadata, TableDefinition};
use types::{GroupId, limits::is_history_key};

use super::{
    history::{BLOCKS, Packed},
    levels::{DELETION, LEVELS, Levels},
    range::{DeletedFrom, LevelScan, OldRange, SKIPPED_MAX},
    row::{decode_row, decode_stored_state, stored_row, verify_row},
    tables::{GROUPS, ROWS, USAGE},
};
use crate::{
    GroupState, StoreError,
    store::{
        backward::{self, Layer},
        engine::{Engine, corrupt, engine_error, guarded},
        format::{Format, row_key},
        memtable::StoredRow,
        usage::DiskUsage,
    },
};

/// Generous sizes in format 4 of a row of the table `rows`, and of a block.
const COPIED_ROW_BYTES: u64 = 256;
const COPIED_BLOCK_BYTES: u64 = 6 * 1024;

type ByteTable = ReadOnlyTable<&'static [u8], &'static [u8]>;
type ByGroup<T> = BTreeMap<GroupId, T>;

/// Returns the states, and from format 3 on the usage.
pub(in crate::store) fn read_groups(
    read: &ReadTransaction,
    format: Format,
) -> Result<(ByGroup<GroupState>, ByGroup<DiskUsage>), StoreError> {
    let usage = (format >= Format::Levels).then(|| by_group(read, USAGE, DiskUsage::decode)).transpose()?;
    Ok((by_group(read, GROUPS, decode_stored_state)?, usage.unwrap_or_default()))
}

fn by_group<T>(
    read: &ReadTransaction,
    table: TableDefinition<'_, u64, &'static [u8]>,
    decode: fn(GroupId, &[u8]) -> Result<T, StoreError>,
) -> Result<ByGroup<T>, StoreError> {
    let mut all = BTreeMap::new();
    for entry in read.open_table(table).map_err(engine_error)?.iter().map_err(engine_error)? {
        let (group, stored) = entry.map_err(engine_error)?;
        let group = GroupId(group.value());
        all.insert(group, decode(group, stored.value())?);
    }
    Ok(all)
}

/// The rows of all groups.
pub(in crate::store) struct OldTables {
    pub format: Format,
    /// Estimated space of their copy in format 4, without values of more than 64 bytes.
    pub row_bytes: u64,
    /// The same with the long values that the copy includes, once it is known.
    pub(super) copy_bytes: OnceLock<u64>,
    pub deleted_from: DeletedFrom,
    rows: ByteTable,
    /// `None` in format 1.
    packed: Option<Packed>,
    /// `None` before format 3.
    levels: Option<(Levels, ByteTable)>,
}

impl OldTables {
    pub fn open(read: &ReadTransaction, engine: &Engine, format: Format) -> Result<OldTables, StoreError> {
        let open = |table| read.open_table(table).map_err(engine_error);
        let packed = (format >= Format::PackedHistory).then(|| Packed::open(read)).transpose()?;
        let levels = (format >= Format::Levels).then(|| open(LEVELS)).transpose()?;
        let levels = levels.map(|blocks| (engine.levels().clone(), blocks));
        // Each format has added one of these tables.
        let tables = [(ROWS, COPIED_ROW_BYTES), (BLOCKS, COPIED_BLOCK_BYTES), (LEVELS, COPIED_BLOCK_BYTES)];
        let mut row_bytes = 0_u64;
        for (table, bytes) in tables.into_iter().take(format as usize) {
            row_bytes =
                row_bytes.saturating_add(open(table)?.len().map_err(engine_error)?.saturating_mul(bytes));
        }
        Ok(OldTables {
            format,
            row_bytes,
            copy_bytes: OnceLock::new(),
            deleted_from: DeletedFrom::default(),
            rows: open(ROWS)?,
            packed,
            levels,
        })
    }

    pub fn history_runs(&self, group: GroupId) -> usize {
        self.packed.as_ref().map_or(0, |packed| packed.run_count(group))
    }

    pub fn level_rows(&self) -> Vec<u64> {
        self.levels.as_ref().map(|(levels, _)| levels.rows()).unwrap_or_default()
    }

    /// Returns a key's row. A search in the history starts at `revision`.
    pub fn get(&self, group: GroupId, key: &[u8], revision: u64) -> Result<Option<StoredRow>, StoreError> {
        let row_key = &row_key(group, key)[..];
        if let Some((levels, blocks)) = &self.levels
            && let Some(row) = levels.get(blocks, row_key)?
        {
            return Ok((row.0 != DELETION).then(|| stored_row(row)));
        }
        if let Some(row) = self.rows.get(row_key).map_err(engine_error)? {
            return verify_row(row_key, row.value()).map(Some);
        }
        match &self.packed {
            Some(packed) if is_history_key(key) => Ok(packed.get(group, key, revision)?.map(stored_row)),
            _ => Ok(None),
        }
    }

    /// A group's rows from `start` to before `end`, in key order. `start` is not above `end`.
    pub fn range(&self, group: GroupId, start: &[u8], end: Option<&[u8]>) -> Result<OldRange, StoreError> {
        let first = row_key(group, start);
        let after = match (end, group.0.checked_add(1)) {
            (Some(end), _) => Some(row_key(group, end)),
            (None, Some(next)) => Some(row_key(GroupId(next), &[])),
            (None, None) => None,
        };
        let bounds =
            (Bound::Included(first.as_slice()), after.as_deref().map_or(Bound::Unbounded, Bound::Excluded));
        guarded(|| {
            let cursors = self.packed.as_ref().map(|packed| packed.cursors(group, start, end)).transpose()?;
            let rows = self.rows.range_owned(bounds).map_err(engine_error)?;
            let levels =
                self.levels.as_ref().map(|(levels, blocks)| levels.cursors(blocks, &first, after.as_deref()));
            let levels = levels.transpose()?.filter(|cursors| !cursors.is_empty());
            let levels =
                levels.map(|cursors| LevelScan::new(cursors, after.clone(), self.deleted_from.clone()));
            Ok(OldRange::new(rows, levels, cursors.unwrap_or_default(), end))
        })
    }

    /// Like [`OldTables::range`], from the highest key down.
    pub fn range_back(&self, group: GroupId, start: &[u8], end: &[u8]) -> Result<Layer<'_>, StoreError> {
        let (first, after) = (row_key(group, start), row_key(group, end));
        let mut rows = guarded(|| {
            let levels = self.levels.as_ref().map(|(levels, blocks)| levels.layers(blocks, &first, &after));
            let mut layers = levels.transpose()?.unwrap_or_default();
            let table = self.rows.range_owned(first.as_slice()..after.as_slice()).map_err(engine_error)?;
            layers.push(Box::new(table.rev().map(|entry| {
                let (key, row) = entry.map_err(engine_error)?;
                let (head, _) = decode_row(key.value(), row.value())?;
                let key = key.value().get(8..).ok_or_else(|| corrupt("a row has no group".into()))?;
                Ok((key.to_vec(), Some(head.meta)))
            })));
            if let Some(packed) = &self.packed {
                layers.extend(packed.layers(group, start, end)?);
            }
            Ok(backward::merge(layers))
        })?;
        Ok(Box::new(iter::from_fn(move || {
            let (mut lowest, mut skipped) = (Vec::new(), 0);
            let row = loop {
                match rows.next() {
                    Some(Ok((key, None))) => (lowest, skipped) = (key, skipped + 1),
                    row => break row,
                }
            };
            if skipped >= SKIPPED_MAX {
                self.deleted_from.get_or_init(|| row_key(group, &lowest));
            }
            row
        })))
    }
}
