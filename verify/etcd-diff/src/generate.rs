//! Random operations from a seed. Keys, leases and watches are few, so that operations affect each other. All
//! options occur, and some are invalid.

use bytes::Bytes;
use etcd::pb::etcdserverpb as pb;
use fastrand::Rng;
use pb::{compare::TargetUnion, request_op::Request};

use crate::{
    allowed::KnownDifference,
    operation::{COMPACTED, LAST_COMPACTION, Operation},
};

const KEYS: &[&[u8]] =
    &[b"a", b"a\0", b"a/1", b"a/2", b"a/2/x", b"b", b"b1", b"\xc3\x28", b"k", b"z", b"\xff"];
const ENDS: &[&[u8]] = &[b"\0", b"a", b"a0", b"b", b"b2", b"c", b"zz", b"\xff\xff"];
const VALUES: &[&[u8]] = &[b"", b"1", b"2", b"two", b"\0\xff", b"a long value, longer than the others"];
const LEASES: i64 = 5;
const WATCHES: i64 = 6;
/// Time to live of the leases, in seconds. It is so long that no lease expires during a run.
const TTL_SECONDS: i64 = 5_000;
/// One more than the number of operations that etcd allows in a transaction.
const TOO_MANY: usize = 129;
/// Most levels below a transaction with random branches.
const NESTED_MAX: u32 = 2;

/// Draws random operations.
pub struct Generator {
    rng: Rng,
    /// Approximate number of changes so far. Most drawn revisions are near it.
    changes: i64,
}

impl Generator {
    /// Creates a generator. The same seed leads to the same operations.
    pub fn new(seed: u64) -> Generator {
        Generator { rng: Rng::with_seed(seed), changes: 0 }
    }

    /// Returns `count` operations on keys, leases and watches.
    pub fn take(mut self, count: usize) -> Vec<Operation> {
        (0..count).map(|_| self.operation()).collect()
    }

    /// Returns the next operation.
    pub fn operation(&mut self) -> Operation {
        match self.rng.u8(0..100) {
            0..26 => Operation::Put(self.put()),
            26..48 => Operation::Range(self.range()),
            48..56 => Operation::Delete(self.delete()),
            56..73 => Operation::Txn(self.txn(0)),
            73..76 => Operation::Txn(self.deep_txn()),
            76..78 => Operation::Compact(pb::CompactionRequest {
                revision: self.revision(),
                physical: self.one_in(2),
            }),
            78..82 => Operation::Grant(self.grant()),
            82..83 => {
                let ttl = self.pick(&[-1, 0, 1, 9_000_000_000, 9_000_000_001, i64::MAX]);
                let id = if KnownDifference::NegativeLeaseId.is_allowed() { 77 } else { -77 };
                Operation::GrantBriefly(pb::LeaseGrantRequest { id, ttl })
            }
            83..86 => Operation::Revoke(pb::LeaseRevokeRequest { id: self.lease() }),
            86..88 => Operation::KeepAlive(pb::LeaseKeepAliveRequest { id: self.lease() }),
            88..90 => {
                Operation::TimeToLive(pb::LeaseTimeToLiveRequest { id: self.lease(), keys: self.one_in(2) })
            }
            90 => Operation::Leases,
            91..96 => Operation::Watch(self.watch()),
            96..98 => Operation::Events(self.rng.i64(1..=WATCHES)),
            _ => Operation::Cancel(self.rng.i64(1..=WATCHES)),
        }
    }

    /// Returns true once in `times` calls on average.
    pub fn one_in(&mut self, times: u32) -> bool {
        self.rng.u32(..times) == 0
    }

    /// Returns a number below `end`.
    pub fn below(&mut self, end: u32) -> u32 {
        self.rng.u32(..end)
    }

    /// Returns one of the items.
    pub fn pick<T: Copy>(&mut self, of: &[T]) -> T {
        of[self.rng.usize(..of.len())]
    }

    fn key(&mut self) -> Bytes {
        if self.one_in(60) { Bytes::new() } else { Bytes::from_static(self.pick(KEYS)) }
    }

