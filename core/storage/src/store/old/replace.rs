//! The installation and the removal of a whole group in the old tables.

use std::sync::Arc;

use redb::ReadableTable;
use types::{GroupId, limits::is_history_key};

use super::{
    history::Appender,
    row::{decode_row, encode_row, encode_stored_state, is_inline, is_inline_in_block},
    tables::{Rows, Tables, commit},
    values::remove_values_before,
};
use crate::{
    InstallJob, RowMeta, StoreError,
    store::{
        engine::{Engine, KeyedTable, engine_error},
        format::{Format, Head, Place, row_key},
        usage::DiskUsage,
    },
};

/// Old rows of the levels that are in memory at once.
const REMOVED_ROWS_MAX: u64 = 16_384;

pub(in crate::store) fn install(job: &InstallJob, engine: &Arc<Engine>) -> Result<(), StoreError> {
    commit(engine, job.allowed, |tables| job.write(tables))
}

impl InstallJob {
    fn write(&self, tables: &mut Tables<'_>) -> Result<(), StoreError> {
        let group = self.group();
        remove_group(&mut tables.rows, &mut tables.values, group)?;
        if let Some(levels) = &mut tables.levels {
            while levels.remove_some(group, REMOVED_ROWS_MAX)?.is_some() {}
        }
        tables.history.as_mut().map_or(Ok(()), |history| history.remove_all(group))?;
        let mut history = tables.history.take().map(|history| Appender::new(history, group));
        let usage = self.insert_staged(&mut tables.rows, &mut tables.values, history.as_mut())?;
        history.map_or(Ok(()), Appender::finish)?;
        if let Some(table) = &mut tables.usage {
            table.insert(group.0, usage.encode(group).as_slice()).map_err(engine_error)?;
        }
        let stored = encode_stored_state(group, &self.state);
        tables.groups.insert(group.0, stored.as_slice()).map(drop).map_err(engine_error)
    }

    /// Inserts the rows in key order. Values get places in the same order, under the
    /// snapshot's revision; later writes have higher revisions.
    fn insert_staged(
        &self,
        rows: &mut Rows<'_>,
        values: &mut KeyedTable<'_>,
        mut history: Option<&mut Appender<'_>>,
    ) -> Result<DiskUsage, StoreError> {
        let group = self.group();
        let (mut number, mut usage) = (0, DiskUsage::default());
        let mut insert = |key: &[u8], meta: &RowMeta, value: &[u8]| {
            let row_key = row_key(group, key);
            let revision = self.state.revision;
            let history = history.as_mut().filter(|_| is_history_key(key));
            let fits = match history {
                Some(_) => is_inline_in_block(key, meta.value_bytes),
                None => is_inline(&row_key, meta.value_bytes),
            };
            let place = (!fits).then_some(Place { revision, number });
            if let Some(place) = place {
                values.insert(&place.key(group), value).map_err(engine_error)?;
                number += 1;
            }
            let head = Head { meta: *meta, place };
            usage.count(1, key, meta.value_bytes, value);
            if let Some(history) = history {
                return history.push((key, head, value));
            }
            let bytes = encode_row(&row_key, &head, value);
            rows.insert(row_key.as_slice(), bytes.as_slice()).map_err(engine_error)?;
            Ok(())
        };
        self.read_rows(&mut insert)?;
        Ok(usage)
    }
}

fn remove_group(rows: &mut Rows<'_>, values: &mut KeyedTable<'_>, group: GroupId) -> Result<(), StoreError> {
    let first = row_key(group, &[]);
    match group.0.checked_add(1) {
        Some(next) => {
            let end = row_key(GroupId(next), &[]);
            rows.retain_in(first.as_slice()..end.as_slice(), |_, _| false)
        }
        None => rows.retain_in(first.as_slice().., |_, _| false),
    }
    .map_err(engine_error)?;
    remove_values_before(values, group, None)
}

/// Removes a limited number of a group's rows with their values. Returns whether nothing of the group is left.
pub(in crate::store) fn remove_some(
    engine: &Arc<Engine>,
    group: GroupId,
    rows: usize,
) -> Result<bool, StoreError> {
    commit(engine, Format::First, |tables| remove_in(group, tables, rows))
}

fn remove_in(group: GroupId, tables: &mut Tables<'_>, rows: usize) -> Result<bool, StoreError> {
    let levels = tables.levels.as_mut();
    let of_levels = levels.map_or(Ok(None), |levels| levels.remove_some(group, rows as u64))?;
    let (mut places, over) = match of_levels {
        Some(places) => (places, false),
        None => remove_rows(group, tables, rows)?,
    };
    places.sort_unstable();
    for place in &places {
        tables.values.remove(&place.key(group)).map_err(engine_error)?;
    }
    if over {
        // Also removes values without a row, if there are any.
        remove_values_before(&mut tables.values, group, None)?;
        for table in tables.usage.iter_mut().chain([&mut tables.groups]) {
            table.remove(group.0).map_err(engine_error)?;
        }
    }
    Ok(over)
}

/// Removes rows of the table, and then of the history. Returns the places of their values, and whether no row is left.
fn remove_rows(
    group: GroupId,
    tables: &mut Tables<'_>,
    rows: usize,
) -> Result<(Vec<Place>, bool), StoreError> {
    let first = row_key(group, &[]);
    // No group ever has the highest number, since group numbers follow from revisions of the meta group.
    let end = row_key(GroupId(group.0.saturating_add(1)), &[]);
    let (mut keys, mut places) = (Vec::new(), Vec::new());
    let range = tables.rows.range(first.as_slice()..end.as_slice()).map_err(engine_error)?;
    for row in range.take(rows) {
        let (key, row) = row.map_err(engine_error)?;
        places.extend(decode_row(key.value(), row.value())?.0.place);
        keys.push(key.value().to_vec());
    }
    for key in &keys {
        tables.rows.remove(key.as_slice()).map_err(engine_error)?;
    }
    let rows_left = rows - keys.len();
    let over = match &mut tables.history {
        Some(history) if rows_left > 0 => history.remove_some(group, rows_left, &mut places)?,
        _ => rows_left > 0,
    };
    Ok((places, over))
}
