//! A client's request waits here while its keyspace is paused for a reshard, and is then sent again.
//!
//! Only a request that was refused as not applied waits, so it can be dropped or refused at any moment. Before the pause,
//! a reshard whose passes do not get shorter also slows the writers here.

use std::{
    future::poll_fn,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    task::Poll,
    time::Duration,
};

use access::Api;
use host::{admission::QueueKey, run::NodeView};
use keyspace::{Command, LeaseQuery, Query};
use node::{Op, RedisOp, Reply, Request, catalog::Pace};
use tokio::time::{Instant, timeout_at};
use types::{GroupId, Problem, Reason};

use super::{Pass, sizes};

/// Memory for the requests that wait at one node. Further requests are refused at once.
pub(super) const WAITING_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Memory of a waiting request beside its keys and values.
const OVERHEAD_BYTES: usize = 8 * 1024;
/// A request stops waiting when a third of its time is left, within these bounds. All waiting requests are sent at once
/// after the pause, and one with less time could end with an unknown outcome.
const MARGIN_MIN: Duration = Duration::from_millis(140);
const MARGIN_MAX: Duration = Duration::from_secs(1);
/// Interval between attempts during the pause. Its end also causes an attempt.
const RETRY_WHILE_PAUSED: Duration = Duration::from_secs(5);
/// Interval between attempts after the pause.
const RETRY_WHILE_OPENING: Duration = Duration::from_millis(20);

tokio::task_local! {
    /// Number of the waiting requests of a connection's task.
    static WAITING: Arc<AtomicUsize>;
}

/// Runs a connection that can use [`abandoned`].
pub(crate) fn counting_waits<F: Future>(connection: F) -> impl Future<Output = F::Output> {
    WAITING.scope(Arc::default(), connection)
}

/// Awaits the end of a connection, but only while one of its requests waits for a reshard, or is [`abandonable`]. The
/// connection's task must poll it after those requests.
pub async fn abandoned<T>(closed: impl Future<Output = T>) -> T {
    let mut closed = pin!(closed);
    poll_fn(|context| match WAITING.try_with(|waiting| waiting.load(Ordering::Relaxed)) {
        Ok(1..) => closed.as_mut().poll(context),
        _ => Poll::Pending,
    })
    .await
}

/// A wait during which the end of the connection may drop the request.
pub async fn abandonable<F: Future>(wait: F) -> F::Output {
    let _counted = CountedWait::begin();
    wait.await
}

/// Counts in [`WAITING`] until it is dropped.
struct CountedWait(Arc<AtomicUsize>);

impl CountedWait {
    fn begin() -> Option<CountedWait> {
        let waiting = WAITING.try_with(Arc::clone).ok()?;
        waiting.fetch_add(1, Ordering::Relaxed);
        Some(CountedWait(waiting))
    }
}

impl Drop for CountedWait {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// The copy of a request that may meet a pause.
pub(crate) struct KeptRequest {
    pass: Pass,
    request: Request,
    /// Identifies the shards for which the request was made.
    first_group: Option<GroupId>,
    sent: Instant,
}

impl Pass {
    /// The time for which a reshard holds a write back. All nodes hold writes in the same part of each period, so a
    /// pipeline waits only once.
    pub(crate) fn write_delay(&self, request: &Request) -> Duration {
        let is_write = match &request.op {
            Op::Command(_) | Op::Once(..) | Op::Each(_) => true,
            Op::Redis(op) => op.may_write(),
            _ => false,
        };
        let delay_ms = is_write.then(|| self.gate.link.view().write_delay_ms(&request.keyspace)).flatten();
        delay_ms.map_or(Duration::ZERO, |delay_ms| {
            Duration::from_millis(
                delay_ms.saturating_sub(self.gate.link.view().wall_ms() % Pace::write_period_ms(delay_ms)),
            )
        })
    }

