//! How far this node's replicas have followed their leaders and their goals.
//!
//! An empty replica would answer a weak read with "not found". A replica therefore serves nothing from its own state
//! until it votes, or has caught up once since its start. A standby replica serves as soon as it is a member, since it
//! may have to start while its leader is out of reach.

use types::{NodeId, Role, topology::NodeState};
use wire::message::RaftKind;

use crate::{engine::EngineContext, raft::replica::LocalReplica};

/// Lag from which a replica has not caught up, in milliseconds. A longer election timeout takes its place.
const LAG_MS_MAX: u64 = 1_000;

/// The lag of one replica, as the replica itself measures it.
#[derive(Debug)]
pub(crate) struct CatchUp {
    may_serve: bool,
    /// The leader's commit index, as far as it is known.
    leader_commit: u64,
    /// A commit index that this replica has not applied yet, and the time of the message that reported it.
    awaited: Option<(u64, u64)>,
    /// Time of the last such message whose index this replica has applied.
    reached_ms: Option<u64>,
}

impl CatchUp {
    pub(super) fn new(is_voter: bool) -> CatchUp {
        CatchUp { may_serve: is_voter, leader_commit: 0, awaited: None, reached_ms: None }
    }

    /// Notes the commit index in an append or a heartbeat of the leader.
    pub fn heard(&mut self, kind: RaftKind, commit: u64, now_ms: u64) {
        // A heartbeat reports no index beyond the end of this replica's log.
        self.leader_commit = if kind == RaftKind::Append { commit } else { self.leader_commit.max(commit) };
        if self.awaited.is_none_or(|(index, _)| index > self.leader_commit) {
            self.awaited = Some((self.leader_commit, now_ms));
        }
    }
}

/// The lag from which a replica has not caught up, in milliseconds.
pub(crate) fn lag_ms_max(context: &EngineContext<'_>) -> u64 {
    LAG_MS_MAX.max(context.config.timing.election_min_ms())
}

/// Whether a node is this node, or has sent a message within an election timeout.
pub(super) fn is_heard(context: &EngineContext<'_>, node: NodeId) -> bool {
    let within_ms = context.config.timing.election_min_ms();
    node == context.config.node
        || (context.peers.seems_there(context.now, node)
            && context.peers.has_heard_within(context.now, node, within_ms))
}

impl LocalReplica {
    /// Whether this replica is still joining its group. It then serves no read, watch or fetch from its own state.
    pub(crate) fn is_new(&self) -> bool {
        !self.membership.catch_up.may_serve
    }

    /// Whether this replica makes its first copy, so that no majority needs it.
    pub fn is_copying(&self, context: &EngineContext<'_>) -> bool {
        let goal = self.goal(context);
        match goal.state_of(self.own()) {
            Some(NodeState::Learner) => true,
            Some(NodeState::Active | NodeState::Data) => goal.is_placed() && self.is_new(),
            _ => false,
        }
    }

    /// Whether the members on this disk have the final voters.
    pub(crate) fn is_settled(&self, context: &EngineContext<'_>) -> bool {
        // The goal may have returned to these voters, while a change away from them is already in the log.
        self.goal(context).has_voters_of(self.raft.members())
            && self.raft.are_members_durable()
            && !self.raft.has_pending_members()
    }

    /// Measures this replica's lag, and lets a new replica serve once it has caught up.
    pub fn follow_catch_up(&mut self, context: &EngineContext<'_>) {
        let (applied, catch_up) = (self.raft.applied_index(), &mut self.membership.catch_up);
        if let Some((_, at_ms)) = catch_up.awaited.take_if(|(index, _)| *index <= applied) {
            catch_up.reached_ms = Some(at_ms);
        }
        let stands_by = || self.raft.is_member() && self.goal(context).is_standby(context.config.node);
        if self.is_new() && (self.raft.is_voter() || self.is_current(context) || stands_by()) {
            self.membership.catch_up.may_serve = true;
        }
    }

    /// Whether this replica has applied its own addition, and everything that its leader had committed a moment ago.
    pub fn is_current(&self, context: &EngineContext<'_>) -> bool {
        let is_recent = |at_ms: u64| context.now.mono_ms < at_ms + lag_ms_max(context);
        let follows = self.raft.leader().is_some()
            && (self.is_asleep() || self.membership.catch_up.reached_ms.is_some_and(is_recent))
            && self.snapshot.is_idle();
        self.raft.is_member() && (follows || self.raft.role() == Role::Leader)
    }
}
