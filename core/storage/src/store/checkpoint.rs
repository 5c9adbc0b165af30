//! Writes an immutable memtable into the database, in one transaction, outside the node's loop.

use std::{
    fmt,
    ops::{Bound, Range},
    sync::Arc,
};

use redb::{CursorError, Key, ReadableTable, Table};
use types::{GroupId, limits::HISTORY_KINDS, rows::RaftRow};

use crate::{
    DiskError, StoreError,
    segments::SegmentFiles,
    store::{
        engine::{Rows, engine_error},
        format::{
            Format, Head, decode_row, decode_stored_state, encode_row, encode_stored_state, is_inline,
            is_inline_in_block, row_key,
        },
        levels::RowChange,
        memtable::{Change, GroupMemtable, Memtable},
        shrink::Slot,
        tables::{Tables, commit},
        usage::DiskUsage,
        values::ValueChanges,
        view::View,
    },
};

/// Number of consecutive new keys after which a cursor is tried. For a few keys it costs more than single inserts.
const CURSOR_AFTER_KEYS: usize = 32;
/// The cache size divided by this number is the minimum number of versions in a complete run of the history.
/// Checkpoints rewrite the newest run, which is cheap while the run is a small part of the cache.
const CACHE_BYTES_PER_RUN_ROW: u64 = 2_048;

/// Job that writes an immutable memtable to disk. Jobs of one store run one at a time, in the order in which they
/// were begun.
#[derive(Clone)]
pub struct CheckpointJob {
    pub(super) slot: Arc<Slot>,
    pub(super) segments: Arc<SegmentFiles>,
    pub(super) frozen: Arc<Memtable>,
    pub(super) allowed: Format,
    /// See [`super::Store::expect_memtables_of`].
    pub(super) checkpoint_rows: u64,
    /// The key from which a scan had to skip many deletions in the levels.
    pub(super) deleted_from: Option<Vec<u8>>,
    /// For a checkpoint of [one small group](super::Store::begin_small_checkpoint): the most bytes that it writes.
    pub(super) small_bytes: Option<u64>,
    pub(super) number: u64,
}

/// A durable checkpoint, for [`super::Store::finish_checkpoint`].
#[derive(Debug)]
pub struct CheckpointDone {
    pub(super) number: u64,
    pub(super) view: View,
}

impl CheckpointJob {
    /// Approximate size of the keys and values to write, in bytes.
    pub fn estimated_bytes(&self) -> u64 {
        self.frozen.bytes()
    }

    /// Whether the store still reads the memtable. Dropping the last reference is slow, since it frees memory for each
    /// change.
    pub fn is_read(&self) -> bool {
        Arc::strong_count(&self.frozen) > 1
    }

    /// Writes and syncs the batches of streams, and then the rows and every group's state in one durable commit.
    ///
    /// # Errors
    /// [`DiskError::NoSpace`] before any row was written: then call [`super::Store::abort_checkpoint`].
    /// Every other error is final.
    pub fn run(&self) -> Result<CheckpointDone, StoreError> {
        let engine = self.slot.engine();
        if let Some(bytes) = self.small_bytes {
            engine.on_reserve(bytes, || commit(&engine, self.allowed, |tables| self.write(tables, 0)))?;
            return Ok(CheckpointDone { number: self.number, view: View::open(engine)? });
        }
        let tail_bytes = self.frozen.tail_bytes();
        if tail_bytes > 0 && engine.files.free_bytes()? < tail_bytes {
            return Err(DiskError::NoSpace.into());
        }
        let groups = self.frozen.groups.iter();
        self.segments.write(
            groups.flat_map(|(group, own)| own.tails.files().map(|(file, tail)| (*group, file, tail))),
        )?;
        self.segments.sync_restored()?;
        let spare_rows = engine.check_space(self.frozen.changes(), self.frozen.bytes())?;
        commit(&engine, self.allowed, |tables| self.write(tables, spare_rows))?;
        let view = View::open(engine)?;
        self.segments.sweep(&view, self.frozen.releases_segments)?;
        Ok(CheckpointDone { number: self.number, view })
    }

