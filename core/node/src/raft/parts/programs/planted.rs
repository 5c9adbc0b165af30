//! Bugs of programs, to prove that a checker catches them.

use keyspace::program::is_program_entry;
use storage::{GroupState, ReadRows, Row, RowMeta, StoreError};
use types::{GroupId, Planted};

use crate::{engine::EngineContext, raft::replica::LocalReplica};

/// The clock by which a leader with a bug sets and checks deadlines.
pub(super) fn clock_ms(context: &EngineContext<'_>, replica: &LocalReplica, clock_ms: u64) -> u64 {
    match context.config.planted {
        Some(Planted::ClockFromWall) => context.now.wall_ms,
        Some(Planted::ClockRestarts) => clock_ms - replica.clock.led_since_ms(),
        _ => clock_ms,
    }
}

/// An unapplied entry as the programs of a leader with a bug see it.
pub(super) fn pending_entry<'a>(context: &EngineContext<'_>, data: &'a [u8]) -> &'a [u8] {
    if context.has_bug(Planted::PendingSkipsPuts) && !is_program_entry(data) { &[] } else { data }
}

/// The term and revision that a leader with a bug finds at the end of a long program.
pub(super) fn basis(context: &EngineContext<'_>, present: (u64, u64), at_start: (u64, u64)) -> (u64, u64) {
    match context.config.planted {
        Some(Planted::LongProgramSurvivesTerm | Planted::WritesPassLongProgram) => at_start,
        _ => present,
    }
}

/// Rows that claim to have applied nothing, so that pending rows over them are never released.
pub(super) struct NothingApplied<'a>(pub &'a dyn ReadRows);

impl ReadRows for NothingApplied<'_> {
    fn state(&self, group: GroupId) -> GroupState {
        GroupState { applied_index: 0, ..self.0.state(group) }
    }

    fn meta(&self, group: GroupId, key: &[u8]) -> Result<Option<RowMeta>, StoreError> {
        self.0.meta(group, key)
    }

    fn get(&self, group: GroupId, key: &[u8]) -> Result<Option<Row>, StoreError> {
        self.0.get(group, key)
    }

    fn scan(
        &self,
        group: GroupId,
        start: &[u8],
        end: Option<&[u8]>,
        visit: &mut dyn FnMut(&[u8], Row) -> bool,
    ) -> Result<(), StoreError> {
        self.0.scan(group, start, end, visit)
    }

    fn scan_meta(
        &self,
        group: GroupId,
        start: &[u8],
        end: Option<&[u8]>,
        visit: &mut dyn FnMut(&[u8], RowMeta) -> bool,
    ) -> Result<(), StoreError> {
        self.0.scan_meta(group, start, end, visit)
    }
}
