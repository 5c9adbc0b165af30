//! Reads that wait at a leader for a condition of the state: a turn in the queue of a lock, or another leader of an
//! election.
//!
//! The leader was confirmed for these reads as for others, and their condition did not hold then. The entry that ends a
//! read's wait is therefore applied between its call and its answer, and the answer is linearizable. The reads are
//! checked again after entries that changed a queue.

use std::collections::BTreeSet;

use keyspace::{Query, QueryAnswer, lease::lock_changes};
use storage::{Store, StoreError};
use types::{ErrorCode, GroupId, Phase, Problem, limits::LOCK_WAITS_MAX};

use super::StrongReads;
use crate::{
    engine::EngineContext,
    problems,
    raft::{
        replica::LocalReplica,
        requests::{Requests, Stage},
    },
};

/// The waiting requests of one group.
#[derive(Debug, Default)]
pub(crate) struct BlockedReads {
    ids: BTreeSet<u64>,
    /// Number of changes of the queues at the last check.
    seen: u64,
}

impl BlockedReads {
    /// Removes all waiting requests.
    pub(crate) fn drain(&mut self) -> impl Iterator<Item = u64> + use<> {
        std::mem::take(self).ids.into_iter()
    }
}

impl StrongReads {
    /// Blocks a confirmed read whose condition does not hold yet.
    pub fn block(
        &mut self,
        context: &mut EngineContext<'_>,
        replica: &LocalReplica,
        requests: &mut Requests,
        id: u64,
    ) -> Result<(), StoreError> {
        if self.blocked.ids.len() >= LOCK_WAITS_MAX {
            self.blocked.ids.retain(|id| requests.get(*id).is_some());
        }
        if self.blocked.ids.len() >= LOCK_WAITS_MAX {
            requests.refuse(context, id, problems::overloaded("requests waiting for locks", LOCK_WAITS_MAX));
            return Ok(());
        }
        if self.blocked.ids.is_empty() {
            self.blocked.seen = lock_changes(context.store, replica.id())?;
        }
        types::mark!("lock_waiter_parked");
        self.blocked.ids.insert(id);
        requests.place(id, Stage::Blocked);
        context.enter(id, Phase::Wait);
        Ok(())
    }

    /// Removes the blocked reads, if a queue of a lock has changed since their last check.
    pub fn take_blocked(&mut self, store: &Store, group: GroupId) -> Result<Vec<u64>, StoreError> {
        if self.blocked.ids.is_empty() {
            return Ok(Vec::new());
        }
        let changes = lock_changes(store, group)?;
        let has_changed = std::mem::replace(&mut self.blocked.seen, changes) != changes;
        Ok(if has_changed { std::mem::take(&mut self.blocked.ids).into_iter().collect() } else { Vec::new() })
    }

    /// Takes back a read from [`StrongReads::take_blocked`] whose condition still does not hold.
    pub fn keep_blocked(&mut self, id: u64) {
        self.blocked.ids.insert(id);
    }
}

/// Whether an answer meets the condition that its query waits for.
pub(crate) fn ends_wait(query: &Query, answer: &QueryAnswer) -> bool {
    match (query, answer) {
        (Query::Lease(query), QueryAnswer::Lease(answer)) => answer.ends_wait(query),
        _ => true,
    }
}

/// The refusal of a request that did not get its lock, or a new leader, by its deadline.
pub(crate) fn waited_in_vain() -> Problem {
    Problem::not_applied(
        ErrorCode::DeadlineExceeded,
        "deadline exceeded while waiting for the lock or for a new election leader",
        "retry; waiting clients acquire a lock in the order of their requests",
    )
}
