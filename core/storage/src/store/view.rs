//! A readable view of the last durable checkpoint: one read transaction of the database.
//!
//! While a view exists, the pages that it can read are not reused. The store replaces its own view with every
//! checkpoint. A view that is kept longer, as by a snapshot, makes the file grow meanwhile.

use std::{
    collections::BTreeMap,
    fmt, iter,
    ops::Bound,
    sync::{Arc, OnceLock},
};

use bytes::Bytes;
use redb::{ReadOnlyTable, ReadableDatabase, ReadableTable};
use types::{
    GroupId,
    limits::{is_history_key, is_page_key, is_reserved_key},
    rows::RaftRow,
};
use xxhash_rust::xxh3::xxh3_64;

use crate::{
    GroupState, Row, RowMeta, StoreError,
    rows::row_hash,
    store::{
        backward::{self, Layer},
        engine::{Engine, GROUPS, ROWS, VALUES, corrupt, engine_error, guarded, read_format},
        format::{Format, Head, Place, ValueKey, corrupt_row, decode_row, decode_stored_state, row_key},
        history::Packed,
        levels::{DELETION, LEVELS, Levels},
        lookups::{FoundRow, LookupCache},
        memtable::{StoredRow, Value},
        range::{DeletedFrom, LevelScan, SKIPPED_MAX, ViewRange, ViewRow},
        usage::{DiskUsage, USAGE},
    },
    work::StoreWork,
};

type ByteTable = ReadOnlyTable<&'static [u8], &'static [u8]>;

/// A read transaction on the last durable checkpoint.
pub(crate) struct View {
    rows: ByteTable,
    values: ReadOnlyTable<&'static ValueKey, &'static [u8]>,
    format: Format,
    /// `None` in format 1.
    packed: Option<Packed>,
    /// `None` before format 3.
    levels: Option<(Levels, ByteTable)>,
    pub(super) deleted_from: DeletedFrom,
    states: BTreeMap<GroupId, GroupState>,
    /// Empty before format 3.
    usage: BTreeMap<GroupId, DiskUsage>,
    /// Whether each group has records of keys, once a read has asked. Every write of an existing key looks for its
    /// record, and most groups have none.
    has_key_records: BTreeMap<GroupId, OnceLock<bool>>,
    lookups: LookupCache,
    /// Length of the file when the view was opened.
    file_bytes: u64,
    /// The part of that length that takes no space on the disk.
    pub(super) hole_bytes: u64,
    /// Keeps the file open.
    pub(super) engine: Arc<Engine>,
}

impl View {
    pub(super) fn open(engine: Arc<Engine>) -> Result<View, StoreError> {
        guarded(|| View::open_unguarded(engine))
    }

    fn open_unguarded(engine: Arc<Engine>) -> Result<View, StoreError> {
        let read = engine.database.begin_read().map_err(engine_error)?;
        let mut states = BTreeMap::new();
        for entry in read.open_table(GROUPS).map_err(engine_error)?.iter().map_err(engine_error)? {
            let (group, state) = entry.map_err(engine_error)?;
            let group = GroupId(group.value());
            states.insert(group, decode_stored_state(group, state.value())?);
        }
        let rows = read.open_table(ROWS).map_err(engine_error)?;
        let values = read.open_table(VALUES).map_err(engine_error)?;
        let file_bytes = engine.file_bytes()?;
        let format = read_format(&read)?;
        let packed = (format >= Format::PackedHistory).then(|| Packed::open(&read)).transpose()?;
        let has_key_records = states.keys().map(|group| (*group, OnceLock::new())).collect();
        let (mut levels, mut usage) = (None, BTreeMap::new());
        if format >= Format::Levels {
            levels = Some((engine.levels().clone(), read.open_table(LEVELS).map_err(engine_error)?));
            for entry in read.open_table(USAGE).map_err(engine_error)?.iter().map_err(engine_error)? {
                let (group, stored) = entry.map_err(engine_error)?;
                let group = GroupId(group.value());
                usage.insert(group, DiskUsage::decode(group, stored.value())?);
            }
        }
        Ok(View {
            rows,
            values,
            format,
            packed,
            levels,
            deleted_from: DeletedFrom::default(),
            states,
            usage,
            has_key_records,
            lookups: LookupCache::new(),
            file_bytes,
            hole_bytes: engine.file.hole_bytes()?,
            engine,
        })
    }

    pub(super) fn file_bytes(&self) -> u64 {
        self.file_bytes
    }

    pub(super) fn format(&self) -> Format {
        self.format
    }

    pub(super) fn history_runs(&self, group: GroupId) -> usize {
        self.packed.as_ref().map_or(0, |packed| packed.run_count(group))
    }

    pub(super) fn level_rows(&self) -> Vec<u64> {
        self.levels.as_ref().map(|(levels, _)| levels.rows()).unwrap_or_default()
    }

    pub(super) fn usage(&self) -> Option<&BTreeMap<GroupId, DiskUsage>> {
        (self.format >= Format::Levels).then_some(&self.usage)
    }

