//! The state of the whole cluster, its timeline, and predictions for it. None of them needs a majority.

mod plan;
mod samples;
mod timeline;

use std::{collections::BTreeMap, time::Duration};

use axum::{
    Json,
    http::{Method, Uri},
};
use gateway::NodeHandle;
use quorate_api::{
    cluster::{
        Attention, ClusterNode, ClusterStatus, KeyspaceDetails, KeyspaceSummary, NodeSummary, Warning,
    },
    health::HealthState,
    nodes::{Node, Nodes},
    plan::{PlanRequest, Prediction},
};
use types::{Contract, SYSTEM_KEYSPACE, contract::Replication};

use crate::{
    HttpProblem, RequestState, health, keyspaces, nodes, params,
    route::{Content, Route, parameters::DEADLINE},
    upgrade,
};
pub(crate) use samples::{PeerSamples, status_source};
use samples::{Sample, Snapshot};

/// Most warnings in a response.
const WARNINGS_MAX: usize = 100;
/// Time limit for the progress of changes of nodes, which this node reads from its own replica.
const TOPOLOGY_WAIT: Duration = Duration::from_millis(500);

pub(super) fn routes() -> Vec<Route> {
    let show_summary = "Show the state of all nodes and keyspaces, as this node gathers it from its peers";
    let plan_summary = "Predict how the cluster would behave if nodes or links failed. Nothing is changed";
    vec![
        Route::new(Method::GET, "/v1/cluster", show, "getCluster", show_summary)
            .response(200, Content::json::<ClusterStatus>("This node's view of the current state."))
            .errors(&[400, 429, 503]),
        Route::new(Method::POST, "/v1/plan", plan::predict, "predictFaults", plan_summary)
            .parameters(&[DEADLINE])
            .optional_body(Content::json::<PlanRequest>("The faults."))
            .response(200, Content::json::<Prediction>("The prediction."))
            .errors(&[400, 404, 422, 429, 503]),
        timeline::route(),
    ]
}

/// `GET /v1/cluster`. The node's status needs `monitor`, which makes every keyspace visible.
async fn show(state: RequestState, uri: Uri) -> Result<Json<ClusterStatus>, HttpProblem> {
    let node = state.node()?;
    let status = node.status().await?;
    params::Query::of(&uri)?.end("none")?;
    let upgrade = upgrade::in_body(status.upgrade.clone());
    let reshards = Vec::from_iter(status.reshards.iter().map(keyspaces::reshard_report::status));
    let (shards, own_view) = (status.shards.clone(), status.conditions.clone());
    let snapshot = state.api.peer_samples.gather(&state.api, &node, status).await;
    let Nodes { nodes, changing, progress, .. } = nodes::known(&state, TOPOLOGY_WAIT).await?;
    let (observer, statuses) = (state.node_id().0, snapshot.statuses());
    let mut summaries = survey::keyspaces::summaries(&statuses);
    let meta = summaries.remove(node::META_NAME).unwrap_or_default();
    let summary = |(name, contract): (String, Contract)| {
        let mut summary = summaries.remove(name.as_str()).unwrap_or_default();
        if contract.replication == Replication::Raft {
            // A shard whose replicas are all silent is in no status.
            let led: u32 = summary.replicas.iter().map(|replica| replica.leads).sum();
            summary.shards_without_leader = contract.shards.saturating_sub(led);
        }
        KeyspaceSummary { name, contract: keyspaces::settings(contract), ..summary }
    };
    let keyspaces: Vec<KeyspaceSummary> = contracts(&node).into_iter().map(summary).collect();
    let split = snapshot.current().find_map(|sample| sample.split.clone());
    let alarm =
        split.iter().map(|split| Warning { node: None, keyspace: None, message: split.message.clone() });
    let mut warnings = Vec::from_iter(alarm);
    let conditions = survey::conditions::gathered(own_view, &statuses);
    let health = health::in_body(&shards, &conditions, &reshards)
        .map(|health| survey::split::overrule(health, split.as_ref()));
    for keyspace in health.iter().flat_map(|health| &health.keyspaces) {
        // A pause has a warning of its own.
        let failing = keyspace
            .problems
            .iter()
            .filter(|it| it.state > HealthState::AtRisk && it.cause != health::PAUSE_CAUSE);
        let name = Some(&keyspace.name).filter(|name| *name != node::META_NAME);
        warnings.extend(failing.map(|problem| Warning {
            node: None,
            keyspace: name.cloned(),
            message: problem.message.clone(),
        }));
    }
    let standby = snapshot.standby();
    warnings.extend(survey::warnings::of(&statuses, standby.as_ref()));
    let warnings_omitted = warnings.len().saturating_sub(WARNINGS_MAX) as u64;
    warnings.truncate(WARNINGS_MAX);
    let mut tolerance = survey::tolerance(observer, &shards, &conditions);
    if let Some(health) =
        health.as_ref().filter(|it| it.state > HealthState::AtRisk && tolerance.failures.is_some())
    {
        tolerance.says = format!("{} {}", health.says, tolerance.says);
    }
    let tolerances = survey::keyspace_tolerances(&shards, &conditions);
    let details = |summary @ KeyspaceSummary { name, .. }: &KeyspaceSummary| KeyspaceDetails {
        name: name.clone(),
        stream_bytes: stream_bytes(&snapshot, summary),
        failures_tolerated: tolerances.get(name.as_str()).copied().unwrap_or(tolerance.failures),
    };
    let keyspace_details = keyspaces.iter().map(details).collect();
    let data_nodes = nodes::data_nodes(&node.topology().borrow());
    Ok(Json(ClusterStatus {
        observer,
        cluster: state.cluster().to_string(),
        gathered: true,
        tolerance,
        nodes: nodes.into_iter().map(|member| with_status(member, &snapshot)).collect(),
        changing,
        progress,
        upgrade,
        leader: meta.replicas.iter().find(|replica| replica.leads > 0).map(|replica| replica.node),
        attention: attention(&snapshot, &keyspaces),
        keyspaces,
        warnings,
        warnings_omitted,
        keyspace_details,
        data_nodes,
        health,
        standby,
        split,
        reshards,
    }))
}

