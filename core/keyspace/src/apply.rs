//! Applies log entries to rows.
//!
//! Guarantee G-QUOTA: no entry makes a group hold more bytes of clients' rows than its keyspace's part of the quota.
//!
//! Guarantee G-APPLY: the effect of an entry depends only on the rows, the state and the entry. A change takes the
//! next revision of its keyspace. A conflict, and the deletion of a key that does not exist, take none. As in etcd,
//! `create_revision` and `version` start again when a deleted key is put again. Only a place in a lock's queue can skip a
//! revision.

use std::cell::RefCell;

use storage::{GroupState, Row, RowMeta, StoreError, WriteRows, rows::row_hash};
use types::{
    GroupId, LogPosition, Members, Now, Sharding,
    contract::Values,
    limits::{is_page_key, is_reserved_key},
};

use crate::clock::{self, ClockEntry, Stamp};
use crate::codec::{COMMAND, DecodeError};
use crate::command::{Command, Expect, Outcome};
use crate::commit::{self, CommitState, Footprint, Reservations, Shard};
use crate::entry::{IdempotencyTerms, LogCommand, decode_entry};
use crate::entry_limits::EntryLimits;
use crate::frontier;
use crate::history::{self, Recorder};
use crate::lease::{self, Fence, Records};
use crate::members;
use crate::operate;
use crate::program::{self, DeadlinePuts};
use crate::provisional;
use crate::remembered::{ExpiryEntry, IdempotencyTable};
use crate::restore;
use crate::rewind;
use crate::streams;
use crate::term_table;
use crate::txn;

/// Effect of an entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// The command ran now, or earlier under the same idempotency key.
    Done {
        /// Outcome of the run.
        outcome: Outcome,
        /// Whether the command ran earlier, so that nothing was changed now.
        deduplicated: bool,
    },
    /// No effect: the idempotency key belongs to another command.
    KeyReused,
    /// No effect: a running restore has removed the key's command, and may yet bring it back.
    AwaitsRestore,
    /// No effect: a restore or a recovery has contradicted the outcome of the key's command, and the command cannot run again.
    PartlyUndone,
    /// No effect: the same command has run under an [overlapping](crate::idempotency_key) key, perhaps for another user.
    Withheld,
    /// No effect: a transaction across shards holds a key of the command. The idempotency key is not used.
    Held,
}

/// Reasons why an entry was not applied. Rows and state are unchanged, and the replica must stop.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ApplyError {
    /// This build cannot decode the committed entry, which every replica must apply alike. It was written by a
    /// newer version, or is damaged. The node needs a version that knows the entry.
    #[error("group {group} entry {index} cannot be decoded: {source}")]
    Undecodable {
        /// The group.
        group: GroupId,
        /// The entry's index.
        index: u64,
        /// The decoding error.
        source: DecodeError,
    },
    /// Reading the old row failed.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// Applies the entry at `position`, and updates the group's state. Empty `data` is the entry with which a new
/// leader begins its term: it changes no row and has no outcome. A [`ClockEntry`], an [`ExpiryEntry`] and a
/// change of the [`Members`] have no outcome either.
///
/// # Panics
///
/// If `position` does not directly follow the applied one, which is a bug in the caller.
pub fn apply(
    rows: &mut dyn WriteRows,
    group: GroupId,
    position: LogPosition,
    data: &[u8],
) -> Result<Option<Effect>, ApplyError> {
    apply_with(rows, &mut CommitState::default(), group, position, data)
}

/// Like [`apply`], for a caller that keeps the group's [`CommitState`] between entries. It saves reading that state.
pub fn apply_with(
    rows: &mut dyn WriteRows,
    commits: &mut CommitState,
    group: GroupId,
    position: LogPosition,
    data: &[u8],
) -> Result<Option<Effect>, ApplyError> {
    apply_entry(rows, commits, (group, position), data, true)
}

