//! Authentication of the HTTP API. If tokens are configured, each request must carry one of them, except liveness
//! checks.

use std::{fs, path::Path};

use axum::{extract::Request, http::header};
use types::{ErrorCode, Problem};

use crate::{
    config::{ConfigError, ServerConfig},
    credentials::Secrets,
};

/// Paths without authentication, for load balancers and supervisors without secrets.
const OPEN: [&str; 2] = ["/healthz", "/readyz"];

/// Tokens of which each request needs one; `None`: no token is required.
#[derive(Clone, Debug)]
pub(crate) struct Tokens(Option<Secrets>);

impl Tokens {
    /// The configured tokens: every non-empty line of their file.
    pub(crate) fn of(config: &ServerConfig) -> Result<Tokens, ConfigError> {
        let Some(path) = config.http_tokens_file.clone() else { return Ok(Tokens(None)) };
        let read = {
            let path = path.clone();
            move || read(&path)
        };
        Secrets::of(path, read).map(Some).map(Tokens)
    }

    /// The tokens read from the file, which are read again when the file changes.
    pub(crate) fn secrets(&self) -> &Option<Secrets> {
        &self.0
    }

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
        OPEN.contains(&request.uri().path()) || token.is_some_and(is_known)
    }
}

fn read(path: &Path) -> Result<Vec<Vec<u8>>, ConfigError> {
    let wrong = |reason: String| ConfigError::Value {
        key: "http_tokens_file",
        reason: format!("{}: {reason}", path.display()),
    };
    let text = fs::read(path).map_err(|error| wrong(error.to_string()))?;
    let lines = text.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii);
    let tokens: Vec<_> = lines.filter(|line| !line.is_empty()).map(<[u8]>::to_vec).collect();
    if tokens.is_empty() {
        return Err(wrong("it is empty; write a token on each line".to_owned()));
    }
    Ok(tokens)
}
