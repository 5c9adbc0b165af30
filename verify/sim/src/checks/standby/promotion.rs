//! The loss of the primary side, and the checks of the promotion's plan.

use std::collections::BTreeSet;

use node::recovery::Plan;
use scenario::swarm::Feature;
use types::{GroupId, NodeId, shard::split_successor};

use crate::{
    checks::invariants::CheckOutcome,
    world::{World, failure::Violation},
};

impl World {
    /// Recovers the cluster from its standby side, which sometimes lacks a disk too. During a switch, either side
    /// may survive.
    pub(crate) fn lose_region(&mut self) -> Result<(), Violation> {
        let (side, mut survivors) = (self.standby_nodes(), self.intact_members());
        if !self.may_destroy() {
            return Ok(());
        }
        let loses_demoted = self.oracle.membership.newest().is_switching() && self.operators.dice.chance(500);
        survivors.retain(|node| side.contains(node) != loses_demoted);
        if survivors.len() > 1 && self.operators.dice.chance(300) {
            survivors.remove(self.operators.dice.below(survivors.len() as u64) as usize);
        }
        // The stated time relies on a majority of each shard's standby replicas.
        let stated_ms = self.stated_ms().filter(|_| survivors == side);
        self.recover_from(survivors, stated_ms)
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

    /// Returns the latest time that the status of a running node states.
    fn stated_ms(&self) -> Option<u64> {
        let stated = self.hosts.iter().filter_map(|host| {
            host.troubles.look(true);
            let status = host.process.as_ref().map(|process| process.node.status(self.now(host.id)));
            host.troubles.look(false);
            status?.standby?.time_ms
        });
        stated.max()
    }

    /// Checks a plan against the stated times, and the lists of the lost disks against the lost writes.
    pub(crate) fn check_losses(&mut self, plan: &Plan, stated_ms: Option<u64>) -> Result<(), Violation> {
        if !self.standby.is_on {
            return Ok(());
        }
        self.counts.add("promotions", plan.is_promotion.into());
        self.counts.add("promotions_at_cuts", plan.raft_groups.values().any(|group| group.is_cut).into());
        self.counts.add("promotions_partial", plan.keyspaces.iter().any(|it| it.is_partial).into());
        let served = plan.keyspaces.iter().filter(|keyspace| split_successor(&keyspace.name).is_none());
        for keyspace in served.filter(|_| plan.is_promotion) {
            let is_own = |group: &GroupId| match keyspace.group {
                GroupId::META => *group == GroupId::META,
                first => *group != GroupId::META && group.create_revision() == first.create_revision(),
            };
            for (group, planned) in plan.raft_groups.iter().filter(|(group, _)| is_own(group)) {
                for time_ms in stated_ms.into_iter().chain(plan.kept_time_ms) {
                    self.check_time(time_ms, *group, self.kept_index(*group, planned)).unless_left_out()?;
                }
            }
        }
        self.check_old_disks(plan)
    }
}