/// Like [`apply_with`]. Unless the rows keep a history, the work that only the history needs is left out.
pub(crate) fn apply_entry(
    rows: &mut dyn WriteRows,
    commits: &mut CommitState,
    (group, position): (GroupId, LogPosition),
    data: &[u8],
    keeps_history: bool,
) -> Result<Option<Effect>, ApplyError> {
    let mut state = rows.state(group);
    commits.refresh_at(rows, group, &state)?;
    assert_eq!(position.index, state.applied_index + 1, "group {group}: entries are applied in order");
    assert!(position.term >= state.applied_term, "group {group}: terms never go back");

    if position.term > state.applied_term {
        term_table::note_term(rows, group, &mut state, (position.term, position.index))?;
    }
    let undecodable = |source| ApplyError::Undecodable { group, index: position.index, source };
    let effect = if data.is_empty() {
        None
    } else if let Some(entry) = ClockEntry::from_entry(data) {
        entry.map_err(undecodable)?.apply(rows, group, &mut state, position)?;
        None
    } else if let Some(entry) = ExpiryEntry::from_entry(data) {
        IdempotencyTable::of(rows, group, position.index, &mut state).expire(entry.map_err(undecodable)?)?;
        None
    } else if let Some(next) = Members::from_entry(data) {
        let malformed = |reason: &str| DecodeError::Malformed { what: COMMAND, reason: reason.to_owned() };
        let next = next.map_err(malformed).map_err(undecodable)?;
        members::apply(rows, group, &mut state, position.index, next)?;
        None
    } else {
        let LogCommand { terms, command } = decode_entry(data).map_err(undecodable)?;
        let markers = RefCell::default();
        let bounds = Bounds {
            outcome_bytes_max: None,
            quota_bytes: terms.quota_bytes,
            limits: terms.limits,
            sees_behind_heads: terms.sees_behind_heads,
            fence: terms.fence.as_ref(),
            sharding: terms.sharding.unwrap_or(Sharding::ONE),
            values: terms.values.unwrap_or(Values::Register),
            at_least: terms.at_least,
            once: terms.once.as_ref(),
            position,
            now: terms.now.unwrap_or_default(),
            ids_from: terms.ids_from.unwrap_or(0),
            clock_ms: terms.clock_ms,
            stream_rules: terms.stream_rules,
            reserved: Reservations::none(),
            commits: None,
            is_decided: false,
            markers: &markers,
        };
        if let Some(mark_ms) = terms.mark_ms {
            history::record_mark(rows, group, &mut state, mark_ms)?;
        }
        let sets_records = matches!(command, Command::Program(_));
        // The cluster's own group cannot be watched, and restored rows were recorded before. The recorder also finds the
        // records of changed keys, which a program sets itself.
        let recorded = group != GroupId::META
            && !matches!(command, Command::Restore { .. })
            && (keeps_history || !sets_records);
        let is_needless = !keeps_history && matches!(command, Command::Reclaim { .. });
        let revision = match command.inner() {
            Command::Lease(command) => lease::next_revision(rows, group, &state, command)?,
            _ => state.revision + 1,
        };
        // A provisional write uses its idempotency key only if reconciliation lets it run.
        let own_key = if let Command::Provisional(own) = &command { own.idempotency_key() } else { None };
        let once = bounds.once.filter(|once| Some(&once.key) != own_key.as_ref());
        let is_held = commits.has_holds() && !commits.has_prepared(&command) && {
            let key = bounds.once.map(|once| &once.key);
            !commits.holders(&Footprint::of_command(rows, group, &command, bounds.fence, key)?).is_empty()
        };
        let carry_out = |rows: &mut dyn WriteRows, state: &mut GroupState| {
            if let Command::Step { step, .. } = command {
                return Shard { records: Records { rows, group, state }, commits: &mut *commits, bounds }
                    .apply(*step);
            }
            let bounds = Bounds { reserved: commits.reserved(), commits: Some(&*commits), ..bounds };
            match once {
                None => run(rows, group, state, command, bounds)
                    .map(|outcome| Effect::Done { outcome, deduplicated: false }),
                Some(once) => {
                    IdempotencyTable::of(rows, group, position.index, state).run_once(once, command, bounds)
                }
            }
        };
        let effect = if is_held {
            types::mark!("entry_met_hold");
            Effect::Held
        } else if is_needless {
            let outcome = Outcome::Reclaimed { revision: state.revision, events: 0, done: false };
            Effect::Done { outcome, deduplicated: false }
        } else if !recorded {
            carry_out(rows, &mut state)?
        } else {
            let mut recorder = Recorder::new(rows, group, revision);
            let effect = carry_out(&mut recorder, &mut state)?;
            let records = recorder.finish(&mut state)?;
            if !sets_records {
                program::drop_records(rows, group, &mut state, &records)?;
            }
            effect
        };
        commit::decide_markers(
            &mut Records { rows, group, state: &mut state },
            commits,
            position.index,
            markers.take(),
        )?;
        frontier::raise(rows, group, &mut state, &terms.seen)?;
        if let Some(now_ms) = terms.clock_ms {
            clock::record_stamp(rows, group, &mut state, Stamp { now_ms, term: position.term })?;
        }
        if terms.early.is_some() {
            term_table::note_early(rows, group, &mut state)?;
        }
        Some(effect)
    };
    state.applied_index = position.index;
    state.applied_term = position.term;
    commits.set_valid_at(&state);
    rows.set_state(group, state);
    Ok(effect)
}

