//! Predictions for the shards that are not simply on all voters: subsets, and shards that still move. The cluster
//! checks its changes with the same function, [`Conditions::health`].

use std::collections::{BTreeMap, BTreeSet};

use types::{
    Contract, GroupId, NodeId, Topology,
    contract::Replication,
    describe_shards,
    topology::{ChangeFacts, Conditions, Impairment, KeyspaceLoss, NodeState, ShardReplicas, name_keyspaces},
};

use crate::{Faults, placed::assumed_replicas, words::named};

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

/// Sentences about the effect of faults, if they harm shards whose replicas are not exactly the voters. `is_assumed`
/// says whether the balanced shards are [assumed](assumed_placement).
pub fn shard_risks(
    shards: &[ShardReplicas],
    voters: &BTreeSet<NodeId>,
    faults: &Faults,
    has_users: bool,
    is_assumed: bool,
) -> Vec<String> {
    let differs = |shard: &ShardReplicas| shard.is_moving() || BTreeSet::from_iter(shard.all()) != *voters;
    let conditions = Conditions {
        users_in: has_users.then(|| assumed_meta(voters)),
        ..faults.conditions(shards.iter().flat_map(ShardReplicas::all).chain(voters.iter().copied()))
    };
    let stopped_by = |cause| {
        let needy = shards.iter().filter(|shard| shard.needs_quorum());
        Vec::from_iter(needy.filter(|shard| conditions.health(shard).impairment == Some(cause)))
    };
    let [without_quorum, without_users] = [Impairment::NoQuorum, Impairment::NoMeta].map(stopped_by);
    let mut effects = Vec::new();
    // The shards on the voters are named too, since a list without them would imply that they serve.
    if without_quorum.iter().chain(&without_users).any(|shard| differs(shard)) {
        let (possible, certain): (Vec<_>, Vec<_>) =
            without_quorum.into_iter().partition(|shard| is_assumed && shard.contract.is_placed());
        effects.extend([
            (certain, "have no quorum, because too few of their replicas can be reached"),
            (
                possible,
                "may lose their quorum: the plan assumes their least lucky placement, not their present one",
            ),
            (without_users, "stop even with a quorum, because no majority of the voters confirms the users"),
        ]);
    }
    let others = Vec::from_iter(shards.iter().filter(|shard| differs(shard)).cloned());
    let destroyed: Vec<NodeId> = faults.destroyed.iter().copied().collect();
    let stuck = others.iter().filter(|shard| shard.judge(&destroyed, voters).needs_recovery);
    effects.push((stuck.collect(), "need `quorate recover`"));
    let sentences = effects
        .into_iter()
        .filter_map(|(shards, effect)| Some(format!("Shards of {} {effect}.", name_keyspaces(shards)?)));
    sentences.chain(KeyspaceLoss::of(&others, &destroyed).iter().map(describe_loss)).collect()
}

/// The stopped shards and the silent nodes that can delay the removals in `topology`, for plans and dry runs alike.
pub fn removal_warnings(topology: &Topology, facts: &ChangeFacts) -> Vec<String> {
    let in_states = |states: [NodeState; 2]| {
        let records = topology.nodes.iter().filter(|(_, record)| states.contains(&record.state));
        Vec::from_iter(records.map(|(node, _)| *node))
    };
    let departing = in_states([NodeState::Leaving, NodeState::Lost]);
    if departing.is_empty() {
        return Vec::new();
    }
    let conditions = facts.conditions();
    // Replicas without a log may hand over without a quorum.
    let stopped = facts.shards.iter().filter(|shard| {
        shard.contract.replication == Replication::Raft && conditions.health(shard).spare_for_quorum.is_none()
    });
    let (held, others): (Vec<_>, Vec<_>) =
        stopped.partition(|shard| shard.all().any(|node| departing.contains(&node)));
    let mut silent = in_states([NodeState::Active, NodeState::Data]);
    silent.retain(|node| !facts.reachable.contains(node) && !topology.is_standby(*node));
    let ends_standby =
        departing.iter().any(|node| topology.is_standby(*node)) && topology.standby_side().next().is_none();
    let warnings = [
        ends_standby.then(|| "no standby node remains, so no promotion will be possible".to_owned()),
        name_shards(&held)
            .map(|names| format!("the removal will wait until these stopped shards have a quorum: {names}")),
        name_shards(&others).map(|names| format!("these shards on other nodes have no quorum: {names}")),
        (!silent.is_empty()).then(|| {
            format!(
                "the removal may wait for {}, which cannot be reached; start the silent nodes first",
                named(&silent)
            )
        }),
    ];
    warnings.into_iter().flatten().collect()
}

fn name_shards(shards: &[&ShardReplicas]) -> Option<String> {
    let mut numbers: BTreeMap<&str, Vec<u32>> = BTreeMap::new();
    for shard in shards {
        numbers.entry(&shard.keyspace).or_default().push(shard.number());
    }
    let names = Vec::from_iter(numbers.iter().map(|(name, numbers)| describe_shards(name, numbers)));
    (!names.is_empty()).then(|| names.join(", "))
}

pub(crate) fn describe_loss(loss: &KeyspaceLoss) -> String {
    format!("Keyspace {}, {}.", loss.keyspace, loss.risks().join("; "))
}
