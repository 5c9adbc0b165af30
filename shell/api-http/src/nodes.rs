//! The members of the cluster, and the replacement of a lost disk.

use axum::{Json, body::Bytes, extract::Path};
use gateway::{MemberState, Members};
use serde::{Deserialize, Serialize};
use types::{DiskId, ErrorCode, NodeId, Problem};

use super::{HttpProblem, RequestState};

#[derive(Serialize)]
pub(super) struct Nodes {
    nodes: Vec<Shown>,
}

#[derive(Serialize)]
struct Shown {
    #[serde(flatten)]
    node: MemberState,
    http: Option<String>,
    zone: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Replace {
    new_disk: bool,
}

#[derive(Serialize)]
pub(super) struct Replaced {
    node: NodeId,
    disk: DiskId,
}

/// `GET /v1/nodes`.
pub(super) async fn list(state: RequestState) -> Result<Json<Nodes>, HttpProblem> {
    let known = members(&state)?.list();
    let nodes = known.into_iter().map(|mut node| {
        let configured = state.members().iter().find(|member| member.node == node.node.0);
        let here = (node.node == state.node_id()).then(|| state.http().to_string());
        node.peer = node.peer.or_else(|| configured?.peer.clone());
        Shown {
            node,
            http: configured.and_then(|member| member.http.clone()).or(here),
            zone: configured.and_then(|member| member.zone.clone()),
        }
    });
    Ok(Json(Nodes { nodes: nodes.collect() }))
}

/// `POST /v1/nodes/{node}/replace`.
pub(super) async fn replace(
    state: RequestState,
    Path(node): Path<String>,
    body: Bytes,
) -> Result<Json<Replaced>, HttpProblem> {
    let number = node.parse().map(NodeId).map_err(|_| {
        HttpProblem::invalid(format!("{node:?} is not the number of a node"), "GET /v1/nodes lists the nodes")
    })?;
    let how: Result<Replace, _> = serde_json::from_slice(&body);
    if !how.is_ok_and(|how| how.new_disk) {
        let next_step = "send {\"new_disk\": true}: the node's empty data directory takes the place of the one that it lost";
        return Err(HttpProblem::invalid("the body does not state what replaces the node's disk", next_step));
    }
    members(&state)?;
    let start = state.node()?.replace_disk(number).await?;
    Ok(Json(Replaced { node: number, disk: start.disk }))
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