    fn write(&self, tables: &mut Tables<'_>, spare_rows: u64) -> Result<(), StoreError> {
        for (&group, memtable) in &self.frozen.groups {
            let before = tables.groups.get(group.0).map_err(engine_error)?;
            let before = before.map(|stored| decode_stored_state(group, stored.value())).transpose()?;
            let added =
                self.write_group(tables, group, before.map_or(0, |state| state.revision), memtable)?;
            if let Some(state) = &memtable.state {
                let stored = encode_stored_state(group, state);
                tables.groups.insert(group.0, stored.as_slice()).map_err(engine_error)?;
            }
            if let Some(table) = &mut tables.usage {
                let before = table.get(group.0).map_err(engine_error)?;
                let before = before.map(|stored| DiskUsage::decode(group, stored.value())).transpose()?;
                let stored = (before.unwrap_or_default() + added).encode(group);
                table.insert(group.0, stored.as_slice()).map_err(engine_error)?;
            }
        }
        let Some(levels) = &mut tables.levels else { return Ok(()) };
        levels.write(&mut tables.rows, self.checkpoint_rows, self.deleted_from.as_deref(), spare_rows)
    }

    /// Writes rows in key order, then the packed history, and then their values. `before` is the group's revision in
    /// the last checkpoint. Returns the change of the group's usage.
    fn write_group<'a>(
        &self,
        tables: &mut Tables<'_>,
        group: GroupId,
        before: u64,
        memtable: &'a GroupMemtable,
    ) -> Result<DiskUsage, StoreError> {
        let (mut values, mut usage) = (ValueChanges::new(group, before, memtable), DiskUsage::default());
        let packs = tables.history.is_some();
        let sorted = memtable.changes.sorted();
        let packed = HISTORY_KINDS.map(|kind| if packs { records_of(kind, &sorted) } else { 0..0 });
        let numbered = |at: usize| (at as u64, sorted[at]);
        let plain = (0..sorted.len()).filter(|at| !packed.iter().any(|range| range.contains(at)));
        let mut changes = Vec::with_capacity(plain.clone().count());
        for (number, (key, change)) in plain.map(numbered) {
            let row_key = row_key(group, key);
            let row = match change {
                Change::Put(row) => {
                    Some(values.place(row, number, is_inline(&row_key, row.meta.value_bytes)))
                }
                Change::Delete => None,
            };
            row.inspect(|(head, inline)| usage.count(1, key, head, inline));
            changes.push(RowChange { key, row_key, row, replaces_table_row: true });
        }
        let mut replaced = Vec::new();
        self.write_rows(tables, changes, &mut |key, head, inline| {
            usage.count(-1, key, &head, inline);
            replaced.push((head, key));
        })?;
        let mut freed: Vec<_> = replaced.iter().filter_map(|(head, key)| Some((head.place?, *key))).collect();
        if let Some(history) = &mut tables.history {
            values.offer(replaced.iter().map(|(head, _)| head));
            let mut inserted = Vec::with_capacity(packed.iter().map(Range::len).sum());
            let mut deleted: Vec<_> = memtable.rewritten.iter().map(Vec::as_slice).collect();
            for (number, (key, change)) in packed.into_iter().flatten().map(numbered) {
                let Change::Put(row) = change else {
                    deleted.push(key);
                    continue;
                };
                let fits = is_inline_in_block(key, row.meta.value_bytes);
                let taken = if fits { None } else { values.take_offered(&tables.values, row)? };
                let (head, inline) =
                    taken.map_or_else(|| values.place(row, number, fits), |head| (head, &[]));
                usage.count(1, key, &head, inline);
                inserted.push((key, head, inline));
            }
            deleted.sort_unstable();
            deleted.dedup();
            let mut removed = |key: &'a [u8], head: Head| {
                usage.count(-1, key, &head, &[]);
                freed.extend(head.place.map(|place| (place, key)));
            };
            let deleted = remove_rows(&mut tables.rows, group, deleted, &mut removed)?;
            history.remove(group, deleted, &mut removed)?;
            let run_rows_min = self.slot.options().cache_bytes as u64 / CACHE_BYTES_PER_RUN_ROW;
            history.insert((group, before + 1), &inserted, run_rows_min)?;
        }
        values.write(&mut tables.values, freed)?;
        Ok(usage)
    }

    /// Writes ascending changes to the levels or to the table. `replaced` gets the previous row of each key.
    fn write_rows<'a>(
        &self,
        tables: &mut Tables<'_>,
        mut changes: Vec<RowChange<'a>>,
        replaced: &mut impl FnMut(&'a [u8], Head, &[u8]),
    ) -> Result<(), StoreError> {
        if let Some(levels) = &mut tables.levels {
            levels.take_scattered(&tables.rows, self.checkpoint_rows, &mut changes, replaced)?;
        }
        let encoded = changes.into_iter().map(|RowChange { key, row_key, row, replaces_table_row }| {
            let bytes = row.map(|(head, inline)| encode_row(&row_key, &head, inline));
            (row_key, bytes, replaces_table_row.then_some(key))
        });
        write_sorted(&mut tables.rows, encoded, |key, row_key, old| {
            let Some(key) = key else { return Ok(()) };
            decode_row(row_key, old).map(|(head, inline)| replaced(key, head, inline))
        })
    }
}

