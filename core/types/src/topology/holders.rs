//! The nodes that hold a Paxos or leaderless group. Such a group has no log that could decide its members.

use super::{NodeState, ShardReplicas, Topology};
use crate::{
    Contract, GroupId, Members, NodeId, Replica, contract::Replication, members::is_majority, placement,
};

/// The holders of a group in one [generation](Topology::generation).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Holders {
    /// The generation.
    pub generation: u64,
    /// The holders. While the group's data moves, these are the holders after the move.
    pub current: Vec<NodeId>,
    /// While the group's data moves, all holders from before the move; otherwise empty.
    pub outgoing: Vec<NodeId>,
    /// Whether the move follows a recovery, or half of the old holders are lost. `outgoing` then has only the
    /// survivors, and any of them may have the only copy of a write. A quorum therefore needs them all.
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

    /// Number of holders in the larger of the two sets.
    pub fn larger_count(&self) -> u32 {
        self.current.len().max(self.outgoing.len()) as u32
    }

    /// The majority of the larger set. No quorum has fewer nodes.
    pub fn quorum_size(&self) -> u32 {
        self.larger_count() / 2 + 1
    }

    /// Whether the nodes for which `counts` holds meet every quorum from before the move.
    pub fn is_outgoing_quorum(&self, counts: impl Fn(NodeId) -> bool) -> bool {
        let mut outgoing = self.outgoing.iter().copied();
        if self.needs_all_outgoing || !self.is_joint() {
            outgoing.all(counts)
        } else {
            is_majority(outgoing, counts)
        }
    }

    /// Whether the nodes for which `counts` holds are a quorum of each set.
    pub fn is_quorum(&self, counts: impl Fn(NodeId) -> bool) -> bool {
        is_majority(self.current.iter().copied(), &counts) && self.is_outgoing_quorum(counts)
    }
}

fn nodes_of(replicas: impl IntoIterator<Item = Replica>) -> Vec<NodeId> {
    replicas.into_iter().map(|replica| replica.node).collect()
}

impl Topology {
    /// The holders of a group with a fixed number of replicas, or with a replica on every active node. The node with
    /// the greatest [weight](placement) is first.
    pub fn holders(&self, group: GroupId, fixed_replicas: Option<u32>) -> Holders {
        let (current, mut outgoing, is_recovery) = self.holder_sets(group, fixed_replicas);
        // Half of the old holders are no majority, but together they meet every majority.
        let lost = outgoing.iter().filter(|replica| self.is_lost(**replica)).count();
        let needs_all_outgoing = is_recovery || (lost > 0 && 2 * lost == outgoing.len());
        if needs_all_outgoing {
            outgoing.retain(|replica| !self.is_lost(*replica));
        }
        Holders {
            generation: self.generation(),
            current: nodes_of(current),
            outgoing: nodes_of(outgoing),
            needs_all_outgoing,
        }
    }

    /// The current and the outgoing holders, including lost holders, and whether the move follows a recovery.
    fn holder_sets(&self, group: GroupId, fixed_replicas: Option<u32>) -> (Vec<Replica>, Vec<Replica>, bool) {
        let mut stages = self.holders_by_stage(group, fixed_replicas);
        let current = stages.pop().expect("a group begins in a stage");
        let mut outgoing = stages.pop().filter(|_| self.is_moving).unwrap_or_default();
        let is_recovery = self.is_moving && self.stages.last().is_some_and(|stage| stage.is_recovery);
        if is_recovery {
            // The recovery may have interrupted another move, so any survivor may have writes.
            let was_held_by = |replica: &&Replica| self.has_held(group, fixed_replicas, **replica);
            outgoing = self.last_stage().iter().filter(was_held_by).copied().collect();
        } else if outgoing.len() == current.len() && outgoing.iter().all(|replica| current.contains(replica))
        {
            outgoing.clear();
        }
        (current, outgoing, is_recovery)
    }

