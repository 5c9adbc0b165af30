//! The number of further failures that a running cluster tolerates.

use std::collections::{BTreeMap, BTreeSet};

use planner::{Case, Faults};
use quorate_api::{cluster::Tolerance, status::Status};
use types::{
    Contract, NodeId,
    topology::{ShardReplicas, name_keyspaces},
};

use crate::{hears, plan::Cluster, words};

/// The planner's budget under the failures that these current statuses show. The observer's status is among them.
pub fn tolerance(observer: u64, statuses: &[&Status], shards: &[ShardReplicas]) -> Tolerance {
    let Cluster { nodes, timing, .. } = Cluster::running(statuses, BTreeMap::new());
    let faults = present_faults(statuses, &nodes);
    let contract = Contract::default().resolved(nodes.len() as u32);
    let case = Case { replicas: &nodes, contract, leader: None, timing, faults: &faults };
    // There is no plan if every voter is lost.
    let failures = case.plan().ok().and_then(|plan| plan.budget.majority);
    let lost: Vec<&NodeId> = faults.lost.iter().collect();
    let despite = match (lost.is_empty(), faults.cut.len() as u64) {
        (true, 0) => "The cluster".to_owned(),
        (true, cut) => format!("With {}, the cluster", words::counted(cut, "silent link")),
        (false, _) => format!("Without {}, the cluster", words::nodes(&lost)),
    };
    let mut says = match failures {
        None => format!(
            "Node {observer} reaches no majority of the voters, so it serves no request that needs a majority."
        ),
        Some(0) => format!("{despite} has a majority, but can lose it with the next failure."),
        Some(1) => format!("{despite} keeps its majority if any one node fails."),
        Some(count) => format!("{despite} keeps its majority if any {count} nodes fail."),
    };
    let faults = present_faults(statuses, &shards.iter().flat_map(ShardReplicas::all).collect());
    let is_weaker = |shard: &&ShardReplicas| {
        shard.needs_quorum() && planner::spare_nodes(shard, &faults) < failures.map(|count| count as usize)
    };
    if let Some(names) = name_keyspaces(shards.iter().filter(is_weaker)) {
        says +=
            &format!(" Shards of {names} lose their quorum earlier, because their data is on fewer nodes.");
    }
    Tolerance { failures, says }
}

/// For each keyspace, the number of further nodes that may fail while its weakest shard keeps a majority; `None` if
/// that shard has none.
pub fn keyspace_tolerances<'a>(
    statuses: &[&Status],
    shards: &'a [ShardReplicas],
) -> BTreeMap<&'a str, Option<u32>> {
    let faults = present_faults(statuses, &shards.iter().flat_map(ShardReplicas::all).collect());
    let mut tolerances = BTreeMap::new();
    for shard in shards {
        let spare = planner::spare_nodes(shard, &faults).map(|count| count as u32);
        let least = tolerances.entry(shard.keyspace.as_str()).or_insert(spare);
        *least = spare.min(*least);
    }
    tolerances
}

/// A voter is lost if no status hears it. A link is cut if one of its ends does not hear the other.
fn present_faults(statuses: &[&Status], voters: &BTreeSet<NodeId>) -> Faults {
    let is_up = |node: &NodeId| statuses.iter().any(|status| status.node == node.0 || hears(status, node.0));
    let (up, lost): (BTreeSet<NodeId>, BTreeSet<NodeId>) = voters.iter().copied().partition(is_up);
    let mut cut = BTreeSet::new();
    for status in statuses.iter().filter(|status| up.contains(&NodeId(status.node))) {
        let own = NodeId(status.node);
        let unheard = up.iter().copied().filter(|other| *other != own && !hears(status, other.0));
        cut.extend(unheard.map(|other| (own.min(other), own.max(other))));
    }
    Faults { lost, cut, ..Faults::default() }
}
