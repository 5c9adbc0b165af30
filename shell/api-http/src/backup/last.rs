//! The time of the last complete backup. The client reports it, since no node sees all of a backup.

use axum::{
    Json,
    http::{HeaderMap, Method, Uri},
};
use quorate_api::backup::LastBackup;

use crate::route::{
    Content, Parameter, Route,
    parameters::{DEADLINE, flag},
};
use crate::{HttpProblem, RequestState, params};

const PATH: &str = "/v1/backup/last";

const CUTS: Parameter = Parameter::query(
    "cuts",
    flag,
    "Whether each keyspace with transactions across shards was saved from a cut.",
);

pub(super) fn routes() -> Vec<Route> {
    let show_summary = "Show the time of the last complete backup, as this node knows it";
    let report_summary = "Record that a complete backup of the cluster has ended now. The command `quorate backup` \
        sends this request";
    vec![
        Route::new(Method::GET, PATH, show, "getLastBackup", show_summary)
            .response(200, Content::json::<LastBackup>("The last reported backup."))
            .errors(&[429, 503]),
        Route::new(Method::PUT, PATH, report, "reportBackup", report_summary)
            .parameters(&[CUTS, DEADLINE])
            .response(200, Content::json::<LastBackup>("The time was recorded."))
            .errors(&[400, 422, 429, 500, 503, 504, 507]),
    ]
}

/// `GET /v1/backup/last`.
async fn show(state: RequestState) -> Result<Json<LastBackup>, HttpProblem> {
    Ok(Json(LastBackup { completed_ms: state.accepted_node()?.last_backup_ms().await? }))
}

/// `PUT /v1/backup/last`.
async fn report(state: RequestState, uri: Uri, headers: HeaderMap) -> Result<Json<LastBackup>, HttpProblem> {
    let has_cuts = params::Query::of(&uri)?.flag("cuts")?;
    let completed_ms = state.node()?.report_backup(has_cuts, params::time_limit(&headers)?).await?;
    Ok(Json(LastBackup { completed_ms: Some(completed_ms) }))
}
