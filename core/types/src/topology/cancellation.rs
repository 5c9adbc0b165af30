//! The cancellation of a removal.
//!
//! No step is undone: the node returns like a promoted learner, in a further stage. That is safe with its old data,
//! because a leaving node stays a learner of its Raft groups and a peer of its leaderless groups, and settles the
//! deletions of Paxos keys. The last step of the removal compares the same row, so only one of the two takes effect.

use super::{
    ChangeFacts, NodeState, Promotion, Topology,
    change::{refused, unknown_node},
};
use crate::{
    ErrorCode, NodeId, Problem, Replica,
    limits::{DISKS_MAX, VOTERS_MAX},
};

impl Topology {
    pub(super) fn cancel_removal(&mut self, node: NodeId, facts: &ChangeFacts) -> Result<(), Problem> {
        let record = self.nodes.get(&node).ok_or_else(|| unknown_node(node))?;
        let replica = Replica { node, id: record.replica };
        let cannot_stay = |reason: &str| {
            let next_step =
                "let the removal end, then add the machine as a new node, with an empty data directory";
            Err(refused(format!("node {node} cannot stay: {reason}"), next_step))
        };
        if record.state == NodeState::Lost {
            return cannot_stay("its disk was declared lost");
        }
        if record.is_demoted() {
            let message = format!("a switch makes node {node} a standby node");
            return Err(refused(message, "let the switch end, then run `quorate standby switch` again"));
        }
        if let Some(successor) = self.successor_of(replica) {
            let message = format!("node {successor} is about to take the place of node {node}");
            return Err(refused(message, format!("run `quorate node remove {successor}` first")));
        }
        if record.state != NodeState::Leaving {
            return Ok(());
        }
        let state = if self.is_data(node) {
            NodeState::Data
        } else if !self.stages.iter().any(|stage| stage.replicas.contains(&replica))
            && !facts.keeps_placed_shards(node)
        {
            return cannot_stay("it had not finished joining");
        } else if !self.has_place(Promotion::default()) {
            return cannot_stay(&format!("the cluster has {VOTERS_MAX} other voters, which is the limit"));
        } else if self.stages.len() >= DISKS_MAX {
            // All other changes need a new disk for each pair of stages, which bounds the row.
            return cannot_stay(&format!("the voters have changed {DISKS_MAX} times"));
        } else {
            NodeState::Active
        };
        if !facts.reachable.contains(&node) {
            let message = format!("node {node} cannot be reached");
            return Err(Problem::not_applied(
                ErrorCode::Unavailable,
                message,
                "start it, and repeat this command",
            ));
        }
        self.nodes.entry(node).and_modify(|record| record.state = state);
        self.refuse_lost_quorum(false, facts)
    }

    /// The learner or invited node whose promotion lets a replica leave.
    fn successor_of(&self, replica: Replica) -> Option<NodeId> {
        let learners = self.nodes.iter().filter(|(_, record)| record.state.may_become_voter());
        let invited = self.invitations.iter().map(|(node, open)| (*node, open.promotion));
        let mut joining = learners.map(|(node, record)| (*node, record.promotion)).chain(invited);
        joining.find(|(_, promotion)| promotion.replaces == Some(replica)).map(|(node, _)| node)
    }
}
