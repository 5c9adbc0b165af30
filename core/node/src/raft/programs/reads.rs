//! Programs that any replica runs on its applied rows.
//!
//! The leader's queue takes over a read that meets a due key, needs the remaining time of a lease, takes too long, or
//! finds the node's [budget](super::budget) spent.

use std::cell::Cell;

use bytes::Bytes;
use keyspace::{
    KeyRange, Query, TxnOp,
    program::{self, KeyRecord},
};
use redis::{Context, EventClasses, Fallback, ProgramLimits, Wait};
use storage::{ReadRows, StoreError};
use types::{GroupId, LeaseId, Now, Problem, Role, Sharding, contract::Collections};

use super::budget::TRIAL_US_MAX;
use crate::{
    api::{
        Op, ReplyBody, Request,
        redis::{RedisAnswer, RedisOp},
    },
    directory::Directory,
    raft::{
        group::Group,
        reads::{LocalRead, Replicas},
    },
};

/// Most work of a follower's read, in microseconds. It exceeds that of a trial, since the leader may be unreachable, and
/// cannot forward the longest replies.
const READ_US_MAX: u64 = 250_000;

/// The parts of a program's [`Context`] that are the same for a whole turn.
#[derive(Clone, Copy)]
pub(super) struct ShardContext {
    group: GroupId,
    shard: u32,
    sharding: Sharding,
    wall_ms: u64,
    clock_ms: u64,
    pages_all: bool,
    has_quota: bool,
    events: EventClasses,
}

impl ShardContext {
    pub fn new(directory: &Directory, now: Now, group: &Group, clock_ms: u64) -> ShardContext {
        let keyspace = directory.get(group.name());
        ShardContext {
            group: group.id(),
            shard: keyspace.map_or(0, |keyspace| group.id().0.saturating_sub(keyspace.group.0) as u32),
            sharding: keyspace.map_or(Sharding::ONE, |keyspace| keyspace.contract.sharding()),
            wall_ms: now.wall_ms,
            clock_ms,
            pages_all: keyspace.is_some_and(|keyspace| keyspace.contract.collections == Collections::Paged),
            has_quota: keyspace.is_some_and(|keyspace| keyspace.contract.quota_bytes.is_some()),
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
        let ShardContext { group, shard, sharding, wall_ms, clock_ms, pages_all, has_quota, events } = self;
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
            has_quota,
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

impl Replicas<'_> {
    /// Runs the program of the request with this number on a replica's applied rows, if it is a read.
    pub(in crate::raft) fn read_program(
        &self,
        now: Now,
        group: &Group,
        id: u64,
        op: &RedisOp,
    ) -> Result<LocalRead, StoreError> {
        let has_time = self.raft.budget.allows_read(self.config) || op.key_of_get().is_some();
        let Some(program) = op.as_read().filter(|_| has_time) else { return Ok(LocalRead::default()) };
        let lacks_lease = Cell::new(false);
        let lease_left_ms = |lease| {
            let left_ms = group.leases.remaining_ms(lease, now.mono_ms);
            lacks_lease.set(lacks_lease.get() || left_ms.is_none());
            left_ms
        };
        if group.raft.leader().is_some() && program.has_many_keys() {
            return Ok(LocalRead::default());
        }
        let leads = group.raft.role() == Role::Leader;
        let limits = ProgramLimits::with_work_us(if leads { TRIAL_US_MAX } else { READ_US_MAX });
        let time = self.raft.time.as_deref();
        let run_at = |clock_ms| {
            let shard = ShardContext::new(self.directory, now, group, clock_ms);
            redis::run(program, Context { limits, time, ..shard.with(self.store, id, &lease_left_ms) }, None)
        };
        let mut ran = run_at(group.clock.at(now.mono_ms))?;
        types::planted!(if self.config.has_bug(types::Planted::ReaderExpiresKey) {
            ran.changes.clear();
        });
        // A weak read needs no leader. No entry can delete the key then, so the read sees the time before its expiry.
        if !ran.changes.is_empty() && group.raft.leader().is_none() {
            let first_ms = program::first_deadline(self.store, group.id(), None)?;
            ran = run_at(first_ms.unwrap_or(0).saturating_sub(1))?;
        }
        let result = ran.result.ok().filter(|_| ran.changes.is_empty() && !lacks_lease.get());
        Ok(LocalRead {
            body: result.map(|result| ReplyBody::Redis(RedisAnswer::Ran(result))),
            work_us: ran.work.min(limits.work_us),
        })
    }
}

/// The refusal of a query whose sender would misread a key with a deadline or pages, or whose lease is ambiguous.
pub(in crate::raft) fn refuse_records(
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
            "the keyspace has data of cluster version 8, and this node has not learned of that version yet",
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
