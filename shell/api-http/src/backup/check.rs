//! Accepts or refuses a restore by its list of contents, before its client deletes anything.

use access::Need;
use axum::{
    Json,
    body::Body,
    http::{HeaderMap, Method, Uri},
};
use quorate_api::backup::{CONTENTS_BYTES_MAX, RestoreContents, RestorePlan};
use tokio::time::Instant;

use super::{BACKUP, REPLACE, backup_id};
use crate::{
    HttpProblem, RequestState, body, params,
    route::{Content, Parameter, Route, WRITE_ERRORS, parameters::DEADLINE},
};

const REPLACE_DATA: Parameter =
    REPLACE.described("Whether the restore may replace existing keys, contracts and streams.");

pub(super) fn route() -> Route {
    let summary =
        "Check whether a backup can be restored, by its list of contents. The request changes nothing";
    Route::new(Method::POST, "/v1/restore/check", check, "checkRestore", summary)
        .parameters(&[BACKUP, REPLACE_DATA, DEADLINE])
        .body(Content::json::<RestoreContents>("The keyspaces of the backup, with their streams and groups."))
        .response(200, Content::json::<RestorePlan>("The restore is accepted."))
        .errors(WRITE_ERRORS)
        .errors(&[409])
        .not_in_batches()
}

/// `POST /v1/restore/check`.
async fn check(
    state: RequestState,
    uri: Uri,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<RestorePlan>, HttpProblem> {
    let deadline = Instant::now() + params::time_limit(&headers)?;
    let mut query = params::Query::of(&uri)?;
    let (backup, replace) = (backup_id(&mut query)?, query.flag("replace")?);
    query.end("backup, replace")?;
    let node = state.node()?;
    node.check(&[Need::Known]).await?;
    let body = body::read(&state, &headers, body, deadline, CONTENTS_BYTES_MAX).await?;
    let contents = serde_json::from_slice(&body.bytes).map_err(|error| {
        let step = "send the schema RestoreContents of GET /v1/openapi.json";
        HttpProblem::invalid(format!("the list of contents is invalid: {error}"), step)
    })?;
    let mut plan = backup_service::check_restore(&node, &contents, backup, replace, deadline).await?;
    plan.cluster = state.cluster().to_string();
    Ok(Json(plan))
}
