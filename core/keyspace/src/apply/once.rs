//! Runs a command at most once under its idempotency key.

use std::ops::ControlFlow;

use storage::{GroupState, ReadRows, StoreError};
use types::{GroupId, LogPosition, limits::OUTCOME_BYTES_MAX};

use super::ApplyError;
use super::pending::{Pending, PendingEffect};
use crate::dispatch::{codec::encode_command, command::Command, fingerprint::client_fingerprint, run::run};
use crate::features::idempotency::{
    IdempotencyKey, IdempotencyTable, IdempotencyTerms, KEY_DISK_BYTES, is_success, repetition, uses_key,
};
use crate::features::txn::Txn;
use crate::outcome::{Effect, Outcome, lease::LeaseOutcome};
use crate::rows::leases::{is_foreign, lock_changes};
use crate::rows::records::Records;
use crate::{composite::provisional, keys::bounds::Bounds};

/// Approximate disk space of a row besides its key and value.
const ROW_DISK_BYTES: u64 = 64;

/// Runs a command unless it already ran under this key.
pub(crate) fn run_once(
    records: &mut Records<'_>,
    once: &IdempotencyTerms,
    command: Command,
    bounds: Bounds<'_>,
) -> Result<Effect, StoreError> {
    let index = bounds.position.index;
    if let Some(members) = command.members() {
        let requests = command.member_requests(&once.key);
        if !IdempotencyTable::of(records, index).admits_members(once, &requests)? {
            return Ok(Effect::KeyReused);
        }
        // No record has the whole outcome, so it needs no limit.
        let outcome = run(records, command.clone(), bounds)?;
        let outcomes = members.iter().map(|member| member.outcome(&outcome));
        IdempotencyTable::of(records, index).complete_members(once, &requests, outcomes)?;
        return Ok(Effect::Done { outcome, deduplicated: false });
    }
    let request = command.request(client_fingerprint(&command, bounds.sharding));
    let mut unused = match IdempotencyTable::of(records, index).look_up(once, request)? {
        ControlFlow::Break(effect) => return Ok(effect),
        ControlFlow::Continue(unused) => unused,
    };
    let needs_success = command.txn().is_some_and(Txn::remembers_success);
    let may_record = matches!(command, Command::Provisional(_));
    let bounds = Bounds { outcome_bytes_max: Some(OUTCOME_BYTES_MAX), ..bounds };
    let outcome = run_command(records, command, bounds, Some(once))?;
    // The request runs again once the shard has the lease's guest.
    let lacks_guest = match outcome {
        Outcome::Lease(LeaseOutcome::NotFound { id, .. }) => is_foreign(id, records.group, bounds.sharding),
        _ => false,
    };
    let mut table = IdempotencyTable::of(records, index);
    // The command may have stored the key of a provisional write, even this very key.
    if !may_record || table.is_still_unused(&mut unused)? {
        let is_final = if needs_success { is_success(&outcome) } else { uses_key(&outcome) && !lacks_guest };
        table.complete(unused, is_final.then_some(&outcome))?;
    }
    Ok(Effect::Done { outcome, deduplicated: false })
}

/// Runs any command but a step, without a check for its idempotency key. Reconciliation takes the leader's time and
/// limits from `once`.
pub(crate) fn run_command(
    records: &mut Records<'_>,
    command: Command,
    bounds: Bounds<'_>,
    once: Option<&IdempotencyTerms>,
) -> Result<Outcome, StoreError> {
    match command {
        Command::Provisional(command) => provisional::run(records, command, bounds, once),
        command => run(records, command, bounds),
    }
}

/// Whether a delete, a transaction or a command on leases has a new key, and would free less space than the key takes.
/// Commands that end a lease or release a lock are exempt, since other clients wait for them.
///
/// # Errors
/// If the rows cannot be read.
pub fn key_outweighs_removal(
    rows: &dyn ReadRows,
    group: GroupId,
    key: &IdempotencyKey,
    command: &Command,
) -> Result<bool, ApplyError> {
    if !matches!(command, Command::Delete { .. } | Command::Txn(_) | Command::Lease(_))
        || repetition(rows, group, key, command.request(command.fingerprint()))?.is_some()
    {
        return Ok(false);
    }
    let before = rows.state(group);
    let mut pending = Pending::default();
    let position = LogPosition { index: before.applied_index + 1, term: before.applied_term };
    let PendingEffect::Applied(effect) = pending.apply(rows, group, position, &encode_command(command))?
    else {
        unreachable!("the first pending entry has the whole history")
    };
    let trial = pending.over(rows);
    // These commands have their effect later, or together with other shards.
    if matches!(
        effect,
        Some(Effect::Held | Effect::Done { outcome: Outcome::Lease(LeaseOutcome::HasGuests { .. }), .. })
    ) {
        return Ok(false);
    }
    let after = trial.state(group);
    if matches!(command, Command::Lease(_)) || lock_changes(&trial, group)? != lock_changes(rows, group)? {
        return Ok(after.state_hash == before.state_hash);
    }
    let size = |state: GroupState| state.bytes + state.keys * ROW_DISK_BYTES;
    Ok(size(before) < size(after) + KEY_DISK_BYTES)
}