/// Positions of the records of one kind among changes in key order.
fn records_of(kind: RaftRow, sorted: &[(&[u8], &Change)]) -> Range<usize> {
    let prefix = kind.key(&[]);
    let start = sorted.partition_point(|(key, _)| *key < &prefix[..]);
    start..start + sorted[start..].partition_point(|(key, _)| key.starts_with(&prefix))
}

/// Removes rows of the history that format 1 wrote. Returns the keys that the table does not have.
fn remove_rows<'a>(
    rows: &mut Rows<'_>,
    group: GroupId,
    keys: Vec<&'a [u8]>,
    removed: &mut dyn FnMut(&'a [u8], Head),
) -> Result<Vec<&'a [u8]>, StoreError> {
    let mut absent = Vec::with_capacity(keys.len());
    // The table's first key that is not below the last key sought. Usually the table has none of the keys.
    let mut next = Some(Vec::new());
    for key in keys {
        if next.as_deref().is_none_or(|next| next > key) {
            absent.push(key);
            continue;
        }
        let row_key = row_key(group, key);
        match rows.remove(row_key.as_slice()).map_err(engine_error)? {
            Some(old) => removed(key, decode_row(&row_key, old.value())?.0),
            None => absent.push(key),
        }
        let mut after = rows.lower_bound(Bound::Excluded(row_key.as_slice())).map_err(engine_error)?;
        let after = after.peek_next().map_err(engine_error)?;
        next = after
            .and_then(|(after, _)| after.value().strip_prefix(&group.0.to_be_bytes()).map(<[u8]>::to_vec));
    }
    Ok(absent)
}

/// Writes changes whose keys ascend; a change without a value removes its key. `replaced` gets the tag and the key
/// of each change that had a previous value, and that value.
///
/// Many new keys fall between the same two old ones: values and imported keys. A cursor builds
/// their pages once, where single inserts would each search the tree and rewrite a page.
pub(super) fn write_sorted<K: Key + 'static, Tag>(
    table: &mut Table<'_, K, &'static [u8]>,
    changes: impl Iterator<Item = (impl AsRef<[u8]>, Option<impl AsRef<[u8]>>, Tag)>,
    mut replaced: impl FnMut(Tag, &[u8], &[u8]) -> Result<(), StoreError>,
) -> Result<(), StoreError> {
    let (mut changes, mut new_keys) = (changes.peekable(), 0);
    while let Some((key, value, tag)) = changes.next() {
        let old = match value {
            Some(value) => table.insert(K::from_bytes(key.as_ref()), value.as_ref()),
            None => table.remove(K::from_bytes(key.as_ref())),
        };
        if let Some(old) = old.map_err(engine_error)? {
            replaced(tag, key.as_ref(), old.value())?;
            new_keys = 0;
            continue;
        }
        new_keys += 1;
        if new_keys == CURSOR_AFTER_KEYS {
            new_keys = 0;
            let mut gap =
                table.lower_bound_mut(Bound::Excluded(K::from_bytes(key.as_ref()))).map_err(engine_error)?;
            while let Some((key, Some(value), _)) = changes.peek() {
                match gap.insert_before(K::from_bytes(key.as_ref()), value.as_ref()) {
                    Err(CursorError::UnorderedKey) => break,
                    inserted => inserted.map_err(engine_error)?,
                }
                changes.next();
            }
            gap.close().map_err(engine_error)?;
        }
    }
    Ok(())
}

impl fmt::Debug for CheckpointJob {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let groups: Vec<_> = self.frozen.groups.keys().collect();
        f.debug_struct("CheckpointJob")
            .field("number", &self.number)
            .field("groups", &groups)
            .finish_non_exhaustive()
    }
}
