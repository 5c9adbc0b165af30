//! The promotion of learners and data nodes, within the limit of voters.

use super::{
    ChangeFacts, NodeReport, NodeState, Promotion, Topology,
    change::{refused, unknown_node},
};
use crate::{ErrorCode, NodeId, Problem, limits::VOTERS_MAX};

impl Topology {
    pub(super) fn promote_on_request(&mut self, node: NodeId, facts: &ChangeFacts) -> Result<(), Problem> {
        let not_ready = |reason: &str| {
            let next_step = "repeat this command later; `quorate node list` shows the progress";
            Problem::not_applied(ErrorCode::Unavailable, format!("node {node} {reason}"), next_step)
        };
        self.refuse_standby(node)?;
        let Some(record) = self.nodes.get(&node) else {
            return Err(if self.invitations.contains_key(&node) {
                not_ready("has not joined yet")
            } else {
                unknown_node(node)
            });
        };
        match record.state {
            NodeState::Active => return Ok(()),
            NodeState::Leaving => {
                return Err(refused(
                    format!("node {node} is leaving"),
                    format!("run `quorate node remove {node} --cancel` first"),
                ));
            }
            NodeState::Lost => {
                return Err(refused(format!("node {node} is leaving"), "add it again once it is removed"));
            }
            NodeState::Learner | NodeState::Data => {}
        }
        facts.refuse_unknown_disk(node, record.replica)?;
        if !self.has_place(record.promotion) {
            let next_step = format!("let it take a voter's place: quorate node replace N --with {node}");
            return Err(refused(
                format!("the cluster has {VOTERS_MAX} voters, which is the limit"),
                next_step,
            ));
        }
        if !facts.reports.get(&node).is_some_and(NodeReport::is_caught_up) {
            return Err(not_ready("has not caught up yet"));
        }
        self.promote(node);
        self.refuse_lost_quorum(false, facts)
    }

    /// Whether a promotion lets an active node leave.
    fn takes_place(&self, promotion: Promotion) -> bool {
        promotion.replaces.is_some_and(|replica| self.state_of(replica) == Some(NodeState::Active))
    }

    /// Whether a promotion keeps the limit of voters. In a cluster that was founded above that limit, a successor may
    /// restore the number of founders.
    pub fn has_place(&self, promotion: Promotion) -> bool {
        let restored = if promotion.replaces.is_some() { self.stages[0].replicas.len() } else { 0 };
        self.takes_place(promotion) || self.goal_voters().len() < VOTERS_MAX.max(restored)
    }

    /// Makes a node active, and lets the node leave whose place it takes. The caller checks [`Topology::has_place`].
    pub fn promote(&mut self, node: NodeId) {
        let Some(record) = self.nodes.get_mut(&node) else { return };
        record.state = NodeState::Active;
        let promotion = std::mem::take(&mut record.promotion);
        if let Some(replaced) = promotion.replaces.filter(|_| self.takes_place(promotion)) {
            self.nodes.entry(replaced.node).and_modify(|record| record.state = NodeState::Leaving);
        }
    }

    /// Whether a place among the voters is free, for which no learner and no successor waits.
    pub fn has_unclaimed_place(&self) -> bool {
        let learners = self.nodes.values().filter(|record| record.state == NodeState::Learner);
        let waiting = learners.filter(|record| record.promotion == Promotion::default());
        self.lasting_size() as usize + waiting.count() < VOTERS_MAX
    }

    /// Number of [hosts](Topology::hosts) once all invited nodes have joined.
    pub(super) fn expected_hosts(&self) -> usize {
        let learners = self.nodes.values().filter(|record| record.state == NodeState::Learner);
        let invited = self.invitations.values().map(|open| open.promotion);
        let joining = learners.map(|record| record.promotion).chain(invited);
        let adds = |next: &Promotion| {
            (next.is_data || !next.is_manual) && next.standby.is_none() && !self.takes_place(*next)
        };
        self.hosts().count() + joining.filter(adds).count()
    }
}
