//! The gateway's interface for users: logins, changes, their enforcement, and the recovery of `root`.

mod backup;
mod changes;
mod enable;
mod founding;
mod issuers;
mod realms;
mod recovery;
mod withdrawals;

use std::sync::Arc;

use access::Secret;
use etcd::auth::Store;
use futures_util::future::BoxFuture;
use kafka::sasl::Users;
use types::Problem;

pub use self::backup::{RestoredUsers, SavedUsers};
pub use recovery::{RootToken, request_root_token};

use crate::{
    access::{NewToken, SentCredential, Strictness},
    caller::Caller,
    gate::etcd_shards,
    peers::PeerInbox,
    state::Gateway,
};

impl Gateway {
    /// The caller with the login of this credential, in place of an earlier login. A success from the cache is cheap.
    ///
    /// # Errors
    /// `UNAUTHENTICATED` for a wrong credential, after a pause if the address has had many. Other codes mean that this
    /// node cannot check the credential now.
    pub async fn log_in(&self, caller: &Caller, shown: SentCredential<'_>) -> Result<Caller, Problem> {
        self.access().log_in(caller, shown).await
    }

    /// Whether this client's passwords and tokens are refused for lack of TLS. An API then passes on the error of
    /// [`Gateway::log_in`], in place of its own words for a wrong password.
    pub fn exposes_secrets(&self, caller: &Caller) -> bool {
        caller.connection().is_some_and(|connection| self.access().policies().exposes_secrets(connection))
    }

    /// A token for etcd's `Authenticate`, for a caller who has logged in with a password or an API token.
    pub fn etcd_session(&self, caller: &Caller) -> Result<String, Problem> {
        self.access().etcd_session(caller)
    }

    /// The current users who can log in with SCRAM. They have verifiers, so no client may see them.
    pub async fn scram_users(&self, _caller: &Caller) -> Result<Users, Problem> {
        self.access().scram_users().await
    }

    /// The caller who has proved the password of a user of `users`, unless that password has changed meanwhile.
    pub fn scram_proven(&self, caller: &Caller, user: &str, users: &Users) -> Result<Caller, Problem> {
        self.access().scram_proven(caller, user, users)
    }

    /// Counts and audits a failed SCRAM exchange, and pauses if the address has had many failures.
    pub async fn scram_failed(&self, caller: &Caller, user: &str) {
        self.access().note_failure(caller, Some(user), String::new(), true).await;
    }

    /// Like [`NodeHandle::note_denial`](crate::NodeHandle::note_denial), also before the node runs.
    pub fn note_denial(&self, caller: &Caller, action: &str, resource: String) {
        self.access().note_denial(caller, action, resource);
    }

    /// Completes when the caller's credential is removed or has expired, or when this node's users are older than
    /// `stale_s`. The API then closes the connection.
    pub fn revoked(&self, caller: &Caller) -> impl Future<Output = Problem> + Send + use<> {
        self.access().revoked(caller, Strictness::Lenient)
    }

    /// Whether the stored users are the only way in.
    pub fn is_enforced(&self) -> bool {
        self.access().is_enforced()
    }

    /// Whether the cluster has stored users or issuers, or had some before this node's start if the node has not read
    /// them yet.
    pub fn has_stored_users(&self) -> bool {
        let policies = self.access().policies();
        !policies.record().users.is_empty()
            || !policies.record().issuers.is_empty()
            || self.access().lacks_record()
    }

    /// Whether the Redis API has a password file.
    pub fn has_redis_password(&self) -> bool {
        self.access().policies().setup().redis.as_ref().is_some_and(|redis| redis.has_password)
    }

    /// Whether the configuration gives this keyspace to the Redis API, even if no write has created it yet.
    pub fn is_redis_database(&self, keyspace: &str) -> bool {
        let policies = self.access().policies();
        policies
            .setup()
            .redis
            .as_ref()
            .is_some_and(|redis| redis.keyspaces.iter().any(|name| name == keyspace))
    }

    /// Whether the etcd API checks its clients, by this node's copy of the users.
    pub fn etcd_has_auth(&self) -> bool {
        self.is_enforced() || self.access().policies().has_etcd_realm()
    }

    /// This node's copy of the users of etcd's own scheme. It is empty if they cannot be read.
    pub fn etcd_store(&self) -> Arc<Store> {
        self.access().policies().etcd_store().cloned().unwrap_or_default()
    }

    /// Whether the HTTP API has a tokens file.
    pub fn has_http_tokens(&self) -> bool {
        self.access().policies().setup().has_http_tokens
    }

    /// The error of the etcd API's calls on a keyspace's data; `None` unless the keyspace has several shards.
    pub fn etcd_shards_refusal(&self, keyspace: &str) -> Option<Problem> {
        etcd_shards::refusal(self.view().ok()?, keyspace)
    }

    /// The warning for an etcd API whose keyspace has several shards.
    pub fn shards_warning(&self) -> Option<String> {
        let policies = self.access().policies();
        let keyspace = &policies.setup().etcd_keyspace;
        let next_step = self.etcd_shards_refusal(keyspace).filter(|_| policies.setup().has_etcd)?.next_step;
        Some(format!(
            "the etcd API refuses calls on keys, since keyspace {keyspace} has several shards; {next_step}"
        ))
    }

    /// A sentence for each API of this node that leaves open what another API protects.
    pub fn access_warnings(&self) -> Vec<String> {
        if self.is_enforced() {
            return Vec::new();
        }
        let policies = self.access().policies();
        let mut warnings = policies.setup().warnings(Some(policies.has_etcd_realm()));
        if !policies.record().users.is_empty() || !policies.record().issuers.is_empty() {
            warnings.push(
                "the stored users are not the only way in, since each API also admits clients by its own scheme; \
                 `quorate access enable` ends that"
                    .to_owned(),
            );
        }
        warnings
    }

    /// The bcrypt hash of a new password.
    pub async fn hash_password(&self, password: &[u8]) -> Result<Secret, Problem> {
        self.access().hash_password(password).await
    }

    /// A new API token.
    pub fn new_token(&self) -> Result<NewToken, Problem> {
        NewToken::random()
    }

    /// The receiver of other nodes' questions and answers.
    pub fn peer_inbox(&self) -> PeerInbox {
        self.access().peer_inbox()
    }

    /// Keeps the users current, writes the audit log and serves requests for a `root` token, until the future is
    /// dropped. It must start after [`Gateway::open`].
    pub fn keep_users(self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let Ok(node) = self.node(&Caller::server("recovery")) else { return };
            tokio::join!(
                self.access().run(),
                node.follow_issuers(),
                self.audit().clone().run(),
                crate::reshards::audit_outcomes(&node, self.audit()),
                recovery::serve(&node, self.data_dir())
            );
        })
    }

    /// Appends the last audit records. It must run after the APIs have stopped, and before the node stops.
    pub async fn close_audit_log(&self) {
        self.audit().close().await;
    }
}
