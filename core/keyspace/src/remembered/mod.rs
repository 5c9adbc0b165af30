//! The idempotency keys that a group remembers, with the outcome of each.
//!
//! Guarantee G-ONCE: of all entries with the same key, only the first runs until the key is forgotten. The others
//! return its outcome, or are rejected if their command differs. A key is forgotten only when an entry's [`Retention`]
//! allows it, or when a restore has undone its command.
//!
//! Ages are measured on the idempotency clock: the sum of the times that leaders measured while they led (see
//! [`IdempotencyTerms::elapsed_ms`]). It never runs faster than real time, whatever wall clocks do.
//!
//! The records are rows with reserved keys (`docs/internals/state-format.md`), written together with the change, so
//! checkpoints, snapshots and the state hash include them like all rows.

mod expiry;
mod outcomes;
mod recoveries;
mod restores;
mod summary;

use std::ops::ControlFlow;

use storage::{GroupState, ReadRows, StoreError, WriteRows};
use types::{GroupId, LogPosition, limits::OUTCOME_BYTES_MAX};

use crate::{
    IdempotencyKey, Pending, PendingEffect, Txn, TxnOutcome,
    apply::{ApplyError, Bounds, Effect, run},
    codec::{encode_command, encode_outcome},
    command::{Command, Outcome},
    entry::IdempotencyTerms,
    lease::{LeaseOutcome, is_foreign, lock_changes},
    records,
};
pub use expiry::{AutomaticRetention, ExpiryEntry, Retention};
use outcomes::{Fingerprint, fingerprint};
pub(crate) use outcomes::{client_fingerprint, repetition};
pub(crate) use recoveries::Shift;
pub(crate) use restores::{moved_record, read};
use summary::KeyKind;
pub use summary::Summary;

/// Most keys that a command forgets. It is more than the one key that the command adds, so expiry keeps up with any rate
/// of writes. It decides the effect of stored entries, and so never changes.
const FORGOTTEN_MAX: usize = 4;

/// Approximate disk space of an idempotency key.
pub const KEY_DISK_BYTES: u64 = 512;
/// Approximate disk space of a row besides its key and value.
const ROW_DISK_BYTES: u64 = 64;

/// Access to one group's idempotency keys while an entry is applied.
pub(crate) struct IdempotencyTable<'a> {
    rows: &'a mut dyn WriteRows,
    group: GroupId,
    index: u64,
    state: &'a mut GroupState,
}

/// An idempotency key without a record, while its command runs.
pub(crate) struct UnusedKey<'a> {
    once: &'a IdempotencyTerms,
    fingerprint: Fingerprint,
    summary: Summary,
    /// Whether the entry has advanced the idempotency clock.
    has_advanced: bool,
}

