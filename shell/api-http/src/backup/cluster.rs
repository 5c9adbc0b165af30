//! Exports and restores the state that no single shard's checkpoint has: users, the list of lost writes, and the
//! provisional writes that are pending on one node.

use std::time::Duration;

use access::{Action, Need, Record};
use axum::{
    Json,
    body::Body,
    http::{HeaderMap, Method, StatusCode, Uri, header},
    response::{IntoResponse, Response},
};
use backup::{
    CONTENT_BYTES_MAX, Kind, Section, Sections,
    state_records::{Access, KafkaUsers, LostWrite, PendingWrites},
};
use gateway::{NodeHandle, SavedUsers, unexpected};
use node::{
    META_NAME, Op, Options, ReplyBody, Request,
    catalog::facts,
    degrade::{Lookup, LookupAnswer},
    lost_writes::{self, LostAnswer, LostItem, LostOp},
};
use quorate_api::backup::SectionRestored;
use serde_json::json;
use storage::Checkpoint;
use tokio::time::Instant;
use types::{Problem, contract::Read, limits::TXN_OPS_MAX};

use super::{
    export::{Emit, ExportError},
    routes::READ,
    state::{emit_all, pending_write},
    target::{all, damaged, inconsistent, invalid},
};
use crate::route::{
    Content, Parameter, READ_ERRORS, Route, WRITE_ERRORS,
    parameters::{DEADLINE, KEYSPACE, SHARD},
};
use crate::{HttpProblem, RequestState, body, idempotency, params, path};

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

/// Emits the sections of kinds 27 to 29 from a stopped node's replica of the meta group.
pub(super) fn export_stopped(rows: &Checkpoint, emit: Emit<'_>) -> Result<(), ExportError> {
    export(&lost_writes::list(rows)?, SavedUsers::of(&facts::all(rows)?)?, emit)
}

fn export(
    lost: &[LostItem],
    SavedUsers { kafka, record }: SavedUsers,
    emit: Emit<'_>,
) -> Result<(), ExportError> {
    emit_all(
        Kind::LostWrites,
        lost.iter().map(|item| LostWrite { id: item.id(), body: item.saved() }),
        emit,
    )?;
    if let Some(users) = kafka {
        let saved = KafkaUsers { value: users.encode(), users: users.names().count() as u64 };
        emit(Section::of(Kind::KafkaUsers, &saved))?;
    }
    let Some(record) = record else { return Ok(()) };
    let saved = Access {
        value: record.encode()?,
        users: record.users.len() as u64,
        roles: record.roles.len() as u64,
        protections: record.protected.len() as u64,
        is_enforced: record.is_enforced,
    };
    emit(Section::of(Kind::Access, &saved))
}

/// `GET /v1/backup`.
async fn read(state: RequestState, uri: Uri, headers: HeaderMap) -> Result<Response, HttpProblem> {
    let time_limit = params::time_limit(&headers)?;
    let mut query = params::Query::of(&uri)?;
    let read = match query.bytes("read").as_deref() {
        None | Some(b"strong") => Read::Strong,
        Some(b"eventual") => Read::Eventual,
        Some(_) => return Err(params::malformed("read", "strong or eventual")),
    };
    query.end("read")?;
    let node = state.accepted_node()?;
    let users = node.users_for_backup(read == Read::Eventual).await?;
    let lost = lost_items(&node.under(vec![Need::Cluster(Action::Backup)]), read, time_limit).await?;
    let mut sections = Vec::new();
    let exported = export(&lost, users, &mut |section| {
        sections.push(section);
        Ok(())
    });
    match exported {
        Err(ExportError::Failed(problem)) => Err(problem.into()),
        Ok(()) | Err(ExportError::Disconnected) => Ok(response(&sections)),
    }
}

