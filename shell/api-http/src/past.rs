//! Requests about a keyspace's history, besides watches: reads at a revision, and compaction.

use access::Need;
use axum::{
    body::Body,
    http::{HeaderMap, Method, StatusCode, Uri},
    response::Response,
};
use gateway::{NodeHandle, Scope};
use keyspace::{Command, IdempotencyKey, Outcome, Query, QueryAnswer, history::NotReadable};
use node::{Op, Options, Reply, ReplyBody, Request, cuts::Position};
use quorate_api::keys::{Compacted, Compaction};
use tokio::time::Instant;
use types::{ErrorCode, Problem, Receipt, shard::NO_REVISION};

use super::{HttpProblem, RequestState, body, idempotency, keys, options, params, path, positions, receipt};
use crate::route::{
    Content, Parameter, Route, WRITE_ERRORS,
    parameters::{KEYSPACE, OF_WRITE},
};

/// Largest document, in bytes; it has two numbers.
const DOCUMENT_BYTES_MAX: usize = 1_024;

const POSITION: Parameter = Parameter::query(
    "position",
    positions::schema,
    "Compact every shard up to its revision in this position, in place of a body. After a failure, some shards may be \
     compacted, and the request can be repeated.",
);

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
    let problem = match receipt.shards {
        Some(_) if refused.asked <= refused.revision => HttpProblem::from(Problem::not_applied(
            ErrorCode::Compacted,
            format!(
                "the position is compacted: a shard's oldest readable revision is {}, not {}",
                refused.floor, refused.asked
            ),
            "list the keys again, and use the position of that list",
        )),
        _ => not_readable(*refused),
    };
    Err(problem.with_receipt(receipt.clone()))
}

/// The error for a revision that is compacted, or does not exist yet.
pub(super) fn not_readable(NotReadable { asked, revision, floor }: NotReadable) -> HttpProblem {
    if asked > revision {
        ahead(asked, revision)
    } else {
        let mut problem = Problem::not_applied(
            ErrorCode::Compacted,
            format!("revision {asked} is compacted: the oldest revision that can be read is {floor}"),
            "read at a later revision, or without one for the newest; begin a list again without its cursor",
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
            .parameters(&[POSITION])
            .optional_body(Content::json::<Compaction>(""))
            .response(200, Content::json::<Compacted>(compacted))
            .errors(WRITE_ERRORS)
            .errors(&[410]),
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
    let position = positions::parameter(&mut query, "position")?;
    query.end("ack, position")?;
    let deadline = Instant::now() + params::time_limit(&headers)?;
    let idempotency_key = idempotency::key(&headers)?;
    let node = state.node()?;
    let document = body::read(&state, &headers, body, deadline, DOCUMENT_BYTES_MAX).await?;
    let compactor = Compactor { node, keyspace, options, idempotency_key, deadline };
    let (revision, floor, receipt) = match position {
        Some(_) if !document.bytes.is_empty() => {
            return Err(params::malformed("position", "given without a body"));
        }
        Some(position) => compactor.up_to(&position).await?,
        None => {
            let Compaction { revision, shard } =
                serde_json::from_slice(&document.bytes).map_err(|error| {
                    let step = "send a JSON object such as {\"revision\": 17}, or the parameter position";
                    HttpProblem::invalid(format!("the compaction is invalid: {error}"), step)
                })?;
            compactor.of_shard(shard, revision).await?
        }
    };
    Ok(receipt::ok(&receipt, |receipt| Compacted {
        revision,
        oldest_revision: floor.saturating_add(1),
        receipt,
    }))
}

/// The settings that the compactions of one request share.
struct Compactor {
    node: NodeHandle,
    keyspace: String,
    options: Options,
    idempotency_key: Option<IdempotencyKey>,
    deadline: Instant,
}

/// The newest revision, the floor of the history, and the receipt.
type CompactionResult = Result<(u64, u64, Receipt), HttpProblem>;

impl Compactor {
    async fn up_to(&self, position: &Position) -> CompactionResult {
        self.node.check(&[Need::Admin(self.keyspace.as_str().into())]).await?;
        let scope = Scope::new(&self.keyspace, self.deadline.saturating_duration_since(Instant::now()));
        let revisions = position.of_all(self.node.keyspace(scope).await?.0.contract.shards)?;
        if let [revision] = *revisions {
            return self.of_shard(None, revision).await;
        }
        let mut receipts = Vec::new();
        // A shard at revision 0 has no history.
        for (shard, &revision) in (0..).zip(revisions) {
            if revision > 0 {
                let compacted = self.of_shard(Some(shard), revision).await;
                receipts.push(compacted.map_err(|problem| problem.after_effects(!receipts.is_empty()))?.2);
            }
        }
        let receipt =
            Receipt::of_all(receipts).ok_or_else(|| params::malformed("position", "above 0 in a shard"))?;
        Ok((NO_REVISION, NO_REVISION, receipt))
    }

    async fn of_shard(&self, shard: Option<u32>, revision: u64) -> CompactionResult {
        let command = Command::Compact { revision, shard };
        let op = match self.idempotency_key.clone() {
            Some(key) => Op::Once(key, command),
            None => Op::Command(command),
        };
        let request = Request { keyspace: self.keyspace.clone(), op, options: self.options.clone() };
        let answered =
            self.node.request(request, self.deadline.saturating_duration_since(Instant::now())).await;
        let Reply { body, receipt } = answered.map_err(|problem| match self.idempotency_key {
            Some(_) => HttpProblem::from(problem).under_key(),
            None => problem.into(),
        })?;
        match body {
            ReplyBody::Outcome(Outcome::Compacted { revision: newest, ahead: true, .. }) => {
                Err(ahead(revision, newest).with_receipt(receipt))
            }
            ReplyBody::Outcome(Outcome::Compacted { revision, floor, .. }) => Ok((revision, floor, receipt)),
            body => Err(keys::refused(body, receipt)),
        }
    }
}
