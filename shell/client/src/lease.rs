//! Leases and locks: a background task keeps each alive until it is released or dropped. They need the runtime that
//! they were created on.

use std::{fmt, future::IntoFuture, pin::Pin, time::Duration};

use tokio::{runtime::Handle, sync::watch, task::AbortHandle};

use crate::{
    Applied, Code, Error, Keyspace, Read, WriteCall,
    api::{
        leases::{LeaseGrant, LeaseGranted, LeaseId, LeaseRevoked},
        locks::{LockAcquire, LockGrant},
    },
    calls::CallFuture,
    outgoing::Class,
    policy::call::WAIT_MIN,
    watch::AbortOnDrop,
};

/// Percentage of a lease's time that its holder does not rely on, since clocks differ in speed.
const MARGIN_PERCENT: u32 = 2;
/// Longest wait for a lock at one node. If that node fails, the call continues at another, and keeps its place in
/// the queue.
pub(crate) const WAIT_MAX: Duration = Duration::from_secs(5);
/// Limit on the estimated time for taking a free lock. The request spends that time waiting if the lock is held.
const FIRST_TRY_MAX: Duration = Duration::from_secs(1);
/// Longest time between a holder's checks that the lock is still its own.
const CHECK_EVERY_MAX: Duration = Duration::from_secs(1);

/// A lease. Keys that are put with it exist as long as it does. It is kept alive until it is revoked or dropped. If
/// the process dies, it expires.
#[derive(Debug)]
pub struct Lease {
    keyspace: Keyspace,
    id: LeaseId,
    id_text: String,
    ttl: Duration,
    /// Guaranteed end of the lease on the client's time scale; `None` for good once it or its lock has ended.
    lives_until: watch::Sender<Option<Duration>>,
    keeper: AbortHandle,
    runtime: Handle,
    /// Whether a drop revokes the lease in the background, instead of letting it expire.
    ends_with_drop: bool,
}

impl Lease {
    pub(crate) async fn grant(
        keyspace: &Keyspace,
        ttl: Duration,
        beside: Option<&str>,
    ) -> Result<Lease, Error> {
        let grant = LeaseGrant {
            ttl_ms: ttl.as_millis() as u64,
            id: None,
            beside: beside.unwrap_or_default().to_owned(),
        };
        let sent_at = keyspace.client.now();
        let call = Some(keyspace.grant_lease(&grant).into_future());
        let id = PendingGrant { call, keyspace, runtime: Handle::current() }.finish().await?.id;
        let lives_until = watch::Sender::new(Some(sent_at + surely(ttl)));
        let keeper = tokio::spawn(keep(keyspace.clone(), id, ttl, lives_until.clone())).abort_handle();
        let (keyspace, id_text, runtime) = (keyspace.clone(), id.to_string(), Handle::current());
        Ok(Lease { keyspace, id, id_text, ttl, lives_until, keeper, runtime, ends_with_drop: false })
    }

    /// Revokes the lease in the background when it is dropped, for example with a cancelled task. By default, it expires.
    #[must_use]
    pub fn revoke_on_drop(mut self) -> Lease {
        self.ends_with_drop = true;
        self
    }

    /// The lease's id, for [`lease`](crate::WriteCall::lease) of a put.
    pub fn id(&self) -> &str {
        &self.id_text
    }

    /// Time for which the lease certainly still exists; zero if it may have ended.
    pub fn left(&self) -> Duration {
        self.lives_until.borrow().unwrap_or_default().saturating_sub(self.keyspace.client.now())
    }

    /// Ends the lease, and removes its keys.
    ///
    /// # Errors
    /// [`Code::LeaseNotFound`] if it had already ended. After any other error it expires by itself.
    pub async fn revoke(self) -> Result<(), Error> {
        self.end().await.map(drop)
    }

    /// Revokes the lease, and returns the number of its keys.
    async fn end(mut self) -> Result<u64, Error> {
        self.keeper.abort();
        // The caller may be cancelled before the request is sent.
        self.ends_with_drop = true;
        let revoked = self.revocation().await;
        self.ends_with_drop = false;
        revoked.map(|revoked| revoked.keys)
    }

    fn revocation(&self) -> WriteCall<LeaseRevoked> {
        self.keyspace.revoke_lease(self.id).deadline(self.ttl.min(self.keyspace.client.settings().deadline))
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.keeper.abort();
        if self.ends_with_drop {
            // If the revocation fails, the lease expires.
            self.runtime.spawn(self.revocation().into_future());
        }
    }
}

