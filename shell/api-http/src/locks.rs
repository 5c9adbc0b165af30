//! Locks (acquire, show, release), and elections, which are locks whose keys have values (campaign, proclaim,
//! observe, resign).

use std::time::Duration;

use access::{Action, Kind, Need, Span};
use axum::{
    body::Body,
    http::{Extensions, HeaderMap, Method, StatusCode, Uri},
    response::Response,
};
use base64::{Engine, engine::general_purpose::STANDARD};
use gateway::{NodeHandle, Scope, connections::Stopped};
use keyspace::{LeaseQuery, LockWait, Outcome, Txn, TxnOutcome};
use node::{Acquire, HeldLock, LockLease, Op, Options, Reply, ReplyBody, Request, leave, proclaim};
use quorate_api::locks::{LockAcquire, LockGrant, LockHolder, LockReleased, LockState, Proclaim, Proclaimed};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};
use types::{ErrorCode, Problem, Receipt, contract::Read, limits::VALUE_BYTES_MAX};

use super::{
    HttpProblem, RequestState, body, fence, idempotency, keys,
    leases::{self, document, parsed},
    options, params, path, receipt, wait,
};
use crate::route::{
    Content, Parameter, READ_ERRORS, Route, WRITE_ERRORS,
    parameters::{ACK, DEADLINE, FENCE, KEYSPACE, OF_READ, OF_WRITE, SESSION, lease_id},
};

/// Largest document, in bytes: the largest value in base64, with space for the JSON around it.
const DOCUMENT_BYTES_MAX: usize = 2 * VALUE_BYTES_MAX;
/// Time that a request may still take after the server began to stop. Only a request that waits for other clients
/// needs more.
const STOP_GRACE: Duration = Duration::from_millis(500);

const NAME: Parameter = Parameter::path(
    "name",
    || json!({"type": "string", "minLength": 1, "example": "job"}),
    "Name of the lock or election: 1 to 1024 bytes, percent-encoded. A `/` does not need to be encoded. In a keyspace \
     with several shards, a hash tag in braces selects the lock's shard, such as `{order-17}` in `{order-17}/lock`. \
     A name without a tag cannot contain a brace there.",
);

const LEASE: Parameter = Parameter::query(
    "lease",
    lease_id,
    "ID of the lease that the client uses to hold the lock or to wait for the lock.",
);

const TOKEN: Parameter = Parameter::query(
    "token",
    revision_or_zero,
    "The client's fencing token, as the lock's holder or as a waiter. The request is applied only if the token \
     matches.",
);

const KNOWN_TOKEN: Parameter = Parameter::query(
    "known_token",
    revision_or_zero,
    "Fencing token of the last leader that the client saw, or 0 if the client saw no leader. Send this parameter \
     together with `known_mod_revision`. The request then waits until the leader or the leader's value changes.",
);

const KNOWN_REVISION: Parameter = Parameter::query(
    "known_mod_revision",
    revision_or_zero,
    "The `mod_revision` of the last leader that the client saw, or 0 if the client saw no leader. Send this parameter \
     together with `known_token`.",
);

fn revision_or_zero() -> Value {
    json!({"type": "integer", "minimum": 0, "maximum": i64::MAX})
}

pub(super) fn routes() -> Vec<Route> {
    let (lock, election) =
        ("/v1/keyspaces/{keyspace}/locks/{*name}", "/v1/keyspaces/{keyspace}/elections/{*name}");
    let show_summary = "Show a lock's holder and the number of waiting clients";
    let acquire_summary = "Acquire a lock: wait in a queue until the lock is granted, or until the deadline";
    let observe_summary =
        "Show the election's leader, or wait until the leader or the leader's value changes";
    let campaign_summary = "Become a candidate in the election. The request waits in a queue until this candidate \
        becomes the leader, or until the deadline passes";
    let proclaim_summary = "Set the value that a candidate publishes in the election. The candidate can be the leader, \
        or can still be waiting in the queue";
    vec![
        Route::new(Method::GET, lock, show, "getLock", show_summary)
            .parameters(&[KEYSPACE, NAME])
            .parameters(OF_READ)
            .response(200, Content::json::<LockState>("The lock."))
            .errors(READ_ERRORS),
        acquire_route(lock, "acquireLock", acquire_summary),
        release_route(lock, "releaseLock", "Release a lock, or leave its queue"),
        Route::new(Method::GET, election, observe, "observeElection", observe_summary)
            .parameters(&[KEYSPACE, NAME, KNOWN_TOKEN, KNOWN_REVISION])
            .parameters(OF_READ)
            .response(200, Content::json::<LockState>("The leader."))
            .errors(READ_ERRORS)
            .errors(&[422]),
        acquire_route(election, "campaign", campaign_summary),
        Route::new(Method::PUT, election, put_value, "proclaim", proclaim_summary)
            .parameters(&[KEYSPACE, NAME])
            .parameters(OF_WRITE)
            .body(Content::json::<Proclaim>(""))
            .response(200, Content::json::<Proclaimed>("The value is set."))
            .errors(WRITE_ERRORS),
        release_route(
            election,
            "resign",
            "Resign as the election's leader, or leave the queue of candidates",
        ),
    ]
}

