//! Places in the queue of a lock, and waiting for their turn. The services `Lock` and `Election` share them.
//!
//! A waiting call costs a task here and a blocked read at the leader. The leader has a limit of them
//! ([`types::limits::LOCK_WAITS_MAX`] in each group) and rejects more. Further calls keep their places, and repeat
//! their reads. A call waits as long as its client does.
//!
//! When the client disconnects or its time is up, the place is released. If the release fails, since no leader can
//! be reached or this node stops, the place ends with its lease, like a client's own. A lease that was granted for
//! the call is not kept alive while it waits; this matches etcd.

use std::time::Duration;

use access::{Need, Span};
use etcd::{error, lease as leases, lock};
use gateway::{LockState, Scope, connections::Stopped};
use keyspace::{Command, LeaseCommand, LeaseOutcome, LeaseQuery, Outcome};
use node::Op;
use tokio::{
    sync::oneshot,
    time::{Instant, sleep},
};
use tonic::{Code, Status};
use types::{ErrorCode, LeaseId, Receipt};

use super::{
    api::{EtcdApi, is_denial, mismatch, refused},
    call::Call,
    lease,
};

/// Time for which one blocked read waits at the leader before it is repeated.
const WAIT: Duration = Duration::from_secs(20);
/// Pause before a retry while there is no leader.
const PAUSE: Duration = Duration::from_millis(100);
/// Pause before a retry while the leader accepts no further blocked read.
const OVERLOAD_PAUSE: Duration = Duration::from_millis(500);

/// A place that has acquired its lock.
#[derive(Debug)]
pub(super) struct AcquiredLock {
    pub lease: LeaseId,
    /// The fencing token: the revision at which the key was created.
    pub token: u64,
    pub receipt: Receipt,
}

/// Parameters of a lock request.
#[derive(Debug)]
pub(super) struct LockClaim {
    pub name: Vec<u8>,
    /// The lease of the lock's key; `None` grants a new one.
    pub lease: Option<LeaseId>,
    /// The value of a candidate's key.
    pub value: Option<Vec<u8>>,
}

/// The keys of a lock or an election.
pub(super) fn keys_of(name: &[u8]) -> Span<'static> {
    Span::Prefix([name, b"/"].concat().into())
}

/// The error as etcd's recipes report it. etcd's services are clients of their own store, so they lose the code of
/// its errors. Errors that allow a retry keep their code, so that clients retry, and so do denials.
pub(super) fn of_recipe(mut refused: Status) -> Status {
    match refused.code() {
        Code::Cancelled | Code::DeadlineExceeded | Code::Unavailable | Code::ResourceExhausted => refused,
        _ if is_denial(&refused) => refused,
        _ => {
            let mut status = Status::new(Code::Unknown, refused.message());
            std::mem::swap(status.metadata_mut(), refused.metadata_mut());
            status
        }
    }
}

/// Waits until the lock is acquired. Dropping the future releases the place.
pub(super) async fn hold(
    api: &EtcdApi,
    call: Call,
    stopped: Stopped,
    wanted: LockClaim,
) -> Result<AcquiredLock, Status> {
    let (answer, answered) = oneshot::channel();
    let acquisition =
        Acquisition { api: api.clone(), call, stopped, wanted, granted: false, lease: None, token: None };
    // A separate task, which has to clean up even if the caller no longer waits.
    gateway::tasks::spawn(acquisition.run(answer));
    answered.await.unwrap_or_else(|_| Err(refused(error::STOPPED)))
}

/// Waits without limit for a response about a lock. `None`: the request must be repeated.
pub(super) async fn wait(
    api: &EtcdApi,
    call: &Call,
    query: LeaseQuery,
) -> Result<Option<(LockState, Receipt)>, Status> {
    let scope = Scope::new(api.keyspace(), WAIT).with(call.options.clone());
    match api.handle(call)?.lock_state(scope, query).await {
        Ok(found) => Ok(Some(found)),
        Err(problem) => match problem.code {
            ErrorCode::DeadlineExceeded => Ok(None),
            ErrorCode::NoQuorum | ErrorCode::NotLeader | ErrorCode::Unavailable => {
                sleep(PAUSE).await;
                Ok(None)
            }
            ErrorCode::Overloaded => {
                sleep(OVERLOAD_PAUSE).await;
                Ok(None)
            }
            _ => Err(call.status(&problem)),
        },
    }
}

