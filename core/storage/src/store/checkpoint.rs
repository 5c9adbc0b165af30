//! Writes an immutable memtable into the database, in one transaction, outside the node's loop.

use std::{collections::BTreeSet, fmt, ops::Bound, sync::Arc};

use redb::{CursorError, Key, ReadableTable, Table};
use types::{GroupId, limits::is_history_key};

use crate::{
    DiskError, StoreError,
    segments::SegmentFiles,
    store::{
        engine::{Engine, GROUPS, ROWS, Rows, VALUES, Values, engine_error, guarded, open_history},
        format::{
            Format, Head, Place, corrupt_row, decode_row, decode_stored_state, encode_row,
            encode_stored_state, is_inline, is_inline_in_block, row_key,
        },
        history::Packer,
        overlay::{Change, GroupOverlay, Overlay, StoredRow, Value},
        shrink::Slot,
        view::View,
    },
};

/// Number of consecutive new keys after which a cursor is tried. For a few keys it costs more than single inserts.
const CURSOR_AFTER_KEYS: usize = 32;
/// A run of the history takes at least one version for each such part of the cache. Checkpoints rewrite the newest run,
/// which is cheap while the run is a small part of the cache.
const CACHE_BYTES_PER_RUN_ROW: u64 = 2_048;

/// Job that writes an immutable memtable to disk. Jobs of one store run one at a time, in the order in which they
/// were begun.
#[derive(Clone)]
pub struct CheckpointJob {
    pub(super) slot: Arc<Slot>,
    pub(super) segments: Arc<SegmentFiles>,
    pub(super) frozen: Arc<Overlay>,
    pub(super) allowed: Format,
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

    /// Whether the store still reads the memtable. Its last owner frees as many pieces of memory as it has changes.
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
        let tail_bytes = self.frozen.tail_bytes();
        if tail_bytes > 0 && engine.files.free_bytes()? < tail_bytes {
            return Err(DiskError::NoSpace.into());
        }
        let groups = self.frozen.groups.iter();
        self.segments.write(
            groups.flat_map(|(group, own)| own.tails.files().map(|(file, tail)| (*group, file, tail))),
        )?;
        self.segments.sync_restored()?;
        engine.check_space(self.frozen.changes(), self.frozen.bytes())?;
        guarded(|| self.write(&engine))?;
        let view = View::open(engine)?;
        self.segments.sweep(&view, self.frozen.releases_segments)?;
        Ok(CheckpointDone { number: self.number, view })
    }

    fn write(&self, engine: &Engine) -> Result<(), StoreError> {
        let write = engine.begin_write()?;
        {
            let mut tables = Tables {
                rows: write.open_table(ROWS).map_err(engine_error)?,
                values: write.open_table(VALUES).map_err(engine_error)?,
                history: open_history(&write, self.allowed)?,
                run_rows_min: self.slot.options().cache_bytes as u64 / CACHE_BYTES_PER_RUN_ROW,
            };
            let mut groups = write.open_table(GROUPS).map_err(engine_error)?;
            for (&group, overlay) in &self.frozen.groups {
                let before = groups.get(group.0).map_err(engine_error)?;
                let before = before.map(|stored| decode_stored_state(group, stored.value())).transpose()?;
                let before = before.map_or(0, |state| state.revision);
                tables.write_group(group, before, overlay)?;
                if let Some(state) = &overlay.state {
                    let stored = encode_stored_state(group, state);
                    groups.insert(group.0, stored.as_slice()).map_err(engine_error)?;
                }
            }
        }
        write.commit().map_err(engine_error)
    }
}

/// The tables that a checkpoint changes.
struct Tables<'txn> {
    rows: Rows<'txn>,
    values: Values<'txn>,
    /// `None` in format 1, whose history is in `rows`.
    history: Option<Packer<'txn>>,
    /// See [`Packer::insert`].
    run_rows_min: u64,
}

