//! Tokens that identify their bearer. They are signed (HMAC-SHA256) with a secret that is stored with the users, so
//! that every node accepts tokens of every other. Signatures are compared in constant time.
//!
//! A token is valid for 300 s from its issue, and for as long again after each use on the node where it is used
//! (etcd's `--auth-token-ttl`). It becomes invalid when its user is deleted or gets another password, and when
//! checks are switched off.

use std::{
    collections::HashMap,
    sync::{Mutex, PoisonError},
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use base64::{Engine, prelude::BASE64_URL_SAFE_NO_PAD};
use etcd::auth::Store;
use prost::Message;
use ring::hmac;
use tonic::Status;

/// Validity of a token after its issue or last use.
pub(super) const TTL: Duration = Duration::from_secs(300);
/// Tokens whose last use a node remembers. Others expire by their time of issue.
const USES_MAX: usize = 65_536;
/// Longest token that is checked.
const TOKEN_BYTES_MAX: usize = 8 * 1024;
const SECRET_BYTES: usize = 32;
const NUMBER_BYTES: usize = 16;

#[derive(Clone, PartialEq, Message)]
struct Body {
    #[prost(string, tag = "1")]
    user: String,
    /// Revision of the users and roles at the time of authentication.
    #[prost(uint64, tag = "2")]
    revision: u64,
    #[prost(uint64, tag = "3")]
    issued_ms: u64,
    /// Random bytes that are unique to the token.
    #[prost(bytes = "vec", tag = "4")]
    number: Vec<u8>,
}

/// Time of each token's last use on this node.
#[derive(Debug, Default)]
pub(super) struct TokenUses(Mutex<HashMap<Vec<u8>, Instant>>);

impl TokenUses {
    /// Whether a token was used within its validity.
    fn lately(&self, number: &[u8], now: Instant) -> bool {
        let uses = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        uses.get(number).is_some_and(|used| now.saturating_duration_since(*used) < TTL)
    }

    fn used(&self, number: Vec<u8>, now: Instant) {
        let mut uses = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if uses.len() >= USES_MAX && !uses.contains_key(&number) {
            uses.retain(|_, used| now.saturating_duration_since(*used) < TTL);
        }
        if uses.len() < USES_MAX || uses.contains_key(&number) {
            uses.insert(number, now);
        }
    }
}

/// A new secret for signing.
pub(super) fn secret() -> Result<Vec<u8>, Status> {
    random::<SECRET_BYTES>().map(Vec::from)
}

fn random<const N: usize>() -> Result<[u8; N], Status> {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes).map_err(|error| {
        Status::internal(format!("quorate: the operating system returned no random numbers: {error}"))
    })?;
    Ok(bytes)
}

/// A token for an authenticated user.
pub(super) fn issue(store: &Store, user: &str) -> Result<String, Status> {
    let number = random::<NUMBER_BYTES>()?.to_vec();
    Ok(sign(store, &Body { user: user.to_owned(), revision: store.revision(), issued_ms: now_ms(), number }))
}

fn sign(store: &Store, body: &Body) -> String {
    let body = body.encode_to_vec();
    let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, store.secret()), &body);
    format!("{}.{}", BASE64_URL_SAFE_NO_PAD.encode(body), BASE64_URL_SAFE_NO_PAD.encode(tag))
}

/// The user of a token, if the token is valid.
pub(super) fn verify(store: &Store, token: &str, uses: &TokenUses) -> Option<String> {
    verify_at(store, token, uses, now_ms(), Instant::now())
}

fn verify_at(store: &Store, token: &str, uses: &TokenUses, now_ms: u64, now: Instant) -> Option<String> {
    if token.len() > TOKEN_BYTES_MAX || store.secret().is_empty() {
        return None;
    }
    let (body, tag) = token.split_once('.')?;
    let (body, tag) = (BASE64_URL_SAFE_NO_PAD.decode(body).ok()?, BASE64_URL_SAFE_NO_PAD.decode(tag).ok()?);
    hmac::verify(&hmac::Key::new(hmac::HMAC_SHA256, store.secret()), &body, &tag).ok()?;
    let Body { user, revision, issued_ms, number } = Body::decode(body.as_slice()).ok()?;
    if store.user(&user).is_none_or(|known| revision < known.since) {
        return None;
    }
    let fresh = now_ms.saturating_sub(issued_ms) < TTL.as_millis() as u64;
    if !fresh && !uses.lately(&number, now) {
        return None;
    }
    uses.used(number, now);
    Some(user)
}

fn now_ms() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    fn store() -> Store {
        let mut store = Store::default();
        store.add_user("root", Some(b"hash".to_vec())).expect("new");
        store.grant_role("root", "root").expect("root's role needs not be there");
        store.add_user("bob", Some(b"hash".to_vec())).expect("new");
        store.enable(vec![7; SECRET_BYTES]).expect("root is there");
        store
    }

    #[test]
    fn a_token_ends_with_its_time_unless_it_is_used() {
        let (store, uses, now) = (store(), TokenUses::default(), Instant::now());
        let body = Body { user: "bob".into(), revision: store.revision(), issued_ms: 1_000, number: vec![1] };
        let token = sign(&store, &body);
        let ttl_ms = TTL.as_millis() as u64;
        let unused = TokenUses::default();
        assert_eq!(verify_at(&store, &token, &unused, 1_000 + ttl_ms, now), None);
        assert_eq!(verify_at(&store, &token, &uses, 999 + ttl_ms, now), Some("bob".into()));
        let later = now + TTL - Duration::from_millis(1);
        assert_eq!(
            verify_at(&store, &token, &uses, 1_000 + 2 * ttl_ms, later),
            Some("bob".into()),
            "it was used"
        );
        assert_eq!(
            verify_at(&store, &token, &uses, 1_000 + 4 * ttl_ms, later + TTL),
            None,
            "not for too long"
        );
    }

    #[test]
    fn only_what_was_signed_and_still_holds_is_a_token() {
        let (mut store, uses) = (store(), TokenUses::default());
        let token = issue(&store, "bob").expect("random numbers");
        assert_eq!(verify(&store, &token, &uses), Some("bob".into()));
        let (body, tag) = token.split_once('.').expect("two parts");
        let forged =
            Body { user: "root".into(), revision: store.revision(), issued_ms: now_ms(), number: vec![2] };
        let forged = BASE64_URL_SAFE_NO_PAD.encode(forged.encode_to_vec());
        for wrong in
            [body.to_owned(), format!("{forged}.{tag}"), format!("{body}."), format!("{body}.{tag}x")]
        {
            assert_eq!(verify(&store, &wrong, &uses), None, "{wrong}");
        }
        // A new password invalidates the user's tokens; changes of other users do not.
        store.change_password("root", b"other".to_vec()).expect("it is there");
        assert_eq!(verify(&store, &token, &uses), Some("bob".into()));
        store.change_password("bob", b"other".to_vec()).expect("it is there");
        assert_eq!(verify(&store, &token, &uses), None);
        let token = issue(&store, "bob").expect("random numbers");
        store.disable();
        assert_eq!(verify(&store, &token, &uses), None);
        store.enable(vec![8; SECRET_BYTES]).expect("root is there");
        assert_eq!(verify(&store, &token, &uses), None, "another secret");
        let token = issue(&store, "bob").expect("random numbers");
        store.delete_user("bob").expect("it is there");
        store.add_user("bob", None).expect("new");
        assert_eq!(verify(&store, &token, &uses), None, "another user of the name");
    }
}
