//! The first rule: each shard has the contract's number of replicas, on nodes that stay and run.

use std::collections::BTreeSet;

use types::{
    NodeId, Replica,
    topology::{MoveReason, NodeState, ReplicaState},
};

use super::{disks::DiskSize, layout::Layout};
use crate::api::placer::ObstacleKind;

impl Layout<'_> {
    pub(super) fn repair(&mut self) {
        let hosts = self.input.topology.hosts().count();
        // So many silent nodes suggest a fault of the network, and their data would overload the rest.
        let is_paused = 3 * (hosts - self.targets.len()) > hosts;
        let mut order: Vec<usize> = (0..self.shards.len()).collect();
        order.sort_by_cached_key(|at| {
            self.shards[*at].placement.voters().filter(|node| self.is_reachable(*node)).count()
        });
        for at in order {
            self.repair_shard(at, is_paused);
            // A new disk can join only after the lost disk is removed, so this waits for no target and no operator.
            let shard = &self.shards[at];
            let lost = shard.placement.in_state(ReplicaState::Voter).find(|voter| self.is_gone(*voter));
            if let Some(lost) = lost
                && shard.placement.voters().count() > 1
                && !shard.has_step()
                && !self.is_complete()
            {
                // The replica that a lost target was to replace must not be erased.
                let kept = shard.placement.in_state(ReplicaState::Leaving).find(|old| {
                    !self.is_gone(*old)
                        && shard.placement.earlier_voters().first().is_some_and(|set| set.contains(&old.node))
                });
                self.exchange(at, Some(lost.node), kept.map(|old| old.node), MoveReason::Lost);
            }
        }
    }

    /// The reason why a voter has to be replaced.
    pub(super) fn defect(&self, at: usize, voter: Replica) -> Option<MoveReason> {
        let (shard, facts) = (&self.shards[at], self.input.facts);
        if self.is_gone(voter) {
            Some(MoveReason::Lost)
        } else if self.input.topology.state_of(voter) == Some(NodeState::Leaving)
            || self.input.topology.is_standby(voter.node)
        {
            Some(MoveReason::Leaving)
        } else if facts.dead.contains(&voter.node) {
            Some(MoveReason::Silent)
        } else {
            let copies =
                shard.pending_targets().contains(&voter.node) && !facts.is_caught_up(shard.group, voter);
            (copies && !self.can_finish_copy(at, voter.node)).then_some(MoveReason::Full)
        }
    }

    fn repair_shard(&mut self, at: usize, is_paused: bool) {
        let (placement, pending) = (&self.shards[at].placement, self.shards[at].pending_targets().to_vec());
        let voters: Vec<Replica> = placement.in_state(ReplicaState::Voter).collect();
        // A single voter promotes its learners only in a pair.
        let needs_pair = voters.len() == 2 && placement.earlier_voters().iter().any(|set| set.len() == 1);
        let mut defects: Vec<(NodeId, MoveReason)> =
            voters.iter().filter_map(|voter| Some((voter.node, self.defect(at, *voter)?))).collect();
        defects.sort_by_key(|(node, reason)| (*reason != MoveReason::Lost, self.is_reachable(*node)));
        if voters.len() > self.wanted(at) {
            let surplus = self.surplus(at, &voters);
            self.begin(at, surplus, None, MoveReason::Resize);
            return;
        }
        if voters.len() < self.wanted(at)
            && (pending.is_empty() || needs_pair)
            && self.replace(at, None, MoveReason::Resize)
        {
            return;
        }
        for (node, reason) in defects {
            if reason == MoveReason::Full {
                self.note(at, ObstacleKind::FullTarget, Some(node));
            }
            if reason == MoveReason::Silent && is_paused {
                self.note(at, ObstacleKind::RepairPaused, None);
            } else if (pending.is_empty() || pending.contains(&node)) && self.replace(at, Some(node), reason)
            {
                return;
            }
        }
    }

    /// The voter that a shard with too many voters needs least.
    fn surplus(&self, at: usize, voters: &[Replica]) -> Option<NodeId> {
        let shard = &self.shards[at];
        let least_needed = voters.iter().max_by_key(|voter| {
            let (node, replicas) = (voter.node, &self.loads[&voter.node].replicas);
            let weakness = (
                !self.is_reachable(node),
                self.defect(at, **voter).is_some(),
                shard.pending_targets().contains(&node),
            );
            let load = (self.in_zone_of(at, node, None), replicas.of(shard.keyspace), replicas.total);
            (weakness, load, node != shard.placement.preferred_leader)
        });
        least_needed.map(|voter| voter.node)
    }

    /// Adds the best target, in the place of `from`. Returns whether there is a target.
    fn replace(&mut self, at: usize, from: Option<NodeId>, reason: MoveReason) -> bool {
        let mut targets = self.targets.clone();
        targets.retain(|node| self.shards[at].state_on(*node) != Some(ReplicaState::Voter));
        if targets.is_empty() {
            self.note(at, ObstacleKind::TooFewNodes, None);
            return false;
        }
        let heeds_zones = !types::has_bug!(types::Planted::RepairIgnoresZones.is_planted());
        if heeds_zones && self.can_avoid_majority(at, from) {
            targets.retain(|node| !self.gives_majority(at, from, *node));
        }
        if targets.is_empty() {
            self.note(at, ObstacleKind::TooFewZones, None);
            return false;
        }
        let shard = &self.shards[at];
        // A shard that lacks a copy takes any free node. Other shards wait for the best node, and save a second move.
        let is_urgent = reason != MoveReason::Leaving;
        let best =
            targets.iter().copied().filter(|node| self.has_room(at, *node, DiskSize::Whole)).min_by_key(
                |node| {
                    let (replicas, is_busy) = (&self.loads[node].replicas, self.is_busy(at, *node));
                    let crowd = if heeds_zones { self.in_zone_of(at, *node, from) } else { 0 };
                    let needs_copy = !shard.has_copy_on(*node);
                    let is_tight = !self.has_room(at, *node, DiskSize::Writable);
                    (
                        crowd,
                        needs_copy,
                        is_tight,
                        is_urgent && is_busy,
                        replicas.of(shard.keyspace),
                        is_busy,
                        replicas.total,
                    )
                },
            );
        if best.is_some() {
            self.begin(at, from, best, reason);
        } else {
            targets.into_iter().for_each(|node| self.note(at, ObstacleKind::FullTarget, Some(node)));
        }
        best.is_some()
    }

    /// Whether a move gives the target's zone a majority that it does not have.
    fn gives_majority(&self, at: usize, from: Option<NodeId>, to: NodeId) -> bool {
        let after = self.in_zone_of(at, to, from) + 1;
        after > self.wanted(at) / 2 && after > self.in_zone_of(at, to, None)
    }

    /// Whether the cluster has three zones, and a node whose replica would give no zone a majority. That node may be
    /// silent or full, and may be `from` itself.
    fn can_avoid_majority(&self, at: usize, from: Option<NodeId>) -> bool {
        let hosts = self.input.topology.hosts().map(|host| host.node);
        let zones: BTreeSet<u64> = hosts.clone().map(|node| self.loads[&node].zone).collect();
        let mut free = hosts.filter(|node| {
            Some(*node) == from || self.shards[at].state_on(*node) != Some(ReplicaState::Voter)
        });
        zones.len() >= 3 && free.any(|node| !self.gives_majority(at, from, node))
    }
}
