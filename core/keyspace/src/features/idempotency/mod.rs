//! Idempotency records: the keys that clients have given their commands, each with the outcome of its command.
//!
//! Guarantee G-ONCE: of all entries with the same key, only the first runs until the key is forgotten. The others
//! return its outcome, or are rejected if their command differs. A key is forgotten only when an entry's [`Retention`]
//! allows it, or when a restore has undone its command.
//!
//! Ages are measured on the idempotency clock: the sum of the times that leaders measured while they led (see
//! [`IdempotencyTerms::elapsed_ms`]). It never runs faster than real time, whatever wall clocks do.
//!
//! The records are rows with reserved keys (`core/storage/STORE.md`), written together with the change, so
//! checkpoints, snapshots and the state hash include them like all rows.

mod expiry;
mod key;
mod outcomes;
mod recoveries;
mod restores;
mod summary;

use std::{collections::BTreeSet, ops::ControlFlow};

use storage::{GroupState, StoreError, WriteRows};
use types::GroupId;

use crate::outcome::{Effect, Outcome, codec::encode_outcome, lease::LeaseOutcome, txn::TxnOutcome};
use crate::rows::records::{Records, damaged_state};
use summary::KeyKind;

pub use expiry::{AutomaticRetention, ExpiryEntry, Retention};
pub use key::{IdempotencyKey, KeyOwner, OWNER_BYTES, key_expired, split_record_key};
pub use restores::RestoredOnce;
pub use summary::Summary;

pub(crate) use expiry::EXPIRED_MAX;
pub(crate) use outcomes::{FINGERPRINT_BYTES, Fingerprint, repetition};
pub(crate) use recoveries::Shift;
pub(crate) use restores::{moved_record, visit_outcomes};

/// Idempotency key of a command, with the limits for keeping records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IdempotencyTerms {
    /// The key.
    pub key: IdempotencyKey,
    /// Milliseconds of the leader's monotonic clock that no earlier entry of its term has counted.
    /// Their sum over a log is never more than the time that passed.
    pub elapsed_ms: u64,
    /// The leader's limits.
    pub retention: Retention,
}

/// A command, as far as its idempotency record depends on it.
#[derive(Clone, Copy)]
pub(crate) struct Request<'a> {
    pub fingerprint: Fingerprint,
    /// Outcomes do not name their streams, so only the command tells how much of it has outlasted a restore.
    pub streams: StreamUse<'a>,
}

