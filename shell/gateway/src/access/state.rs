//! The current policies of a node, and the state of its proofs and logins.

use std::{
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, OnceLock, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use access::{Credential, REVOCATION_WAIT_MS, Secret};
use futures_util::future::BoxFuture;
use host::{
    peer::PeerHandle,
    run::{Clock, NodeLink},
};
use node::{Fact, FactOp};
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout_at},
};
use types::{ErrorCode, NodeId, Problem};

use super::{
    AccessOptions, Policies, Strictness, audit::Audit, facts, key_fetches::KeyFetches,
    metrics::AccessCounters, parity::PeerSetups, passwords::Passwords, policies::ended,
    proof_file::StoredProof, proofs::Proofs, sessions::SessionUses,
};
use crate::{
    caller::{Caller, Realm},
    credentials::Secrets,
    peers::{PeerInbox, Peers, Question},
};

/// Time limit of a request about a fact. Kafka's clients wait for 30 s by default.
pub(super) const TIME_LIMIT: Duration = Duration::from_secs(10);
/// Longest sleep before an expiry, since the wall clock may jump.
const EXPIRY_SLEEP_MS_MAX: u64 = 10_000;

/// The users as this node knows them.
#[derive(Debug)]
pub(crate) struct AccessState {
    pub(crate) node: NodeId,
    pub(super) data_dir: PathBuf,
    pub(super) clock: Clock,
    pub(super) link: OnceLock<NodeLink>,
    /// The reason why the node will not run in this process.
    pub(crate) closure: OnceLock<Problem>,
    pub(super) audit: Arc<Audit>,
    policies: watch::Sender<Arc<Policies>>,
    generation: AtomicU64,
    /// Admits one compilation at a time. Readers of the policies do not wait for it.
    compiling: Mutex<()>,
    /// Admits one change at a time, so that the changes of one node do not conflict.
    pub(crate) changing: tokio::sync::Mutex<()>,
    /// The last proof before this start.
    pub(super) remembered: Option<StoredProof>,
    pub(super) proofs: Proofs,
    pub(crate) peers: Peers,
    pub(crate) peer_setups: PeerSetups,
    pub(super) http_tokens: Option<Secrets>,
    pub(super) redis_password: Option<Secrets>,
    pub(super) passwords: Passwords,
    pub(super) sessions: SessionUses,
    pub(crate) key_fetches: KeyFetches,
    pub(super) counters: AccessCounters,
}

impl AccessState {
    /// The state of a node that has not opened its data directory yet.
    pub(crate) fn new(
        node: NodeId,
        data_dir: &Path,
        options: AccessOptions,
        audit: Arc<Audit>,
    ) -> AccessState {
        let AccessOptions { setup, http_tokens, redis_password, kubernetes_keys } = options;
        AccessState {
            node,
            data_dir: data_dir.to_owned(),
            clock: Clock::start(),
            link: OnceLock::new(),
            closure: OnceLock::new(),
            audit,
            policies: watch::Sender::new(Arc::new(Policies::new(setup))),
            generation: AtomicU64::new(0),
            compiling: Mutex::default(),
            changing: tokio::sync::Mutex::default(),
            remembered: StoredProof::load(data_dir),
            proofs: Proofs::default(),
            peers: Peers::new(),
            peer_setups: PeerSetups::default(),
            http_tokens,
            redis_password,
            passwords: Passwords::new(),
            sessions: SessionUses::default(),
            key_fetches: KeyFetches::new(kubernetes_keys),
            counters: AccessCounters::default(),
        }
    }

    /// Takes the users from this node's replica. It must precede the first request.
    pub(crate) fn open(&self, link: NodeLink, peers: Option<PeerHandle>) {
        assert!(self.link.set(link).is_ok(), "a server starts its node once");
        if let Some(peers) = peers {
            self.peers.handle.get_or_init(|| peers);
        }
        self.refresh();
        self.mark_if_upgraded();
        self.update_deadlines(|freshness| self.restore_proof(freshness));
    }

