//! Compaction of the history: raises the lowest readable revision at once, and reclaims the space below it in small
//! steps.

use storage::{GroupState, ReadRows, StoreError, WriteRows, history::EventId};
use types::{GroupId, rows::RaftRow};

use super::{RECLAIM_EVENTS_MAX, corrupt, events_after, marks::remove_compacted_marks};
use crate::{command::Outcome, program, records};

/// Progress of compaction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Floor {
    /// Revisions above it can be watched.
    pub revision: u64,
    /// The oldest revision that can be read: `revision`, or the next after [`crate::Command::CompactBefore`].
    pub readable: u64,
    /// Highest revision up to which all events are removed. Never above `revision`.
    pub reclaimed: u64,
}

impl Floor {
    /// Whether records are left that no reader can request any more.
    pub fn has_garbage(self) -> bool {
        self.reclaimed < self.revision
    }
}

/// The floor of a group.
///
/// # Errors
/// If the store cannot be read.
pub fn floor(rows: &dyn ReadRows, group: GroupId) -> Result<Floor, StoreError> {
    let Some(row) = rows.get(group, &floor_key())? else { return Ok(Floor::default()) };
    let numbers = match row.value.as_chunks::<8>() {
        (&[revision, reclaimed], &[]) => [revision, reclaimed, revision],
        (&[revision, reclaimed, readable], &[]) => [revision, reclaimed, readable],
        _ => return Err(corrupt(group, "the floor is neither two nor three numbers")),
    };
    let [revision, reclaimed, readable] = numbers.map(u64::from_le_bytes);
    Ok(Floor { revision, readable, reclaimed })
}

/// Whether a group's history has neither events nor versions.
pub(crate) fn is_empty(rows: &dyn ReadRows, group: GroupId) -> Result<bool, StoreError> {
    let mut is_empty = true;
    for kind in [RaftRow::Event, RaftRow::Version] {
        rows.scan_meta(group, &kind.key(&[]), Some(&kind.end()), &mut |_, _| {
            is_empty = false;
            false
        })?;
    }
    Ok(is_empty)
}

/// Number of events and versions in a group's history, counted one by one. Tests use it.
///
/// # Errors
/// If the store cannot be read.
pub fn count_records(rows: &dyn ReadRows, group: GroupId) -> Result<(u64, u64), StoreError> {
    let count = |kind: RaftRow| {
        let mut count = 0;
        rows.scan_meta(group, &kind.key(&[]), Some(&kind.end()), &mut |_, _| {
            count += 1;
            true
        })?;
        Ok::<u64, StoreError>(count)
    };
    Ok((count(RaftRow::Event)?, count(RaftRow::Version)?))
}

/// Makes the revisions of a group without entries begin above this one. Earlier revisions count as compacted.
///
/// # Errors
/// If the store cannot be read.
pub fn begin_above(rows: &mut dyn WriteRows, group: GroupId, revision: u64) -> Result<(), StoreError> {
    let mut state = GroupState { revision, ..rows.state(group) };
    set_floor(rows, group, &mut state, Floor { revision, readable: revision, reclaimed: revision })?;
    rows.set_state(group, state);
    Ok(())
}

/// Raises the floor to `revision`, if it is lower.
pub(crate) fn compact(
    rows: &mut dyn WriteRows,
    group: GroupId,
    state: &mut GroupState,
    revision: u64,
) -> Result<Outcome, StoreError> {
    let found = floor(rows, group)?;
    raise(rows, group, state, found, Floor { revision, readable: revision, ..found })
}

/// Makes `revision` the oldest that can be read and watched, if an older revision can be read.
pub(crate) fn compact_before(
    rows: &mut dyn WriteRows,
    group: GroupId,
    state: &mut GroupState,
    revision: u64,
) -> Result<Outcome, StoreError> {
    let found = floor(rows, group)?;
    let wanted = Floor { revision: revision.saturating_sub(1), readable: revision, ..found };
    raise(rows, group, state, found, wanted)
}

fn raise(
    rows: &mut dyn WriteRows,
    group: GroupId,
    state: &mut GroupState,
    found: Floor,
    wanted: Floor,
) -> Result<Outcome, StoreError> {
    let ahead = wanted.readable > state.revision;
    let already = wanted.revision <= found.revision && wanted.readable <= found.readable;
    let floor = if ahead || already { found } else { wanted };
    if floor != found {
        set_floor(rows, group, state, floor)?;
    }
    Ok(Outcome::Compacted { revision: state.revision, floor: floor.revision, ahead, already })
}

/// Removes events up to the floor, the oldest first and at most `events_max`, with the versions that they
/// superseded, and as many time marks.
pub(crate) fn reclaim(
    rows: &mut dyn WriteRows,
    group: GroupId,
    state: &mut GroupState,
    events_max: u32,
) -> Result<Outcome, StoreError> {
    let mut found = floor(rows, group)?;
    let events_max = events_max.min(RECLAIM_EVENTS_MAX) as usize;
    let (mut events, mut next) = (0, None);
    let (start, end) = (events_after(found.reclaimed), events_after(found.revision));
    if found.has_garbage() {
        rows.scan_meta(group, &start, Some(&end), &mut |key, _| {
            // One more event than is removed, as the start of the next step.
            next = (events == events_max).then(|| EventId::of_key(key));
            events += usize::from(next.is_none());
            next.is_none()
        })?;
    }
    let next = next.map(|next| next.ok_or_else(|| corrupt(group, "an event has no revision"))).transpose()?;
    // Journals go before their events, so that an empty history has none.
    let until = next.map_or(found.revision, |next| next.revision);
    if found.has_garbage() && !program::reclaim_journals(rows, group, state, (found.reclaimed, until))? {
        return Ok(Outcome::Reclaimed { revision: state.revision, events: 0, done: false });
    }
    if next.is_some() {
        types::mark!("history_reclaimed_in_parts");
    }
    if events > 0 {
        let (start, end) = (EventId::after(found.reclaimed), next.unwrap_or(EventId::after(found.revision)));
        state.state_hash = state.state_hash.wrapping_sub(rows.remove_events(group, start, end)?);
    }
    let reclaimed = next.map_or(found.revision, |next| next.revision - 1);
    if reclaimed != found.reclaimed {
        found.reclaimed = reclaimed;
        set_floor(rows, group, state, found)?;
    }
    remove_compacted_marks(rows, group, state, events_max)?;
    let (revision, events) = (state.revision, events as u64);
    Ok(Outcome::Reclaimed { revision, events, done: !found.has_garbage() })
}

fn floor_key() -> Vec<u8> {
    RaftRow::HistoryFloor.key(&[])
}

fn set_floor(
    rows: &mut dyn WriteRows,
    group: GroupId,
    state: &mut GroupState,
    floor: Floor,
) -> Result<(), StoreError> {
    assert!([floor.reclaimed, floor.revision, floor.readable, state.revision].is_sorted());
    let mut value = [floor.revision, floor.reclaimed].map(u64::to_le_bytes).concat();
    if floor.readable != floor.revision {
        value.extend_from_slice(&floor.readable.to_le_bytes());
    }
    records::put(rows, group, state, &floor_key(), value)
}
