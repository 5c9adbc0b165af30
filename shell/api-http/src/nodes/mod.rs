//! The nodes of the cluster, and operators' changes of them.

mod listing;
mod losses;
mod progress;
mod switch;

use std::time::Duration;

use axum::{
    Json,
    body::Body,
    extract::Path,
    http::{HeaderMap, Method, Uri},
};
use gateway::{NodeHandle, kafka_users::entropy};
use node::TopologyAnswer;
use quorate_api::{
    nodes::{
        JoinToken, NewNode, NodeChange, NodeUpdate, Nodes, Promotion, Removal, RemovalCancellation,
        Replacement,
    },
    strict::Object,
};
use serde::de::DeserializeOwned;
use survey::plan::Cluster;
use tokio::time::Instant;
use types::{
    Applied, Contract, GroupId, NodeId, Problem, SYSTEM_KEYSPACE,
    contract::Read,
    topology::{Departure, NodeAddresses, TopologyChange},
};

use super::{HttpProblem, RequestState, body, options, params};
use crate::route::{
    Content, Parameter, Route,
    parameters::{DEADLINE, READ, flag, number},
};

pub(crate) use listing::{data_nodes, known, unchecked_view};

/// Largest document, in bytes. It has room for five addresses with every character escaped.
const DOCUMENT_BYTES_MAX: usize = 16 * 1024;

const NODE: Parameter = Parameter::path("node", number, "Number of the node.");
const SHARDS: Parameter = Parameter::query("shards", flag, "Include the replicas of each shard.");
const READ_OF_NODES: Parameter = READ.described(
    "With `eventual`, which is the default, this node answers alone. Any other level needs a majority, and shows all \
     earlier changes.",
);

pub(super) fn routes() -> Vec<Route> {
    let changing = |route: Route| {
        let recorded = "The change is recorded, or has passed the checks of a dry run.";
        route
            .parameters(&[NODE, DEADLINE])
            .response(200, Content::json::<NodeChange>(recorded))
            .errors(&[400, 412, 422, 429, 503, 504, 507])
    };
    let list_summary =
        "List the cluster's members and invited nodes, with their addresses and the progress of changes";
    let add_summary = "Invite a node, and return the token with which it joins";
    let remove_summary = "Let a node leave the cluster, or withdraw its invitation";
    let replace_summary = "Let another node or an empty disk take a node's place";
    vec![
        Route::new(Method::GET, "/v1/nodes", list, "listNodes", list_summary)
            .parameters(&[READ_OF_NODES, SHARDS, DEADLINE])
            .response(200, Content::json::<Nodes>("This node's view of the current state."))
            .errors(&[400, 429, 503, 504]),
        changing(Route::new(Method::PUT, "/v1/nodes/{node}", add, "addNode", add_summary))
            .body(Content::json::<NewNode>("The node's addresses.")),
        changing(Route::new(
            Method::PATCH,
            "/v1/nodes/{node}",
            update,
            "updateNode",
            "Change a node's addresses",
        ))
        .optional_body(Content::json::<NodeUpdate>("The addresses that change.")),
        changing(Route::new(
            Method::POST,
            "/v1/nodes/{node}/promote",
            promote,
            "promoteNode",
            "Make a learner a voter",
        ))
        .optional_body(Content::json::<Promotion>("Options of the promotion.")),
        changing(Route::new(Method::POST, "/v1/nodes/{node}/remove", remove, "removeNode", remove_summary))
            .optional_body(Content::json::<Removal>("The risks that the operator accepts.")),
        changing(Route::new(
            Method::POST,
            "/v1/nodes/{node}/cancel-removal",
            cancel_removal,
            "cancelNodeRemoval",
            "Let a leaving node stay",
        ))
        .optional_body(Content::json::<RemovalCancellation>("Options of the cancellation.")),
        changing(Route::new(
            Method::POST,
            "/v1/nodes/{node}/replace",
            replace,
            "replaceNode",
            replace_summary,
        ))
        .body(Content::json::<Replacement>("The successor: a new disk, or another node.")),
        switch::route(),
    ]
}

