//! A readable view of the last durable checkpoint: one read transaction of the database, and the runs that it names.
//!
//! While a view exists, its pages are not reused and its files are not removed. The store replaces its own view with
//! every job. A long reader, such as a snapshot, has a view of [only its groups](View::only).

use std::{
    collections::BTreeMap,
    fmt,
    sync::{Arc, OnceLock},
};

use redb::{ReadTransaction, ReadableDatabase};
use types::{GroupId, rows::RaftRow};

use super::{
    backward::Layer,
    boundary::{Boundary, NO_BOUNDARY},
    engine::{Engine, engine_error, guarded},
    format::corrupt_row,
    lookups::{FoundRow, LookupCache},
    memtable::{StoredRow, Value},
    range::{ViewRange, ViewRow},
    runs::RunReader,
    usage::DiskUsage,
};
use crate::{GroupState, Row, RowMeta, StoreError, work::StoreWork};

/// The last durable checkpoint at some moment.
pub(crate) struct View {
    pub(super) runs: RunReader,
    states: BTreeMap<GroupId, GroupState>,
    usage: BTreeMap<GroupId, DiskUsage>,
    /// Whether each group has records of keys, once a read has asked. Every write of an existing key looks for its
    /// record, and most groups have none.
    has_key_records: BTreeMap<GroupId, OnceLock<bool>>,
    pub(super) lookups: LookupCache,
    /// Length of the state file when the view was opened.
    file_bytes: u64,
    /// The part of that length that takes no space on the disk.
    pub(super) hole_bytes: u64,
    source: Source,
}

/// The part of the store that a view keeps.
enum Source {
    /// All groups. The engine keeps the file open.
    Transaction(Box<ReadTransaction>, Arc<Engine>),
    /// The files of these groups.
    Groups(Vec<GroupId>),
}

impl View {
    /// No commit may run meanwhile.
    pub(super) fn open(engine: Arc<Engine>) -> Result<View, StoreError> {
        guarded(|| View::open_unguarded(engine))
    }

    fn open_unguarded(engine: Arc<Engine>) -> Result<View, StoreError> {
        let (read, catalog) = (engine.database.begin_read().map_err(engine_error)?, engine.catalog().clone());
        let groups = catalog.groups.iter().map(|(id, own)| ((*id, own.state), (*id, own.usage)));
        let (states, usage): (BTreeMap<_, _>, BTreeMap<_, _>) = groups.collect();
        Ok(View {
            runs: RunReader::open(&read, catalog)?,
            has_key_records: states.keys().map(|group| (*group, OnceLock::new())).collect(),
            states,
            usage,
            lookups: LookupCache::default(),
            file_bytes: engine.file_bytes()?,
            hole_bytes: engine.file.hole_bytes()?,
            source: Source::Transaction(Box::new(read), engine),
        })
    }

    /// A view that has the rows of only these groups, and keeps only their files. It is this view if that has no other
    /// groups, or if redb cannot list their embedded files.
    pub(super) fn only(self: &Arc<View>, groups: &[GroupId]) -> Arc<View> {
        let Source::Transaction(_, engine) = &self.source else { return self.clone() };
        let Some(runs) = self.runs.only(&engine.directory, groups) else { return self.clone() };
        Arc::new(View {
            runs,
            states: self.states.clone(),
            usage: self.usage.clone(),
            has_key_records: groups.iter().map(|group| (*group, OnceLock::new())).collect(),
            lookups: LookupCache::default(),
            source: Source::Groups(groups.to_vec()),
            ..**self
        })
    }

    /// # Panics
    /// If the view has [only some groups](View::only).
    pub(super) fn transaction(&self) -> (&ReadTransaction, &Arc<Engine>) {
        let Source::Transaction(read, engine) = &self.source else { panic!("this view has no transaction") };
        (read, engine)
    }

    pub(super) fn engine(&self) -> &Arc<Engine> {
        self.transaction().1
    }

    /// Counts a search, and checks that it cannot take another group for empty.
    fn begin_search(&self, group: GroupId) {
        StoreWork::FileLookup.count();
        if let Source::Groups(groups) = &self.source {
            assert!(groups.contains(&group), "a view of {groups:?} has no rows of group {group}");
        }
    }

    pub(super) fn file_bytes(&self) -> u64 {
        self.file_bytes
    }

    pub(super) fn usage(&self) -> &BTreeMap<GroupId, DiskUsage> {
        &self.usage
    }

