//! Errors for failed commands, transactions and reads, with etcd's message where etcd has a matching one.

use keyspace::{LeaseOutcome, Outcome, TxnOutcome, TxnRefusal, history::NotReadable};
use types::limits::{LEASE_KEYS_MAX, LEASES_MAX, SMALL_LEASE_KEYS_MAX};

use crate::error::{
    COMPACTED, Code, FUTURE_REVISION, KEY_NOT_FOUND, LEASE_EXISTS, LEASE_NOT_FOUND, NO_SPACE,
    PERMISSION_DENIED, Refused,
};

/// The error for an outcome; `None` if the command succeeded.
pub fn refusal(outcome: &Outcome) -> Option<Refused> {
    match outcome {
        Outcome::Put { .. }
        | Outcome::Deleted { .. }
        | Outcome::Operated { .. }
        | Outcome::Reclaimed { .. }
        | Outcome::Restored { .. }
        | Outcome::Stream { .. }
        | Outcome::StreamTxn { .. }
        | Outcome::Across { .. }
        | Outcome::Step { .. }
        | Outcome::Provisional { .. }
        | Outcome::Compacted { ahead: false, already: false, .. }
        | Outcome::Txn(TxnOutcome::Done { .. }) => None,
        Outcome::Compacted { ahead: true, .. } => Some(FUTURE_REVISION),
        Outcome::Compacted { .. } => Some(COMPACTED),
        Outcome::OverQuota { .. } => Some(NO_SPACE),
        Outcome::Txn(TxnOutcome::Refused { refusal, .. }) => Some(of_txn(refusal)),
        Outcome::Lease(outcome) => of_lease(outcome),
        Outcome::Conflict { current, .. } => Some(Refused::new(
            Code::FailedPrecondition,
            format!(
                "quorate: the key is at revision {current}, which the condition does not allow; read it again"
            ),
        )),
        Outcome::OperateRefused { refusal, .. } => Some(Refused::new(
            Code::FailedPrecondition,
            format!("quorate: {refusal}; read the key to see what it holds"),
        )),
        Outcome::Fenced { .. } => Some(Refused::new(
            Code::FailedPrecondition,
            "quorate: the fencing token is stale; acquire the lock again",
        )),
    }
}

/// The error for a rejected transaction.
pub fn of_txn(refusal: &TxnRefusal) -> Refused {
    let code = match refusal {
        TxnRefusal::KeyNotFound { .. } => return KEY_NOT_FOUND,
        TxnRefusal::NotReadable(not_readable) => return of_read(not_readable),
        TxnRefusal::TooManyKeys
        | TxnRefusal::TooManyBytes
        | TxnRefusal::SupersedesTooMuch
        | TxnRefusal::DeletesTooMany
        | TxnRefusal::OutcomeTooLarge => Code::ResourceExhausted,
        TxnRefusal::NotANumber { .. } | TxnRefusal::Overflow { .. } => Code::FailedPrecondition,
    };
    Refused::new(code, format!("quorate: {refusal}; {}", refusal.next_step()))
}

/// The error for a revision that cannot be read.
pub fn of_read(not_readable: &NotReadable) -> Refused {
    if not_readable.asked > not_readable.revision { FUTURE_REVISION } else { COMPACTED }
}

/// The error for an outcome of a lease command; `None` if the command succeeded.
pub fn of_lease(outcome: &LeaseOutcome) -> Option<Refused> {
    match outcome {
        LeaseOutcome::Granted { .. }
        | LeaseOutcome::Ended { .. }
        | LeaseOutcome::Listed { .. }
        | LeaseOutcome::Entered { .. } => None,
        // Only a keyspace with several shards has these outcomes.
        LeaseOutcome::HasGuests { .. } | LeaseOutcome::OfExpiry { .. } => Some(Refused::new(
            Code::FailedPrecondition,
            "quorate: nothing was applied: the etcd API needs one shard",
        )),
        LeaseOutcome::NotFound { .. } => Some(LEASE_NOT_FOUND),
        LeaseOutcome::Exists { .. } => Some(LEASE_EXISTS),
        LeaseOutcome::Forbidden { .. } => Some(PERMISSION_DENIED),
        LeaseOutcome::Ambiguous { id, .. } => Some(Refused::new(
            Code::InvalidArgument,
            format!(
                "quorate: lease {} of a Redis expiry may stand for unrelated keys; delete the key itself, or give it a granted lease",
                id.0
            ),
        )),
        LeaseOutcome::Full { id: Some(id), .. } => Some(Refused::new(
            Code::ResourceExhausted,
            format!(
                "quorate: the limit of {LEASE_KEYS_MAX} keys is reached for lease {} ({SMALL_LEASE_KEYS_MAX} for an \
                 expiry); grant another lease for the next keys",
                id.0
            ),
        )),
        LeaseOutcome::Full { id: None, .. } => Some(Refused::new(
            Code::ResourceExhausted,
            format!(
                "quorate: the limit of {LEASES_MAX} leases is reached; revoke some, or bind several keys to one \
                 lease"
            ),
        )),
    }
}
