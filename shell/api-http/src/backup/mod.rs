//! Exports shards as sections of a backup file, and restores such sections. `quorate backup` and `quorate restore`
//! use it.

mod check;
mod cluster;
mod cut;
mod last;

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use access::Need;
use axum::{
    Extension, Json,
    body::Body,
    http::{HeaderMap, Method, StatusCode, Uri, header},
    response::{IntoResponse, Response},
};
use backup::{CONTENT_BYTES_MAX, FORMAT, Kind, Section, Sections, stream_records::DIGEST_BYTES};
use backup_service::{ServerCalls, ShardRequest};
use backups::Target;
use quorate_api::backup::{KNOWN_SEGMENTS_MAX, SectionRestored};
use serde_json::json;
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use types::{ErrorCode, Problem};

use crate::{
    HttpProblem, RequestState, body, params, path,
    route::{
        Content, Parameter, READ_ERRORS, Route, WRITE_ERRORS,
        parameters::{DEADLINE, KEYSPACE, SHARD},
    },
    state::BACKUPS_MAX,
};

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
    "Whether to replace existing streams, and existing users of the etcd API.",
);

const IN_ORDER: Parameter = Parameter::header(
    "Quorate-In-Order",
    || json!({"type": "string", "example": "true"}),
    "Send `true` if the backup has read shard 0 before the other shards. An offset beyond its partition's end was then \
     committed on purpose, and is kept.",
);

const RESHARD: Parameter = Parameter::query(
    "reshard",
    crate::route::parameters::positive,
    "Restore into the hidden shards with this number.",
);
const FORMAT_WANTED: Parameter = Parameter::query(
    "format",
    || json!({"type": "integer", "minimum": FORMAT, "maximum": FORMAT, "default": FORMAT}),
    "Format of the sections.",
);

const READ: Parameter = Parameter::query(
    "read",
    || json!({"enum": ["strong", "eventual"], "default": "strong"}),
    "With `eventual`, the node sends its own copy and needs no majority. The copy may lack acknowledged writes.",
);

/// Marks a response that its client may stop reading for this long.
#[derive(Clone, Copy)]
pub(crate) struct LongPause(pub Duration);

pub(crate) fn routes() -> Vec<Route> {
    let read_summary = "Back up one shard at a single revision. The response consists of sections of a backup file. \
        The command `quorate backup` assembles these sections into the file";
    let sections = "The sections of the backup file. Only the first section must arrive by the request's deadline. If \
        the last section is not the end of the shard, the backup is incomplete.";
    let increment_summary =
        "Back up one shard, without the records of the closed segments that the client already has";
    let digests = "Digests of closed segments from earlier backups, 16 bytes each.";
    let reading = |route: Route| {
        route
            .parameters(&[KEYSPACE, SHARD, FORMAT_WANTED, READ, cut::CUT, cut::INDEX, DEADLINE])
            .response(200, Content::bytes(sections))
            .errors(READ_ERRORS)
            .errors(&[410])
            .not_in_batches()
    };
    let path = "/v1/keyspaces/{keyspace}/backup";
    let restore_summary = "Restore one section of a backup file into an empty keyspace. The command `quorate restore` \
        sends this request for each section of the file";
    let mut routes = vec![
        reading(Route::new(Method::GET, path, read, "backupShard", read_summary)),
        reading(Route::new(Method::POST, path, read_increment, "backupShardIncrement", increment_summary))
            .optional_body(Content::bytes(digests)),
        Route::new(
            Method::POST,
            "/v1/keyspaces/{keyspace}/restore",
            restore,
            "restoreSection",
            restore_summary,
        )
        .parameters(&[KEYSPACE, BACKUP, REPLACE, IN_ORDER, SHARD, DEADLINE, RESHARD])
        .body(Content::bytes("One section, exactly as it is stored in the backup file."))
        .response(200, Content::json::<SectionRestored>("The records were restored."))
        .errors(WRITE_ERRORS)
        .errors(&[409])
        .not_in_batches(),
        check::route(),
    ];
    routes.extend(cut::routes());
    routes.extend(last::routes());
    routes.extend(cluster::routes());
    routes
}

/// `GET /v1/keyspaces/{keyspace}/backup`: one shard, from this node's checkpoint.
async fn read(state: RequestState, uri: Uri, headers: HeaderMap) -> Result<Response, HttpProblem> {
    read_increment(state, uri, headers, Body::empty()).await
}

