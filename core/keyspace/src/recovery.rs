//! Changes that the recovery from a lost majority makes to a stopped replica. They are no log entries: the other
//! replicas get their result as a snapshot.

use std::collections::BTreeSet;

use storage::{GroupState, Row, RowMeta, StoreError, WriteRows};
use stream::{Change, Gaps, Machine};
use types::{
    Entry, GroupId, LeaseId, LogPosition,
    lease::{CHOSEN_LEASES_END, LEASE_ID_MAX},
    limits::{RESERVED_KEY_PREFIX, SHARDS_MAX},
};

use crate::{
    ApplyError, Command, Effect, LeaseCommand, LeaseOutcome, Outcome,
    apply::{add, subtract},
    commit::{self, CommitState},
    entry::{LogCommand, decode_entry},
    history,
    lease::{self, Records},
    program,
    remembered::{IdempotencyTable, Shift},
    restore, streams, term_table,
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
    /// The number that these offsets and IDs reach at least.
    pub floor: u64,
    /// See [`crate::Terms::ids_from`].
    pub ids_from: u64,
    /// The time, in milliseconds since the Unix epoch.
    pub wall_ms: u64,
}

/// Moves a group's numbers ahead, and compacts its whole history, so that every watch from before ends.
///
/// `unproven` are the entries after the group's state that may be those of a deposed leader. The lost nodes may have
/// acknowledged these entries, or may have given their numbers to other writes. The entries run with their original
/// revisions, so their conditions on keys decide as before. Their results then move above the jump, and so do the
/// responses that retries get.
///
/// # Errors
/// If the store cannot be read, or an entry cannot be applied.
///
/// # Panics
/// If the jump is not ahead of the last entry.
pub fn jump(
    rows: &mut dyn WriteRows,
    group: GroupId,
    jump: &Jump,
    unproven: &[Entry],
) -> Result<(), ApplyError> {
    let proven = rows.state(group);
    let mut gaps = jump.has_streams.then(|| Gaps::new(&*rows, group, jump.by, jump.floor)).transpose()?;
    let Unproven { leases, keys_across } = apply_unproven(rows, group, unproven, &mut gaps)?;
    let (mut state, LogPosition { index, term }) = (rows.state(group), jump.position);
    assert!(
        index > state.applied_index && term > state.applied_term && jump.revision > state.revision,
        "group {group}: a recovery jumps ahead"
    );
    if state.revision > proven.revision {
        let by = jump.revision - state.revision;
        renumber_keys(rows, group, &mut state, proven.revision, by)?;
        let shift = Shift { above: proven.revision, by };
        IdempotencyTable::of(rows, group, index, &mut state).renumber_after(
            proven.applied_index,
            &keys_across,
            shift,
        )?;
    }
    // Another client may have the same lease ID from the lost nodes, and would share the lease's locks and tokens.
    for id in leases {
        if lease::record(&*rows, group, id)?.is_some() {
            let with_record = |key: Vec<u8>| program::record(&*rows, group, &key).map(|record| (key, record));
            let keys = lease::keys(&*rows, group, id)?
                .into_iter()
                .map(with_record)
                .collect::<Result<Vec<_>, _>>()?;
            let mut records = Records { rows: &mut *rows, group, state: &mut state };
            records.unlist_guests(id)?;
            records.end(id)?;
            program::drop_records(rows, group, &mut state, &keys)?;
        }
    }
    // The skipped indexes belong to the new term, so that no lost entry counts as committed.
    let first_skipped = state.applied_index + 1;
    term_table::note_term(rows, group, &mut state, (term, first_skipped))?;
    let revision = state.revision.max(jump.revision);
    state.revision = revision;
    if group != GroupId::META {
        history::compact(rows, group, &mut state, revision)?;
    }
    if let Some(gaps) = &gaps {
        let writes = Machine::recover(&*rows, group, term, jump.wall_ms, jump.ids_from, gaps)?;
        let markers = streams::write(rows, group, &mut state, writes)?;
        let mut commits = CommitState::load(&*rows, group)?;
        commit::decide_markers(
            &mut Records { rows: &mut *rows, group, state: &mut state },
            &mut commits,
            index,
            markers,
        )?;
    }
    (state.applied_index, state.applied_term) = (index, term);
    rows.set_state(group, state);
    Ok(())
}

/// Gives new leases higher IDs than the shards of a lost reshard have assigned, however many these shards were.
///
/// # Errors
/// If the store cannot be read.
pub fn skip_lease_ids(rows: &mut dyn WriteRows, group: GroupId, jump: &Jump) -> Result<(), StoreError> {
    let ids_of = |entries: u64| entries.saturating_mul(SHARDS_MAX.into());
    let first =
        CHOSEN_LEASES_END.saturating_add(ids_of(jump.revision)).max(restore::lease_floor(rows, group)?);
    let floor =
        first.saturating_add(ids_of(jump.position.index)).min(CHOSEN_LEASES_END.midpoint(LEASE_ID_MAX));
    let mut state = rows.state(group);
    restore::raise_lease_floor(rows, group, &mut state, floor)?;
    rows.set_state(group, state);
    Ok(())
}

