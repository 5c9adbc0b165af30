//! Changes of roles and leaders.

use types::{NodeId, Now, Role};

use super::{LocalReplica, slow_log::SETTLED_MS};

/// A group's leadership, as this node last followed it.
#[derive(Debug, Default)]
pub(crate) struct LeaderState {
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

impl LocalReplica {
    /// Time for which this node has known no leader; `None` if it knows one.
    pub(crate) fn no_leader_ms(&self, now: Now) -> Option<u64> {
        self.leadership.no_leader_since_ms.map(|since_ms| now.mono_ms.saturating_sub(since_ms))
    }

    /// Whether the role, term or leader has changed since the last role event.
    pub fn has_new_role(&self) -> bool {
        self.leadership.reported_role != Some(self.role_and_leader())
    }

    /// Whether this replica leads in a term.
    pub(crate) fn leads_in(&self, term: u64) -> bool {
        self.raft.role() == Role::Leader && self.raft.term() == term
    }

    /// Records the present role for a role event. Returns whether this node continues to lead in the same term.
    pub fn record_role(&mut self, now: Now) -> bool {
        let seen @ (role, term, leader) = self.role_and_leader();
        let leadership = &mut self.leadership;
        let since_ms = leadership.no_leader_since_ms.unwrap_or(now.mono_ms);
        leadership.no_leader_since_ms = leader.is_none().then_some(since_ms);
        let leads_on = matches!(
            leadership.reported_role.replace(seen),
            Some((Role::Leader, reported_term, _)) if role == Role::Leader && reported_term == term
        );
        if role == Role::Leader && !leads_on {
            leadership.unsettle(now);
        }
        leads_on
    }

    fn role_and_leader(&self) -> (Role, u64, Option<NodeId>) {
        (self.raft.role(), self.raft.term(), self.raft.leader())
    }
}
