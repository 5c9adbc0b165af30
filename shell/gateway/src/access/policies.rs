//! The compiled users of a node: the record, and the realms of etcd's and Kafka's own schemes.

use std::{borrow::Cow, collections::BTreeMap, sync::Arc};

use access::{Actor, Api, Credential, Policy, Record, Rights, Secret, Verifier};
use etcd::auth::{ROOT, Store};
use node::Fact;
use types::{ErrorCode, Problem};

use super::{
    ApiSetup, KAFKA_FACT, RECORD_FACT, etcd_fact, etcd_store, issued::TokenCache, kafka_users,
    strangers::UnknownClients,
};
use crate::caller::{Caller, Connection, IssuedLogin, Login, Realm};

/// The users at one moment. A change of a fact gives a new value.
#[derive(Clone, Debug)]
pub(crate) struct Policies {
    generation: u64,
    setup: Arc<ApiSetup>,
    unknown: Arc<UnknownClients>,
    root: Rights,
    pub(super) stored: Arc<Compiled<Policy>>,
    /// The tokens that this revision of the record has accepted.
    pub(super) tokens: Arc<TokenCache>,
    pub(super) etcd: Arc<Compiled<EtcdRealm>>,
    pub(super) kafka: Arc<Compiled<KafkaRealm>>,
}

/// One revision of a fact.
#[derive(Debug)]
pub(super) struct Compiled<T> {
    /// 0 if the fact does not exist.
    pub(super) revision: u64,
    /// The value without users if the fact cannot be read.
    pub(super) value: T,
    /// The reason why the fact cannot be used. The clients that depend on the fact get this error.
    problem: Option<Problem>,
}

#[derive(Debug)]
pub(super) struct EtcdRealm {
    pub(super) store: Arc<Store>,
    pub(super) policy: Policy,
    /// The rights of a certificate that names no user.
    unknown_user: Rights,
}

#[derive(Default)]
pub(super) struct KafkaRealm {
    pub(super) fact: Fact,
    pub(super) verifiers: BTreeMap<String, Verifier>,
}

impl std::fmt::Debug for KafkaRealm {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("KafkaRealm").finish_non_exhaustive()
    }
}

impl<T> Compiled<T> {
    fn new<S: Default>(
        revision: u64,
        read: Result<S, Problem>,
        compile: impl FnOnce(S) -> T,
    ) -> Arc<Compiled<T>> {
        let problem = read.as_ref().err().cloned();
        if let Some(problem) = &problem {
            tracing::error!(reason = problem.message, "the clients of these users are rejected");
        }
        Arc::new(Compiled { revision, value: compile(read.unwrap_or_default()), problem })
    }

    pub(super) fn readable(&self) -> Result<&T, Problem> {
        self.problem.clone().map_or(Ok(&self.value), Err)
    }
}

fn compile_record(revision: u64, read: Result<Record, Problem>, setup: &ApiSetup) -> Arc<Compiled<Policy>> {
    match read {
        Ok(record) if setup.is_closed(record.is_enforced) => {
            let problem = Problem::not_applied(
                ErrorCode::Unavailable,
                "this node admits no client before it has the cluster's users, with access control enforced",
                "wait until GET /readyz returns 200; if it does not, read the node's log",
            );
            Arc::new(Compiled { revision, value: Policy::new(record), problem: Some(problem) })
        }
        read => Compiled::new(revision, read, Policy::new),
    }
}

fn compile_etcd(fact: &Fact, keyspace: &str) -> Arc<Compiled<EtcdRealm>> {
    Compiled::new(fact.revision, etcd_store(fact), |store| EtcdRealm {
        policy: Policy::new(store.to_record(keyspace)).with_etcd_defaults(keyspace),
        store: Arc::new(store),
        unknown_user: Rights::logged_in().with_etcd_defaults(keyspace),
    })
}

fn compile_kafka(fact: &Fact) -> Arc<Compiled<KafkaRealm>> {
    let record = kafka_users(fact).map(|users| users.to_record(crate::KEYSPACE_DEFAULT));
    Compiled::new(fact.revision, record, |record| {
        let verifiers = record.users.into_iter().filter_map(|(name, user)| Some((name, user.scram?)));
        KafkaRealm { fact: fact.clone(), verifiers: verifiers.collect() }
    })
}

