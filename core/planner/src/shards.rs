//! Predictions for the shards that are not simply on all voters: subsets, and shards that still move. The cluster
//! checks its changes with the same function, [`ShardReplicas::judge`].

use std::collections::{BTreeMap, BTreeSet};

use types::{
    Contract, GroupId, NodeId,
    contract::Replication,
    topology::{KeyspaceLoss, ShardReplicas, name_keyspaces},
};

use crate::{Faults, faults::pair};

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

/// Number of further nodes that may fail until no replica of a shard reaches a quorum; `None` if none does.
pub fn spare_nodes(shard: &ShardReplicas, faults: &Faults) -> Option<usize> {
    let running = || shard.all().filter(|node| !faults.is_down(*node));
    let spare_at = |from: NodeId| {
        let reachable = running().filter(|node| !faults.cut.contains(&pair(from, *node))).collect();
        shard.judge(&[], &reachable).spare_nodes
    };
    running().filter_map(spare_at).max()
}

/// Sentences about the effect of faults on those shards whose replicas are not exactly the voters.
pub fn shard_risks(shards: &[ShardReplicas], voters: &BTreeSet<NodeId>, faults: &Faults) -> Vec<String> {
    let differs = |shard: &&ShardReplicas| shard.is_moving() || BTreeSet::from_iter(shard.all()) != *voters;
    let shards: Vec<ShardReplicas> = shards.iter().filter(differs).cloned().collect();
    let destroyed: Vec<NodeId> = faults.destroyed.iter().copied().collect();
    let stopped = shards.iter().filter(|shard| shard.needs_quorum() && spare_nodes(shard, faults).is_none());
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
