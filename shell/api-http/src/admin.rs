//! Requests of operators and tools: liveness, readiness, metrics, state hashes, the API's description and the pages
//! of the error codes.

use axum::{
    Json,
    http::{HeaderValue, StatusCode, Uri, header},
    response::{IntoResponse, Response},
};
use gateway::{METRICS_CONTENT_TYPE, ReplicaView, Scrub};
use node::Compared;
use serde::Serialize;
use tokio::task::spawn_blocking;
use types::{ErrorCode, NodeId, Problem};

use super::{
    HttpProblem, RequestState, openapi, params, path,
    status::{not_ready, not_serving, warnings},
};
use crate::explain;

#[derive(Serialize)]
pub(super) struct Health {
    alive: bool,
}

#[derive(Serialize)]
struct Readiness {
    ready: bool,
    reasons: Vec<String>,
    warnings: Vec<String>,
}

#[derive(Serialize)]
pub(super) struct Hash {
    keyspace: String,
    shard: u32,
    applied_index: u64,
    revision: u64,
    state_hash: String,
    compared: Option<Compared>,
    #[serde(skip_serializing_if = "Option::is_none")]
    verified: Option<Verified>,
}

#[derive(Serialize)]
struct Verified {
    applied_index: u64,
    expected_hash: String,
    computed_hash: String,
    /// Whether the hashes match. `None`: the checkpoint is empty, so nothing was compared.
    matches: Option<bool>,
}

/// `GET /healthz`: the process runs.
pub(super) async fn healthz() -> Json<Health> {
    Json(Health { alive: true })
}

/// `GET /readyz`: all keyspaces have a leader, or the named keyspace can be served. Other parameters are ignored,
/// since some probes add their own.
pub(super) async fn readyz(state: RequestState, uri: Uri) -> Response {
    let keyspace = params::Query::of(&uri).ok().and_then(|mut query| query.bytes("keyspace"));
    let status = match state.node() {
        Ok(node) => node.status().await,
        Err(starting) => Err(starting),
    };
    let warnings = warnings(&state, status.as_ref().ok());
    let mut reasons = match (status, keyspace) {
        (Err(problem), _) => vec![problem.message],
        (Ok(status), None) => not_ready(&status),
        (Ok(status), Some(keyspace)) => not_serving(&status, &String::from_utf8_lossy(&keyspace)),
    };
    reasons.extend(state.known_members().and_then(|members| members.refusal()));
    let ready = reasons.is_empty();
    let code = if ready { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    (code, Json(Readiness { ready, reasons, warnings })).into_response()
}

/// `GET /metrics`: OpenMetrics text.
pub(super) async fn metrics(state: RequestState) -> Response {
    ([(header::CONTENT_TYPE, METRICS_CONTENT_TYPE)], state.metrics_text(&state.caller).await).into_response()
}

/// `GET /v1/openapi.json`.
pub(super) async fn openapi() -> Json<serde_json::Value> {
    Json(openapi::document())
}

/// `GET /errors/{code}`: the page of an error code.
pub(super) async fn error_page(uri: Uri) -> Result<Response, HttpProblem> {
    let code = uri.path().rsplit('/').next().unwrap_or_default();
    let page = explain(code).ok_or_else(|| {
        let known: Vec<&str> = ErrorCode::ALL.iter().map(|code| code.name()).collect();
        HttpProblem::invalid("the error code does not exist", format!("the codes are {}", known.join(", ")))
            .with_status(StatusCode::NOT_FOUND)
    })?;
    let kind = HeaderValue::from_static("text/markdown; charset=utf-8");
    Ok(([(header::CONTENT_TYPE, kind)], page).into_response())
}

/// `GET /v1/keyspaces/{keyspace}/hash`: the state hash of this node's replica, and the last comparison with the
/// others. With `verify=true` both are computed again, and the replica's checkpoint is read and checked against its
/// stored hash.
pub(super) async fn hash(state: RequestState, uri: Uri) -> Result<Json<Hash>, HttpProblem> {
    let keyspace = path::keyspace(&uri)?;
    let mut query = params::Query::of(&uri)?;
    let verify = query.flag("verify")?;
    let shard = query.shard()?;
    query.end("verify, shard")?;
    let node = state.node()?;
    // This call also fails if the keyspace does not exist.
    let mut scrub = node.scrub(keyspace.clone(), shard, verify).await.map_err(no_such_shard)?;
    let compared = scrub.compared.take();
    let status = node.status().await?;
    let replica = ReplicaView::of(&status, &keyspace, shard).ok_or_else(|| {
        Problem::not_applied(
            ErrorCode::Unavailable,
            "the keyspace has not started on this node yet",
            "retry in a moment",
        )
    })?;
    let verified = if verify { Some(verified(scrub).await?) } else { None };
    Ok(Json(Hash {
        keyspace,
        shard,
        applied_index: replica.applied_index,
        revision: replica.revision,
        state_hash: replica.state_hash,
        compared,
        verified,
    }))
}

#[derive(Serialize)]
struct Rebuilding {
    node: NodeId,
    keyspace: String,
}

/// `POST /v1/keyspaces/{keyspace}/rebuild`: replaces the state of this node's replica with the leader's.
pub(super) async fn rebuild(state: RequestState, uri: Uri) -> Result<Response, HttpProblem> {
    let keyspace = path::keyspace(&uri)?;
    params::Query::of(&uri)?.end("none")?;
    // The request is valid, but this keyspace or cluster has no state to rebuild the replica from.
    let impossible = |problem| with_status_if_invalid(problem, StatusCode::UNPROCESSABLE_ENTITY);
    state.node()?.rebuild(keyspace.clone()).await.map_err(impossible)?;
    let body = Rebuilding { node: state.node_id(), keyspace };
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

async fn verified(scrub: Scrub) -> Result<Verified, Problem> {
    let expected = scrub.expected;
    let computed = spawn_blocking(move || scrub.job.run()).await;
    let computed = computed.map_err(|_| corrupt("verifying ended with a panic".to_owned()))?;
    let computed = computed.map_err(|error| corrupt(error.to_string()))?;
    Ok(Verified {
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
