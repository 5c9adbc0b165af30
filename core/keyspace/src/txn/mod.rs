//! Transactions over many keys of one group: compares, then one of two lists of operations, in etcd's
//! model.
//!
//! Guarantee G-TXN: all of a transaction happens at one point of the log, or nothing does. Its changes share one
//! revision. All compares, including those of nested transactions, are evaluated on the state before the
//! transaction. Operations run in order, and each sees the effects of those before it. No key is changed twice. The
//! number of rows that a transaction may touch is bounded. The bounds depend only on the rows and the entry, so
//! every replica rejects the same transactions.

pub(crate) mod codec;
mod digest;
mod messages;
mod run;
mod staged;
mod validate;

pub use digest::RangeDigest;
pub(crate) use run::{apply, compare_each, read};
pub(crate) use staged::ROW_BYTES;

use storage::Row;
use types::limits::{
    OLD_TXN_SUPERSEDED_BYTES_MAX, OUTCOME_BYTES_MAX, TXN_DELETED_KEY_BYTES_MAX, TXN_DELETED_KEYS_MAX,
    TXN_KEYS_MAX, TXN_OPS_MAX, TXN_READ_BYTES_MAX,
};
use types::{ErrorCode, LeaseId, Problem, Reason, phrases::IDEMPOTENCY_KEY};

use crate::command::{Item, KeyRange};
use crate::history::NotReadable;

/// One key, or all keys of a range.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Keys {
    /// A single key.
    One(Vec<u8>),
    /// The keys of a range.
    Range(KeyRange),
}

/// The compared property, and the value to compare it with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Target {
    /// The version; 0 for a key that does not exist.
    Version(u64),
    /// The revision of the key's creation; 0 for a key that does not exist.
    CreateRevision(u64),
    /// The revision of the key's last change; 0 for a key that does not exist.
    ModRevision(u64),
    /// The value, in the order of its bytes. The compare is false for a key that does not exist.
    Value(Vec<u8>),
    /// The number of the key's lease; 0 for no lease, and for a key that does not exist.
    Lease(u64),
    /// The decimal whole number in the value; 0 for a key that does not exist. Any other value is
    /// [`TxnRefusal::NotANumber`].
    Number(i64),
    /// The digest of a whole range, which must be equal.
    Digest(RangeDigest),
    /// The mark of [`Txn::remember_success`]. It concerns no keys, and always holds: a request whose idempotency key
    /// is used up does not run.
    UnusedIdempotencyKey,
}

/// Required relation of the found property to the given value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Relation {
    /// The found property is equal.
    Equal,
    /// The found property differs.
    NotEqual,
    /// The found property is greater.
    Greater,
    /// The found property is less.
    Less,
}

/// A condition. For a range it must hold for every key; an empty range compares like a key that does not exist.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Compare {
    /// The compared keys.
    pub keys: Keys,
    /// The property and the value.
    pub target: Target,
    /// The required relation.
    pub relation: Relation,
}

/// The value that a put assigns.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PutValue {
    /// A new value.
    Given(Vec<u8>),
    /// The current value; [`TxnRefusal::KeyNotFound`] if there is none.
    Keep,
}

/// The lease that a put assigns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PutLease {
    /// This lease; `None` for no lease.
    Given(Option<LeaseId>),
    /// The current lease; [`TxnRefusal::KeyNotFound`] if the key does not exist.
    Keep,
    /// No lease, but a deadline this many milliseconds after the entry's stamp.
    Ttl(u64),
    /// Like [`PutLease::Keep`], but a missing key is created without a lease.
    KeepIfAny,
}

/// An operation of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TxnOp {
    /// Sets a key.
    Put {
        /// The key.
        key: Vec<u8>,
        /// The value to assign.
        value: PutValue,
        /// The lease to attach.
        lease: PutLease,
        /// Return the previous row.
        prev: bool,
    },
    /// Adds to the decimal whole number in a key. A key that does not exist counts as 0. The lease of the key stays
    /// as it is. An increment is not safe to retry when its outcome is unknown, since it may then be added twice.
    Increment {
        /// The key.
        key: Vec<u8>,
        /// The amount to add.
        by: i64,
    },
    /// Reads a key.
    Get {
        /// The key.
        key: Vec<u8>,
    },
    /// Reads a page of a range, in key order.
    Range {
        /// The range of keys.
        range: KeyRange,
        /// Most items, up to [`TXN_KEYS_MAX`]; 0 means as many as the transaction may read.
        limit: u32,
        /// Omit the values.
        keys_only: bool,
        /// Also return the number of keys in the whole range.
        count: bool,
        /// Read at this revision, which must be below the transaction's own.
        at: Option<u64>,
    },
    /// Removes keys. It is no error if they do not exist.
    Delete {
        /// The keys.
        keys: Keys,
        /// Return the removed rows.
        prev: bool,
    },
    /// A nested transaction. Its compares are evaluated together with the outer ones.
    Txn(Txn),
}

