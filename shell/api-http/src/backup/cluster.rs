//! Exports and restores the state that no single shard's checkpoint has: users, the list of lost writes, and the
//! provisional writes that are pending on one node.

use access::Need;
use axum::{
    Json,
    body::Body,
    http::{HeaderMap, Method, Uri, header},
    response::{IntoResponse, Response},
};
use backup::{CONTENT_BYTES_MAX, Section};
use quorate_api::backup::SectionRestored;
use serde_json::json;
use tokio::time::Instant;

use super::{READ, is_eventual, one_section};
use crate::{
    HttpProblem, RequestState, body, params, path,
    route::{
        Content, Parameter, READ_ERRORS, Route, WRITE_ERRORS,
        parameters::{DEADLINE, KEYSPACE, SHARD},
    },
};

const REPLACE: Parameter = Parameter::query(
    "replace",
    || json!({"type": "boolean"}),
    "Whether the backup's users replace those that the cluster has.",
);

pub(super) fn routes() -> Vec<Route> {
    let read_summary =
        "Back up the cluster's users, roles, tokens and protections, and the list of lost writes";
    let restore_summary =
        "Restore one section with users or lost writes. The caller's credential may end with it";
    let pending_summary = "Back up the provisional writes of one shard that are pending on this node";
    let sections = || Content::bytes("Sections of a backup file.");
    let pending = "/v1/keyspaces/{keyspace}/backup/pending";
    vec![
        Route::new(Method::GET, "/v1/backup", read, "backupCluster", read_summary)
            .parameters(&[READ, DEADLINE])
            .response(200, sections())
            .errors(READ_ERRORS)
            .not_in_batches(),
        Route::new(Method::POST, "/v1/restore", restore, "restoreClusterSection", restore_summary)
            .parameters(&[REPLACE, DEADLINE])
            .body(Content::bytes("One section, exactly as it is stored in the backup file."))
            .response(200, Content::json::<SectionRestored>("The records were restored, or skipped."))
            .errors(WRITE_ERRORS)
            .errors(&[409])
            .not_in_batches(),
        Route::new(Method::GET, pending, read_pending, "backupPendingWrites", pending_summary)
            .parameters(&[KEYSPACE, SHARD, DEADLINE])
            .response(200, sections())
            .errors(READ_ERRORS)
            .not_in_batches(),
    ]
}

/// `GET /v1/backup`.
async fn read(state: RequestState, uri: Uri, headers: HeaderMap) -> Result<Response, HttpProblem> {
    let time_limit = params::time_limit(&headers)?;
    let mut query = params::Query::of(&uri)?;
    let is_eventual = is_eventual(&mut query)?;
    query.end("read")?;
    let node = state.accepted_node()?;
    Ok(response(&backup_service::export_cluster(&node, is_eventual, time_limit).await?))
}

/// `GET /v1/keyspaces/{keyspace}/backup/pending`.
async fn read_pending(state: RequestState, uri: Uri, headers: HeaderMap) -> Result<Response, HttpProblem> {
    let (keyspace, time_limit) = (path::keyspace(&uri)?, params::time_limit(&headers)?);
    let mut query = params::Query::of(&uri)?;
    let shard = query.shard()?;
    query.end("shard")?;
    let node = state.accepted_node()?;
    Ok(response(&backup_service::export_pending(&node, &keyspace, shard, time_limit).await?))
}

fn response(sections: &[Section]) -> Response {
    let bytes: Vec<u8> = sections.iter().flat_map(Section::encode).collect();
    ([(header::CONTENT_TYPE, "application/octet-stream")], bytes).into_response()
}

/// `POST /v1/restore`.
async fn restore(
    state: RequestState,
    uri: Uri,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<SectionRestored>, HttpProblem> {
    let time_limit = params::time_limit(&headers)?;
    let mut query = params::Query::of(&uri)?;
    let replace = query.flag("replace")?;
    query.end("replace")?;
    let node = state.node()?;
    node.check(&[Need::Root]).await?;
    let body = body::read(&state, &headers, body, Instant::now() + time_limit, CONTENT_BYTES_MAX).await?;
    Ok(Json(backup_service::restore_cluster(&node, &one_section(&body.bytes)?, replace, time_limit).await?))
}
