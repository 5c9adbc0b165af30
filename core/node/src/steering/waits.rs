//! The conditions that a change of the nodes waits for, each with the operator's next step.

use std::collections::BTreeMap;

use serde::Serialize;
use types::{
    NodeId, Topology,
    contract::Replication,
    phrases::CHANGE_WAITS,
    topology::{ChangeFacts, NodeReport, NodeState, ShardReplicas, name_keyspaces},
};

/// Why a change waits for a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum WaitReason {
    /// A shard has lost its quorum with the node's disk.
    Recovery,
    /// The node does not respond.
    Unreachable,
    /// The node is invited as a successor, and has not joined.
    Join,
    /// The node has not stored the last step of the change.
    Checkpoint,
    /// The node copies the data.
    Copy,
    /// The node hands over its data.
    Handover,
    /// Raft groups on the node do not have their final voters.
    Voters,
}

impl WaitReason {
    /// The name in the API and in metrics.
    pub fn name(self) -> &'static str {
        match self {
            WaitReason::Recovery => "recovery",
            WaitReason::Unreachable => "unreachable",
            WaitReason::Join => "join",
            WaitReason::Checkpoint => "checkpoint",
            WaitReason::Copy => "copy",
            WaitReason::Handover => "handover",
            WaitReason::Voters => "voters",
        }
    }

    /// Whether the running nodes cannot end the wait.
    pub fn is_stalled(self) -> bool {
        matches!(self, WaitReason::Recovery | WaitReason::Unreachable)
    }
}

/// One condition that a change waits for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ChangeWait {
    /// The awaited node.
    pub node: NodeId,
    /// The reason.
    pub reason: WaitReason,
    /// Whether the wait needs an operator: for its reason, for a full disk, or for an obstacle of the placer.
    pub is_stalled: bool,
    /// A sentence for the operator, which names the affected keyspaces.
    pub message: String,
}

/// Whether no change is under way, according to the reports of the reachable nodes.
pub(crate) fn is_settled(topology: &Topology, reports: &BTreeMap<NodeId, NodeReport>) -> bool {
    let goal = topology.goal_voters();
    !topology.is_moving
        && topology.invitations.is_empty()
        && topology.nodes.values().all(|record| matches!(record.state, NodeState::Active | NodeState::Data))
        && topology.last_stage() == goal
        && reports.values().all(NodeReport::is_settled)
}

/// The waits of all changes under way, at most one for each node. A stall hides the waits that may follow from it.
pub fn of(topology: &Topology, facts: &ChangeFacts) -> Vec<ChangeWait> {
    if is_settled(topology, &facts.reports) {
        return Vec::new();
    }
    let bound = topology.nodes.iter().filter_map(|(&node, record)| {
        let wait = match record.state {
            NodeState::Lost => for_lost(facts, node).or_else(|| for_placer(facts, node)),
            state if facts.reachable.contains(&node) => for_running(topology, facts, node, state),
            state => for_silent(topology, facts, node, state),
        };
        wait.map(|wait| (node, wait))
    });
    let successors = topology.invitations.iter().filter(|(_, open)| open.promotion.replaces.is_some());
    let absent = successors.map(|(node, _)| *node).filter(|node| !topology.nodes.contains_key(node));
    let invited = absent.map(|node| (node, (WaitReason::Join, "is invited, and has not joined".to_owned())));
    let wait = |(node, (reason, state)): (NodeId, (WaitReason, String))| {
        let obstacle = obstacle(topology, facts, node, reason);
        let cause = obstacle.map(|text| format!("; {text}")).unwrap_or_default();
        ChangeWait {
            node,
            reason,
            is_stalled: reason.is_stalled() || obstacle.is_some(),
            message: format!("{CHANGE_WAITS} for node {node}, which {state}{cause}"),
        }
    };
    let mut waits: Vec<ChangeWait> = bound.chain(invited).map(wait).collect();
    if waits.iter().any(|wait| wait.reason.is_stalled()) {
        waits.retain(|wait| !matches!(wait.reason, WaitReason::Handover | WaitReason::Voters));
    }
    waits
}

/// The condition that keeps a node from ending a wait, with the next step.
fn obstacle<'a>(
    topology: &Topology,
    facts: &'a ChangeFacts,
    node: NodeId,
    reason: WaitReason,
) -> Option<&'a str> {
    if reason == WaitReason::Handover && for_placer(facts, node).is_some() {
        return facts.obstacles.get(&node).map(String::as_str);
    }
    facts.exhausted.contains(&node).then(|| match topology.nodes.get(&node).map(|record| record.state) {
        Some(NodeState::Leaving) => "its disk is full: if the wait lasts, free space there",
        _ => "its disk is full: free space there, or remove the node",
    })
}

