//! The last rule: each shard has as many standby replicas as voters, as far as standby nodes exist. They span the most
//! zones, and the standby nodes have even numbers of them.
//!
//! A standby replica has no vote, so its move has two steps and no record: a replica is added, and the least needed
//! replica is erased once the others have caught up.

use types::{
    NodeId, Replica,
    topology::{NodeState, ReplicaState},
};

use super::{
    disks::DiskSize,
    layout::{COPIES_MAX, Layout},
};
use crate::api::placer::ObstacleKind;

/// Size up to which the copy of a shard is so short that it does not count towards [`COPIES_MAX`].
const SMALL_SHARD_BYTES: u64 = 4 * 1024 * 1024;

impl Layout<'_> {
    /// Whether a node is on the standby side and stays, or is about to be there.
    pub(super) fn stands_by(&self, node: NodeId) -> bool {
        self.input.topology.nodes.get(&node).is_some_and(|record| {
            record.is_demoted() || (record.promotion.standby.is_some() && record.state.may_become_voter())
        })
    }

    pub(super) fn place_standby(&mut self) {
        let side = self.input.topology.standby_side().map(|disk| disk.node);
        let targets = Vec::from_iter(side.clone().filter(|node| self.is_reachable(*node)));
        // As on the primary side, so many silent nodes suggest a fault of the network.
        let replaces_silent = 3 * (side.clone().count() - targets.len()) <= side.count();
        let mut is_at_rest = true;
        for at in 0..self.shards.len() {
            let copying = self.standby_replicas(at).filter(|member| !self.is_current(at, *member));
            for member in Vec::from_iter(copying) {
                is_at_rest = false;
                self.count_copy(at, member.node);
            }
        }
        for at in 0..self.shards.len() {
            let is_changed = self.drop_gone(at)
                || self.add_missing(at, &targets, replaces_silent)
                || self.erase_surplus(at, replaces_silent);
            is_at_rest &= !is_changed;
        }
        // One move at a time, so that its second step erases a replica on the fuller node.
        if is_at_rest
            && let Some((at, node)) =
                (0..self.shards.len()).find_map(|at| Some((at, self.better_standby(at, &targets)?)))
        {
            self.add_standby(at, node);
        }
    }

    fn standby_replicas(&self, at: usize) -> impl Iterator<Item = Replica> + Clone {
        self.shards[at].placement.in_state(ReplicaState::Standby)
    }

    fn is_current(&self, at: usize, member: Replica) -> bool {
        self.input.facts.is_caught_up(self.shards[at].group, member)
    }

    /// Whether a standby replica counts towards the wanted number.
    fn is_lasting(&self, member: Replica, replaces_silent: bool) -> bool {
        self.stands_by(member.node) && !(replaces_silent && self.input.facts.dead.contains(&member.node))
    }

    /// Number of a shard's standby replicas in the zone of a node, apart from that on the node `without`.
    fn standby_crowd(&self, at: usize, node: NodeId, without: NodeId) -> usize {
        let others = self.standby_replicas(at).filter(|other| other.node != without);
        others.filter(|other| self.loads[&other.node].zone == self.loads[&node].zone).count()
    }

    fn count_copy(&mut self, at: usize, node: NodeId) {
        let bytes = self.shards[at].bytes;
        let placed = self.shards[at].placement.on(node);
        let report =
            placed.and_then(|replica| self.input.facts.report(self.shards[at].group, replica.member));
        let missing_bytes = bytes.saturating_sub(report.map_or(0, |report| report.bytes));
        let load = self.load_mut(node);
        load.copies += u32::from(missing_bytes > SMALL_SHARD_BYTES);
        load.incoming_bytes = load.incoming_bytes.saturating_add(missing_bytes);
    }

    /// Forgets the replicas on lost disks. That waits for no operator, since the disks' removal waits for it.
    fn drop_gone(&mut self, at: usize) -> bool {
        let gone = Vec::from_iter(self.standby_replicas(at).filter(|member| self.is_gone(*member)));
        if !gone.is_empty() && !self.is_complete() {
            self.edit(at).replicas.retain(|replica| !gone.contains(&replica.member));
        }
        !gone.is_empty()
    }

    /// The standby nodes that can take a shard now or later.
    fn free_targets<'a>(&'a self, at: usize, targets: &'a [NodeId]) -> impl Iterator<Item = NodeId> + 'a {
        targets.iter().copied().filter(move |node| self.shards[at].state_on(*node).is_none())
    }

    /// Returns whether a replica is missing, and has a target.
    fn add_missing(&mut self, at: usize, targets: &[NodeId], replaces_silent: bool) -> bool {
        // A voter on the standby side becomes a standby replica where it is.
        let replicas = self.shards[at].placement.replicas.iter();
        let lasting = replicas.filter(|replica| {
            replica.state != ReplicaState::Erasing && self.is_lasting(replica.member, replaces_silent)
        });
        if lasting.count() >= self.wanted(at) {
            return false;
        }
        let (with_room, full): (Vec<NodeId>, Vec<NodeId>) =
            self.free_targets(at, targets).partition(|node| self.has_room(at, *node, DiskSize::Whole));
        let load = |node: &NodeId| (self.standby_crowd(at, *node, *node), self.loads[node].standby_replicas);
        let Some(best) = with_room.into_iter().min_by_key(load) else {
            full.into_iter().for_each(|node| self.note(at, ObstacleKind::FullTarget, Some(node)));
            return false;
        };
        self.add_standby(at, best);
        true
    }

    fn add_standby(&mut self, at: usize, node: NodeId) {
        let is_free = self.shards[at].bytes <= SMALL_SHARD_BYTES || self.loads[&node].copies < COPIES_MAX;
        if let Some(id) = self.input.topology.replica_of(node)
            && self.admits(at, is_free && !self.shards[at].has_step())
        {
            self.edit(at).add(Replica { node, id }, ReplicaState::Standby);
            self.load_mut(node).standby_replicas += 1;
            self.count_copy(at, node);
        }
    }

    /// Returns whether the shard has a replica that it no longer needs.
    fn erase_surplus(&mut self, at: usize, replaces_silent: bool) -> bool {
        let Some(node) = self.surplus_standby(at, replaces_silent) else { return false };
        if self.admits(at, !self.shards[at].has_step()) {
            let replicas = self.edit(at).replicas.iter_mut();
            replicas
                .filter(|replica| replica.member.node == node)
                .for_each(|it| it.state = ReplicaState::Erasing);
            self.load_mut(node).standby_replicas -= 1;
        }
        true
    }

    fn surplus_standby(&self, at: usize, replaces_silent: bool) -> Option<NodeId> {
        let (placement, topology) = (&self.shards[at].placement, self.input.topology);
        let (lasting, others): (Vec<Replica>, Vec<Replica>) =
            self.standby_replicas(at).partition(|member| self.is_lasting(*member, replaces_silent));
        let is_awaited = |member: &Replica| self.is_reachable(member.node) && !self.is_current(at, *member);
        let are_copies_done = !lasting.iter().any(is_awaited);
        let is_needless = |member: &&Replica| match topology.state_of(**member) {
            Some(NodeState::Leaving) => are_copies_done,
            _ if topology.is_standby(member.node) => are_copies_done && lasting.len() >= self.wanted(at),
            // After a switch, the replica may still become a voter.
            _ => {
                !placement.is_changing_voters()
                    && placement.voters().count() >= self.wanted(at)
                    && placement.in_state(ReplicaState::Voter).all(|voter| self.defect(at, voter).is_none())
            }
        };
        let needed_least = || {
            let load =
                |node: NodeId| (self.standby_crowd(at, node, node), self.loads[&node].standby_replicas);
            lasting.iter().max_by_key(|member| (!self.is_reachable(member.node), load(member.node)))
        };
        let has_surplus = are_copies_done && lasting.len() > self.wanted(at);
        others.iter().find(is_needless).or_else(|| needed_least().filter(|_| has_surplus)).map(|it| it.node)
    }

    /// A standby node that is a better place for one of a shard's standby replicas.
    fn better_standby(&self, at: usize, targets: &[NodeId]) -> Option<NodeId> {
        let improves = |from: NodeId, to: NodeId| {
            let load =
                |node: NodeId| (self.standby_crowd(at, node, from), self.loads[&node].standby_replicas);
            let (crowd, replicas) = load(to);
            targets.contains(&from) && (crowd, replicas + 1) < load(from)
        };
        let better = self.free_targets(at, targets).filter(|to| {
            self.standby_replicas(at).any(|from| improves(from.node, *to))
                && self.has_room(at, *to, DiskSize::Writable)
        });
        better.min_by_key(|node| self.loads[node].standby_replicas)
    }
}
