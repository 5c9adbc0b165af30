//! Status of this node, and of the cluster as it sees it.

use std::collections::BTreeSet;

use access::Need;
use axum::{
    Json,
    http::{Method, Uri},
};
use gateway::{
    Gateway, KEYSPACE_DEFAULT,
    member::{Member, reachable},
};
use node::{
    ClockStatus, GroupStatus, LeaderlessStatus, NodeStatus, PeerClock, SpaceLevel, slow_log::LogStatus,
    suspicion::PeerStatus,
};
use quorate_api::{
    keyspaces::ShardLeaders,
    status::{self as api, Status},
};
use types::{
    NodeId, Timing, describe_shards,
    limits::VALUE_BYTES_MAX,
    shard::split_successor,
    topology::{Impairment, NodeState, Service, ShardReplicas},
};

use super::{HttpApi, HttpProblem, RequestState, disk_space};
use crate::keyspaces::reshard_report;
use crate::{
    health, idempotency, nodes, params, path, placer, replicas,
    route::{Content, Route, parameters::KEYSPACE},
};

pub(super) fn routes() -> Vec<Route> {
    let summary = "Show this node's view of itself and the cluster";
    let leaders_summary = "Show the leaders of a keyspace's shards, as this node knows them";
    vec![
        Route::new(Method::GET, "/v1/status", status, "getStatus", summary)
            .response(200, Content::json::<Status>("This node's view of the current state."))
            .errors(&[429, 503]),
        Route::new(Method::GET, "/v1/keyspaces/{keyspace}/leaders", leaders, "getLeaders", leaders_summary)
            .parameters(&[KEYSPACE])
            .response(200, Content::json::<ShardLeaders>("This node's view of the current state."))
            .errors(&[400, 429, 503]),
    ]
}

/// `GET /v1/keyspaces/{keyspace}/leaders`: the part of the status with which a keyspace's clients choose a node.
async fn leaders(state: RequestState, uri: Uri) -> Result<Json<ShardLeaders>, HttpProblem> {
    let keyspace = path::keyspace(&uri)?;
    params::Query::of(&uri)?.end("none")?;
    let status = state.node()?.under(vec![Need::Visible(keyspace.clone().into())]).status().await?;
    Ok(Json(ShardLeaders { leaders: leaders_of(&status, &keyspace) }))
}

fn leaders_of(status: &NodeStatus, keyspace: &str) -> Vec<Option<u64>> {
    let own = |shard| status.groups.iter().find(|group| group.keyspace == keyspace && group.shard == shard);
    let leaders = (0..).map_while(|shard| match status.remote_shard(keyspace, shard) {
        Some(remote) => Some(remote.leader),
        None => Some(own(shard)?.leader),
    });
    leaders.map(|leader| leader.map(|leader| leader.0)).collect()
}

/// `GET /v1/status`.
async fn status(state: RequestState) -> Result<Json<Status>, HttpProblem> {
    let status = state.node()?.status().await?;
    let (disk_usage, waste_bytes) = (Some(disk_space::usage(&status.disk)), Some(status.disk.waste_bytes));
    let view = state.view()?;
    let data_nodes = nodes::data_nodes(&view.topology().borrow());
    let is_data = data_nodes.contains(&status.node.0);
    let spread = view.contracts().into_iter().filter(|(_, contract)| is_data || contract.is_placed());
    let shard_leaders = spread.map(|(name, _)| (name.clone(), leaders_of(&status, &name))).collect();
    let reshards = Vec::from_iter(status.reshards.iter().map(reshard_report::status));
    let health = health::in_body(&status.shards, &status.conditions, &reshards);
    let superseded = status.leaderless.iter().filter(|shard| shard.superseded > 0);
    let keyspaces_with_conflicts = superseded.map(|shard| shard.keyspace.clone()).collect();
    let (lost_items, standby) = (Some(status.lost_items).filter(|items| *items > 0), standby(&status));
    let status = in_body(&state.api, status);
    let split = state.api.old_side.split(&status);
    Ok(Json(Status {
        lost_items,
        keyspaces_with_conflicts,
        standby,
        disk_usage,
        waste_bytes,
        data_nodes,
        shard_leaders,
        health: health.map(|health| survey::split::overrule(health, split.as_ref())),
        split,
        reshards,
        ..status
    }))
}

