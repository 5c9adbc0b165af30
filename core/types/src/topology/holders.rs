//! The nodes that hold a Paxos or leaderless group. Such a group has no log that could decide its members.

use super::Topology;
use crate::{GroupId, NodeId, Replica, members::is_majority, placement};

/// The holders of a group in one [generation](Topology::generation).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Holders {
    /// The generation.
    pub generation: u64,
    /// The holders. While the group's data moves, these are the holders after the move.
    pub current: Vec<NodeId>,
    /// While the group's data moves, all holders from before the move; otherwise empty.
    pub outgoing: Vec<NodeId>,
    /// Whether the move follows a recovery. `outgoing` then has only the survivors, and any of them may have the only
    /// copy of a write. A quorum therefore needs them all.
    pub needs_all_outgoing: bool,
}

impl Holders {
    /// The holders of a group whose data does not move.
    pub fn fixed(current: Vec<NodeId>) -> Holders {
        Holders { current, ..Holders::default() }
    }

    /// Whether the group's data moves.
    pub fn is_joint(&self) -> bool {
        !self.outgoing.is_empty()
    }

    /// The holders of both sets, each once.
    pub fn all(&self) -> impl Iterator<Item = NodeId> + Clone {
        let leaving = self.outgoing.iter().filter(|node| !self.current.contains(node));
        self.current.iter().chain(leaving).copied()
    }

    /// Whether a node is in either set.
    pub fn contains(&self, node: NodeId) -> bool {
        self.current.contains(&node) || self.outgoing.contains(&node)
    }

    /// Number of holders in both sets together.
    pub fn count(&self) -> u32 {
        self.all().count() as u32
    }

    /// The larger majority of the two sets. No quorum has fewer nodes.
    pub fn quorum_size(&self) -> u32 {
        self.current.len().max(self.outgoing.len()) as u32 / 2 + 1
    }

    /// Whether the nodes for which `counts` holds meet every quorum from before the move.
    pub fn is_outgoing_quorum(&self, counts: impl Fn(NodeId) -> bool) -> bool {
        let mut outgoing = self.outgoing.iter().copied();
        if self.needs_all_outgoing || !self.is_joint() { outgoing.all(counts) } else { is_majority(outgoing, counts) }
    }

    /// Whether the nodes for which `counts` holds are a quorum of each set.
    pub fn is_quorum(&self, counts: impl Fn(NodeId) -> bool) -> bool {
        is_majority(self.current.iter().copied(), &counts) && self.is_outgoing_quorum(counts)
    }
}

impl Topology {
    /// The holders of a group with a fixed number of replicas, or with a replica on every active node. The node with
    /// the greatest [weight](placement) is first.
    pub fn holders(&self, group: GroupId, fixed_replicas: Option<u32>) -> Holders {
        let mut stages = self.holders_by_stage(group, fixed_replicas);
        let current = stages.pop().expect("a group begins in a stage");
        let mut outgoing = stages.pop().filter(|_| self.is_moving).unwrap_or_default();
        let needs_all_outgoing = self.is_moving && self.stages.last().is_some_and(|stage| stage.is_recovery);
        if needs_all_outgoing {
            // The recovery may have interrupted another move, so any survivor may have writes.
            let was_held_by = |replica: &&Replica| self.has_held(group, fixed_replicas, **replica);
            outgoing = self.last_stage().iter().filter(was_held_by).copied().collect();
        } else if outgoing == current {
            outgoing.clear();
        }
        let nodes = |replicas: Vec<Replica>| replicas.into_iter().map(|replica| replica.node).collect();
        Holders { generation: self.generation(), current: nodes(current), outgoing: nodes(outgoing), needs_all_outgoing }
    }

    /// Whether a replica holds a group, or held it in an earlier stage.
    pub fn has_held(&self, group: GroupId, fixed_replicas: Option<u32>, replica: Replica) -> bool {
        self.holders_by_stage(group, fixed_replicas).iter().any(|holders| holders.contains(&replica))
    }

    /// The holders in each stage since the group's creation. A holder keeps its place until it leaves.
    fn holders_by_stage(&self, group: GroupId, fixed_replicas: Option<u32>) -> Vec<Vec<Replica>> {
        let mut by_stage: Vec<Vec<Replica>> = Vec::new();
        for stage in &self.stages[self.first_stage_of(group)..] {
            let nodes: Vec<NodeId> = stage.replicas.iter().map(|replica| replica.node).collect();
            let by_weight = placement::holders(group, nodes.len() as u32, &nodes).into_iter();
            let mut holders: Vec<Replica> =
                by_weight.filter_map(|node| stage.replicas.iter().find(|replica| replica.node == node)).copied().collect();
            if let Some(count) = fixed_replicas {
                let before = by_stage.last().map_or(&[][..], Vec::as_slice);
                holders.sort_by_key(|replica| !before.contains(replica));
                holders.truncate(count as usize);
            }
            by_stage.push(holders);
        }
        by_stage
    }
}
