//! A cluster that grows onto all machines, loses a node and a zone, and shrinks again.
//!
//! The placer must settle after each phase. The traffic of each node is counted at the smallest and the largest size.

use types::{
    NodeId,
    topology::{Departure, TopologyChange},
};

use crate::{
    checks::{healed::Stage, placement::staying_nodes},
    faults::topology::LOST,
    machine::network::Traffic,
    world::{World, failure::Violation, plan::SECOND},
};

/// Number of nodes that operators invite or remove at the same time.
const ORDERS_MAX: usize = 4;
/// Factor by which the cluster shrinks. The founders stay in any case.
const SHRINKAGE: u64 = 5;
/// Time for which a settled cluster's traffic is counted.
const COUNTED_US: u64 = 3 * SECOND;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Founding,
    CountingFounders,
    Growing,
    CountingGrown,
    /// The last node is silent.
    DeadNode,
    /// That node is removed as lost.
    LostNode,
    ZoneOutage,
    Shrinking,
}

/// The present phase, and the virtual time of its start in microseconds.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Growth {
    phase: Phase,
    since_us: u64,
}

impl World {
    /// Gives the next orders of the present phase, or begins the next phase.
    pub(super) fn continue_growth(&mut self) -> Result<(), Violation> {
        let Some(Growth { phase, since_us }) = self.operators.growth else { return Ok(()) };
        if self.operators.count() < ORDERS_MAX {
            let change = self.next_change(phase);
            self.order(change.into_iter().collect());
        }
        let took_us = self.now_us - since_us;
        let ended = match phase {
            Phase::CountingFounders | Phase::CountingGrown if took_us < COUNTED_US => return Ok(()),
            _ if self.has_outage() => Err("the replicas of the dead node are not replaced".to_owned()),
            Phase::DeadNode => Ok(()),
            _ => self.moves_have_ended().and_then(|()| self.placer_has_settled()),
        };
        match ended {
            Ok(()) => {
                self.note(format_args!("the phase {phase:?} has ended"));
                self.operators.growth =
                    self.phase_after(phase, took_us).map(|phase| Growth { phase, since_us: self.now_us });
            }
            Err(reason) if took_us > self.plan.progress_us => {
                self.stage = Stage::Done;
                return Err(Violation::liveness("placer_settles", format!("{phase:?}: {reason}")));
            }
            Err(_) => {}
        }
        Ok(())
    }

    fn next_change(&mut self, phase: Phase) -> Option<TopologyChange> {
        match phase {
            Phase::Growing => self.spares().first().map(|node| self.invitation(*node, false, false)),
            Phase::Shrinking => {
                let kept = self.plan.nodes.max(self.machines() / SHRINKAGE);
                let mut staying = staying_nodes(self.oracle.membership.newest()).into_iter();
                let node = staying.rfind(|node| node.0 >= kept && !self.operators.names(*node))?;
                Some(TopologyChange::Remove(node, Departure::default()))
            }
            _ => None,
        }
    }

    /// Begins the phase that follows, or heals the world after the last phase.
    fn phase_after(&mut self, ended: Phase, took_us: u64) -> Option<Phase> {
        let traffic: Vec<Traffic> =
            self.hosts.iter_mut().map(|host| std::mem::take(&mut host.traffic)).collect();
        let last = NodeId(self.machines() - 1);
        Some(match ended {
            Phase::Founding => Phase::CountingFounders,
            Phase::CountingFounders => {
                self.count_traffic(
                    &traffic,
                    took_us,
                    ["busiest_founder_messages_per_s", "busiest_founder_bytes_per_s"],
                );
                Phase::Growing
            }
            Phase::Growing => {
                self.counts.add("growth_s", took_us / SECOND);
                Phase::CountingGrown
            }
            Phase::CountingGrown => {
                self.count_traffic(
                    &traffic,
                    took_us,
                    ["busiest_grown_messages_per_s", "busiest_grown_bytes_per_s"],
                );
                self.begin_outage(vec![last]);
                Phase::DeadNode
            }
            Phase::DeadNode => {
                self.destroy_disk(last);
                self.order(vec![TopologyChange::Remove(last, LOST)]);
                Phase::LostNode
            }
            Phase::LostNode => {
                // The cluster can serve only while the other zones have a majority of the voters.
                let voters = self.unclaimed_members(true);
                let zones = voters.iter().map(|voter| self.zone_around(*voter));
                let zone = zones.min_by_key(|zone| zone.iter().filter(|node| voters.contains(node)).count());
                self.begin_outage(zone.expect("a cluster has voters"));
                Phase::ZoneOutage
            }
            Phase::ZoneOutage => Phase::Shrinking,
            Phase::Shrinking => {
                self.counts.add("shrinking_s", took_us / SECOND);
                self.plan.chaos_us = self.now_us - SECOND;
                self.heal();
                return None;
            }
        })
    }

    /// Writes each node's rates to the trace, and counts the highest rates under these names.
    fn count_traffic(&mut self, traffic: &[Traffic], took_us: u64, names: [&'static str; 2]) {
        let mut highest = [0; 2];
        for node in self.remaining_nodes() {
            let Traffic { messages, bytes } = traffic[node.0 as usize];
            let [messages, bytes] = [messages, bytes].map(|count| count * SECOND / took_us);
            self.note(format_args!(
                "node {node} sends and receives {messages} messages and {bytes} bytes a second"
            ));
            highest = [highest[0].max(messages), highest[1].max(bytes)];
        }
        for (name, rate) in names.into_iter().zip(highest) {
            self.counts.add(name, rate);
        }
    }
}