/// This node's view of the standby side.
pub(super) fn standby(status: &NodeStatus) -> Option<api::StandbyStatus> {
    let node::StandbyStatus {
        nodes,
        is_switching,
        time_ms,
        lag_ms,
        nodes_needed,
        joining,
        slowest,
        partial,
        uncopied,
    } = status.standby.clone()?;
    let from_standby = nodes.contains(&status.node);
    let nodes = nodes.into_iter().map(|node| node.0).collect();
    Some(api::StandbyStatus {
        nodes,
        switching: is_switching,
        time_ms,
        lag_ms,
        nodes_needed: nodes_needed as u64,
        joining: joining.into_iter().map(|node| node.0).collect(),
        slowest,
        partial,
        from_standby,
        uncopied,
    })
}

/// The part of this node's status that clients and peers both get.
pub(super) fn in_body(http: &HttpApi, status: NodeStatus) -> Status {
    let state = &http.gateway;
    let has_leaders = status.serving_groups().all(|group| group.leader.is_some());
    let ready = has_leaders && not_ready(state, &status).is_empty();
    let mut warnings = warnings(state, Some(&status));
    // The probes leave these warnings out, since they would tell anybody which API is open.
    warnings.extend(state.setup_warning());
    warnings.extend(waiting_transactions(&status.groups));
    warnings.extend(restores(&status.groups));
    warnings.extend(
        status.reshards.iter().filter(|it| !it.is_paused).map(|it| reshard_report::status(it).message),
    );
    warnings.extend(state.weaker_peer_warnings());
    warnings.extend(state.access_warnings());
    warnings.extend(state.issuer_warnings());
    warnings.extend(state.shards_warning());
    warnings.extend(state.kafka_warnings());
    warnings.extend(state.cut_warning().filter(|_| status.groups.iter().any(|group| group.crossed)));
    warnings.extend(stalled_changes(&status));
    warnings.extend(placer::warnings(state, &status));
    warnings.extend(status.idempotency.iter().filter_map(idempotency::short_window));
    warnings.extend(status.scrub.warning());
    warnings.extend(disk_space::snapshot_warning(&status.disk));
    warnings.extend(status.groups.iter().filter_map(disk_space::quota_warning));
    let NodeStatus {
        node,
        members,
        timing,
        groups,
        shards,
        conditions,
        remote_shards,
        leaderless,
        paxos,
        pending_requests,
        disk_has_space,
        disk,
        hlc,
        hlc_refused,
        clock: _,
        peers,
        log,
        reshards: _,
        idempotency: _,
        lost_writes: _,
        lost_items: _,
        upgrade: _,
        change_waits: _,
        placer: _,
        scrub: _,
        standby: _,
    } = status;
    let Timing { tick_ms, heartbeat_ticks, election_ticks, no_quorum_after_ms } = timing;
    let LogStatus { sync_us, hand_overs, last_hand_over_ms } = log;
    let group = groups.iter().find(|group| group.keyspace == KEYSPACE_DEFAULT && group.shard == 0);
    let remote = remote_shards.iter().find(|shard| shard.keyspace == KEYSPACE_DEFAULT && group.is_none());
    let announced = state.members();
    let own = |id: NodeId| announced.iter().find(move |member| member.node == id.0);
    let mut body = Status {
        node: node.0,
        pid: std::process::id(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        cluster: state.cluster().to_string(),
        uptime_ms: state.uptime_ms(),
        http: http.address.to_string(),
        ready,
        healthy: ready && disk_has_space,
        role: group.map(|group| group.role.name().to_owned()),
        term: group.map(|group| group.term).or(remote.and_then(|shard| shard.term)),
        leader: group
            .and_then(|group| group.leader)
            .or(remote.and_then(|shard| shard.leader))
            .map(|leader| leader.0),
        commit_index: group.map(|group| group.commit_index),
        applied_index: group.map(|group| group.applied_index),
        pending_requests,
        disk_has_space,
        disk: disk_space::in_body(disk),
        warnings,
        hlc: hlc.to_string(),
        hlc_refused,
        timing: api::Timing { tick_ms, heartbeat_ticks, election_ticks, no_quorum_after_ms },
        members: members.into_iter().map(|id| listed(id, own(id), http)).collect(),
        peers: peers.into_iter().map(peer).collect(),
        log: api::LogStatus { sync_us, hand_overs, last_hand_over_ms },
        groups: groups.into_iter().map(replicas::group).collect(),
        leaderless: leaderless.into_iter().map(replicas::leaderless).collect(),
        paxos: paxos.into_iter().map(replicas::paxos).collect(),
        disk_usage: None,
        waste_bytes: None,
        data_nodes: Vec::new(),
        shard_leaders: Default::default(),
        health: None,
        lost_items: None,
        keyspaces_with_conflicts: BTreeSet::new(),
        standby: None,
        split: None,
        reshards: Vec::new(),
    };
    let topology = state.view().ok().map(|view| view.topology().borrow().clone());
    let of_disks = |topology| survey::disks::warning(topology, &shards, &body.groups, &conditions.full);
    body.warnings.extend(topology.as_deref().and_then(of_disks));
    body.warnings.extend(http.old_side.warnings(&body));
    body
}

/// The keyspaces that a restore fills. The copy of a reshard has a report of its own.
fn restores(groups: &[GroupStatus]) -> impl Iterator<Item = String> {
    let filled =
        groups.iter().filter(|group| group.is_restoring && split_successor(&group.keyspace).is_none());
    BTreeSet::from_iter(filled.map(|group| &group.keyspace)).into_iter().map(|name| {
        format!(
            "keyspace {name:?} is being restored, so reads may see a part of its data; if `quorate restore` no longer \
             runs, repeat it"
        )
    })
}

fn peer(PeerStatus { node, silent_ms, phi, suspected, log_sync_us }: PeerStatus) -> api::PeerStatus {
    api::PeerStatus { node: node.0, silent_ms, phi: phi.map(|phi| phi.as_f64()), suspected, log_sync_us }
}

fn listed(node: NodeId, member: Option<&Member>, http: &HttpApi) -> api::Member {
    let here = || {
        let peer = member.and_then(|member| member.peer.as_deref());
        reachable(&http.address.to_string(), peer).filter(|_| node == http.gateway.node_id())
    };
    api::Member {
        node: node.0,
        peer: member.and_then(|member| member.peer.clone()),
        http: member.and_then(|member| member.http.clone()).or_else(here),
        zone: member.and_then(|member| member.zone.clone()),
    }
}

/// Problems that an operator should fix, although the node can serve.
pub(super) fn warnings(state: &Gateway, status: Option<&NodeStatus>) -> Vec<String> {
    let mut warnings = state.credentials().warnings();
    warnings.extend(state.known_members().map(|members| members.refusals()).unwrap_or_default());
    warnings.extend(status.and_then(|status| disk_space::warning(&status.disk)));
    warnings.extend(status.iter().flat_map(|status| &status.groups).filter_map(differences));
    warnings.extend(state.slow_link_warning());
    warnings.extend(status.and_then(|status| wrong_clock(&status.clock)));
    warnings.extend(status.iter().flat_map(|status| &status.leaderless).filter_map(long_values));
    warnings
}

/// The stalls of changes of the nodes. A node without a leader may be the one that is cut off, and reports none.
fn stalled_changes(status: &NodeStatus) -> impl Iterator<Item = String> {
    let has_leader = status.groups.first().is_some_and(|meta| meta.leader.is_some());
    status
        .change_waits
        .iter()
        .filter(move |wait| has_leader && wait.reason.is_stalled())
        .map(|wait| wait.message.clone())
}

/// A warning for each keyspace in which the shards that this node leads have transactions that wait for other shards.
fn waiting_transactions(groups: &[GroupStatus]) -> Vec<String> {
    let mut waiting =
        Vec::from_iter(groups.iter().filter(|group| !group.open_transactions.waits_for.is_empty()));
    waiting.sort_by_key(|group| (&group.keyspace, group.shard));
    let warnings = waiting.chunk_by(|one, next| one.keyspace == next.keyspace).map(|shards| {
        let (name, open) = (&shards[0].keyspace, || shards.iter().map(|shard| &shard.open_transactions));
        let awaited = BTreeSet::from_iter(open().flat_map(|open| open.waits_for.iter().copied()));
        format!(
            "transactions in {} wait for {}: {} open, the oldest for {} s. Their keys stay unavailable until the \
             awaited shards serve; start or reconnect their nodes",
            describe_shards(name, &Vec::from_iter(shards.iter().map(|shard| shard.shard))),
            describe_shards(name, &Vec::from_iter(awaited)),
            open().map(|open| open.parts + open.decisions).sum::<u32>(),
            open().map(|open| open.oldest_ms / 1_000).max().unwrap_or(0),
        )
    });
    warnings.collect()
}

/// Warning that merging has made values of a leaderless shard longer than a client may write them.
fn long_values(shard: &LeaderlessStatus) -> Option<String> {
    let (key, bytes) = shard.longest_value.as_ref()?;
    Some(format!(
        "key \"{}\" of {} has {bytes} bytes after merging, more than the limit of {VALUE_BYTES_MAX}: shorten or \
         delete it (such keys in the shard: {})",
        key.escape_ascii(),
        shard.keyspace,
        shard.long_values
    ))
}

/// Warning that this node's wall clock disagrees with the clocks of other nodes.
fn wrong_clock(clock: &ClockStatus) -> Option<String> {
    let lead = |ahead_ms: i64| {
        let direction = if ahead_ms > 0 { "ahead of" } else { "behind" };
        format!("{:.1} s {direction}", ahead_ms.unsigned_abs() as f64 / 1_000.0)
    };
    if clock.correction_ms != 0 {
        return Some(format!(
            "the wall clock is {} the majority's, whose time this node uses instead: correct the clock",
            lead(clock.correction_ms.saturating_neg())
        ));
    }
    let describe = |peer: &PeerClock| {
        format!("the wall clock of node {} is {} this node's", peer.node, lead(peer.ahead_ms))
    };
    let peers: Vec<String> = clock.peers.iter().filter(|peer| peer.disagrees).map(describe).collect();
    (!peers.is_empty()).then(|| format!("{}: synchronize the clocks", peers.join(", and ")))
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
        "this node's replica of {keyspace} differs from the majority (found at index {index}), and serves no reads \
         until it is rebuilt"
    ))
}

