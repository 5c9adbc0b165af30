//! API tokens: a fixed prefix and 256 random bits. Only their digests are stored.

use access::Secret;
use base64::{Engine, prelude::BASE64_URL_SAFE_NO_PAD};
use ring::digest::{SHA256, digest};
use types::{ErrorCode, Problem};

/// The prefix distinguishes API tokens from passwords and from the tokens of a file.
const PREFIX: &str = "quorate_";
/// Length of 32 bytes in base64.
const RANDOM_CHARS: usize = 43;

/// A token that nobody has seen yet.
pub struct NewToken {
    /// The text that a client sends.
    pub text: String,
    /// The digest that the record stores.
    pub digest: Secret,
}

impl NewToken {
    /// A random token.
    pub fn random() -> Result<NewToken, Problem> {
        let text = format!("{PREFIX}{}", BASE64_URL_SAFE_NO_PAD.encode(entropy()?));
        Ok(NewToken { digest: digest_of(text.as_bytes()), text })
    }
}

/// Whether a secret has the form of an API token.
pub(super) fn is_token(secret: &[u8]) -> bool {
    secret.strip_prefix(PREFIX.as_bytes()).is_some_and(|random| random.len() == RANDOM_CHARS)
}

pub(super) fn digest_of(token: &[u8]) -> Secret {
    Secret(digest(&SHA256, token).as_ref().to_vec())
}

/// Random bytes for a salt, a nonce or a secret.
pub fn entropy() -> Result<[u8; 32], Problem> {
    let mut bytes = [0; 32];
    getrandom::fill(&mut bytes).map_err(|error| {
        Problem::not_applied(
            ErrorCode::Unavailable,
            format!("the system has no random bytes: {error}"),
            "use another node",
        )
    })?;
    Ok(bytes)
}
