//! Exports shards as sections of a backup file, and restores such sections. `quorate backup` and `quorate restore`
//! use it.

use std::sync::Arc;

use axum::{
    Json,
    body::Body,
    http::{HeaderMap, StatusCode, Uri, header},
    response::{IntoResponse, Response},
};
use backup::{CONTENT_BYTES_MAX, Sections};
use serde::Serialize;
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use types::{ErrorCode, Problem};

use super::{
    source,
    target::{self, Target},
};
use crate::{HttpProblem, RequestState, body, idempotency, params, path, state::BACKUPS_MAX};

/// Length of a backup's id in bytes.
const ID_BYTES_MAX: usize = 32;

#[derive(Serialize)]
pub(crate) struct Restored {
    records: u64,
    skipped: Vec<String>,
}

/// `GET /v1/keyspaces/{keyspace}/backup`: one shard, from this node's checkpoint.
pub(crate) async fn read(state: RequestState, uri: Uri, headers: HeaderMap) -> Result<Response, HttpProblem> {
    let keyspace = path::keyspace(&uri)?;
    let time_limit = params::time_limit(&headers)?;
    let mut query = params::Query::of(&uri)?;
    let shard = query.shard()?;
    query.end("shard")?;
    let node = state.accepted_node()?;
    let place = Arc::clone(state.backups()).try_acquire_owned().map_err(|_| {
        Problem::not_applied(
            ErrorCode::Overloaded,
            format!("{BACKUPS_MAX} backups are already being read from this node, which is the limit"),
            "use another node, or wait until a backup ends",
        )
    })?;
    let stream = source::stream(&node, keyspace, shard, time_limit, place).await?;
    let body = Body::from_stream(ReceiverStream::new(stream));
    Ok(([(header::CONTENT_TYPE, "application/octet-stream")], body).into_response())
}

/// `POST /v1/keyspaces/{keyspace}/restore`: restores the records of one section.
pub(crate) async fn restore(
    state: RequestState,
    uri: Uri,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<Restored>, HttpProblem> {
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
    let target = Target { node: &node, keyspace, shard, backup: crate::list::hex(&id), replace, deadline };
    let mut skipped = Vec::new();
    let records = target::take(&target, &found.section, &mut skipped).await?;
    Ok(Json(Restored { records, skipped }))
}