/// `GET /v1/nodes`. Unknown parameters are ignored, as in all releases.
async fn list(state: RequestState, uri: Uri, headers: HeaderMap) -> Result<Json<Nodes>, HttpProblem> {
    let mut query = params::Query::of(&uri)?;
    let (read, with_shards) = (options::of_read(&mut query, &headers)?.read, query.flag("shards")?);
    let time_limit = params::time_limit(&headers)?;
    let answer = match read {
        None | Some(Read::Eventual) => listing::own_view(&state, time_limit).await?,
        Some(_) => state.accepted_node()?.show_nodes(false, time_limit).await?.0,
    };
    Ok(Json(listing::in_detail(&state, &answer, with_shards)?))
}

/// `PUT /v1/nodes/{node}`.
async fn add(state: RequestState, Path(node): Path<String>, headers: HeaderMap, body: Body) -> ChangeResult {
    let (call, new) = ChangeCall::read(state, &node, &headers, body, r#"send {"peer": "HOST:PORT"}"#).await?;
    let NewNode { peer, http, etcd, kafka, zone, learner, dry_run, data, standby } = new;
    let addresses = NodeAddresses { peer: Some(peer), peer_scheme: None, http, etcd, kafka, zone };
    let random = entropy()?;
    let invitation = u64::from_be_bytes(std::array::from_fn(|at| random[at])).max(1);
    let change = match (standby, data) {
        (true, is_data) => TopologyChange::AddStandby { node: call.number, addresses, is_data, invitation },
        (false, true) => TopologyChange::AddData { node: call.number, addresses, invitation },
        (false, false) => {
            TopologyChange::Add { node: call.number, addresses, is_learner: learner, invitation }
        }
    };
    let answer = call.submit(change, dry_run).await?;
    let mut result = call.result(&answer, dry_run)?;
    if !dry_run && answer.topology.invitations.contains_key(&call.number) {
        let token = call.state.join_token(&call.state.caller, call.number, &answer.topology).await;
        let token = token.map_err(after_change)?;
        result.token = Some(JoinToken(token.to_text()));
    }
    Ok(with_warnings(&call.state, &answer, result))
}

/// `PATCH /v1/nodes/{node}`.
async fn update(
    state: RequestState,
    Path(node): Path<String>,
    headers: HeaderMap,
    body: Body,
) -> ChangeResult {
    let form = r#"send the addresses that change, such as {"peer": "HOST:PORT"}"#;
    let (call, update) = ChangeCall::read(state, &node, &headers, body, form).await?;
    let NodeUpdate { peer, http, etcd, kafka, zone, dry_run } = update;
    let change = TopologyChange::Update(
        call.number,
        NodeAddresses { peer, peer_scheme: None, http, etcd, kafka, zone },
    );
    let answer = call.submit(change, dry_run).await?;
    Ok(with_warnings(&call.state, &answer, call.result(&answer, dry_run)?))
}

/// `POST /v1/nodes/{node}/promote`.
async fn promote(
    state: RequestState,
    Path(node): Path<String>,
    headers: HeaderMap,
    body: Body,
) -> ChangeResult {
    let form = r#"send no body, or {"dry_run": true}"#;
    let (call, Promotion { dry_run }) = ChangeCall::read(state, &node, &headers, body, form).await?;
    let answer = call.submit(TopologyChange::Promote(call.number), dry_run).await?;
    Ok(with_warnings(&call.state, &answer, call.result(&answer, dry_run)?))
}

/// `POST /v1/nodes/{node}/remove`.
async fn remove(
    state: RequestState,
    Path(node): Path<String>,
    headers: HeaderMap,
    body: Body,
) -> ChangeResult {
    let form = "send no body, or an object with any of lost, accept_data_loss, below_three and dry_run";
    let (call, removal) = ChangeCall::read(state, &node, &headers, body, form).await?;
    let Removal { lost, accept_data_loss, below_three, dry_run } = removal;
    let departure =
        Departure { is_lost: lost, accepts_data_loss: accept_data_loss, allows_below_three: below_three };
    let answer = call.submit(TopologyChange::Remove(call.number, departure), dry_run).await?;
    let result = call.result(&answer, dry_run)?;
    Ok(with_warnings(
        &call.state,
        &answer,
        if lost { call.with_losses(result, &answer).await? } else { result },
    ))
}

/// `POST /v1/nodes/{node}/cancel-removal`.
async fn cancel_removal(
    state: RequestState,
    Path(node): Path<String>,
    headers: HeaderMap,
    body: Body,
) -> ChangeResult {
    let form = r#"send no body, or {"dry_run": true}"#;
    let (call, RemovalCancellation { dry_run, .. }) =
        ChangeCall::read(state, &node, &headers, body, form).await?;
    let answer = call.submit(TopologyChange::CancelRemoval(call.number), dry_run).await?;
    Ok(with_warnings(&call.state, &answer, call.result(&answer, dry_run)?))
}

/// `POST /v1/nodes/{node}/replace`.
async fn replace(
    state: RequestState,
    Path(node): Path<String>,
    headers: HeaderMap,
    body: Body,
) -> ChangeResult {
    let form = "send {\"new_disk\": true} if the node's empty data directory takes the place of its lost disk, or \
        {\"with\": N} if node N takes the node's place";
    let (call, replacement) = ChangeCall::read(state, &node, &headers, body, form).await?;
    let Replacement { new_disk, with, lost, accept_data_loss, dry_run } = replacement;
    let change = match (new_disk, with) {
        (true, None) if !dry_run => return call.replace_disk(accept_data_loss).await,
        (true, None) => TopologyChange::ReplaceDisk {
            node: call.number,
            new_disk: None,
            accepts_data_loss: accept_data_loss,
        },
        (false, Some(with)) => {
            let departure =
                Departure { is_lost: lost, accepts_data_loss: accept_data_loss, allows_below_three: false };
            TopologyChange::Replace { node: call.number, with: NodeId(with), departure }
        }
        _ => return Err(HttpProblem::invalid("the body must name exactly one successor of the node", form)),
    };
    let answer = call.submit(change, dry_run).await?;
    let result = call.result(&answer, dry_run)?;
    Ok(with_warnings(
        &call.state,
        &answer,
        if lost || new_disk { call.with_losses(result, &answer).await? } else { result },
    ))
}

type ChangeResult = Result<Json<NodeChange>, HttpProblem>;

/// Context of one request that changes a node.
struct ChangeCall {
    state: RequestState,
    node: NodeHandle,
    /// The node that changes.
    number: NodeId,
    time_limit: Duration,
}

impl ChangeCall {
    /// Reads a request. `form` describes a valid body.
    async fn read<T: DeserializeOwned>(
        state: RequestState,
        number: &str,
        headers: &HeaderMap,
        body: Body,
        form: &str,
    ) -> Result<(ChangeCall, T), HttpProblem> {
        let number = number.parse().map(NodeId).map_err(|_| {
            HttpProblem::invalid(
                format!("{number:?} is not the number of a node"),
                "GET /v1/nodes lists the nodes",
            )
        })?;
        let time_limit = params::time_limit(headers)?;
        let document = read_document(&state, headers, body, time_limit, form).await?;
        Ok((ChangeCall { node: state.node()?, state, number, time_limit }, document))
    }

    async fn submit(&self, change: TopologyChange, is_dry_run: bool) -> Result<TopologyAnswer, Problem> {
        Ok(self.node.change_nodes(change, is_dry_run, self.time_limit).await?.0)
    }

    fn result(&self, answer: &TopologyAnswer, dry_run: bool) -> Result<NodeChange, Problem> {
        Ok(NodeChange {
            node: self.number.0,
            changed: answer.is_changed,
            dry_run,
            token: None,
            disk: None,
            keyspaces_at_risk: Vec::new(),
            reservations: Vec::new(),
            reservation_count: 0,
            cluster: listing::nodes(&self.state, answer)?,
            warnings: Vec::new(),
        })
    }

    /// Adds what may be lost with the node's disk, according to the shards before the change.
    async fn with_losses(&self, result: NodeChange, answer: &TopologyAnswer) -> Result<NodeChange, Problem> {
        let keyspaces_at_risk =
            answer.facts.losses_with(self.number).into_iter().map(|loss| loss.keyspace).collect();
        let mut keyspaces: Vec<String> =
            answer.facts.shards.iter().map(|shard| shard.keyspace.clone()).collect();
        keyspaces.dedup();
        let reservations = losses::reservations(&self.node, self.number, &keyspaces, self.time_limit).await;
        let (reservations, reservation_count) =
            if result.dry_run { reservations? } else { reservations.map_err(after_change)? };
        Ok(NodeChange { keyspaces_at_risk, reservations, reservation_count, ..result })
    }

    async fn replace_disk(&self, accepts_data_loss: bool) -> ChangeResult {
        let before = listing::own_view(&self.state, self.time_limit).await?;
        let start = self.node.replace_disk(self.number, accepts_data_loss).await?;
        let answer = listing::own_view(&self.state, self.time_limit).await?;
        let result =
            NodeChange { changed: true, disk: Some(start.disk.to_string()), ..self.result(&answer, false)? };
        Ok(with_warnings(&self.state, &answer, self.with_losses(result, &before).await?))
    }
}

/// Reads a request's body. An empty body counts as an empty object.
async fn read_document<T: DeserializeOwned>(
    state: &RequestState,
    headers: &HeaderMap,
    body: Body,
    time_limit: Duration,
    form: &str,
) -> Result<T, HttpProblem> {
    let bytes =
        body::read(state, headers, body, Instant::now() + time_limit, DOCUMENT_BYTES_MAX).await?.bytes;
    let Object(document) = serde_json::from_slice(if bytes.is_empty() { &b"{}"[..] } else { &bytes[..] })
        .map_err(|error| HttpProblem::invalid(format!("the document is invalid: {error}"), form))?;
    Ok(document)
}

/// Adds the warnings about delays of the change, and about the layout that it leads to.
fn with_warnings(state: &RequestState, answer: &TopologyAnswer, change: NodeChange) -> Json<NodeChange> {
    let warnings = [
        planner::removal_warnings(&answer.topology, &answer.facts),
        zone_warnings(state, answer, &change.cluster),
        answer.warnings.clone(),
    ]
    .concat();
    Json(NodeChange { warnings, ..change })
}

/// The warnings about the zones of the primary side, once all changes have ended.
fn zone_warnings(state: &RequestState, answer: &TopologyAnswer, listed: &Nodes) -> Vec<String> {
    let standby = listing::standby_nodes(&answer.topology);
    let hosts = Vec::from_iter(listed.nodes.iter().filter(|it| !standby.contains(&it.node)).cloned());
    let shards =
        answer.facts.shards.iter().filter(|it| it.group != GroupId::META && it.keyspace != SYSTEM_KEYSPACE);
    let contracts =
        shards.map(|it| (it.keyspace.clone(), Contract { replicas: it.fixed_replicas, ..it.contract }));
    let mut cluster = Cluster::after_changes(&hosts, &data_nodes(&answer.topology), contracts.collect());
    cluster.has_users = state.has_stored_users();
    cluster.zone_warnings()
}

/// The error of a step that follows a recorded change.
fn after_change(problem: Problem) -> Problem {
    let message = format!("the change is recorded, but its response is incomplete: {}", problem.message);
    Problem { applied: Applied::Applied, message, ..problem }
}
