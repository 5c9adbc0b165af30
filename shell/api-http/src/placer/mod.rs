//! The placement of shards: its status, and operators' changes of it.

mod view;

use std::time::Duration;

use access::{Action, Need};
use axum::{
    Json,
    body::Body,
    http::{HeaderMap, Method, StatusCode, Uri},
};
use gateway::Scope;
use node::PlacerOp;
use quorate_api::{
    placer::{LeadInRequest, LeaderRequest, MoveRequest, PlaceRequest, PlacerStatus},
    strict::Object,
};
use serde::de::DeserializeOwned;
use serde_json::json;
use tokio::time::Instant;
use types::{ErrorCode, NodeId, Problem, contract::Read};

use super::{HttpProblem, RequestState, body, options, params, path};
use crate::route::{
    Content, Parameter, READ_ERRORS, Route, WRITE_ERRORS,
    parameters::{DEADLINE, KEYSPACE, READ, text},
};

pub(crate) use view::warnings;

/// Largest request, in bytes. It has room for dozens of zones with the longest names.
const REQUEST_BYTES_MAX: usize = 16 * 1024;

const SHARD: Parameter = Parameter::path(
    "shard",
    || json!({"type": "integer", "minimum": 0, "maximum": u32::MAX}),
    "Number of the shard, from 0.",
);
const ONLY: Parameter =
    Parameter::query("keyspace", text, "List only the shards and moves of this keyspace.");
const READ_OF_PLACER: Parameter = READ.described(
    "With `eventual`, which is the default, this node answers alone. Any other level needs a majority, and shows all \
     earlier changes.",
);

type PlacerResult = Result<Json<PlacerStatus>, HttpProblem>;

pub(super) fn routes() -> Vec<Route> {
    let changing = |route: Route, parameters: &[Parameter]| {
        let recorded = "The change is recorded, and the cluster carries it out in the background.";
        route
            .parameters(parameters)
            .response(200, Content::json::<PlacerStatus>(recorded))
            .errors(WRITE_ERRORS)
            .errors(&[409])
    };
    let of_cluster = |route: Route| changing(route, &[DEADLINE]);
    let of_shard = |route: Route| changing(route, &[KEYSPACE, SHARD, DEADLINE]);
    let show_summary =
        "Show the shards of the balanced keyspaces on their nodes, with their moves and obstacles";
    let place_summary = "Make a Raft keyspace balanced while it is in use, or change its number of replicas";
    let lead_in_summary = "Keep the leaders of a Raft keyspace, or of the group `meta`, in some zones";
    vec![
        Route::new(Method::GET, "/v1/placer", show, "getPlacer", show_summary)
            .parameters(&[ONLY, READ_OF_PLACER, DEADLINE])
            .response(200, Content::json::<PlacerStatus>("This node's view of the current state."))
            .errors(READ_ERRORS),
        of_cluster(Route::new(Method::PUT, "/v1/placer/hold", hold, "holdPlacer", "Stop the start of moves")),
        of_cluster(Route::new(
            Method::DELETE,
            "/v1/placer/hold",
            release,
            "releasePlacer",
            "End the placer's hold",
        )),
        changing(
            Route::new(Method::POST, "/v1/keyspaces/{keyspace}/place", place, "placeKeyspace", place_summary),
            &[KEYSPACE, DEADLINE],
        )
        .optional_body(Content::json::<PlaceRequest>("The number of replicas.")),
        changing(
            Route::new(Method::PUT, "/v1/keyspaces/{keyspace}/lead-in", lead_in, "leadIn", lead_in_summary),
            &[KEYSPACE, DEADLINE],
        )
        .body(Content::json::<LeadInRequest>("The zones.")),
        of_shard(Route::new(
            Method::POST,
            "/v1/keyspaces/{keyspace}/shards/{shard}/move",
            move_shard,
            "moveShard",
            "Move one replica to another node, and pin its shard",
        ))
        .body(Content::json::<MoveRequest>("The two nodes.")),
        of_shard(Route::new(
            Method::PUT,
            "/v1/keyspaces/{keyspace}/shards/{shard}/leader",
            prefer_leader,
            "preferLeader",
            "Set and pin a shard's preferred leader",
        ))
        .body(Content::json::<LeaderRequest>("The node.")),
        of_shard(Route::new(
            Method::DELETE,
            "/v1/keyspaces/{keyspace}/shards/{shard}/pin",
            unpin,
            "unpinShard",
            "Let the placer choose a shard's nodes and leader again",
        )),
    ]
}

/// `GET /v1/placer`. An operator needs no `monitor` to follow a change.
async fn show(state: RequestState, uri: Uri, headers: HeaderMap) -> PlacerResult {
    let mut query = params::Query::of(&uri)?;
    let mut options = options::of_read(&mut query, &headers)?;
    options.read = Some(if options.read.is_none_or(|read| read == Read::Eventual) {
        Read::Eventual
    } else {
        Read::Strong
    });
    let only = query.bytes("keyspace").map(|name| String::from_utf8_lossy(&name).into_owned());
    query.end("keyspace, read")?;
    let (node, operate) = (state.node()?, Need::Cluster(Action::Operate));
    let node = if node.may(&operate) { node.under(vec![operate]) } else { node };
    let scope = Scope::new("", params::time_limit(&headers)?).with(options);
    let status = node.placer(scope, PlacerOp::Show).await?;
    if let Some(name) = &only
        && state.view()?.contract(name).is_none()
        && status.shards.iter().all(|shard| shard.keyspace != *name)
    {
        let message = format!("keyspace {name:?} does not exist");
        return Err(Problem::not_applied(
            ErrorCode::KeyspaceNotFound,
            message,
            "GET /v1/keyspaces lists them",
        )
        .into());
    }
    Ok(Json(view::in_body(status, &node.topology().borrow(), only.as_deref())))
}

