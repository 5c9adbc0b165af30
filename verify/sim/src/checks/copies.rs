//! `move_copies_once`: in a world whose only faults are moves, a leader sends a new replica at most one snapshot.

use scenario::Fault;
use types::{GroupId, NodeId};

use crate::world::{World, failure::Violation};

impl World {
    /// Checks a snapshot that a leader begins to send.
    pub(crate) fn check_copy(&mut self, from: NodeId, group: GroupId, to: NodeId) -> Result<(), Violation> {
        let is_calm = self.in_chaos()
            && self.plan.faults == [Fault::MoveShard]
            && self.shop.outage.borrow().is_none()
            && self.plan.network.loss_per_mille + self.plan.network.corrupt_per_mille == 0;
        let Some(process) = self.hosts[from.0 as usize].process.as_ref().filter(|_| is_calm) else {
            return Ok(());
        };
        let Some((raft, placement)) = process.node.raft(group).zip(process.node.placement(group)) else {
            return Ok(());
        };
        let is_target = placement.moving.as_ref().is_some_and(|moving| moving.targets.contains(&to));
        let Some(learner) = raft.members().learners.iter().find(|learner| is_target && learner.node == to)
        else {
            return Ok(());
        };
        if self.oracle.copies.insert((group, learner.id, raft.term())) {
            return Ok(());
        }
        let message =
            format!("group {group}: node {from} sends node {to} a second snapshot in term {}", raft.term());
        Err(Violation::liveness("move_copies_once", message))
    }
}