/// `POST /v1/keyspaces/{keyspace}/backup`: one shard, without the batches of the segments that the body lists.
async fn read_increment(
    state: RequestState,
    uri: Uri,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, HttpProblem> {
    let keyspace = path::keyspace(&uri)?;
    let deadline = Instant::now() + params::time_limit(&headers)?;
    let mut query = params::Query::of(&uri)?;
    let shard = query.shard()?;
    if query.known("format")?.is_some_and(|format: u64| format != u64::from(FORMAT)) {
        return Err(params::malformed("format", &FORMAT.to_string()));
    }
    let is_eventual = is_eventual(&mut query)?;
    let fork = cut::fork(&mut query)?;
    query.end("shard, format, read, cut, index")?;
    let node = state.accepted_node()?;
    let (needs, what) =
        ([Need::Copy(keyspace.clone().into())], format!("back up shard {shard} of keyspace {keyspace}"));
    if is_eventual {
        node.check_local_copy(&needs, &what).await?;
    } else {
        node.check_removal(&needs, &what).await?;
    }
    let known = known_segments(&state, &headers, body, deadline).await?;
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
    let request = ShardRequest { cluster: state.cluster(), keyspace, shard, is_eventual, users, known, fork };
    let stream = backup_service::export_shard(&node, request, deadline, place).await?;
    let body = Body::from_stream(ReceiverStream::new(stream));
    Ok((
        [(header::CONTENT_TYPE, "application/octet-stream")],
        Extension(LongPause(backup_service::CLIENT_PAUSE_MAX)),
        body,
    )
        .into_response())
}

/// Reads the digests in a request's body.
async fn known_segments(
    state: &RequestState,
    headers: &HeaderMap,
    body: Body,
    deadline: Instant,
) -> Result<BTreeSet<[u8; DIGEST_BYTES]>, HttpProblem> {
    let body = body::read(state, headers, body, deadline, KNOWN_SEGMENTS_MAX * DIGEST_BYTES).await?;
    let (digests, []) = body.bytes.as_chunks::<DIGEST_BYTES>() else {
        let message =
            format!("the body has {} bytes, which is no multiple of {DIGEST_BYTES}", body.bytes.len());
        return Err(HttpProblem::invalid(message, "send the digests of segments, one after another"));
    };
    Ok(digests.iter().copied().collect())
}

/// `POST /v1/keyspaces/{keyspace}/restore`: restores the records of one section.
async fn restore(
    state: RequestState,
    uri: Uri,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<SectionRestored>, HttpProblem> {
    let keyspace = path::keyspace(&uri)?;
    let deadline = Instant::now() + params::time_limit(&headers)?;
    let mut query = params::Query::of(&uri)?;
    let shard = query.shard()?;
    let backup = backup_id(&mut query)?;
    let replace = query.flag("replace")?;
    let is_read_in_order = headers.get(IN_ORDER.name).is_some_and(|value| value == "true");
    let reshard = query.revision("reshard")?;
    query.end("backup, shard, replace, reshard")?;
    let node = state.node()?;
    node.check(&[Need::Admin(keyspace.as_str().into())]).await?;
    let body = body::read(&state, &headers, body, deadline, CONTENT_BYTES_MAX).await?;
    let section = one_section(&body.bytes)?;
    // The reservation of memory stays until the section is restored.
    drop(body.bytes);
    if state.is_enforced() && section.kind() == Kind::Users {
        let skipped =
            "the etcd API's users: this cluster enforces its own users; add them with `quorate user add`";
        return Ok(Json(SectionRestored {
            records: 0,
            skipped: vec![skipped.to_owned()],
            changes: Vec::new(),
        }));
    }
    let (node, keyspace) = match reshard {
        Some(number) => {
            let successor = types::shard::successor_name(&keyspace, number);
            // Only the shards of a reshard continue the data of other shards.
            if node.first_group(&successor).is_some_and(|first| node.origin(first) != first) {
                return Err(node::catalog::reshard::not_a_restore(&keyspace).into());
            }
            (node.under(vec![Need::Admin(keyspace.clone().into())]), successor)
        }
        None => (node, keyspace),
    };
    let node = ServerCalls::new(node);
    let target = Target { shard, replace, is_read_in_order, ..node.target(keyspace, backup, deadline) };
    Ok(Json(backups::restore_shard(&target, section).await?))
}

/// Reads the parameter [`BACKUP`].
fn backup_id(query: &mut params::Query) -> Result<String, HttpProblem> {
    let id = query.hex("backup").ok().flatten().filter(|id| id.len() <= ID_BYTES_MAX).ok_or_else(|| {
        HttpProblem::invalid(
            format!("the parameter `backup` is missing, or is not 1 to {ID_BYTES_MAX} bytes in hexadecimal"),
            "send the ID of the backup: backup=HEX",
        )
    })?;
    Ok(crate::list::hex(&id))
}

/// Reads the parameter [`READ`].
fn is_eventual(query: &mut params::Query) -> Result<bool, HttpProblem> {
    match query.bytes("read").as_deref() {
        None | Some(b"strong") => Ok(false),
        Some(b"eventual") => Ok(true),
        Some(_) => Err(params::malformed("read", "strong or eventual")),
    }
}

fn one_section(body: &[u8]) -> Result<Section, HttpProblem> {
    let mut sections = Sections::of_part();
    sections.push(body);
    let (Ok(Some(found)), Ok(())) = (sections.take(), sections.finish()) else {
        let message = "the body is not one section of a backup file";
        let problem = HttpProblem::invalid(message, "send each section as it is in the file");
        return Err(problem.with_status(StatusCode::UNPROCESSABLE_ENTITY));
    };
    Ok(found.section)
}
