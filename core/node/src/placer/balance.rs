//! The rules after the repair: no disk fills up while others have room, each shard spans the most zones, and the nodes
//! have even numbers of replicas.
//!
//! Each move lowers the number of replicas on filling disks, or a sum of squares: of a shard's replicas by zone, of a
//! keyspace's replicas by node, or of the nodes' totals. It raises none of the earlier numbers, so the moves end.

use std::cmp::Reverse;

use types::{
    NodeId,
    topology::{MoveReason, ReplicaState},
};

use super::{
    disks::DiskSize,
    layout::{Layout, Scope},
};
use crate::api::placer::ObstacleKind;

/// A move that improves the balance.
#[derive(Clone, Copy, Debug)]
struct Candidate {
    at: usize,
    from: NodeId,
    to: NodeId,
}

impl Layout<'_> {
    /// Whether a shard has all its replicas on running nodes, and no operator has pinned it.
    fn is_movable(&self, at: usize) -> bool {
        let placement = &self.shards[at].placement;
        let is_sound =
            |voter: types::Replica| self.is_reachable(voter.node) && self.defect(at, voter).is_none();
        !placement.is_pinned
            && placement.voters().count() == self.wanted(at)
            && placement.in_state(ReplicaState::Voter).all(is_sound)
    }

    fn is_ready(&self, Candidate { at, to, .. }: Candidate) -> bool {
        !self.shards[at].has_step()
            && !self.shards[at].placement.is_changing_voters()
            && !self.is_busy(at, to)
            // A node that has not reported its disk yet may be full.
            && (self.input.facts.storage.contains_key(&to) || self.shards[at].state_on(to).is_some())
    }

    fn take(&mut self, candidate: Candidate, reason: MoveReason) -> bool {
        let Candidate { at, from, to } = candidate;
        self.admits(at, self.is_ready(candidate)) && self.begin(at, Some(from), Some(to), reason)
    }

    /// Whether a node has room for a shard that it should get. Otherwise that is an obstacle.
    fn finds_room(&mut self, at: usize, node: NodeId) -> bool {
        let has_room = self.has_room(at, node, DiskSize::Writable);
        if !has_room {
            self.note(at, ObstacleKind::FullTarget, Some(node));
        }
        has_room
    }

    /// Moves replicas off the filling disks. The nodes take turns, so that they share the room of the targets.
    pub(super) fn relieve_disks(&mut self) {
        types::planted!(if types::Planted::FillingDiskKept.is_planted() {
            return;
        });
        let mut sources = self.targets.clone();
        sources.sort_by_key(|node| Reverse(self.loads[node].replicas.total));
        while !sources.is_empty() {
            sources.retain(|from| {
                self.is_filling(*from)
                    && self.best_relief(*from).is_some_and(|best| self.take(best, MoveReason::Full))
            });
        }
    }

    /// The move of a node's largest replica that fits elsewhere, and keeps its shard's spread over the zones.
    fn best_relief(&self, from: NodeId) -> Option<Candidate> {
        let own = (0..self.shards.len()).filter(|at| {
            self.shards[*at].state_on(from) == Some(ReplicaState::Voter) && self.is_movable(*at)
        });
        let moves = own.flat_map(|at| self.targets.iter().map(move |&to| Candidate { at, from, to }));
        let possible = moves.filter(|&Candidate { at, to, .. }| {
            self.shards[at].state_on(to) != Some(ReplicaState::Voter)
                && self.has_room(at, to, DiskSize::Writable)
                && self.in_zone_of(at, to, Some(from)) <= self.in_zone_of(at, from, Some(from))
        });
        possible.min_by_key(|&candidate| {
            let (shard, replicas) = (&self.shards[candidate.at], &self.loads[&candidate.to].replicas);
            let crowd = self.in_zone_of(candidate.at, candidate.to, Some(from));
            (
                !self.is_ready(candidate),
                Reverse(shard.bytes),
                crowd,
                replicas.of(shard.keyspace),
                replicas.total,
            )
        })
    }

    pub(super) fn spread_over_zones(&mut self) {
        for at in 0..self.shards.len() {
            let keyspace = self.shards[at].keyspace;
            let ranked = self.shards[at].placement.voters().map(|node| {
                let replicas = &self.loads[&node].replicas;
                (self.in_zone_of(at, node, None), replicas.of(keyspace), replicas.total, node)
            });
            let Some((crowd @ 2.., _, _, from)) = ranked.max() else { continue };
            if !self.is_movable(at) {
                continue;
            }
            let mut targets = self.targets.clone();
            targets.retain(|node| {
                self.in_zone_of(at, *node, None) + 2 <= crowd
                    && self.shards[at].state_on(*node) != Some(ReplicaState::Voter)
                    && self.finds_room(at, *node)
            });
            let best = targets.into_iter().min_by_key(|node| {
                let replicas = &self.loads[node].replicas;
                (
                    self.in_zone_of(at, *node, None),
                    replicas.of(keyspace),
                    self.is_busy(at, *node),
                    replicas.total,
                )
            });
            if let Some(to) = best {
                self.take(Candidate { at, from, to }, MoveReason::Zones);
            }
        }
    }

    pub(super) fn balance_replicas(&mut self) {
        for keyspace in 0..self.input.keyspaces.len() {
            if !self.waiting.contains(&keyspace) {
                self.balance_within(Scope::Keyspace(keyspace));
            }
        }
        if self.waiting.is_empty() {
            self.balance_within(Scope::All);
        }
    }

    fn balance_within(&mut self, scope: Scope) {
        while self.best_move(scope).is_some_and(|best| self.take(best, MoveReason::Balance)) {}
    }

    /// The move from the fullest node to the emptiest. A lesser move that could begin sooner would need a second move
    /// later. A replica that its node still has goes first, since it needs no copy.
    fn best_move(&mut self, scope: Scope) -> Option<Candidate> {
        let ranked = self.targets.iter().map(|node| {
            let replicas = &self.loads[node].replicas;
            (replicas.within(scope), replicas.total, *node)
        });
        let mut targets: Vec<(u32, u32, NodeId)> = ranked.collect();
        targets.sort_unstable();
        if targets.last()?.0 < targets.first()?.0 + 2 {
            return None;
        }
        let mut candidates = Vec::new();
        for at in self.shards_in(scope) {
            if self.is_movable(at) {
                for from in self.shards[at].placement.voters().collect::<Vec<_>>() {
                    candidates.extend(self.best_target(scope, at, from, &targets));
                }
            }
        }
        candidates.into_iter().max_by_key(|candidate| {
            let (shard, is_ready) = (&self.shards[candidate.at], self.is_ready(*candidate));
            let (from, to) = (&self.loads[&candidate.from].replicas, &self.loads[&candidate.to].replicas);
            let needs_no_copy = is_ready && shard.state_on(candidate.to).is_some();
            let keeps_leader = shard.placement.preferred_leader != candidate.from;
            (needs_no_copy, from.within(scope), is_ready, Reverse(to.within(scope)), from.total, keeps_leader)
        })
    }

    /// The best move of one replica. `targets` are sorted by their counts.
    fn best_target(
        &mut self,
        scope: Scope,
        at: usize,
        from: NodeId,
        targets: &[(u32, u32, NodeId)],
    ) -> Option<Candidate> {
        let (keyspace, replicas) = (self.shards[at].keyspace, &self.loads[&from].replicas);
        let (count, in_keyspace) = (replicas.within(scope), replicas.of(keyspace));
        let crowd = self.in_zone_of(at, from, Some(from));
        let mut busy: Option<(u32, Candidate)> = None;
        for &(own_count, _, to) in targets {
            if own_count + 2 > count || busy.is_some_and(|(lowest, _)| own_count > lowest) {
                break;
            }
            if (busy.is_none() || !self.is_busy(at, to))
                && self.shards[at].state_on(to) != Some(ReplicaState::Voter)
                && self.loads[&to].replicas.of(keyspace) < in_keyspace
                && self.in_zone_of(at, to, Some(from)) <= crowd
                && self.finds_room(at, to)
            {
                if !self.is_busy(at, to) {
                    return Some(Candidate { at, from, to });
                }
                busy = Some((own_count, Candidate { at, from, to }));
            }
        }
        busy.map(|(_, candidate)| candidate)
    }
}
