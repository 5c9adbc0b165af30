//! The table `values`, in which formats 1 to 4 have the values with a place.

use std::ops::ControlFlow;

use redb::{ReadOnlyTable, ReadTransaction, ReadableTable, TableDefinition};
use types::GroupId;

use crate::{
    RowMeta, StoreError,
    store::{
        engine::{KeyedTable, corrupt, engine_error, guarded, write_sorted},
        format::{Place, TableKey, corrupt_row, keys_of, row_key},
    },
};

/// Table from place to value.
pub(in crate::store) const VALUES: TableDefinition<'_, &TableKey, &[u8]> = TableDefinition::new("values");

/// Fewest values that are removed in one scan, and the most revisions that they may span. Single removals are cheaper
/// for fewer values.
const SCAN_VALUES_MIN: usize = 4;
const SCAN_REVISIONS_MAX: u64 = 32;
/// Most values that a scan passes between two removed values.
const SCAN_GAP_MAX: usize = 8;

/// The table in a read transaction.
pub(in crate::store) struct ValueTable(ReadOnlyTable<&'static TableKey, &'static [u8]>);

impl ValueTable {
    pub fn open(read: &ReadTransaction) -> Result<ValueTable, StoreError> {
        read.open_table(VALUES).map(ValueTable).map_err(engine_error)
    }

    /// Returns a value that is not verified.
    pub fn get(&self, group: GroupId, place: Place) -> Result<Option<Vec<u8>>, StoreError> {
        guarded(|| Ok(self.0.get(&place.key(group)).map_err(engine_error)?.map(|it| it.value().to_vec())))
    }

    /// Visits a group's values from a place on, in the order of their places. Returns the place at which `visit` broke.
    pub fn scan(
        &self,
        group: GroupId,
        from: Place,
        mut visit: impl FnMut(Place, &[u8]) -> Result<ControlFlow<()>, StoreError>,
    ) -> Result<Option<Place>, StoreError> {
        let (first, [_, last], mut before) = (from.key(group), keys_of(group), None);
        guarded(|| {
            for entry in self.0.range(&first..=&last).map_err(engine_error)? {
                let (key, value) = entry.map_err(engine_error)?;
                let place = key.value().strip_prefix(&group.0.to_be_bytes()).and_then(Place::decode);
                let place =
                    place.filter(|place| Some(*place) > before && (from..Place::FIRST_NEW).contains(place));
                let place =
                    place.ok_or_else(|| corrupt(format!("the values of group {group} are out of order")))?;
                if visit(place, value.value())?.is_break() {
                    return Ok(Some(place));
                }
                before = Some(place);
            }
            Ok(None)
        })
    }
}

/// Removes a group's values before a place, or all of them.
pub(in crate::store) fn remove_values_before(
    table: &mut KeyedTable<'_>,
    group: GroupId,
    end: Option<Place>,
) -> Result<(), StoreError> {
    let [first, last] = keys_of(group);
    let end = end.map_or(last, |end| end.key(group));
    table.retain_in(&first..&end, |_, _| false).map_err(engine_error)
}

/// The new values of one group in a checkpoint.
pub(in crate::store) struct NewValues<'a> {
    group: GroupId,
    /// The group's revision in the last checkpoint.
    before: u64,
    added: Vec<(Place, &'a [u8])>,
}

impl<'a> NewValues<'a> {
    pub fn new(group: GroupId, before: u64) -> NewValues<'a> {
        NewValues { group, before, added: Vec::new() }
    }

    /// Gives a value a new place. A restored row needs one too, since the places of its old revision may be in use.
    pub fn add(&mut self, meta: &RowMeta, number: u64, value: &'a [u8]) -> Place {
        let place = Place { revision: meta.mod_revision.max(self.before + 1), number };
        self.added.push((place, value));
        place
    }

    /// Removes the values at the `freed` places, and then writes the new values in revision order.
    pub fn write(
        mut self,
        table: &mut KeyedTable<'_>,
        mut freed: Vec<(Place, &[u8])>,
    ) -> Result<(), StoreError> {
        let group = self.group;
        freed.sort_unstable_by_key(|(place, _)| *place);
        remove_values(table, group, &freed)?;
        self.added.sort_unstable_by_key(|(place, _)| *place);
        let added = self.added.into_iter().map(|(place, value)| (place.key(group), Some(value), ()));
        write_sorted(table, added, |(), _, _| panic!("two values of group {group} in one place"))
    }
}

/// Removes the values at these ascending places. Each place comes with the key of its row.
///
/// Compaction frees nearly all values of the oldest revisions. A scan drops their pages as a whole, where single
/// removals would each rewrite a page.
fn remove_values(
    table: &mut KeyedTable<'_>,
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
            let is_kept = |stored: &TableKey, _: &[u8]| keys.next_if_eq(stored).is_none();
            table.retain_in(&first.key(group)..=&last.key(group), is_kept).map_err(engine_error)?;
        } else if table.remove(&first.key(group)).map_err(engine_error)?.is_none() {
            return Err(corrupt_row(&row_key(group, key), "its value is missing"));
        }
    }
    Ok(())
}

/// Counts the first places that exist, and that have at most [`SCAN_GAP_MAX`] other values between them.
fn dense(table: &KeyedTable<'_>, group: GroupId, freed: &[(Place, &[u8])]) -> Result<usize, StoreError> {
    let (mut count, mut gap) = (0, 0);
    for stored in table.range(&freed[0].0.key(group)..).map_err(engine_error)? {
        let is_freed = *stored.map_err(engine_error)?.0.value() == freed[count].0.key(group);
        (count, gap) = if is_freed { (count + 1, 0) } else { (count, gap + 1) };
        if count == freed.len() || gap > SCAN_GAP_MAX {
            break;
        }
    }
    Ok(count)
}
