//! Changes that the recovery from a lost majority makes to a stopped replica. They are no log entries: the other
//! replicas get their result as a snapshot.

use storage::{Row, RowMeta, StoreError, WriteRows};
use stream::Machine;
use types::{GroupId, LogPosition};

use crate::{
    apply::{add, subtract},
    history, streams, term_table,
};

/// The numbers at which a group continues.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Jump {
    /// The new applied position. IDs of leases follow from indexes, so they jump with it.
    pub position: LogPosition,
    /// The new revision. Fencing tokens are revisions.
    pub revision: u64,
    /// Whether the group can have streams.
    pub has_streams: bool,
    /// Distance by which the offsets and IDs of streams jump; at least 1.
    pub by: u64,
    /// See [`crate::Terms::ids_from`].
    pub ids_from: u64,
    /// The time, in milliseconds since the Unix epoch.
    pub wall_ms: u64,
}

/// Moves a group's numbers ahead, and compacts its whole history, so that every watch from before ends.
///
/// # Errors
/// If the store cannot be read.
///
/// # Panics
/// If the jump is not ahead of the group's state.
pub fn jump(rows: &mut dyn WriteRows, group: GroupId, jump: &Jump) -> Result<(), StoreError> {
    let (mut state, LogPosition { index, term }) = (rows.state(group), jump.position);
    assert!(
        index > state.applied_index && term > state.applied_term && jump.revision > state.revision,
        "group {group}: a recovery jumps ahead"
    );
    // The skipped indexes belong to the new term, so that no lost entry counts as committed.
    let first_skipped = state.applied_index + 1;
    term_table::note_term(rows, group, &mut state, (term, first_skipped))?;
    state.revision = jump.revision;
    if group != GroupId::META {
        history::compact(rows, group, &mut state, jump.revision)?;
    }
    if jump.has_streams {
        let writes = Machine::recover(&*rows, group, term, jump.wall_ms, jump.ids_from, jump.by)?;
        streams::write(rows, group, &mut state, writes)?;
    }
    (state.applied_index, state.applied_term) = (index, term);
    rows.set_state(group, state);
    Ok(())
}

/// Writes a row of a group without a history at a given revision. The group's own revision stays as it is. No earlier
/// checkpoint may have a row of the given revision.
///
/// # Errors
/// If the store cannot be read.
pub fn put(
    rows: &mut dyn WriteRows,
    group: GroupId,
    key: &[u8],
    value: Vec<u8>,
    revision: u64,
) -> Result<(), StoreError> {
    let (mut state, old) = (rows.state(group), rows.meta(group, key)?);
    let row = Row {
        create_revision: old.map_or(revision, |old| old.create_revision),
        mod_revision: revision,
        version: old.map_or(1, |old| old.version + 1),
        lease: None,
        value,
    };
    subtract(&mut state, key, old);
    add(&mut state, key, RowMeta::of(&row));
    rows.restore(group, key, row);
    rows.set_state(group, state);
    Ok(())
}