    /// Computes a group's usage from its rows.
    pub(super) fn measure(&self, group: GroupId) -> Result<DiskUsage, StoreError> {
        let (mut usage, mut range) = (DiskUsage::default(), self.range(group, &[], None)?);
        while let Some(at) = range.next()? {
            let (head, inline) = at.decode()?;
            usage.count(1, at.key(), &head, inline);
        }
        Ok(usage)
    }

    pub(super) fn groups(&self) -> impl Iterator<Item = GroupId> {
        self.states.keys().copied()
    }

    pub(crate) fn state(&self, group: GroupId) -> Option<GroupState> {
        self.states.get(&group).copied()
    }

    /// Returns a key's row without its value. A search in the history starts at `revision`.
    pub(super) fn meta(
        &self,
        group: GroupId,
        key: &[u8],
        revision: u64,
    ) -> Result<Option<RowMeta>, StoreError> {
        self.find(group, key, revision, |head, _| head.meta)
    }

    /// Returns a key's row. A search in the history starts at `revision`.
    pub(super) fn get(&self, group: GroupId, key: &[u8], revision: u64) -> Result<Option<Row>, StoreError> {
        guarded(|| {
            if RaftRow::KeyRecord.suffix(key).is_some() && !self.has_key_records(group)? {
                return Ok(None);
            }
            let row = self.find(group, key, revision, |head, inline| (head, inline.to_vec()))?;
            row.map(|(head, inline)| self.load(group, key, &head, inline)).transpose()
        })
    }

    fn has_key_records(&self, group: GroupId) -> Result<bool, StoreError> {
        let Some(known) = self.has_key_records.get(&group) else { return Ok(true) };
        if let Some(has) = known.get() {
            return Ok(*has);
        }
        let (start, end) = (RaftRow::KeyRecord.key(&[]), RaftRow::KeyRecord.end());
        let has = self.range(group, &start, Some(&end))?.next()?.is_some();
        Ok(*known.get_or_init(|| has))
    }

    /// Returns the head of a key's row and its inline value.
    fn look_up(
        &self,
        group: GroupId,
        key: &[u8],
        row_key: &[u8],
        revision: u64,
    ) -> Result<FoundRow, StoreError> {
        StoreWork::FileLookup.count();
        if let Some((levels, blocks)) = &self.levels
            && let Some(row) = levels.get(blocks, row_key)?
        {
            return Ok(Some(row).filter(|(head, _)| *head != DELETION));
        }
        if let Some(row) = self.rows.get(row_key).map_err(engine_error)? {
            return decode_row(row_key, row.value()).map(|(head, inline)| Some((head, inline.to_vec())));
        }
        match &self.packed {
            Some(packed) if is_history_key(key) => packed.get(group, key, revision),
            _ => Ok(None),
        }
    }

    /// Returns a key's row for the memtable. A value that is not inline stays in the file.
    pub(super) fn stored(&self, group: GroupId, key: &[u8]) -> Result<Option<StoredRow>, StoreError> {
        self.find(group, key, 0, |Head { meta, place }, inline| {
            let value = place.map_or_else(|| Value::Held(Bytes::copy_from_slice(inline)), Value::Placed);
            StoredRow { meta, value }
        })
    }

    /// Passes the head of a key's row and its inline value to `take`.
    fn find<T>(
        &self,
        group: GroupId,
        key: &[u8],
        revision: u64,
        take: impl FnOnce(Head, &[u8]) -> T,
    ) -> Result<Option<T>, StoreError> {
        let search = || guarded(|| self.look_up(group, key, &row_key(group, key), revision));
        self.lookups.find(group, key, search, take)
    }

    /// Returns the row of a key in the memtable, with its value.
    pub(super) fn load_stored(&self, group: GroupId, key: &[u8], row: &StoredRow) -> Result<Row, StoreError> {
        match &row.value {
            Value::Held(value) => Ok(row.meta.with_value(value.to_vec())),
            Value::Placed(place) => {
                let head = Head { meta: row.meta, place: Some(*place) };
                guarded(|| self.load(group, key, &head, Vec::new()))
            }
        }
    }

