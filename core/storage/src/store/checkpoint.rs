//! Writes an immutable memtable into the database, in one transaction, outside the node's loop.

use std::{collections::BTreeSet, fmt, ops::Bound, sync::Arc};

use redb::{CursorError, Key, ReadableTable, Table};
use types::GroupId;

use crate::{
    DiskError, StoreError,
    segments::SegmentFiles,
    store::{
        engine::{Engine, GROUPS, ROWS, Rows, VALUES, Values, engine_error, guarded},
        format::{
            Head, Place, corrupt_row, decode_row, decode_stored_state, encode_row, encode_stored_state,
            is_inline, row_key,
        },
        overlay::{Change, GroupOverlay, Overlay, StoredRow, Value},
        shrink::Slot,
        view::View,
    },
};

/// Number of consecutive new keys after which a cursor is tried. For a few keys it costs more than single inserts.
const CURSOR_AFTER_KEYS: usize = 32;

/// Job that writes an immutable memtable to disk. Jobs of one store run one at a time, in the order in which they
/// were begun.
#[derive(Clone)]
pub struct CheckpointJob {
    pub(super) slot: Arc<Slot>,
    pub(super) segments: Arc<SegmentFiles>,
    pub(super) frozen: Arc<Overlay>,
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
            let mut rows = write.open_table(ROWS).map_err(engine_error)?;
            let mut values = write.open_table(VALUES).map_err(engine_error)?;
            let mut groups = write.open_table(GROUPS).map_err(engine_error)?;
            for (&group, overlay) in &self.frozen.groups {
                let before = groups.get(group.0).map_err(engine_error)?;
                let before = before.map(|stored| decode_stored_state(group, stored.value())).transpose()?;
                let before = before.map_or(0, |state| state.revision);
                write_group(&mut rows, &mut values, (group, before), overlay)?;
                if let Some(state) = &overlay.state {
                    let stored = encode_stored_state(group, state);
                    groups.insert(group.0, stored.as_slice()).map_err(engine_error)?;
                }
            }
        }
        write.commit().map_err(engine_error)
    }
}

/// Writes rows in key order, then deletes the values that they replaced, then writes new values in revision order.
/// A restored row may be older than the state `before`, but its value gets a new place, since the places of old
/// revisions may be in use.
/// The value of a moved row stays where it is.
fn write_group(
    rows: &mut Rows<'_>,
    values: &mut Values<'_>,
    (group, before): (GroupId, u64),
    overlay: &GroupOverlay,
) -> Result<(), StoreError> {
    let moved: BTreeSet<_> =
        overlay.changes.entries().filter_map(|(_, change)| place_of_moved(change)).collect();
    let mut replaced = Vec::new();
    let mut placed = Vec::new();
    let changes = (0..).zip(overlay.changes.range(&[], None)).map(|(number, (key, change))| {
        let row_key = row_key(group, key);
        let Change::Put(row) = change else { return (row_key, None) };
        let (place, value) = match &row.value {
            Value::Placed(place) => (Some(*place), &[][..]),
            Value::Held(value) if is_inline(&row_key, row.meta.value_bytes) => (None, &value[..]),
            Value::Held(value) => {
                let place = Place { revision: row.meta.mod_revision.max(before + 1), number };
                placed.push((place, &value[..]));
                (Some(place), &value[..])
            }
        };
        let bytes = encode_row(&row_key, &Head { meta: row.meta, place }, value);
        (row_key, Some(bytes))
    });
    write_sorted(rows, changes, |row_key, old| {
        if let Some(place) = decode_row(&row_key, old)?.0.place.filter(|place| !moved.contains(place)) {
            replaced.push((place, row_key));
        }
        Ok(())
    })?;
    replaced.sort_unstable();
    for (place, row_key) in replaced {
        if values.remove(&place.key(group)).map_err(engine_error)?.is_none() {
            return Err(corrupt_row(&row_key, "its value is missing"));
        }
    }
    placed.sort_unstable_by_key(|(place, _)| *place);
    let placed = placed.into_iter().map(|(place, value)| (place.key(group), Some(value)));
    write_sorted(values, placed, |_, _| panic!("two values of group {group} in one place"))
}

/// Writes changes whose keys ascend; a change without a value removes its key. `replaced` gets each previous value.
///
/// Many new keys fall between the same two old ones: events of the history, values, imported keys. A cursor builds
/// their pages once, where single inserts would each search the tree and rewrite a page.
fn write_sorted<K: Key + 'static, B: AsRef<[u8]>>(
    table: &mut Table<'_, K, &'static [u8]>,
    changes: impl Iterator<Item = (B, Option<impl AsRef<[u8]>>)>,
    mut replaced: impl FnMut(B, &[u8]) -> Result<(), StoreError>,
) -> Result<(), StoreError> {
    let (mut changes, mut new_keys) = (changes.peekable(), 0);
    while let Some((key, value)) = changes.next() {
        let old = match value {
            Some(value) => table.insert(K::from_bytes(key.as_ref()), value.as_ref()),
            None => table.remove(K::from_bytes(key.as_ref())),
        };
        if let Some(old) = old.map_err(engine_error)? {
            replaced(key, old.value())?;
            new_keys = 0;
            continue;
        }
        new_keys += 1;
        if new_keys == CURSOR_AFTER_KEYS {
            new_keys = 0;
            let mut gap =
                table.lower_bound_mut(Bound::Excluded(K::from_bytes(key.as_ref()))).map_err(engine_error)?;
            while let Some((key, Some(value))) = changes.peek() {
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
