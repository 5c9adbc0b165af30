//! The node's part in the [placer](crate::placer): it times the silence of its peers. As the meta group's leader, it
//! writes the placer's steps.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Mutex, PoisonError},
};

use types::{GroupId, NodeId, Now, Role};

use super::Node;
use crate::{
    api::placer::PlacerStatus,
    catalog::placements,
    placer::{self, PlacerFacts, PlacerInput},
};

/// Interval between plans while replicas move, in milliseconds. Each write makes the affected nodes take a checkpoint.
const PLAN_EVERY_MS: u64 = 200;
/// Interval between plans while nothing changes, or while a write has not taken effect, in milliseconds.
const IDLE_PLAN_EVERY_MS: u64 = 1_000;
/// Longest time for which a node's status repeats the placer's status, in milliseconds.
const STATUS_AGE_MS_MAX: u64 = 1_000;

/// The times of the placer's work.
#[derive(Debug, Default)]
pub(super) struct PlacerTimes {
    next_tick_ms: u64,
    /// Start of each unreachable node's silence.
    silent_since_ms: BTreeMap<NodeId, u64>,
    /// The revisions of the topology and the placements that need no further plan, and the time until then.
    planned: Option<((u64, u64), u64)>,
    recent: Mutex<Option<RecentStatus>>,
}

#[derive(Debug)]
struct RecentStatus {
    /// The revisions of the topology and the placements, and the reachable nodes.
    basis: (u64, u64, BTreeSet<NodeId>),
    until_ms: u64,
    status: PlacerStatus,
}

impl Node {
    /// The placement of all balanced keyspaces, as this node knows it: perhaps not the newest.
    pub fn placer_status(&self, now: Now) -> PlacerStatus {
        placer::status(&self.placer_input(&self.placer_facts(now)))
    }

    /// Like [`Node::placer_status`], but it reuses a recent result. A result costs a plan, and each probe asks for it.
    pub(super) fn recent_placer_status(&self, now: Now) -> PlacerStatus {
        let basis = (self.directory.topology().revision, self.directory.placed.revision, self.reachable(now));
        let mut recent = self.placer.recent.lock().unwrap_or_else(PoisonError::into_inner);
        recent.take_if(|recent| recent.basis != basis || now.mono_ms >= recent.until_ms);
        let until_ms = now.mono_ms + STATUS_AGE_MS_MAX;
        let compute = || RecentStatus { basis, until_ms, status: self.placer_status(now) };
        recent.get_or_insert_with(compute).status.clone()
    }

    /// The obstacle for each departing node that the placer cannot empty.
    pub(super) fn departure_obstacles(&self, now: Now) -> BTreeMap<NodeId, String> {
        let loads = self.recent_placer_status(now).nodes.into_iter();
        loads.filter_map(|load| Some((load.node, load.obstacle?))).collect()
    }

    /// This node's knowledge of the nodes, with the leaders.
    pub(super) fn placer_facts(&self, now: Now) -> PlacerFacts {
        let leaders =
            self.directory.placements().filter_map(|(group, _)| Some((group, self.leader_of(group)?.0)));
        PlacerFacts { leaders: leaders.collect(), ..self.planning_facts(now) }
    }

    fn planning_facts(&self, now: Now) -> PlacerFacts {
        let (reachable, after_ms) = (self.reachable(now), self.config.repair_after_s.saturating_mul(1_000));
        let silent = self.placer.silent_since_ms.iter().filter(|(node, _)| !reachable.contains(node));
        let dead = silent.filter(|(_, since_ms)| now.mono_ms.saturating_sub(**since_ms) >= after_ms);
        let storage =
            reachable.iter().filter_map(|node| Some((*node, self.steering.reports.storage(*node)?.clone())));
        PlacerFacts {
            dead: dead.map(|(node, _)| *node).collect(),
            storage: storage.collect(),
            leaders: BTreeMap::new(),
            exhausted: self.exhausted_among(&reachable),
            reachable,
        }
    }

    fn placer_input<'a>(&'a self, facts: &'a PlacerFacts) -> PlacerInput<'a> {
        let keyspaces =
            self.directory.iter().map(|(name, keyspace)| (name, keyspace.group, keyspace.contract));
        PlacerInput::new(self.directory.topology(), keyspaces, &self.directory.placed, facts)
    }

    /// Writes the placer's next steps if this node leads the meta group.
    pub(super) fn tick_placer(&mut self, now: Now) {
        if now.mono_ms < self.placer.next_tick_ms || self.directory.placed.shards.is_empty() {
            return;
        }
        self.time_silences(now);
        self.placer.next_tick_ms = now.mono_ms + PLAN_EVERY_MS;
        let (topology, placed) = (self.directory.topology(), &self.directory.placed);
        let revisions = (topology.revision, placed.revision);
        let rests =
            self.placer.planned.is_some_and(|(on, until_ms)| on == revisions && now.mono_ms < until_ms);
        if rests || self.engines.raft.meta().raft().role() != Role::Leader {
            return;
        }
        let facts = self.planning_facts(now);
        let steps = placer::plan(&self.placer_input(&facts));
        let may_rest = if steps.is_empty() {
            placed.shards.values().all(|shard| shard.moving.is_none())
        } else {
            self.engines.raft.propose_own(GroupId::META, &placements::write(topology, placed, &steps))
        };
        self.placer.planned = may_rest.then_some((revisions, now.mono_ms + IDLE_PLAN_EVERY_MS));
    }

    /// Time in which this node was paused, or had no leader of the meta group, is nobody's silence.
    fn time_silences(&mut self, now: Now) {
        let has_leader = self.engines.raft.meta().raft().leader().is_some();
        let late_ms = now.mono_ms - self.placer.next_tick_ms;
        let unobserved_ms =
            if has_leader { late_ms.saturating_sub(PLAN_EVERY_MS) } else { late_ms + PLAN_EVERY_MS };
        let (reachable, before) = (self.reachable(now), std::mem::take(&mut self.placer.silent_since_ms));
        let silent = self.directory.topology().node_ids().filter(|node| !reachable.contains(node));
        let since_ms =
            |node: NodeId| before.get(&node).map_or(now.mono_ms, |since_ms| since_ms + unobserved_ms);
        self.placer.silent_since_ms = silent.map(|node| (node, since_ms(node))).collect();
    }
}
