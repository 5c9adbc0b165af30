//! Status of this node, and of the cluster as it sees it.

use axum::Json;
use gateway::{
    KEYSPACE_DEFAULT,
    member::{Member, reachable},
};
use node::{
    DiskStatus, GroupStatus, LeaderlessStatus, NodeStatus, PaxosStatus, slow_log::LogStatus,
    suspicion::PeerStatus,
};
use serde::Serialize;
use types::{Hlc, NodeId, Role, Timing};

use super::{HttpProblem, RequestState, disk_space};

#[derive(Serialize)]
pub(super) struct Status {
    node: NodeId,
    pid: u32,
    version: &'static str,
    cluster: String,
    uptime_ms: u64,
    http: String,
    ready: bool,
    healthy: bool,
    role: Option<Role>,
    term: Option<u64>,
    leader: Option<NodeId>,
    commit_index: Option<u64>,
    applied_index: Option<u64>,
    pending_requests: u64,
    disk_has_space: bool,
    disk: DiskStatus,
    warnings: Vec<String>,
    hlc: Hlc,
    hlc_refused: u64,
    timing: Timing,
    members: Vec<Listed>,
    peers: Vec<PeerStatus>,
    log: LogStatus,
    groups: Vec<GroupStatus>,
    leaderless: Vec<LeaderlessStatus>,
    paxos: Vec<PaxosStatus>,
}

#[derive(Serialize)]
struct Listed {
    node: NodeId,
    peer: Option<String>,
    http: Option<String>,
    zone: Option<String>,
}

/// `GET /v1/status`.
pub(super) async fn status(state: RequestState) -> Result<Json<Status>, HttpProblem> {
    let status = state.node()?.status().await?;
    let ready = not_ready(&status).is_empty();
    let group = status.groups.iter().find(|group| group.keyspace == KEYSPACE_DEFAULT);
    let own = |id: NodeId| state.members().iter().find(move |member| member.node == id.0);
    Ok(Json(Status {
        node: state.node_id(),
        pid: std::process::id(),
        version: env!("CARGO_PKG_VERSION"),
        cluster: state.cluster().to_string(),
        uptime_ms: state.uptime_ms(),
        http: state.http().to_string(),
        ready,
        healthy: ready && status.disk_has_space,
        role: group.map(|group| group.role),
        term: group.map(|group| group.term),
        leader: group.and_then(|group| group.leader),
        commit_index: group.map(|group| group.commit_index),
        applied_index: group.map(|group| group.applied_index),
        pending_requests: status.pending_requests,
        disk_has_space: status.disk_has_space,
        disk: status.disk,
        warnings: warnings(&state, Some(&status)),
        hlc: status.hlc,
        hlc_refused: status.hlc_refused,
        timing: status.timing,
        members: status.members.iter().map(|id| listed(*id, own(*id), &state)).collect(),
        peers: status.peers,
        log: status.log,
        groups: status.groups,
        leaderless: status.leaderless,
        paxos: status.paxos,
    }))
}

fn listed(node: NodeId, member: Option<&Member>, state: &RequestState) -> Listed {
    let here = || {
        let peer = member.and_then(|member| member.peer.as_deref());
        reachable(&state.http().to_string(), peer).filter(|_| node == state.node_id())
    };
    Listed {
        node,
        peer: member.and_then(|member| member.peer.clone()),
        http: member.and_then(|member| member.http.clone()).or_else(here),
        zone: member.and_then(|member| member.zone.clone()),
    }
}

/// Problems that an operator should fix, although the node can serve.
pub(super) fn warnings(state: &RequestState, status: Option<&NodeStatus>) -> Vec<String> {
    let mut warnings = state.credentials().warnings();
    warnings.extend(state.known_members().map(|members| members.refusals()).unwrap_or_default());
    warnings.extend(status.and_then(|status| disk_space::warning(&status.disk)));
    warnings.extend(status.iter().flat_map(|status| &status.groups).filter_map(differences));
    warnings
}

/// Warning that replicas of a group differ, on any nodes.
fn differences(group: &GroupStatus) -> Option<String> {
    let compared = group.compared.as_ref()?;
    let (nodes, says) = match compared.majority {
        true => (&compared.differing, "differ from the majority, and serve no reads until they are rebuilt"),
        false => (
            &compared.nodes,
            "differ, and no majority has the same state: compare them, and rebuild the wrong ones",
        ),
    };
    let names = nodes.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
    let (keyspace, index) = (&group.keyspace, compared.index);
    (!nodes.is_empty()).then(|| format!("replicas of {keyspace} on nodes {names} {says} (index {index})"))
}

/// Warning that this node's replica is not read, since it differs from the others.
fn differs(group: &GroupStatus) -> Option<String> {
    let (keyspace, index) = (&group.keyspace, group.differs_at_index?);
    Some(format!(
        "this node's replica of {keyspace} differs from the majority (found at index {index}), and serves no reads until it is rebuilt"
    ))
}

fn no_leader(group: &GroupStatus) -> Option<String> {
    group
        .leader
        .is_none()
        .then(|| format!("no leader is known for {} (group {})", group.keyspace, group.group))
}

/// Reasons why the node cannot serve one keyspace now, not even in a degraded way; empty if it can.
pub(super) fn not_serving(status: &NodeStatus, keyspace: &str) -> Vec<String> {
    let groups = || status.groups.iter().filter(|group| group.keyspace == keyspace);
    let needs_leader =
        |group: &&GroupStatus| group.provisional.as_ref().is_none_or(|of| of.degraded.is_none());
    let mut reasons: Vec<String> = groups().filter(needs_leader).filter_map(no_leader).collect();
    reasons.extend(groups().filter_map(differs));
    let is_served = groups().next().is_some()
        || status.leaderless.iter().any(|of| of.keyspace == keyspace)
        || status.paxos.iter().any(|of| of.keyspace == keyspace && of.majority);
    if !is_served {
        reasons.push(format!("keyspace {keyspace:?} has no replica in service on this node"));
    }
    reasons
}

/// Reasons why the node cannot serve every keyspace now; empty if it can.
pub(super) fn not_ready(status: &NodeStatus) -> Vec<String> {
    let mut reasons: Vec<String> = status.groups.iter().filter_map(no_leader).collect();
    reasons.extend(status.groups.iter().filter_map(differs));
    let started = status.groups.len() - 1 + status.leaderless.len() + status.paxos.len();
    if started == 0 && reasons.is_empty() {
        reasons.push("no keyspace has started yet".to_owned());
    }
    reasons
}