/// `PUT /v1/placer/hold`.
async fn hold(state: RequestState, uri: Uri, headers: HeaderMap) -> PlacerResult {
    ChangeCall::new(state, uri, headers)?.submit(PlacerOp::Hold(true)).await
}

/// `DELETE /v1/placer/hold`.
async fn release(state: RequestState, uri: Uri, headers: HeaderMap) -> PlacerResult {
    ChangeCall::new(state, uri, headers)?.submit(PlacerOp::Hold(false)).await
}

/// `POST /v1/keyspaces/{keyspace}/place`.
async fn place(state: RequestState, uri: Uri, headers: HeaderMap, body: Body) -> PlacerResult {
    let call = ChangeCall::new(state, uri, headers)?;
    let PlaceRequest { replicas } = call.read(body, r#"send no body, or {"replicas": 3}"#).await?;
    call.submit(PlacerOp::Place { replicas }).await
}

/// `PUT /v1/keyspaces/{keyspace}/lead-in`.
async fn lead_in(state: RequestState, uri: Uri, headers: HeaderMap, body: Body) -> PlacerResult {
    let call = ChangeCall::new(state, uri, headers)?;
    let form = r#"send the zones, as in {"zones": ["eu-west-1a"]}; an empty list ends the preference"#;
    let LeadInRequest { zones } = call.read(body, form).await?;
    call.submit(PlacerOp::LeadIn(zones.into_iter().collect())).await
}

/// `POST /v1/keyspaces/{keyspace}/shards/{shard}/move`.
async fn move_shard(state: RequestState, uri: Uri, headers: HeaderMap, body: Body) -> PlacerResult {
    let call = ChangeCall::new(state, uri, headers)?;
    let MoveRequest { from, to } = call.read(body, r#"send two nodes, as in {"from": 1, "to": 4}"#).await?;
    call.submit(PlacerOp::Move { shard: call.shard()?, from: NodeId(from), to: NodeId(to) }).await
}

/// `PUT /v1/keyspaces/{keyspace}/shards/{shard}/leader`.
async fn prefer_leader(state: RequestState, uri: Uri, headers: HeaderMap, body: Body) -> PlacerResult {
    let call = ChangeCall::new(state, uri, headers)?;
    let LeaderRequest { node } = call.read(body, r#"send a node, as in {"node": 4}"#).await?;
    call.submit(PlacerOp::PreferLeader { shard: Some(call.shard()?), node: NodeId(node) }).await
}

/// `DELETE /v1/keyspaces/{keyspace}/shards/{shard}/pin`.
async fn unpin(state: RequestState, uri: Uri, headers: HeaderMap) -> PlacerResult {
    let call = ChangeCall::new(state, uri, headers)?;
    call.submit(PlacerOp::Unpin { shard: Some(call.shard()?) }).await
}

/// Context of one request that changes the placement.
struct ChangeCall {
    state: RequestState,
    uri: Uri,
    headers: HeaderMap,
    time_limit: Duration,
}

impl ChangeCall {
    fn new(state: RequestState, uri: Uri, headers: HeaderMap) -> Result<ChangeCall, HttpProblem> {
        params::Query::of(&uri)?.end("none")?;
        Ok(ChangeCall { time_limit: params::time_limit(&headers)?, state, uri, headers })
    }

    fn shard(&self) -> Result<u32, HttpProblem> {
        let number =
            path::rest(&self.uri, "shards/").and_then(|rest| params::number(rest.split('/').next()?));
        number.ok_or_else(|| {
            HttpProblem::invalid("the shard is not a number", "GET /v1/placer lists the shards")
        })
    }

    /// An empty body counts as an empty object. `form` describes a valid body.
    async fn read<T: DeserializeOwned>(&self, body: Body, form: &str) -> Result<T, HttpProblem> {
        let deadline = Instant::now() + self.time_limit;
        let bytes = body::read(&self.state, &self.headers, body, deadline, REQUEST_BYTES_MAX).await?.bytes;
        let Object(document) = serde_json::from_slice(if bytes.is_empty() { &b"{}"[..] } else { &bytes[..] })
            .map_err(|error| HttpProblem::invalid(format!("the document is invalid: {error}"), form))?;
        Ok(document)
    }

    async fn submit(&self, op: PlacerOp) -> PlacerResult {
        let keyspace = path::split(&self.uri).map(|_| path::keyspace(&self.uri)).transpose()?;
        let node = self.state.node()?;
        let scope = Scope::new(keyspace.as_deref().unwrap_or_default(), self.time_limit);
        // The request is well formed, but the cluster's state does not allow it.
        let status = node.placer(scope, op).await.map_err(|problem| match problem.code {
            ErrorCode::InvalidArgument => {
                HttpProblem::from(problem).with_status(StatusCode::UNPROCESSABLE_ENTITY)
            }
            ErrorCode::Conflict => HttpProblem::from(problem).with_status(StatusCode::CONFLICT),
            _ => problem.into(),
        })?;
        Ok(Json(view::in_body(status, &node.topology().borrow(), keyspace.as_deref())))
    }
}
