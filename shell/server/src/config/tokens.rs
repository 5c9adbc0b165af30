//! The file with the tokens of the HTTP API.

use std::path::Path;

use gateway::credentials::Secrets;
use host::text_file;

use super::{ConfigError, ServerConfig};

impl ServerConfig {
    /// The tokens of the HTTP API: every line of their file that is neither empty nor a comment. They are read again
    /// when the file changes.
    pub(crate) fn http_tokens(&self) -> Result<Option<Secrets>, ConfigError> {
        let Some(path) = self.http_tokens_file.clone() else { return Ok(None) };
        Secrets::of(path.clone(), move || read(&path)).map(Some)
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
