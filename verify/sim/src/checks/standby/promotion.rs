//! The loss of the primary side, and the checks of the promotion's plan.

use std::collections::BTreeSet;

use node::recovery::Plan;
use scenario::swarm::Feature;
use types::{GroupId, NodeId};

use super::statements::StatedCopy;
use crate::world::{World, failure::Violation};

/// Lag in the meta group with which a standby node lacks a whole cut: the rows of that cut and of its statement.
const STRAGGLER_LAG_ENTRIES: u64 = 2;

impl World {
    /// Recovers the cluster from its standby side, which sometimes lacks a disk too, or has only a lagging disk. During
    /// a switch, either side may survive.
    pub(crate) fn lose_region(&mut self) -> Result<(), Violation> {
        let (side, mut survivors) = (self.standby_nodes(), self.intact_members());
        if !self.may_destroy() {
            return Ok(());
        }
        let loses_demoted = self.oracle.membership.newest().is_switching() && self.operators.dice.chance(500);
        survivors.retain(|node| side.contains(node) != loses_demoted);
        let stored = |node: &NodeId| self.hosts[node.0 as usize].durable.last_index(GroupId::META);
        let newest = survivors.iter().map(stored).max().unwrap_or(0);
        let straggler = survivors.iter().copied().find(|node| stored(node) + STRAGGLER_LAG_ENTRIES <= newest);
        if let Some(node) = straggler.filter(|_| self.operators.dice.chance(500)) {
            survivors = vec![node];
        } else if survivors.len() > 1 && self.operators.dice.chance(300) {
            survivors.remove(self.operators.dice.below(survivors.len() as u64) as usize);
        }
        self.recover_from(survivors)
    }

    /// Records a recovery from one side during a switch. The recovery ends the switch, so no later look sees both.
    pub(crate) fn observe_loss_in_switch(&self, survivors: &[NodeId]) {
        let side = self.standby_nodes();
        let sides = BTreeSet::from_iter(survivors.iter().map(|node| side.contains(node)));
        let is_switching = self.oracle.membership.newest().is_switching();
        if self.plan.has(Feature::Promotion) && is_switching && sides.len() == 1 {
            drop(self.shop.overlaps.enter(Feature::Promotion, None));
        }
    }

    /// Checks a plan against the statuses, and the lists of the lost disks against the lost writes.
    pub(crate) fn check_losses(&mut self, plan: &Plan, stated: &[StatedCopy]) -> Result<(), Violation> {
        if !self.standby.is_on {
            return Ok(());
        }
        self.counts.add("promotions", plan.is_promotion.into());
        self.counts.add("promotions_at_cuts", plan.raft_groups.values().any(|group| group.is_cut).into());
        self.counts.add("promotions_partial", plan.keyspaces.iter().any(|it| it.is_partial).into());
        self.counts.add("promotions_repeated", (plan.is_promotion && self.operators.has_lost_disks).into());
        self.check_statements(plan, stated)?;
        self.standby.cuts_seen = 0;
        self.check_old_disks(plan)
    }
}