/// `GET /v1/keyspaces/{keyspace}/backup/pending`.
async fn read_pending(state: RequestState, uri: Uri, headers: HeaderMap) -> Result<Response, HttpProblem> {
    let (keyspace, time_limit) = (path::keyspace(&uri)?, params::time_limit(&headers)?);
    let mut query = params::Query::of(&uri)?;
    let shard = query.shard()?;
    query.end("shard")?;
    let (node, mut pending, mut after) = (state.accepted_node()?, PendingWrites::default(), None);
    loop {
        let request = Request::new(&keyspace, Op::Provisional(Lookup::Pending { shard, after }));
        let ReplyBody::Lookup(answer) = node.request(request, time_limit).await?.body else {
            return Err(unexpected().into());
        };
        let LookupAnswer::Pending { writes, more, disk } = *answer else { return Err(unexpected().into()) };
        writes.iter().for_each(|write| pending.push(pending_write(write)));
        after = writes.last().filter(|_| more).map(|write| write.id);
        if after.is_none() {
            pending.disks.extend(disk);
            return Ok(response(&pending.into_sections()));
        }
    }
}

fn response(sections: &[Section]) -> Response {
    let bytes: Vec<u8> = sections.iter().flat_map(Section::encode).collect();
    ([(header::CONTENT_TYPE, "application/octet-stream")], bytes).into_response()
}

async fn lost_items(node: &NodeHandle, read: Read, time_limit: Duration) -> Result<Vec<LostItem>, Problem> {
    let mut listed: Vec<LostItem> = Vec::new();
    loop {
        let op = Op::Lost(LostOp::List { after: listed.last().map(LostItem::id) });
        let options = Options { read: Some(read), ..Options::default() };
        let reply = node.request(Request { options, ..Request::new(META_NAME, op) }, time_limit).await?;
        let ReplyBody::Lost(LostAnswer::Listed { items, more }) = reply.body else {
            return Err(unexpected());
        };
        let is_last = !more || items.is_empty();
        listed.extend(items);
        if is_last {
            return Ok(listed);
        }
    }
}

/// `POST /v1/restore`.
async fn restore(
    state: RequestState,
    uri: Uri,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<SectionRestored>, HttpProblem> {
    idempotency::none(&headers, "a section may be sent twice", "omit the header")?;
    let time_limit = params::time_limit(&headers)?;
    let mut query = params::Query::of(&uri)?;
    let replace = query.flag("replace")?;
    query.end("replace")?;
    let node = state.node()?;
    node.check(&[Need::Root]).await?;
    let body = body::read(&state, &headers, body, Instant::now() + time_limit, CONTENT_BYTES_MAX).await?;
    let mut sections = Sections::of_part();
    sections.push(&body.bytes);
    let (Ok(Some(found)), Ok(())) = (sections.take(), sections.finish()) else {
        let message = "the body is not one section of a backup file";
        let problem = HttpProblem::invalid(message, "send each section as it is in the file");
        return Err(problem.with_status(StatusCode::UNPROCESSABLE_ENTITY));
    };
    let section = found.section;
    let (records, kept) = match section.kind() {
        Kind::LostWrites => (restore_lost(&node, &section, time_limit).await?, None),
        Kind::KafkaUsers => {
            let KafkaUsers { value, .. } = section.record().map_err(damaged)?;
            (1, node.restore_kafka_users(&value, replace).await?)
        }
        Kind::Access => {
            let Access { value, .. } = section.record().map_err(damaged)?;
            let record = Record::decode(&value).map_err(|problem| inconsistent(problem.message))?;
            (1, node.restore_users(&record, replace).await?)
        }
        _ => return Err(invalid("the section does not belong to the whole cluster".to_owned()).into()),
    };
    let skipped: Vec<String> = kept.into_iter().map(str::to_owned).collect();
    Ok(Json(SectionRestored { records: if skipped.is_empty() { records } else { 0 }, skipped }))
}

/// Lists the lost writes of a backup, except those that the cluster still lists itself.
async fn restore_lost(node: &NodeHandle, section: &Section, time_limit: Duration) -> Result<u64, Problem> {
    let decode = |LostWrite { id, body }| {
        LostItem::from_saved(&id, &body)
            .ok_or_else(|| inconsistent(format!("the lost write {id:?} is damaged")))
    };
    let mut items: Vec<LostItem> = all(section)?.into_iter().map(decode).collect::<Result<_, _>>()?;
    let (count, own) = (items.len() as u64, lost_items(node, Read::Strong, time_limit).await?);
    items.retain(|item| !own.contains(item));
    for some in items.chunks(TXN_OPS_MAX) {
        let op = Op::Lost(LostOp::Restore { items: some.to_vec() });
        node.request(Request::new(META_NAME, op), time_limit).await?;
    }
    Ok(count)
}
