//! The changes of a checkpoint in the table `values`: new values get places, and values without a row are removed.

use std::collections::{BTreeMap, BTreeSet};

use redb::ReadableTable;
use types::GroupId;

use super::{
    engine::{Values, engine_error, write_sorted},
    format::{Head, Place, ValueKey, corrupt_row, row_key},
    memtable::{Change, GroupMemtable, StoredRow, Value},
};
use crate::{RowMeta, StoreError};

/// Fewest values that are removed in one scan, and the most revisions that they may span. Single removals are cheaper
/// for fewer values.
const SCAN_VALUES_MIN: usize = 4;
const SCAN_REVISIONS_MAX: u64 = 32;
/// Most values that a scan passes between two removed values.
const SCAN_GAP_MAX: usize = 8;

/// The changes of one group in the table `values`.
pub(super) struct ValueChanges<'a> {
    group: GroupId,
    /// The group's revision in the last checkpoint.
    before: u64,
    added: Vec<(Place, &'a [u8])>,
    /// Places whose rows moved to the history. Their values stay where they are.
    kept: BTreeSet<Place>,
    /// Places of replaced rows that no moved row refers to, by [`version_of`].
    offered: BTreeMap<[u64; 3], Place>,
}

impl<'a> ValueChanges<'a> {
    pub fn new(group: GroupId, before: u64, memtable: &GroupMemtable) -> ValueChanges<'a> {
        let kept =
            memtable.changes.entries().filter_map(|(_, entry)| place_of_moved(&entry.change)).collect();
        ValueChanges { group, before, added: Vec::new(), kept, offered: BTreeMap::new() }
    }

    /// Gives a value a new place. A restored row needs one too, since the places of its old revision may be in use.
    pub fn add(&mut self, meta: &RowMeta, number: u64, value: &'a [u8]) -> Place {
        let place = Place { revision: meta.mod_revision.max(self.before + 1), number };
        self.added.push((place, value));
        place
    }

    /// Offers the values of replaced rows to [`ValueChanges::take_offered`].
    pub fn offer<'h>(&mut self, replaced: impl Iterator<Item = &'h Head>) {
        let places = replaced.filter_map(|head| Some((version_of(&head.meta), head.place?)));
        self.offered = places.filter(|(_, place)| !self.kept.contains(place)).collect();
    }

    /// Returns the place of an offered value, if that value equals the row's.
    ///
    /// A row that moved to the history while the last checkpoint ran still holds its value, because that checkpoint had
    /// not yet placed it. To write the value again and to remove its first copy would rewrite a page for each such row.
    pub fn take_offered(&mut self, table: &Values<'_>, row: &StoredRow) -> Result<Option<Place>, StoreError> {
        let Value::Held(value) = &row.value else { return Ok(None) };
        let Some(place) = self.offered.remove(&version_of(&row.meta)) else { return Ok(None) };
        let stored = table.get(&place.key(self.group)).map_err(engine_error)?;
        if stored.is_none_or(|stored| stored.value() != &value[..]) {
            return Ok(None);
        }
        types::mark!("version_takes_over_stored_value");
        self.kept.insert(place);
        Ok(Some(place))
    }

    /// Removes the values at the `freed` places unless they are kept, and then writes the new values in revision order.
    pub fn write(mut self, table: &mut Values<'_>, mut freed: Vec<(Place, &[u8])>) -> Result<(), StoreError> {
        let group = self.group;
        freed.retain(|(place, _)| !self.kept.contains(place));
        freed.sort_unstable_by_key(|(place, _)| *place);
        remove_values(table, group, &freed)?;
        self.added.sort_unstable_by_key(|(place, _)| *place);
        let added = self.added.into_iter().map(|(place, value)| (place.key(group), Some(value), ()));
        write_sorted(table, added, |(), _, _| panic!("two values of group {group} in one place"))
    }
}

/// The fields that a row keeps when it moves to the history. Different rows can have the same fields.
fn version_of(meta: &RowMeta) -> [u64; 3] {
    [meta.create_revision, meta.version, meta.value_hash]
}

/// Returns the place of a value whose row was moved to another key.
fn place_of_moved(change: &Change) -> Option<Place> {
    match change {
        Change::Put(StoredRow { value: Value::Placed(place), .. }) => Some(*place),
        _ => None,
    }
}

/// Removes the values at these ascending places. Each place comes with the key of its row.
///
/// Compaction frees nearly all values of the oldest revisions. A scan drops their pages as a whole, where single
/// removals would each rewrite a page.
fn remove_values(
    table: &mut Values<'_>,
    group: GroupId,
    mut freed: &[(Place, &[u8])],
) -> Result<(), StoreError> {
    while let Some((first, key)) = freed.first() {
        let is_near = |(place, _): &(Place, _)| place.revision - first.revision <= SCAN_REVISIONS_MAX;
        let count =
            if freed.get(SCAN_VALUES_MIN - 1).is_some_and(is_near) { dense(table, group, freed)? } else { 1 };
        let removed;
        (removed, freed) = freed.split_at(count.max(1));
        if let [_, .., (last, _)] = removed {
            let mut keys = removed.iter().map(|(place, _)| place.key(group)).peekable();
            let is_kept = |stored: &ValueKey, _: &[u8]| keys.next_if_eq(stored).is_none();
            table
                .retain_in::<&ValueKey, _>(&first.key(group)..=&last.key(group), is_kept)
                .map_err(engine_error)?;
        } else if table.remove(&first.key(group)).map_err(engine_error)?.is_none() {
            return Err(corrupt_row(&row_key(group, key), "its value is missing"));
        }
    }
    Ok(())
}

/// Counts the first places that exist, and that have at most [`SCAN_GAP_MAX`] other values between them.
fn dense(table: &Values<'_>, group: GroupId, freed: &[(Place, &[u8])]) -> Result<usize, StoreError> {
    let (mut count, mut gap) = (0, 0);
    for stored in table.range::<&ValueKey>(&freed[0].0.key(group)..).map_err(engine_error)? {
        let is_freed = *stored.map_err(engine_error)?.0.value() == freed[count].0.key(group);
        (count, gap) = if is_freed { (count + 1, 0) } else { (count, gap + 1) };
        if count == freed.len() || gap > SCAN_GAP_MAX {
            break;
        }
    }
    Ok(count)
}