impl Tables<'_> {
    /// Writes rows in key order, then deletes the values that they replaced, then writes new values in revision order.
    /// `before` is the group's revision in the last checkpoint. A restored row may be older, but its value gets a new
    /// place, since the places of old revisions may be in use. The value of a moved row stays where it is.
    fn write_group(&mut self, group: GroupId, before: u64, overlay: &GroupOverlay) -> Result<(), StoreError> {
        let moved: BTreeSet<_> =
            overlay.changes.entries().filter_map(|(_, change)| place_of_moved(change)).collect();
        let (mut placed, mut freed) = (Vec::new(), Vec::new());
        let (mut packed, mut deleted) = (Vec::new(), Vec::new());
        let packs = self.history.is_some();
        let changes = (0..).zip(overlay.changes.sorted()).filter_map(|(number, (key, change))| {
            let is_packed = packs && is_history_key(key);
            let table_key = if is_packed { Vec::new() } else { row_key(group, key) };
            let Change::Put(StoredRow { meta, value }) = change else {
                deleted.extend(is_packed.then_some(key));
                return (!is_packed).then_some((table_key, None, key));
            };
            let fits = match is_packed {
                true => is_inline_in_block(key, meta.value_bytes),
                false => is_inline(&table_key, meta.value_bytes),
            };
            let (place, inline) = match value {
                Value::Placed(place) => (Some(*place), &[][..]),
                Value::Held(value) if fits => (None, &value[..]),
                Value::Held(value) => {
                    let place = Place { revision: meta.mod_revision.max(before + 1), number };
                    placed.push((place, &value[..]));
                    (Some(place), &[][..])
                }
            };
            let head = Head { meta: *meta, place };
            if is_packed {
                packed.push((key, head, inline));
                return None;
            }
            let bytes = encode_row(&table_key, &head, inline);
            Some((table_key, Some(bytes), key))
        });
        write_sorted(&mut self.rows, changes, |key, table_key, old| {
            freed.extend(decode_row(table_key, old)?.0.place.map(|place| (place, key)));
            Ok(())
        })?;
        if let Some(history) = &mut self.history {
            deleted.extend(overlay.rewritten.iter().map(Vec::as_slice));
            deleted.sort_unstable();
            deleted.dedup();
            let deleted = remove_rows(&mut self.rows, group, deleted, &mut freed)?;
            history.remove(group, deleted, &mut freed)?;
            history.insert((group, before + 1), &packed, self.run_rows_min)?;
        }
        freed.retain(|(place, _)| !moved.contains(place));
        freed.sort_unstable_by_key(|(place, _)| *place);
        for (place, key) in freed {
            if self.values.remove(&place.key(group)).map_err(engine_error)?.is_none() {
                return Err(corrupt_row(&row_key(group, key), "its value is missing"));
            }
        }
        placed.sort_unstable_by_key(|(place, _)| *place);
        let placed = placed.into_iter().map(|(place, value)| (place.key(group), Some(value), ()));
        write_sorted(&mut self.values, placed, |(), _, _| panic!("two values of group {group} in one place"))
    }
}

/// Removes rows of the history that format 1 wrote. Returns the keys that the table does not have.
fn remove_rows<'a>(
    rows: &mut Rows<'_>,
    group: GroupId,
    keys: Vec<&'a [u8]>,
    freed: &mut Vec<(Place, &'a [u8])>,
) -> Result<Vec<&'a [u8]>, StoreError> {
    let mut absent = Vec::new();
    for key in keys {
        let row_key = row_key(group, key);
        match rows.remove(row_key.as_slice()).map_err(engine_error)? {
            Some(old) => freed.extend(decode_row(&row_key, old.value())?.0.place.map(|place| (place, key))),
            None => absent.push(key),
        }
    }
    Ok(absent)
}

/// Writes changes whose keys ascend; a change without a value removes its key. `replaced` gets the tag and the key
/// of each change that had a previous value, and that value.
///
/// Many new keys fall between the same two old ones: values and imported keys. A cursor builds
/// their pages once, where single inserts would each search the tree and rewrite a page.
fn write_sorted<K: Key + 'static, Tag>(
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

/// Returns the place of a value whose row was moved to another key.
fn place_of_moved(change: &Change) -> Option<Place> {
    match change {
        Change::Put(StoredRow { value: Value::Placed(place), .. }) => Some(*place),
        _ => None,
    }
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
