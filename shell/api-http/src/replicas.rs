//! This node's replicas of keyspaces: their state hashes, their rebuild, and their status in bodies.

use access::Need;
use axum::{
    Json,
    http::{Method, StatusCode, Uri},
    response::{IntoResponse, Response},
};
use gateway::{ReplicaView, Scrub, tasks::spawn_blocking};
use node::{
    ComparisonResult, GroupStatus, LeaderlessStatus, PaxosStatus, PeerReplica, ReplicaStatus,
    degrade::ProvisionalStatus,
};
use quorate_api::replicas::{self as api, RebuildStarted, ReplicaHash, Verification};
use types::{ErrorCode, NodeId, Problem};

use crate::{
    HttpProblem, RequestState, params, path, receipt,
    route::{
        Content, Parameter, Route,
        parameters::{KEYSPACE, SHARD, flag},
    },
};

const VERIFY: Parameter = Parameter::query(
    "verify",
    flag,
    "Write the replica's state to disk as a new checkpoint, then read the checkpoint back and verify it. Verification \
     is slow for large keyspaces.",
);

pub(super) fn routes() -> Vec<Route> {
    let hash_summary = "Return a hash of the data in this node's replica. Replicas that have applied the log up to \
        the same index have the same hash";
    let rebuild_summary = "Rebuild this node's replica from a snapshot that the leader sends";
    let started = "The rebuild has started. `GET /v1/status` shows when the rebuild is done.";
    vec![
        Route::new(Method::GET, "/v1/keyspaces/{keyspace}/hash", hash, "getHash", hash_summary)
            .parameters(&[KEYSPACE, VERIFY, SHARD])
            .response(200, Content::json::<ReplicaHash>("The hash."))
            .errors(&[400, 404, 429, 500, 503]),
        Route::new(
            Method::POST,
            "/v1/keyspaces/{keyspace}/rebuild",
            rebuild,
            "rebuildReplica",
            rebuild_summary,
        )
        .parameters(&[KEYSPACE])
        .response(202, Content::json::<RebuildStarted>(started))
        .errors(&[400, 404, 422, 429, 500, 503]),
    ]
}

/// `GET /v1/keyspaces/{keyspace}/hash`: the state hash of this node's replica, and the last comparison with the
/// others. With `verify=true` both are computed again, and the replica's checkpoint is read and checked against its
/// stored hash.
async fn hash(state: RequestState, uri: Uri) -> Result<Json<ReplicaHash>, HttpProblem> {
    let keyspace = path::keyspace(&uri)?;
    let mut query = params::Query::of(&uri)?;
    let verify = query.flag("verify")?;
    let shard = query.shard()?;
    query.end("verify, shard")?;
    let node = state.node()?;
    // This call also fails if the keyspace does not exist.
    let mut scrub = node.scrub(keyspace.clone(), shard, verify).await.map_err(no_such_shard)?;
    let compared = scrub.compared.take().map(comparison);
    let status = node.under(vec![Need::Copy(keyspace.clone().into())]).status().await?;
    let replica = ReplicaView::of(&status, &keyspace, shard).ok_or_else(|| {
        Problem::not_applied(
            ErrorCode::Unavailable,
            "the keyspace has not started on this node yet",
            "retry in a moment",
        )
    })?;
    let verified = if verify { Some(verified(scrub).await?) } else { None };
    Ok(Json(ReplicaHash {
        keyspace,
        shard,
        applied_index: replica.applied_index,
        revision: replica.revision,
        state_hash: replica.state_hash,
        compared,
        verified,
    }))
}

/// `POST /v1/keyspaces/{keyspace}/rebuild`: replaces the state of this node's replica with the leader's.
async fn rebuild(state: RequestState, uri: Uri) -> Result<Response, HttpProblem> {
    let keyspace = path::keyspace(&uri)?;
    params::Query::of(&uri)?.end("none")?;
    // The request is valid, but this keyspace or cluster has no state to rebuild the replica from.
    let impossible = |problem| with_status_if_invalid(problem, StatusCode::UNPROCESSABLE_ENTITY);
    state.node()?.rebuild(keyspace.clone()).await.map_err(impossible)?;
    let body = RebuildStarted { node: state.node_id().0, keyspace };
    Ok((StatusCode::ACCEPTED, Json(body)).into_response())
}

/// An unknown shard is reported like an unknown keyspace.
fn no_such_shard(problem: Problem) -> HttpProblem {
    with_status_if_invalid(problem, StatusCode::NOT_FOUND)
}

fn with_status_if_invalid(problem: Problem, status: StatusCode) -> HttpProblem {
    let is_invalid = problem.code == ErrorCode::InvalidArgument;
    let problem = HttpProblem::from(problem);
    if is_invalid { problem.with_status(status) } else { problem }
}