impl TxnOp {
    /// Sets a key to a value, without a lease.
    pub fn put(key: impl Into<Vec<u8>>, value: impl Into<Vec<u8>>) -> TxnOp {
        let (key, value) = (key.into(), PutValue::Given(value.into()));
        TxnOp::Put { key, value, lease: PutLease::Given(None), prev: false }
    }

    /// Removes keys.
    pub fn delete(keys: Keys) -> TxnOp {
        TxnOp::Delete { keys, prev: false }
    }

    /// Reads a page of a range at the current state.
    pub fn range(range: KeyRange, limit: u32, keys_only: bool) -> TxnOp {
        TxnOp::Range { range, limit, keys_only, count: false, at: None }
    }
}

/// A transaction.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Txn {
    /// Conditions. They hold if there are none.
    pub compares: Vec<Compare>,
    /// Operations that run if all conditions hold.
    pub then: Vec<TxnOp>,
    /// Operations that run otherwise.
    pub otherwise: Vec<TxnOp>,
}

impl Txn {
    /// Deepest nesting of any transaction, including the outermost level. In etcd, each level uses at least one of
    /// [`TXN_OPS_MAX`] operations, except an empty innermost level.
    pub const DEPTH_MAX: usize = TXN_OPS_MAX + 1;

    /// Lets all runs of a client's function share one idempotency key. Only a success uses the key up. Shard 0 decides
    /// the transaction, so it finds the key whichever shards an earlier run has used.
    pub fn remember_success(&mut self) {
        let keys = Keys::Range(KeyRange { start: Vec::new(), end: Some(Vec::new()) });
        self.compares.push(Compare { keys, target: Target::UnusedIdempotencyKey, relation: Relation::Equal });
    }

    /// Whether [`Txn::remember_success`] applies.
    pub fn remembers_success(&self) -> bool {
        self.compares.last().is_some_and(|compare| compare.target == Target::UnusedIdempotencyKey)
    }

    /// The keys of the compares at this level.
    pub fn compared_keys(&self) -> impl Iterator<Item = &Keys> {
        let of_keys = self.compares.iter().filter(|compare| compare.target != Target::UnusedIdempotencyKey);
        of_keys.map(|compare| &compare.keys)
    }

    /// Visits the transaction, and all that are nested in it.
    pub(crate) fn visit_levels<'a>(&'a self, visit: &mut impl FnMut(&'a Txn)) {
        visit(self);
        for op in self.then.iter().chain(&self.otherwise) {
            if let TxnOp::Txn(nested) = op {
                nested.visit_levels(visit);
            }
        }
    }

    /// Whether the outcome can depend on [`crate::Terms::sees_behind_heads`].
    pub fn may_meet_heads(&self) -> bool {
        self.compares.iter().any(|compare| matches!(compare.target, Target::Value(_)))
            || self.then.iter().chain(&self.otherwise).any(|op| match op {
                TxnOp::Range { keys_only, .. } => *keys_only,
                TxnOp::Txn(nested) => nested.may_meet_heads(),
                _ => false,
            })
    }

    /// Whether no branch, at any depth, changes anything.
    pub fn is_read_only(&self) -> bool {
        self.then.iter().chain(&self.otherwise).all(|op| match op {
            TxnOp::Put { .. } | TxnOp::Increment { .. } | TxnOp::Delete { .. } => false,
            TxnOp::Get { .. } | TxnOp::Range { .. } => true,
            TxnOp::Txn(txn) => txn.is_read_only(),
        })
    }
}

/// Result of an operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TxnResult {
    /// Result of [`TxnOp::Put`]. The key's modification revision is the transaction's.
    Put {
        /// Revision of the key's creation.
        create_revision: u64,
        /// Changes since its creation, from 1.
        version: u64,
        /// The previous row, if it was requested and existed.
        prev: Option<Row>,
    },
    /// Result of [`TxnOp::Increment`].
    Increment {
        /// The new number.
        value: i64,
        /// Revision of the key's creation.
        create_revision: u64,
        /// Changes since its creation, from 1.
        version: u64,
    },
    /// Result of [`TxnOp::Get`].
    Get {
        /// The row, if there is such a key.
        row: Option<Row>,
    },
    /// Result of [`TxnOp::Range`].
    Range {
        /// The page.
        items: Vec<Item>,
        /// Start of the next page; `None` after the last.
        next: Option<Vec<u8>>,
        /// Number of keys in the whole range, if it was requested.
        count: Option<u64>,
    },
    /// Result of [`TxnOp::Delete`].
    Deleted {
        /// Number of removed keys.
        keys: u64,
        /// The removed rows, if they were requested.
        prev: Vec<Item>,
    },
    /// Result of [`TxnOp::Txn`].
    Txn {
        /// Whether its compares held.
        succeeded: bool,
        /// Results of the branch that ran, in order.
        results: Vec<TxnResult>,
    },
}

