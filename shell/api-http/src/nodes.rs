//! The members of the cluster, and the replacement of a lost disk.

use axum::http::Method;
use axum::{Json, body::Bytes, extract::Path};
use gateway::{MemberState, Members, Participation};
use quorate_api::nodes::{Node, NodeState, Nodes, ReplacedDisk, Replacement};
use types::{ErrorCode, NodeId, Problem};

use super::{HttpProblem, RequestState};
use crate::route::{Content, Parameter, Route, parameters::number};

const NODE: Parameter = Parameter::path("node", number, "Number of the node.");

pub(super) fn routes() -> Vec<Route> {
    let list_summary = "List the cluster's members as this node knows them, including each member's disk ID and \
        software release";
    let replace_summary = "Allow a node that lost its disk to rejoin the cluster with an empty disk";
    vec![
        Route::new(Method::GET, "/v1/nodes", list, "listNodes", list_summary)
            .response(200, Content::json::<Nodes>("This node's view of the current state."))
            .errors(&[429, 503]),
        Route::new(Method::POST, "/v1/nodes/{node}/replace", replace, "replaceNode", replace_summary)
            .parameters(&[NODE])
            .body(Content::json::<Replacement>("Confirmation that the node has a new, empty disk."))
            .response(200, Content::json::<ReplacedDisk>("The node may vote with its new disk."))
            .errors(&[400, 412, 422, 429, 503]),
    ]
}

/// `GET /v1/nodes`.
async fn list(state: RequestState) -> Result<Json<Nodes>, HttpProblem> {
    let known = members(&state)?.list();
    let nodes = known.into_iter().map(|member| {
        let MemberState { node, state: participation, reason, disk, starts, release, cluster_version, peer } =
            member;
        let configured = state.members().iter().find(|member| member.node == node.0);
        let here = (node == state.node_id()).then(|| state.http().to_string());
        Node {
            node: node.0,
            state: match participation {
                Participation::Active => NodeState::Active,
                Participation::Waiting => NodeState::Waiting,
                Participation::Refused => NodeState::Refused,
                Participation::Down => NodeState::Down,
            },
            reason,
            disk: disk.map(|disk| disk.to_string()),
            starts,
            release,
            cluster_version,
            peer: peer.or_else(|| configured?.peer.clone()),
            http: configured.and_then(|member| member.http.clone()).or(here),
            zone: configured.and_then(|member| member.zone.clone()),
        }
    });
    Ok(Json(Nodes { nodes: nodes.collect() }))
}

/// `POST /v1/nodes/{node}/replace`.
async fn replace(
    state: RequestState,
    Path(node): Path<String>,
    body: Bytes,
) -> Result<Json<ReplacedDisk>, HttpProblem> {
    let number = node.parse().map(NodeId).map_err(|_| {
        HttpProblem::invalid(format!("{node:?} is not the number of a node"), "GET /v1/nodes lists the nodes")
    })?;
    let how: Result<Replacement, _> = serde_json::from_slice(&body);
    if !how.is_ok_and(|how| how.new_disk) {
        let next_step = "send {\"new_disk\": true}: the node's empty data directory takes the place of the one that it \
            lost";
        return Err(HttpProblem::invalid("the body does not state what replaces the node's disk", next_step));
    }
    members(&state)?;
    let start = state.node()?.replace_disk(number).await?;
    Ok(Json(ReplacedDisk { node: number.0, disk: start.disk.to_string() }))
}

fn members(state: &RequestState) -> Result<&Members, Problem> {
    state.known_members().ok_or_else(|| {
        Problem::not_applied(
            ErrorCode::Unavailable,
            "this node is still reading its data directory",
            "retry in a moment, or use another node",
        )
    })
}
