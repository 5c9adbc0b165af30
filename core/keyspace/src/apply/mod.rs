//! Applies log entries to rows. An entry passes the holds, the recorder of the history and its idempotency key, in this
//! order, before `dispatch` runs its command.
//!
//! Guarantee G-APPLY: the effect of an entry depends only on the rows, the state and the entry. The constants that it
//! reads are pinned in `pinned.rs`.

pub(crate) mod once;
pub(crate) mod pending;
mod pinned;
pub mod recovery;
pub(crate) mod size;

use std::cell::RefCell;

use storage::{StoreError, WriteRows};
use types::{GroupId, LogPosition, Members, Sharding, contract::Values};

use crate::composite::commit::{self, CommitState, Shard};
use crate::dispatch::command::Command;
use crate::dispatch::entry::{LogCommand, decode_entry};
use crate::features::idempotency::{ExpiryEntry, IdempotencyTable, IdempotencyTerms};
use crate::features::{clock::ClockEntry, lease, members};
use crate::keys::bounds::{Bounds, Reservations};
use crate::keys::history::{self, Recorder};
use crate::keys::holds::Footprint;
use crate::outcome::{Effect, Outcome};
use crate::rows::clock::{self, Stamp};
use crate::rows::encoding::{COMMAND, DecodeError};
use crate::rows::{frontier, records::Records, redis, term_table};
use once::{run_command, run_once};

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

    let records = &mut Records { rows, group, state: &mut state };
    if position.term > records.state.applied_term {
        term_table::record_term(records, (position.term, position.index))?;
    }
    let undecodable = |source| ApplyError::Undecodable { group, index: position.index, source };
    let mut effect = None;
    if let Some(entry) = ClockEntry::from_entry(data) {
        entry.map_err(undecodable)?.apply(records, position)?;
    } else if let Some(entry) = ExpiryEntry::from_entry(data) {
        IdempotencyTable::of(records, position.index).expire(entry.map_err(undecodable)?)?;
    } else if let Some(next) = Members::from_entry(data) {
        let next = next.map_err(|reason| undecodable(DecodeError::malformed(COMMAND, reason)))?;
        members::apply(records, position.index, next)?;
    } else if !data.is_empty() {
        let entry = decode_entry(data).map_err(undecodable)?;
        effect = Some(apply_command(records, commits, position, entry, keeps_history)?);
    }

    state.applied_index = position.index;
    state.applied_term = position.term;
    commits.set_valid_at(&state);
    rows.set_state(group, state);
    Ok(effect)
}

/// Applies a command with its terms. The terms take effect even if the command is refused or is a repetition.
fn apply_command(
    records: &mut Records<'_>,
    commits: &mut CommitState,
    position: LogPosition,
    LogCommand { terms, command }: LogCommand,
    keeps_history: bool,
) -> Result<Effect, StoreError> {
    let markers = RefCell::default();
    let bounds = Bounds {
        outcome_bytes_max: None,
        quota_bytes: terms.quota_bytes,
        limits: terms.limits,
        sees_paged_values: terms.sees_paged_values,
        fence: terms.fence.as_ref(),
        sharding: terms.sharding.unwrap_or(Sharding::ONE),
        values: terms.values.unwrap_or(Values::Register),
        at_least: terms.at_least,
        position,
        now: terms.now.unwrap_or_default(),
        ids_from: terms.ids_from.unwrap_or(0),
        clock_ms: terms.clock_ms,
        stream_rules: terms.stream_rules,
        reserved: Reservations::none(),
        commits: &None::<&CommitState>,
        is_decided: false,
        is_trial: false,
        markers: &markers,
    };
    // A time mark has the revision before the command's changes.
    if let Some(mark_ms) = terms.mark_ms {
        history::record_mark(records, mark_ms)?;
    }
    let effect = run_recorded(records, commits, command, bounds, terms.once.as_ref(), keeps_history)?;
    commit::decide_markers(records, commits, position.index, markers.take())?;
    frontier::raise(records, &terms.seen)?;
    if let Some(now_ms) = terms.clock_ms {
        clock::record_stamp(records, Stamp { now_ms, term: position.term })?;
    }
    if terms.early.is_some() {
        term_table::record_early_ack(records)?;
    }
    Ok(effect)
}

/// Runs a command unless it meets a hold, and records its changes in the history.
fn run_recorded(
    records: &mut Records<'_>,
    commits: &mut CommitState,
    command: Command,
    bounds: Bounds<'_>,
    once: Option<&IdempotencyTerms>,
    keeps_history: bool,
) -> Result<Effect, StoreError> {
    let group = records.group;
    // The recorder needs the revision in advance. Only a place in a lock's queue can skip one.
    let revision = match command.inner() {
        Command::Lease(command) => lease::next_revision(records.rows, group, records.state, command)?,
        _ => records.state.revision + 1,
    };
    // A repeated Prepare would meet its own holds.
    if commits.has_holds() && !commits.has_prepared(&command) {
        let key = once.map(|once| &once.key);
        let footprint = Footprint::of_command(records.rows, group, &command, bounds.fence, key)?;
        if !commits.holders(&footprint).is_empty() {
            types::mark!("entry_met_hold");
            return Ok(Effect::Held);
        }
    }
    if !keeps_history && matches!(command, Command::Reclaim { .. }) {
        let outcome = Outcome::Reclaimed { revision: records.state.revision, events: 0, done: false };
        return Ok(Effect::Done { outcome, deduplicated: false });
    }
    // The cluster's own group cannot be watched, and restored rows were recorded before. The recorder also finds the
    // records of changed keys, which a program sets itself.
    let sets_records = matches!(command, Command::Program(_));
    if group == GroupId::META || matches!(command, Command::Restore { .. }) || sets_records && !keeps_history
    {
        return carry_out(records, commits, command, bounds, once);
    }
    let mut recorder = Recorder::new(records.rows, group, revision);
    let mut recorded = Records { rows: &mut recorder, group, state: records.state };
    let effect = carry_out(&mut recorded, commits, command, bounds, once)?;
    let replaced = recorder.finish(records.state)?;
    if !sets_records {
        redis::drop_records(records, &replaced, revision)?;
    }
    Ok(effect)
}

fn carry_out(
    records: &mut Records<'_>,
    commits: &mut CommitState,
    command: Command,
    bounds: Bounds<'_>,
    once: Option<&IdempotencyTerms>,
) -> Result<Effect, StoreError> {
    // A step looks up its idempotency key itself, since the key belongs to the whole request.
    if let Command::Step { step, .. } = command {
        return Shard { records: records.reborrow(), commits, bounds, once }.apply(*step);
    }
    let bounds = Bounds { reserved: commits.reserved(), commits: &Some(&*commits), ..bounds };
    // A provisional write uses its idempotency key only if reconciliation lets it run.
    let own_key = if let Command::Provisional(own) = &command { own.idempotency_key() } else { None };
    match once.filter(|once| Some(&once.key) != own_key.as_ref()) {
        Some(once) => run_once(records, once, command, bounds),
        None => {
            Ok(Effect::Done { outcome: run_command(records, command, bounds, once)?, deduplicated: false })
        }
    }
}
