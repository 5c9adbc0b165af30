//! Changes of roles and leaders.

use types::{NodeId, Now, Role};

use super::{RaftGroups, group::Group, slow_log::SETTLED_MS};
use crate::{
    api::NodeEvent,
    engine::{Effect, EngineContext},
};

/// A group's leadership, as this node last followed it.
#[derive(Debug, Default)]
pub(super) struct LeaderState {
    /// Role, term and leader in the last role event.
    reported_role: Option<(Role, u64, Option<NodeId>)>,
    /// Time since which this node has known no leader.
    no_leader_since_ms: Option<u64>,
    /// Time from which this node, as leader, may transfer leadership because its log is slow.
    settled_at_ms: u64,
}

impl LeaderState {
    pub fn new(now_ms: u64) -> LeaderState {
        LeaderState { no_leader_since_ms: Some(now_ms), ..LeaderState::default() }
    }

    pub fn has_leader(&self) -> bool {
        self.no_leader_since_ms.is_none()
    }

    /// Whether a slow log may cause a transfer.
    pub fn is_settled(&self, now: Now) -> bool {
        now.mono_ms >= self.settled_at_ms
    }

    /// Rules out such a transfer for [`SETTLED_MS`].
    pub fn unsettle(&mut self, now: Now) {
        self.settled_at_ms = now.mono_ms + SETTLED_MS;
    }
}

impl Group {
    /// Time for which this node has known no leader; `None` if it knows one.
    pub(crate) fn no_leader_ms(&self, now: Now) -> Option<u64> {
        self.leadership.no_leader_since_ms.map(|since_ms| now.mono_ms.saturating_sub(since_ms))
    }

    /// Whether the role, term or leader has changed since the last role event.
    pub(super) fn has_new_role(&self) -> bool {
        self.leadership.reported_role != Some(role_of(self))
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
        let since_ms = group.leadership.no_leader_since_ms.unwrap_or(context.now.mono_ms);
        group.leadership.no_leader_since_ms = leader.is_none().then_some(since_ms);
        let leads_on = matches!(
            group.leadership.reported_role,
            Some((Role::Leader, reported_term, _)) if role == Role::Leader && reported_term == term
        );
        group.leadership.reported_role = Some(seen);
        if role == Role::Leader && !leads_on {
            // The leader's last entry either opens its term, or was proposed later.
            let opened = group.raft.first_index_of_term().unwrap_or(group.raft.last_index());
            group.lost.elected(context.now, term, opened);
            group.forwards.first_led_term.get_or_insert(term);
            group.leadership.unsettle(context.now);
        }
        if !leads_on {
            for id in group.take_unstarted() {
                self.retry(context, id);
            }
            self.catch_ups.end(group);
            let ended = self.sending.drop_where(|at, _| at == group.id());
            for end in ended {
                group.raft.report_snapshot(end.to, end.ok);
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

/// A group's role, term and leader.
fn role_of(group: &Group) -> (Role, u64, Option<NodeId>) {
    (group.raft.role(), group.raft.term(), group.raft.leader())
}