/// A grant in flight. Only its response has the lease's ID, so a cancelled grant continues in the background, and then
/// revokes its lease.
struct PendingGrant<'a> {
    /// `None` once the caller has the response.
    call: Option<CallFuture<LeaseGranted>>,
    keyspace: &'a Keyspace,
    runtime: Handle,
}

impl PendingGrant<'_> {
    async fn finish(mut self) -> Result<LeaseGranted, Error> {
        let granted = self.call.as_mut().expect("a grant finishes once").await;
        self.call = None;
        granted
    }
}

impl Drop for PendingGrant<'_> {
    fn drop(&mut self) {
        if let Some(call) = self.call.take() {
            let keyspace = self.keyspace.clone();
            // If either request fails, the lease expires.
            self.runtime.spawn(async move { keyspace.revoke_lease(call.await?.id).await });
        }
    }
}

fn surely(time: Duration) -> Duration {
    time * (100 - MARGIN_PERCENT) / 100
}

/// Renews a lease three times in its time to live. It continues even after that time seems to have passed, since
/// the lease still exists if a node accepts the renewal.
async fn keep(keyspace: Keyspace, id: LeaseId, ttl: Duration, lives_until: watch::Sender<Option<Duration>>) {
    let mut pause = ttl / 3;
    loop {
        tokio::time::sleep(pause).await;
        let sent_at = keyspace.client.now();
        let Some(until) = *lives_until.borrow() else { return };
        let patience = until.saturating_sub(sent_at).max(ttl / 3);
        let mut renewal = keyspace.renew_lease(id);
        let outgoing = &mut renewal.outgoing;
        (outgoing.class, outgoing.repeatable, outgoing.patience) = (Class::Keep, true, Some(patience / 2));
        match renewal.deadline(patience).await {
            Ok(renewed) => {
                let remaining = Duration::from_millis(renewed.remaining_ms);
                lives_until.send_modify(|end| *end = end.map(|end| end.max(sent_at + surely(remaining))));
                pause = ttl / 3;
            }
            Err(error) if error.code() == Code::LeaseNotFound => {
                lives_until.send_replace(None);
                tracing::warn!(target: "quorate", lease = %id, "a lease ended");
                return;
            }
            Err(error) => {
                tracing::warn!(target: "quorate", lease = %id, %error, "a lease was not renewed");
                if error.is_denial() && until <= keyspace.client.now() {
                    return;
                }
                // A denied renewal is not repeated before the next one is due.
                pause = if error.is_denial() { ttl / 3 } else { ttl / 20 };
            }
        }
    }
}

/// Reads a lock until it has another holder or none. A deletion of the holder's key leaves the lease alive, so the
/// renewals do not notice it.
async fn check_holder(request: LockRequest, token: u64, lives_until: watch::Sender<Option<Duration>>) {
    while lives_until.borrow().is_some() {
        tokio::time::sleep(CHECK_EVERY_MAX.min(request.ttl / 3)).await;
        match request.keyspace.leader(&request.name, None).read(Read::Strong).await {
            Ok(state) if state.holder.as_ref().is_none_or(|holder| holder.token != token) => {
                lives_until.send_replace(None);
            }
            // Taking a lock needs only the permission to write.
            Err(error) if error.is_denial() => return,
            Ok(_) | Err(_) => {}
        }
    }
}

/// A request for a lock, which is acquired when this is awaited.
#[must_use = "nothing is sent before it is awaited"]
#[derive(Clone, Debug)]
pub struct LockRequest {
    keyspace: Keyspace,
    name: String,
    ttl: Duration,
    wait: Duration,
    /// The value of an election's candidate.
    pub(crate) value_base64: Option<String>,
}

impl LockRequest {
    pub(crate) fn new(keyspace: Keyspace, name: &str) -> LockRequest {
        let (ttl, wait) = (Duration::from_secs(10), Duration::from_secs(60));
        LockRequest { keyspace, name: name.to_owned(), ttl, wait, value_base64: None }
    }

    /// Sets how long the lock stays held after its holder has disappeared. The default is 10 s.
    pub fn ttl(self, ttl: Duration) -> LockRequest {
        LockRequest { ttl, ..self }
    }

    /// Sets how long to wait for other holders. The default is 60 s. A free lock is acquired even with zero.
    pub fn wait(self, wait: Duration) -> LockRequest {
        LockRequest { wait, ..self }
    }

    /// Has no effect: every lock is released in the background when it is dropped.
    pub fn release_on_drop(self) -> LockRequest {
        self
    }

