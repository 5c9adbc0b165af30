//! The rows of an old store in key order: its runs, over its levels, over the table `rows` and the packed history.

use std::{
    cell::Cell,
    collections::BTreeMap,
    iter,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use redb::{ReadOnlyTable, ReadableDatabase, ReadableTable, TableDefinition};
use types::GroupId;
use xxhash_rust::xxh3::xxh3_64;

use super::{blocks, rows};
use crate::{
    DiskError, GroupState, RowMeta, StoreError,
    store::{
        boundary::NO_BOUNDARY,
        engine::{Engine, engine_error, guarded},
        format::{Place, TableKey, corrupt_row},
        memtable::{StoredRow, Value},
        runs::{OldTables, RunReader},
    },
};

/// Table from a group and a key to the row, from format 1 on.
const ROWS: TableDefinition<'_, &[u8], &[u8]> = TableDefinition::new("rows");
/// Table from a group, a run and a last key to a block of the history, from format 2 on.
const HISTORY: TableDefinition<'_, &[u8], &[u8]> = TableDefinition::new("blocks");
/// Table from a level and a last key of [`ROWS`] to a block of changes, in format 3.
const LEVELS: TableDefinition<'_, &[u8], &[u8]> = TableDefinition::new("levels");
/// Table from a place to its value, up to format 4.
const VALUES: TableDefinition<'_, &TableKey, &[u8]> = TableDefinition::new("values");

/// The table `values` is in the order of the revisions, so a scan in key order reads one random page for each value. The
/// scan therefore also passes once through the file, which fills the operating system's cache. These are the length of
/// one sequential read, and the number of values after which the next follows.
const READ_AHEAD_BYTES: u64 = 1024 * 1024;
const VALUES_PER_READ_AHEAD: u64 = 16;

pub(super) type ByteTable = ReadOnlyTable<&'static [u8], &'static [u8]>;
/// A key without its group, and its row; `None` for a deletion.
pub(super) type LayerRow = (Vec<u8>, Option<StoredRow>);
/// One group's rows in one part of the store, in ascending order.
pub(super) type Layer = Box<dyn Iterator<Item = Result<LayerRow, StoreError>>>;
type RowVisitor<'a> = &'a mut dyn FnMut(&[u8], &StoredRow) -> Result<(), StoreError>;

/// The last checkpoint of an old store.
pub(super) struct OldSource {
    pub states: BTreeMap<GroupId, GroupState>,
    /// See [`super::OldStore::stop_when`].
    pub is_stopped: Arc<AtomicBool>,
    /// `None` before format 4.
    runs: Option<RunReader>,
    /// The groups whose migration to runs is unfinished.
    migrating: Vec<GroupId>,
    /// [`ROWS`], [`HISTORY`] and [`LEVELS`], as far as the store has them.
    tables: Vec<ByteTable>,
    values: ReadOnlyTable<&'static TableKey, &'static [u8]>,
    values_read: Cell<u64>,
    /// It is the last field, so that it is closed after its tables.
    pub engine: Engine,
}

impl OldSource {
    pub fn open(engine: Engine, old: OldTables) -> Result<OldSource, StoreError> {
        let (read, catalog) = (engine.database.begin_read().map_err(engine_error)?, engine.catalog().clone());
        let states = match old.has_catalog {
            true => catalog.groups.iter().map(|(group, own)| (*group, own.state)).collect(),
            false => rows::read_states(&read)?,
        };
        let runs = old.has_catalog.then(|| RunReader::open(&read, catalog)).transpose()?;
        let tables = [ROWS, HISTORY, LEVELS].into_iter().take(old.rows_format as usize);
        let tables =
            tables.map(|table| read.open_table(table).map_err(engine_error)).collect::<Result<_, _>>()?;
        let values = read.open_table(VALUES).map_err(engine_error)?;
        Ok(OldSource {
            states,
            is_stopped: Arc::default(),
            runs,
            migrating: old.migrating,
            tables,
            values,
            values_read: Cell::new(0),
            engine,
        })
    }

    /// The layers of a group. A key's row or deletion in an earlier layer hides those in later layers.
    fn layers(&self, group: GroupId) -> Result<Vec<Layer>, StoreError> {
        let mut layers: Vec<Layer> = Vec::new();
        if let Some(runs) = &self.runs {
            if let Some(own) = runs.group(group)
                && let Some(mut scan) = runs.scan(&own.boundary, group, &[], None)?
            {
                layers.push(Box::new(iter::from_fn(move || {
                    let key = scan.key()?.to_vec();
                    Some(scan.take().map(|at| (key, at.map(|at| at.row))))
                })));
            }
            if !self.migrating.contains(&group) {
                return Ok(layers);
            }
        }
        if let Some(levels) = self.tables.get(2) {
            layers.extend(blocks::levels(levels, group)?);
        }
        if let Some(table) = self.tables.first() {
            layers.push(rows::layer(table, group)?);
        }
        if let Some(history) = self.tables.get(1) {
            layers.extend(blocks::history(history, group)?);
        }
        Ok(layers)
    }

    /// Visits the verified rows of a group.
    pub fn scan(&self, group: GroupId, visit: RowVisitor<'_>) -> Result<(), StoreError> {
        let boundary =
            self.runs.as_ref().and_then(|runs| runs.group(group)).map_or(&NO_BOUNDARY, |own| &own.boundary);
        guarded(|| {
            let mut layers = self.layers(group)?;
            let mut heads: Vec<Option<LayerRow>> =
                layers.iter_mut().map(|layer| layer.next().transpose()).collect::<Result<_, _>>()?;
            while let Some((key, row)) = heads.iter().flatten().min_by_key(|head| &head.0).cloned() {
                if self.is_stopped.load(Relaxed) {
                    return Err(DiskError::Io("the conversion was stopped".into()).into());
                }
                for (head, layer) in heads.iter_mut().zip(&mut layers) {
                    if head.as_ref().is_some_and(|(own, _)| *own == key) {
                        *head = layer.next().transpose()?;
                        if head.as_ref().is_some_and(|(next, _)| *next <= key) {
                            return Err(corrupt_row(group, &key, "the next row is out of order"));
                        }
                    }
                }
                if let Some(row) = row.filter(|row| !boundary.hides(&key, row.meta.mod_revision)) {
                    visit(&key, &row)?;
                }
            }
            Ok(())
        })
    }

    /// Returns a row's verified value. An unfinished migration has some values twice, and either copy will do.
    pub fn value(&self, group: GroupId, key: &[u8], row: &StoredRow) -> Result<Vec<u8>, StoreError> {
        let place = match &row.value {
            Value::Held(value) => return Ok(value.to_vec()),
            Value::InFile(at) => return at.read(&row.meta),
            Value::Placed(place) => *place,
        };
        let in_table = || self.table_value(group, key, &row.meta, place);
        match self.runs.as_ref().and_then(|runs| runs.value(group, place, &row.meta).transpose()) {
            Some(in_file) => in_file.or_else(|error| in_table().or(Err(error))),
            None => in_table(),
        }
    }

    fn table_value(
        &self,
        group: GroupId,
        key: &[u8],
        meta: &RowMeta,
        place: Place,
    ) -> Result<Vec<u8>, StoreError> {
        let count = self.values_read.replace(self.values_read.get() + 1);
        let offset = count / VALUES_PER_READ_AHEAD * READ_AHEAD_BYTES;
        if count.is_multiple_of(VALUES_PER_READ_AHEAD) && offset < self.engine.file_bytes()? {
            self.engine.file.read_ahead(offset..offset + READ_AHEAD_BYTES);
        }
        let value = self.values.get(&place.key(group)).map_err(engine_error)?;
        let value = value.ok_or_else(|| corrupt_row(group, key, "its value is missing"))?.value().to_vec();
        let is_intact = value.len() as u64 == meta.value_bytes && xxh3_64(&value) == meta.value_hash;
        is_intact.then_some(value).ok_or_else(|| corrupt_row(group, key, "its value does not match its hash"))
    }
}
