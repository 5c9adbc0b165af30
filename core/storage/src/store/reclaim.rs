//! Removes the rows of a deleted group, a limited number at a time, outside the node's loop.
//!
//! The group's state is removed last. While any of its rows may be left, [`super::Store::groups`] lists the group,
//! so that removal continues after a restart.

use std::{fmt, sync::Arc};

use redb::ReadableTable;
use types::GroupId;

use crate::{
    StoreError,
    segments::SegmentFiles,
    store::{
        engine::{Engine, GROUPS, ROWS, VALUES, engine_error, guarded, open_history},
        format::{Format, Place, ValueKey, decode_row, row_key},
        shrink::Slot,
        view::View,
    },
};

/// Rows that one job removes. It bounds how long a checkpoint waits behind the job.
const ROWS_PER_JOB: usize = 1_024;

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
    /// [`crate::DiskError::NoSpace`] before anything was written: then call [`super::Store::abort_reclaim`]. Every
    /// other error is final.
    pub fn run(&self) -> Result<ReclaimDone, StoreError> {
        let engine = self.slot.engine();
        engine.check_space(ROWS_PER_JOB as u64, 0)?;
        let over = guarded(|| self.write(&engine))?;
        let view = View::open(engine)?;
        self.segments.sweep(&view, over)?;
        Ok(ReclaimDone { number: self.number, group: self.group, over, view })
    }

    fn write(&self, engine: &Engine) -> Result<bool, StoreError> {
        let write = engine.begin_write()?;
        let over;
        {
            let mut rows = write.open_table(ROWS).map_err(engine_error)?;
            let mut values = write.open_table(VALUES).map_err(engine_error)?;
            let first = row_key(self.group, &[]);
            // No group ever has the highest number, since group numbers follow from revisions of the meta group.
            let end = row_key(GroupId(self.group.0.saturating_add(1)), &[]);
            let mut keys = Vec::new();
            let mut places = Vec::new();
            {
                let range = rows.range::<&[u8]>(first.as_slice()..end.as_slice()).map_err(engine_error)?;
                for row in range.take(ROWS_PER_JOB) {
                    let (key, row) = row.map_err(engine_error)?;
                    let (head, _) = decode_row(key.value(), row.value())?;
                    places.extend(head.place);
                    keys.push(key.value().to_vec());
                }
            }
            for key in &keys {
                rows.remove(key.as_slice()).map_err(engine_error)?;
            }
            let rows_left = ROWS_PER_JOB - keys.len();
            over = match open_history(&write, Format::First)? {
                Some(mut history) if rows_left > 0 => {
                    history.remove_some(self.group, rows_left, &mut places)?
                }
                _ => rows_left > 0,
            };
            places.sort_unstable();
            for place in &places {
                values.remove(&place.key(self.group)).map_err(engine_error)?;
            }
            if over {
                // Also removes values without a row, if there are any.
                let first = Place { revision: 0, number: 0 }.key(self.group);
                let last = Place { revision: u64::MAX, number: u64::MAX }.key(self.group);
                values.retain_in::<&ValueKey, _>(&first..=&last, |_, _| false).map_err(engine_error)?;
                let mut groups = write.open_table(GROUPS).map_err(engine_error)?;
                groups.remove(self.group.0).map_err(engine_error)?;
            }
        }
        write.commit().map_err(engine_error)?;
        Ok(over)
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
