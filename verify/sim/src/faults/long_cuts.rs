//! Faults in worlds with a keyspace that degrades: cuts that outlast its wait, and leaders that fail as they reconcile.

use scenario::Fault;
use types::NodeId;

use super::{
    kinds::{Family, family},
    network::Links,
};
use crate::{
    clients::degrade::{DEGRADE_AFTER_MS, NAME},
    world::{
        World,
        event::{Event, Recovery},
        plan::{MS, SECOND},
    },
};

/// Time before the first cut, in which clients create the keyspace and reserve amounts.
const FIRST_CUT_US: u64 = 2 * SECOND;
/// Shortest cut: a replica notices that it has lost its leader, waits, and accepts a few writes.
const CUT_US_MIN: u64 = SECOND + DEGRADE_AFTER_MS * MS;

impl World {
    /// Whether a fault may hit a node. Most crashes wait for a degraded node, since each start repeats the wait.
    pub(super) fn may_hit(&mut self, kind: Fault, node: NodeId) -> bool {
        if self.plan.degraders == 0 || !matches!(family(kind), Some(Family::Process | Family::Memory)) {
            return true;
        }
        let own = self.hosts[node.0 as usize].process.as_ref().map(|process| &process.node);
        own.and_then(|own| own.degraded(own.known_keyspace_group(NAME)?)).is_some() || self.dice.chance(80)
    }

    /// Whether a cut may begin. Most long cuts wait for the end of the last, or no side would ever have a majority.
    pub(super) fn may_cut(&mut self) -> bool {
        self.plan.degraders == 0
            || self.now_us >= FIRST_CUT_US
                && (self.now_us >= self.injector.next_cut_us || self.dice.chance(40))
    }

    /// Schedules the end of a cut, about `mean_us` after replicas degrade. Sometimes one node returns before the
    /// others.
    pub(super) fn end_long_cut(&mut self, mean_us: u64, links: Links) {
        let Some(&(first, _)) = links.get(self.dice.below(links.len() as u64) as usize) else { return };
        let is_gradual = self.dice.chance(300);
        let (early, late) =
            links.iter().partition(|(from, to)| !is_gradual || *from == first || *to == first);
        // The last reconciliation also meets faults.
        let last_us = (self.plan.healed_us() - SECOND).max(self.now_us + CUT_US_MIN);
        let early_us = last_us.min(self.now_us + CUT_US_MIN + self.dice.delay_us(mean_us));
        let late_us = early_us + self.dice.delay_us(400 * MS);
        self.queue.push(early_us, Event::Recover(Recovery::Unblock(early)));
        self.queue.push(late_us, Event::Recover(Recovery::Unblock(late)));
        self.injector.passes_at(late_us);
        self.injector.next_cut_us = self.injector.next_cut_us.max(late_us);
    }

    /// A leader proposes provisional writes. In worlds with power cuts, it may lose power before they are applied.
    pub(crate) fn on_reconciling(&mut self, leader: NodeId) {
        if self.in_chaos() && self.plan.faults.contains(&Fault::PowerLoss) && self.dice.chance(500) {
            self.counts.add("reconciliations_interrupted", 1);
            self.later(self.plan.network.latency_us, Recovery::LosePower(leader));
        }
    }
}
