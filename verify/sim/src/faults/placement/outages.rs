//! Nodes and zones that stay down for longer than the placer waits.
//!
//! A single dead node outlasts the end of the faults, so only a repair lets the world continue.

use scenario::Fault;
use types::{GroupId, NodeId};

use crate::{
    checks::placement::staying_nodes,
    world::{
        World,
        event::Recovery,
        failure::Violation,
        plan::{MS, SECOND},
    },
};

/// The outage of a world. There is one at a time.
#[derive(Debug, Default)]
pub(crate) struct Outages {
    /// The nodes that must not start.
    nodes: Vec<NodeId>,
    /// Virtual time at which the last outage has ended, or before which the present outage cannot end.
    pub ended_us: u64,
    /// The fault that hits the next node that starts an added replica.
    pub(super) at_target: Option<Fault>,
}

impl World {
    /// Returns the nodes in a node's zone.
    pub(super) fn zone_around(&self, node: NodeId) -> Vec<NodeId> {
        self.remaining_nodes()
            .into_iter()
            .filter(|other| self.plan.zone_of(*other) == self.plan.zone_of(node))
            .collect()
    }

    /// Cuts the power of these nodes, and keeps them down. Returns whether that was possible.
    pub(super) fn begin_outage(&mut self, nodes: Vec<NodeId>) -> bool {
        let may_begin = !self.has_outage() && !self.oracle.placements.shards.is_empty();
        let Some(placement) = self.plan.placement.filter(|_| may_begin) else { return false };
        self.note(format_args!("the nodes {nodes:?} stay down"));
        for node in &nodes {
            self.later(20 * MS, Recovery::LosePower(*node));
        }
        self.operators.outages.nodes = nodes;
        self.operators.outages.ended_us = self.now_us + (placement.repair_after_s + 2) * SECOND;
        true
    }

    pub(crate) fn has_outage(&self) -> bool {
        !self.operators.outages.nodes.is_empty()
    }

    /// Whether a node must stay down.
    pub(crate) fn is_in_outage(&self, node: NodeId) -> bool {
        self.operators.outages.nodes.contains(&node)
    }

    /// Returns a shard in which the only dead node votes, although the placer is able to replace it.
    fn unrepaired(&self) -> Option<GroupId> {
        let [dead] = self.operators.outages.nodes[..] else { return None };
        let topology = self.oracle.membership.newest();
        let staying = staying_nodes(topology);
        // Other changes of the nodes may wait for the dead node, or take its shards' quorums.
        let is_alone = self.operators.count() == 0
            && staying.len() + self.standby_nodes().len() == topology.nodes.len()
            && !topology.is_switching()
            && self.may_destroy();
        if !is_alone || self.hosts[dead.0 as usize].process.is_some() {
            return None;
        }
        self.oracle.placements.shards.iter().find_map(|(group, shard)| {
            let is_due = match shard.voters().any(|node| node == dead) {
                // A recovery can leave a shard one voter. Nothing can copy that shard until its node returns.
                true if shard.voters().count() == 1 => false,
                true => staying.iter().any(|to| self.keeps_spread(shard, dead, *to)),
                false => self.oracle.membership.last(*group)?.is_voter(dead),
            };
            is_due.then_some(*group)
        })
    }

    pub(super) fn end_outage_if_due(&mut self) {
        if self.has_outage() && self.now_us >= self.operators.outages.ended_us {
            self.operators.outages.ended_us = self.now_us;
            if self.unrepaired().is_none() {
                self.counts.add("outages_ended", 1);
                self.operators.outages.nodes.clear();
            }
        }
    }

    /// Whether an outage continues after the faults.
    pub(crate) fn awaits_repair(&mut self, by_us: u64) -> Result<bool, Violation> {
        if self.now_us > by_us
            && let Some(group) = self.unrepaired()
        {
            let dead = std::mem::take(&mut self.operators.outages.nodes);
            return Err(Violation::liveness(
                "placer_settles",
                format!("group {group} keeps its voter on {dead:?}"),
            ));
        }
        Ok(self.has_outage())
    }
}