    /// Returns a key and a range end: for the key alone, for a range up to a key, for all keys from the first on,
    /// or for an empty range.
    fn span(&mut self) -> (Bytes, Bytes) {
        match self.rng.u8(0..10) {
            0..3 => (self.key(), Bytes::new()),
            3 => (Bytes::from_static(b"\0"), Bytes::from_static(b"\0")),
            _ => (self.key(), Bytes::from_static(self.pick(ENDS))),
        }
    }

    fn value(&mut self) -> Bytes {
        Bytes::from_static(self.pick(VALUES))
    }

    fn lease(&mut self) -> i64 {
        if self.one_in(40) { self.pick(&[-5, 0, i64::MAX, i64::MIN]) } else { self.rng.i64(1..=LEASES) }
    }

    /// Returns a revision, usually a recent one.
    pub fn revision(&mut self) -> i64 {
        match self.rng.u8(0..20) {
            0 => 0,
            1 => -1,
            2 => COMPACTED,
            3 => self.changes + self.rng.i64(1..50),
            4..8 => self.rng.i64(1..=self.changes.max(1)),
            _ => (self.changes - self.rng.i64(0..20)).max(1),
        }
    }

    fn put(&mut self) -> pb::PutRequest {
        self.changes += 1;
        let ignore_value = self.one_in(12);
        let ignore_lease = self.one_in(12);
        pb::PutRequest {
            key: self.key(),
            value: if ignore_value && !self.one_in(6) { Bytes::new() } else { self.value() },
            lease: if ignore_lease && !self.one_in(6) || !self.one_in(3) { 0 } else { self.lease() },
            prev_kv: self.one_in(3),
            ignore_value,
            ignore_lease,
        }
    }

    /// Returns a range read for a transaction. The response does not show its order, so the keys must be in their
    /// natural order.
    fn range_in_txn(&mut self) -> pb::RangeRequest {
        let range = self.range();
        let revision = if range.revision == -1 && KnownDifference::NegativeRevision.is_allowed() {
            0
        } else {
            range.revision
        };
        pb::RangeRequest { sort_target: 0, revision, ..range }
    }

    fn range(&mut self) -> pb::RangeRequest {
        let (key, range_end) = self.span();
        let bounded = self.one_in(4);
        let sort_target = if self.one_in(2) { 0 } else { self.rng.i32(1..5) };
        let bound = |generator: &mut Generator| {
            if bounded && generator.one_in(2) { generator.revision().max(0) } else { 0 }
        };
        pb::RangeRequest {
            key,
            range_end,
            limit: if sort_target != 0 && KnownDifference::SortTies.is_allowed() || self.one_in(2) {
                0
            } else {
                self.pick(&[1, 2, 3, 5, 100, -1])
            },
            revision: if self.one_in(3) { self.revision() } else { 0 },
            // There are no unknown sort targets, since etcd 3.4 crashes with them.
            sort_order: self.rng.i32(0..3),
            sort_target,
            serializable: self.one_in(4),
            keys_only: self.one_in(6),
            count_only: self.one_in(8),
            min_mod_revision: bound(self),
            max_mod_revision: bound(self),
            min_create_revision: bound(self),
            max_create_revision: bound(self),
        }
    }

    fn delete(&mut self) -> pb::DeleteRangeRequest {
        self.changes += 1;
        let (key, range_end) = if self.one_in(3) { self.span() } else { (self.key(), Bytes::new()) };
        pb::DeleteRangeRequest { key, range_end, prev_kv: self.one_in(2) }
    }

    /// Returns a delete for a transaction.
    fn delete_in_txn(&mut self) -> pb::DeleteRangeRequest {
        let mut delete = self.delete();
        if delete.range_end.as_ref() == b"\0" && KnownDifference::DeleteAndPut.is_allowed() {
            delete.range_end = Bytes::new();
        }
        delete
    }

