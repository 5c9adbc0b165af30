//! Decides the steps of a change of the nodes that need no operator, and so when a learner is promoted.
//!
//! The leader of the meta group takes the [next step](next_step) of the topology when the nodes report that the previous
//! step is complete. The leader of each Raft group then moves its members towards that topology (`groups`).

pub(crate) mod groups;
pub mod waits;

use std::{borrow::Cow, collections::BTreeMap};

use types::{
    NodeId, Replica, Topology,
    members::is_majority,
    topology::{Holders, NodeReport, NodeState, Promotion, ReplicaState, ShardPlacement, StandbyRole},
};

/// The topology after the next automatic step; `None` if no step is due. `reports` are those of the nodes that can
/// be reached, and `holders` those of all groups without a log. The `placements` are those of all balanced shards.
pub fn next_step<'a>(
    topology: &Topology,
    reports: &BTreeMap<NodeId, NodeReport>,
    mut holders: impl Iterator<Item = &'a Holders>,
    placements: impl Iterator<Item = &'a ShardPlacement> + Clone,
) -> Option<Topology> {
    let report = |node: NodeId| reports.get(&node).filter(|report| report.revision == topology.revision);
    let has_handed_over = |node| report(node).is_some_and(|report| report.has_handed_over);
    let is_lost = |node| topology.nodes.get(&node).is_none_or(|record| record.state == NodeState::Lost);
    // A demoted voter keeps its standby replicas.
    let is_empty = |node| {
        let is_kept = |state| state == ReplicaState::Standby && topology.nodes[&node].is_demoted();
        placements.clone().filter_map(|placement| placement.on(node)).all(|replica| is_kept(replica.state))
    };
    let mut next = topology.clone();
    let is_caught_up = |node| report(node).is_some_and(NodeReport::is_caught_up);
    for (node, record) in &mut next.nodes {
        if record.state == NodeState::Learner && record.promotion.is_data && is_caught_up(*node) {
            record.state = NodeState::Data;
        }
    }
    let ready = nodes_to_promote(topology, is_caught_up);
    if !ready.is_empty() {
        ready.into_iter().for_each(|node| next.promote(node));
    } else if topology.is_moving {
        // A leaderless subset can lose its majority while the cluster keeps its own.
        let has_moved = |holders: &Holders| {
            holders.is_outgoing_quorum(has_handed_over)
                || holders.outgoing.iter().all(|node| has_handed_over(*node) || is_lost(*node))
        };
        next.is_moving = !holders.all(has_moved);
    } else if topology.last_stage() == topology.goal_voters() {
        // The remaining voters must know that the joint change has ended, or they would need the departed voters.
        let voters = topology.last_stage().iter().map(|replica| replica.node);
        if is_majority(voters, |node| report(node).is_some_and(NodeReport::is_settled)) {
            let is_drained = |replica: &Replica| report(replica.node).is_some_and(|report| report.is_drained);
            types::planted!(let is_drained = |replica: &Replica| {
                is_drained(replica)
                    || (types::Planted::DemotedBeforeDrained.is_planted() && topology.nodes[&replica.node].is_demoted())
            });
            next.lost.extend(topology.in_state(NodeState::Lost).filter(|lost| is_empty(lost.node)));
            for replica in topology
                .in_state(NodeState::Leaving)
                .filter(is_drained)
                .chain(topology.in_state(NodeState::Lost))
                .filter(|replica| is_empty(replica.node))
            {
                match next.nodes.get_mut(&replica.node).filter(|record| record.is_demoted()) {
                    Some(record) => {
                        (record.state, record.promotion) =
                            (NodeState::Data, Promotion::of_standby(StandbyRole::Voter))
                    }
                    None => drop(next.nodes.remove(&replica.node)),
                }
            }
        }
    }
    // A stage does not begin in the step that ends a move, because each generation must be seen.
    if !topology.is_moving {
        next.begin_stage();
    }
    (next != *topology).then_some(next)
}

/// Whether a learner that `may_catch_up` then becomes a voter or a data node without an operator.
pub(crate) fn expects_host(topology: &Topology, may_catch_up: impl Fn(NodeId) -> bool) -> bool {
    let promoted = nodes_to_promote(topology, &may_catch_up);
    let mut learners = topology.in_state(NodeState::Learner).map(|learner| learner.node);
    learners.any(|node| promoted.contains(&node) || (topology.is_data(node) && may_catch_up(node)))
}

/// The learners and data nodes that become voters without an operator.
fn nodes_to_promote(topology: &Topology, is_caught_up: impl Fn(NodeId) -> bool) -> Vec<NodeId> {
    let (mut after, mut ready, mut has_successor) = (Cow::Borrowed(topology), Vec::new(), false);
    let learners = topology.in_state(NodeState::Learner).filter(|learner| !topology.is_data(learner.node));
    for Replica { node, .. } in learners.chain(topology.in_state(NodeState::Data)) {
        let promotion = topology.nodes[&node].promotion;
        let is_next = !promotion.is_data || promotion.replaces.is_some() || after.has_unclaimed_place();
        // An earlier learner may have taken the last place, or that of the same node.
        if !promotion.is_manual && is_next && is_caught_up(node) && after.has_place(promotion) {
            after.to_mut().promote(node);
            ready.push(node);
            has_successor |= promotion.replaces.is_some();
        }
    }
    let waits = awaits_third_voter(topology.goal_voters().len(), after.goal_voters().len());
    if waits && !has_successor { Vec::new() } else { ready }
}

/// Whether a promotion between these numbers of voters waits for a third node. Two voters survive no failure, and have
/// twice as many nodes that can fail.
fn awaits_third_voter(before: usize, after: usize) -> bool {
    (before, after) == (1, 2)
}
