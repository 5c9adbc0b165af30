//! Leases: grant, keep alive, show, list and revoke.

use axum::{
    body::Body,
    http::{HeaderMap, Method, StatusCode, Uri},
    response::Response,
};
use gateway::{LeasePage, LiveLease, Scope};
use keyspace::{
    Command, LeaseCommand, LeaseOutcome, LeaseQuery, LeaseRecord, Outcome, lease::lease_not_found,
};
use node::{Options, Reply, ReplyBody};
use quorate_api::leases::{
    self as api, LeaseDetails, LeaseGrant, LeaseGranted, LeaseRenewal, LeaseRevoked, LeaseSummary, LeasedKey,
    Leases,
};
use serde::de::DeserializeOwned;
use tokio::time::Instant;
use types::{LeaseId, Receipt, limits::RANGE_ITEMS_MAX};

use super::{HttpProblem, RequestState, body, fence, idempotency, keys, options, params, path, receipt};
use crate::route::{
    Content, Parameter, READ_ERRORS, Route, WRITE_ERRORS,
    parameters::{
        AFTER, DEADLINE, FENCE, KEYSPACE, LIMIT, OF_READ, OF_WRITE, OPTIONAL_LIMIT, SESSION, SHARD, lease_id,
    },
};

/// Largest document of a request about leases, in bytes; it has a few short fields.
const DOCUMENT_BYTES_MAX: usize = 64 * 1024;

const LEASE: Parameter = Parameter::path("lease", lease_id, "ID of the lease, in hexadecimal.");
const AFTER_LEASE: Parameter = Parameter { schema: lease_id, ..AFTER };
const KEYS: Parameter = OPTIONAL_LIMIT.described("Maximum number of keys to show; default: all.");

/// A handle with a fence may send it with every request that is no read.
const RENEWAL_FENCE: &str =
    "Accepted, and not compared: a renewal changes no data, so there is no write to fence.";

pub(super) fn routes() -> Vec<Route> {
    let (all, one) = ("/v1/keyspaces/{keyspace}/leases", "/v1/keyspaces/{keyspace}/leases/{lease}");
    let grant_summary = "Grant a lease. When the lease ends, the keys that are bound to it are deleted";
    let granted = "The lease was granted. The client should measure the lease's time to live from the moment when it \
        sent the request.";
    let revoke_summary = "Revoke a lease, and delete all its keys atomically";
    let renew_path = "/v1/keyspaces/{keyspace}/leases/{lease}/keepalive";
    let renew_summary = "Renew a lease for its full time to live";
    let renewed = "The lease stays valid for at least `remaining_ms`, measured from the moment when the client sent \
        the request.";
    vec![
        Route::new(Method::GET, all, list, "listLeases", "List the leases of a shard, sorted by ID")
            .parameters(&[KEYSPACE, SHARD, AFTER_LEASE, LIMIT.described("Maximum number of leases.")])
            .parameters(OF_READ)
            .response(200, Content::json::<Leases>("A page of leases."))
            .errors(READ_ERRORS),
        Route::new(Method::POST, all, grant, "grantLease", grant_summary)
            .parameters(&[KEYSPACE])
            .parameters(OF_WRITE)
            .body(Content::json::<LeaseGrant>(""))
            .response(201, Content::json::<LeaseGranted>(granted))
            .errors(WRITE_ERRORS)
            .errors(&[409]),
        Route::new(Method::GET, one, show, "getLease", "Show a lease, its remaining time and its keys")
            .parameters(&[KEYSPACE, LEASE, KEYS, SESSION, DEADLINE])
            .response(200, Content::json::<LeaseDetails>("The lease."))
            .errors(READ_ERRORS),
        Route::new(Method::DELETE, one, revoke, "revokeLease", revoke_summary)
            .parameters(&[KEYSPACE, LEASE])
            .parameters(OF_WRITE)
            .response(200, Content::json::<LeaseRevoked>("The lease was revoked."))
            .errors(WRITE_ERRORS),
        Route::new(Method::POST, renew_path, keep_alive, "keepLeaseAlive", renew_summary)
            .parameters(&[KEYSPACE, LEASE, SESSION, DEADLINE, FENCE.described(RENEWAL_FENCE)])
            .response(200, Content::json::<LeaseRenewal>(renewed))
            .errors(READ_ERRORS),
    ]
}

