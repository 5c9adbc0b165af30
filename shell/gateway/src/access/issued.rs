//! Logins with the tokens of issuers. A token is verified once for each revision of the record.

use std::{
    collections::HashMap,
    fmt,
    sync::{Arc, PoisonError, RwLock},
    time::Duration,
};

use access::{Api, Credential, has_bug};
use futures_util::future::BoxFuture;
use oidc::{Refusal, Verified};
use types::{ErrorCode, Problem};

use super::{AccessState, FetchFailure, Policies, Strictness, audit::Event, logins::PROOF_TIME_LIMIT};
use crate::caller::{Caller, Connection, IssuedLogin, Login, Realm};

/// Most memory of the cached tokens. A full cache is emptied.
const CACHE_BYTES_MAX: usize = 32 * 1024 * 1024;
/// Estimated memory of a cached token besides its text.
const ENTRY_BYTES: usize = 1024;
/// The end of a token's signature. Hashing it is cheaper than hashing the token, and only a client that knows it gets
/// as far as the comparison of the whole text.
type Tail = [u8; 32];
/// Longest time that a login waits for an issuer's keys.
const KEYS_WAIT: Duration = Duration::from_secs(4);

/// The verified tokens.
#[derive(Default)]
pub(super) struct TokenCache(RwLock<CachedTokens>);

#[derive(Default)]
struct CachedTokens {
    by_tail: HashMap<Tail, (Vec<u8>, Arc<IssuedLogin>)>,
    bytes: usize,
}

impl fmt::Debug for TokenCache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TokenCache").finish_non_exhaustive()
    }
}

impl TokenCache {
    fn get(&self, token: &[u8]) -> Option<Arc<IssuedLogin>> {
        let tail: &Tail = token.last_chunk()?;
        let cached = self.0.read().unwrap_or_else(PoisonError::into_inner);
        cached.by_tail.get(tail).filter(|(text, _)| text == token).map(|(_, login)| login.clone())
    }

    fn insert(&self, token: &[u8], login: Arc<IssuedLogin>) {
        let Some(tail) = token.last_chunk() else { return };
        let mut cached = self.0.write().unwrap_or_else(PoisonError::into_inner);
        if cached.bytes >= CACHE_BYTES_MAX {
            *cached = CachedTokens::default();
        }
        cached.bytes += token.len() + ENTRY_BYTES;
        cached.by_tail.insert(*tail, (token.to_vec(), login));
    }
}

/// A token that logs in.
#[derive(Debug)]
pub struct AcceptedToken {
    /// The subject's name.
    pub subject: String,
    /// The roles of the matching bindings.
    pub roles: Vec<String>,
    /// The expiry, in milliseconds since 1970.
    pub expires_ms: u64,
}

impl AccessState {
    /// The login of an issuer's token; `None` if the secret is no JSON Web Token, or the cluster has no issuer.
    pub(super) fn by_issuer(
        &self,
        policies: &Policies,
        connection: &Connection,
        secret: &[u8],
    ) -> Option<Result<Login, Refusal>> {
        // The base64 of a JSON object begins with this letter, and no API token does.
        if !secret.starts_with(b"e") || policies.record().issuers.is_empty() {
            return None;
        }
        match self.issued_login(policies, connection, secret) {
            Ok(issued) => Some(Ok(Login {
                user: issued.subject.name.clone(),
                credential: Credential::Issued(issued.subject.key),
                realm: Realm::Issued(issued),
            })),
            Err(refusal) => oidc::is_jwt(secret).then_some(Err(refusal)),
        }
    }

