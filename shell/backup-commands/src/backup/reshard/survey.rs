//! The nodes' facts for a restore: their space, and the state of the keyspace that it replaces.

use std::collections::BTreeMap;

use backup::KeyspaceContent;
use backups::capacity::{Capacity, CopySize};
use cli_support::{client::Call, failure::Failure, provisional::words::counted};
use indicatif::HumanBytes;
use quorate::{
    Client,
    api::{
        health::{ClusterHealth, HealthState},
        reshard::{Reshard, ReshardState},
    },
    wire::Endpoint,
};
use tokio::task::JoinSet;

use crate::backup::{PROBE_TIMEOUT, parts::address_of, prepare::KeyspaceRestore};

/// The responses of all nodes that could be reached.
pub struct NodeSurvey {
    pub running: Option<Reshard>,
    /// Whether a problem of nodes stops shards of the keyspace.
    pub has_outage: bool,
    pub capacity: Capacity,
}

/// The size of a keyspace that a restore fills. `saved` is the keyspace in the backup.
fn size_of_restore(planned: &KeyspaceContent, saved: &KeyspaceContent) -> CopySize {
    let total = |of: fn(&backup::ShardContent) -> u64| saved.shards.iter().map(of).sum();
    let records = planned.shards.first().map_or(0, |shard| shard.once);
    CopySize { keys: total(|it| it.keys), bytes: total(|it| it.bytes + it.streams.bytes), records }
}

impl NodeSurvey {
    /// The client's endpoints and those that the nodes announce, and the numbers of all nodes.
    pub async fn endpoints(client: &Client) -> Result<(Vec<Endpoint>, Vec<u64>), Failure> {
        let nodes = client.nodes().send().await?.into_result().nodes;
        let mut endpoints = client.endpoints().to_vec();
        let announced = nodes.iter().filter_map(|node| address_of(client, node));
        endpoints.extend(announced.filter(|endpoint| !client.endpoints().contains(endpoint)));
        Ok((endpoints, nodes.iter().map(|node| node.node).collect()))
    }

    /// Asks all nodes about a keyspace, which need not exist.
    pub async fn of(client: &Client, name: &str) -> Result<NodeSurvey, Failure> {
        let first = client.keyspace(name).reshard_state().send().await?.into_result();
        let ((endpoints, mut silent), mut calls) = (NodeSurvey::endpoints(client).await?, JoinSet::new());
        for endpoint in endpoints {
            let call = client.keyspace(name).reshard_state();
            calls.spawn(async move { call.response_of(&endpoint, PROBE_TIMEOUT).await });
        }
        let (running, mut states) = (first.running.clone(), BTreeMap::from([(first.node, first)]));
        states.extend(
            calls.join_all().await.into_iter().flatten().map(|state| (state.node, state.into_result())),
        );
        silent.retain(|node| !states.contains_key(node));
        // The caller may lack the permission for the status.
        let status = client.status().send().await.ok();
        let health =
            status.and_then(|it| serde_json::from_value::<ClusterHealth>(it.json()["health"].take()).ok());
        let own = health.into_iter().flat_map(|health| health.keyspaces).filter(|it| it.name == name);
        let has_outage =
            own.flat_map(|it| it.problems).any(|it| it.state == HealthState::Outage && !it.nodes.is_empty());
        Ok(NodeSurvey { running, has_outage, capacity: Capacity { states, silent } })
    }

    /// Fails if the shards of a plan would exceed a limit. `saved` is the keyspace in the backup.
    pub fn check_space(&self, planned: &KeyspaceContent, saved: &KeyspaceContent) -> Result<(), Failure> {
        let size = size_of_restore(planned, saved);
        let lines = [
            self.capacity.lack_of_space(size, planned.contract),
            self.capacity.excess_of_records(size.records),
        ];
        match Vec::from_iter(lines.into_iter().flatten()).as_slice() {
            [] => Ok(()),
            lines => Err(Failure::error(format!("nothing was changed: {}", lines.join("; ")))
                .next("free disk space or raise the limit, or pass --drop idempotency-keys")),
        }
    }

    /// Fails unless a majority of the nodes has room for these keyspaces beside the data that they replace, whose space
    /// returns only later. The records of streams and of the audit log need more free space than keys.
    pub fn check_replacement(&self, chosen: &[KeyspaceRestore<'_>], is_audited: bool) -> Result<(), Failure> {
        let size = |it: &KeyspaceRestore<'_>| {
            self.capacity.disk_bytes(size_of_restore(it.content, it.saved), it.content.contract)
        };
        let needed: u64 = chosen.iter().map(size).sum();
        let appends = is_audited || chosen.iter().any(|it| !it.details.streams.is_empty());
        let spare = |state: &ReshardState| state.append_spare_bytes.filter(|_| appends).or(state.spare_bytes);
        let hosts = chosen.iter().take(1).flat_map(|first| self.capacity.hosts(first.content.contract));
        let mut spares = Vec::from_iter(hosts.filter_map(|state| Some((spare(state)?, state.node))));
        spares.sort_unstable_by_key(|spare| std::cmp::Reverse(*spare));
        match spares.get(spares.len() / 2) {
            Some(&(spare, node)) if spare <= needed => Err(Failure::error(format!(
                "nothing was changed: the backup needs at least {} on each node, and node {node} has only {} to spare",
                HumanBytes(needed),
                HumanBytes(spare)
            ))
            .next("free disk space, or delete the old data yourself, and wait until its space has returned")),
            _ => Ok(()),
        }
    }

    /// A sentence about the keyspace's writes since its backup, if it has the same shards and later revisions.
    pub fn later_writes(&self, saved: &KeyspaceContent) -> Option<String> {
        let shards = Some(self.capacity.shards()).filter(|shards| shards.len() == saved.shards.len())?;
        let later: u64 = shards
            .iter()
            .zip(&saved.shards)
            .map(|(now, then)| now.revision.saturating_sub(then.revision))
            .sum();
        (later > 0).then(|| {
            format!(
                "keyspace {} is {} ahead of its backup, and the restore discards those writes",
                saved.name,
                counted(later, "revision")
            )
        })
    }
}
