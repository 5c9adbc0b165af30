//! Idempotency keys in a recovery that gives the last entries new revisions.
//!
//! Guarantee G-RECOVERY: the retry of such an entry does not run again, and gets the revisions that its rows have now.
//! The offsets in its response are already right, since the entry has run behind the gaps.

use std::collections::BTreeSet;

use storage::StoreError;

use super::{IdempotencyTable, outcomes, summary::KeyKind};
use crate::outcome::txn::{TxnOutcome, visit_revisions};
use crate::outcome::{Outcome, lease::LeaseOutcome};

/// The change of a shard's revisions.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Shift {
    /// The last revision that stays.
    pub above: u64,
    /// Distance by which later revisions rise.
    pub by: u64,
}

impl IdempotencyTable<'_> {
    /// Shifts the revisions in the outcomes of the keys that were used after an index, except for the `kept` keys.
    pub(crate) fn renumber_after(
        &mut self,
        index: u64,
        kept: &BTreeSet<Vec<u8>>,
        shift: Shift,
    ) -> Result<(), StoreError> {
        let mut keys = BTreeSet::new();
        for queue in KeyKind::ALL.map(KeyKind::row) {
            let start = queue.key(&[&(index + 1).to_be_bytes()]);
            self.rows.scan_meta(self.group, &start, Some(&queue.end()), &mut |row_key, _| {
                keys.extend(row_key.get(start.len()..).map(<[u8]>::to_vec));
                true
            })?;
        }
        for key in keys.difference(kept).filter(|_| !has_bug!(RetryKeepsOldRevision)) {
            let Some(record) = outcomes::find(self.rows, self.group, key)? else { continue };
            let mut outcome = record.decode(self.group)?;
            shift.outcome(&mut outcome);
            self.replace_outcome(key, &outcome)?;
        }
        Ok(())
    }
}

impl Shift {
    fn all<const N: usize>(self, revisions: [&mut u64; N]) {
        for revision in revisions.into_iter().filter(|revision| **revision > self.above) {
            *revision = revision.saturating_add(self.by);
        }
    }

    /// Shifts the revisions in an outcome of this shard.
    pub(crate) fn outcome(self, outcome: &mut Outcome) {
        match outcome {
            Outcome::Put { revision, create_revision, .. }
            | Outcome::Operated { revision, create_revision, .. } => self.all([revision, create_revision]),
            Outcome::Conflict { revision, current } => self.all([revision, current]),
            Outcome::Deleted { revision, .. }
            | Outcome::OperateRefused { revision, .. }
            | Outcome::Compacted { revision, .. }
            | Outcome::Reclaimed { revision, .. }
            | Outcome::Restored { revision }
            | Outcome::Provisional { revision, .. }
            | Outcome::Stream { revision, .. } => self.all([revision]),
            Outcome::Txn(txn) | Outcome::StreamTxn { txn, .. } => match txn {
                TxnOutcome::Done { revision, results, .. } => {
                    self.all([revision]);
                    visit_revisions(results, &mut |revision| self.all([revision]));
                }
                TxnOutcome::Refused { revision, .. } => self.all([revision]),
            },
            Outcome::Lease(outcome) => self.lease(outcome),
            // The first has the revisions of other shards, and the others use no key.
            Outcome::Across { .. }
            | Outcome::OverQuota { .. }
            | Outcome::Fenced { .. }
            | Outcome::Step { .. } => {}
        }
    }

    fn lease(self, outcome: &mut LeaseOutcome) {
        match outcome {
            LeaseOutcome::Entered { revision, token, .. } => self.all([revision, token]),
            LeaseOutcome::Granted { revision, .. }
            | LeaseOutcome::Ended { revision, .. }
            | LeaseOutcome::NotFound { revision, .. }
            | LeaseOutcome::Exists { revision, .. }
            | LeaseOutcome::Forbidden { revision, .. }
            | LeaseOutcome::Ambiguous { revision, .. }
            | LeaseOutcome::HasGuests { revision, .. }
            | LeaseOutcome::Listed { revision }
            | LeaseOutcome::OfExpiry { revision, .. }
            | LeaseOutcome::Full { revision, .. } => self.all([revision]),
        }
    }
}