async fn verified(scrub: Scrub) -> Result<Verification, Problem> {
    let expected = scrub.expected;
    let computed = spawn_blocking(move || scrub.job.run()).await;
    let computed = computed.map_err(|_| corrupt("verifying ended with a panic".to_owned()))?;
    let computed = computed.map_err(|error| corrupt(error.to_string()))?;
    Ok(Verification {
        applied_index: expected.applied_index,
        expected_hash: format!("{:032x}", expected.state_hash),
        computed_hash: format!("{computed:032x}"),
        matches: (expected.applied_index > 0).then_some(computed == expected.state_hash),
    })
}

fn corrupt(reason: String) -> Problem {
    tracing::error!(reason, "this node's replica failed verification");
    Problem::not_applied(
        ErrorCode::Corrupt,
        reason,
        format!("stop this node; {}", storage::identity::REPLACE_THE_DISK),
    )
}

pub(super) fn group(status: GroupStatus) -> api::GroupStatus {
    let GroupStatus {
        open_transactions: _,
        crossed: _,
        is_restoring: _,
        disk_quota: _,
        group,
        keyspace,
        shard,
        role,
        term,
        leader,
        commit_index,
        applied_index,
        last_index,
        first_index,
        revision,
        state_hash,
        keys,
        bytes,
        quota_bytes,
        staleness_ms,
        compared,
        differs_at_index,
        rebuilding,
        provisional,
        replicas,
        voters,
        outgoing_voters,
        learners,
        is_new: _,
        no_leader_ms: _,
        redis: _,
        stream_bytes: _,
    } = status;
    api::GroupStatus {
        group: group.0,
        keyspace,
        shard,
        role: role.name().to_owned(),
        term,
        leader: leader.map(|leader| leader.0),
        commit_index,
        applied_index,
        last_index,
        first_index,
        revision,
        state_hash,
        keys,
        bytes,
        quota_bytes,
        staleness_ms,
        compared: compared.map(comparison),
        differs_at_index,
        rebuilding,
        provisional: provisional.map(provisional_writes),
        replicas: replicas.into_iter().map(replica).collect(),
        voters: numbers(&voters),
        outgoing_voters: numbers(&outgoing_voters),
        learners: numbers(&learners),
    }
}

fn replica(status: ReplicaStatus) -> api::ReplicaStatus {
    let ReplicaStatus { node, matched_index, lag_entries, lag_ms, state, recent_active, is_learner } = status;
    api::ReplicaStatus {
        node: node.0,
        matched_index,
        lag_entries,
        lag_ms,
        state,
        recent_active,
        learner: is_learner,
    }
}

fn comparison(result: ComparisonResult) -> api::HashComparison {
    let ComparisonResult { index, age_ms, nodes, differing, majority } = result;
    api::HashComparison { index, age_ms, nodes: numbers(&nodes), differing: numbers(&differing), majority }
}

fn provisional_writes(status: ProvisionalStatus) -> api::ProvisionalStatus {
    let ProvisionalStatus { degraded, pending, pending_bytes, stalled_ms, held, differences, decisions } =
        status;
    api::ProvisionalStatus {
        degraded: degraded.map(receipt::degraded),
        pending,
        pending_bytes,
        stalled_ms,
        held,
        differences,
        decisions,
    }
}

pub(super) fn leaderless(status: LeaderlessStatus) -> api::LeaderlessStatus {
    let LeaderlessStatus {
        group,
        keyspace,
        shard,
        state_hash,
        keys,
        siblings,
        long_values: _,
        superseded: _,
        longest_value: _,
        bytes,
        changes,
        seen,
        behind_changes,
        converging_ms,
        converged_in_ms,
        peers,
    } = status;
    api::LeaderlessStatus {
        group: group.0,
        keyspace,
        shard,
        state_hash,
        keys,
        siblings,
        bytes,
        changes,
        seen,
        behind_changes,
        converging_ms,
        converged_in_ms,
        peers: peers.into_iter().map(peer).collect(),
    }
}

fn peer(status: PeerReplica) -> api::PeerReplica {
    let PeerReplica { node, silent_ms, lacks_changes, ahead_changes } = status;
    api::PeerReplica { node: node.0, silent_ms, lacks_changes, ahead_changes }
}

pub(super) fn paxos(status: PaxosStatus) -> api::PaxosStatus {
    let PaxosStatus { group, keyspace, shard, state_hash, keys, bytes, last_index, majority } = status;
    api::PaxosStatus { group: group.0, keyspace, shard, state_hash, keys, bytes, last_index, majority }
}

fn numbers(nodes: &[NodeId]) -> Vec<u64> {
    nodes.iter().map(|node| node.0).collect()
}
