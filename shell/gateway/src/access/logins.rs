//! Logins at all APIs. Until access control is enforced, an API's own scheme is tried before the stored users.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use access::{Api, Credential, HTTP_FILE_USER, REDIS_FILE_USER, Secret, Verifier};
use futures_util::future::BoxFuture;
use kafka::sasl::Users;
use oidc::Refusal;
use types::{ErrorCode, Now, Problem};

use super::{
    AccessState, Policies,
    audit::Event,
    entropy, kafka_users,
    passwords::{NOBODY, matches_hash},
    policies::revoked,
    sessions::Session,
    tokens::{digest_of, is_token},
};
use crate::{
    caller::{Caller, Connection, Login, Realm},
    credentials::Secrets,
};

/// Time for which a refusal waits for newer policies.
pub(super) const PROOF_TIME_LIMIT: Duration = Duration::from_secs(2);

/// The credential that a client sends.
#[derive(Clone, Copy)]
pub enum SentCredential<'a> {
    /// No credential, except for the connection's certificate.
    Nothing,
    /// An API token, an issuer's token, a token of the tokens file, or the Redis password.
    Secret(&'a [u8]),
    /// A user's name and password. An API token of the user works in place of the password, and so does an issuer's
    /// token with any name.
    Password {
        /// The name.
        user: &'a str,
        /// The password.
        password: &'a [u8],
    },
    /// A token of etcd's `Authenticate`, an API token, or an issuer's token.
    EtcdSession(&'a str),
}

/// The result of checking a credential against one version of the policies.
enum Verdict {
    Accepted(Login),
    /// The API has no use for such a credential, and treats the client like one that sent none.
    Ignored,
    Refused,
    /// The credential has the form of an issuer's token, and has failed this check.
    BadToken(Refusal),
}

impl<'a> SentCredential<'a> {
    fn user(self) -> Option<&'a str> {
        if let SentCredential::Password { user, .. } = self { Some(user) } else { None }
    }

    fn has_token(self) -> bool {
        is_token(self.secret())
    }

    fn secret(self) -> &'a [u8] {
        match self {
            SentCredential::Nothing => &[],
            SentCredential::Secret(secret) | SentCredential::Password { password: secret, .. } => secret,
            SentCredential::EtcdSession(token) => token.as_bytes(),
        }
    }
}

impl AccessState {
    /// The caller with the login of this credential, in place of an earlier login.
    pub(crate) async fn log_in(&self, caller: &Caller, shown: SentCredential<'_>) -> Result<Caller, Problem> {
        let Some(connection) = caller.connection() else { return Ok(caller.clone()) };
        if connection.api == Api::Kafka && matches!(shown, SentCredential::Password { .. }) {
            self.require_current().await?;
        }
        let mut policies = self.policies();
        let mut verdict = self.check_credential(&policies, connection, shown).await?;
        let is_doubtful = match verdict {
            Verdict::Accepted(_) => false,
            Verdict::Ignored => !matches!(shown, SentCredential::Nothing) && self.lacks_record(),
            Verdict::Refused | Verdict::BadToken(_) => true,
        };
        if is_doubtful && self.await_newer(&policies, connection, shown).await? {
            policies = self.policies();
            verdict = self.check_credential(&policies, connection, shown).await?;
        }
        if let Verdict::BadToken(Refusal::Key(issuer)) = &verdict {
            self.await_keys(issuer).await?;
            policies = self.policies();
            verdict = self.check_credential(&policies, connection, shown).await?;
        }
        let login = match verdict {
            // A right and a wrong secret get the same error. An issuer has a setting of its own.
            Verdict::Accepted(Login {
                realm: Realm::Stored | Realm::File(_) | Realm::Etcd(_) | Realm::Kafka(_),
                ..
            })
            | Verdict::Refused
                if policies.exposes_secrets(connection) =>
            {
                let problem = exposed(connection.api);
                self.note_failure(caller, shown.user(), problem.message.clone(), true).await;
                return Err(problem);
            }
            Verdict::Accepted(login) => Some(login),
            Verdict::Ignored => policies.login_by_certificate(connection),
            Verdict::Refused => {
                // Sessions expire in normal use, and cannot be guessed.
                let pauses = !matches!(shown, SentCredential::EtcdSession(_));
                self.note_failure(caller, shown.user(), String::new(), pauses).await;
                return Err(refusal());
            }
            Verdict::BadToken(refusal) => {
                self.note_refused_token(caller, shown.user(), shown.secret(), &refusal).await;
                return Err(Problem::not_applied(
                    ErrorCode::Unauthenticated,
                    refusal.to_string(),
                    refusal.next_step(),
                ));
            }
        };
        self.admit(&policies, caller, connection, login)
    }

