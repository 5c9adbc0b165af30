//! Merged transactions: their successive revisions, and the way back from their common outcome to their own.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use storage::StoreError;
use types::limits::IDEMPOTENCY_KEY_BYTES_MAX;

use super::{Txn, TxnOp, run};
use crate::keys::bounds::Bounds;
use crate::outcome::txn::TxnOutcome;
use crate::outcome::{Outcome, conflict};
use crate::rows::{overlay::Overlay, records::Records};

/// A client's transaction within a [merged](crate::Merger) transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// The name of its idempotency key. The owner is that of the merged transaction's key.
    pub(crate) name: Vec<u8>,
    /// The fingerprint that it has alone.
    pub(crate) fingerprint: [u8; 16],
    /// Whether all its keys are in one shard, whose revision its response then has.
    pub(crate) is_in_one_shard: bool,
    /// The position of its first result among those of all members.
    pub(crate) first: usize,
    /// The number of its operations on keys.
    pub(crate) ops: usize,
    /// The number of members after it.
    pub(crate) later: u64,
}

impl Member {
    pub(super) fn is_valid(&self) -> bool {
        (1..=IDEMPOTENCY_KEY_BYTES_MAX).contains(&self.name.len())
    }

    /// The member's outcome; `None` unless the merged transaction has applied its first branch.
    pub fn outcome(&self, whole: &Outcome) -> Option<Outcome> {
        let Some(TxnOutcome::Done { revision, succeeded: true, results }) = whole.txn() else { return None };
        let results = results.get(self.first..)?.get(..self.ops)?.to_vec();
        let done = |revision| TxnOutcome::Done { revision, succeeded: true, results };
        let Outcome::Across { mod_revisions, .. } = whole else {
            // All keys are in one shard, where each member writes.
            let txn = done(revision.checked_sub(self.later)?);
            return Some(Outcome::StreamTxn { txn, appended: Vec::new() });
        };
        let mod_revisions = mod_revisions.get(self.first..)?.get(..self.ops)?.to_vec();
        // A reshard may have parted the keys since the merge.
        let written = BTreeSet::from_iter(mod_revisions.iter().copied().filter(|own| *own > 0));
        Some(match written.first().filter(|_| self.is_in_one_shard && written.len() == 1) {
            Some(own) => Outcome::StreamTxn { txn: done(*own), appended: Vec::new() },
            None => Outcome::Across { txn: done(*revision), appended: Vec::new(), mod_revisions },
        })
    }
}

/// Applies a transaction of the log. The members in a selected branch run one after another, or none of them does.
pub(crate) fn apply(records: &mut Records<'_>, txn: &Txn, bounds: Bounds<'_>) -> Result<Outcome, StoreError> {
    if !(txn.compares.is_empty() && txn.has_boundaries()) {
        return run::apply(records, txn, bounds);
    }
    let as_txn = |ops: &[TxnOp]| Txn { then: ops.to_vec(), ..Txn::default() };
    let members = Vec::from_iter(txn.then.split(TxnOp::is_boundary).map(as_txn));
    let before = *records.state;
    // The refusal has no reason, since each member is then sent alone.
    let refused = conflict(&before, None);
    // No write can be undone, so a later member must not be refused after an earlier one has run.
    if !(bounds.is_decided || bounds.is_trial) {
        let (mut overlay, mut state) = (Overlay::default(), before);
        let mut rows = overlay.over(&*records.rows);
        let mut tried = Records { rows: &mut rows, group: records.group, state: &mut state };
        if apply_each(&mut tried, &members, bounds)?.is_none() {
            return Ok(refused);
        }
    }
    Ok(apply_each(records, &members, bounds)?.unwrap_or(refused))
}

/// Returns the last revision, with the results of all members; `None` after the first refusal.
fn apply_each(
    records: &mut Records<'_>,
    members: &[Txn],
    bounds: Bounds<'_>,
) -> Result<Option<Outcome>, StoreError> {
    let mut all = Vec::new();
    for member in members {
        records.rows.begin_revision(records.state.revision + 1);
        let Outcome::Txn(TxnOutcome::Done { results, .. }) = run::apply(records, member, bounds)? else {
            return Ok(None);
        };
        all.extend(results);
    }
    Ok(Some(Outcome::Txn(TxnOutcome::Done {
        revision: records.state.revision,
        succeeded: true,
        results: all,
    })))
}
