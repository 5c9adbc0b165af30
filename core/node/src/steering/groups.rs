//! The next members of a group on its way to its [`Goal`]: the goal's voters vote, its other replicas are learners, and
//! removed replicas are no members.
//!
//! The result depends only on the applied members, the goal and what the leader sees now. Any later leader therefore
//! continues a change.

use types::{Members, Replica, topology::NodeState};

use crate::goal::Goal;

/// What a leader knows about the replicas of its group.
#[derive(Debug, Default)]
pub(crate) struct LeaderView {
    /// Members that have answered within an election timeout, including the leader.
    pub answering: Vec<Replica>,
    /// Learners that have caught up, and whose state hash has matched.
    pub ready: Vec<Replica>,
    /// Voters of the goal that seem to run, whether or not they are members.
    pub running: Vec<Replica>,
    /// Whether lost replicas must stay members, because the bound of their lost writes is not listed yet.
    pub keeps_lost: bool,
}

/// The members after the next change; `None` if no change is due, or possible now. The result has the index of the
/// members that it replaces.
pub(crate) fn next_members(members: &Members, goal: Goal<'_>, view: &LeaderView) -> Option<Members> {
    // The end of a joint change is already decided, so it needs no goal.
    if members.is_joint() {
        return Some(left(members));
    }
    if goal.revision() < members.topology_revision {
        return None;
    }
    // After an abandoned move, the members are right already. A later leader might still know only that move.
    let confirmed = || {
        (!goal.is_confirmed_by(members)).then(|| {
            types::mark!("placement_confirmed");
            members.clone()
        })
    };
    let next = with_next_learners(members, goal, view)
        .or_else(|| entered(members, goal, view))
        .or_else(confirmed)?;
    Some(Members { topology_revision: goal.revision(), ..next })
}

/// The members after a joint change. The demoted voters are learners, so that they can still drain.
pub(crate) fn left(joint: &Members) -> Members {
    let mut learners: Vec<Replica> = joint.all().filter(|replica| !joint.voters.contains(replica)).collect();
    learners.sort_unstable();
    Members { outgoing: Vec::new(), learners, ..joint.clone() }
}

/// Drops removed learners, or else adds the replicas that are no members. A node's earlier replica therefore
/// leaves in an earlier entry than that which adds its new replica.
fn with_next_learners(members: &Members, goal: Goal<'_>, view: &LeaderView) -> Option<Members> {
    let mut learners = members.learners.clone();
    learners.retain(|learner| !goal.is_removed(*learner) || (view.keeps_lost && goal.is_lost(*learner)));
    if learners.len() == members.learners.len() {
        let running =
            goal.replicas().filter(|(_, state)| *state != NodeState::Lost).map(|(replica, _)| replica);
        learners.extend(running.filter(|replica| members.replica_of(replica.node).is_none()));
        learners.sort_unstable();
    }
    (learners != members.learners).then(|| Members { learners, ..members.clone() })
}

/// The joint members that lead to the next voters, if quorums of both sets answer.
fn entered(members: &Members, goal: Goal<'_>, view: &LeaderView) -> Option<Members> {
    let voters = next_voters(members, goal, view);
    let learners = members.learners.iter().filter(|learner| !voters.contains(learner)).copied().collect();
    let joint = Members { outgoing: members.voters.clone(), voters, learners, ..members.clone() };
    let has_quorums = joint.is_quorum(|node| view.answering.iter().any(|replica| replica.node == node));
    (joint.voters != members.voters && has_quorums).then_some(joint)
}

/// The goal, once all its replicas are ready. Until then, leaving voters stay, and ready learners wait for the other
/// running nodes, so that one change does everything. A voter whose disk is gone never waits.
fn next_voters(members: &Members, goal: Goal<'_>, view: &LeaderView) -> Vec<Replica> {
    let wanted: Vec<Replica> = goal.voters().collect();
    let is_awaited = |replica: &Replica| !members.voters.contains(replica) && !view.ready.contains(replica);
    if !wanted.iter().any(is_awaited) {
        return wanted;
    }
    let mut voters = members.voters.clone();
    voters.retain(|voter| !goal.is_lost(*voter) && !goal.is_removed(*voter));
    if voters.len() == members.voters.len() && view.running.iter().any(is_awaited) {
        return voters;
    }
    let ready: Vec<Replica> = wanted.into_iter().filter(|replica| view.ready.contains(replica)).collect();
    if !super::awaits_third_voter(voters.len(), voters.len() + ready.len()) {
        voters.extend(ready);
        voters.sort_unstable();
    }
    voters
}

#[cfg(test)]
mod tests {
    use types::{
        GroupId, NodeId, ReplicaId, Topology,
        topology::{NodeRecord, PlacedReplica, ReplicaState, ShardPlacement},
    };

    use super::*;

    fn replicas(nodes: &[u64]) -> Vec<Replica> {
        nodes.iter().map(|node| Replica::founder(NodeId(*node))).collect()
    }

    fn members(voters: &[u64], learners: &[u64]) -> Members {
        Members { voters: replicas(voters), learners: replicas(learners), ..Members::default() }
    }

    /// A topology in which the given nodes are active, unless `states` says otherwise.
    fn topology(nodes: &[u64], states: &[(u64, NodeState)]) -> Topology {
        let nodes: Vec<NodeId> = nodes.iter().copied().map(NodeId).collect();
        let mut topology =
            Topology { revision: 9, next_replica: ReplicaId(20), ..Topology::founding(&nodes) };
        for (node, state) in states {
            topology.nodes.get_mut(&NodeId(*node)).unwrap().state = *state;
        }
        topology
    }