    fn issued_login(
        &self,
        policies: &Policies,
        connection: &Connection,
        token: &[u8],
    ) -> Result<Arc<IssuedLogin>, Refusal> {
        let (now_ms, issuers) = (self.now_ms(), &policies.record().issuers);
        let login = match policies.tokens.get(token) {
            Some(cached) if now_ms < cached.expires_ms || has_bug!(CacheIgnoresExpiry) => cached,
            _ => {
                let extension_ms = if has_bug!(EtcdSessionExtendsToken) && connection.api == Api::Etcd {
                    300_000
                } else {
                    0
                };
                let Verified { subject, person, expires_ms } = oidc::verify(token, issuers, now_ms)?;
                let login = Arc::new(IssuedLogin {
                    rights: policies.stored.value.subject_rights(&subject).ok_or(Refusal::Binding)?,
                    revision: policies.revision(),
                    expires_ms: expires_ms + extension_ms,
                    // No user's name has a control character.
                    principal: format!("\n{}", subject.name),
                    subject,
                    person,
                });
                policies.tokens.insert(token, login.clone());
                login
            }
        };
        // Other services may accept the token too, so the node's `allow_plaintext` does not apply.
        let is_allowed = connection.is_confidential()
            || issuers.get(&login.subject.issuer).is_some_and(|issuer| issuer.settings.allows_plaintext);
        if is_allowed { Ok(login) } else { Err(Refusal::Transport) }
    }

    /// Counts and audits a refused token. The record names the subject only of a token that is valid for this cluster,
    /// since anybody can write the claims of another token.
    pub(super) fn note_refused_token<'a>(
        &'a self,
        caller: &'a Caller,
        user: Option<&'a str>,
        token: &[u8],
        refusal: &Refusal,
    ) -> BoxFuture<'a, ()> {
        let verified = matches!(refusal, Refusal::Binding | Refusal::Transport)
            .then(|| oidc::verify(token, &self.policies().record().issuers, self.now_ms()));
        let Some(Ok(Verified { subject, person, .. })) = verified else {
            return self.note_failure(caller, user, refusal.to_string(), true);
        };
        let event = Event::failed_login(caller, Some(&subject.name), refusal.to_string());
        self.count_failure(caller, user, event.of_person(person.as_deref()), true)
    }

    /// Waits until the policies have the keys that an issuer publishes now. A refusal before that could be wrong, and
    /// clients do not retry after a refusal.
    pub(super) fn await_keys<'a>(&'a self, issuer: &'a str) -> BoxFuture<'a, Result<(), Problem>> {
        Box::pin(async move {
            if self.policies().record().issuers.get(issuer).is_none_or(|known| known.settings.has_fixed_keys)
            {
                return Ok(());
            }
            self.key_fetches.await_next(issuer, KEYS_WAIT).await.map_err(|failure| {
                // The client has not logged in, so it gets no details.
                let cause = match failure {
                    FetchFailure::Issuer(_) => "this node cannot fetch its issuer's keys".to_owned(),
                    FetchFailure::Cluster(problem) => {
                        format!("the cluster cannot store its issuer's keys ({})", problem.code)
                    }
                };
                Problem::not_applied(
                    ErrorCode::Unavailable,
                    format!("the token's key is unknown, and {cause}"),
                    "retry later; `quorate issuer list` shows the cause",
                )
            })
        })
    }

    /// Gets the newest policies if a majority answers soon. A person must be able to log in without a majority too.
    pub(crate) async fn catch_up_briefly(&self, caller: &Caller) -> Result<(), Problem> {
        let _ = self.prove(PROOF_TIME_LIMIT / 8).await;
        self.require(caller, Strictness::Lenient, PROOF_TIME_LIMIT).await
    }

    /// Checks an issuer's token like a login, also where the API would ignore it.
    pub(crate) async fn check_token(
        &self,
        caller: &Caller,
        token: &[u8],
    ) -> Result<Result<AcceptedToken, Refusal>, Problem> {
        let Some(connection) = caller.connection() else { return Ok(Err(Refusal::Transport)) };
        self.catch_up_briefly(caller).await?;
        let mut checked = self.issued_login(&self.policies(), connection, token);
        if let Err(Refusal::Key(issuer)) = &checked {
            self.await_keys(issuer).await?;
            checked = self.issued_login(&self.policies(), connection, token);
        }
        if let Err(refusal) = &checked {
            self.note_refused_token(caller, None, token, refusal).await;
        }
        Ok(checked.map(|login| AcceptedToken {
            subject: login.subject.name.clone(),
            roles: login.rights.bound_roles().cloned().collect(),
            expires_ms: login.expires_ms,
        }))
    }
}
