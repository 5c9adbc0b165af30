//! The requests of blocked clients. Their answers are only hints, so they need no confirmation of the leader, and
//! follow the end of the log instead of the applied rows.

use redis::Wait;

use super::{
    reads::ShardContext,
    waiters::{WAITERS_MAX, Waiter},
};
use crate::{
    api::{
        Fatal, ReplyBody,
        redis::{RedisAnswer, Ticket},
    },
    engine::EngineContext,
    problems,
    raft::{RaftGroups, RoutedRequest, early_acks::receipt_facts, group::Group, requests::Stage},
};

/// Ticks before its deadline at which a wait is answered, so that it does not end with an error.
const EARLY_TICKS: u64 = 4;

impl Group {
    /// Lets a request wait in the place of its ticket. Returns its stage, unless it is refused.
    pub(super) fn take_wait(
        &mut self,
        context: &mut EngineContext<'_>,
        id: u64,
        asked: &RoutedRequest,
        wait: &Wait,
        ticket: Ticket,
    ) -> Option<Stage> {
        let waiter = Waiter {
            wait: wait.clone(),
            node: asked.from_peer.map(|peer| peer.from),
            request: Some(id),
            until_ms: asked.deadline_ms.saturating_sub(EARLY_TICKS * context.config.timing.tick_ms),
        };
        if self.programs.waiters.insert(ticket, waiter) {
            return Some(Stage::Queued);
        }
        context.refuse(id, problems::overloaded("blocked clients of the shard", WAITERS_MAX));
        None
    }

    pub(super) fn take_leave(&mut self, context: &mut EngineContext<'_>, id: u64, ticket: Ticket) {
        self.programs.waiters.remove(ticket);
        types::planted!(if context.has_bug(types::Planted::WakeNotPassedOn) {
            self.programs.waiters.forget_changes();
        });
        self.answer_waiter(context, id, RedisAnswer::NotWoken);
    }

    fn answer_waiter(&self, context: &mut EngineContext<'_>, id: u64, answer: RedisAnswer) {
        let facts = receipt_facts(self.local_acks(), self.raft.role(), self.raft.term());
        context.answer(id, ReplyBody::Redis(answer), facts);
    }
}

impl RaftGroups {
    /// Answers the waiters that can be served, and those whose request ends.
    pub(super) fn wake_waiters(
        &mut self,
        context: &mut EngineContext<'_>,
        group: &mut Group,
        clock_ms: u64,
    ) -> Result<(), Fatal> {
        types::planted!(let had_changes = group.programs.waiters.has_changes());
        group.programs.waiters.expire(context.now.mono_ms);
        types::planted!(if context.has_bug(types::Planted::WakeNotPassedOn) && !had_changes {
            group.programs.waiters.forget_changes();
        });
        if group.programs.waiters.has_changes() && group.reach_log_end(context)? {
            let shard = ShardContext::new(context.directory, context.now, group, clock_ms);
            let rows = group.programs.pending.over(context.store);
            group.programs.waiters.wake(&|wait, key| shard.supply(&rows, wait, key), context.now.mono_ms)?;
        }
        for (id, answer) in group.programs.waiters.take_ended() {
            if self.requests.remove(id).is_some() {
                group.answer_waiter(context, id, answer);
            }
        }
        Ok(())
    }
}
