//! Locks (acquire, show, release), and elections, which are locks whose keys have values (campaign, proclaim,
//! observe, resign).

use std::time::Duration;

use axum::{
    body::Body,
    http::{Extensions, HeaderMap, StatusCode, Uri},
    response::Response,
};
use base64::{Engine, engine::general_purpose::STANDARD};
use gateway::{connections::Stopped, unexpected};
use keyspace::{LeaseAnswer, LeaseQuery, LockHolder, LockWait, Outcome, Query, QueryAnswer, Txn, TxnOutcome};
use node::{Acquire, Acquired, Op, Options, Reply, ReplyBody, Request, Under, leave, proclaim};
use serde::{Deserialize, Deserializer, Serialize};
use tokio::time::{Instant, sleep};
use types::{ErrorCode, LeaseId, Problem, Receipt, limits::VALUE_BYTES_MAX};

use super::{
    HttpProblem, RequestState, body, fence, idempotency, keys,
    leases::{document, parsed},
    options, params, path, receipt,
    txn::{given, whole},
};

/// Largest document, in bytes: the largest value in base64, with space for the JSON around it.
const DOCUMENT_BYTES_MAX: usize = 2 * VALUE_BYTES_MAX;
/// Time that a request may still take after the server began to stop. Only a request that waits for other clients
/// needs more.
const STOP_GRACE: Duration = Duration::from_millis(500);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Asked {
    #[serde(default, deserialize_with = "given")]
    lease: Option<LeaseId>,
    #[serde(default, deserialize_with = "some_whole")]
    ttl_ms: Option<u64>,
    #[serde(default, deserialize_with = "given")]
    value: Option<String>,
    #[serde(default, deserialize_with = "given")]
    value_base64: Option<String>,
    #[serde(default)]
    keep_place: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Proclaimed {
    lease: LeaseId,
    #[serde(deserialize_with = "whole")]
    token: u64,
    #[serde(default, deserialize_with = "given")]
    value: Option<String>,
    #[serde(default, deserialize_with = "given")]
    value_base64: Option<String>,
}

fn some_whole<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<u64>, D::Error> {
    whole(deserializer).map(Some)
}

#[derive(Serialize)]
struct AcquiredLock {
    name: String,
    lease: LeaseId,
    token: u64,
    fence: String,
    receipt: Receipt,
}

#[derive(Serialize)]
struct Shown {
    name: String,
    holder: Option<Holder>,
    waiters: u64,
    receipt: Receipt,
}

#[derive(Serialize)]
struct Holder {
    lease: LeaseId,
    token: u64,
    mod_revision: u64,
    value_base64: String,
}

#[derive(Serialize)]
struct Released {
    name: String,
    released: bool,
    receipt: Receipt,
}

#[derive(Serialize)]
struct Written {
    name: String,
    token: u64,
    mod_revision: u64,
    receipt: Receipt,
}

/// `POST /v1/keyspaces/{keyspace}/locks/{name}` and `.../elections/{name}`: waits until the lock is acquired.
pub(super) async fn acquire(
    state: RequestState,
    extensions: Extensions,
    uri: Uri,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, HttpProblem> {
    let (keyspace, name) = path::lock(&uri)?;
    let deadline = Instant::now() + params::time_limit(&headers)?;
    idempotency::none(
        &headers,
        "acquiring a lock under the same lease is idempotent by itself",
        "omit the header, and send the same lease again",
    )?;
    let options = keys::write_options(&uri, &headers)?;
    let bytes = body::read(&state, &headers, body, deadline, DOCUMENT_BYTES_MAX).await?.bytes;
    let Asked { lease, ttl_ms, value, value_base64, keep_place } = document(&bytes)?;
    let under = match (lease, ttl_ms) {
        (Some(lease), None) => Under::Lease(lease),
        (None, Some(ttl_ms)) => Under::Ttl(ttl_ms),
        _ => {
            return Err(HttpProblem::invalid(
                "a lock needs either a lease or a time to live",
                "send either `lease` or `ttl_ms`",
            ));
        }
    };
    let value = value_of(value, value_base64)?;
    let acquire = Acquire { name: name.clone(), under, value, keep_place };
    let left = deadline.saturating_duration_since(Instant::now());
    let request = Request { keyspace, op: Op::Acquire(acquire), options };
    let reply = until_stopped(&extensions, state.node()?.request(request, left)).await.ok_or_else(|| {
        Problem::unknown(
            ErrorCode::Unavailable,
            "the node stopped while the request waited for the lock",
            "send the request to another node; its place in the queue stays until its lease ends",
        )
    });
    let Reply { body, receipt } = reply??;
    let ReplyBody::Acquired(Acquired { lease, token }) = body else {
        return Err(keys::refused(body, receipt));
    };
    let (fence, receipt_body) = (fence::text(&name, token), receipt.clone());
    let held = AcquiredLock { name: path::encode(&name), lease, token, fence, receipt: receipt_body };
    Ok(receipt::json(StatusCode::OK, held, &receipt))
}

/// `GET /v1/keyspaces/{keyspace}/locks/{name}`.
pub(super) async fn show(state: RequestState, uri: Uri, headers: HeaderMap) -> Result<Response, HttpProblem> {
    let mut query = params::Query::of(&uri)?;
    let options = options::of_read(&mut query, &headers)?;
    query.end("read")?;
    look(&state, &uri, &headers, options, LockWait::No).await
}

/// `GET /v1/keyspaces/{keyspace}/elections/{name}`. With the last known leader in the query, it waits for another
/// one.
pub(super) async fn observe(
    state: RequestState,
    extensions: Extensions,
    uri: Uri,
    headers: HeaderMap,
) -> Result<Response, HttpProblem> {
    let mut query = params::Query::of(&uri)?;
    let (token, revision) = (query.known("known_token")?, query.known("known_mod_revision")?);
    let wait = match (token, revision) {
        (None, None) => LockWait::No,
        (Some(token), Some(mod_revision)) => LockWait::Change { token, mod_revision },
        _ => {
            return Err(HttpProblem::invalid(
                "known_token and known_mod_revision must be sent together",
                "send `token` and `mod_revision` of the known leader, or 0 for both if no leader is known",
            )
            .with_status(StatusCode::UNPROCESSABLE_ENTITY));
        }
    };
    let options = options::of_read(&mut query, &headers)?;
    query.end("known_token, known_mod_revision, read")?;
    until_stopped(&extensions, look(&state, &uri, &headers, options, wait)).await.ok_or_else(|| {
        let message = "the node stopped while the request waited for another leader";
        Problem::not_applied(ErrorCode::Unavailable, message, "send the request to another node")
    })?
}

/// The result of a request that can wait for a long time, or `None` if the server stops first.
async fn until_stopped<T>(extensions: &Extensions, request: impl Future<Output = T>) -> Option<T> {
    let mut stopped = Stopped::of(extensions);
    tokio::select! {
        result = request => Some(result),
        () = async { stopped.wait().await; sleep(STOP_GRACE).await } => None,
    }
}

async fn look(
    state: &RequestState,
    uri: &Uri,
    headers: &HeaderMap,
    options: Options,
    wait: LockWait,
) -> Result<Response, HttpProblem> {
    let (keyspace, name) = path::lock(uri)?;
    let query = LeaseQuery::Lock { name: name.clone(), wait };
    let request = Request { keyspace, op: Op::Query(Query::Lease(query)), options };
    let Reply { body, receipt } = state.node()?.request(request, params::time_limit(headers)?).await?;
    let ReplyBody::Answer(QueryAnswer::Lease(LeaseAnswer::Lock { holder, waiters, .. })) = body else {
        return Err(unexpected().into());
    };
    let holder = holder.map(|holder: LockHolder| Holder {
        lease: holder.lease,
        token: holder.token,
        mod_revision: holder.mod_revision,
        value_base64: STANDARD.encode(&holder.value),
    });
    let shown = Shown { name: path::encode(&name), holder, waiters, receipt: receipt.clone() };
    Ok(receipt::json(StatusCode::OK, shown, &receipt))
}

/// `DELETE /v1/keyspaces/{keyspace}/locks/{name}` and `.../elections/{name}`.
pub(super) async fn release(
    state: RequestState,
    uri: Uri,
    headers: HeaderMap,
) -> Result<Response, HttpProblem> {
    let (keyspace, name) = path::lock(&uri)?;
    let mut query = params::Query::of(&uri)?;
    let lease = parsed(&mut query, "lease")?.ok_or_else(|| {
        HttpProblem::invalid("the parameter lease is missing", "send the lease under which the lock is held")
    })?;
    let token = query.known("token")?;
    let options = options::of_write(&mut query, &headers)?;
    query.end("lease, token, ack")?;
    let txn = leave(&name, lease, token);
    let (released, _, receipt) = run(&state, &headers, keyspace, txn, options).await?;
    let body = Released { name: path::encode(&name), released, receipt: receipt.clone() };
    Ok(receipt::json(StatusCode::OK, body, &receipt))
}

/// `PUT /v1/keyspaces/{keyspace}/elections/{name}`.
pub(super) async fn put_value(
    state: RequestState,
    uri: Uri,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, HttpProblem> {
    let (keyspace, name) = path::lock(&uri)?;
    let deadline = Instant::now() + params::time_limit(&headers)?;
    let options = keys::write_options(&uri, &headers)?;
    let bytes = body::read(&state, &headers, body, deadline, DOCUMENT_BYTES_MAX).await?.bytes;
    let Proclaimed { lease, token, value, value_base64 } = document(&bytes)?;
    let txn = proclaim(&name, lease, token, value_of(value, value_base64)?.unwrap_or_default());
    let (written, mod_revision, receipt) = run(&state, &headers, keyspace, txn, options).await?;
    if !written {
        let message = format!("no candidate has lease {lease} and token {token}");
        let next_step = "campaign again: the lease has ended, or the candidate resigned";
        let problem = Problem::not_applied(ErrorCode::Fenced, message, next_step);
        return Err(HttpProblem::from(problem).with_receipt(receipt));
    }
    let body = Written { name: path::encode(&name), token, mod_revision, receipt: receipt.clone() };
    Ok(receipt::json(StatusCode::OK, body, &receipt))
}

/// Runs a transaction. Returns whether its compares held, its revision, and its receipt.
async fn run(
    state: &RequestState,
    headers: &HeaderMap,
    keyspace: String,
    txn: Txn,
    options: Options,
) -> Result<(bool, u64, Receipt), HttpProblem> {
    txn.validate()?;
    let key = idempotency::key(headers)?;
    let (node, time_limit) = (state.node()?, params::time_limit(headers)?);
    let command = keyspace::Command::Txn(txn);
    let Reply { body, receipt } = keys::write(&node, keyspace, key, command, 0, options, time_limit).await?;
    match body {
        ReplyBody::Outcome(Outcome::Txn(TxnOutcome::Done { succeeded, revision, .. })) => {
            Ok((succeeded, revision, receipt))
        }
        body => Err(keys::refused(body, receipt)),
    }
}

fn value_of(text: Option<String>, base64: Option<String>) -> Result<Option<Vec<u8>>, HttpProblem> {
    match (text, base64) {
        (None, None) => Ok(None),
        (Some(text), None) => Ok(Some(text.into_bytes())),
        (None, Some(base64)) => STANDARD.decode(base64).map(Some).map_err(|error| {
            HttpProblem::invalid(
                format!("value_base64 is not base64: {error}"),
                "correct it, or send `value`",
            )
        }),
        (Some(_), Some(_)) => Err(HttpProblem::invalid(
            "both value and value_base64 are set",
            "send the value once, as text or in base64",
        )),
    }
}
