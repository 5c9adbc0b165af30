//! The one check of permissions, with the guards, the audit records and the limits of users.
//!
//! A request reaches the node only if the caller's rights cover all that it may touch. Most requests are decided by
//! [`Pass::is_plain`], which neither waits nor locks. All others need a [`Clearance`].

mod calls;
mod clearance;
pub(crate) mod etcd_shards;
mod guards;
mod idempotency;
mod leases;
mod limits;
mod lists;
mod needs;
mod programs;
mod removals;
pub(crate) mod reshard_wait;
mod rewinds;
mod sizes;
mod stream_needs;
#[cfg(test)]
mod tests;
mod watches;

use std::{
    cell::Cell,
    future::pending,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use access::{Action, Api, AuditLevel, Kind, Limits, Need, Rights};
use futures_util::future::BoxFuture;
use host::{metrics::Metrics, run::NodeLink};
use types::{ErrorCode, Problem};

pub(crate) use calls::{DELETE_ALL_KEYS, action, queue_resource, strictness_of_read, waits};
pub(crate) use clearance::Clearance;
pub use limits::ConnectionPermit;
pub(crate) use needs::first_name;
pub(crate) use needs::visit_needs;
pub use removals::KeyspaceRemovals;
pub(crate) use sizes::of_op as bytes_of;
pub use watches::{PermittedWatch, WatchHandle, WatchSet};

use crate::{
    access::{
        AccessState, Policies, Strictness,
        audit::{Audit, Event, Outcome},
    },
    caller::Caller,
};
use limits::Limiter;

/// Longest time that a denial waits for a fresh proof, by which a new grant works at every node at once.
const DENIAL_WAIT: Duration = Duration::from_millis(250);
/// Longest time that a call without a deadline waits for a proof.
const PROOF_WAIT: Duration = Duration::from_secs(5);
/// Most permissions that an audit record names.
const AUDITED_NEEDS_MAX: usize = 8;

thread_local! {
    /// The policies that this thread used last, with the ID of their gate. A check thus writes no shared memory.
    static LAST_POLICIES: Cell<Option<(u64, Arc<Policies>)>> = const { Cell::new(None) };
}

/// Returns the first permission that a caller with these rights lacks.
type Test<'a> = &'a (dyn Fn(&Rights) -> Option<Need<'static>> + Sync);

/// The state that the checks of all callers share.
#[derive(Debug)]
pub(crate) struct Gate {
    /// Distinguishes the gates of one process.
    id: u64,
    link: NodeLink,
    access: Arc<AccessState>,
    audit: Arc<Audit>,
    metrics: Arc<Metrics>,
    limiter: Limiter,
    /// Free memory for requests that wait for a reshard.
    waiting_bytes: tokio::sync::Semaphore,
}

impl Gate {
    pub(crate) fn new(
        link: NodeLink,
        access: Arc<AccessState>,
        audit: Arc<Audit>,
        metrics: Arc<Metrics>,
    ) -> Gate {
        static GATES: AtomicU64 = AtomicU64::new(0);
        let id = GATES.fetch_add(1, Ordering::Relaxed);
        let waiting_bytes = tokio::sync::Semaphore::new(reshard_wait::WAITING_BYTES_MAX);
        Gate { id, link, access, audit, metrics, limiter: Limiter::default(), waiting_bytes }
    }

    fn with_policies<T>(&self, read: impl FnOnce(&Policies) -> T) -> T {
        let policies = match LAST_POLICIES.take() {
            Some((id, last)) if id == self.id && last.generation() == self.access.generation() => last,
            _ => self.access.policies(),
        };
        let result = read(&policies);
        LAST_POLICIES.set(Some((self.id, policies)));
        result
    }
}

/// A refused call.
#[derive(Debug)]
struct Denial {
    problem: Problem,
    /// The missing permission. `None`: the credential is not valid.
    need: Option<Need<'static>>,
}

/// The gate, as one caller passes it. Clones are cheap.
#[derive(Clone, Debug)]
pub(crate) struct Pass {
    gate: Arc<Gate>,
    caller: Caller,
    /// Permissions that replace those of the caller's requests.
    under: Option<Arc<[Need<'static>]>>,
}

impl Pass {
    pub(crate) fn new(gate: Arc<Gate>, caller: Caller) -> Pass {
        Pass { gate, caller, under: None }
    }

    pub(crate) fn caller(&self) -> &Caller {
        &self.caller
    }

    /// The same caller, whose requests need these permissions instead of their own.
    pub(crate) fn under(&self, needs: Vec<Need<'static>>) -> Pass {
        assert!(!needs.is_empty(), "a request needs a permission");
        Pass { under: Some(needs.into()), ..self.clone() }
    }

    /// Reads the caller's rights in this node's policies, however old these are.
    fn with_rights<T>(&self, read: impl FnOnce(&Rights) -> T) -> Result<T, Problem> {
        let now_ms = self.gate.access.now_ms();
        self.gate.with_policies(|policies| policies.rights(&self.caller, now_ms).map(|rights| read(&rights)))
    }

    /// Like [`Pass::with_rights`], for a call by which `access enable` would list a client without a user.
    fn with_rights_in_use<T>(&self, read: impl FnOnce(&Rights) -> T) -> Result<T, Problem> {
        let now_ms = self.gate.access.now_ms();
        self.gate.with_policies(|policies| {
            policies.rights_in_use(&self.caller, now_ms).map(|rights| read(&rights))
        })
    }

    /// Whether the record gives the caller's rights, and not an API's own scheme.
    fn has_stored_rights(&self) -> bool {
        self.caller.stored_principal().is_some()
            || self.gate.with_policies(|policies| policies.record().is_enforced)
    }

    /// Whether the caller's rights are known, and pass a test.
    pub(crate) fn may(&self, test: impl FnOnce(&Rights) -> bool) -> bool {
        self.caller.is_server()
            || self.gate.access.is_fresh(&self.caller, Strictness::Lenient)
                && self.with_rights(test).unwrap_or(false)
    }

    /// Whether a write with these needs is allowed, and leaves no trace in the audit log or in the caller's limits. Only
    /// such a write may become a part of another connection's request.
    pub(crate) fn may_merge<'a>(&self, mut needs: impl Iterator<Item = Need<'a>>) -> bool {
        self.may(|rights| {
            rights.limits() == Limits::default()
                && !is_audited(rights, true)
                && needs.all(|need| rights.allows(&need))
        })
    }

    /// Checks the permissions of a call that is no request to the node.
    pub(crate) async fn check(&self, action: &str, needs: &[Need<'_>]) -> Result<(), Problem> {
        self.check_with(calls::strictness_of_needs(needs), action, needs).await
    }

    /// The proof for a use of these permissions that needs no majority.
    fn strictness_of_use(&self, needs: &[Need<'_>]) -> Strictness {
        let is_lenient = |need: &Need<'_>| match need {
            Need::Named { keyspace, .. }
            | Need::AnyOf(_, keyspace, _)
            | Need::Admin(keyspace)
            | Need::AdminOrOperator(keyspace)
            | Need::Visible(keyspace)
            | Need::Leases(keyspace)
            | Need::Copy(keyspace) => {
                calls::strictness_of_read(self.gate.link.view().contract(keyspace)) == Strictness::Lenient
            }
            Need::Known => true,
            Need::Channels(..) | Need::Cluster(_) | Need::Root => false,
        };
        if needs.iter().all(is_lenient) { Strictness::Lenient } else { Strictness::Weak }
    }

    /// Checks and audits a write that the server makes for the caller.
    pub(crate) async fn check_write(&self, keyspace: &str, needs: &[Need<'_>]) -> Result<(), Problem> {
        let strictness = calls::strictness_of_write(self.gate.link.view().contract(keyspace));
        self.check_with(strictness, "write", needs).await?;
        self.note_use(true, || text_of(needs));
        Ok(())
    }

    /// Like [`Pass::check`], for a method whose needs [`Pass::under`] replaces.
    pub(crate) async fn check_own(&self, action: &str, own: Need<'_>) -> Result<(), Problem> {
        let own = [own];
        let strictness = calls::strictness_of_needs(&own);
        match &self.under {
            Some(under) => self.check_with(strictness, action, under).await,
            None => self.check_with(strictness, action, &own).await,
        }
    }

    async fn check_with(
        &self,
        strictness: Strictness,
        action: &str,
        needs: &[Need<'_>],
    ) -> Result<(), Problem> {
        if self.caller.is_server() {
            return Ok(());
        }
        // An operator without a user has to manage users before `access enable`, which must not list these calls.
        let manages_users = self.caller.api() == Some(Api::Http)
            && needs.iter().all(|need| matches!(need, Need::Known | Need::Root));
        if !manages_users {
            let _ = self.with_rights_in_use(|_| ());
        }
        let is_allowed = self.gate.access.is_fresh(&self.caller, strictness)
            && self.with_rights(|rights| needs.iter().all(|need| rights.allows(need))).unwrap_or(false);
        if !is_allowed {
            self.check_after_proof(strictness, action, needs).await?;
        }
        // The use of channels is the only access to data that no request to the node follows.
        for need in needs {
            if let Need::Channels(action, _) = need {
                self.note_use(*action == Action::Write, || need.to_string());
            }
        }
        Ok(())
    }

    fn check_after_proof<'a>(
        &'a self,
        strictness: Strictness,
        action: &'a str,
        needs: &'a [Need<'a>],
    ) -> BoxFuture<'a, Result<(), Problem>> {
        Box::pin(async move {
            self.gate.access.require(&self.caller, strictness, PROOF_WAIT).await?;
            self.demand(action, &|rights| first_missing(rights, needs)).await
        })
    }

    /// Checks rights, for the second time after a fresh proof. A denial is audited.
    async fn demand(&self, action: &str, test: Test<'_>) -> Result<(), Problem> {
        let judge = || self.gate.with_policies(|policies| self.denial(policies, test));
        if judge().is_none() {
            return Ok(());
        }
        // A node that is cut off decides by its own copy.
        let _ = self.gate.access.prove(DENIAL_WAIT).await;
        judge().map_or(Ok(()), |denial| Err(self.deny(action, denial)))
    }

    fn denial(&self, policies: &Policies, test: Test<'_>) -> Option<Denial> {
        match policies.rights(&self.caller, self.gate.access.now_ms()) {
            Ok(rights) => {
                let need = test(&rights)?;
                Some(Denial { problem: self.caller.denial(&need), need: Some(need) })
            }
            Err(problem) => Some(Denial { problem, need: None }),
        }
    }

    fn deny(&self, action: &str, denial: Denial) -> Problem {
        self.refuse(action, denial.need.map(|need| need.to_string()).unwrap_or_default(), denial.problem)
    }

    /// Counts and audits a refusal, and returns its error.
    fn refuse(&self, action: &str, resource: String, problem: Problem) -> Problem {
        if problem.code != ErrorCode::Unavailable {
            self.gate.access.note_denial(&self.caller, action, resource);
        }
        problem
    }

    /// Audits an allowed access to data, if a role of the caller says so.
    fn note_use(&self, is_write: bool, resource: impl FnOnce() -> String) {
        if self.with_rights(|rights| is_audited(rights, is_write)).unwrap_or(false) {
            let action = if is_write { "write" } else { "read" };
            self.gate.audit.note(Event::new(&self.caller, action, resource(), Outcome::Allowed));
        }
    }

    /// Checks an administrative call, and commits its audit record. The server's own work has no record.
    pub(crate) fn check_admin<'a>(
        &'a self,
        action: &'a str,
        needs: &'a [Need<'a>],
        frees_space: bool,
    ) -> BoxFuture<'a, Result<(), Problem>> {
        Box::pin(async move {
            if self.caller.is_server() {
                return Ok(());
            }
            self.check(action, needs).await?;
            let call = Administration { action, resource: text_of(needs), frees_space };
            self.gate.audit.record(call.event(&self.caller)).await
        })
    }

    /// Like [`Pass::check_admin`], for a read that must work without a majority. Its audit record is only buffered.
    pub(crate) async fn check_local_copy(&self, action: &str, needs: &[Need<'_>]) -> Result<(), Problem> {
        if self.caller.is_server() {
            return Ok(());
        }
        self.check_with(self.strictness_of_use(needs), action, needs).await?;
        self.gate.audit.note(Event::new(&self.caller, action, text_of(needs), Outcome::Allowed));
        Ok(())
    }

    /// Runs an administrative call after its check and its audit record. A failure gets a second record.
    pub(crate) async fn administer<T>(
        &self,
        call: Administration<'_>,
        own: Need<'_>,
        run: impl Future<Output = Result<T, Problem>>,
    ) -> Result<T, Problem> {
        if self.caller.is_server() {
            return run.await;
        }
        self.check_own(call.action, own).await?;
        let event = call.event(&self.caller);
        self.gate.audit.record(event.clone()).await?;
        run.await.inspect_err(|problem| self.gate.audit.note(event.with_outcome(Outcome::of(problem))))
    }

    /// Completes when the caller loses one of these permissions, or the credential.
    pub(crate) fn lost(&self, needs: Vec<Need<'static>>) -> BoxFuture<'static, Problem> {
        let pass = self.clone();
        Box::pin(async move {
            if pass.caller.is_server() {
                return pending().await;
            }
            let mut changes = pass.gate.access.changed();
            let denied = async {
                loop {
                    let policies = changes.borrow_and_update().clone();
                    if let Some(denial) = pass.denial(&policies, &|rights| first_missing(rights, &needs)) {
                        return pass.deny("continue", denial);
                    }
                    drop(policies);
                    if changes.changed().await.is_err() {
                        // The server stops, which clients notice in another way.
                        pending::<()>().await;
                    }
                }
            };
            tokio::select! {
                biased;
                problem = denied => problem,
                problem = pass.gate.access.revoked(&pass.caller, pass.strictness_of_use(&needs)) => problem,
            }
        })
    }
}

/// An administrative call, as the audit log names it.
#[derive(Debug)]
pub(crate) struct Administration<'a> {
    pub(crate) action: &'a str,
    pub(crate) resource: String,
    /// Whether the call continues on a full disk, where its record cannot be committed.
    pub(crate) frees_space: bool,
}

impl Administration<'_> {
    fn event(self, caller: &Caller) -> Event {
        let event = Event::new(caller, self.action, self.resource, Outcome::Allowed);
        if self.frees_space { event.freeing_space() } else { event }
    }
}

/// Whether the rights have any action on a name, which reveals that the name exists.
fn sees(rights: &Rights, keyspace: &str, kind: Kind, name: &str) -> bool {
    Action::ALL
        .into_iter()
        .any(|action| kind.has(action) && rights.allows(&Need::name(action, keyspace, kind, name)))
}

fn first_missing(rights: &Rights, needs: &[Need<'_>]) -> Option<Need<'static>> {
    needs.iter().find(|need| !rights.allows(need)).map(|need| need.clone().into_owned())
}

/// Permissions, as the resource of an audit record.
fn text_of(needs: &[Need<'_>]) -> String {
    let more = (needs.len() > AUDITED_NEEDS_MAX).then(|| "and more".to_owned());
    needs.iter().take(AUDITED_NEEDS_MAX).map(Need::to_string).chain(more).collect::<Vec<_>>().join("; ")
}

fn is_audited(rights: &Rights, is_write: bool) -> bool {
    rights.audit() >= if is_write { AuditLevel::Writes } else { AuditLevel::All }
}