/// The size of a keyspace's streams, if it is known for all shards. This node's replicas come first.
fn stream_bytes(
    snapshot: &Snapshot,
    KeyspaceSummary { name, contract, .. }: &KeyspaceSummary,
) -> Option<u64> {
    if contract.replication.as_deref() != Some(Replication::Raft.name()) {
        return Some(0);
    }
    let samples = || [&*snapshot.own].into_iter().chain(snapshot.current());
    let of_shard = |shard| samples().find_map(|sample| sample.stream_bytes.get(name)?.get(&shard).copied());
    (0..contract.shards?).map(of_shard).sum()
}

/// The contracts of the keyspaces that `GET /v1/keyspaces` lists.
fn contracts(node: &NodeHandle) -> BTreeMap<String, Contract> {
    let mut contracts = node.contracts();
    contracts.retain(|name, _| name != SYSTEM_KEYSPACE && types::shard::split_successor(name).is_none());
    contracts
}

fn with_status(member: Node, snapshot: &Snapshot) -> ClusterNode {
    let last = snapshot.last.get(&member.node);
    ClusterNode {
        silent: snapshot.is_silent(member.node),
        age_ms: last.map(|last| last.at.elapsed().as_millis() as u64),
        status: last.map(|last| summary_of(&last.sample)),
        member,
    }
}

fn summary_of(Sample { status, links, requests, .. }: &Sample) -> NodeSummary {
    NodeSummary {
        uptime_ms: status.uptime_ms,
        ready: status.ready,
        healthy: status.healthy,
        pending_requests: status.pending_requests,
        disk: status.disk,
        log_sync_us: status.log.sync_us,
        links: links.clone(),
        requests: requests.clone(),
    }
}

fn attention(snapshot: &Snapshot, keyspaces: &[KeyspaceSummary]) -> Attention {
    let sum = |count: fn(&KeyspaceSummary) -> u64| keyspaces.iter().map(count).sum::<u64>();
    Attention {
        lost_writes: snapshot.current().map(|sample| sample.lost_writes).max().unwrap_or(0),
        differences: sum(|keyspace| keyspace.differences),
        held: sum(|keyspace| keyspace.held),
        pending: sum(|keyspace| keyspace.replicas.iter().map(|replica| replica.pending).max().unwrap_or(0)),
        siblings: sum(|keyspace| keyspace.siblings),
    }
}
