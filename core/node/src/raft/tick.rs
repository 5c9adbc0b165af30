//! A tick of the node's groups, and the decision which of them need the next tick.

use std::collections::BTreeSet;

use storage::StoreError;
use types::{NodeId, Role};
use wire::leaders::LedGroup;

use super::{
    group::Group,
    groups::RaftGroups,
    replica::sleep::{Demand, Needs, TIMER_HORIZON_MS},
};
use crate::{api::Fatal, engine::EngineContext};

impl RaftGroups {
    /// Handles a tick. Unless `takes_part` is set, this node neither campaigns nor answers.
    pub fn tick(
        &mut self,
        context: &mut EngineContext<'_>,
        takes_part: bool,
        log_sync_us: Option<u64>,
    ) -> Result<(), Fatal> {
        self.forks.expire(context.now.mono_ms);
        self.tick_comparisons(context)?;
        self.find_damage(context)?;
        self.groups.tick_awake(|group| {
            group.forget_applied(context.store);
            if takes_part {
                let is_copying = self.catch_ups.is_under_way(group.id());
                group.replica.tick_preference(context, log_sync_us, is_copying);
                group.tick(context)?;
            }
            if group.replica.follow_led_term() {
                self.led.set(group.id(), group.raft.role() == Role::Leader);
            }
            group.needs_after_tick(context)
        })?;
        let postponed =
            self.groups.active().filter_map(|group| Some((group.programs.postponed_ms()?, group.id())));
        self.runtime.tick(context.config, postponed.min().map(|(_, id)| id));
        self.tick_snapshots(context);
        Ok(())
    }

    /// Wakes the groups with a member on a peer whose list or contact has changed, and the leaders whose turn is due.
    /// These turns are spread over the ticks.
    pub fn wake_due(&mut self, context: &EngineContext<'_>, changed: &BTreeSet<NodeId>) {
        if !changed.is_empty() {
            self.groups
                .wake_if(|group| group.raft.members().all().any(|member| changed.contains(&member.node)));
        }
        self.led.tick(context).for_each(|id| self.groups.wake(id));
    }

    /// This node's leader list, if a new one is due after this tick. A node that takes no part lists nothing.
    pub fn due_leader_list(
        &mut self,
        context: &EngineContext<'_>,
        takes_part: bool,
    ) -> Option<Vec<LedGroup>> {
        let is_due = self.led.take_due(context) || !takes_part || !context.peers.leader_lists().has_own();
        if !is_due {
            return None;
        }
        let led = self.led.groups().filter(|_| takes_part).filter_map(|id| self.groups.get(id));
        let item = |group: &Group| LedGroup {
            group: group.id(),
            term: group.raft.term(),
            commit_index: group.raft.commit_index(),
        };
        Some(led.map(item).collect())
    }
}

impl Group {
    /// Advances the timers of the replica and the parts, and requests a check of the history and the streams.
    pub(super) fn tick(&mut self, context: &EngineContext<'_>) -> Result<(), StoreError> {
        let demand = Demand {
            keeps_awake: !self.holds.is_idle() || self.freeze.is_closed(),
            needs_heartbeats: !self.reads.is_idle(),
        };
        self.replica.tick_consensus(context, demand);
        self.replica.follow_catch_up(context);
        self.replica.move_members(context, self.owes_lost_bound());
        self.pace.tick(context);
        self.holds.tick(context);
        self.retention.request_check();
        self.streams.request_check();
        self.programs.tick();
        self.counts.catch_up(context.store, self.replica.id())?;
        self.replica.tick_snapshot(context)
    }

    /// Ends a tick. A leader's turn checks the timers of leases, history and streams.
    fn needs_after_tick(&mut self, context: &EngineContext<'_>) -> Result<Needs, StoreError> {
        let rests = self.replica.may_rest(context)
            && !self.has_chores()
            && (self.raft.role() != Role::Leader
                || !self.owes_lost_bound() && !self.has_timer_soon(context)?);
        Ok(self.replica.end_tick(context.now, rests))
    }

    fn has_chores(&self) -> bool {
        let (_, audit) = self.frontier();
        !self.is_idle()
            || self.is_new()
            || audit.is_due
            || !audit.doubted.is_empty()
            || self.programs.has_waiters()
    }

    fn has_timer_soon(&self, context: &EngineContext<'_>) -> Result<bool, StoreError> {
        types::planted!(if context.has_bug(types::Planted::SleepsThroughDeadline) {
            return Ok(false);
        });
        let Some(clock_ms) = self.clock_ms(context).map(|now_ms| now_ms + TIMER_HORIZON_MS) else {
            return Ok(true);
        };
        let mut then = context.now;
        (then.mono_ms, then.wall_ms) =
            (then.mono_ms + TIMER_HORIZON_MS, then.wall_ms.saturating_add(TIMER_HORIZON_MS));
        let id = self.id();
        Ok(self.leases.any_ends_by(then.mono_ms)
            || self.programs.has_key_due_at(context, id, self.clock.of_deadlines(clock_ms))?
            || self.needs_stamp_by(context, clock_ms)?
            || stream::wants_tick(
                context.store,
                id,
                self.raft.term(),
                stream::by_shard_clock(then, Some(clock_ms)),
            )?)
    }
}