    fn compare(&mut self) -> pb::Compare {
        let (key, range_end) = if self.one_in(5) { self.span() } else { (self.key(), Bytes::new()) };
        let target = self.rng.i32(0..5);
        let union = match target {
            0 => TargetUnion::Version(self.rng.i64(0..4)),
            1 => TargetUnion::CreateRevision(self.revision()),
            2 => TargetUnion::ModRevision(self.revision()),
            3 => TargetUnion::Value(self.value()),
            _ => TargetUnion::Lease(self.rng.i64(0..=LEASES)),
        };
        pb::Compare {
            result: self.rng.i32(0..4),
            target,
            key,
            range_end,
            target_union: if self.one_in(50) { None } else { Some(union) },
        }
    }

    fn txn(&mut self, depth: u32) -> pb::TxnRequest {
        let branch = |generator: &mut Generator| {
            let count = if generator.one_in(200) { TOO_MANY } else { generator.rng.usize(0..4) };
            (0..count).map(|_| generator.step(depth)).collect()
        };
        let (success, failure) = (branch(self), branch(self));
        let compares = self.rng.usize(0..3);
        pb::TxnRequest { compare: (0..compares).map(|_| self.compare()).collect(), success, failure }
    }

    /// Returns a chain of transactions around one step. The longest chains exceed the limit of operations.
    fn deep_txn(&mut self) -> pb::TxnRequest {
        let depth =
            if self.one_in(2) { self.rng.usize(4..TOO_MANY) } else { TOO_MANY - self.rng.usize(0..2) };
        let mut op = self.step(NESTED_MAX);
        for _ in 1..depth {
            op = pb::RequestOp { request: Some(Request::RequestTxn(self.level(op))) };
        }
        self.level(op)
    }

    /// Returns a transaction whose only operation is in the branch that runs.
    fn level(&mut self, op: pb::RequestOp) -> pb::TxnRequest {
        if self.one_in(2) {
            return pb::TxnRequest { success: vec![op], ..Default::default() };
        }
        let result = pb::compare::CompareResult::Less.into();
        let never = pb::Compare { key: "k".into(), result, ..Default::default() };
        pb::TxnRequest { compare: vec![never], success: Vec::new(), failure: vec![op] }
    }

    fn step(&mut self, depth: u32) -> pb::RequestOp {
        let request = match self.rng.u8(0..10) {
            0..4 => Request::RequestPut(self.put()),
            4..7 => Request::RequestRange(self.range_in_txn()),
            7..9 => Request::RequestDeleteRange(self.delete_in_txn()),
            _ if depth < NESTED_MAX => Request::RequestTxn(self.txn(depth + 1)),
            _ => Request::RequestRange(self.range_in_txn()),
        };
        pb::RequestOp { request: if self.one_in(300) { None } else { Some(request) } }
    }

    fn grant(&mut self) -> pb::LeaseGrantRequest {
        pb::LeaseGrantRequest { id: self.rng.i64(1..=LEASES), ttl: TTL_SECONDS + self.rng.i64(0..3) }
    }

    fn watch(&mut self) -> pb::WatchCreateRequest {
        let (key, range_end) = self.span();
        let filters = if self.one_in(4) { vec![self.rng.i32(0..2)] } else { Vec::new() };
        pb::WatchCreateRequest {
            key,
            range_end,
            start_revision: match self.rng.u8(0..3) {
                0 => 0,
                1 => self.revision(),
                _ => LAST_COMPACTION + self.pick(&[-1, 0, 0, 1]),
            },
            progress_notify: false,
            filters,
            prev_kv: self.one_in(2),
            watch_id: self.rng.i64(1..=WATCHES),
            fragment: self.one_in(3),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    #[test]
    fn a_seed_is_a_run() {
        assert_eq!(Generator::new(7).take(500), Generator::new(7).take(500));
        assert_ne!(Generator::new(7).take(500), Generator::new(8).take(500));
    }

    #[test]
    fn every_kind_of_operation_comes_up() {
        let operations = Generator::new(1).take(3_000);
        let kinds: HashSet<_> = operations.iter().map(std::mem::discriminant).collect();
        assert_eq!(kinds.len(), 14);
    }
}
