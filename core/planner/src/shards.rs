//! Predictions for the shards that are not simply on all voters: subsets, and shards that still move. The cluster
//! checks its changes with the same function, [`Conditions::health`].

use std::collections::{BTreeMap, BTreeSet};

use types::{
    Contract, GroupId, NodeId,
    contract::Replication,
    topology::{Conditions, KeyspaceLoss, ShardReplicas, name_keyspaces},
};

use crate::{Faults, placed::assumed_replicas};

/// One shard for each keyspace of a described cluster. A subset is assumed to be on the nodes that fail.
pub fn assumed_shards(
    contracts: &BTreeMap<String, Contract>,
    voters: &BTreeSet<NodeId>,
    faults: &Faults,
) -> Vec<ShardReplicas> {
    let mut nodes: Vec<NodeId> = voters.iter().copied().collect();
    nodes.sort_by_key(|node| (!faults.destroyed.contains(node), !faults.is_down(*node)));
    let shard = |(name, contract): (&String, &Contract)| {
        let fixed_replicas = contract.replicas.filter(|_| contract.replication == Replication::Leaderless);
        let current = nodes.iter().copied().take(fixed_replicas.map_or(nodes.len(), |count| count as usize));
        let settled = ShardReplicas::settled(name, GroupId::of_keyspace(1), *contract, current.collect());
        ShardReplicas { fixed_replicas, ..settled }
    };
    contracts.iter().map(shard).collect()
}

/// The meta group on these voters.
pub fn assumed_meta(voters: &BTreeSet<NodeId>) -> ShardReplicas {
    ShardReplicas::settled("meta", GroupId::META, Contract::default(), voters.iter().copied().collect())
}

/// The least lucky shard of each balanced keyspace, on some of these nodes.
pub fn assumed_placement(
    contracts: &BTreeMap<String, Contract>,
    nodes: &BTreeSet<NodeId>,
    zones: &BTreeMap<NodeId, String>,
    faults: &Faults,
) -> Vec<ShardReplicas> {
    let shard = |(name, contract): (&String, &Contract)| {
        let contract = contract.resolved(nodes.len() as u32);
        let current = assumed_replicas(contract.replicas.unwrap_or(0), nodes, zones, faults);
        let settled = ShardReplicas::settled(name, GroupId::of_keyspace(1), contract, current);
        ShardReplicas { fixed_replicas: contract.replicas, ..settled }
    };
    contracts.iter().filter(|(_, contract)| contract.is_placed()).map(shard).collect()
}

/// Sentences about the effect of faults on those shards whose replicas are not exactly the voters.
pub fn shard_risks(shards: &[ShardReplicas], voters: &BTreeSet<NodeId>, faults: &Faults) -> Vec<String> {
    let differs = |shard: &&ShardReplicas| shard.is_moving() || BTreeSet::from_iter(shard.all()) != *voters;
    let shards: Vec<ShardReplicas> = shards.iter().filter(differs).cloned().collect();
    let destroyed: Vec<NodeId> = faults.destroyed.iter().copied().collect();
    let conditions: Conditions = faults.conditions(shards.iter().flat_map(ShardReplicas::all));
    let stopped = shards
        .iter()
        .filter(|shard| shard.needs_quorum() && conditions.health(shard).spare_for_quorum.is_none());
    let stuck = shards.iter().filter(|shard| shard.judge(&destroyed, voters).needs_recovery);
    let stopped = name_keyspaces(stopped).map(|names| {
        format!("Shards of {names} have no quorum, because too few of their replicas can be reached.")
    });
    let stuck = name_keyspaces(stuck).map(|names| format!("Shards of {names} need `quorate recover`."));
    let losses = KeyspaceLoss::of(&shards, &destroyed);
    stopped.into_iter().chain(stuck).chain(losses.iter().map(describe_loss)).collect()
}

pub(crate) fn describe_loss(loss: &KeyspaceLoss) -> String {
    format!("Keyspace {}, {}.", loss.keyspace, loss.risks().join("; "))
}
