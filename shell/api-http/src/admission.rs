//! Authentication of the HTTP API. If tokens are configured, each request must carry one of them, except liveness
//! checks.

use axum::{extract::Request, http::header};
use gateway::credentials::Secrets;
use types::{ErrorCode, Problem};

/// Paths without authentication, for load balancers and supervisors without secrets.
pub(super) const OPEN_PATHS: [&str; 2] = ["/healthz", "/readyz"];

/// Tokens of which each request needs one; `None`: no token is required.
#[derive(Clone, Debug)]
pub(crate) struct Tokens(pub(crate) Option<Secrets>);

impl Tokens {
    /// Checks that a request has a valid token, if it needs one.
    pub(super) fn check(&self, request: &Request) -> Result<(), Problem> {
        if self.admit(request) {
            return Ok(());
        }
        Err(Problem::not_applied(
            ErrorCode::Unauthenticated,
            "the request has no valid token",
            "send the header `Authorization: Bearer TOKEN` with a token from the node's operator",
        ))
    }

    fn admit(&self, request: &Request) -> bool {
        let Some(tokens) = &self.0 else { return true };
        let shown = request.headers().get(header::AUTHORIZATION).map(|value| value.as_bytes());
        let shown = shown.and_then(|shown| shown.split_at_checked(b"Bearer ".len()));
        let token =
            shown.filter(|(scheme, _)| scheme.eq_ignore_ascii_case(b"Bearer ")).map(|(_, token)| token);
        let is_known = |token: &[u8]| tokens.contain(token.trim_ascii());
        OPEN_PATHS.contains(&request.uri().path()) || token.is_some_and(is_known)
    }
}
