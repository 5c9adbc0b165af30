//! The consequences of a new role or leader for the requests and the copies of a group.

use types::Role;

use crate::{
    api::NodeEvent,
    engine::{Effect, EngineContext},
    raft::{group::Group, groups::RaftGroups},
};

impl RaftGroups {
    /// Follows all groups' roles. Call it before requests are routed, so that the requests which a change releases find
    /// the new leader.
    pub fn follow_roles(&mut self, context: &mut EngineContext<'_>) {
        let changed = self.groups.active().filter(|group| group.has_new_role());
        for id in changed.map(|group| group.id()).collect::<Vec<_>>() {
            self.with_group(id, |engine, group| engine.follow_role(context, group));
        }
    }

    /// Whether [`RaftGroups::follow_roles`] has a change to handle.
    pub fn has_new_role(&self) -> bool {
        self.groups.active().any(|group| group.has_new_role())
    }

    /// Handles a change of role or leader: emits an event, and routes the requests that left no trace again.
    fn follow_role(&mut self, context: &mut EngineContext<'_>, group: &mut Group) {
        let (role, term, leader) = (group.raft.role(), group.raft.term(), group.raft.leader());
        let leads_on = group.replica.record_role(context.now);
        if role == Role::Leader && !leads_on {
            // The leader's last entry either opens its term, or was proposed later.
            let opened = group.raft.first_index_of_term().unwrap_or(group.raft.last_index());
            group.lost.elected(context.now, term, opened);
            group.forwards.first_led_term.get_or_insert(term);
        }
        if !leads_on {
            for id in group.take_unstarted() {
                self.requests.retry(context, id);
            }
            self.end_catch_ups(group);
            let ended = self.sending.drop_where(|at, _| at == group.id());
            for end in ended {
                group.replica.raft.report_snapshot(end.to, end.ok);
            }
        }
        if let Some(leader) = leader {
            // Reads, and writes with an idempotency key, are safe to repeat. They need not wait for an old leader that
            // may be gone.
            context.effects.push(Effect::LeaderKnown { group: group.id(), leader });
        }
        context.event(NodeEvent::Role { group: group.id(), role, term, leader });
    }
}