    /// The replicas of a shard. `members` are those of a Raft group. Without them, or if they are older than a removal,
    /// the nodes of the last stage stand for its voters.
    pub fn shard_replicas(
        &self,
        keyspace: &str,
        group: GroupId,
        contract: Contract,
        fixed_replicas: Option<u32>,
        members: Option<&Members>,
    ) -> ShardReplicas {
        let members = members.filter(|members| !members.all_voters().any(|voter| self.is_removed(voter)));
        let (current, outgoing, is_recovering) = match (contract.replication, members) {
            (Replication::Raft, Some(members)) => (members.voters.clone(), members.outgoing.clone(), false),
            (Replication::Raft, None) => (self.last_stage().to_vec(), Vec::new(), false),
            _ => self.holder_sets(group, fixed_replicas),
        };
        let bound = self.nodes.iter().map(|(node, record)| Replica { node: *node, id: record.replica });
        // A subset's holder keeps its place until it leaves.
        let others = bound.filter(|replica| fixed_replicas.is_none() || !self.last_stage().contains(replica));
        let others = others.filter(|replica| !current.contains(replica) && !outgoing.contains(replica));
        let former = nodes_of(others.filter(|replica| self.has_held(group, fixed_replicas, *replica)));
        ShardReplicas {
            fixed_replicas,
            outgoing: nodes_of(outgoing),
            former,
            lost: nodes_of(self.in_state(NodeState::Lost)),
            is_recovering,
            ..ShardReplicas::settled(keyspace, group, contract, nodes_of(current))
        }
    }

    /// Whether a replica holds a group, or held it in an earlier stage.
    pub fn has_held(&self, group: GroupId, fixed_replicas: Option<u32>, replica: Replica) -> bool {
        self.holders_by_stage(group, fixed_replicas).iter().any(|holders| holders.contains(&replica))
    }

    /// Whether a switch moves a group back to a replica that has held it before, and that move has not ended.
    pub fn returns_by_switch(&self, group: GroupId, replica: Replica) -> bool {
        let earlier = &self.stages[self.first_stage_of(group)..self.stages.len() - 1];
        self.is_switching()
            && self.is_moving
            && self.last_stage().contains(&replica)
            && earlier.iter().any(|stage| stage.replicas.contains(&replica))
    }

    /// Whether a bound node keeps a copy of a leaderless group. Learners copy the groups that are on every active node,
    /// so that no quorum waits for the copy after their promotion.
    pub fn has_copy(&self, group: GroupId, fixed_replicas: Option<u32>, replica: Replica) -> bool {
        (fixed_replicas.is_none() && !self.is_data(replica.node))
            || self.has_held(group, fixed_replicas, replica)
    }

    /// The holders with which a group began.
    pub fn first_holders(&self, group: GroupId, fixed_replicas: Option<u32>) -> Vec<Replica> {
        self.holders_by_stage(group, fixed_replicas).swap_remove(0)
    }

    /// Number of recoveries from a lost majority since a group's creation.
    pub fn recoveries_of(&self, group: GroupId) -> u64 {
        self.stages[self.first_stage_of(group) + 1..].iter().filter(|stage| stage.is_recovery).count() as u64
    }

