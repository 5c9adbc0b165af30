//! Exports shards as sections of a backup file, and restores such sections. `quorate backup` and `quorate restore`
//! use it.

use std::sync::Arc;

use access::Need;
use axum::{
    Json,
    body::Body,
    http::{HeaderMap, Method, StatusCode, Uri, header},
    response::{IntoResponse, Response},
};
use backup::{CONTENT_BYTES_MAX, Kind, Sections};
use quorate_api::backup::SectionRestored;
use serde_json::json;
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use types::{ErrorCode, Problem};

use super::{
    source,
    target::{self, Target},
};
use crate::route::{
    Content, Parameter, READ_ERRORS, Route, WRITE_ERRORS,
    parameters::{DEADLINE, KEYSPACE, SHARD},
};
use crate::{HttpProblem, RequestState, body, idempotency, params, path, state::BACKUPS_MAX};

/// Length of a backup's id in bytes.
const ID_BYTES_MAX: usize = 32;

const BACKUP: Parameter = Parameter::query(
    "backup",
    || json!({"type": "string", "pattern": format!("^([0-9a-f]{{2}}){{1,{ID_BYTES_MAX}}}$")}),
    "ID of the backup, in hexadecimal.",
)
.required();

const REPLACE: Parameter = Parameter::query(
    "replace",
    || json!({"type": "boolean"}),
    "Whether to replace existing users of the etcd API.",
);

pub(crate) fn routes() -> Vec<Route> {
    let read_summary = "Back up one shard at a single revision. The response consists of sections of a backup file. \
        The command `quorate backup` assembles these sections into the file";
    let sections = "The sections of the backup file. Only the first section must arrive by the request's deadline. If \
        the connection breaks, the backup is incomplete.";
    let restore_summary = "Restore one section of a backup file into an empty keyspace. The command `quorate restore` \
        sends this request for each section of the file";
    vec![
        Route::new(Method::GET, "/v1/keyspaces/{keyspace}/backup", read, "backupShard", read_summary)
            .parameters(&[KEYSPACE, SHARD, DEADLINE])
            .response(200, Content::bytes(sections))
            .errors(READ_ERRORS)
            .not_in_batches(),
        Route::new(
            Method::POST,
            "/v1/keyspaces/{keyspace}/restore",
            restore,
            "restoreSection",
            restore_summary,
        )
        .parameters(&[KEYSPACE, BACKUP, REPLACE, SHARD, DEADLINE])
        .body(Content::bytes("One section, exactly as it is stored in the backup file."))
        .response(200, Content::json::<SectionRestored>("The records were restored."))
        .errors(WRITE_ERRORS)
        .errors(&[409])
        .not_in_batches(),
    ]
}

/// `GET /v1/keyspaces/{keyspace}/backup`: one shard, from this node's checkpoint.
async fn read(state: RequestState, uri: Uri, headers: HeaderMap) -> Result<Response, HttpProblem> {
    let keyspace = path::keyspace(&uri)?;
    let time_limit = params::time_limit(&headers)?;
    let mut query = params::Query::of(&uri)?;
    let shard = query.shard()?;
    query.end("shard")?;
    let node = state.accepted_node()?;
    let what = format!("back up shard {shard} of keyspace {keyspace}");
    node.check_admin(&[Need::Copy(keyspace.as_str().into())], &what).await?;
    // Once access control is enforced, etcd's own users are no longer in use.
    let users =
        if shard == 0 && !state.is_enforced() { node.etcd_users_for_backup(&keyspace)? } else { None };
    let place = Arc::clone(state.backups()).try_acquire_owned().map_err(|_| {
        Problem::not_applied(
            ErrorCode::Overloaded,
            format!("{BACKUPS_MAX} backups are already being read from this node, which is the limit"),
            "use another node, or wait until a backup ends",
        )
    })?;
    let stream = source::stream(&node, keyspace, shard, users, time_limit, place).await?;
    let body = Body::from_stream(ReceiverStream::new(stream));
    Ok(([(header::CONTENT_TYPE, "application/octet-stream")], body).into_response())
}

/// `POST /v1/keyspaces/{keyspace}/restore`: restores the records of one section.
async fn restore(
    state: RequestState,
    uri: Uri,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<SectionRestored>, HttpProblem> {
    idempotency::none(&headers, "a section may be sent twice", "omit the header")?;
    let keyspace = path::keyspace(&uri)?;
    let deadline = Instant::now() + params::time_limit(&headers)?;
    let mut query = params::Query::of(&uri)?;
    let shard = query.shard()?;
    let id = query.hex("backup")?.filter(|id| id.len() <= ID_BYTES_MAX);
    let replace = query.flag("replace")?;
    query.end("backup, shard, replace")?;
    let id = id.ok_or_else(|| {
        HttpProblem::invalid("the parameter `backup` is missing", "send the ID of the backup: backup=HEX")
    })?;
    let node = state.node()?;
    node.check(&[Need::Admin(keyspace.as_str().into())]).await?;
    let body = body::read(&state, &headers, body, deadline, CONTENT_BYTES_MAX).await?;
    let mut sections = Sections::of_part();
    sections.push(&body.bytes);
    let (found, end) = (sections.take(), sections.finish());
    let (Ok(Some(found)), Ok(())) = (found, end) else {
        return Err(HttpProblem::invalid(
            "the body is not one section of a backup file",
            "send each section as it is in the file",
        )
        .with_status(StatusCode::UNPROCESSABLE_ENTITY));
    };
    if state.is_enforced() && found.section.kind() == Kind::Users {
        let skipped =
            "the etcd API's users: this cluster enforces its own users; add them with `quorate user add`";
        return Ok(Json(SectionRestored { records: 0, skipped: vec![skipped.to_owned()] }));
    }
    let target = Target { node: &node, keyspace, shard, backup: crate::list::hex(&id), replace, deadline };
    let mut skipped = Vec::new();
    let records = target::take(&target, &found.section, &mut skipped).await?;
    Ok(Json(SectionRestored { records, skipped }))
}
