//! Transactions over many keys of one group: compares, then one of two lists of operations, in etcd's
//! model.
//!
//! Guarantee G-TXN: all of a transaction happens at one point of the log, or nothing does. Its changes share one
//! revision. All compares, including those of nested transactions, are evaluated on the state before the
//! transaction. Operations run in order, and each sees the effects of those before it. No key is changed twice. The
//! number of rows that a transaction may touch is bounded. The bounds depend only on the rows and the entry, so
//! every replica rejects the same transactions.

mod codec;
mod footprint;
mod member;
mod messages;
mod read_set;
mod run;
mod shards;
mod size;
mod staged;
mod validate;

use types::LeaseId;

use crate::outcome::txn_codec::NESTING_MAX;
use crate::rows::{digest::RangeDigest, range::KeyRange};

pub use member::Member;
pub use read_set::ReadSet;

pub(crate) use codec::{decode_txn, encode_txn};
pub(crate) use footprint::add_footprint;
pub(crate) use member::apply;
pub(crate) use run::{compare_each, read};
pub(crate) use shards::A_TXN;
pub(crate) use size::{UNCACHED_WEIGHT, count_changes, may_supersede_much};
pub(crate) use staged::ROW_BYTES;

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
    /// [`crate::TxnRefusal::NotANumber`].
    Number(i64),
    /// The digest of a whole range, which must be equal.
    Digest(RangeDigest),
    /// The mark of [`Txn::remember_success`]. It concerns no keys, and always holds: a request whose idempotency key
    /// is used up does not run.
    UnusedIdempotencyKey,
    /// The mark of a [merged](crate::Merger) transaction. It always holds too: the transaction does not run if the
    /// idempotency key of a member is used up.
    Members(Vec<Member>),
    /// The mark of an empty nested transaction that stands between the operations of two members. The operations after
    /// it take the next revision. It has no result.
    Boundary,
}

impl Target {
    /// Whether the compare only marks its transaction, and concerns no keys.
    pub(crate) fn is_mark(&self) -> bool {
        matches!(self, Target::UnusedIdempotencyKey | Target::Members(_) | Target::Boundary)
    }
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
    /// The current value; [`crate::TxnRefusal::KeyNotFound`] if there is none.
    Keep,
}

/// The lease that a put assigns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PutLease {
    /// This lease; `None` for no lease.
    Given(Option<LeaseId>),
    /// The current lease; [`crate::TxnRefusal::KeyNotFound`] if the key does not exist.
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
        /// Most items, up to [`types::limits::TXN_KEYS_MAX`]; 0 means as many as the transaction may read.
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
        let value = PutValue::Given(value.into());
        TxnOp::Put { key: key.into(), value, lease: PutLease::Given(None), prev: false }
    }

    /// See [`Target::Boundary`].
    pub(crate) fn boundary() -> TxnOp {
        let mut marked = Txn::default();
        marked.mark(Target::Boundary);
        TxnOp::Txn(marked)
    }

    pub(crate) fn is_boundary(&self) -> bool {
        matches!(self, TxnOp::Txn(txn) if matches!(txn.compares[..], [Compare { target: Target::Boundary, .. }]))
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
    /// [`types::limits::TXN_OPS_MAX`] operations, except an empty innermost level.
    pub const DEPTH_MAX: usize = NESTING_MAX;

    /// Lets all runs of a client's function share one idempotency key. Only a success uses the key up. Shard 0 decides
    /// the transaction, so it finds the key whichever shards an earlier run has used.
    pub fn remember_success(&mut self) {
        self.mark(Target::UnusedIdempotencyKey);
    }

    pub(crate) fn set_members(&mut self, members: Vec<Member>) {
        self.mark(Target::Members(members));
    }

    /// The members, if the transaction is merged.
    pub(crate) fn members(&self) -> Option<&[Member]> {
        if let Target::Members(members) = &self.compares.last()?.target {
            Some(members.as_slice())
        } else {
            None
        }
    }

    /// Whether the first branch has the operations of several members.
    pub(crate) fn has_boundaries(&self) -> bool {
        self.then.iter().any(TxnOp::is_boundary)
    }

    fn mark(&mut self, target: Target) {
        let keys = Keys::Range(KeyRange { start: Vec::new(), end: Some(Vec::new()) });
        self.compares.push(Compare { keys, target, relation: Relation::Equal });
    }

    /// Whether [`Txn::remember_success`] applies.
    pub fn remembers_success(&self) -> bool {
        self.compares.last().is_some_and(|compare| compare.target == Target::UnusedIdempotencyKey)
    }

    /// The keys of the compares at this level.
    pub fn compared_keys(&self) -> impl Iterator<Item = &Keys> {
        let of_keys = self.compares.iter().filter(|compare| !compare.target.is_mark());
        of_keys.map(|compare| &compare.keys)
    }

    /// Visits the operations of both branches, and then those of each nested transaction.
    pub(crate) fn visit_ops<'a>(&'a self, visit: &mut impl FnMut(&'a TxnOp)) {
        self.ops().for_each(&mut *visit);
        self.nested().for_each(|nested| nested.visit_ops(visit));
    }

    /// Whether the outcome can depend on [`crate::Terms::sees_paged_values`].
    pub fn may_read_paged_values(&self) -> bool {
        self.compares.iter().any(|compare| matches!(compare.target, Target::Value(_)))
            || self.ops().any(|op| match op {
                TxnOp::Range { keys_only, .. } => *keys_only,
                TxnOp::Txn(nested) => nested.may_read_paged_values(),
                _ => false,
            })
    }

    /// Whether no branch, at any depth, changes anything.
    pub fn is_read_only(&self) -> bool {
        self.ops().all(|op| match op {
            TxnOp::Put { .. } | TxnOp::Increment { .. } | TxnOp::Delete { .. } => false,
            TxnOp::Get { .. } | TxnOp::Range { .. } => true,
            TxnOp::Txn(txn) => txn.is_read_only(),
        })
    }

    /// The operations of both branches at this level.
    pub(crate) fn ops(&self) -> impl Iterator<Item = &TxnOp> {
        self.then.iter().chain(&self.otherwise)
    }

    /// The keys of all puts that name a lease, in any branch.
    pub(crate) fn leased_keys(&self) -> Vec<(&[u8], LeaseId)> {
        let mut found = Vec::new();
        self.visit_ops(&mut |op| {
            if let TxnOp::Put { key, lease: PutLease::Given(Some(id)), .. } = op {
                found.push((key.as_slice(), *id));
            }
        });
        found
    }

    /// The transactions of the next level, in both branches.
    fn nested(&self) -> impl Iterator<Item = &Txn> {
        self.ops().filter_map(|op| match op {
            TxnOp::Txn(txn) => Some(txn),
            _ => None,
        })
    }

    /// Whether any level has a put with [`PutLease::Ttl`]. Its entry then needs the leader's clocks.
    pub fn sets_deadlines(&self) -> bool {
        let has_ttl = |op: &TxnOp| matches!(op, TxnOp::Put { lease: PutLease::Ttl(_), .. });
        self.ops().any(has_ttl) || self.nested().any(Txn::sets_deadlines)
    }
}