fn holds(shard: &ShardReplicas, node: NodeId) -> bool {
    shard.all().any(|holder| holder == node)
}

/// The wait of a departing node for the moves of its balanced shards.
fn for_placer(facts: &ChangeFacts, node: NodeId) -> Option<(WaitReason, String)> {
    let placed = facts.shards.iter().filter(|shard| shard.contract.is_placed());
    let kept = placed.filter(|shard| holds(shard, node) || shard.former.contains(&node));
    let (count, names) = (kept.clone().count(), name_keyspaces(kept)?);
    let hint = if facts.obstacles.contains_key(&node) { "" } else { "; see `quorate placer show`" };
    Some((WaitReason::Handover, format!("still has {count} of the replicas of {names}{hint}")))
}

fn for_lost(facts: &ChangeFacts, node: NodeId) -> Option<(WaitReason, String)> {
    let is_stuck =
        |shard: &&ShardReplicas| holds(shard, node) && shard.judge(&[], &facts.reachable).needs_recovery;
    let names = name_keyspaces(facts.shards.iter().filter(is_stuck))?;
    let state = format!(
        "is lost, and is needed for a quorum of {names}; stop all nodes and use `quorate recover`, or delete these \
         keyspaces"
    );
    Some((WaitReason::Recovery, state))
}

fn for_silent(
    topology: &Topology,
    facts: &ChangeFacts,
    node: NodeId,
    state: NodeState,
) -> Option<(WaitReason, String)> {
    let is_leaving =
        |other: &NodeId| topology.in_state(NodeState::Leaving).any(|replica| replica.node == *other);
    let needs_node = |shard: &&ShardReplicas| {
        let lacks_quorum = holds(shard, node) && shard.judge(&[], &facts.reachable).spare_nodes.is_none();
        match shard.contract.replication {
            Replication::Raft if shard.contract.is_placed() => lacks_quorum,
            Replication::Raft => lacks_quorum || (state == NodeState::Active && !holds(shard, node)),
            // A leaving replica is drained once every holder has its changes.
            Replication::Leaderless if !shard.is_moving() => {
                holds(shard, node) && shard.former.iter().any(is_leaving)
            }
            Replication::Leaderless | Replication::Paxos => lacks_quorum,
        }
    };
    let need = match name_keyspaces(facts.shards.iter().filter(needs_node)) {
        Some(names) => format!(", and is needed for {names}"),
        None if matches!(state, NodeState::Active | NodeState::Data) => return None,
        None => String::new(),
    };
    let is_vital =
        |shard: &ShardReplicas| holds(shard, node) && shard.judge(&[node], &facts.reachable).needs_recovery;
    let command = match facts.shards.iter().any(is_vital) {
        true => "`quorate recover`".to_owned(),
        false => format!("`quorate node replace {node}` or `quorate node remove {node} --lost`"),
    };
    Some((
        WaitReason::Unreachable,
        format!("cannot be reached{need}; start it, or use {command} if its disk is lost"),
    ))
}

fn for_running(
    topology: &Topology,
    facts: &ChangeFacts,
    node: NodeId,
    state: NodeState,
) -> Option<(WaitReason, String)> {
    let report = facts.reports.get(&node).filter(|report| report.revision == topology.revision);
    if state == NodeState::Learner {
        let is_copying = !report.is_some_and(NodeReport::is_caught_up);
        return is_copying.then(|| (WaitReason::Copy, "copies the data".to_owned()));
    }
    let Some(report) = report else {
        return Some((WaitReason::Checkpoint, "has not stored the last step".to_owned()));
    };
    let is_outgoing = |shard: &&ShardReplicas| {
        shard.contract.replication != Replication::Raft
            && shard.outgoing.contains(&node)
            && !report.has_handed_over
    };
    if let Some(names) = name_keyspaces(facts.shards.iter().filter(is_outgoing)) {
        return Some((WaitReason::Handover, format!("hands over the keys of {names}")));
    }
    // A full node leaves without storing its demotion.
    if !report.is_settled() && (state != NodeState::Leaving || !facts.exhausted.contains(&node)) {
        let state = format!("has the final voters in {} of {} groups", report.groups_settled, report.groups);
        return Some((WaitReason::Voters, state));
    }
    if state == NodeState::Leaving
        && let Some(wait) = for_placer(facts, node)
    {
        return Some(wait);
    }
    let drains = state == NodeState::Leaving && !topology.is_moving && !report.is_drained;
    drains.then(|| (WaitReason::Handover, "hands over the writes and records that only it has".to_owned()))
}
