//! A transaction that has been merged with others, and the way back from their common outcome to its own.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use types::limits::IDEMPOTENCY_KEY_BYTES_MAX;

use crate::outcome::Outcome;
use crate::outcome::txn::{TxnOutcome, TxnResult};

/// A client's transaction within a [merged](crate::Merger) transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// The name of its idempotency key. The owner is that of the merged transaction's key.
    pub(crate) name: Vec<u8>,
    /// The fingerprint that it has alone.
    pub(crate) fingerprint: [u8; 16],
    /// Whether all its keys are in one shard, whose revision its response then has.
    pub(crate) is_in_one_shard: bool,
    /// One for each of its operations on keys.
    pub(crate) shares: Vec<Share>,
}

/// A member's part in an operation of the merged transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Share {
    /// The position of the operation.
    pub place: usize,
    /// The sum that later members add to the same key. Their amounts have one sign, so it is 0 only if there are none.
    pub later: i64,
}

impl Member {
    pub(super) fn is_valid(&self) -> bool {
        (1..=IDEMPOTENCY_KEY_BYTES_MAX).contains(&self.name.len())
    }

    /// The member's outcome; `None` unless the merged transaction has applied its first branch.
    pub fn outcome(&self, whole: &Outcome) -> Option<Outcome> {
        let Some(TxnOutcome::Done { revision, succeeded: true, results }) = whole.txn() else { return None };
        let results: Vec<_> = self.shares.iter().map(|share| share.result(results)).collect::<Option<_>>()?;
        let done = |revision| TxnOutcome::Done { revision, succeeded: true, results };
        let Outcome::Across { mod_revisions, .. } = whole else {
            return Some(Outcome::StreamTxn { txn: done(*revision), appended: Vec::new() });
        };
        let mod_revisions: Vec<u64> =
            self.shares.iter().map(|share| mod_revisions.get(share.place).copied()).collect::<Option<_>>()?;
        // A reshard may have parted the keys since the merge.
        let written = BTreeSet::from_iter(mod_revisions.iter().copied().filter(|own| *own > 0));
        Some(match written.first().filter(|_| self.is_in_one_shard && written.len() == 1) {
            Some(own) => Outcome::StreamTxn { txn: done(*own), appended: Vec::new() },
            None => Outcome::Across { txn: done(*revision), appended: Vec::new(), mod_revisions },
        })
    }
}

impl Share {
    fn result(&self, results: &[TxnResult]) -> Option<TxnResult> {
        let mut result = results.get(self.place)?.clone();
        // No version of the key has this value. With the key's real version, a conditional write could undo the later
        // increments.
        if let TxnResult::Increment { value, version, .. } = &mut result
            && self.later != 0
        {
            (*value, *version) = (value.checked_sub(self.later)?, 0);
        }
        Some(result)
    }
}