fn shard_name(group: &GroupStatus) -> String {
    describe_shards(&group.keyspace, group.group.shard_number().as_slice())
}

fn no_leader(group: &GroupStatus) -> Option<String> {
    group.leader.is_none().then(|| format!("no leader is known for {}", shard_name(group)))
}

fn incomplete(group: &GroupStatus) -> Option<String> {
    group.is_new.then(|| format!("this node still copies {}", shard_name(group)))
}

/// Whether this node leaves, but keeps replicas until an operator acts. Its clients need not move yet.
fn is_removal_stalled(state: &Gateway, status: &NodeStatus) -> bool {
    status.change_waits.iter().any(|wait| wait.is_stalled)
        && status.shards.iter().any(|shard| shard.all().any(|node| node == status.node))
        && state.view().is_ok_and(|view| {
            view.topology().borrow().in_state(NodeState::Leaving).any(|replica| replica.node == status.node)
        })
}

/// Reason why clients should use another node: this node has not joined the cluster yet, or leaves it.
fn outside(state: &Gateway) -> Option<String> {
    if let Some(reason) = state.known_members()?.joining() {
        return Some(reason);
    }
    let own = state.view().ok()?.topology().borrow().nodes.get(&state.node_id()).map(|record| record.state);
    match own {
        Some(NodeState::Learner | NodeState::Active | NodeState::Data) => None,
        Some(NodeState::Leaving | NodeState::Lost) => Some("this node is leaving the cluster".to_owned()),
        None => Some("this node has not joined the cluster yet".to_owned()),
    }
}