/// `POST /v1/keyspaces/{keyspace}/leases`.
async fn grant(
    state: RequestState,
    uri: Uri,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, HttpProblem> {
    let keyspace = path::keyspace(&uri)?;
    let deadline = Instant::now() + params::time_limit(&headers)?;
    let key = idempotency::key(&headers)?;
    let options = keys::write_options(&uri, &headers)?;
    let bytes = body::read(&state, &headers, body, deadline, DOCUMENT_BYTES_MAX).await?.bytes;
    let LeaseGrant { ttl_ms, id, beside } = document(&bytes)?;
    let command =
        LeaseCommand::Grant { id: id.map(of_body), ttl_ms, beside: beside.into_bytes(), owner: None };
    let left = deadline.saturating_duration_since(Instant::now());
    let node = state.node()?;
    let Reply { body, receipt } =
        keys::write(&node, keyspace, key, Command::Lease(command), 0, options, left).await?;
    let ReplyBody::Outcome(Outcome::Lease(LeaseOutcome::Granted { id, ttl_ms, .. })) = body else {
        return Err(keys::refused(body, receipt));
    };
    let granted = LeaseGranted { id: in_body(id), ttl_ms, receipt: receipt::in_body(&receipt) };
    Ok(receipt::json(StatusCode::CREATED, granted, &receipt))
}

/// `POST /v1/keyspaces/{keyspace}/leases/{lease}/keepalive`.
async fn keep_alive(state: RequestState, uri: Uri, headers: HeaderMap) -> Result<Response, HttpProblem> {
    let (keyspace, id) = lease(&uri, "/keepalive")?;
    params::Query::of(&uri)?.end("none")?;
    fence::of(&headers)?;
    let (LiveLease { ttl_ms, remaining_ms, .. }, receipt) =
        ask(&state, &headers, keyspace, id, LeaseQuery::KeepAlive { id }).await?;
    let renewal = LeaseRenewal { id: in_body(id), ttl_ms, remaining_ms, receipt: receipt::in_body(&receipt) };
    Ok(receipt::json(StatusCode::OK, renewal, &receipt))
}

/// `GET /v1/keyspaces/{keyspace}/leases/{lease}`.
async fn show(state: RequestState, uri: Uri, headers: HeaderMap) -> Result<Response, HttpProblem> {
    let (keyspace, id) = lease(&uri, "")?;
    let mut query = params::Query::of(&uri)?;
    let limit = query.optional_limit()?.unwrap_or(usize::MAX);
    query.end("limit")?;
    let (LiveLease { ttl_ms, remaining_ms, keys }, receipt) =
        ask(&state, &headers, keyspace, id, LeaseQuery::Show { id }).await?;
    let key = |key: Vec<u8>| LeasedKey { key_encoded: path::encode(&key), key: key.into() };
    let keys = keys.into_iter().take(limit).map(key).collect();
    let details =
        LeaseDetails { id: in_body(id), ttl_ms, remaining_ms, keys, receipt: receipt::in_body(&receipt) };
    Ok(receipt::json(StatusCode::OK, details, &receipt))
}

/// `DELETE /v1/keyspaces/{keyspace}/leases/{lease}`.
async fn revoke(state: RequestState, uri: Uri, headers: HeaderMap) -> Result<Response, HttpProblem> {
    let (keyspace, id) = lease(&uri, "")?;
    let key = idempotency::key(&headers)?;
    let options = keys::write_options(&uri, &headers)?;
    let (node, time_limit) = (state.node()?, params::time_limit(&headers)?);
    let command = Command::Lease(LeaseCommand::Revoke { id });
    let Reply { body, receipt } = keys::write(&node, keyspace, key, command, 0, options, time_limit).await?;
    let ReplyBody::Outcome(Outcome::Lease(LeaseOutcome::Ended { id, keys, .. })) = body else {
        return Err(keys::refused(body, receipt));
    };
    let revoked = LeaseRevoked { id: in_body(id), keys, receipt: receipt::in_body(&receipt) };
    Ok(receipt::json(StatusCode::OK, revoked, &receipt))
}

/// `GET /v1/keyspaces/{keyspace}/leases`.
async fn list(state: RequestState, uri: Uri, headers: HeaderMap) -> Result<Response, HttpProblem> {
    let keyspace = path::keyspace(&uri)?;
    let mut query = params::Query::of(&uri)?;
    let limit = query.number("limit", RANGE_ITEMS_MAX)?;
    let shard = query.shard()?;
    let after = parsed(&mut query, "after")?;
    let options = options::of_read(&mut query, &headers)?;
    query.end("shard, after, limit, read")?;
    let scope = Scope::new(keyspace, params::time_limit(&headers)?).with(options);
    let (LeasePage { leases, next }, receipt) =
        state.node()?.leases(scope, LeaseQuery::List { shard, after, limit }).await?;
    let next = next.map(in_body);
    let listed = |(id, lease): (LeaseId, LeaseRecord)| LeaseSummary {
        id: in_body(id),
        ttl_ms: lease.ttl_ms,
        keys: lease.keys,
    };
    let leases = leases.into_iter().map(listed).collect();
    Ok(receipt::json(StatusCode::OK, Leases { leases, next, receipt: receipt::in_body(&receipt) }, &receipt))
}

/// Sends the leader a request about a lease that must exist.
async fn ask(
    state: &RequestState,
    headers: &HeaderMap,
    keyspace: String,
    id: LeaseId,
    query: LeaseQuery,
) -> Result<(LiveLease, Receipt), HttpProblem> {
    let time_limit = params::time_limit(headers)?;
    let options = Options { session: options::session(headers)?, ..Options::default() };
    match state.node()?.lease(Scope::new(keyspace, time_limit).with(options), query).await? {
        (Some(lease), receipt) => Ok((lease, receipt)),
        (None, receipt) => Err(HttpProblem::from(lease_not_found(id)).with_receipt(receipt)),
    }
}

/// The keyspace and the lease in a path with this suffix.
fn lease(uri: &Uri, suffix: &str) -> Result<(String, LeaseId), HttpProblem> {
    let keyspace = path::keyspace(uri)?;
    let rest = path::rest(uri, "leases/").and_then(|rest| rest.strip_suffix(suffix));
    let id = rest.map(path::decode).transpose()?.and_then(|id| String::from_utf8(id).ok()?.parse().ok());
    match id {
        Some(id) => Ok((keyspace, id)),
        None => Err(not_a_lease()),
    }
}

fn not_a_lease() -> HttpProblem {
    HttpProblem::invalid(
        types::lease::LeaseIdError.to_string(),
        "use the `id` in the response that granted the lease",
    )
}

/// A lease as a field of a body.
pub(super) fn in_body(id: LeaseId) -> api::LeaseId {
    api::LeaseId(id.0)
}

/// The lease in a field of a body.
pub(super) fn of_body(id: api::LeaseId) -> LeaseId {
    LeaseId(id.0)
}

/// A lease in the query.
pub(super) fn parsed(query: &mut params::Query, name: &str) -> Result<Option<LeaseId>, HttpProblem> {
    let Some(text) = query.bytes(name) else { return Ok(None) };
    let id = String::from_utf8(text).ok().and_then(|text| text.parse().ok());
    id.map(Some).ok_or_else(not_a_lease)
}

/// A JSON object.
pub(super) fn document<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, HttpProblem> {
    let mut json = serde_json::Deserializer::from_slice(bytes);
    let refused = |reason: String| {
        HttpProblem::invalid(reason, "correct the document; its form is described at GET /v1/openapi.json")
    };
    if !bytes.trim_ascii_start().starts_with(b"{") {
        return Err(refused("the body is not a JSON object".to_owned()));
    }
    let parsed = serde_path_to_error::deserialize(&mut json).map_err(|error| refused(error.to_string()))?;
    json.end().map_err(|error| refused(error.to_string()))?;
    Ok(parsed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bodies_and_paths_spell_a_lease_alike() {
        let valid = ["1", "abc", "4000000000000123", "7fffffffffffffff"];
        let invalid = ["", "0", "01", "A", "+1", "-1", "0x1", "8000000000000000", "11111111111111111", " 1"];
        for text in valid.into_iter().chain(invalid) {
            let in_path = text.parse::<LeaseId>().map(in_body).map_err(|error| error.to_string());
            assert_eq!(in_path.is_ok(), valid.contains(&text), "{text:?}");
            assert_eq!(text.parse::<api::LeaseId>().map_err(|error| error.to_string()), in_path, "{text:?}");
            assert!(in_path.into_iter().all(|id| id.to_string() == text), "{text:?}");
        }
    }
}
