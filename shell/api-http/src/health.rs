//! The [verdicts](Conditions::health) on all shards as a response, with their sentences.

use std::collections::{BTreeMap, BTreeSet};

use quorate_api::{
    health::{ClusterHealth, HealthState, KeyspaceHealth, ShardProblem},
    reshard::ReshardStatus,
};
use survey::words;
use types::{
    shard::split_successor,
    topology::{Conditions, Impairment, Service, ShardReplicas},
};

/// The cause of the problem that a paused keyspace has.
pub(crate) const PAUSE_CAUSE: &str = "reshard";

/// The health of these shards, of which `meta` is the first; `None` without shards.
pub(crate) fn in_body(
    shards: &[ShardReplicas],
    conditions: &Conditions,
    reshards: &[ReshardStatus],
) -> Option<ClusterHealth> {
    let by_keyspace = shards.chunk_by(|one, other| one.keyspace == other.keyspace);
    // The new shards of a reshard serve no client yet.
    let visible = by_keyspace.filter(|shards| split_successor(&shards[0].keyspace).is_none());
    let mut keyspaces = Vec::from_iter(visible.map(|shards| of_keyspace(shards, conditions)));
    let paused = BTreeSet::from_iter(reshards.iter().filter(|it| it.paused).map(|it| it.keyspace.as_str()));
    let state = keyspaces.iter().map(|keyspace| keyspace.state).max()?;
    let failures_tolerated = keyspaces.iter().map(|keyspace| keyspace.failures_tolerated).min()?;
    let problems = keyspaces[1..].iter().flat_map(|keyspace| &keyspace.problems);
    let worst: usize = problems.filter(|it| it.state == state).map(|problem| problem.shards.len()).sum();
    let all = keyspaces[1..].iter().map(|keyspace| u64::from(keyspace.shards)).sum();
    let share = format!("{worst} of {}", words::counted(all, "shard"));
    let says = match failures_tolerated {
        None if worst == 0 => "Keyspaces, nodes and users cannot be changed.".to_owned(),
        None if state == HealthState::Outage => {
            format!("{share} {} stopped.", if worst == 1 { "is" } else { "are" })
        }
        None => format!("{share} cannot commit puts."),
        Some(_) if !paused.is_empty() => {
            format!("A reshard has paused {}.", Vec::from_iter(paused.iter().copied()).join(", "))
        }
        Some(0) => "Every shard is served, but the next failure can stop writes.".to_owned(),
        Some(1) => "Every shard is served, and any one node may fail.".to_owned(),
        Some(count) => format!("Every shard is served, and any {count} nodes may fail."),
    };
    keyspaces.iter_mut().filter(|keyspace| paused.contains(keyspace.name.as_str())).for_each(add_pause);
    let state = keyspaces.iter().map(|keyspace| keyspace.state).max()?;
    // A node without a vote, such as a standby node, leads no stream.
    let votes = |node: &&types::NodeId| shards.iter().any(|shard| shard.all().any(|voter| voter == **node));
    let full_for_appends =
        Vec::from_iter(conditions.full_for_appends.iter().filter(votes).map(|node| node.0));
    let says = words::with_refused_appends(says, &full_for_appends);
    let (has_users, full_nodes) =
        (conditions.users_in.is_some(), conditions.full.iter().map(|node| node.0).collect());
    Some(ClusterHealth {
        state,
        says,
        failures_tolerated,
        has_users,
        full_nodes,
        full_for_appends,
        keyspaces,
    })
}

/// A pause stops no shard, and does not change the failures that the keyspace tolerates.
fn add_pause(keyspace: &mut KeyspaceHealth) {
    let state = HealthState::Impaired;
    let pause = ShardProblem {
        shards: (0..keyspace.shards).collect(),
        state,
        serves: Service::Nothing.name().to_owned(),
        cause: PAUSE_CAUSE.to_owned(),
        nodes: Vec::new(),
        message: format!("keyspace {}: requests wait, because a reshard copies its shards", keyspace.name),
    };
    keyspace.problems.insert(keyspace.problems.partition_point(|other| other.state >= state), pause);
    keyspace.state = keyspace.state.max(state);
}

fn of_keyspace(shards: &[ShardReplicas], conditions: &Conditions) -> KeyspaceHealth {
    let name = &shards[0].keyspace;
    let verdicts = Vec::from_iter(shards.iter().map(|shard| conditions.health(shard)));
    let mut alike: BTreeMap<(Service, Impairment), (Vec<u32>, BTreeSet<u64>)> = BTreeMap::new();
    for (shard, health) in shards.iter().zip(&verdicts) {
        let Some(impairment) = health.impairment else { continue };
        let (numbers, nodes) = alike.entry((health.service, impairment)).or_default();
        numbers.push(shard.number());
        nodes.extend(health.culprits.iter().map(|node| node.0));
    }
    let problems = Vec::from_iter(alike.into_iter().map(|((service, impairment), (numbers, nodes))| {
        problem(name, service, impairment, numbers, Vec::from_iter(nodes))
    }));
    let zones = BTreeSet::from_iter(verdicts.iter().flat_map(|health| &health.vital_zones));
    KeyspaceHealth {
        name: name.clone(),
        state: problems.first().map_or(HealthState::Ok, |worst| worst.state),
        shards: shards.len() as u32,
        stopped_shards: verdicts.iter().filter(|health| health.service.is_stopped()).count() as u32,
        failures_tolerated: verdicts
            .iter()
            .map(|health| health.spare_nodes)
            .min()
            .flatten()
            .map(|count| count as u32),
        vital_zones: zones.into_iter().cloned().collect(),
        problems,
    }
}

fn problem(
    keyspace: &str,
    service: Service,
    impairment: Impairment,
    shards: Vec<u32>,
    nodes: Vec<u64>,
) -> ShardProblem {
    let (state, served) = match service {
        Service::Nothing => (HealthState::Outage, "nothing is served"),
        Service::StaleReads => (HealthState::Outage, "only stale reads are served"),
        Service::Reads => (HealthState::Impaired, "puts fail"),
        Service::Provisional => (HealthState::Impaired, "writes can only be provisional"),
        Service::Everything => (HealthState::AtRisk, "fewer failures are tolerated"),
    };
    let culprits = if nodes.is_empty() { "the silent links".to_owned() } else { words::nodes(&nodes) };
    let cause = match impairment {
        Impairment::NoQuorum => format!("no quorum is connected; restore {culprits}"),
        Impairment::NoLeader => "no leader is known; see `quorate events`".to_owned(),
        Impairment::NoMeta => format!("no majority of the voters confirms the users; restore {culprits}"),
        Impairment::NoSpace => {
            format!("disks are full; free space on {culprits}, or add nodes if balanced keyspaces fill them")
        }
        Impairment::Silent => format!("replicas are silent; restore {culprits}"),
        Impairment::Lag => format!("replicas lag; let {culprits} catch up"),
    };
    let subject = if keyspace == node::META_NAME {
        "the cluster's metadata".to_owned()
    } else {
        format!("keyspace {}", types::describe_shards(keyspace, &shards))
    };
    let message = format!("{subject}: {served}, because {cause}");
    ShardProblem {
        shards,
        state,
        serves: service.name().to_owned(),
        cause: impairment.name().to_owned(),
        nodes,
        message,
    }
}
