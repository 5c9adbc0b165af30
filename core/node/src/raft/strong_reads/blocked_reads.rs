//! Reads that wait at a leader for a condition of the state: a turn in the queue of a lock, or another leader of an
//! election.
//!
//! The leader was confirmed for these reads as for others, and their condition did not hold then. The entry that ends a
//! read's wait is therefore applied between its call and its answer, and the answer is linearizable. The reads are
//! checked again after entries that changed a queue.

use std::collections::BTreeSet;

use keyspace::{Query, QueryAnswer, lease::lock_changes};
use storage::{ReadRows, StoreError};
use types::{Acks, ErrorCode, Phase, Problem, Role, limits::LOCK_WAITS_MAX};

use crate::{
    api::{Op, ReplyBody},
    engine::EngineContext,
    problems,
    raft::{RaftGroups, apply::AckSummary, group::Group, members, requests::Stage},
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

impl RaftGroups {
    /// Blocks a confirmed read whose condition does not hold yet.
    pub(super) fn block(
        &mut self,
        context: &mut EngineContext<'_>,
        group: &mut Group,
        id: u64,
    ) -> Result<(), StoreError> {
        if group.reads.blocked.ids.len() >= LOCK_WAITS_MAX {
            group.reads.blocked.ids.retain(|id| self.requests.get(*id).is_some());
        }
        if group.reads.blocked.ids.len() >= LOCK_WAITS_MAX {
            self.refuse(context, id, problems::overloaded("requests waiting for locks", LOCK_WAITS_MAX));
            return Ok(());
        }
        if group.reads.blocked.ids.is_empty() {
            group.reads.blocked.seen = lock_changes(context.store, group.id())?;
        }
        types::mark!("lock_waiter_parked");
        group.reads.blocked.ids.insert(id);
        self.requests.place(id, Stage::Blocked);
        context.enter(id, Phase::Wait);
        Ok(())
    }

    /// Answers the blocked reads whose condition now holds. Only a leader has any.
    pub(crate) fn answer_blocked(
        &mut self,
        context: &mut EngineContext<'_>,
        group: &mut Group,
    ) -> Result<(), StoreError> {
        if group.reads.blocked.ids.is_empty() {
            return Ok(());
        }
        let changes = lock_changes(context.store, group.id())?;
        if changes == group.reads.blocked.seen {
            return Ok(());
        }
        let waiting = group.reads.blocked.drain().collect::<Vec<_>>();
        group.reads.blocked.seen = changes;
        for id in waiting {
            let Some(request) = self.requests.get(id).map(|waiting| &waiting.request) else { continue };
            let Op::Query(query) = &request.op else { unreachable!("only questions wait so") };
            let answer = keyspace::answer(context.store, group.id(), query)?;
            if ends_wait(query, &answer) && group.meets_hold(context.store, request)? {
                self.requests.place(id, Stage::Reading);
                group.reads.await_round([id]);
            } else if ends_wait(query, &answer) {
                let term = group.raft.term();
                let acks = members::confirmed_by(group.committers(group.raft.applied_index(), term));
                self.answer_confirmed(context, id, group, ReplyBody::Answer(answer), acks);
            } else {
                group.reads.blocked.ids.insert(id);
            }
        }
        Ok(())
    }

    /// Answers a read as the leader of the present term, which these acknowledgements have confirmed.
    pub(crate) fn answer_confirmed(
        &mut self,
        context: &mut EngineContext<'_>,
        id: u64,
        group: &Group,
        body: ReplyBody,
        acks: Acks,
    ) {
        let at = (Role::Leader, group.raft.term(), context.store.state(group.id()).applied_index);
        let backing = AckSummary { acks, deduplicated: false, read_lease: None };
        self.answer_from(context, id, group, body, at, backing);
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