/// The part of a command on streams.
#[derive(Clone, Copy)]
pub(crate) enum StreamUse<'a> {
    Nothing,
    Change(&'a stream::Change),
    Txn(&'a stream::TxnPart),
}

/// Most keys that a command forgets. It is more than the one key that the command adds, so expiry keeps up with any
/// rate of writes. It decides the effect of stored entries, and so never changes.
pub(crate) const FORGOTTEN_MAX: usize = 4;
/// Approximate disk space of an idempotency key.
pub const KEY_DISK_BYTES: u64 = 512;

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
    /// The table while the entry at `index` is applied.
    pub(crate) fn of(records: &'a mut Records<'_>, index: u64) -> IdempotencyTable<'a> {
        let Records { rows, group, state } = records.reborrow();
        IdempotencyTable { rows, group, index, state }
    }

    fn records(&mut self) -> Records<'_> {
        Records { rows: self.rows, group: self.group, state: self.state }
    }

    /// Ends an entry whose key has a record, or lets its command run.
    pub(crate) fn look_up<'k>(
        &mut self,
        once: &'k IdempotencyTerms,
        request: Request<'_>,
    ) -> Result<ControlFlow<Effect, UnusedKey<'k>>, StoreError> {
        let key = &*once.key.record_key();
        let before = self.summary()?;
        let summary = before.after(once.elapsed_ms);
        let has_advanced = summary.now_ms > before.now_ms;
        let fingerprint = request.fingerprint;
        if let Some(record) = outcomes::find_for(self.rows, self.group, key, fingerprint)? {
            if let Some(effect) = record.effect_of(self.rows, self.group, request)? {
                if has_advanced {
                    self.save(&summary)?;
                }
                let same = (record.fingerprint == fingerprint).then_some(request);
                return Ok(ControlFlow::Break(
                    record.refusal_after_restore(self.rows, self.group, same)?.unwrap_or(effect),
                ));
            }
            // A restore has undone the record's command, so this command runs.
            self.remove_outcome(key, u64::MAX)?;
        }
        // Keys overlap only if one of them has an owner, so other groups save the search.
        if (summary.has_owners || !once.key.owner().is_empty())
            && let Some(effect) = outcomes::overlap(self.rows, self.group, &once.key, request)?
        {
            if has_advanced {
                self.save(&summary)?;
            }
            return Ok(ControlFlow::Break(effect));
        }
        Ok(ControlFlow::Continue(UnusedKey { once, fingerprint, summary, has_advanced }))
    }

    /// Whether a key is unused after a command that may have stored records itself. If so, it gets the new summary.
    pub(crate) fn is_still_unused(&self, key: &mut UnusedKey<'_>) -> Result<bool, StoreError> {
        if outcomes::find(self.rows, self.group, &key.once.key.record_key())?.is_some() {
            return Ok(false);
        }
        let now_ms = key.summary.now_ms;
        key.summary = self.summary()?;
        key.summary.now_ms = now_ms;
        Ok(true)
    }

    /// Stores a final outcome under a key. Without an outcome, the key stays unused.
    pub(crate) fn complete(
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

    /// Stores the outcome of a command that ran, and was no [`repetition`].
    pub(crate) fn record(
        &mut self,
        once: &IdempotencyTerms,
        fingerprint: Fingerprint,
        outcome: &Outcome,
    ) -> Result<(), StoreError> {
        self.remove_outcome(&once.key.record_key(), u64::MAX)?;
        let summary = self.summary()?.after(once.elapsed_ms);
        self.add(summary, once, fingerprint, outcome)
    }

    /// Advances the clock like [`IdempotencyTable::look_up`], and tells whether a merged transaction may run. Any record
    /// stops it, since only the member's own request can tell what the record means.
    pub(crate) fn admits_members(
        &mut self,
        once: &IdempotencyTerms,
        members: &[(IdempotencyKey, Request<'_>)],
    ) -> Result<bool, StoreError> {
        let before = self.summary()?;
        let summary = before.after(once.elapsed_ms);
        if summary.now_ms > before.now_ms {
            self.save(&summary)?;
        }
        let mut seen = BTreeSet::new();
        for (key, request) in members {
            let may_overlap = summary.has_owners || !key.owner().is_empty();
            if !seen.insert(key.record_key())
                || outcomes::find(self.rows, self.group, &key.record_key())?.is_some()
                || may_overlap && outcomes::overlap(self.rows, self.group, key, *request)?.is_some()
            {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Stores the outcomes of [admitted](IdempotencyTable::admits_members) members. A member without an outcome leaves
    /// its key unused.
    pub(crate) fn complete_members(
        &mut self,
        once: &IdempotencyTerms,
        members: &[(IdempotencyKey, Request<'_>)],
        outcomes: impl Iterator<Item = Option<Outcome>>,
    ) -> Result<(), StoreError> {
        let before = self.summary()?;
        let mut summary = before;
        for ((key, request), outcome) in members.iter().zip(outcomes) {
            let Some(outcome) = outcome else { continue };
            types::mark!("result_merged");
            self.push(&mut summary, (key, once.retention), request.fingerprint, &outcome)?;
            if has_bug!(MergeForgetsMembers) {
                break;
            }
        }
        if summary == before { Ok(()) } else { self.save(&summary) }
    }

    fn add(
        &mut self,
        mut summary: Summary,
        once: &IdempotencyTerms,
        fingerprint: Fingerprint,
        outcome: &Outcome,
    ) -> Result<(), StoreError> {
        self.push(&mut summary, (&once.key, once.retention), fingerprint, outcome)?;
        self.save(&summary)
    }

    /// Stores the record of a key that has none, and forgets old keys of the same kind. The caller saves the summary.
    fn push(
        &mut self,
        summary: &mut Summary,
        (key, retention): (&IdempotencyKey, Retention),
        fingerprint: Fingerprint,
        outcome: &Outcome,
    ) -> Result<(), StoreError> {
        let is_apart = retention.automatic.is_some() && key.is_automatic();
        let kind = if is_apart { KeyKind::Automatic } else { KeyKind::Chosen };
        let now_ms = summary.now_ms;
        summary.adopt(retention);
        summary.has_owners |= !key.owner().is_empty();
        let key = key.record_key();
        self.insert_outcome(&key, fingerprint, &encode_outcome(outcome));
        self.enqueue(summary, kind, &key, now_ms);
        self.forget(summary, kind, retention, FORGOTTEN_MAX)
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
        self.records().put(&Summary::key(), summary.encode())
    }

    /// Writes a row that is known not to exist, which saves a search of the state file.
    fn insert(&mut self, key: &[u8], value: Vec<u8>) {
        self.records().replace(key, None, Some(value));
    }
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
    damaged_state(group, format!("an idempotency record cannot be decoded: {reason}"))
}