/// Limits and conditions of a command. A command that violates them has no effect.
#[derive(Clone, Copy)]
pub(crate) struct Bounds<'a> {
    /// Longest encoded outcome of a transaction, or of operations.
    pub outcome_bytes_max: Option<usize>,
    /// See [`crate::Terms::quota_bytes`].
    pub quota_bytes: Option<u64>,
    /// See [`crate::Terms::limits`].
    pub limits: EntryLimits,
    /// See [`crate::Terms::sees_behind_heads`].
    pub sees_behind_heads: bool,
    /// See [`crate::Terms::fence`].
    pub fence: Option<&'a Fence>,
    /// See [`crate::Terms::sharding`].
    pub sharding: Sharding,
    /// See [`crate::Terms::values`].
    pub values: Values,
    /// See [`crate::Terms::at_least`].
    pub at_least: Option<u64>,
    /// See [`crate::Terms::once`].
    pub once: Option<&'a IdempotencyTerms>,
    /// See [`crate::Terms::ids_from`].
    pub ids_from: u64,
    /// See [`crate::Terms::stream_rules`].
    pub stream_rules: stream::RuleSet,
    /// Position of the entry.
    pub position: LogPosition,
    /// See [`crate::Terms::now`].
    pub now: Now,
    /// See [`crate::Terms::clock_ms`].
    pub clock_ms: Option<u64>,
    /// The shares of limits that prepared parts have taken.
    pub reserved: &'a Reservations,
    /// The prepared parts, whose holds a tick heeds; `None` within a step of the commit.
    pub commits: Option<&'a CommitState>,
    /// Whether the command is a part of a transaction that has taken effect, so that no limit applies.
    pub is_decided: bool,
    /// Collects the ends of Kafka transactions that other shards must learn.
    pub markers: &'a RefCell<Vec<stream::Markers>>,
}

impl Bounds<'_> {
    /// The error for a change after which the group would have `bytes_after` bytes; `None` if it is within the
    /// quota.
    pub fn refuse(self, state: &GroupState, bytes_after: u64) -> Option<Outcome> {
        let quota_bytes = self.quota_bytes?;
        let over = bytes_after + self.reserved.bytes > quota_bytes && bytes_after > state.bytes;
        if over {
            types::mark!("quota_refused");
        }
        over.then_some(Outcome::OverQuota { revision: state.revision, bytes: state.bytes, quota_bytes })
    }
}