/// Reasons why the node cannot serve one keyspace now, not even in a degraded way; empty if it can.
pub(super) fn not_serving(state: &RequestState, status: &NodeStatus, keyspace: &str) -> Vec<String> {
    let groups = || status.settled_groups().filter(|group| group.keyspace == keyspace);
    let needs_leader =
        |group: &&GroupStatus| group.provisional.as_ref().is_none_or(|of| of.degraded.is_none());
    let mut reasons: Vec<String> = groups().filter(needs_leader).filter_map(no_leader).collect();
    reasons.extend(groups().filter_map(differs));
    reasons.extend(groups().filter_map(incomplete).chain(outside(state)));
    let unled = status.remote_shards.iter().filter(|of| of.keyspace == keyspace && of.leader.is_none());
    reasons.extend(unled.map(|of| format!("no leader is known for shard {} of {keyspace}", of.shard)));
    let mut shards = status.shards.iter().filter(|shard| shard.keyspace == keyspace);
    if shards.any(|shard| status.conditions.health(shard).impairment == Some(Impairment::NoMeta)) {
        reasons.push("this node cannot confirm its users with a majority of the voters".to_owned());
    }
    let is_connected = status.groups.first().is_some_and(|meta| meta.leader.is_some());
    let forwards = state.view().is_ok_and(|view| {
        let is_data = view.topology().borrow().is_data(status.node);
        view.contract(keyspace).is_some_and(|contract| contract.is_placed() || is_data && is_connected)
    });
    let is_served = forwards
        || groups().next().is_some()
        || status.leaderless.iter().any(|of| of.keyspace == keyspace)
        || status.paxos.iter().any(|of| of.keyspace == keyspace && of.majority);
    if !is_served {
        reasons.push(format!("keyspace {keyspace:?} has no replica in service on this node"));
    }
    reasons
}