    fn admit(
        &self,
        policies: &Policies,
        caller: &Caller,
        connection: &Connection,
        login: Option<Login>,
    ) -> Result<Caller, Problem> {
        match &login {
            // A client of etcd has no login until it has called `Authenticate`. Its other calls need rights.
            None if connection.api != Api::Etcd
                && let Err(refusal) = policies.check_anonymous(connection) =>
            {
                self.audit.note(Event::failed_login(caller, None, String::new()));
                return Err(refusal);
            }
            Some(login) if !policies.accepts(login, self.now_ms()) => {
                self.audit.note(Event::failed_login(caller, Some(&login.user), String::new()));
                return Err(revoked(&login.user));
            }
            _ => {}
        }
        let caller = caller.with_login(login);
        self.audit.note_login(&caller);
        Ok(caller)
    }

    /// Waits for a proof if the credential may be newer than the policies, and returns whether they have changed. It
    /// fails only where a refusal could be wrong, since clients do not retry after a refusal.
    fn await_newer<'a>(
        &'a self,
        policies: &'a Policies,
        connection: &'a Connection,
        shown: SentCredential<'a>,
    ) -> BoxFuture<'a, Result<bool, Problem>> {
        Box::pin(async move {
            let names_user =
                matches!(shown, SentCredential::Password { user, .. } if user != REDIS_FILE_USER);
            let is_new_node = self.remembered.is_none() && (names_user || oidc::is_jwt(shown.secret()));
            let is_needed = self.lacks_record()
                || (!self.proofs.freshness().has_proof() && (shown.has_token() || is_new_node))
                || (connection.api == Api::Etcd && policies.has_etcd_realm());
            if is_needed {
                self.prove(PROOF_TIME_LIMIT).await?;
            } else if policies.has_record()
                && !self.passwords.is_slowed(connection.address.ip(), shown.user().unwrap_or_default())
            {
                let _ = self.prove(PROOF_TIME_LIMIT).await;
            }
            Ok(self.generation() != policies.generation())
        })
    }

    /// Counts and audits a failed login. The name is recorded only if it is a user's, since it may be a password.
    pub(crate) fn note_failure<'a>(
        &'a self,
        caller: &'a Caller,
        user: Option<&'a str>,
        reason: String,
        pauses: bool,
    ) -> BoxFuture<'a, ()> {
        let policies = self.policies();
        let known = user.filter(|user| {
            policies.record().users.contains_key(*user)
                || policies.etcd.value.store.user(user).is_some()
                || policies.kafka.value.verifiers.contains_key(*user)
        });
        self.count_failure(caller, user, Event::failed_login(caller, known, reason), pauses)
    }

    /// Counts a failed login under the name that the client has sent, and audits it as this event.
    pub(super) fn count_failure<'a>(
        &'a self,
        caller: &'a Caller,
        user: Option<&'a str>,
        event: Event,
        pauses: bool,
    ) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let Some(connection) = caller.connection() else { return };
            self.counters.failed_logins[connection.api as usize].fetch_add(1, Ordering::Relaxed);
            self.audit.note(event);
            if pauses {
                self.passwords.pause_after_failure(connection.address.ip(), user.unwrap_or_default()).await;
            }
        })
    }

    async fn check_credential(
        &self,
        policies: &Arc<Policies>,
        connection: &Connection,
        shown: SentCredential<'_>,
    ) -> Result<Verdict, Problem> {
        let (api, record) = (connection.api, policies.stored.readable()?.record());
        // An API without a secret of its own ignores unknown credentials, as proxies add theirs to HTTP requests.
        let ignores = !record.is_enforced && policies.setup().is_open(api) && !shown.has_token();
        let issued = self.by_issuer(policies, connection, shown.secret());
        let is_issued = matches!(issued, Some(Ok(_)));
        let (login, is_ignored) = match (shown, api) {
            (SentCredential::Nothing, _) => (None, true),
            (SentCredential::EtcdSession(_), _) if is_issued => (None, false),
            (SentCredential::EtcdSession(token), _) => match self.check_session(policies, token)? {
                Verdict::Refused => (None, false),
                verdict => return Ok(verdict),
            },
            (SentCredential::Secret(secret), Api::Redis) => {
                (self.by_password(policies, connection, REDIS_FILE_USER, secret, is_issued).await?, false)
            }
            (SentCredential::Secret(secret), _) => {
                let file = self.http_tokens.as_ref().filter(|_| api == Api::Http);
                (file_login(file, HTTP_FILE_USER, secret).or_else(|| by_token(policies, secret)), ignores)
            }
            (SentCredential::Password { user, password }, _) => {
                let accepts_any = api == Api::Http || (api == Api::Redis && user == REDIS_FILE_USER);
                if ignores && accepts_any && !record.users.contains_key(user) {
                    (None, true)
                } else {
                    (self.by_password(policies, connection, user, password, is_issued).await?, false)
                }
            }
        };
        // A secret of a file or a password may be a JSON Web Token too, and takes precedence.
        Ok(match (login.filter(|login| policies.accepts(login, self.now_ms())), issued) {
            (Some(login), _) | (None, Some(Ok(login))) => Verdict::Accepted(login),
            _ if is_ignored => Verdict::Ignored,
            (None, Some(Err(refusal))) => Verdict::BadToken(refusal),
            (None, None) => Verdict::Refused,
        })
    }

    async fn by_password(
        &self,
        policies: &Arc<Policies>,
        connection: &Connection,
        user: &str,
        password: &[u8],
        is_issued: bool,
    ) -> Result<Option<Login>, Problem> {
        let (api, address) = (connection.api, connection.address.ip());
        // Redis' libraries send this name if they have only a secret.
        let is_nameless = api == Api::Redis && user == REDIS_FILE_USER;
        if is_nameless
            && let Some(login) = file_login(self.redis_password.as_ref(), REDIS_FILE_USER, password)
        {
            return Ok(Some(login));
        }
        if let Some(login) = by_token(policies, password) {
            return Ok((login.user == user || user.is_empty() || is_nameless).then_some(login));
        }
        let mut candidates = Vec::new();
        for (login, hash) in password_logins(policies, api, user)? {
            let key = self.passwords.cache_key(address, &hash.0, password)?;
            if self.passwords.is_cached(&key) {
                return Ok(Some(login));
            }
            candidates.push((login, hash.clone(), key));
        }
        let has_users =
            policies.has_record() || api == Api::Kafka || (api == Api::Etcd && policies.has_etcd_realm());
        if candidates.is_empty() && has_users && !is_nameless && !is_token(password) && !is_issued {
            // An unknown user takes as long as a wrong password, also in a repetition.
            let key = self.passwords.cache_key(address, &[NOBODY, user.as_bytes()].concat(), password)?;
            let (name, password, is_scram) =
                (user.to_owned(), password.to_vec(), !policies.has_record() && api == Api::Kafka);
            let decoy = move || {
                std::hint::black_box(match is_scram {
                    true => matches_scram(&Users::new([0; 32]), &name, &password),
                    false => matches_hash(&password, NOBODY),
                });
                false
            };
            self.passwords.check(address, user, key, Box::new(decoy)).await?;
        }
        for (login, hash, key) in candidates {
            let is_scram = matches!(login.credential, Credential::Scram(_));
            let (policies, name, password) = (policies.clone(), user.to_owned(), password.to_vec());
            let is_stored = login.realm == Realm::Stored;
            let is_right = move || match (is_scram, is_stored) {
                (false, _) => matches_hash(&password, &hash.0),
                (true, true) => matches_scram(&Users::of_record(policies.record()), &name, &password),
                (true, false) => kafka_users(&policies.kafka.value.fact)
                    .is_ok_and(|users| matches_scram(&users, &name, &password)),
            };
            if self.passwords.check(address, user, key, Box::new(is_right)).await? {
                return Ok(Some(login));
            }
        }
        Ok(None)
    }

    fn check_session(&self, policies: &Policies, token: &str) -> Result<Verdict, Problem> {
        let now = Now { mono_ms: self.clock.mono_ms(), wall_ms: self.now_ms() };
        let store =
            if policies.record().is_enforced { &policies.etcd.value.store } else { policies.etcd_store()? };
        let of_realm = policies.has_etcd_realm().then(|| Session::signed_by(token, store.secret())).flatten();
        let login = if let Some(session) = of_realm {
            let known = store.user(&session.user).filter(|known| known.since <= session.serial);
            known.filter(|_| self.sessions.extend(&session, now)).map(|known| Login {
                realm: Realm::Etcd(known.password.clone().map(Secret)),
                user: session.user.clone(),
                credential: Credential::Password(known.since),
            })
        } else if let Some(session) = Session::signed_by(token, &policies.record().secret.0) {
            let credential = if session.is_of_token { Credential::Token } else { Credential::Password };
            let is_valid = self.sessions.extend(&session, now);
            is_valid.then(|| Login {
                realm: Realm::Stored,
                credential: credential(session.serial),
                user: session.user,
            })
        } else if is_token(token.as_bytes()) || policies.has_etcd_realm() || policies.record().is_enforced {
            by_token(policies, token.as_bytes())
        } else {
            return Ok(Verdict::Ignored);
        };
        let login = login.filter(|login| policies.accepts(login, now.wall_ms));
        Ok(login.map_or(Verdict::Refused, Verdict::Accepted))
    }

    /// A session token for a caller who has logged in with a password or an API token.
    pub(crate) fn etcd_session(&self, caller: &Caller) -> Result<String, Problem> {
        let (policies, issued_ms) = (self.policies(), self.now_ms());
        let login = caller.login().filter(|login| policies.accepts(login, issued_ms));
        let (login, store) = (login.ok_or_else(refusal)?, &policies.etcd.value.store);
        let (secret, serial, is_of_token) = match (&login.realm, &login.credential) {
            (Realm::Etcd(Some(_)), _) if policies.has_etcd_realm() => {
                (store.secret(), store.revision(), false)
            }
            (Realm::Stored, Credential::Password(serial)) => {
                (&policies.record().secret.0[..], *serial, false)
            }
            (Realm::Stored, Credential::Token(id)) => (&policies.record().secret.0[..], *id, true),
            _ => return Err(refusal()),
        };
        let number = entropy()?[..16].to_vec();
        Ok(Session { user: login.user.clone(), serial, issued_ms, number, is_of_token }.sign(secret))
    }

    /// The current users who can log in with SCRAM.
    pub(crate) async fn scram_users(&self) -> Result<Users, Problem> {
        self.require_current().await?;
        let policies = self.policies();
        let record = policies.stored.readable()?.record();
        if record.is_enforced || (policies.has_record() && policies.kafka.revision == 0) {
            return Ok(Users::of_record(record));
        }
        Ok(kafka_users(&policies.kafka.readable()?.fact)?.or(Users::of_record(record)))
    }

    /// The caller who has proved the password of a user of `users`, unless that password has changed meanwhile.
    pub(crate) fn scram_proven(&self, caller: &Caller, user: &str, users: &Users) -> Result<Caller, Problem> {
        let (policies, proven) = (self.policies(), users.secret_of(user));
        let mut logins = password_logins(&policies, Api::Kafka, user)?.into_iter();
        let (login, _) = logins.find(|(_, hash)| Some(*hash) == proven.as_ref()).ok_or_else(refusal)?;
        self.admit(&policies, caller, caller.connection().ok_or_else(refusal)?, Some(login))
    }
}

