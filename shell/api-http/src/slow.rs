//! `GET /v1/slow`: the slow requests of all nodes.

use std::{cmp::Reverse, time::Duration};

use axum::{
    Json,
    http::{HeaderMap, Method, Uri},
};
use gateway::slow::{self, SlowReport};
use quorate_api::{
    binary::Text,
    slow::{SlowCount, SlowPeer, SlowRequest, SlowRequests},
};
use types::NodeId;

use crate::{
    HttpProblem, RequestState, params, receipt,
    route::{Content, Route, parameters::DEADLINE},
};

/// Longest time for which a node waits for the lists of its peers.
const PEER_WAIT: Duration = Duration::from_millis(1_500);

pub(super) fn routes() -> Vec<Route> {
    let summary = "List the slow requests of all nodes, with the time in each phase. This needs no majority";
    vec![
        Route::new(Method::GET, "/v1/slow", list, "listSlowRequests", summary)
            .parameters(&[DEADLINE])
            .response(200, Content::json::<SlowRequests>("The requests of the nodes that have answered."))
            .errors(&[400, 429, 503]),
    ]
}

async fn list(state: RequestState, uri: Uri, headers: HeaderMap) -> Result<Json<SlowRequests>, HttpProblem> {
    params::Query::of(&uri)?.end("none")?;
    let wait = PEER_WAIT.min(params::time_limit(&headers)? / 2);
    let mut all = SlowRequests { requests: Vec::new(), nodes: Vec::new(), unanswered: Vec::new() };
    for (NodeId(node), report) in state.slow_requests(&state.caller, wait).await? {
        match report {
            Some(SlowReport { threshold_ms, total, requests }) => {
                all.nodes.push(SlowCount { node, threshold_ms, total });
                all.requests.extend(requests.into_iter().map(|request| in_body(node, request)));
            }
            None => all.unanswered.push(node),
        }
    }
    all.requests.sort_by_key(|request| Reverse(request.time_ms));
    Ok(Json(all))
}

fn in_body(node: u64, request: slow::SlowRequest) -> SlowRequest {
    let slow::Whereabouts { shard, peer, slow_links } = request.whereabouts;
    SlowRequest {
        node,
        time_ms: request.time_ms,
        took_us: request.took_us,
        api: request.api.to_string(),
        user: request.user,
        address: request.address.map(|address| address.to_string()),
        operation: request.operation,
        keyspace: request.keyspace,
        key_truncated: request.name.as_ref().is_some_and(|name| name.is_truncated),
        key: request.name.map(|name| Text(name.bytes)),
        trace_id: request.trace,
        error: request.error,
        cause: slow::unwanted(request.phases).longest().map(|phase| phase.name().to_owned()),
        phases_us: receipt::phases_us(request.phases),
        shard,
        peer,
        slow_links: slow_links
            .into_iter()
            .map(|(peer, round_trip_ms)| SlowPeer { peer, round_trip_ms })
            .collect(),
    }
}
