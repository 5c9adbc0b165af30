//! Programs that any replica runs on its applied rows.
//!
//! The leader's queue takes over a read that meets a due key, needs the remaining time of a lease, takes too long, or
//! finds the node's [budget](super::budget) spent.

use bytes::Bytes;
use keyspace::{
    KeyRange, Query, TxnOp,
    program::{self, KeyRecord},
};
use redis::{Context, EventClasses, Fallback, ProgramLimits, Wait};
use storage::{ReadRows, StoreError};
use types::{GroupId, LeaseId, Now, Problem, Sharding, contract::Collections};

use crate::{
    api::{Op, Request},
    directory::Directory,
    raft::replica::LocalReplica,
};

/// Most work of a follower's read, in microseconds. It exceeds that of a trial, since the leader may be unreachable, and
/// cannot forward the longest replies.
pub(crate) const READ_US_MAX: u64 = 250_000;

/// The parts of a program's [`Context`] that are the same for a whole turn.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ShardContext {
    group: GroupId,
    shard: u32,
    sharding: Sharding,
    wall_ms: u64,
    clock_ms: u64,
    pages_all: bool,
    quota_bytes: Option<u64>,
    events: EventClasses,
}

impl ShardContext {
    pub fn new(directory: &Directory, now: Now, replica: &LocalReplica, clock_ms: u64) -> ShardContext {
        let keyspace = directory.get(replica.name());
        ShardContext {
            group: replica.id(),
            shard: keyspace.map_or(0, |keyspace| replica.id().0.saturating_sub(keyspace.group.0) as u32),
            sharding: keyspace.map_or(Sharding::ONE, |keyspace| keyspace.contract.sharding()),
            wall_ms: now.wall_ms,
            clock_ms,
            pages_all: keyspace.is_some_and(|keyspace| keyspace.contract.collections == Collections::Paged),
            quota_bytes: keyspace
                .and_then(|it| Some(it.contract.quota_bytes? / u64::from(it.contract.shards))),
            events: directory.redis_events,
        }
    }

    /// The context of the request with this number.
    pub fn with<'a>(
        self,
        rows: &'a dyn ReadRows,
        id: u64,
        lease_left_ms: &'a dyn Fn(LeaseId) -> Option<u64>,
    ) -> Context<'a> {
        let ShardContext { group, shard, sharding, wall_ms, clock_ms, pages_all, quota_bytes, events } = self;
        // The odd factor spreads consecutive numbers over all bits.
        let seed = (wall_ms << 20 ^ id).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(32);
        let limits = ProgramLimits::with_work_us(READ_US_MAX);
        Context {
            rows,
            group,
            shard,
            sharding,
            wall_ms,
            clock_ms,
            seed,
            pages_all,
            quota_bytes,
            events,
            lease_left_ms,
            limits,
            time: None,
        }
    }

    /// Number of such waiters that a key can serve.
    pub fn supply(self, rows: &dyn ReadRows, wait: &Wait, key: &Bytes) -> Result<u64, StoreError> {
        wait.servable(self.with(rows, 0, &|_| None), key)
    }
}

/// The refusal of a query whose sender would misread a key with a deadline or pages, or whose lease is ambiguous.
pub(crate) fn refuse_records(
    rows: &dyn ReadRows,
    group: GroupId,
    request: &Request,
) -> Result<Option<Problem>, StoreError> {
    let is_refused = match &request.op {
        Op::Query(Query::Lease(query)) if !request.options.refuses_records => {
            return query.refuse_ambiguous(rows, group);
        }
        _ if !request.options.refuses_records => false,
        Op::Query(Query::Get { key }) => has_record(rows, group, key)?,
        Op::Query(Query::Txn(txn)) => reads_record(rows, group, &txn.then)?,
        _ => true,
    };
    Ok(is_refused.then(|| {
        Fallback::NeedsProgram.refusal(
            "the keyspace uses Raft, and this node has not learned of its contract yet",
            "retry in a moment, or use another node",
        )
    }))
}

/// Whether operations of [`redis::reading`] read a key with a record. Each of their ranges is one key.
fn reads_record(rows: &dyn ReadRows, group: GroupId, ops: &[TxnOp]) -> Result<bool, StoreError> {
    for op in ops {
        let is_found = match op {
            TxnOp::Get { key } | TxnOp::Range { range: KeyRange { start: key, .. }, .. } => {
                has_record(rows, group, key)?
            }
            TxnOp::Txn(txn) => reads_record(rows, group, &txn.then)?,
            _ => true,
        };
        if is_found {
            return Ok(true);
        }
    }
    Ok(false)
}

fn has_record(rows: &dyn ReadRows, group: GroupId, key: &[u8]) -> Result<bool, StoreError> {
    Ok(program::record(rows, group, key)? != KeyRecord::default())
}
