//! Requests about a keyspace's history, besides watches: reads at a revision, and compaction.

use axum::{
    body::Body,
    http::{HeaderMap, Method, StatusCode, Uri},
    response::Response,
};
use keyspace::{Command, Outcome, Query, QueryAnswer, history::NotReadable};
use node::{Op, Reply, ReplyBody, Request};
use quorate_api::keys::{Compacted, Compaction};
use tokio::time::Instant;
use types::{ErrorCode, Problem, Receipt};

use super::{HttpProblem, RequestState, body, idempotency, keys, options, params, path, receipt};
use crate::route::{
    Content, Route, WRITE_ERRORS,
    parameters::{KEYSPACE, OF_WRITE},
};

/// Largest document, in bytes; it has two numbers.
const DOCUMENT_BYTES_MAX: usize = 1_024;

/// A query of the current data, or of those at a revision.
pub(super) fn at(revision: Option<u64>, query: Query) -> Query {
    match revision {
        Some(revision) => Query::At { revision, query: Box::new(query) },
        None => query,
    }
}

/// Returns an error if the response says that the revision cannot be read.
pub(super) fn check(answer: &QueryAnswer, receipt: &Receipt) -> Result<(), HttpProblem> {
    let QueryAnswer::NotReadable(refused) = answer else { return Ok(()) };
    Err(not_readable(*refused).with_receipt(receipt.clone()))
}

/// The error for a revision that is compacted, or does not exist yet.
pub(super) fn not_readable(NotReadable { asked, revision, floor }: NotReadable) -> HttpProblem {
    if asked > revision {
        ahead(asked, revision)
    } else {
        let mut problem = Problem::not_applied(
            ErrorCode::Compacted,
            format!("revision {asked} is compacted: the oldest revision that can be read is {floor}"),
            "read at a later revision, or without one for the newest",
        );
        problem.oldest_revision = Some(floor.saturating_add(1));
        problem.into()
    }
}

fn ahead(asked: u64, revision: u64) -> HttpProblem {
    HttpProblem::invalid(
        format!("revision {asked} does not exist yet: the newest is {revision}"),
        "use a revision from a response",
    )
    .with_status(StatusCode::NOT_FOUND)
}

pub(super) fn routes() -> Vec<Route> {
    let summary = "Remove the keyspace's history up to a given revision. Afterwards, the removed revisions cannot be \
        watched or read";
    let compacted = "The history was compacted, either by this request or by an earlier request.";
    vec![
        Route::new(Method::POST, "/v1/keyspaces/{keyspace}/compact", compact, "compactHistory", summary)
            .parameters(&[KEYSPACE])
            .parameters(OF_WRITE)
            .body(Content::json::<Compaction>(""))
            .response(200, Content::json::<Compacted>(compacted))
            .errors(WRITE_ERRORS),
    ]
}

/// `POST /v1/keyspaces/{keyspace}/compact`.
async fn compact(
    state: RequestState,
    uri: Uri,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, HttpProblem> {
    let keyspace = path::keyspace(&uri)?;
    let mut query = params::Query::of(&uri)?;
    let options = options::of_write(&mut query, &headers)?;
    query.end("ack")?;
    let deadline = Instant::now() + params::time_limit(&headers)?;
    let idempotency_key = idempotency::key(&headers)?;
    let node = state.node()?;
    let document = body::read(&state, &headers, body, deadline, DOCUMENT_BYTES_MAX).await?;
    let Compaction { revision, shard } = serde_json::from_slice(&document.bytes).map_err(|error| {
        let step =
            "send a JSON object such as {\"revision\": 17}; in a keyspace with several shards, add \"shard\"";
        HttpProblem::invalid(format!("the compaction is invalid: {error}"), step)
    })?;
    let command = Command::Compact { revision, shard };
    let under_key = idempotency_key.is_some();
    let op = match idempotency_key {
        Some(key) => Op::Once(key, command),
        None => Op::Command(command),
    };
    let time_limit = deadline.saturating_duration_since(Instant::now());
    let answered = node.request(Request { keyspace, op, options }, time_limit).await;
    let Reply { body, receipt } = answered.map_err(|problem| match under_key {
        true => HttpProblem::from(problem).under_key(),
        false => problem.into(),
    })?;
    match body {
        ReplyBody::Outcome(Outcome::Compacted { revision: newest, ahead: true, .. }) => {
            Err(ahead(revision, newest).with_receipt(receipt))
        }
        ReplyBody::Outcome(Outcome::Compacted { revision, floor, .. }) => {
            let oldest_revision = floor.saturating_add(1);
            let body = Compacted { revision, oldest_revision, receipt: receipt::in_body(&receipt) };
            Ok(receipt::json(StatusCode::OK, body, &receipt))
        }
        body => Err(keys::refused(body, receipt)),
    }
}
