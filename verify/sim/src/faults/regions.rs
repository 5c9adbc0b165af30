//! A second region with standby nodes: its distance, the faults of its links, the switch, and the loss of a region.

use scenario::Fault;
use types::{NodeId, topology::TopologyChange};

use crate::world::{
    World,
    event::Recovery,
    plan::{MS, NetworkPlan, SECOND, STANDBY_NODES},
};

impl World {
    /// Moves the last machines into a distant region, and invites them as standby nodes.
    pub(crate) fn start_standby(&mut self) {
        if !self.plan.has_standby() {
            return;
        }
        let first = self.machines() - STANDBY_NODES;
        self.network.set_distance(NodeId(first), self.operators.dice.pick(&[2, 10, 40]) * MS);
        for node in (first..self.machines()).map(NodeId) {
            let add = self.standby_invitation(node);
            self.order(vec![add]);
        }
    }

    fn standby_invitation(&mut self, node: NodeId) -> TopologyChange {
        match self.invitation(node, false, true) {
            TopologyChange::AddData { node, addresses, invitation } => {
                TopologyChange::AddStandby { node, addresses, is_data: false, invitation }
            }
            other => unreachable!("{other:?} invites no data node"),
        }
    }

    /// Returns the nodes of the standby side.
    pub(crate) fn standby_nodes(&self) -> Vec<NodeId> {
        self.oracle.membership.newest().standby_side().map(|disk| disk.node).collect()
    }

    /// Injects a fault of a region. Returns whether the fault was possible.
    pub(super) fn harm_region(&mut self, kind: Fault) -> bool {
        let side = self.standby_nodes();
        match kind {
            Fault::SwitchSides => self.switch_sides(side),
            Fault::RegionLoss => {
                let has_cuts = self.standby.cuts_seen >= 2 || self.dice.chance(30);
                let recoveries = self.oracle.membership.recoveries();
                let may_repeat = (1..=self.plan.further_promotions()).contains(&recoveries);
                let may_happen =
                    has_cuts && !side.is_empty() && (!self.operators.has_lost_disks || may_repeat);
                let is_due = may_happen && (may_repeat || self.dice.chance(400)) && self.may_destroy();
                self.operators.doom = is_due.then_some(kind).or(self.operators.doom);
                is_due
            }
            // Links that are always faulty would allow no cut.
            _ if side.is_empty() || self.has_faulty_region() || !self.dice.chance(300) => false,
            Fault::RegionCut => self.block(|from, to| side.contains(&from) != side.contains(&to)),
            _ => {
                let worse = NetworkPlan {
                    latency_us: self.dice.between(0, 200) * MS,
                    bytes_per_s: 1_024 << self.dice.between(1, 6),
                    ..NetworkPlan::default()
                };
                let lasting_us = self.plan.lasting_us.unwrap_or(SECOND);
                for node in side {
                    let episode = self.network.worsen(Some(node), worse);
                    self.later(lasting_us, Recovery::Relent(episode));
                }
                true
            }
        }
    }

    fn has_faulty_region(&self) -> bool {
        self.injector.active(self.now_us).any(|kind| matches!(kind, Fault::SlowRegion | Fault::RegionCut))
    }

    fn switch_sides(&mut self, side: Vec<NodeId>) -> bool {
        let concerns_sides = |step: &TopologyChange| {
            matches!(step, TopologyChange::AddStandby { .. } | TopologyChange::Switch(_))
        };
        let awaits_failback = side.is_empty() && self.plan.further_promotions() > 0;
        if self.operators.open_steps().any(concerns_sides)
            || !self.may_destroy()
            || !(awaits_failback || self.dice.chance(500))
        {
            return false;
        }
        let missing = (STANDBY_NODES as usize).saturating_sub(side.len());
        let added = Vec::from_iter(self.spares().into_iter().take(missing));
        let Some(&target) = side.first().or(added.first()) else { return false };
        let mut steps = Vec::from_iter(added.into_iter().map(|node| self.standby_invitation(node)));
        // A failback can end without a switch, so that new standby nodes are promoted too.
        if steps.is_empty() || self.plan.further_promotions() == 0 || self.dice.chance(500) {
            steps.push(TopologyChange::Switch(target));
        }
        self.order(steps);
        true
    }
}