impl Policies {
    /// The policies of a cluster without users.
    pub(super) fn new(setup: ApiSetup) -> Policies {
        Policies {
            generation: 0,
            unknown: Arc::default(),
            root: Rights::root(),
            stored: compile_record(0, Ok(Record::default()), &setup),
            tokens: Arc::default(),
            etcd: compile_etcd(&Fact::default(), &setup.etcd_keyspace),
            kafka: Compiled::new(0, Ok(KafkaRealm::default()), |realm| realm),
            setup: Arc::new(setup),
        }
    }

    /// The revision of a fact; `None` for a fact that this node does not use.
    pub(super) fn revision_of(&self, name: &str) -> Option<u64> {
        match name {
            RECORD_FACT => Some(self.stored.revision),
            KAFKA_FACT => Some(self.kafka.revision),
            _ => (name == etcd_fact(&self.setup.etcd_keyspace)).then_some(self.etcd.revision),
        }
    }

    /// The policies with this fact; `None` unless the fact is newer. A replica that is rebuilt has older facts for a
    /// while, and they must not return.
    pub(super) fn with(&self, name: &str, fact: &Fact) -> Option<Policies> {
        self.revision_of(name).filter(|known| *known < fact.revision)?;
        let mut next = Policies { generation: self.generation + 1, ..self.clone() };
        match name {
            RECORD_FACT => {
                next.stored = compile_record(fact.revision, Record::decode(&fact.value), &self.setup);
                next.tokens = Arc::default();
            }
            KAFKA_FACT => next.kafka = compile_kafka(fact),
            _ => next.etcd = compile_etcd(fact, &self.setup.etcd_keyspace),
        }
        Some(next)
    }

    /// A number that grows with each change.
    pub(crate) fn generation(&self) -> u64 {
        self.generation
    }

    pub(crate) fn setup(&self) -> &ApiSetup {
        &self.setup
    }

    pub(super) fn unknown(&self) -> &UnknownClients {
        &self.unknown
    }

    /// The record, which is empty if the cluster has none.
    pub(crate) fn record(&self) -> &Record {
        self.stored.value.record()
    }

    /// The record's revision; 0 if the cluster has none.
    pub(crate) fn revision(&self) -> u64 {
        self.stored.revision
    }

    pub(crate) fn has_record(&self) -> bool {
        self.stored.revision > 0
    }

    /// The users of etcd's own scheme.
    pub(crate) fn etcd_store(&self) -> Result<&Arc<Store>, Problem> {
        Ok(&self.etcd.readable()?.store)
    }

    /// Whether etcd's own scheme checks the clients of its API.
    pub(crate) fn has_etcd_realm(&self) -> bool {
        !self.record().is_enforced && self.etcd.value.store.is_enabled()
    }

    /// Checks that a connection is served without a login. Without logins, a node serves only its own machine and the
    /// holders of its certificates, unless it invites anybody. An invitation opens no data that another API protects.
    pub(super) fn check_anonymous(&self, connection: &Connection) -> Result<(), Problem> {
        let (api, is_enforced) = (connection.api, self.record().is_enforced);
        if !self.setup.is_open(api) {
            return Err(no_credential());
        }
        let is_trusted =
            connection.has_certificate || (connection.is_on_loopback() && !connection.is_proxied());
        if is_trusted || (matches!(api, Api::Http | Api::Etcd) && !self.trusts_the_nameless(api)) {
            return Ok(());
        }
        let is_bypass =
            || self.setup.bypasses(Some(self.has_etcd_realm())).iter().any(|(open, _)| *open == api);
        let refusal =
            |message, next_step| Err(Problem::not_applied(ErrorCode::Unauthenticated, message, next_step));
        match self.setup.invites_anybody(api) {
            true if is_enforced || !is_bypass() => Ok(()),
            true => refusal(
                "another API protects this data, so clients of other machines need a credential here too",
                "log in as a user of `quorate user add`, which works at every API",
            ),
            false if connection.is_on_loopback() => refusal(
                "without a credential, this node serves only its own machine, and the request has come through a proxy",
                "log in as a user of `quorate user add`, or set `allow_anonymous = true` in the node's configuration",
            ),
            false => refusal(
                "without a credential, this node serves only its own machine",
                "log in as a user of `quorate user add`, or set `allow_anonymous = true` in the node's configuration",
            ),
        }
    }