/// Runs a command on the rows, without a check for its idempotency key.
pub(crate) fn run(
    rows: &mut dyn WriteRows,
    group: GroupId,
    state: &mut GroupState,
    command: Command,
    bounds: Bounds<'_>,
) -> Result<Outcome, StoreError> {
    if let Some(fence) = bounds.fence
        && let Some(refused) = lease::refuse_fenced(rows, group, state, fence)?
    {
        types::mark!("fenced_out");
        return Ok(refused);
    }
    match command {
        Command::Put { key, value, expect, lease } => {
            let old = rows.meta(group, &key)?;
            if !holds(expect, old) {
                return Ok(conflict(state, old));
            }
            let mut deadlines = DeadlinePuts::default();
            let (lease, of_deadline) = match lease {
                Some(id) if deadlines.add(rows, group, &key, id)? => (None, lease),
                _ => (lease, None),
            };
            if let Some(refused) = deadlines.refuse(state.revision) {
                return Ok(Outcome::Lease(refused));
            }
            let leased = lease.map(|lease| (key.as_slice(), lease));
            if let Some(refused) = lease::refuse_leased(rows, group, state, bounds, leased.into_iter())? {
                return Ok(Outcome::Lease(refused));
            }
            let held = old.map_or(0, |old| key.len() as u64 + old.value_bytes);
            let bytes_after = state.bytes - held + (key.len() + value.len()) as u64;
            if let Some(refused) = bounds.refuse(state, bytes_after) {
                return Ok(refused);
            }
            state.revision += 1;
            let row = Row {
                create_revision: old.map_or(state.revision, |old| old.create_revision),
                mod_revision: state.revision,
                version: old.map_or(1, |old| old.version + 1),
                lease,
                value,
            };
            let outcome = Outcome::Put {
                revision: row.mod_revision,
                create_revision: row.create_revision,
                version: row.version,
            };
            subtract(state, &key, old);
            let new = RowMeta::of(&row);
            add(state, &key, new);
            rows.put(group, &key, row);
            if let Some(id) = of_deadline {
                deadlines.write(rows, group, state, (&key, id), false)?;
            }
            lease::changed(rows, group, state, &key, old, Some(new))?;
            Ok(outcome)
        }
        Command::Delete { key, expect } => {
            let old = rows.meta(group, &key)?;
            if !holds(expect, old) {
                return Ok(conflict(state, old));
            }
            let existed = old.is_some();
            if existed {
                state.revision += 1;
                subtract(state, &key, old);
                rows.delete(group, &key);
                lease::changed(rows, group, state, &key, old, None)?;
            }
            Ok(Outcome::Deleted { revision: state.revision, existed })
        }
        Command::Operate { key, operations, expect } => {
            operate::run(rows, group, state, (&key, &operations, expect), bounds)
        }
        Command::Txn(txn) => txn::apply(rows, group, state, &txn, bounds),
        Command::Stream(command) => streams::run(rows, group, state, command, bounds),
        Command::StreamTxn { txn, streams } => streams::transact(rows, group, state, (txn, streams), bounds),
        Command::Compact { revision, .. } => history::compact(rows, group, state, revision),
        Command::CompactBefore { revision, .. } => history::compact_before(rows, group, state, revision),
        Command::Reclaim { events_max } => history::reclaim(rows, group, state, events_max),
        Command::Program(entry) => program::run(rows, group, state, entry, bounds),
        Command::ReclaimPages { pages_max } => program::reclaim(rows, group, state, pages_max),
        Command::Rewind(rewind) => rewind::run(rows, group, state, &rewind, bounds),
        Command::Lease(command) => lease::run(rows, group, state, command, bounds),
        Command::Provisional(command) => provisional::run(rows, group, state, command, bounds),
        Command::Restore { restore, .. } => restore::run(rows, group, state, restore, bounds),
        // A step inside another command has no effect.
        Command::Step { .. } => Ok(conflict(state, None)),
    }
}

pub(crate) fn holds(expect: Expect, old: Option<RowMeta>) -> bool {
    match expect {
        Expect::Anything => true,
        Expect::Absent => old.is_none(),
        Expect::Present => old.is_some(),
        Expect::Revision(revision) => old.is_some_and(|old| old.mod_revision == revision),
    }
}

pub(crate) fn conflict(state: &GroupState, old: Option<RowMeta>) -> Outcome {
    let current = old.map_or(0, |old| old.mod_revision);
    Outcome::Conflict { revision: state.revision, current }
}

/// Subtracts a row from the state's totals. An internal record other than a page only counts in the hash.
pub(crate) fn subtract(state: &mut GroupState, key: &[u8], old: Option<RowMeta>) {
    if let Some(old) = old {
        state.state_hash = state.state_hash.wrapping_sub(row_hash(key, &old));
        if !is_reserved_key(key) {
            state.keys -= 1;
            state.bytes -= key.len() as u64 + old.value_bytes;
        } else if is_page_key(key) {
            state.bytes -= old.value_bytes;
        }
    }
}

/// Adds a row to the state's totals. An internal record other than a page only counts in the hash.
pub(crate) fn add(state: &mut GroupState, key: &[u8], new: RowMeta) {
    state.state_hash = state.state_hash.wrapping_add(row_hash(key, &new));
    if !is_reserved_key(key) {
        state.keys += 1;
        state.bytes += key.len() as u64 + new.value_bytes;
    } else if is_page_key(key) {
        state.bytes += new.value_bytes;
    }
}