    /// Copies a request if a pause is near, or can begin while the request waits in the node.
    pub(crate) fn keep(&self, request: &Request) -> Option<Box<KeptRequest>> {
        let view = self.gate.link.view();
        let may_meet_pause = match &request.op {
            Op::Catalog(_)
            | Op::Lost(_)
            | Op::Backup(_)
            | Op::Replica(_)
            | Op::Command(Command::Restore { .. }) => false,
            Op::Acquire(_)
            | Op::Query(Query::Lease(LeaseQuery::Lock { .. }))
            | Op::Redis(RedisOp::Wait { .. }) => true,
            Op::Fetch(fetch) if fetch.wait_ms > 0 && request.options.shard.is_none() => true,
            _ => view.may_be_paused(&request.keyspace),
        };
        may_meet_pause.then(|| {
            let first_group = view.first_group(&request.keyspace);
            Box::new(KeptRequest {
                pass: self.clone(),
                request: request.clone(),
                first_group,
                sent: Instant::now(),
            })
        })
    }
}

impl KeptRequest {
    /// The final result of a request with this first result. `bytes` is as in [`host::run::NodeLink::answer`].
    pub(crate) async fn outlast_pause(
        &self,
        mut result: Result<Reply, Problem>,
        key: QueueKey,
        bytes: usize,
        deadline: Instant,
    ) -> Result<Reply, Problem> {
        if !is_pause(&result) {
            return result;
        }
        let gate = &self.pass.gate;
        let cost = u32::try_from(sizes::of_op(&self.request.op) + OVERHEAD_BYTES).unwrap_or(u32::MAX);
        let Ok(_memory) = gate.waiting_bytes.try_acquire_many(cost) else { return result };
        let mut view = gate.link.view().clone();
        let margin = (deadline.saturating_duration_since(self.sent) / 3).clamp(MARGIN_MIN, MARGIN_MAX);
        while is_pause(&result) && self.wait(&mut view, deadline - margin).await {
            self.pass.check_shards_of(&self.request)?;
            match self.repetition(&view) {
                Some(request) => result = gate.link.answer(request, key, bytes, deadline).await,
                None if self.is_paused(&view) => {}
                None => break,
            }
        }
        result
    }

    fn is_paused(&self, view: &NodeView) -> bool {
        view.is_pausing(&self.request.keyspace)
            && view.first_group(&self.request.keyspace) == self.first_group
    }

    /// Waits for the next attempt. Returns false if the time is up, or the node has stopped.
    async fn wait(&self, view: &mut NodeView, until: Instant) -> bool {
        let (_counted, was_paused) = (CountedWait::begin(), self.is_paused(view));
        let next = Instant::now() + if was_paused { RETRY_WHILE_PAUSED } else { RETRY_WHILE_OPENING };
        while self.is_paused(view) == was_paused {
            match timeout_at(next.min(until), view.contracts_changed()).await {
                Ok(true) => {}
                Ok(false) => return false,
                Err(_) => break,
            }
        }
        Instant::now() < until
    }

    /// The request for the next attempt; `None` if only the client can repeat it.
    fn repetition(&self, view: &NodeView) -> Option<Box<Request>> {
        let mut request = Box::new(self.request.clone());
        let Request { keyspace, op, options } = &mut *request;
        // During the pause, the shards could change before the request arrives.
        let has_same_shards = !view.is_pausing(keyspace) && view.first_group(keyspace) == self.first_group;
        let suits_any_shards = match op {
            // Kafka's clients retry, and keep the order of their requests.
            Op::Command(Command::Stream(command)) if command.term.is_some() => return None,
            Op::Command(Command::Rewind(_) | Command::Compact { .. } | Command::CompactBefore { .. })
            | Op::Query(
                Query::Rewind(_)
                | Query::At { .. }
                | Query::Lease(
                    LeaseQuery::List { .. } | LeaseQuery::Find { .. } | LeaseQuery::ShowGuest { .. },
                ),
            ) => false,
            // The first shard always has the list of streams.
            Op::Query(Query::Stream(stream::Query::Version | stream::Query::Overview)) => {
                options.shard.unwrap_or(0) == 0
            }
            Op::Query(Query::Range { range, .. } | Query::Count { range, .. })
                if options.shard.is_some()
                    && self.pass.caller.api() == Some(Api::Http)
                    && !self.is_paused(view) =>
            {
                options.shard = Some(range.tagged_shard(view.contract(keyspace)?.sharding())?);
                true
            }
            Op::Fetch(fetch) => {
                fetch.wait_ms = fetch.wait_ms.saturating_sub(self.sent.elapsed().as_millis() as u64);
                options.shard.is_none()
            }
            _ => options.shard.is_none(),
        };
        (has_same_shards || suits_any_shards).then_some(request)
    }
}

fn is_pause(result: &Result<Reply, Problem>) -> bool {
    result.as_ref().is_err_and(|problem| problem.reason == Reason::Reshard && problem.retry_safe())
}
