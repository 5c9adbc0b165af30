//! The requests of blocked clients. Their answers are only hints, so they need no confirmation of the leader, and
//! follow the end of the log instead of the applied rows.

use redis::Wait;

use super::{
    Programs,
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
    raft::{
        replica::LocalReplica,
        requests::{Requests, RoutedRequest, Stage, receipt_facts},
    },
};

/// Ticks before its deadline at which a wait is answered, so that it does not end with an error.
const EARLY_TICKS: u64 = 4;

impl Programs {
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
        if self.waiters.insert(ticket, waiter) {
            return Some(Stage::Queued);
        }
        context.refuse(id, problems::overloaded("blocked clients of the shard", WAITERS_MAX));
        None
    }

    pub(super) fn take_leave(
        &mut self,
        context: &mut EngineContext<'_>,
        replica: &LocalReplica,
        id: u64,
        ticket: Ticket,
    ) {
        self.waiters.remove(ticket);
        types::planted!(if context.has_bug(types::Planted::WakeNotPassedOn) {
            self.waiters.forget_changes();
        });
        Self::answer_waiter(context, replica, id, RedisAnswer::NotWoken);
    }

    fn answer_waiter(context: &mut EngineContext<'_>, replica: &LocalReplica, id: u64, answer: RedisAnswer) {
        let facts = receipt_facts(replica.local_acks(), replica.raft.role(), replica.raft.term());
        context.answer(id, ReplyBody::Redis(answer), facts);
    }

    /// Answers the waiters that can be served, and those whose request ends.
    pub fn wake_waiters(
        &mut self,
        context: &mut EngineContext<'_>,
        replica: &LocalReplica,
        requests: &mut Requests,
        clock_ms: u64,
    ) -> Result<(), Fatal> {
        if self.awaits_store(replica) {
            return Ok(());
        }
        types::planted!(let had_changes = self.waiters.has_changes());
        self.waiters.expire(context.now.mono_ms);
        types::planted!(if context.has_bug(types::Planted::WakeNotPassedOn) && !had_changes {
            self.waiters.forget_changes();
        });
        if self.waiters.has_changes() && self.reach_log_end(context, replica)? {
            let shard = ShardContext::new(context.directory, context.now, replica, clock_ms);
            let rows = self.pending.over(context.store);
            self.waiters.wake(&|wait, key| shard.supply(&rows, wait, key), context.now.mono_ms)?;
        }
        for (id, answer) in self.waiters.take_ended() {
            if requests.remove(id).is_some() {
                Self::answer_waiter(context, replica, id, answer);
            }
        }
        Ok(())
    }
}