    /// The holders in each stage since the group's creation. A holder keeps its place until it leaves.
    fn holders_by_stage(&self, group: GroupId, fixed_replicas: Option<u32>) -> Vec<Vec<Replica>> {
        let mut by_stage: Vec<Vec<Replica>> = Vec::new();
        for stage in &self.stages[self.first_stage_of(group)..] {
            let nodes: Vec<NodeId> = stage.replicas.iter().map(|replica| replica.node).collect();
            let by_weight = placement::holders(group, nodes.len() as u32, &nodes).into_iter();
            let mut holders: Vec<Replica> = by_weight
                .filter_map(|node| stage.replicas.iter().find(|replica| replica.node == node))
                .copied()
                .collect();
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ReplicaId, topology::Stage};

    fn nodes(numbers: &[u64]) -> Vec<NodeId> {
        numbers.iter().copied().map(NodeId).collect()
    }

    fn sorted(mut nodes: Vec<NodeId>) -> Vec<NodeId> {
        nodes.sort_unstable();
        nodes
    }

    /// A topology that moves to the last of these stages. Stage n begins at revision 1,000 n.
    fn moving(stages: &[&[u64]]) -> Topology {
        let stage = |(number, numbers): (u64, &&[u64])| Stage {
            from_revision: Some(1_000 * number),
            replicas: nodes(numbers).into_iter().map(Replica::founder).collect(),
            is_recovery: false,
        };
        Topology { stages: (0..).zip(stages).map(stage).collect(), is_moving: true, ..Topology::default() }
    }

    #[test]
    fn a_joint_quorum_has_a_majority_of_each_set() {
        let holders = moving(&[&[0, 1, 2], &[2, 3, 4]]).holders(GroupId::of_keyspace(1), None);
        let is_quorum = |numbers: &[u64]| holders.is_quorum(|node| numbers.contains(&node.0));
        assert_eq!((holders.generation, holders.count(), holders.quorum_size()), (1, 5, 2));
        assert!(is_quorum(&[1, 2, 3]) && is_quorum(&[0, 1, 3, 4]));
        assert!(!is_quorum(&[0, 1, 2]) && !is_quorum(&[2, 3, 4]) && !is_quorum(&[2, 7, 8]));
    }

    #[test]
    fn founders_hold_the_groups_that_rendezvous_hashing_gives_them() {
        let founders = nodes(&[0, 1, 2, 3, 4]);
        for group in (1..50).map(GroupId::of_keyspace) {
            let expected = Holders::fixed(placement::holders(group, 2, &founders));
            assert_eq!(Topology::founding(&founders).holders(group, Some(2)), expected);
        }
    }

    #[test]
    fn a_subset_moves_only_when_a_holder_leaves() {
        for group in (1..200).map(GroupId::of_keyspace) {
            let grown = moving(&[&[0, 1, 2], &[0, 1, 2, 3, 4]]).holders(group, Some(2));
            assert!(!grown.is_joint());
            let shrunk = moving(&[&[0, 1, 2], &[0, 1, 2, 3, 4], &[1, 2, 3, 4]]).holders(group, Some(2));
            assert_eq!(shrunk.is_joint(), grown.contains(NodeId(0)));
            assert!(grown.all().all(|node| node == NodeId(0) || shrunk.current.contains(&node)));
            let later = moving(&[&[0, 1, 2], &[0, 1, 2, 3, 4], &[1, 2, 3, 4], &[1, 2, 3, 4, 5]]);
            let later = later.holders(group, Some(2));
            assert!(!later.is_joint(), "the same holders in another order do not move");
            assert_eq!(sorted(later.current), sorted(shrunk.current));
        }
    }

    #[test]
    fn a_group_that_is_created_during_a_move_begins_on_the_new_nodes() {
        let (topology, group) = (moving(&[&[0, 1, 2], &[2, 3, 4]]), GroupId::of_keyspace(1_001));
        assert!(!topology.holders(group, None).is_joint());
        assert!(topology.first_holders(group, None).contains(&Replica::founder(NodeId(4))));
        assert!(!topology.has_held(group, None, Replica::founder(NodeId(0))));
    }

    #[test]
    fn a_node_on_a_new_disk_has_held_nothing() {
        let (topology, group) = (moving(&[&[0, 1, 2], &[0, 1]]), GroupId::of_keyspace(1));
        let returned = Replica { node: NodeId(2), id: ReplicaId(9) };
        assert!(topology.has_held(group, None, Replica::founder(NodeId(2))));
        assert!(!topology.has_held(group, None, returned));
        assert!(topology.has_copy(group, None, returned) && !topology.has_copy(group, Some(2), returned));
    }

    #[test]
    fn half_of_the_old_holders_suffice_only_if_the_others_are_lost() {
        let has_quorum = |stages: &[&[u64]], lost: &[u64], running: &[u64]| {
            let lost = nodes(lost).into_iter().map(Replica::founder).collect();
            let holders = Topology { lost, ..moving(stages) }.holders(GroupId::of_keyspace(1), None);
            holders.is_quorum(|node| running.contains(&node.0))
        };
        assert!(!has_quorum(&[&[0, 1], &[0, 1, 3]], &[], &[0, 3]));
        assert!(has_quorum(&[&[0, 1], &[0, 1, 3]], &[1], &[0, 3]));
        assert!(!has_quorum(&[&[0, 1, 2, 3], &[0, 4, 5]], &[2, 3], &[0, 4, 5]));
        assert!(has_quorum(&[&[0, 1, 2, 3], &[0, 4, 5]], &[2, 3], &[0, 1, 4]));
        assert!(!has_quorum(&[&[0, 1, 2], &[0, 3, 4]], &[1, 2], &[0, 3, 4]));
    }

    #[test]
    fn a_recovery_does_not_wait_for_a_survivor_that_is_lost_later() {
        let mut topology = moving(&[&[0, 1, 2, 3, 4, 5, 6], &[0, 1, 2]]);
        topology.stages[1].is_recovery = true;
        topology.lost.push(Replica::founder(NodeId(2)));
        assert!(topology.holders(GroupId::of_keyspace(1), None).is_quorum(|node| node.0 < 2));
    }

    #[test]
    fn a_quorum_needs_all_survivors_until_a_recovery_ends() {
        let (mut topology, group) = (moving(&[&[0, 1, 2, 3, 4, 5, 6], &[0, 1, 2]]), GroupId::of_keyspace(1));
        topology.stages[1].is_recovery = true;
        let holders = topology.holders(group, None);
        assert!(holders.is_quorum(|node| node.0 < 3) && !holders.is_quorum(|node| node.0 < 2));
        assert_eq!([group, GroupId::of_keyspace(1_001)].map(|group| topology.recoveries_of(group)), [1, 0]);
        topology.is_moving = false;
        assert!(topology.holders(group, None).is_quorum(|node| node.0 < 2));
    }
}