    /// Follows the facts, proves, and answers other nodes, until the future is dropped.
    pub(crate) async fn run(&self) {
        let Some(link) = self.link.get() else { return };
        let mut facts = link.view().facts().clone();
        let follow = async {
            while facts.changed().await.is_ok() {
                self.refresh();
            }
        };
        let answer = self.peers.serve(|question| self.answer_peer(question));
        tokio::join!(follow, self.prove_forever(), self.store_proofs(), self.follow_setups(), answer);
    }

    pub(crate) fn peer_inbox(&self) -> PeerInbox {
        self.peers.inbox.clone()
    }

    pub(crate) fn policies(&self) -> Arc<Policies> {
        self.policies.borrow().clone()
    }

    /// The generation of the current policies.
    pub(crate) fn generation(&self) -> u64 {
        self.generation.load(Ordering::Acquire)
    }

    /// A receiver that is notified of all later policies.
    pub(crate) fn changed(&self) -> watch::Receiver<Arc<Policies>> {
        self.policies.subscribe()
    }

    /// The wall clock, as a majority of the nodes has it.
    pub(crate) fn now_ms(&self) -> u64 {
        self.link.get().map_or_else(|| self.clock.now().wall_ms, |link| link.view().wall_ms())
    }

    /// Whether the node had a newer record before this start than it has now, as it does while it starts.
    pub(crate) fn lacks_record(&self) -> bool {
        self.remembered.is_some_and(|proof| proof.record_revision > self.policies.borrow().revision())
            && !self.proofs.has_succeeded()
    }

    /// Whether the stored users are the only way in.
    pub(crate) fn is_enforced(&self) -> bool {
        let policies = self.policies.borrow();
        let is_enforced = policies.record().is_enforced || policies.setup().is_closed(false);
        drop(policies);
        is_enforced || (self.remembered.is_some_and(|proof| proof.is_enforced) && self.lacks_record())
    }

    /// Whether the node admits no client until access control is enforced.
    pub(crate) fn is_closed(&self) -> bool {
        let policies = self.policies.borrow();
        policies.setup().is_closed(policies.record().is_enforced)
    }

    /// Whether this node founds the cluster, and has never admitted a client.
    pub(crate) fn is_new_founder(&self) -> bool {
        self.remembered.is_none()
            && self.peer_setups.members.get().is_some_and(|members| members.is_founder())
    }

    /// Compiles the facts of this node's replica that are newer than the policies.
    pub(super) fn refresh(&self) {
        let Some(link) = self.link.get() else { return };
        let facts = link.view().facts().borrow().clone();
        facts.iter().for_each(|(name, fact)| self.install(name, fact));
    }

    /// Compiles a fact if it is newer than the policies.
    pub(super) fn install(&self, name: &str, fact: &Fact) {
        let _compiling = self.compiling.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(policies) = self.policies().with(name, fact).map(Arc::new) else { return };
        if policies.has_record() {
            self.audit.activate();
        }
        // Receivers are notified last, so that they find the deadlines of the new policies.
        self.policies.send_if_modified(|current| {
            *current = policies.clone();
            false
        });
        self.generation.store(policies.generation(), Ordering::Release);
        self.update_deadlines(|freshness| self.restore_proof(freshness));
        self.policies.send_modify(|_| {});
    }

    /// Whether this node checks requests against this revision of a fact, or does not use the fact.
    pub(super) fn has_applied(&self, name: &str, revision: u64) -> bool {
        self.refresh();
        self.policies().revision_of(name).is_none_or(|known| known >= revision)
    }

    /// Reads or writes a fact at the leader of the meta group.
    pub(crate) fn ask<'a>(&'a self, name: &'a str, op: FactOp) -> BoxFuture<'a, Result<Fact, Problem>> {
        Box::pin(async move {
            facts::ask(self.link.get().ok_or_else(|| self.not_running())?, name, op, TIME_LIMIT).await
        })
    }

