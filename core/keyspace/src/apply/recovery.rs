//! Changes that the recovery from a lost majority makes to a stopped replica. They are no log entries: the other
//! replicas get their result as a snapshot.

use std::collections::BTreeSet;

use super as apply;
use storage::{GroupState, Row, RowMeta, StoreError, WriteRows};
use stream::{Change, Gaps, Machine};
use types::lease::{CHOSEN_LEASES_END, LEASE_ID_MAX};
use types::limits::{RESERVED_KEY_PREFIX, SHARDS_MAX};
use types::{Entry, GroupId, LeaseId, LogPosition};

use super::ApplyError;
use crate::composite::commit::{self, CommitState, Step, StepOutcome};
use crate::dispatch::command::Command;
use crate::dispatch::entry::{LogCommand, decode_entry};
use crate::features::idempotency::{IdempotencyKey, IdempotencyTable, Shift};
use crate::features::reshard::passes::{PassStep, is_receiving};
use crate::features::{lease::LeaseCommand, restore::Restore, streams};
use crate::keys::history;
use crate::outcome::{Effect, Outcome, lease::LeaseOutcome};
use crate::rows::records::{Records, next_row};
use crate::rows::{leases, redis, restore, term_table};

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
    let found = apply_unproven(rows, group, unproven, &mut gaps)?;
    // The rows of streams fit together only when a reshard's copy is complete. An incomplete copy never serves them.
    if is_receiving(rows, group)? {
        gaps = None;
    }
    Ok(Records::change(rows, group, |records| move_ahead(records, jump, proven, found, gaps.as_ref()))?)
}

