//! `GET /v1/top` and `GET /v1/top/largest`: the busiest keys, shards and users, and the largest keys.

use axum::{
    Json,
    http::{Method, Uri},
};
use quorate_api::top::{Busiest, LargestKeys, TOP_ROWS_DEFAULT, TOP_ROWS_MAX};
use serde_json::json;

use crate::{
    HttpProblem, RequestState, params,
    route::{
        Content, Route,
        parameters::{Parameter, text},
    },
};

const KEYSPACE: Parameter = Parameter::query("keyspace", text, "The only keyspace to include.");
const LIMIT: Parameter = Parameter::query(
    "limit",
    || json!({"type": "integer", "minimum": 1, "maximum": TOP_ROWS_MAX, "default": TOP_ROWS_DEFAULT}),
    "Maximum number of rows in each list.",
);

pub(super) fn routes() -> Vec<Route> {
    let busiest_summary = "Estimate the cluster's busiest keys, shards and users in the last minute";
    let largest_summary =
        "List the keys with the largest values. A large keyspace is scanned in the background";
    vec![
        Route::new(Method::GET, "/v1/top", busiest, "getBusiest", busiest_summary)
            .parameters(&[KEYSPACE, LIMIT])
            .response(200, Content::json::<Busiest>("The sums of the nodes that have answered."))
            .errors(&[400, 404, 503]),
        Route::new(Method::GET, "/v1/top/largest", largest, "getLargestKeys", largest_summary)
            .parameters(&[KEYSPACE, LIMIT])
            .response(200, Content::json::<LargestKeys>("The largest keys that are known."))
            .errors(&[400, 404, 503]),
    ]
}

async fn busiest(state: RequestState, uri: Uri) -> Result<Json<Busiest>, HttpProblem> {
    let (keyspace, limit) = selection(&uri)?;
    Ok(Json(state.api.gateway.busiest(state.node()?, keyspace, limit).await?))
}

async fn largest(state: RequestState, uri: Uri) -> Result<Json<LargestKeys>, HttpProblem> {
    let (keyspace, limit) = selection(&uri)?;
    Ok(Json(state.api.gateway.largest_keys(state.node()?, keyspace, limit).await?))
}

fn selection(uri: &Uri) -> Result<(Option<String>, usize), HttpProblem> {
    let mut query = params::Query::of(uri)?;
    let keyspace = query.bytes("keyspace").map(|name| String::from_utf8_lossy(&name).into_owned());
    let limit = query.number_or("limit", TOP_ROWS_DEFAULT, TOP_ROWS_MAX)?;
    query.end("keyspace, limit")?;
    Ok((keyspace, limit as usize))
}
