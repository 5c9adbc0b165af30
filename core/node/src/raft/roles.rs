//! Changes of roles and leaders.

use types::{NodeId, Role};

use super::{RaftGroups, group::Group, slow_log::SETTLED_MS};
use crate::{
    api::NodeEvent,
    engine::{Effect, EngineContext},
};

impl Group {
    /// Whether the role, term or leader has changed since the last role event.
    pub(super) fn has_new_role(&self) -> bool {
        self.reported_role != Some(role_of(self))
    }
}

impl RaftGroups {
    /// Follows all groups' roles. Call it before requests are routed, so that the requests which a change releases find
    /// the new leader.
    pub fn follow_roles(&mut self, context: &mut EngineContext<'_>) {
        let changed = self.groups.active().filter(|group| group.has_new_role());
        for id in changed.map(Group::id).collect::<Vec<_>>() {
            self.with_group(id, |engine, group| engine.follow_role(context, group));
        }
    }

    /// Whether [`RaftGroups::follow_roles`] has a change to handle.
    pub fn has_new_role(&self) -> bool {
        self.groups.active().any(Group::has_new_role)
    }

    /// Handles a change of role or leader: emits an event, and routes the requests that left no trace again.
    fn follow_role(&mut self, context: &mut EngineContext<'_>, group: &mut Group) {
        let seen = role_of(group);
        let (role, term, leader) = seen;
        match (leader, group.no_leader_since_ms) {
            (None, None) => group.no_leader_since_ms = Some(context.now.mono_ms),
            (Some(_), Some(_)) => group.no_leader_since_ms = None,
            _ => {}
        }
        let leads_on = matches!(
            group.reported_role,
            Some((Role::Leader, reported_term, _)) if role == Role::Leader && reported_term == term
        );
        group.reported_role = Some(seen);
        if role == Role::Leader && !leads_on {
            // The leader's last entry either opens its term, or was proposed later.
            let opened = group.raft.first_index_of_term().unwrap_or(group.raft.last_index());
            group.lost.elected(context.now, term, opened);
            group.settled_at_ms = context.now.mono_ms + SETTLED_MS;
        }
        if !leads_on {
            for id in group.take_unstarted() {
                self.retry(context, id);
            }
            let ended = self.sending.drop_where(|at, _| at == group.id);
            for end in ended {
                group.raft.report_snapshot(end.to, end.ok);
            }
        }
        if let Some(leader) = leader {
            // Reads, and writes with an idempotency key, are safe to repeat. They need not wait for an old leader that
            // may be gone.
            context.effects.push(Effect::LeaderKnown { group: group.id, leader });
        }
        context.event(NodeEvent::Role { group: group.id, role, term, leader });
    }
}

/// A group's role, term and leader.
fn role_of(group: &Group) -> (Role, u64, Option<NodeId>) {
    (group.raft.role(), group.raft.term(), group.raft.leader())
}
