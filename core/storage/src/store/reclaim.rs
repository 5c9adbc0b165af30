//! Removes the rows of a deleted group, a limited number at a time, outside the node's loop.
//!
//! The group's state is removed last. While any of its rows may be left, [`super::Store::groups`] lists the group,
//! so that removal continues after a restart.

use std::{fmt, sync::Arc};

use redb::ReadableTable;
use types::GroupId;

use crate::{
    DiskError, StoreError,
    segments::SegmentFiles,
    store::{
        engine::{ROW_REWRITE_BYTES, engine_error},
        format::{Format, Place, ValueKey, decode_row, row_key},
        shrink::Slot,
        tables::{Tables, commit},
        view::View,
    },
};

/// Rows that one job removes. It bounds how long a checkpoint waits behind the job.
const ROWS_PER_JOB: usize = 1_024;
/// The same on a full disk.
const ROWS_ON_RESERVE: usize = 128;

/// Job that removes some rows of a group. Jobs of one store run one at a time, in the order in which they were
/// begun.
pub struct ReclaimJob {
    pub(super) slot: Arc<Slot>,
    pub(super) segments: Arc<SegmentFiles>,
    pub(super) group: GroupId,
    pub(super) number: u64,
}

/// A durable removal, for [`super::Store::finish_reclaim`].
#[derive(Debug)]
pub struct ReclaimDone {
    pub(super) number: u64,
    pub(super) group: GroupId,
    pub(super) over: bool,
    pub(super) view: View,
}

impl ReclaimJob {
    /// The group whose rows are removed.
    pub fn group(&self) -> GroupId {
        self.group
    }

    /// Removes a limited number of rows with their values, in one durable commit.
    ///
    /// # Errors
    /// [`DiskError::NoSpace`] before anything was written: then call [`super::Store::abort_reclaim`]. Every
    /// other error is final.
    pub fn run(&self) -> Result<ReclaimDone, StoreError> {
        let engine = self.slot.engine();
        let remove = |rows| commit(&engine, Format::First, |tables| self.write(tables, rows));
        let over = match engine.check_space(ROWS_PER_JOB as u64, 0) {
            Err(StoreError::Disk(DiskError::NoSpace)) => {
                engine.on_reserve(ROWS_ON_RESERVE as u64 * ROW_REWRITE_BYTES, || remove(ROWS_ON_RESERVE))?
            }
            checked => checked.and_then(|_| remove(ROWS_PER_JOB))?,
        };
        let view = View::open(engine)?;
        self.segments.sweep(&view, over)?;
        Ok(ReclaimDone { number: self.number, group: self.group, over, view })
    }

    fn write(&self, tables: &mut Tables<'_>, rows: usize) -> Result<bool, StoreError> {
        let levels = tables.levels.as_mut();
        let of_levels = levels.map_or(Ok(None), |levels| levels.remove_some(self.group, rows as u64))?;
        let (mut places, over) = match of_levels {
            Some(places) => (places, false),
            None => self.remove_rows(tables, rows)?,
        };
        places.sort_unstable();
        for place in &places {
            tables.values.remove(&place.key(self.group)).map_err(engine_error)?;
        }
        if over {
            // Also removes values without a row, if there are any.
            let first = Place { revision: 0, number: 0 }.key(self.group);
            let last = Place { revision: u64::MAX, number: u64::MAX }.key(self.group);
            tables.values.retain_in::<&ValueKey, _>(&first..=&last, |_, _| false).map_err(engine_error)?;
            for table in tables.usage.iter_mut().chain([&mut tables.groups]) {
                table.remove(self.group.0).map_err(engine_error)?;
            }
        }
        Ok(over)
    }

    /// Removes rows of the table, and then of the history. Returns the places of their values, and whether no row is left.
    fn remove_rows(&self, tables: &mut Tables<'_>, rows: usize) -> Result<(Vec<Place>, bool), StoreError> {
        let first = row_key(self.group, &[]);
        // No group ever has the highest number, since group numbers follow from revisions of the meta group.
        let end = row_key(GroupId(self.group.0.saturating_add(1)), &[]);
        let (mut keys, mut places) = (Vec::new(), Vec::new());
        let range = tables.rows.range::<&[u8]>(first.as_slice()..end.as_slice()).map_err(engine_error)?;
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
            Some(history) if rows_left > 0 => history.remove_some(self.group, rows_left, &mut places)?,
            _ => rows_left > 0,
        };
        Ok((places, over))
    }
}

impl ReclaimDone {
    /// The group whose rows were removed.
    pub fn group(&self) -> GroupId {
        self.group
    }
}

impl fmt::Debug for ReclaimJob {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReclaimJob")
            .field("number", &self.number)
            .field("group", &self.group)
            .finish_non_exhaustive()
    }
}
