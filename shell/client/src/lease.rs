//! Leases and locks: a background task keeps each alive until it is released or dropped. They need the runtime that
//! they were created on.

use std::{
    fmt,
    future::IntoFuture,
    pin::Pin,
    sync::{Arc, Mutex},
    time::Duration,
};

use tokio::task::AbortHandle;

use crate::{
    Code, Error, Keyspace,
    api::{
        leases::{LeaseGrant, LeaseId},
        locks::LockAcquire,
    },
    client::lock,
    outgoing::Class,
    policy::call::WAIT_MIN,
};

/// Percentage of a lease's time that its holder does not rely on, since clocks differ in speed.
const MARGIN_PERCENT: u32 = 2;
/// Longest wait for a lock at one node. If that node fails, the call continues at another, and keeps its place in
/// the queue.
const WAIT_MAX: Duration = Duration::from_secs(5);

/// A lease. Keys that are put with it exist as long as it does. It is kept alive until it is revoked or dropped. If
/// the process dies, it expires.
#[derive(Debug)]
pub struct Lease {
    keyspace: Keyspace,
    id: LeaseId,
    id_text: String,
    ttl: Duration,
    /// Guaranteed end of the lease on the client's time scale; zero once it is known to have ended.
    lives_until: Arc<Mutex<Duration>>,
    keeper: AbortHandle,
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
        let id = keyspace.grant_lease(&grant).await?.id;
        let lives_until = Arc::new(Mutex::new(sent_at + surely(ttl)));
        let keeper = tokio::spawn(keep(keyspace.clone(), id, ttl, Arc::clone(&lives_until))).abort_handle();
        Ok(Lease { keyspace: keyspace.clone(), id, id_text: id.to_string(), ttl, lives_until, keeper })
    }

    /// The lease's id, for [`lease`](crate::WriteCall::lease) of a put.
    pub fn id(&self) -> &str {
        &self.id_text
    }

    /// Time for which the lease certainly still exists; zero if it may have ended.
    pub fn left(&self) -> Duration {
        lock(&self.lives_until).saturating_sub(self.keyspace.client.now())
    }

    /// Ends the lease, and removes its keys.
    ///
    /// # Errors
    /// [`Code::LeaseNotFound`] if it had already ended. After any other error it expires by itself.
    pub async fn revoke(self) -> Result<(), Error> {
        self.keeper.abort();
        let revoked = self.keyspace.revoke_lease(self.id);
        revoked.deadline(self.ttl.min(self.keyspace.client.settings().deadline)).await.map(drop)
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.keeper.abort();
    }
}

fn surely(time: Duration) -> Duration {
    time * (100 - MARGIN_PERCENT) / 100
}

/// Renews a lease three times in its time to live. It continues even after that time seems to have passed, since
/// the lease still exists if a node accepts the renewal.
async fn keep(keyspace: Keyspace, id: LeaseId, ttl: Duration, lives_until: Arc<Mutex<Duration>>) {
    let mut pause = ttl / 3;
    loop {
        tokio::time::sleep(pause).await;
        let sent_at = keyspace.client.now();
        let patience = lock(&lives_until).saturating_sub(sent_at).max(ttl / 3);
        let mut renewal = keyspace.renew_lease(id);
        let outgoing = &mut renewal.outgoing;
        (outgoing.class, outgoing.repeatable, outgoing.patience) = (Class::Keep, true, Some(patience / 2));
        match renewal.deadline(patience).await {
            Ok(renewed) => {
                let remaining = Duration::from_millis(renewed.remaining_ms);
                let mut until = lock(&lives_until);
                *until = (*until).max(sent_at + surely(remaining));
                pause = ttl / 3;
            }
            Err(error) if error.code() == Code::LeaseNotFound => {
                *lock(&lives_until) = Duration::ZERO;
                tracing::warn!(target: "quorate", lease = %id, "a lease ended");
                return;
            }
            Err(error) => {
                tracing::warn!(target: "quorate", lease = %id, %error, "a lease was not renewed");
                if error.is_denial() && *lock(&lives_until) <= keyspace.client.now() {
                    return;
                }
                // A denied renewal is not repeated before the next one is due.
                pause = if error.is_denial() { ttl / 3 } else { ttl / 20 };
            }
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
}

impl LockRequest {
    pub(crate) fn new(keyspace: Keyspace, name: &str) -> LockRequest {
        let (ttl, wait) = (Duration::from_secs(10), Duration::from_secs(60));
        LockRequest { keyspace, name: name.to_owned(), ttl, wait }
    }

    /// Sets how long the lock stays held after its holder has disappeared. The default is 10 s.
    pub fn ttl(self, ttl: Duration) -> LockRequest {
        LockRequest { ttl, ..self }
    }

    /// Sets how long to wait for the lock. The default is 60 s.
    pub fn wait(self, wait: Duration) -> LockRequest {
        LockRequest { wait, ..self }
    }

    async fn acquire(self) -> Result<Lock, Error> {
        let client = &self.keyspace.client;
        let until = client.now() + self.wait;
        let lease = Lease::grant(&self.keyspace, self.ttl, Some(&self.name)).await?;
        let request = LockAcquire { lease: Some(lease.id), keep_place: true, ..LockAcquire::default() };
        loop {
            let mut acquired = self.keyspace.acquire_lock(&self.name, &request).repeatable();
            acquired.outgoing.patience = Some(WAIT_MAX);
            let left = until.saturating_sub(client.now()).min(WAIT_MAX);
            match acquired.deadline(left).await {
                Ok(grant) => {
                    return Ok(Lock {
                        keyspace: self.keyspace.fenced(&grant.fence)?,
                        token: grant.token,
                        lease,
                    });
                }
                // Each attempt has its own deadline, but keeps the place in the queue.
                Err(error) if error.code() == Code::DeadlineExceeded && client.now() + WAIT_MIN < until => {}
                Err(error) => {
                    if error.code() == Code::DeadlineExceeded {
                        // The call does not time out before its deadline.
                        tokio::time::sleep(until.saturating_sub(client.now())).await;
                    }
                    // A call that fails must not keep its place. If revoking the lease fails too, it expires.
                    drop(lease.revoke().await);
                    return Err(error);
                }
            }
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
pub struct Lock {
    keyspace: Keyspace,
    token: u64,
    lease: Lease,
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

    /// Releases the lock.
    ///
    /// # Errors
    /// [`Code::LeaseNotFound`] if it was lost before.
    pub async fn release(self) -> Result<(), Error> {
        self.lease.revoke().await
    }
}

impl fmt::Debug for Lock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Lock").field("token", &self.token).finish_non_exhaustive()
    }
}
