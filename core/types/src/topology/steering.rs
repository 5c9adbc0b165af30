//! The steps of a change that need no operator. The leader of the meta group takes them when the nodes report that the
//! previous step is complete.

use std::{borrow::Cow, collections::BTreeMap};

use serde::{Deserialize, Serialize};

use super::{Holders, NodeState, Stage, Topology};
use crate::{NodeId, Replica, members::is_majority};

/// How far one node has followed the topology.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeReport {
    /// Revision of the topology that all other fields refer to. The node has this revision in its checkpoint.
    pub revision: u64,
    /// Number of the node's Raft groups.
    pub groups: u32,
    /// Groups in which the node is a member, and has caught up with the leader.
    pub groups_caught_up: u32,
    /// Groups whose voters are those of the goal, as the node's disk records.
    pub groups_settled: u32,
    /// Bytes of streams that the node still has to copy.
    pub missing_bytes: u64,
    /// Whether the node leads a group whose writes it slows down for a learner.
    pub is_pacing: bool,
    /// Whether the node's data of all groups without a log has reached a majority of their new holders.
    pub has_handed_over: bool,
    /// Whether a leaving node has no data left that only it has.
    pub is_drained: bool,
}

impl NodeReport {
    /// Whether the node has caught up in all groups.
    pub fn is_caught_up(&self) -> bool {
        self.groups > 0 && self.groups_caught_up == self.groups
    }

    /// Whether all groups on the node have the voters of the goal.
    pub fn is_settled(&self) -> bool {
        self.groups > 0 && self.groups_settled == self.groups
    }
}

impl Topology {
    /// The topology after the next automatic step; `None` if no step is due. `reports` are those of the nodes that can
    /// be reached, and `holders` those of all groups without a log.
    pub fn next_step<'a>(
        &self,
        reports: &BTreeMap<NodeId, NodeReport>,
        mut holders: impl Iterator<Item = &'a Holders>,
    ) -> Option<Topology> {
        let report = |node: NodeId| reports.get(&node).filter(|report| report.revision == self.revision);
        let has_handed_over = |node| report(node).is_some_and(|report| report.has_handed_over);
        let is_lost = |node| self.nodes.get(&node).is_none_or(|record| record.state == NodeState::Lost);
        let mut next = self.clone();
        let ready = self.learners_to_promote(|node| report(node).is_some_and(NodeReport::is_caught_up));
        if !ready.is_empty() {
            ready.into_iter().for_each(|node| next.promote(node));
        } else if self.is_moving {
            // A leaderless subset can lose its majority while the cluster keeps its own.
            let has_moved = |holders: &Holders| {
                holders.is_outgoing_quorum(has_handed_over)
                    || holders.outgoing.iter().all(|node| has_handed_over(*node) || is_lost(*node))
            };
            next.is_moving = !holders.all(has_moved);
        } else if self.last_stage() == self.goal_voters() {
            // The remaining voters must know that the joint change has ended, or they would need the departed voters.
            let voters = self.last_stage().iter().map(|replica| replica.node);
            if is_majority(voters, |node| report(node).is_some_and(NodeReport::is_settled)) {
                let is_drained =
                    |replica: &Replica| report(replica.node).is_some_and(|report| report.is_drained);
                next.lost.extend(self.in_state(NodeState::Lost));
                for replica in
                    self.in_state(NodeState::Leaving).filter(is_drained).chain(self.in_state(NodeState::Lost))
                {
                    next.nodes.remove(&replica.node);
                }
            }
        }
        // A stage does not begin in the step that ends a move, because each generation must be seen.
        if !self.is_moving {
            next.begin_stage();
        }
        (next != *self).then_some(next)
    }

    /// Begins a stage if the active nodes have changed, and no data moves.
    pub(super) fn begin_stage(&mut self) {
        let replicas = self.goal_voters();
        if !self.is_moving && self.last_stage() != replicas {
            self.stages.push(Stage { from_revision: None, replicas, is_recovery: false });
            self.is_moving = true;
        }
    }

    /// The learners that are promoted without an operator. A second node waits for a third node, because two voters
    /// survive no failure.
    fn learners_to_promote(&self, is_caught_up: impl Fn(NodeId) -> bool) -> Vec<NodeId> {
        let (mut after, mut ready, mut has_successor) = (Cow::Borrowed(self), Vec::new(), false);
        for Replica { node, .. } in self.in_state(NodeState::Learner) {
            let promotion = self.nodes[&node].promotion;
            // An earlier learner may have taken the last place, or that of the same node.
            if !promotion.is_manual && is_caught_up(node) && after.has_place(promotion) {
                after.to_mut().promote(node);
                ready.push(node);
                has_successor |= promotion.replaces.is_some();
            }
        }
        let voters = (self.goal_voters().len(), after.goal_voters().len());
        if voters == (1, 2) && !has_successor { Vec::new() } else { ready }
    }
}