    pub(super) fn groups(&self) -> impl Iterator<Item = GroupId> {
        self.states.keys().copied()
    }

    pub(crate) fn state(&self, group: GroupId) -> Option<GroupState> {
        self.states.get(&group).copied()
    }

    pub(super) fn boundary(&self, group: GroupId) -> &Boundary {
        self.runs.group(group).map_or(&NO_BOUNDARY, |own| &own.boundary)
    }

    /// Returns a key's row without its value. `revision` is 0, or the modification revision of a row of the history.
    pub(super) fn meta(
        &self,
        group: GroupId,
        key: &[u8],
        revision: u64,
    ) -> Result<Option<RowMeta>, StoreError> {
        self.find(group, key, revision, |found| found.row.meta)
    }

    /// Like [`View::meta`], with the value.
    pub(super) fn get(&self, group: GroupId, key: &[u8], revision: u64) -> Result<Option<Row>, StoreError> {
        if RaftRow::KeyRecord.suffix(key).is_some() && !self.has_key_records(group)? {
            return Ok(None);
        }
        // A slot of the recent lookups must not stay locked while the disk is read.
        let found = self.find(group, key, revision, |FoundRow { row, .. }| match &row.value {
            Value::Held(value) => Ok(row.meta.with_value(value.to_vec())),
            _ => Err(row.clone()),
        })?;
        found.map(|found| found.or_else(|row| self.load(group, key, &row))).transpose()
    }

    /// Like [`View::get`], but a value that is not inline stays on the disk.
    pub(super) fn stored(
        &self,
        group: GroupId,
        key: &[u8],
        revision: u64,
    ) -> Result<Option<StoredRow>, StoreError> {
        self.find(group, key, revision, |found| found.row.clone())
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

    /// Passes a key's row to `take`.
    pub(super) fn find<T>(
        &self,
        group: GroupId,
        key: &[u8],
        revision: u64,
        take: impl FnOnce(&FoundRow) -> T,
    ) -> Result<Option<T>, StoreError> {
        self.lookups.find(group, key, || self.look_up(group, key, revision), take)
    }

    /// Like [`View::find`], past the recent lookups.
    pub(super) fn look_up(
        &self,
        group: GroupId,
        key: &[u8],
        revision: u64,
    ) -> Result<Option<FoundRow>, StoreError> {
        self.begin_search(group);
        self.runs.get(group, key, revision)
    }

    /// Returns a row with its verified value.
    pub(super) fn load(&self, group: GroupId, key: &[u8], row: &StoredRow) -> Result<Row, StoreError> {
        let value = match &row.value {
            Value::Held(value) => value.to_vec(),
            Value::InFile(at) => at.read(&row.meta)?,
            Value::Placed(place) => {
                let value = self.runs.value(group, *place, &row.meta)?;
                value.ok_or_else(|| corrupt_row(group, key, "its value is missing"))?
            }
        };
        Ok(row.meta.with_value(value))
    }

    /// Like [`View::load`], for the row of a scan.
    pub(crate) fn row_at(&self, group: GroupId, at: &ViewRow) -> Result<Row, StoreError> {
        self.load(group, at.key(), &at.row)
    }

    /// A group's rows from `start` to before `end`, in key order. `start` is not above `end`.
    pub(crate) fn range(
        &self,
        group: GroupId,
        start: &[u8],
        end: Option<&[u8]>,
    ) -> Result<ViewRange, StoreError> {
        self.range_after(self.boundary(group), group, start, end)
    }

    /// Like [`View::range`], with a boundary that may be later than the checkpoint's.
    pub(super) fn range_after(
        &self,
        boundary: &Boundary,
        group: GroupId,
        start: &[u8],
        end: Option<&[u8]>,
    ) -> Result<ViewRange, StoreError> {
        self.begin_search(group);
        Ok(ViewRange { runs: self.runs.scan(boundary, group, start, end)? })
    }

    /// Like [`View::range_after`], from the highest key down. The rows may include some before the boundary.
    pub(super) fn range_back(
        &self,
        boundary: &Boundary,
        group: GroupId,
        start: &[u8],
        end: &[u8],
    ) -> Layer<'_> {
        self.begin_search(group);
        self.runs.scan_back(boundary, group, (start, end))
    }
}

impl fmt::Debug for View {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("View").field("states", &self.states).finish_non_exhaustive()
    }
}