    /// Whether the passwords and tokens of a connection cross a network in clear text, against the configuration.
    pub(crate) fn exposes_secrets(&self, connection: &Connection) -> bool {
        !connection.is_confidential()
            && !self.setup.allows_plaintext
            && !access::has_bug!(SecretInClearAccepted)
    }

    /// Whether a client that this API admits without a login may do everything.
    pub(crate) fn trusts_the_nameless(&self, api: Api) -> bool {
        self.setup.is_open(api) && !self.record().is_enforced && !(api == Api::Etcd && self.has_etcd_realm())
    }

    /// The rights of a caller for a request at this wall time.
    #[inline]
    pub(crate) fn rights<'a>(&'a self, caller: &'a Caller, now_ms: u64) -> Result<Cow<'a, Rights>, Problem> {
        match caller.issued() {
            Some(issued) => self.issued_rights(issued, now_ms).ok_or_else(|| ended(caller)),
            None => self.user_rights(caller, now_ms).map(Cow::Borrowed),
        }
    }

    fn user_rights(&self, caller: &Caller, now_ms: u64) -> Result<&Rights, Problem> {
        let Some(connection) = caller.connection() else { return Ok(&self.root) };
        let stored = self.stored.readable()?;
        if let Some(login) = caller.login() {
            return self.rights_of(login, now_ms).ok_or_else(|| revoked(&login.user));
        }
        if let Some(login) = self.login_by_certificate(connection) {
            return self.rights_of(&login, now_ms).ok_or_else(|| revoked(&login.user));
        }
        self.check_anonymous(connection)?;
        if stored.record().is_enforced {
            return Ok(stored.anonymous());
        }
        if connection.api == Api::Etcd && self.etcd.readable()?.store.is_enabled() {
            return Ok(self.etcd.value.policy.anonymous());
        }
        Ok(&self.root)
    }

