//! The leader's steps towards its group's [goal](crate::steering::groups): at most one step on each tick.

use raft_group::{Progress, ReplicationState};
use types::{Members, Replica, Role, topology::NodeState};

use super::catch_up::{is_heard, lag_ms_max};
use crate::{
    engine::EngineContext,
    raft::replica::LocalReplica,
    steering::groups::{self, LeaderView},
};

impl LocalReplica {
    /// Takes the next step, if this node leads and the previous step is applied. While `keeps_lost` is set, a
    /// replica whose disk is lost stays a member.
    pub fn move_members(&mut self, context: &EngineContext<'_>, keeps_lost: bool) {
        if self.raft.role() != Role::Leader
            || self.is_at_goal(context)
            || self.raft.committed_in_term().is_none()
            || self.raft.has_pending_members()
            || self.raft.is_transferring()
        {
            return;
        }
        types::planted!(if context.has_bug(types::Planted::JointNeverLeft)
            && self.raft.members().is_joint()
            && self.raft.term_at(self.raft.members().index) != Some(self.raft.term())
        {
            return;
        });
        let progress = self.raft.status().progress;
        let view = LeaderView { keeps_lost, ..self.leader_view(context, &progress) };
        let Some(next) = groups::next_members(self.raft.members(), self.goal(context), &view) else {
            return self.hasten_comparison(context);
        };
        if !next.voters.contains(&self.own()) && self.transfer_before_demotion(context, &next) {
            return;
        }
        types::planted!(
            let next = if context.has_bug(types::Planted::JointSkipped) { groups::left(&next) } else { next }
        );
        // A rejected change is computed again on the next tick.
        if self.raft.propose_members(next).is_ok() {
            types::mark!("members_proposed");
        }
    }

    /// Whether the members need no change, as far as this node knows.
    pub(crate) fn is_at_goal(&self, context: &EngineContext<'_>) -> bool {
        let (members, goal) = (self.raft.members(), self.goal(context));
        !members.is_joint() && (goal.revision() == 0 || goal.is_reached_by(members))
    }

    fn leader_view(&self, context: &EngineContext<'_>, progress: &[Progress]) -> LeaderView {
        let members = self.raft.members();
        let active = self.goal(context).voters();
        let mut view = LeaderView {
            running: active.filter(|replica| is_heard(context, replica.node)).collect(),

            ..LeaderView::default()
        };
        for at in progress.iter().filter(|at| at.recent_active && is_heard(context, at.node)) {
            let Some(replica) = members.all().find(|replica| replica.node == at.node) else { continue };
            view.answering.push(replica);
            if at.is_learner && self.has_caught_up(context, at) && self.comparing.has_matched(replica) {
                view.ready.push(replica);
            }
        }
        view
    }

    /// Whether new entries reach a replica at once. In an idle group, a replica that has all entries stays in `probe`.
    fn is_replicating(&self, progress: &Progress) -> bool {
        progress.state == ReplicationState::Replicate || progress.matched == self.raft.last_index()
    }

    fn has_caught_up(&self, context: &EngineContext<'_>, progress: &Progress) -> bool {
        self.is_replicating(progress)
            && progress.matched >= self.raft.members().index
            && self.lag_ms(progress.matched, context.now) < lag_ms_max(context)
    }

    /// Requests a comparison while a promotion waits for one.
    fn hasten_comparison(&mut self, context: &EngineContext<'_>) {
        let waits = |learner: &Replica| {
            self.goal(context).state_of(*learner) == Some(NodeState::Active)
                && !self.comparing.has_matched(*learner)
        };
        if self.raft.members().learners.iter().any(waits) {
            self.comparing.request();
        }
    }

    /// Begins to transfer the leadership to a voter that stays. Returns whether it did. A leader tries that once before
    /// each of the two steps of its demotion, since writes wait during a transfer. After the second step it steps down.
    fn transfer_before_demotion(&mut self, context: &EngineContext<'_>, next: &Members) -> bool {
        let attempt = Some((self.raft.term(), self.raft.members().index));
        if self.membership.transfer_tried == attempt {
            return false;
        }
        let stays =
            |at: &Progress| next.voters.iter().any(|voter| voter.node == at.node) && self.is_replicating(at);
        let Some(to) = self.successor(context.now, context.config, context.peers, stays) else {
            return false;
        };
        types::mark!("departing_leader_transfers");
        self.membership.transfer_tried = attempt;
        self.raft.transfer_leader(to);
        true
    }
}
