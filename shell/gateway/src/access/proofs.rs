//! Proofs that the policies are current: strong reads of the revisions of their facts.
//!
//! One task proves twice a second, and at once when a request waits. All waiting requests share its next proof.

use std::{
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use access::{Api, Freshness, PROOF_INTERVAL_MS, PROOF_VALID_MS, Record};
use futures_util::{future::BoxFuture, future::try_join_all};
use node::FactOp;
use tokio::{
    sync::{Notify, watch},
    time::{Instant, timeout_at},
};
use types::{Applied, ErrorCode, Problem};

use super::{
    AccessState, KAFKA_FACT, RECORD_FACT, etcd_fact, facts, proof_file::StoredProof, state::TIME_LIMIT,
};
use crate::{caller::Caller, tasks::spawn_blocking};

/// Time limit of each read of a proof.
const READ_TIME_LIMIT: Duration = Duration::from_secs(5);
/// Longest time between two writes of the last proof. A restart shortens `stale_s` by at most this time.
const STORE_EVERY_MS_MAX: u64 = 60_000;

/// How current the policies must be for a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Strictness {
    /// The request needs a majority anyway, so it needs a proof of the last 2 s.
    Strict,
    /// The request gets data without a majority. A node that is cut off serves it for `stale_s`.
    Weak,
    /// The request concerns a keyspace that serves during a partition, or a client's way to such a keyspace. Its
    /// `stale_s` has a longer default.
    Lenient,
    /// The request needs no proof.
    Monitor,
}

/// The state of a node's proofs.
#[derive(Debug, Default)]
pub(super) struct Proofs {
    freshness: Mutex<Freshness>,
    /// Monotonic times until which requests need no new proof. They follow from `freshness` and the policies.
    strict_until_ms: AtomicU64,
    etcd_until_ms: AtomicU64,
    weak_until_ms: AtomicU64,
    realm_weak_until_ms: AtomicU64,
    anonymous_weak_until_ms: AtomicU64,
    lenient_until_ms: AtomicU64,
    /// Number of attempts that have begun.
    begun: AtomicU64,
    wanted: Notify,
    last: watch::Sender<Attempt>,
    /// The last proof of this process.
    proven: watch::Sender<Option<StoredProof>>,
}

/// An attempt at a proof that has ended.
#[derive(Clone, Debug, Default)]
struct Attempt {
    number: u64,
    problem: Option<Problem>,
    /// Whether it has waited in vain, so that a request with more time may wait for the next attempt.
    has_timed_out: bool,
}

impl Proofs {
    /// Whether this process has had a proof.
    pub(super) fn has_succeeded(&self) -> bool {
        self.proven.borrow().is_some()
    }