impl<'a> IdempotencyTable<'a> {
    pub(crate) fn of(
        rows: &'a mut dyn WriteRows,
        group: GroupId,
        index: u64,
        state: &'a mut GroupState,
    ) -> IdempotencyTable<'a> {
        IdempotencyTable { rows, group, index, state }
    }

    /// Runs the command unless it already ran under this key.
    pub(crate) fn run_once(
        &mut self,
        once: &IdempotencyTerms,
        command: Command,
        bounds: Bounds<'_>,
    ) -> Result<Effect, StoreError> {
        let mut unused = match self.look_up(once, &command, client_fingerprint(&command, bounds.sharding))? {
            ControlFlow::Break(effect) => return Ok(effect),
            ControlFlow::Continue(unused) => unused,
        };
        let needs_success = command.txn().is_some_and(Txn::remembers_success);
        let may_record = matches!(command, Command::Provisional(_));
        let bounds = Bounds { outcome_bytes_max: Some(OUTCOME_BYTES_MAX), ..bounds };
        let outcome = run(self.rows, self.group, self.state, command, bounds)?;
        if may_record {
            // The command may have remembered the key of a provisional write, even this very key.
            if outcomes::find(self.rows, self.group, &once.key.record_key())?.is_some() {
                return Ok(Effect::Done { outcome, deduplicated: false });
            }
            let now_ms = unused.summary.now_ms;
            unused.summary = self.summary()?;
            unused.summary.now_ms = now_ms;
        }
        // The request runs again once the shard has the lease's guest.
        let lacks_guest = match outcome {
            Outcome::Lease(LeaseOutcome::NotFound { id, .. }) => is_foreign(id, self.group, bounds.sharding),
            _ => false,
        };
        let is_final = if needs_success { is_success(&outcome) } else { uses_key(&outcome) && !lacks_guest };
        self.remember(unused, is_final.then_some(&outcome))?;
        Ok(Effect::Done { outcome, deduplicated: false })
    }

    /// Ends an entry whose key has a record, or lets its command run.
    pub(crate) fn look_up<'k>(
        &mut self,
        once: &'k IdempotencyTerms,
        command: &Command,
        fingerprint: Fingerprint,
    ) -> Result<ControlFlow<Effect, UnusedKey<'k>>, StoreError> {
        let (key, before) = (&*once.key.record_key(), self.summary()?);
        let summary = before.after(once.elapsed_ms);
        let has_advanced = summary.now_ms > before.now_ms;
        if let Some(record) = outcomes::find_for(self.rows, self.group, key, fingerprint)? {
            if let Some(effect) = record.effect_of(self.rows, self.group, command, fingerprint)? {
                if has_advanced {
                    self.save(&summary)?;
                }
                let same = (record.fingerprint == fingerprint).then_some(command);
                return Ok(ControlFlow::Break(
                    record.refusal_after_restore(self.rows, self.group, same)?.unwrap_or(effect),
                ));
            }
            self.remove_outcome(key, u64::MAX)?;
        }
        if (summary.has_owners || !once.key.owner().is_empty())
            && let Some(effect) = outcomes::overlap(self.rows, self.group, &once.key, command, fingerprint)?
        {
            if has_advanced {
                self.save(&summary)?;
            }
            return Ok(ControlFlow::Break(effect));
        }
        Ok(ControlFlow::Continue(UnusedKey { once, fingerprint, summary, has_advanced }))
    }

    /// Stores a final outcome under a key. Without an outcome, the key stays unused.
    pub(crate) fn remember(
        &mut self,
        key: UnusedKey<'_>,
        outcome: Option<&Outcome>,
    ) -> Result<(), StoreError> {
        let UnusedKey { once, fingerprint, summary, has_advanced } = key;
        if let Some(outcome) = outcome {
            return self.add(summary, once, fingerprint, outcome);
        }
        types::mark!("key_not_used_up");
        // Entries below cluster version 9 lose their time here.
        if has_advanced && once.retention.automatic.is_some() {
            self.save(&summary)?;
        }
        Ok(())
    }

    /// Remembers the outcome of a command that ran, and was no [`repetition`].
    pub(crate) fn record(
        &mut self,
        once: &IdempotencyTerms,
        command: &Command,
        outcome: &Outcome,
    ) -> Result<(), StoreError> {
        self.remove_outcome(&once.key.record_key(), u64::MAX)?;
        let summary = self.summary()?.after(once.elapsed_ms);
        self.add(summary, once, fingerprint(command), outcome)
    }

    /// Remembers a key that has no record, and forgets old keys of the same kind.
    fn add(
        &mut self,
        mut summary: Summary,
        once: &IdempotencyTerms,
        fingerprint: Fingerprint,
        outcome: &Outcome,
    ) -> Result<(), StoreError> {
        let retention = once.retention;
        let is_apart = retention.automatic.is_some() && once.key.is_automatic();
        let kind = if is_apart { KeyKind::Automatic } else { KeyKind::Chosen };
        let now_ms = summary.now_ms;
        summary.adopt(retention);
        summary.has_owners |= !once.key.owner().is_empty();
        let key = once.key.record_key();
        self.insert_outcome(&key, fingerprint, &encode_outcome(outcome));
        self.enqueue(&mut summary, kind, &key, now_ms);
        self.forget(&mut summary, kind, retention, FORGOTTEN_MAX)?;
        self.save(&summary)
    }

    /// Puts a key at the end of the order in which keys are forgotten.
    fn enqueue(&mut self, summary: &mut Summary, kind: KeyKind, key: &[u8], used_ms: u64) {
        self.insert(&kind.row().key(&[&self.index.to_be_bytes(), key]), used_ms.to_le_bytes().to_vec());
        if summary.queue(kind).keys == 0 {
            summary.set_oldest(kind, self.index, used_ms);
        }
        summary.queue_mut(kind).keys += 1;
    }

    fn summary(&self) -> Result<Summary, StoreError> {
        Summary::of(self.rows, self.group)
    }

    fn save(&mut self, summary: &Summary) -> Result<(), StoreError> {
        records::put(self.rows, self.group, self.state, &Summary::key(), summary.encode())
    }

    /// Writes a row that is known not to exist, which saves a search of the state file.
    fn insert(&mut self, key: &[u8], value: Vec<u8>) {
        records::replace(self.rows, self.group, self.state, key, None, Some(value));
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
        || repetition(rows, group, key, command)?.is_some()
    {
        return Ok(false);
    }
    let (before, mut pending) = (rows.state(group), Pending::default());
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

/// Whether an outcome is final. After any other, the client may repeat the request once there is space, or once it has
/// the lock.
pub(crate) fn uses_key(outcome: &Outcome) -> bool {
    !matches!(
        outcome,
        Outcome::OverQuota { .. }
            | Outcome::Fenced { .. }
            | Outcome::Lease(LeaseOutcome::Forbidden { .. } | LeaseOutcome::HasGuests { .. })
            | Outcome::Step { .. }
            | Outcome::Stream { result: Err(_), .. }
    )
}

/// Whether a transaction has applied its first branch.
pub(crate) fn is_success(outcome: &Outcome) -> bool {
    matches!(outcome.txn(), Some(TxnOutcome::Done { succeeded: true, .. }))
}

fn damaged(group: GroupId, reason: impl std::fmt::Display) -> StoreError {
    StoreError::Corrupt {
        file: format!("the state of group {group}"),
        reason: format!("an idempotency record cannot be decoded: {reason}"),
    }
}
