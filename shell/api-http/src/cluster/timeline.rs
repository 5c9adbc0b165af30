//! `GET /v1/events`: the merged timelines of the nodes.

use std::time::Duration;

use axum::{
    Json,
    http::{HeaderMap, Method, Uri},
};
use quorate_api::{
    limits::EXACT_MAX,
    timeline::{DroppedEvents, Timeline, TimelineEvent, TimelineSource},
};
use serde_json::{Value, json};
use types::NodeId;

use crate::{
    HttpProblem, RequestState, params,
    route::{
        Content, Route,
        parameters::{DEADLINE, Parameter},
    },
};

/// Longest wait for the other nodes.
const ANSWER_WAIT: Duration = Duration::from_millis(1_500);

fn time() -> Value {
    json!({"type": "integer", "minimum": 0, "maximum": EXACT_MAX})
}

pub(super) fn route() -> Route {
    let summary = "List the elections, silent nodes, degraded replicas, full disks, moves, upgrades and starts that \
        the nodes have recorded";
    let since =
        Parameter::query("since_ms", time, "Start of the period, in milliseconds since the Unix epoch.");
    let until =
        Parameter::query("until_ms", time, "End of the period, in milliseconds since the Unix epoch.");
    Route::new(Method::GET, "/v1/events", list, "listEvents", summary)
        .parameters(&[since, until, DEADLINE])
        .response(200, Content::json::<Timeline>("The events of all nodes that this node reaches."))
        .errors(&[400, 429, 503])
        .not_in_batches()
}

async fn list(state: RequestState, uri: Uri, headers: HeaderMap) -> Result<Json<Timeline>, HttpProblem> {
    let mut query = params::Query::of(&uri)?;
    let (since_ms, until_ms) =
        (query.time_ms("since_ms")?.unwrap_or(0), query.time_ms("until_ms")?.unwrap_or(u64::MAX));
    query.end("since_ms, until_ms")?;
    let (handle, wait) = (state.node()?, ANSWER_WAIT.min(params::time_limit(&headers)? / 2));
    let (mut events, mut nodes) = (Vec::new(), Vec::new());
    for (NodeId(node), excerpt) in handle.timelines(since_ms, until_ms, wait).await? {
        let (answered, excerpt) = (excerpt.is_some(), excerpt.unwrap_or_default());
        events.extend(excerpt.events.into_iter().map(|event| TimelineEvent {
            message: event.message(node),
            at_ms: event.at_ms,
            last_ms: event.last_ms,
            node,
            kind: event.kind_name(),
            problem: event.is_problem(),
            peer: event.peer,
            shards: event.shards().map(|(name, shards)| (name.to_owned(), shards)).collect(),
            has_more: event.has_more,
            keyspaces: event.keyspaces,
            count: event.count,
        }));
        let dropped = excerpt.dropped.into_iter();
        let dropped =
            dropped.map(|gap| DroppedEvents { topic: gap.topic, count: gap.count, until_ms: gap.until_ms });
        nodes.push(TimelineSource {
            node,
            answered,
            dropped: dropped.collect(),
            save_error: excerpt.save_error,
        });
    }
    events.sort_by_key(|event| event.at_ms);
    let summary = survey::timeline::summary(&events, &nodes);
    Ok(Json(Timeline { observer: state.node_id().0, now_ms: handle.wall_ms(), events, nodes, summary }))
}