    pub(super) fn freshness(&self) -> Freshness {
        *self.freshness.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl AccessState {
    /// Whether the policies are current enough for a request, without a wait. It takes no lock.
    pub(crate) fn is_fresh(&self, caller: &Caller, strictness: Strictness) -> bool {
        let until_ms = self.fresh_until_ms(caller, strictness);
        until_ms == u64::MAX || self.clock.mono_ms() < until_ms
    }

    /// The monotonic time from which such requests need a new proof.
    pub(super) fn fresh_until_ms(&self, caller: &Caller, strictness: Strictness) -> u64 {
        let until_ms = match (strictness, caller.api()) {
            (Strictness::Monitor, _) | (_, None) => return u64::MAX,
            (Strictness::Strict, Some(Api::Etcd)) => &self.proofs.etcd_until_ms,
            (Strictness::Strict, _) => &self.proofs.strict_until_ms,
            (Strictness::Weak, _) if caller.is_of_old_scheme() => &self.proofs.realm_weak_until_ms,
            (Strictness::Weak, _) if caller.login().is_none() => &self.proofs.anonymous_weak_until_ms,
            (Strictness::Weak, _) => &self.proofs.weak_until_ms,
            (Strictness::Lenient, _) => &self.proofs.lenient_until_ms,
        };
        until_ms.load(Ordering::Acquire)
    }

    /// Waits until the policies are current enough for a request.
    pub(crate) async fn require(
        &self,
        caller: &Caller,
        strictness: Strictness,
        time_limit: Duration,
    ) -> Result<(), Problem> {
        if self.is_fresh(caller, strictness) {
            return Ok(());
        }
        if strictness == Strictness::Strict || !self.proofs.freshness().has_proof() {
            return self.prove(time_limit).await;
        }
        self.prove(time_limit.min(Duration::from_millis(PROOF_VALID_MS))).await.map_err(|_| {
            let stale_s = stale_s(self.policies().record(), strictness);
            Problem::not_applied(
                ErrorCode::Unavailable,
                format!(
                    "this node has not confirmed its users with a majority within `stale_s` ({stale_s} s)"
                ),
                "use another node, or restore this node's connection to the others",
            )
        })
    }

    /// Waits until the policies have every revocation that has been acknowledged.
    pub(super) async fn require_current(&self) -> Result<(), Problem> {
        let is_recent = self.proofs.freshness().admits(access::Strictness::Strict, 0, self.clock.mono_ms());
        if is_recent {
            return Ok(());
        }
        self.prove(TIME_LIMIT).await
    }

    /// Waits for a proof that begins after this call.
    pub(crate) fn prove(&self, time_limit: Duration) -> BoxFuture<'_, Result<(), Problem>> {
        Box::pin(async move {
            self.link.get().ok_or_else(|| self.not_running())?;
            let (mut attempts, deadline) = (self.proofs.last.subscribe(), Instant::now() + time_limit);
            let earlier = self.proofs.begun.load(Ordering::SeqCst);
            self.proofs.wanted.notify_one();
            let has_ended = |attempt: &Attempt| attempt.number > earlier && !attempt.has_timed_out;
            let has_ended = timeout_at(deadline, attempts.wait_for(has_ended)).await.is_ok();
            let problem = attempts.borrow().problem.clone();
            match problem {
                None if has_ended => Ok(()),
                Some(problem) => Err(Problem { applied: Applied::NotApplied, ..problem }),
                None => Err(Problem::not_applied(
                    ErrorCode::NoQuorum,
                    "this node could not confirm the users and permissions with a majority of the nodes in time",
                    "retry, or use another node; `quorate status` shows which nodes are reachable",
                )),
            }
        })
    }

    /// Time since the last proof began, or since this process started if the data directory has had no proof.
    pub(super) fn proof_age_ms(&self) -> u64 {
        let last = self.proofs.proven.borrow().or(self.remembered).filter(|proof| proof.wall_ms > 0);
        last.map_or(self.clock.mono_ms(), |proof| self.clock.now().wall_ms.saturating_sub(proof.wall_ms))
    }

    /// Changes the freshness, and derives the deadlines from it and from the current policies.
    pub(super) fn update_deadlines(&self, change: impl FnOnce(&mut Freshness)) {
        let mut freshness = self.proofs.freshness.lock().unwrap_or_else(PoisonError::into_inner);
        change(&mut freshness);
        let policies = self.policies();
        let until_ms = |strictness, is_required: bool| {
            if !is_required && (freshness.has_proof() || access::has_bug!(EmptyMetaIsOpen)) {
                return u64::MAX;
            }
            let kind = match strictness {
                Strictness::Strict => access::Strictness::Strict,
                _ => access::Strictness::Lenient,
            };
            freshness.expires_ms(kind, stale_s(policies.record(), strictness)).unwrap_or(0)
        };
        let (has_record, has_etcd_realm) = (policies.has_record(), policies.has_etcd_realm());
        // Until access control is enforced, no revocation concerns a client without a login.
        let anonymous = if policies.record().is_enforced { Strictness::Weak } else { Strictness::Lenient };
        for (deadline, ms) in [
            (&self.proofs.anonymous_weak_until_ms, until_ms(anonymous, has_record)),
            (&self.proofs.etcd_until_ms, until_ms(Strictness::Strict, has_record || has_etcd_realm)),
            (&self.proofs.strict_until_ms, until_ms(Strictness::Strict, has_record)),
            (&self.proofs.realm_weak_until_ms, until_ms(Strictness::Weak, true)),
            (&self.proofs.weak_until_ms, until_ms(Strictness::Weak, has_record)),
            (&self.proofs.lenient_until_ms, until_ms(Strictness::Lenient, has_record)),
        ] {
            deadline.store(ms, Ordering::Release);
        }
    }

    /// Notes in the data directory if it has had no proof. This must precede the creation of the state file, or a first
    /// start that fails would leave a directory that looks like one of an earlier release.
    pub(crate) fn mark_if_unproven(&self) {
        if self.remembered.is_none() {
            warn_unless_stored(&StoredProof::store(None, &self.data_dir));
        }
    }

    /// Gives a directory of an earlier release its file, so that it is never taken for such a directory again.
    pub(super) fn mark_if_upgraded(&self) {
        if self.remembered == Some(StoredProof::default()) {
            warn_unless_stored(&StoredProof::store(self.remembered, &self.data_dir));
        }
    }

    /// Takes the proof in the data directory once the replica has the revisions that it confirmed. The replica may get
    /// them only after the start, when it applies its log.
    pub(super) fn restore_proof(&self, freshness: &mut Freshness) {
        let policies = self.policies();
        let proof = self.remembered.filter(|proof| {
            proof.record_revision <= policies.revision() && proof.etcd_revision <= policies.etcd.revision
        });
        if let Some(proof) = proof.filter(|_| !freshness.has_proof()) {
            let now = self.clock.now();
            // A proof from the future shows that the clock has jumped, so the difference counts as its age.
            *freshness = Freshness::restored(now.wall_ms.abs_diff(proof.wall_ms), now.mono_ms);
        }
    }

    pub(super) async fn prove_forever(&self) {
        loop {
            let (number, began) = (self.proofs.begun.fetch_add(1, Ordering::SeqCst) + 1, Instant::now());
            let problem = self.attempt().await.err();
            let has_timed_out = problem.is_some() && began.elapsed() >= READ_TIME_LIMIT / 2;
            self.proofs.last.send_replace(Attempt { number, problem, has_timed_out });
            let next = began + Duration::from_millis(PROOF_INTERVAL_MS);
            let _ = timeout_at(next, self.proofs.wanted.notified()).await;
        }
    }

    async fn attempt(&self) -> Result<(), Problem> {
        let (began, policies) = (self.clock.now(), self.policies());
        let (setup, is_separate) = (policies.setup(), !policies.record().is_enforced);
        let mut names = vec![RECORD_FACT.to_owned()];
        names.extend((is_separate && setup.has_etcd).then(|| etcd_fact(&setup.etcd_keyspace)));
        names.extend((is_separate && setup.kafka.is_some()).then(|| KAFKA_FACT.to_owned()));
        try_join_all(names.iter().map(|name| self.catch_up(name))).await?;
        self.check_protection().await?;
        self.update_deadlines(|freshness| freshness.proven(began.mono_ms));
        let policies = self.policies();
        self.proofs.proven.send_replace(Some(StoredProof {
            wall_ms: began.wall_ms,
            record_revision: policies.revision(),
            etcd_revision: policies.etcd.revision,
            is_enforced: policies.record().is_enforced,
        }));
        Ok(())
    }

    /// Brings the policies to the newest revision of a fact, also if this node's replica lags.
    async fn catch_up(&self, name: &str) -> Result<(), Problem> {
        let link = self.link.get().ok_or_else(|| self.not_running())?;
        let newest = facts::ask(link, name, FactOp::Revision, READ_TIME_LIMIT).await?;
        if !self.has_applied(name, newest.revision) {
            self.install(name, &facts::ask(link, name, FactOp::Get, READ_TIME_LIMIT).await?);
        }
        Ok(())
    }

    /// Writes proofs to the data directory. Without the record, their time does not matter.
    pub(super) async fn store_proofs(&self) {
        let (mut proofs, mut stored) = (self.proofs.proven.subscribe(), self.remembered);
        let mut has_failed = false;
        loop {
            let proof = *proofs.borrow_and_update();
            // After an interrupted first start, such a proof would look like that of an open cluster.
            let proof = proof.filter(|proof| !self.policies().setup().is_closed(proof.is_enforced));
            let every_ms = self
                .policies()
                .record()
                .partitioned_stale_after_s()
                .saturating_mul(250)
                .min(STORE_EVERY_MS_MAX);
            let is_due = |new: StoredProof| {
                stored.is_none_or(|old| {
                    StoredProof { wall_ms: new.wall_ms, ..old } != new
                        || (new.record_revision > 0 && new.wall_ms.abs_diff(old.wall_ms) >= every_ms)
                })
            };
            if proof.is_some_and(is_due) {
                let data_dir = self.data_dir.clone();
                let result = spawn_blocking(move || StoredProof::store(proof, &data_dir)).await;
                let result = result.unwrap_or_else(|error| Err(error.into()));
                if !has_failed {
                    warn_unless_stored(&result);
                }
                has_failed = result.is_err();
                stored = if has_failed { None } else { proof };
            }
            if proofs.changed().await.is_err() {
                return;
            }
        }
    }
}

fn stale_s(record: &Record, strictness: Strictness) -> u64 {
    match strictness {
        Strictness::Weak if !access::has_bug!(WeakReadsForADay) => record.stale_after_s(),
        _ => record.partitioned_stale_after_s(),
    }
}

fn warn_unless_stored(result: &std::io::Result<()>) {
    if let Err(error) = result {
        tracing::warn!(
            %error,
            "the time of the last proof of the users cannot be stored; after a restart, this node may need a majority \
             before it serves clients"
        );
    }
}
