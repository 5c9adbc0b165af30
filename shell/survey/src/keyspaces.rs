//! Summaries of keyspaces, whose size does not depend on the number of shards.

use std::collections::BTreeMap;

use quorate_api::{
    cluster::{KeyspaceSummary, ReplicaSummary},
    replicas::GroupStatus,
    status::Status,
};

use crate::{provisional, suspects};

type Summaries<'a> = BTreeMap<&'a str, KeyspaceSummary>;

/// The summary of each keyspace that has a replica in these statuses, `meta` included. Names and contracts are left
/// empty, since no status has the contracts.
pub fn summaries<'a>(statuses: &[&'a Status]) -> BTreeMap<&'a str, KeyspaceSummary> {
    let mut summaries = Summaries::new();
    add_raft(&mut summaries, statuses);
    add_unled(&mut summaries, statuses);
    for (name, state) in provisional::of(statuses.iter().copied()) {
        let Some(summary) = summaries.get_mut(name.as_str()) else { continue };
        (summary.differences, summary.held) = (state.differences, state.held);
        for replica in &mut summary.replicas {
            replica.degraded = state.degraded.contains_key(&replica.node);
            replica.pending = state.pending.get(&replica.node).copied().unwrap_or(0);
        }
    }
    summaries
}

/// Adds each Raft shard as its best informed node sees it: in the highest term, the leader or else a follower.
fn add_raft<'a>(summaries: &mut Summaries<'a>, statuses: &[&'a Status]) {
    let rank = |group: &GroupStatus, leader: Option<u64>| {
        (group.term, group.role == "leader", leader.is_some(), group.applied_index)
    };
    let mut shards = BTreeMap::<(&str, u32), (&GroupStatus, Option<u64>)>::new();
    for &status in statuses {
        for group in &status.groups {
            let leader = group.leader.filter(|leader| !suspects(status, *leader));
            let best = shards.entry((group.keyspace.as_str(), group.shard)).or_insert((group, leader));
            if rank(group, leader) > rank(best.0, best.1) {
                *best = (group, leader);
            }
        }
    }
    for ((name, _), (group, leader)) in shards {
        let summary = summaries.entry(name).or_default();
        summary.keys += group.keys;
        summary.bytes += group.bytes;
        summary.term = summary.term.max(Some(group.term));
        for node in group.voters.iter().chain(&group.outgoing_voters).chain(&group.learners) {
            replica_of(summary, *node);
        }
        match leader {
            Some(leader) => replica_of(summary, leader).leads += 1,
            None => summary.shards_without_leader += 1,
        }
        for progress in &group.replicas {
            let replica = replica_of(summary, progress.node);
            replica.lag_entries = replica.lag_entries.max(Some(progress.lag_entries));
            replica.lag_ms = replica.lag_ms.max(Some(progress.lag_ms));
        }
    }
}

/// Adds the leaderless and Paxos shards, each with the size of its largest replica.
fn add_unled<'a>(summaries: &mut Summaries<'a>, statuses: &[&'a Status]) {
    let mut sizes = BTreeMap::<(&str, u32), [u64; 3]>::new();
    for &status in statuses {
        for shard in &status.leaderless {
            let size = sizes.entry((shard.keyspace.as_str(), shard.shard)).or_default();
            *size = [shard.keys, shard.bytes, shard.siblings].max(*size);
            let summary = summaries.entry(shard.keyspace.as_str()).or_default();
            // A node that has a status knows its own lag better than its peers do.
            let silent = shard.peers.iter().filter(|peer| statuses.iter().all(|own| own.node != peer.node));
            let lags = silent.map(|peer| (peer.node, peer.lacks_changes));
            for (node, changes) in lags.chain([(status.node, shard.behind_changes)]) {
                let replica = replica_of(summary, node);
                replica.lag_entries = replica.lag_entries.max(Some(changes));
            }
        }
        for shard in &status.paxos {
            let size = sizes.entry((shard.keyspace.as_str(), shard.shard)).or_default();
            *size = [shard.keys, shard.bytes, 0].max(*size);
            replica_of(summaries.entry(shard.keyspace.as_str()).or_default(), status.node);
        }
    }
    for ((name, _), [keys, bytes, siblings]) in sizes {
        let summary = summaries.entry(name).or_default();
        summary.keys += keys;
        summary.bytes += bytes;
        summary.siblings += siblings;
    }
}

/// A node's item in the list of replicas. A missing item is added.
fn replica_of(summary: &mut KeyspaceSummary, node: u64) -> &mut ReplicaSummary {
    let at = summary.replicas.partition_point(|replica| replica.node < node);
    if summary.replicas.get(at).is_none_or(|replica| replica.node != node) {
        summary.replicas.insert(at, ReplicaSummary { node, ..ReplicaSummary::default() });
    }
    &mut summary.replicas[at]
}
