//! The session tokens of the etcd API. They are signed (HMAC-SHA256) with a secret that is stored with the users, so
//! that every node accepts the tokens of every other node. Signatures are compared in constant time.
//!
//! A token is valid for 300 s from its issue, and for as long again after each use on the node where it is used
//! (etcd's `--auth-token-ttl`).

use std::{
    collections::HashMap,
    sync::{Mutex, PoisonError},
};

use base64::{Engine, prelude::BASE64_URL_SAFE_NO_PAD};
use prost::Message;
use ring::hmac;
use types::Now;

/// Validity of a token after its issue or last use.
const TTL_MS: u64 = 300_000;
/// Tokens whose last use a node remembers. Others expire by their time of issue.
const USES_MAX: usize = 65_536;
/// Longest token that is checked.
const TOKEN_BYTES_MAX: usize = 8 * 1024;

/// The signed content of a token.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Session {
    #[prost(string, tag = "1")]
    pub(super) user: String,
    /// The serial number of a stored user's credential. In etcd's own scheme, the revision of the users at the login.
    #[prost(uint64, tag = "2")]
    pub(super) serial: u64,
    #[prost(uint64, tag = "3")]
    pub(super) issued_ms: u64,
    /// Random bytes that are unique to the token.
    #[prost(bytes = "vec", tag = "4")]
    pub(super) number: Vec<u8>,
    /// Whether the credential is an API token, not a password.
    #[prost(bool, tag = "5")]
    pub(super) is_of_token: bool,
}

impl Session {
    pub(super) fn sign(&self, secret: &[u8]) -> String {
        let body = self.encode_to_vec();
        let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, secret), &body);
        format!("{}.{}", BASE64_URL_SAFE_NO_PAD.encode(body), BASE64_URL_SAFE_NO_PAD.encode(tag))
    }

    /// The content of a token that this secret has signed. An empty secret signs nothing.
    pub(super) fn signed_by(token: &str, secret: &[u8]) -> Option<Session> {
        if token.len() > TOKEN_BYTES_MAX || secret.is_empty() {
            return None;
        }
        let (body, tag) = token.split_once('.')?;
        let (body, tag) =
            (BASE64_URL_SAFE_NO_PAD.decode(body).ok()?, BASE64_URL_SAFE_NO_PAD.decode(tag).ok()?);
        hmac::verify(&hmac::Key::new(hmac::HMAC_SHA256, secret), &body, &tag).ok()?;
        Session::decode(body.as_slice()).ok()
    }
}

/// The monotonic time of each token's last use on this node.
#[derive(Debug, Default)]
pub(super) struct SessionUses(Mutex<HashMap<Vec<u8>, u64>>);

impl SessionUses {
    /// Extends a session, and returns `false` instead if it has expired.
    pub(super) fn extend(&self, session: &Session, now: Now) -> bool {
        let is_recent = |used_ms: u64| now.mono_ms.saturating_sub(used_ms) < TTL_MS;
        let is_new = now.wall_ms.saturating_sub(session.issued_ms) < TTL_MS;
        let mut uses = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(used_ms) = uses.get_mut(&session.number).filter(|used_ms| is_new || is_recent(**used_ms))
        {
            *used_ms = now.mono_ms;
            return true;
        }
        if is_new && uses.len() >= USES_MAX {
            uses.retain(|_, used_ms| is_recent(*used_ms));
        }
        if is_new && uses.len() < USES_MAX {
            uses.insert(session.number.clone(), now.mono_ms);
        }
        is_new
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn session(user: &str) -> Session {
        Session { user: user.into(), serial: 3, issued_ms: 1_000, number: vec![1], is_of_token: false }
    }

    #[test]
    fn a_token_ends_with_its_time_unless_it_is_used() {
        let (uses, bob) = (SessionUses::default(), session("bob"));
        let at = |mono_ms, wall_ms| Now { mono_ms, wall_ms };
        assert!(!uses.extend(&bob, at(0, 1_000 + TTL_MS)));
        assert!(uses.extend(&bob, at(0, 999 + TTL_MS)));
        assert!(uses.extend(&bob, at(TTL_MS - 1, 1_000 + 2 * TTL_MS)), "it was used");
        assert!(!uses.extend(&bob, at(2 * TTL_MS - 1, 1_000 + 4 * TTL_MS)), "its last use is too old");
    }

    #[test]
    fn only_a_signed_text_is_a_token() {
        let token = session("bob").sign(b"secret");
        assert_eq!(Session::signed_by(&token, b"secret"), Some(session("bob")));
        assert_eq!(Session::signed_by(&token, b"other"), None);
        assert_eq!(Session::signed_by(&session("bob").sign(b""), b""), None);
        let (body, tag) = token.split_once('.').unwrap();
        let forged = BASE64_URL_SAFE_NO_PAD.encode(session("root").encode_to_vec());
        for wrong in
            [body.to_owned(), format!("{forged}.{tag}"), format!("{body}."), format!("{body}.{tag}x")]
        {
            assert_eq!(Session::signed_by(&wrong, b"secret"), None, "{wrong}");
        }
    }
}