/// The part of a [`jump`] that follows the unproven entries. `proven` is the state before them.
fn move_ahead(
    records: &mut Records<'_>,
    jump: &Jump,
    proven: GroupState,
    Unproven { leases, keys_across }: Unproven,
    gaps: Option<&Gaps>,
) -> Result<(), StoreError> {
    let group = records.group;
    let before = *records.state;
    let LogPosition { index, term } = jump.position;
    assert!(
        index > before.applied_index && term > before.applied_term && jump.revision > before.revision,
        "group {group}: a recovery jumps ahead"
    );

    if before.revision > proven.revision {
        let by = jump.revision - before.revision;
        renumber_keys(records, proven.revision, by)?;
        let shift = Shift { above: proven.revision, by };
        IdempotencyTable::of(records, index).renumber_after(proven.applied_index, &keys_across, shift)?;
        CommitState::load(records.rows, group)?.renumber_merged(records, shift)?;
    }
    // Another client may have the same lease ID from the lost nodes, and would share the lease's locks and tokens.
    for id in leases {
        let rows = &*records.rows;
        if leases::record(rows, group, id)?.is_some() {
            let with_record = |key: Vec<u8>| redis::record(rows, group, &key).map(|record| (key, record));
            let keys: Vec<_> =
                leases::keys(rows, group, id)?.into_iter().map(with_record).collect::<Result<_, _>>()?;
            records.unlist_guests(id)?;
            records.end_lease(id)?;
            let revision = records.state.revision;
            redis::drop_records(records, &keys, revision)?;
        }
    }

    // The skipped indexes belong to the new term, so that no lost entry counts as committed.
    term_table::record_term(records, (term, before.applied_index + 1))?;
    let revision = records.state.revision.max(jump.revision);
    records.state.revision = revision;
    if group != GroupId::META {
        history::compact(records, revision)?;
    }
    if let Some(gaps) = gaps {
        let writes = Machine::recover(records.rows, group, term, jump.wall_ms, jump.ids_from, gaps)?;
        let markers = streams::write(records, writes)?;
        let mut commits = CommitState::load(records.rows, group)?;
        commit::decide_markers(records, &mut commits, index, markers)?;
    }
    records.state.applied_index = index;
    records.state.applied_term = term;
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
    Records::change(rows, group, |records| restore::raise_lease_floor(records, floor))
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
        let command = decoded.as_ref().map(|decoded| decoded.command.inner());
        let change = if let Some(Command::Stream(own)) = command { Some(&own.change) } else { None };
        // Compacted batches have their original offsets, so the compaction is left unfinished.
        let data: &[u8] = if matches!(change, Some(Change::EndRewrite { .. })) { &[] } else { &entry.data };
        let effect = apply::apply(rows, group, LogPosition { index: entry.index, term: entry.term }, data)?;
        if let Some(LogCommand { terms, command }) = &decoded
            && let Some(once) = &terms.once
        {
            found.keys_across.extend(keys_across(command, &once.key, effect.as_ref()));
        }
        let may_add_partitions = matches!(
            change,
            Some(Change::Create { .. } | Change::Alter { .. } | Change::Copy { .. } | Change::Restore { .. })
        );
        if may_add_partitions
            || matches!(command, Some(Command::Restore { restore: Restore::Pass(PassStep::Open { .. }), .. }))
        {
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

/// The keys of the idempotency records in which an entry may have stored the revisions of other shards.
fn keys_across(command: &Command, key: &IdempotencyKey, effect: Option<&Effect>) -> Vec<Vec<u8>> {
    let Command::Step { step, .. } = command else { return Vec::new() };
    let (Step::Decide(decide), Some(members)) = (&**step, command.members()) else {
        return vec![key.record_key().into_owned()];
    };
    // A refused Decide stores nothing, and its members are then sent alone.
    let is_applied = matches!(
        effect,
        Some(Effect::Done { outcome: Outcome::Step { outcome, .. }, .. })
            if matches!(**outcome, StepOutcome::Decided { .. })
    );
    let across = members
        .iter()
        .zip(command.member_requests(key))
        .filter(|(member, _)| is_applied && !decide.is_at_home(member));
    across.map(|(_, (own, _))| own.record_key().into_owned()).collect()
}

fn open_gaps(rows: &mut dyn WriteRows, group: GroupId, gaps: &mut Option<Gaps>) -> Result<(), StoreError> {
    let Some(gaps) = gaps else { return Ok(()) };
    // A gap would make a reshard's copy differ from its source, so it waits for the copy's end.
    if is_receiving(rows, group)? {
        return Ok(());
    }
    let writes = gaps.open(&*rows, group)?;
    Records::change(rows, group, |records| streams::write(records, writes).map(drop))
}

/// Raises each revision above `proven` in the clients' rows and in the queues of locks. The order stays the same.
fn renumber_keys(records: &mut Records<'_>, proven: u64, by: u64) -> Result<(), StoreError> {
    let mut keys = Vec::new();
    records.rows.scan_meta(records.group, &[], Some(&RESERVED_KEY_PREFIX), &mut |key, row| {
        if row.mod_revision > proven {
            keys.push(key.to_vec());
        }
        true
    })?;
    for key in keys {
        let Some(old) = records.get(&key)? else { continue };
        let meta = RowMeta::of(&old);
        let mut create_revision = old.create_revision;
        // A place in a lock's queue is stored under the key's creation revision, so it moves too.
        if create_revision > proven {
            let is_queued = leases::has_place(records.rows, records.group, &key, create_revision)?;

            leases::place_again(records, &key, create_revision, false)?;
            create_revision += by;
            leases::place_again(records, &key, create_revision, is_queued)?;
        }
        let row = Row { create_revision, mod_revision: old.mod_revision + by, ..old };
        records.restore(&key, Some(meta), row);
    }
    Ok(())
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
    let meta = RowMeta::of(&old);
    let row = Row { version: old.version + by, mod_revision: revision, ..old };
    Records::change(rows, group, |records| {
        records.restore(key, Some(meta), row);
        Ok(())
    })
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
    Records::change(rows, group, |records| {
        let old = records.meta(key)?;
        records.restore(key, old, next_row(old, revision, None, value));
        Ok(())
    })
}