    async fn acquire(self) -> Result<Lock, Error> {
        if self.keyspace.is_fenced() {
            return Err(Error::invalid(
                "a fenced handle takes no lock, since the writes under that lock could not carry both fences",
                "take the lock through a handle without a fence",
            ));
        }
        let began = self.keyspace.client.now();
        let lease = Lease::grant(&self.keyspace, self.ttl, Some(&self.name)).await?.revoke_on_drop();
        match self.wait_for_turn(lease.id, began).await {
            Ok(LockGrant { token, fence, .. }) => {
                let keyspace = self.keyspace.fenced(&fence)?;
                let checks = tokio::spawn(check_holder(self, token, lease.lives_until.clone()));
                Ok(Lock { keyspace, token, lease, _checks: AbortOnDrop(checks.abort_handle()) })
            }
            Err(error) => {
                // A call that fails must not keep its place. If revoking the lease fails too, it expires.
                drop(lease.revoke().await);
                Err(error)
            }
        }
    }

    /// A request has one time limit for the network, the write and the wait, so a timeout does not show that the lock
    /// is held. After the wait, the call thus continues until it has seen another holder, within the client's deadline.
    async fn wait_for_turn(&self, lease: LeaseId, began: Duration) -> Result<LockGrant, Error> {
        let client = &self.keyspace.client;
        let until = began.saturating_add(self.wait);
        let deadline = until.saturating_add(client.settings().deadline);
        // Taking a free lock is one write, like the grant.
        let mut least = FIRST_TRY_MAX.min(WAIT_MIN + (client.now() - began) * 2);
        let value_base64 = self.value_base64.clone();
        let request =
            LockAcquire { lease: Some(lease), keep_place: true, value_base64, ..LockAcquire::default() };
        loop {
            let mut acquired = self.keyspace.acquire_lock(&self.name, &request).repeatable();
            acquired.outgoing.patience = Some(WAIT_MAX);
            // Each request has its own deadline, but keeps the place in the queue.
            let error =
                match acquired.deadline(until.saturating_sub(client.now()).max(least).min(WAIT_MAX)).await {
                    Err(error) if error.code() == Code::DeadlineExceeded => error,
                    result => return result,
                };
            if client.now() + WAIT_MIN < until {
                continue;
            }
            let left = deadline.saturating_sub(client.now());
            let state = self.keyspace.leader(&self.name, None).read(Read::Strong).deadline(left).await;
            if !state.is_ok_and(|state| state.holder.is_none_or(|holder| holder.lease == lease)) {
                // The call does not time out before the end of its wait.
                tokio::time::sleep(until.saturating_sub(client.now())).await;
                return Err(error);
            }
            least = WAIT_MAX.min(least * 2);
        }
    }
}

impl IntoFuture for LockRequest {
    type Output = Result<Lock, Error>;
    type IntoFuture = Pin<Box<dyn Future<Output = Result<Lock, Error>> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.acquire())
    }
}

/// A held lock. Write through its [`keyspace`](Lock::keyspace): no such write is applied once another client has
/// the lock.
///
/// A check before the write would not be enough, since this process may be paused between the check and the write.
/// So every write carries the fencing token, and the cluster compares it.
///
/// A lock that is dropped, for example with a cancelled task, is released in the background.
pub struct Lock {
    keyspace: Keyspace,
    token: u64,
    lease: Lease,
    _checks: AbortOnDrop,
}

impl Lock {
    /// The keyspace for writes under the lock.
    pub fn keyspace(&self) -> &Keyspace {
        &self.keyspace
    }

    /// The fencing token, which is greater than that of every earlier holder.
    pub fn token(&self) -> u64 {
        self.token
    }

    /// Time for which the lock is certainly still held; zero if it may be lost.
    pub fn left(&self) -> Duration {
        self.lease.left()
    }

    /// Waits until the lock is lost or may be lost, for any reason. Use it in a `select!` beside the work.
    pub async fn lost(&self) {
        let mut renewals = self.lease.lives_until.subscribe();
        while !self.left().is_zero() {
            let _ = tokio::time::timeout(self.left(), renewals.changed()).await;
        }
    }

    pub(crate) fn lease_id(&self) -> LeaseId {
        self.lease.id
    }

    /// Releases the lock.
    ///
    /// # Errors
    /// [`Code::LeaseNotFound`] if it was lost before.
    pub async fn release(self) -> Result<(), Error> {
        let was_lost = self.lease.lives_until.borrow().is_none();
        let keys = self.lease.end().await;
        // The holder's key is the only key of the lease.
        if was_lost || keys? == 0 {
            let detail = "the lock was lost before its release: its lease ended, or its key was deleted";
            let next_step = "acquire the lock again, and check the work that was not fenced";
            return Err(Error::new(Code::LeaseNotFound, Applied::NotApplied, detail, next_step));
        }
        Ok(())
    }
}

impl fmt::Debug for Lock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Lock").field("token", &self.token).finish_non_exhaustive()
    }
}