    /// Like [`Policies::rights`], for a use of data or of the cluster. It lists a client that is `root` without a user.
    pub(crate) fn rights_in_use<'a>(
        &'a self,
        caller: &'a Caller,
        now_ms: u64,
    ) -> Result<Cow<'a, Rights>, Problem> {
        let rights = self.rights(caller, now_ms)?;
        if let Some(connection) = caller.connection()
            && caller.login().is_none()
            && std::ptr::eq(&*rights, &self.root)
            && self.login_by_certificate(connection).is_none()
        {
            self.unknown.note(connection, now_ms);
        }
        Ok(rights)
    }

    /// The caller as the record's rules see it. A user of a realm is not the stored user of the same name.
    pub(crate) fn actor<'a>(&self, caller: &'a Caller, rights: &'a Rights) -> Actor<'a> {
        let user =
            caller.account().filter(|_| self.record().is_enforced || caller.stored_principal().is_some());
        let user = user.filter(|_| !caller.is_of_old_scheme() || self.is_imported(caller));
        Actor { user: user.unwrap_or_default(), rights }
    }

    fn is_imported(&self, caller: &Caller) -> bool {
        caller.login().and_then(|login| self.imported(login)).is_some()
    }

    /// Whether the credential of a login is valid at this wall time.
    pub(super) fn accepts(&self, login: &Login, now_ms: u64) -> bool {
        match &login.realm {
            Realm::Issued(issued) => self.issued_rights(issued, now_ms).is_some(),
            _ => self.rights_of(login, now_ms).is_some(),
        }
    }

    /// The rights of a subject. A connection that has outlasted a change of the record derives them for each request.
    fn issued_rights<'a>(&self, issued: &'a IssuedLogin, now_ms: u64) -> Option<Cow<'a, Rights>> {
        if now_ms >= issued.expires_ms && !access::has_bug!(CacheIgnoresExpiry) {
            None
        } else if issued.revision == self.revision() || access::has_bug!(CacheKeepsRoles) {
            Some(Cow::Borrowed(&issued.rights))
        } else {
            self.stored.value.subject_rights(&issued.subject).map(Cow::Owned)
        }
    }

    /// The rights of a user's login; `None` if its credential is not valid.
    fn rights_of(&self, login: &Login, now_ms: u64) -> Option<&Rights> {
        let (stored, user) = (&self.stored.value, login.user.as_str());
        match (&login.realm, stored.record().is_enforced) {
            (Realm::File(secret), _) if !secret.is_valid() => None,
            (Realm::Stored, _) | (Realm::File(_), true) => stored.rights(user, &login.credential, now_ms),
            (Realm::Etcd(_) | Realm::Kafka(_), true) => stored.rights(user, &self.imported(login)?, now_ms),
            (Realm::Issued(_), _) => None,
            (Realm::File(_), false) => Some(&self.root),
            (Realm::Kafka(_), false) => self.kafka.value.verifiers.contains_key(user).then_some(&self.root),
            (Realm::Etcd(hash), false) => {
                let EtcdRealm { store, policy, unknown_user } = self.etcd.readable().ok()?;
                if !store.is_enabled() {
                    return Some(&self.root);
                }
                // As in etcd, a certificate may name a user who does not exist.
                let Some(known) = store.user(user) else { return hash.is_none().then_some(unknown_user) };
                let rights = policy.rights(user, &login.credential, now_ms)?;
                Some(if known.roles.contains(ROOT) { &self.root } else { rights })
            }
        }
    }

    /// The stored credential that the import has made of a realm's credential. Connections thus outlast the import.
    fn imported(&self, login: &Login) -> Option<Credential> {
        let user = self.record().users.get(&login.user)?;
        let serial = |verifier: &Option<Verifier>, hash: &Secret| {
            verifier.as_ref().filter(|verifier| verifier.hash == *hash).map(|verifier| verifier.serial)
        };
        match &login.realm {
            Realm::Etcd(Some(hash)) => serial(&user.password, hash).map(Credential::Password),
            Realm::Kafka(hash) => serial(&user.scram, hash).map(Credential::Scram),
            Realm::Etcd(None) => {
                let owner = self.stored.value.certificate(Api::Etcd, &login.user);
                (owner == Some(login.user.as_str())).then(|| login.credential.clone())
            }
            Realm::Stored | Realm::File(_) | Realm::Issued(_) => None,
        }
    }

    /// The user whom the connection's certificate names.
    pub(super) fn login_by_certificate(&self, connection: &Connection) -> Option<Login> {
        let (api, name) = (connection.api, &*connection.certificate_name.as_ref()?.0);
        let is_checked = api == Api::Etcd && self.has_etcd_realm();
        let is_etcd_user = is_checked && self.etcd.value.store.user(name).is_some();
        let (realm, user) = match self.stored.value.certificate(api, name) {
            Some(user) if !is_etcd_user => (Realm::Stored, user),
            _ if is_checked => (Realm::Etcd(None), name),
            _ => return None,
        };
        Some(Login {
            realm,
            user: user.to_owned(),
            credential: Credential::Certificate(api, name.to_owned()),
        })
    }
}

/// The error for a login whose credential is no longer valid.
pub(super) fn revoked(user: &str) -> Problem {
    Problem::not_applied(
        ErrorCode::Unauthenticated,
        format!("the credential of the user {user:?} was removed, disabled or replaced, or has expired"),
        "log in again with a valid credential",
    )
}

/// The error for a caller whose login has ended. Issued tokens expire in normal use, so the clients of HTTP and Kafka,
/// which give up after a denial, get a code that makes them retry with their current token.
pub(super) fn ended(caller: &Caller) -> Problem {
    let Some(issued) = caller.issued() else { return revoked(caller.user().unwrap_or_default()) };
    let retries = matches!(caller.api(), Some(Api::Http | Api::Kafka));
    Problem::not_applied(
        if retries { ErrorCode::Unavailable } else { ErrorCode::Unauthenticated },
        format!("the token of {:?} has expired, or its key or binding was removed", issued.subject.name),
        "retry with a current token",
    )
}

/// The error for a client that its API does not serve without a login.
fn no_credential() -> Problem {
    Problem::not_applied(
        ErrorCode::Unauthenticated,
        "this API requires a credential, and the client has sent none",
        "send an API token, or a user's name and password",
    )
}