struct Acquisition {
    api: EtcdApi,
    call: Call,
    stopped: Stopped,
    wanted: LockClaim,
    /// Whether the lease was granted for this call.
    granted: bool,
    lease: Option<LeaseId>,
    token: Option<u64>,
}

impl Acquisition {
    async fn run(mut self, mut answer: oneshot::Sender<Result<AcquiredLock, Status>>) {
        let begun = Instant::now();
        let taken = self.take_place().await;
        let result = match taken {
            Ok(None) => {
                let patience = self.call.asked_time_limit;
                let up = async {
                    match patience {
                        Some(patience) => tokio::time::sleep_until(begun + patience).await,
                        None => std::future::pending().await,
                    }
                };
                let mut stopped = self.stopped.clone();
                tokio::select! {
                    result = self.turn() => result,
                    () = stopped.wait() => Err(refused(error::STOPPED)),
                    () = up => Err(Status::deadline_exceeded("context deadline exceeded")),
                    () = answer.closed() => Err(Status::cancelled("context canceled")),
                }
            }
            Ok(Some(held)) => Ok(held),
            Err(problem) => Err(problem),
        };
        let failed = result.is_err();
        if answer.send(result).is_err() || failed {
            self.give_up().await;
        }
    }

    /// Takes a place in the queue. Returns it if it acquires the lock immediately.
    async fn take_place(&mut self) -> Result<Option<AcquiredLock>, Status> {
        let lease = match self.wanted.lease {
            Some(lease) => lease,
            None => {
                let (id, _, receipt) =
                    lease::grant(&self.api, &self.call, leases::of_session(&self.wanted.name)).await?;
                (self.granted, self.call.options.session) = (true, receipt.session);
                id
            }
        };
        self.lease = Some(lease);
        let LockClaim { name, value, .. } = &self.wanted;
        let enter =
            LeaseCommand::Enter { name: name.clone(), lease, value: value.clone(), leaves_gap: false };
        match lease::change(&self.api, &self.call, enter).await? {
            (Outcome::Lease(LeaseOutcome::Entered { token, held, .. }), receipt) => {
                (self.token, self.call.options.session) = (Some(token), receipt.session.clone());
                Ok(held.then_some(AcquiredLock { lease, token, receipt }))
            }
            (other, _) => Err(lease::refusal(&other)),
        }
    }

    /// Waits for the turn of a place in the queue.
    async fn turn(&self) -> Result<AcquiredLock, Status> {
        let Some((lease, token)) = self.lease.zip(self.token) else { return Err(mismatch()) };
        loop {
            let query = lock::turn(&self.wanted.name, token);
            let Some((state, receipt)) = wait(&self.api, &self.call, query).await? else { continue };
            return match state.holder {
                Some(holder) if holder.token == token => Ok(AcquiredLock { lease, token, receipt }),
                _ => Err(refused(lock::SESSION_EXPIRED)),
            };
        }
    }

    /// Releases the place, and a lease that was granted for it.
    async fn give_up(self) {
        let Some(lease) = self.lease else { return };
        let command = match self.granted {
            true => Command::Lease(LeaseCommand::Revoke { id: lease }),
            // A place that has already acquired the lock is kept, as in etcd after a lost response. Its client may have
            // retried under the same lease, and been notified that it holds the lock.
            false => {
                let name = self.wanted.name.clone();
                Command::Lease(LeaseCommand::StopWaiting { name, lease, token: self.token })
            }
        };
        let (keyspace, time_limit) = (self.api.keyspace(), self.call.time_limit);
        let call = self.call.under(Need::Leases(keyspace.to_owned().into()));
        let Err(status) = self.api.ask(&call, Op::Command(command), 0).await else { return };
        // A caller who has lost the credential or the permission must not stay in the queue.
        if is_denial(&status)
            && let (Ok(node), Some(token)) = (self.api.node(&call.caller), self.token)
            && node.stop_waiting(keyspace, self.wanted.name.clone(), lease, token, time_limit).await.is_ok()
        {
            return;
        }
        tracing::debug!(%status, %lease, "a place in a lock's queue stays until its lease ends");
    }
}
