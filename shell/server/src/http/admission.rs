//! Authentication of the HTTP API. If tokens are configured, each request must carry one of them, except liveness
//! checks.

use std::path::Path;

use axum::{extract::Request, http::header};
use types::{ErrorCode, Problem};

use crate::{
    config::{ConfigError, ServerConfig},
    credentials::{Secrets, text_file},
};

/// Paths without authentication, for load balancers and supervisors without secrets.
pub(super) const OPEN_PATHS: [&str; 2] = ["/healthz", "/readyz"];

/// Tokens of which each request needs one; `None`: no token is required.
#[derive(Clone, Debug)]
pub(crate) struct Tokens(Option<Secrets>);

impl Tokens {
    /// The configured tokens: every line of their file that is neither empty nor a comment.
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
        OPEN_PATHS.contains(&request.uri().path()) || token.is_some_and(is_known)
    }
}

fn read(path: &Path) -> Result<Vec<Vec<u8>>, ConfigError> {
    let wrong = |reason: String| ConfigError::Value {
        key: "http_tokens_file",
        reason: format!("{}: {reason}", path.display()),
    };
    let text = text_file::read(path).map_err(|error| wrong(error.to_string()))?;
    if text.trim_ascii().is_empty() {
        return Err(wrong("it is empty; write a token on each line".to_owned()));
    }
    let lines = text.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii);
    // Release 0.1.0 accepted tokens that start with `#`, so only a line that is not one word is a comment.
    let is_comment = |line: &[u8]| {
        line.starts_with(b"#")
            && (line.iter().any(u8::is_ascii_whitespace) || line.iter().all(|byte| *byte == b'#'))
    };
    let tokens: Vec<_> =
        lines.filter(|line| !line.is_empty() && !is_comment(line)).map(<[u8]>::to_vec).collect();
    if tokens.iter().any(|token| token.starts_with(b"#")) {
        tracing::warn!(
            file = %path.display(),
            "a line that starts with `#` and has no space is a valid token; to revoke a token, remove its line"
        );
    }
    if tokens.is_empty() {
        tracing::warn!(file = %path.display(), "the tokens file has only comments, so every request is rejected");
    }
    Ok(tokens)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_token_can_be_revoked_by_a_comment() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "# abc\n").unwrap();
        assert!(read(file.path()).unwrap().is_empty());
    }
}