/// The logins that a password could prove for a name at an API, in order, each with its hash or verifiers.
fn password_logins<'a>(
    policies: &'a Policies,
    api: Api,
    user: &str,
) -> Result<Vec<(Login, &'a Secret)>, Problem> {
    let mut logins = Vec::new();
    let mut add = |verifier: Option<&'a Verifier>,
                   realm: fn(&Secret) -> Realm,
                   credential: fn(u64) -> Credential| {
        if let Some(verifier) = verifier.filter(|verifier| verifier.only_at.is_none_or(|only| only == api)) {
            let (realm, credential) = (realm(&verifier.hash), credential(verifier.serial));
            logins.push((Login { realm, user: user.to_owned(), credential }, &verifier.hash));
        }
    };
    if api == Api::Etcd && policies.has_etcd_realm() {
        let known = policies.etcd.value.policy.record().users.get(user);
        add(
            known.and_then(|known| known.password.as_ref()),
            |hash| Realm::Etcd(Some(hash.clone())),
            Credential::Password,
        );
    }
    if api == Api::Kafka && !policies.record().is_enforced {
        add(
            policies.kafka.readable()?.verifiers.get(user),
            |hash| Realm::Kafka(hash.clone()),
            Credential::Scram,
        );
    }
    if let Some(stored) = policies.record().users.get(user).filter(|stored| !stored.is_disabled) {
        add(stored.password.as_ref(), |_| Realm::Stored, Credential::Password);
        add(stored.scram.as_ref().filter(|_| api == Api::Kafka), |_| Realm::Stored, Credential::Scram);
    }
    Ok(logins)
}