    /// Waits until this node has a committed revision of a fact. After a revocation, it also waits until each other
    /// node has confirmed the revision, or has no valid proof from before it. Returns the nodes that did not confirm.
    pub(crate) fn confirm<'a>(
        &'a self,
        name: &'a str,
        revision: u64,
        is_revocation: bool,
    ) -> BoxFuture<'a, Vec<NodeId>> {
        Box::pin(async move {
            let deadline = Instant::now() + Duration::from_millis(REVOCATION_WAIT_MS);
            let mut changes = self.changed();
            while !self.has_applied(name, revision) && timeout_at(deadline, changes.changed()).await.is_ok() {
            }
            let has_it = self.has_applied(name, revision);
            let mut unconfirmed = Vec::new();
            if is_revocation {
                unconfirmed =
                    self.ask_peers(Question::Has { fact: name.to_owned(), revision }, deadline).await.1;
            }
            unconfirmed.extend((!has_it).then_some(self.node));
            unconfirmed
        })
    }

    /// Completes when the caller's credential is removed or has expired, or when the policies are too old.
    pub(crate) fn revoked(
        self: &Arc<Self>,
        caller: &Caller,
        strictness: Strictness,
    ) -> BoxFuture<'static, Problem> {
        let (access, caller) = (self.clone(), caller.clone());
        Box::pin(async move {
            let (mut changes, mut was_fresh) = (access.changed(), false);
            loop {
                let policies = changes.borrow_and_update().clone();
                let now_ms = access.now_ms();
                if caller.login().is_some_and(|login| !policies.accepts(login, now_ms)) {
                    return ended(&caller);
                }
                if !(policies.has_record() || caller.is_of_old_scheme()) || caller.is_server() {
                    drop(policies);
                    tokio::select! {
                        _ = changes.changed() => {}
                        () = withdrawn(&caller) => {}
                    }
                    continue;
                }
                if !access.is_fresh(&caller, strictness) {
                    // A node that has just started gets the time for its first proof.
                    let grace = if was_fresh { Duration::ZERO } else { TIME_LIMIT };
                    if let Err(problem) = access.require(&caller, strictness, grace).await {
                        return problem;
                    }
                }
                was_fresh = true;
                let expiry_ms = expiry_of(&policies, &caller).map(|at_ms| at_ms.saturating_sub(now_ms));
                let wait_ms = expiry_ms.map_or(u64::MAX, |left_ms| left_ms.min(EXPIRY_SLEEP_MS_MAX));
                let fresh_ms =
                    access.fresh_until_ms(&caller, strictness).saturating_sub(access.clock.mono_ms());
                let wait = Duration::from_millis(wait_ms.min(fresh_ms).max(1));
                drop(policies);
                tokio::select! {
                    _ = changes.changed() => {}
                    () = withdrawn(&caller) => {}
                    () = sleep(wait) => {}
                }
            }
        })
    }

    /// The error while the node does not run.
    pub(crate) fn not_running(&self) -> Problem {
        self.closure.get().cloned().unwrap_or_else(starting)
    }

    /// The bcrypt hash of a new password.
    pub(crate) fn hash_password<'a>(&'a self, password: &'a [u8]) -> BoxFuture<'a, Result<Secret, Problem>> {
        Box::pin(async move { self.passwords.hash(password).await })
    }
}

/// Completes when a file no longer has the caller's secret.
async fn withdrawn(caller: &Caller) {
    match caller.login().map(|login| &login.realm) {
        Some(Realm::File(secret)) => secret.withdrawn().await,
        _ => std::future::pending().await,
    }
}

/// The expiry of the caller's token.
fn expiry_of(policies: &Policies, caller: &Caller) -> Option<u64> {
    let Credential::Token(id) = caller.credential() else { return caller.expires_ms() };
    policies.record().users.get(caller.user()?)?.tokens.get(id)?.expires_ms
}

/// The error of a node that does not run yet.
fn starting() -> Problem {
    Problem::not_applied(
        ErrorCode::Unavailable,
        "this node is still reading its log and state from disk",
        "wait until GET /readyz returns 200, or use another node",
    )
}