/// Reasons why the node should get no traffic, for one keyspace or for any; empty if it may.
pub(super) fn not_fit_for_traffic(
    state: &RequestState,
    status: &NodeStatus,
    keyspace: Option<&str>,
) -> Vec<String> {
    let is_degraded = |shard: &ShardReplicas| {
        let own = status.groups.iter().find(|group| group.group == shard.group);
        own.and_then(|group| group.provisional.as_ref()).is_some_and(|of| of.degraded.is_some())
    };
    let is_served = |shard: &ShardReplicas| match status.conditions.health(shard).service {
        Service::Provisional => is_degraded(shard),
        service => !service.is_stopped(),
    };
    let shards = status.shards.iter().skip(1).filter(|shard| {
        split_successor(&shard.keyspace).is_none() && keyspace.is_none_or(|name| shard.keyspace == name)
    });
    let mut reasons = Vec::new();
    if !shards.clone().any(is_served) {
        let scope = keyspace.map(|name| format!(" of keyspace {name:?}")).unwrap_or_default();
        reasons.push(format!("this node can serve no shard{scope}"));
    }
    let led = || status.serving_groups().filter(|group| group.leader.is_some());
    // A disk without room for entries cannot catch up, and clients must reach its node to delete data.
    if status.disk.room >= SpaceLevel::Following || led().next().is_none() {
        reasons.extend(state.known_members().and_then(|members| members.not_caught_up_with_leaders()));
    }
    reasons.extend(led().filter_map(incomplete));
    reasons.extend(outside(state).filter(|_| !is_removal_stalled(state, status)));
    let contracts = shards.map(|shard| shard.contract);
    reasons.extend(state.not_admitting().or_else(|| state.users_outdated(&state.caller, contracts)));
    reasons
}

/// Reasons why the node cannot serve its own replicas, or another node must not stop yet; empty if it is ready.
pub(super) fn not_ready(state: &Gateway, status: &NodeStatus) -> Vec<String> {
    let members = state.known_members();
    let not_caught_up = members.and_then(|members| members.not_caught_up());
    // Requests wait for an election. If the probe failed meanwhile, one leader's failure would take out all nodes.
    let is_failing_over = |group: &GroupStatus| {
        let is_brief = group.no_leader_ms.is_none_or(|ms| ms < status.timing.refused_within_ms());
        not_caught_up.is_none() && group.commit_index > 0 && is_brief
    };
    let mut reasons: Vec<String> =
        status.serving_groups().filter(|group| !is_failing_over(group)).filter_map(no_leader).collect();
    reasons.extend(members.and_then(|members| members.no_quorum_contact(status)));
    // A full disk cannot catch up, and clients must reach its node to delete data.
    reasons.extend(not_caught_up.filter(|_| status.disk_has_space));
    reasons.extend(status.groups.iter().filter_map(differs));
    reasons.extend(status.serving_groups().filter_map(incomplete).chain(outside(state)));
    reasons.extend(state.not_admitting());
    let started =
        status.groups.len() - 1 + status.remote_shards.len() + status.leaderless.len() + status.paxos.len();
    if started == 0 && reasons.is_empty() {
        reasons.push("no keyspace has started yet".to_owned());
    }
    reasons
}