fn acquire_route(path: &'static str, id: &'static str, summary: &'static str) -> Route {
    Route::new(Method::POST, path, acquire, id, summary)
        .parameters(&[KEYSPACE, NAME, ACK, SESSION, FENCE, DEADLINE])
        .body(Content::json::<LockAcquire>(""))
        .response(200, Content::json::<LockGrant>("The client holds the lock, or leads the election."))
        .errors(WRITE_ERRORS)
        .errors(&[409])
}

fn release_route(path: &'static str, id: &'static str, summary: &'static str) -> Route {
    let released =
        "The client with this lease is no longer the lock's holder, and is no longer in the queue.";
    Route::new(Method::DELETE, path, release, id, summary)
        .parameters(&[KEYSPACE, NAME, LEASE.required(), TOKEN])
        .parameters(OF_WRITE)
        .response(200, Content::json::<LockReleased>(released))
        .errors(WRITE_ERRORS)
}

/// `POST /v1/keyspaces/{keyspace}/locks/{name}` and `.../elections/{name}`: waits until the lock is acquired.
async fn acquire(
    state: RequestState,
    extensions: Extensions,
    uri: Uri,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, HttpProblem> {
    let (keyspace, name) = path::lock(&uri)?;
    let deadline = Instant::now() + params::time_limit(&headers)?;
    let options = keys::write_options(&uri, &headers)?;
    let bytes = body::read(&state, &headers, body, deadline, DOCUMENT_BYTES_MAX).await?.bytes;
    let LockAcquire { lease, ttl_ms, value, value_base64, keep_place } = document(&bytes)?;
    let under = match (lease, ttl_ms) {
        (Some(lease), None) => LockLease::Lease(leases::of_body(lease)),
        (None, Some(ttl_ms)) => LockLease::Ttl(ttl_ms),
        _ => {
            return Err(HttpProblem::invalid(
                "a lock needs either a lease or a time to live",
                "send either `lease` or `ttl_ms`",
            ));
        }
    };
    let value = value_of(value, value_base64)?;
    if !wait::is_allowed(&state) {
        refuse_held(&state, &keyspace, &name, &under, deadline).await?;
    }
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
    let ReplyBody::Acquired(HeldLock { lease, token }) = body else {
        return Err(keys::refused(body, receipt));
    };
    let (lease, fence) = (leases::in_body(lease), fence::text(&name, token));
    let grant =
        LockGrant { name: path::encode(&name), lease, token, fence, receipt: receipt::in_body(&receipt) };
    Ok(receipt::json(StatusCode::OK, grant, &receipt))
}

/// Fails if the request would wait for another holder. A waiter that has kept its place still gets its turn.
async fn refuse_held(
    state: &RequestState,
    keyspace: &str,
    name: &[u8],
    under: &LockLease,
    deadline: Instant,
) -> Result<(), Problem> {
    let node = as_candidate(state, keyspace, name)?;
    let options = Options { read: Some(Read::Strong), may_cross: true, ..Options::default() };
    let scope = Scope::new(keyspace, deadline.saturating_duration_since(Instant::now())).with(options);
    let query = LeaseQuery::Lock { name: name.to_vec(), wait: LockWait::No };
    let (lock, _) = node.lock_state(scope, query).await?;
    let is_held = lock.holder.is_some_and(|holder| *under != LockLease::Lease(holder.lease));
    if is_held { Err(wait::refusal()) } else { Ok(()) }
}

/// A handle whose requests need only the permission to acquire this lock.
fn as_candidate(state: &RequestState, keyspace: &str, name: &[u8]) -> Result<NodeHandle, Problem> {
    let (keyspace, span) = (keyspace.to_owned().into(), Span::Prefix([name, b"/"].concat().into()));
    Ok(state.node()?.under(vec![Need::Named { action: Action::Write, keyspace, kind: Kind::Keys, span }]))
}

/// `GET /v1/keyspaces/{keyspace}/locks/{name}`.
async fn show(state: RequestState, uri: Uri, headers: HeaderMap) -> Result<Response, HttpProblem> {
    let mut query = params::Query::of(&uri)?;
    let options = options::of_read(&mut query, &headers)?;
    query.end("read")?;
    look(&state, &uri, &headers, options, LockWait::No).await
}

/// `GET /v1/keyspaces/{keyspace}/elections/{name}`. With the last known leader in the query, it waits for another
/// one.
async fn observe(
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
    wanted: LockWait,
) -> Result<Response, HttpProblem> {
    let (keyspace, name) = path::lock(uri)?;
    let may_wait = wait::is_allowed(state);
    let known = match wanted {
        LockWait::Change { token, mod_revision } if !may_wait => Some((token, mod_revision)),
        _ => None,
    };
    let query = LeaseQuery::Lock { name: name.clone(), wait: if may_wait { wanted } else { LockWait::No } };
    let (node, scope) = (state.node()?, Scope::new(keyspace, params::time_limit(headers)?).with(options));
    let (gateway::LockState { holder, waiters, .. }, receipt) = node.lock_state(scope, query).await?;
    if known == Some(holder.as_ref().map_or((0, 0), |holder| (holder.token, holder.mod_revision))) {
        return Err(wait::refusal().into());
    }
    let holder = holder.map(|holder| LockHolder {
        lease: leases::in_body(holder.lease),
        token: holder.token,
        mod_revision: holder.mod_revision,
        value: holder.value.into(),
    });
    let body = LockState { name: path::encode(&name), holder, waiters, receipt: receipt::in_body(&receipt) };
    Ok(receipt::json(StatusCode::OK, body, &receipt))
}

/// `DELETE /v1/keyspaces/{keyspace}/locks/{name}` and `.../elections/{name}`.
async fn release(state: RequestState, uri: Uri, headers: HeaderMap) -> Result<Response, HttpProblem> {
    let (keyspace, name) = path::lock(&uri)?;
    let mut query = params::Query::of(&uri)?;
    let lease = parsed(&mut query, "lease")?.ok_or_else(|| {
        HttpProblem::invalid("the parameter lease is missing", "send the lease under which the lock is held")
    })?;
    let token = query.known("token")?;
    let options = options::of_write(&mut query, &headers)?;
    query.end("lease, token, ack")?;
    let txn = leave(&name, lease, token);
    // The transaction compares the holder's key, but a client that may acquire a lock must be able to release it.
    let node = as_candidate(&state, &keyspace, &name)?;
    let (released, _, receipt) = run(&node, &headers, keyspace, txn, options).await?;
    let body = LockReleased { name: path::encode(&name), released, receipt: receipt::in_body(&receipt) };
    Ok(receipt::json(StatusCode::OK, body, &receipt))
}

/// `PUT /v1/keyspaces/{keyspace}/elections/{name}`.
async fn put_value(
    state: RequestState,
    uri: Uri,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, HttpProblem> {
    let (keyspace, name) = path::lock(&uri)?;
    let deadline = Instant::now() + params::time_limit(&headers)?;
    let options = keys::write_options(&uri, &headers)?;
    let bytes = body::read(&state, &headers, body, deadline, DOCUMENT_BYTES_MAX).await?.bytes;
    let Proclaim { lease, token, value, value_base64 } = document(&bytes)?;
    let txn =
        proclaim(&name, leases::of_body(lease), token, value_of(value, value_base64)?.unwrap_or_default());
    let (written, mod_revision, receipt) = run(&state.node()?, &headers, keyspace, txn, options).await?;
    if !written {
        let message = format!("no candidate has lease {lease} and token {token}");
        let next_step = "campaign again: the lease has ended, or the candidate resigned";
        let problem = Problem::not_applied(ErrorCode::Fenced, message, next_step);
        return Err(HttpProblem::from(problem).with_receipt(receipt));
    }
    let body =
        Proclaimed { name: path::encode(&name), token, mod_revision, receipt: receipt::in_body(&receipt) };
    Ok(receipt::json(StatusCode::OK, body, &receipt))
}

/// Runs a transaction. Returns whether its compares held, its revision, and its receipt.
async fn run(
    node: &NodeHandle,
    headers: &HeaderMap,
    keyspace: String,
    txn: Txn,
    options: Options,
) -> Result<(bool, u64, Receipt), HttpProblem> {
    txn.validate()?;
    let key = idempotency::key(headers)?;
    let time_limit = params::time_limit(headers)?;
    let command = keyspace::Command::Txn(txn);
    let options = Options { key_names_lock: true, ..options };
    let Reply { body, receipt } = keys::write(node, keyspace, key, command, 0, options, time_limit).await?;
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