fn matches_scram(users: &Users, user: &str, password: &[u8]) -> bool {
    str::from_utf8(password).is_ok_and(|password| users.accepts_password(user, password))
}

fn by_token(policies: &Policies, secret: &[u8]) -> Option<Login> {
    let (user, id) = policies.stored.value.token(&is_token(secret).then(|| digest_of(secret))?)?;
    Some(Login { realm: Realm::Stored, user: user.to_owned(), credential: Credential::Token(id) })
}

fn file_login(file: Option<&Secrets>, user: &str, secret: &[u8]) -> Option<Login> {
    Some(Login {
        realm: Realm::File(file?.find(secret)?),
        user: user.to_owned(),
        credential: Credential::File,
    })
}

/// The error for a password or token that has crossed a network in clear text.
fn exposed(api: Api) -> Problem {
    let table = match api {
        Api::Http => "http_tls",
        Api::Etcd => "etcd_tls",
        Api::Redis => "redis.tls",
        Api::Kafka => "kafka.tls",
    };
    Problem::not_applied(
        ErrorCode::Unauthenticated,
        "this node accepts passwords and tokens from other machines only with TLS",
        format!(
            "give the node's configuration [{table}] and replace the secret, or set `allow_plaintext = true` there if \
             nobody can read the network"
        ),
    )
}

/// The error for a wrong credential. It does not say whether the user exists.
fn refusal() -> Problem {
    Problem::not_applied(
        ErrorCode::Unauthenticated,
        "the token, or the user's name and password, are not valid",
        "check the credential; `quorate user list` and `quorate token list` show the valid ones",
    )
}