/// Outcome of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TxnOutcome {
    /// One of its branches was applied completely.
    Done {
        /// The keyspace's revision after the transaction. It is new exactly if something changed.
        revision: u64,
        /// Whether its compares held.
        succeeded: bool,
        /// Results of the branch that ran, in order.
        results: Vec<TxnResult>,
    },
    /// The transaction had no effect.
    Refused {
        /// The keyspace's revision.
        revision: u64,
        /// The reason.
        refusal: TxnRefusal,
    },
}

/// Reasons why a transaction had no effect, which are found only when it runs.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TxnRefusal {
    /// The transaction touches more than [`TXN_KEYS_MAX`] keys.
    #[error("the transaction's ranges contain more than {TXN_KEYS_MAX} keys")]
    TooManyKeys,
    /// The transaction reads more than [`TXN_READ_BYTES_MAX`] bytes.
    #[error("the transaction reads more than {TXN_READ_BYTES_MAX} bytes")]
    TooManyBytes,
    /// The transaction supersedes more than [`OLD_TXN_SUPERSEDED_BYTES_MAX`] bytes.
    #[error("the transaction replaces or deletes more than {OLD_TXN_SUPERSEDED_BYTES_MAX} bytes of values")]
    SupersedesTooMuch,
    /// The transaction deletes more keys than its [`crate::EntryLimits`] allow.
    #[error(
        "the transaction deletes too many keys: the limit is {TXN_DELETED_KEYS_MAX} keys with names of \
         {TXN_DELETED_KEY_BYTES_MAX} bytes, and falls to {TXN_KEYS_MAX} keys as the disks fill"
    )]
    DeletesTooMany,
    /// The outcome exceeds [`OUTCOME_BYTES_MAX`], the limit under an idempotency key.
    #[error(
        "the transaction's response is longer than the {OUTCOME_BYTES_MAX} bytes that are stored with an {IDEMPOTENCY_KEY}"
    )]
    OutcomeTooLarge,
    /// A put should keep the value or lease of a key that does not exist.
    #[error("the key {} does not exist, so its value or lease cannot be kept", key.escape_ascii())]
    KeyNotFound {
        /// The key.
        key: Vec<u8>,
    },
    /// A range should be read at a revision that is compacted, or does not exist yet.
    #[error(
        "revision {} cannot be read: the oldest readable revision is {}, the newest is {}",
        .0.asked, .0.floor, .0.revision
    )]
    NotReadable(NotReadable),
    /// The value is not a decimal whole number within 64 bits.
    #[error("the key {} does not hold a decimal whole number of 64 bits", key.escape_ascii())]
    NotANumber {
        /// The key.
        key: Vec<u8>,
    },
    /// The sum does not fit 64 bits.
    #[error("the sum at the key {} is outside the range of 64 bits", key.escape_ascii())]
    Overflow {
        /// The key.
        key: Vec<u8>,
    },
}

impl TxnRefusal {
    /// The refusal as an error.
    pub fn problem(&self) -> Problem {
        let reason =
            if matches!(self, TxnRefusal::OutcomeTooLarge) { Reason::IdempotencyKey } else { Reason::Other };
        Problem::not_applied(ErrorCode::InvalidArgument, self.to_string(), self.next_step()).because(reason)
    }

    /// The next step, as a sentence.
    pub fn next_step(&self) -> &'static str {
        match self {
            TxnRefusal::TooManyKeys | TxnRefusal::DeletesTooMany => {
                "use smaller ranges, in several transactions"
            }
            TxnRefusal::TooManyBytes => {
                "read less at once, or keys only; compare revisions instead of values"
            }
            TxnRefusal::SupersedesTooMuch => {
                "delete less at once, or finalize the upgrade, which lifts this limit"
            }
            TxnRefusal::OutcomeTooLarge => {
                "read less in the transaction, or send it without an idempotency key"
            }
            TxnRefusal::KeyNotFound { .. } => "give the value, and the lease if there is one",
            TxnRefusal::NotReadable(_) => "read at a revision within these bounds, or without a revision",
            TxnRefusal::NotANumber { .. } => "write a number to the key first, or use another key",
            TxnRefusal::Overflow { .. } => "add less",
        }
    }
}