    fn goal_of(topology: &Topology) -> Goal<'_> {
        Goal::new(GroupId::META, topology, None)
    }

    fn view(running: &[u64], ready: &[u64]) -> LeaderView {
        let (answering, running) = (replicas(running), replicas(running));
        LeaderView { answering, running, ready: replicas(ready), keeps_lost: false }
    }

    /// The members after all changes that are possible, and the number of these changes.
    fn settled(mut members: Members, topology: &Topology, view: &LeaderView) -> (Members, usize) {
        for changes in 0..10 {
            // Only learners are ready.
            let ready =
                view.ready.iter().filter(|replica| !members.voters.contains(replica)).copied().collect();
            let view = LeaderView {
                ready,
                answering: view.answering.clone(),
                running: view.running.clone(),
                ..*view
            };
            match next_members(&members, goal_of(topology), &view) {
                Some(next) => members = next,
                None => return (Members { topology_revision: 0, ..members }, changes),
            }
        }
        panic!("the changes do not end: {members:?}");
    }

    #[test]
    fn one_voter_becomes_three_without_a_stop_at_two() {
        let (alone, three) = (members(&[0], &[]), topology(&[0, 1, 2], &[]));
        for running in [&[0, 1, 2][..], &[0, 1][..]] {
            assert_eq!(settled(alone.clone(), &three, &view(running, &[1])), (members(&[0], &[1, 2]), 1));
        }
        assert_eq!(settled(alone, &three, &view(&[0, 1, 2], &[1, 2])), (members(&[0, 1, 2], &[]), 3));
    }

    #[test]
    fn a_leaving_voter_stays_until_its_successor_is_ready() {
        let (before, goal) = (members(&[0, 1, 2], &[3]), topology(&[0, 1, 2, 3], &[(2, NodeState::Leaving)]));
        assert_eq!(settled(before.clone(), &goal, &view(&[0, 1, 2, 3], &[])), (before.clone(), 0));
        assert_eq!(settled(before, &goal, &view(&[0, 1, 2, 3], &[3])), (members(&[0, 1, 3], &[2]), 2));
    }

    #[test]
    fn a_lost_voter_waits_for_no_other_node() {
        let goal = topology(&[0, 1, 2, 3], &[(2, NodeState::Lost)]);
        let (after, _) = settled(members(&[0, 1, 2], &[3]), &goal, &view(&[0, 1, 3], &[]));
        assert_eq!(after, members(&[0, 1], &[2, 3]));
    }

    #[test]
    fn a_silent_node_delays_no_other_promotion() {
        let (before, five) = (members(&[0, 1, 2], &[3, 4]), topology(&[0, 1, 2, 3, 4], &[]));
        assert_eq!(settled(before.clone(), &five, &view(&[0, 1, 2, 3, 4], &[3])).1, 0);
        assert_eq!(settled(before, &five, &view(&[0, 1, 2, 3], &[3])).0, members(&[0, 1, 2, 3], &[4]));
    }

    #[test]
    fn a_removed_voter_leaves_before_its_number_is_used_again() {
        let mut goal = topology(&[0, 1, 2], &[]);
        let new = Replica { node: NodeId(2), id: ReplicaId(19) };
        goal.nodes.insert(new.node, NodeRecord { replica: new.id, ..goal.nodes[&new.node].clone() });
        goal.lost = replicas(&[2]);
        let (before, view) = (members(&[0, 1, 2], &[]), view(&[0, 1], &[]));
        let expected = Members { learners: vec![new], ..members(&[0, 1], &[]) };
        assert_eq!(settled(before.clone(), &goal, &view), (expected, 4));
        assert_eq!(
            settled(before, &goal, &LeaderView { keeps_lost: true, ..view }).0,
            members(&[0, 1], &[2])
        );
    }

    #[test]
    fn a_leader_that_lags_cannot_complete_an_abandoned_move() {
        let placement = |revision, leaving| {
            let placed = |member: Replica| {
                let state =
                    if member.node == NodeId(leaving) { ReplicaState::Leaving } else { ReplicaState::Voter };
                PlacedReplica { member, state }
            };
            let replicas = replicas(&[0, 1, 2, 3]).into_iter().map(placed).collect();
            ShardPlacement { revision, replicas, ..ShardPlacement::first(&[], NodeId(0)) }
        };
        let (nodes, rows) = (topology(&[0, 1, 2, 3, 4], &[]), [placement(10, 2), placement(11, 3)]);
        let [begun, abandoned] =
            rows.each_ref().map(|row| Goal::new(GroupId::of_keyspace(1), &nodes, Some(row)));
        let (before, view) =
            (Members { topology_revision: 10, ..members(&[0, 1, 2], &[3]) }, view(&[0, 1, 2, 3], &[3]));
        assert!(next_members(&before, begun, &view).is_some() && !abandoned.has_voters_of(&before));
        let confirmed = next_members(&before, abandoned, &view).unwrap();
        assert!(abandoned.is_reached_by(&confirmed));
        assert_eq!(next_members(&confirmed, begun, &view), None);
    }

    #[test]
    fn a_change_needs_both_quorums_and_a_recent_topology() {
        let (before, goal) = (members(&[0, 1, 2], &[]), topology(&[0, 1, 2], &[(2, NodeState::Leaving)]));
        assert_eq!(next_members(&before, goal_of(&goal), &view(&[0, 2], &[])), None);
        assert!(next_members(&before, goal_of(&goal), &view(&[0, 1], &[])).is_some());
        let newer = Members { topology_revision: goal.revision + 1, ..before };
        assert_eq!(next_members(&newer, goal_of(&goal), &view(&[0, 1], &[])), None);
    }
}