    /// A group's rows from `start` to before `end`, in key order. `start` is not above `end`.
    pub(crate) fn range(
        &self,
        group: GroupId,
        start: &[u8],
        end: Option<&[u8]>,
    ) -> Result<ViewRange, StoreError> {
        StoreWork::FileLookup.count();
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
            let rows = self.rows.range::<&[u8]>(bounds).map_err(engine_error)?;
            let levels =
                self.levels.as_ref().map(|(levels, blocks)| levels.cursors(blocks, &first, after.as_deref()));
            let levels = levels.transpose()?.filter(|cursors| !cursors.is_empty());
            let levels =
                levels.map(|cursors| LevelScan::new(cursors, after.clone(), self.deleted_from.clone()));
            Ok(ViewRange::new(rows, levels, cursors.unwrap_or_default(), end))
        })
    }

    /// Like [`View::range`], from the highest key down.
    pub(super) fn range_back(
        &self,
        group: GroupId,
        start: &[u8],
        end: &[u8],
    ) -> Result<Layer<'_>, StoreError> {
        StoreWork::FileLookup.count();
        let (first, after) = (row_key(group, start), row_key(group, end));
        let mut rows = guarded(|| {
            let levels = self.levels.as_ref().map(|(levels, blocks)| levels.layers(blocks, &first, &after));
            let mut layers = levels.transpose()?.unwrap_or_default();
            let table = self.rows.range::<&[u8]>(first.as_slice()..after.as_slice()).map_err(engine_error)?;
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

    /// The row at a range's position, with its value.
    pub(crate) fn row(&self, group: GroupId, at: &ViewRow) -> Result<Row, StoreError> {
        guarded(|| {
            let (head, inline) = at.decode()?;
            self.load(group, at.key(), &head, inline.to_vec())
        })
    }

    /// The row at a range's position, without its value.
    pub(crate) fn row_meta(&self, at: &ViewRow) -> Result<RowMeta, StoreError> {
        guarded(|| Ok(at.decode()?.0.meta))
    }

    fn load(&self, group: GroupId, key: &[u8], head: &Head, inline: Vec<u8>) -> Result<Row, StoreError> {
        let value = match head.place {
            None => inline,
            Some(place) => self.value(group, key, place)?,
        };
        let meta = &head.meta;
        if value.len() as u64 != meta.value_bytes || xxh3_64(&value) != meta.value_hash {
            return Err(corrupt_row(&row_key(group, key), "its value does not match its hash"));
        }
        Ok(meta.with_value(value))
    }

    fn value(&self, group: GroupId, key: &[u8], place: Place) -> Result<Vec<u8>, StoreError> {
        let value = self.values.get(&place.key(group)).map_err(engine_error)?;
        Ok(value.ok_or_else(|| corrupt_row(&row_key(group, key), "its value is missing"))?.value().to_vec())
    }

    /// Verifies all rows of a group against its state, and returns their hash.
    pub(super) fn scrub(&self, group: GroupId) -> Result<u128, StoreError> {
        guarded(|| self.scrub_unguarded(group))
    }

    fn scrub_unguarded(&self, group: GroupId) -> Result<u128, StoreError> {
        let mut sum = GroupSum::default();
        let (mut placed, mut usage) = (0u64, DiskUsage::default());
        let mut range = self.range(group, &[], None)?;
        while let Some(at) = range.next()? {
            let (head, inline) = at.decode()?;
            self.load(group, at.key(), &head, inline.to_vec())?;
            sum.add(at.key(), &head.meta);
            usage.count(1, at.key(), &head, inline);
            placed += u64::from(head.place.is_some());
        }
        let first = Place { revision: 0, number: 0 }.key(group);
        let last = Place { revision: u64::MAX, number: u64::MAX }.key(group);
        let mut values = 0u64;
        for value in self.values.range::<&ValueKey>(&first..=&last).map_err(engine_error)? {
            value.map_err(engine_error)?;
            values += 1;
        }
        if values != placed {
            return Err(corrupt(format!("group {group} has {values} values for {placed} rows")));
        }
        let state = self.state(group).unwrap_or_default();
        sum.check(&state).map_err(|reason| corrupt(format!("group {group}: {reason}")))?;
        if self.usage.get(&group).is_some_and(|recorded| *recorded != usage) {
            return Err(corrupt(format!("group {group}: its recorded usage does not match its rows")));
        }
        Ok(sum.state_hash)
    }
}

impl fmt::Debug for View {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("View").field("states", &self.states).finish_non_exhaustive()
    }
}

/// Totals of rows, to compare with the group's state. Internal records other than pages count in the hash only.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct GroupSum {
    pub state_hash: u128,
    pub keys: u64,
    pub bytes: u64,
}

impl GroupSum {
    pub fn add(&mut self, key: &[u8], meta: &RowMeta) {
        self.state_hash = self.state_hash.wrapping_add(row_hash(key, meta));
        if is_page_key(key) {
            self.bytes = self.bytes.saturating_add(meta.value_bytes);
        }
        if is_reserved_key(key) {
            return;
        }
        self.keys = self.keys.saturating_add(1);
        self.bytes = self.bytes.saturating_add(key.len() as u64).saturating_add(meta.value_bytes);
    }

    /// Checks the totals against `state`. The error names the difference.
    pub fn check(&self, state: &GroupState) -> Result<(), String> {
        if (self.keys, self.bytes) != (state.keys, state.bytes) {
            return Err(format!(
                "{} rows of {} bytes, but its state says {} of {}",
                self.keys, self.bytes, state.keys, state.bytes
            ));
        }
        if self.state_hash != state.state_hash {
            return Err(format!(
                "its rows hash to {:032x}, but its state says {:032x}",
                self.state_hash, state.state_hash
            ));
        }
        Ok(())
    }
}
