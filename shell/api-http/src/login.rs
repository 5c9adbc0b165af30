//! Logs the caller of a request in, by the header `Authorization` or by the connection's certificate.

use std::sync::{Arc, Mutex, PoisonError};

use axum::http::{HeaderMap, HeaderValue, header, request::Parts};
use base64::{Engine, engine::general_purpose::STANDARD};
use gateway::{Caller, ConnectionPermit, Gateway, access::SentCredential};
use types::{ErrorCode, Problem};

/// Paths that need no login: for load balancers and supervisors without secrets, and for clients on their way to a login.
pub(super) const OPEN_PATHS: [&str; 5] = ["/healthz", "/readyz", "/servez", "/v1/login", "/v1/login/check"];

/// The user of a connection's last request. The connection counts against that user's limit.
#[derive(Clone, Default)]
pub(super) struct ConnectionUser(Arc<Mutex<Option<(String, ConnectionPermit)>>>);

impl ConnectionUser {
    fn count(&self, gateway: &Gateway, caller: &Caller) -> Result<(), Problem> {
        let Some(user) = caller.principal() else { return Ok(()) };
        let mut counted = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if counted.as_ref().is_none_or(|(last, _)| last != user) {
            *counted = Some((user.to_owned(), gateway.connection_of(caller)?));
        }
        Ok(())
    }
}

/// The content of the header `Authorization`. It has no `Debug`, so that it cannot reach a log.
#[derive(PartialEq, Eq)]
enum Authorization<'a> {
    /// No header, or a header of another scheme, which may be meant for a proxy.
    Absent,
    Bearer(&'a [u8]),
    Basic {
        user: String,
        password: Vec<u8>,
    },
}

impl Authorization<'_> {
    fn parse(header: &[u8]) -> Option<Authorization<'_>> {
        let (scheme, value) = header.split_at(header.iter().position(|byte| *byte == b' ')?);
        if scheme.eq_ignore_ascii_case(b"Bearer") {
            return Some(Authorization::Bearer(value.trim_ascii()));
        }
        if !scheme.eq_ignore_ascii_case(b"Basic") {
            return None;
        }
        let mut user = STANDARD.decode(value.trim_ascii()).ok()?;
        let password = user.split_off(user.iter().position(|byte| *byte == b':')? + 1);
        user.pop();
        Some(Authorization::Basic { user: String::from_utf8(user).ok()?, password })
    }

    fn shown(&self) -> SentCredential<'_> {
        match self {
            Authorization::Absent => SentCredential::Nothing,
            Authorization::Bearer(token) => SentCredential::Secret(token),
            Authorization::Basic { user, password } => SentCredential::Password { user, password },
        }
    }
}

/// The caller of a request after its login. A failed login at an open path leaves the caller as it is.
pub(super) async fn log_in(gateway: &Gateway, client: Caller, request: &Parts) -> Result<Caller, Problem> {
    let header = request.headers.get(header::AUTHORIZATION).map(HeaderValue::as_bytes);
    let authorization = header.and_then(Authorization::parse).unwrap_or(Authorization::Absent);
    if OPEN_PATHS.contains(&request.uri.path()) {
        // Only an enforcing node has details for a caller with a login. A probe is no client that would be locked out.
        if !gateway.is_enforced()
            || authorization == Authorization::Absent
            || request.uri.path().starts_with("/v1/")
        {
            return Ok(client);
        }
        return Ok(gateway.log_in(&client, authorization.shown()).await.unwrap_or(client));
    }
    let caller = gateway.log_in(&client, authorization.shown()).await.map_err(|problem| {
        let has_only_file = problem.code == ErrorCode::Unauthenticated
            && gateway.has_http_tokens()
            && !gateway.has_stored_users()
            && !gateway.exposes_secrets(&client);
        if has_only_file { no_token() } else { problem }
    })?;
    if let Some(connection) = request.extensions.get::<ConnectionUser>() {
        connection.count(gateway, &caller)?;
    }
    Ok(caller)
}

/// The bearer token of a request; empty if there is none.
pub(super) fn bearer(headers: &HeaderMap) -> &[u8] {
    match headers.get(header::AUTHORIZATION).and_then(|value| Authorization::parse(value.as_bytes())) {
        Some(Authorization::Bearer(token)) => token,
        _ => &[],
    }
}

fn no_token() -> Problem {
    Problem::not_applied(
        ErrorCode::Unauthenticated,
        "the request has no valid token",
        "send the header `Authorization: Bearer TOKEN` with a token from the node's operator",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_may_have_any_bytes_and_a_scheme_any_case() {
        let mut random = fastrand::Rng::with_seed(1);
        for length in 0..200 {
            let password: Vec<u8> = (0..length).map(|_| random.u8(..)).chain(*b":").collect();
            let header = format!("bASIC  {}", STANDARD.encode([&b"ann:"[..], &password].concat()));
            let expected = Authorization::Basic { user: "ann".to_owned(), password };
            assert!(Authorization::parse(header.as_bytes()) == Some(expected), "{header}");
        }
        assert!(Authorization::parse(b"bearer  a b ") == Some(Authorization::Bearer(b"a b")));
    }

    #[test]
    fn a_malformed_header_is_no_credential() {
        for header in
            ["", " ", "Bearer", "Basic", "Basic ", "Basic !", "Basic YW5u", "Basic /zph", "Digest YTpi"]
        {
            assert!(Authorization::parse(header.as_bytes()).is_none(), "{header:?}");
        }
    }
}