/// The results of unproven entries that need more than new revisions.
#[derive(Default)]
struct Unproven {
    /// The lease IDs that the entries have chosen.
    leases: Vec<LeaseId>,
    /// The idempotency keys of requests across shards. Their responses mix the revisions of several shards.
    keys_across: BTreeSet<Vec<u8>>,
}

/// Applies entries behind the gaps of all partitions.
fn apply_unproven(
    rows: &mut dyn WriteRows,
    group: GroupId,
    entries: &[Entry],
    gaps: &mut Option<Gaps>,
) -> Result<Unproven, ApplyError> {
    let mut found = Unproven::default();
    open_gaps(rows, group, gaps)?;
    for entry in entries {
        let decoded = decode_entry(&entry.data).ok();
        if let Some(LogCommand { terms, command: Command::Step { .. } }) = &decoded {
            found.keys_across.extend(terms.once.as_ref().map(|once| once.key.record_key().into_owned()));
        }
        let command = decoded.as_ref().map(|decoded| decoded.command.inner());
        let change = if let Some(Command::Stream(own)) = command { Some(&own.change) } else { None };
        // Compacted batches have their original offsets, so the compaction is left unfinished.
        let data: &[u8] = if matches!(change, Some(Change::EndRewrite { .. })) { &[] } else { &entry.data };
        let effect = crate::apply(rows, group, LogPosition { index: entry.index, term: entry.term }, data)?;
        if matches!(
            change,
            Some(Change::Create { .. } | Change::Alter { .. } | Change::Copy { .. } | Change::Restore { .. })
        ) {
            open_gaps(rows, group, gaps)?;
        }
        if matches!(command, Some(Command::Lease(LeaseCommand::Grant { id: None, .. })))
            && let Some(Effect::Done { outcome, deduplicated: false }) = effect
            && let Outcome::Lease(LeaseOutcome::Granted { id, .. }) = *outcome.own()
        {
            found.leases.push(id);
        }
    }
    Ok(found)
}

fn open_gaps(rows: &mut dyn WriteRows, group: GroupId, gaps: &mut Option<Gaps>) -> Result<(), StoreError> {
    let Some(gaps) = gaps else { return Ok(()) };
    let (mut state, writes) = (rows.state(group), gaps.open(&*rows, group)?);
    streams::write(rows, group, &mut state, writes)?;
    rows.set_state(group, state);
    Ok(())
}

/// Raises each revision above `proven` in the clients' rows and in the queues of locks. The order stays the same.
fn renumber_keys(
    rows: &mut dyn WriteRows,
    group: GroupId,
    state: &mut GroupState,
    proven: u64,
    by: u64,
) -> Result<(), StoreError> {
    let mut keys = Vec::new();
    rows.scan_meta(group, &[], Some(&RESERVED_KEY_PREFIX), &mut |key, row| {
        if row.mod_revision > proven {
            keys.push(key.to_vec());
        }
        true
    })?;
    for key in keys {
        let Some(old) = rows.get(group, &key)? else { continue };
        let (meta, mut create_revision) = (RowMeta::of(&old), old.create_revision);
        if create_revision > proven {
            let is_queued = lease::has_place(&*rows, group, &key, create_revision)?;
            let mut records = Records { rows: &mut *rows, group, state: &mut *state };
            lease::place_again(&mut records, &key, create_revision, false)?;
            create_revision += by;
            lease::place_again(&mut records, &key, create_revision, is_queued)?;
        }
        let row = Row { create_revision, mod_revision: old.mod_revision + by, ..old };
        replace(rows, group, state, &key, Some(meta), row);
    }
    Ok(())
}

fn replace(
    rows: &mut dyn WriteRows,
    group: GroupId,
    state: &mut GroupState,
    key: &[u8],
    old: Option<RowMeta>,
    row: Row,
) {
    subtract(state, key, old);
    add(state, key, RowMeta::of(&row));
    rows.restore(group, key, row);
}

/// Raises the version of a row, if it exists, and gives the row a revision as [`put`] does.
///
/// # Errors
/// If the store cannot be read.
pub fn raise_version(
    rows: &mut dyn WriteRows,
    group: GroupId,
    key: &[u8],
    by: u64,
    revision: u64,
) -> Result<(), StoreError> {
    let Some(old) = rows.get(group, key)? else { return Ok(()) };
    let (mut state, meta) = (rows.state(group), RowMeta::of(&old));
    let row = Row { version: old.version + by, mod_revision: revision, ..old };
    replace(rows, group, &mut state, key, Some(meta), row);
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
    replace(rows, group, &mut state, key, old, row);
    rows.set_state(group, state);
    Ok(())
}
