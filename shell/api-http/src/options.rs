//! Options by which a request deviates from its keyspace's contract: query parameters `read` and `ack`, headers
//! `Quorate-Session` and `Quorate-Fence`. Invalid options are rejected: ignoring them would silently weaken a
//! guarantee.

use std::{fmt::Display, str::FromStr, sync::Arc};

use axum::{
    extract::Request,
    http::{HeaderMap, HeaderName},
};
use gateway::{Caller, Priority};
use node::{CLIENT_BYTES_MAX, Options};
use types::SessionToken;

use super::{HttpProblem, fence, params::Query};

/// Session token of the client. Responses return the updated token.
pub(super) const SESSION: HeaderName = HeaderName::from_static("quorate-session");

/// The client's name for itself, for the list of lost writes.
pub(super) const CLIENT: HeaderName = HeaderName::from_static("quorate-client");
/// The client's name for the request, for the list of lost writes.
pub(super) const REQUEST_ID: HeaderName = HeaderName::from_static("quorate-request-id");

/// Priority of a request under overload: which requests go first, and which are rejected first.
pub(super) const PRIORITY: HeaderName = HeaderName::from_static("quorate-priority");

/// The caller of a request: the client of its connection, with the name and the priority in the headers.
pub(super) fn caller(request: &Request) -> Result<Caller, HttpProblem> {
    let client: &Caller = request.extensions().get().expect("every request has the caller of its connection");
    let named = name(request.headers(), CLIENT).ok().filter(|name| !name.is_empty());
    Ok(client.in_call(named.map(Arc::from), priority(request.headers())?))
}

/// Priority over other requests that wait at the same time.
fn priority(headers: &HeaderMap) -> Result<Priority, HttpProblem> {
    let Some(value) = headers.get(PRIORITY) else { return Ok(Priority::default()) };
    let text = String::from_utf8_lossy(value.as_bytes());
    let refused =
        |reason| HttpProblem::invalid(format!("header {PRIORITY}: {reason}"), "correct it, or omit it");
    text.trim().parse().map_err(refused)
}

/// Options of a read.
pub(super) fn of_read(query: &mut Query, headers: &HeaderMap) -> Result<Options, HttpProblem> {
    let read = word(query, "read")?;
    Ok(Options { read, session: session(headers)?, may_cross: true, ..Options::default() })
}

/// Options of a read of keys or values, which a degraded node serves unless they name a level.
pub(super) fn of_plain_read(query: &mut Query, headers: &HeaderMap) -> Result<Options, HttpProblem> {
    Ok(Options { may_degrade: true, ..of_read(query, headers)? })
}

/// Options of a read of one key, which may merge several replicas.
pub(super) fn of_read_of_key(query: &mut Query, headers: &HeaderMap) -> Result<Options, HttpProblem> {
    Ok(Options { copies: word(query, "copies")?, ..of_plain_read(query, headers)? })
}

/// Options of a write.
pub(super) fn of_write(query: &mut Query, headers: &HeaderMap) -> Result<Options, HttpProblem> {
    let ack = word(query, "ack")?;
    let (client, request_id) = (name(headers, CLIENT)?, name(headers, REQUEST_ID)?);
    Ok(Options {
        ack,
        session: session(headers)?,
        client,
        request_id,
        fence: fence::of(headers)?,
        may_cross: true,
        ..Options::default()
    })
}

/// Options of a write of one key, which may become provisional.
pub(super) fn of_write_of_key(query: &mut Query, headers: &HeaderMap) -> Result<Options, HttpProblem> {
    Ok(Options { may_degrade: true, reconcile: word(query, "reconcile")?, ..of_write(query, headers)? })
}

/// A short name from a header; empty if the header is missing.
pub(super) fn name(headers: &HeaderMap, header: HeaderName) -> Result<String, HttpProblem> {
    let Some(value) = headers.get(&header) else { return Ok(String::new()) };
    let fits = |text: &&str| {
        let letter = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-');
        text.len() <= CLIENT_BYTES_MAX && text.bytes().all(letter)
    };
    let text = value.to_str().ok().map(str::trim).filter(fits);
    text.map(str::to_owned).ok_or_else(|| {
        let next_step =
            format!("send at most {CLIENT_BYTES_MAX} of A-Z, a-z, 0-9, '.', '_' and '-', or omit it");
        HttpProblem::invalid(format!("header {header} is not a name"), next_step)
    })
}

fn word<T: FromStr<Err = String>>(query: &mut Query, name: &str) -> Result<Option<T>, HttpProblem> {
    let Some(bytes) = query.bytes(name) else { return Ok(None) };
    let text = String::from_utf8_lossy(&bytes);
    text.parse().map(Some).map_err(|reason| HttpProblem::invalid(reason, "correct it, then send it again"))
}

pub(super) fn session(headers: &HeaderMap) -> Result<SessionToken, HttpProblem> {
    let mut values = headers.get_all(SESSION).iter();
    let refused = |reason: &dyn Display| {
        HttpProblem::invalid(
            format!("header {SESSION}: {reason}"),
            "send the Quorate-Session header of a response once and unchanged, or omit it to start a new session",
        )
    };
    match (values.next(), values.next()) {
        (None, _) => Ok(SessionToken::default()),
        (Some(value), None) => {
            let text = value.to_str().map_err(|_| refused(&"it is not text"))?;
            text.trim().parse().map_err(|error| refused(&error))
        }
        (Some(_), Some(_)) => Err(refused(&"it is given twice")),
    }
}
