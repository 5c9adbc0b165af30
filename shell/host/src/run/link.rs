//! Asynchronous calls to the node's thread.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use node::senders::{PassOrder, SenderLoan};
use node::{
    Input, NodeStatus, Op, ReadProof, Reply, Request,
    backup::{ShardView, ViewOutcome},
    key_sizes::SizeScan,
    shared_keep_alives,
};
use storage::ShrinkResult;
use tokio::{
    runtime::Handle,
    sync::oneshot,
    task::yield_now,
    time::{Instant, timeout, timeout_at},
};
use types::{ErrorCode, NodeId, Phase, Problem, SessionToken};

use super::{
    clock::Clock,
    inbox::{ClientRequest, Inbox, NodeMessage, Refused, Scrub, TimedResult},
    observer::RequestTimes,
    shared::Shared,
    sharing::{Carrier, Carriers, Role, Share},
    verifying,
    view::NodeView,
};
use crate::{
    admission::{self, ForwardingBudget, QueueKey},
    metrics::Metrics,
    timeline::Timeline,
};

/// Time that the node's thread has beyond a request's deadline, which it enforces itself.
const GRACE: Duration = Duration::from_secs(1);
/// Time limit for requests about the node itself.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

/// Time limit for shortening the state file. It includes the removal of compacted history.
const SHRINK_TIMEOUT: Duration = Duration::from_hours(6);

/// Time after which a sharer no longer relies on its carrier alone.
const SHARE_LATE: Duration = Duration::from_millis(25);
/// Attempts of a read with a proof to find the node between two rounds.
const PROVEN_TRIES_MAX: usize = 4;

fn is_get(request: &Request) -> bool {
    request.op.key_of_get().is_some()
}

/// The way to a running node. It admits every request. Clones share it.
#[derive(Clone, Debug)]
pub struct NodeLink {
    inbox: Arc<Inbox>,
    shared: Arc<Shared>,
    carriers: Arc<Carriers>,
    clock: Clock,
    watches: Arc<AtomicU64>,
    view: NodeView,
    flight: Arc<ForwardingBudget>,
    metrics: Arc<Metrics>,
}

impl NodeLink {
    pub(super) fn new(inbox: Arc<Inbox>, clock: Clock, view: NodeView, metrics: Arc<Metrics>) -> NodeLink {
        NodeLink {
            inbox,
            shared: Arc::new(Shared::new(Handle::current().metrics().num_workers())),
            carriers: Arc::new(Carriers::new()),
            clock,
            watches: Arc::default(),
            view,
            flight: Arc::new(ForwardingBudget::new()),
            metrics,
        }
    }

    /// The state that the node publishes.
    pub fn view(&self) -> &NodeView {
        &self.view
    }

    /// The node's timeline.
    pub fn timeline(&self) -> &Timeline {
        &self.view.timeline
    }

    /// The node's monotonic time.
    pub fn now_ms(&self) -> u64 {
        self.clock.mono_ms()
    }

    /// The lock through which the node's thread lets requests read the node.
    pub(super) fn shared(&self) -> &Arc<Shared> {
        &self.shared
    }

    /// Sends the node an input that has no response.
    pub(crate) fn tell(&self, input: Input) {
        self.inbox.push_input(input);
    }

    /// Transfers everything that this node leads to other nodes. Returns once it may stop, or after `time_limit`.
    pub(crate) async fn prepare_stop(&self, time_limit: Duration) {
        let (done, answer) = oneshot::channel();
        if self.push(NodeMessage::PrepareStop(done)).is_ok() {
            let _ = timeout(time_limit, answer).await;
        }
    }

    /// Sends a request, and waits for its single response, which comes by the deadline. The request first waits until
    /// `bytes` of it or its response fit into the limit for forwarded requests.
    pub async fn answer(
        &self,
        request: Box<Request>,
        key: QueueKey,
        bytes: usize,
        deadline: Instant,
    ) -> Result<Reply, Problem> {
        self.answer_timed(request, key, bytes, deadline, &mut RequestTimes::default()).await
    }

    /// Like [`NodeLink::answer`], and records the request's phases.
    pub async fn answer_timed(
        &self,
        request: Box<Request>,
        key: QueueKey,
        mut bytes: usize,
        deadline: Instant,
        times: &mut RequestTimes,
    ) -> Result<Reply, Problem> {
        // A program's reply can be far larger than a row, so its read needs the room on every path.
        let _program_room = match (&request.op, bytes) {
            (Op::Redis(_), 1..) => Some(
                self.flight
                    .enter(std::mem::take(&mut bytes), deadline.saturating_duration_since(Instant::now()))
                    .await?,
            ),
            _ => None,
        };
        let carrier = match self.share(&request) {
            Some(Role::Carrier(carrier)) => Some(carrier),
            Some(Role::Sharer(share)) => return self.await_share(request, share, key, deadline, times).await,
            None if is_get(&request) => match self.shared.read(&request, None) {
                Ok(Some(reply)) => {
                    times.rest = Phase::Apply;
                    return Ok(reply);
                }
                _ => None,
            },
            None => None,
        };
        let _room = match bytes {
            0 => None,
            _ => Some(self.flight.enter(bytes, deadline.saturating_duration_since(Instant::now())).await?),
        };
        self.enqueue(request, carrier, key, deadline)?.wait(times).await
    }

    /// Makes a request the carrier or a sharer of a confirmation of the leader; `None` if it cannot share one.
    fn share(&self, request: &Request) -> Option<Role> {
        let is_keep_alive = shared_keep_alives::lease_of(request).is_some();
        if !(is_keep_alive || is_get(request) && self.shared.allows_reads()) {
            return None;
        }
        self.carriers.join(&self.view.contract(&request.keyspace)?, request)
    }

    /// Answers a request with its share of the carrier's result. If the share is late, the request also takes the usual
    /// path, and the first response counts. So a request keeps its own place in the fair queue, and its own errors.
    async fn await_share(
        &self,
        request: Box<Request>,
        mut share: oneshot::Receiver<Share>,
        key: QueueKey,
        deadline: Instant,
        times: &mut RequestTimes,
    ) -> Result<Reply, Problem> {
        let now = Instant::now();
        let late = now + SHARE_LATE.min(deadline.saturating_duration_since(now) / 4);
        let share = match timeout_at(late, &mut share).await {
            Ok(share) => share.ok(),
            // Boxed, so that the future of the other requests stays small.
            Err(_) => return Box::pin(self.race(request, share, key, deadline, times)).await,
        };
        match self.use_share(&request, share).await {
            Some(reply) => {
                times.rest = Phase::Quorum;
                Ok(reply)
            }
            None => self.enqueue(request, None, key, deadline)?.wait(times).await,
        }
    }

    /// Queues a request that still waits for its share.
    async fn race(
        &self,
        request: Box<Request>,
        share: oneshot::Receiver<Share>,
        key: QueueKey,
        deadline: Instant,
        times: &mut RequestTimes,
    ) -> Result<Reply, Problem> {
        let usual = self.enqueue(request.clone(), None, key, deadline)?;
        tokio::select! {
            result = usual.wait(times) => result,
            Some(reply) = async { self.use_share(&request, share.await.ok()).await } => {
                times.rest = Phase::Quorum;
                Ok(reply)
            }
        }
    }

    /// The response that a share gives a request. `None`: the request must take the usual path.
    async fn use_share(&self, request: &Request, share: Option<Share>) -> Option<Reply> {
        match share? {
            Share::Proof(proof) => self.read_proven(request, proof).await,
            Share::Renewed(reply) => {
                self.metrics.shared_keep_alives.inc();
                Some(*reply)
            }
        }
    }

    /// Answers a strong read on this thread. `None`: the read must take the usual path.
    async fn read_proven(&self, request: &Request, proof: ReadProof) -> Option<Reply> {
        for _ in 0..PROVEN_TRIES_MAX {
            if let Ok(reply) = self.shared.read(request, Some(&proof)) {
                self.metrics.reads_with_shared_proof.inc_by(reply.is_some().into());
                return reply;
            }
            yield_now().await;
        }
        None
    }

    /// Queues a request behind the earlier requests of its flow.
    pub fn submit(
        &self,
        request: Box<Request>,
        key: QueueKey,
        deadline: Instant,
    ) -> Result<PendingResponse, Problem> {
        self.enqueue(request, None, key, deadline)
    }

    fn enqueue(
        &self,
        request: Box<Request>,
        carrier: Option<Carrier>,
        key: QueueKey,
        deadline: Instant,
    ) -> Result<PendingResponse, Problem> {
        let time_limit = deadline.saturating_duration_since(Instant::now());
        let (reply, answer) = oneshot::channel();
        let deadline_ms = self.clock.mono_ms() + time_limit.as_millis() as u64;
        let request = ClientRequest { request, deadline_ms, deadline, reply, carrier };
        self.inbox.push_request(key, time_limit, request).map_err(refused)?;
        Ok(PendingResponse { answer, deadline })
    }

    /// A token that no other watch has.
    pub(super) fn watch_token(&self) -> u64 {
        self.watches.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// Status of the node.
    pub async fn status(&self) -> Result<NodeStatus, Problem> {
        let (reply, answer) = oneshot::channel();
        self.push(NodeMessage::Status(reply))?;
        own_answer(answer, STATUS_TIMEOUT).await
    }

    /// Returns the data needed to verify the checkpoint of a keyspace's shard. With `verify` the checkpoint is of the
    /// current state, and the replicas are compared again.
    pub async fn scrub(&self, keyspace: String, shard: u32, verify: bool) -> Result<Scrub, Problem> {
        let (reply, answer) = oneshot::channel();
        self.push(NodeMessage::Scrub { keyspace, shard, verify, reply })?;
        let wait_ms = if verify { verifying::WAIT_MS } else { 0 };
        own_answer(answer, STATUS_TIMEOUT + Duration::from_millis(wait_ms)).await?
    }

    /// Replaces this node's replica of a keyspace with a snapshot from its leader.
    pub async fn rebuild(&self, keyspace: String) -> Result<(), Problem> {
        let (reply, answer) = oneshot::channel();
        self.push(NodeMessage::Rebuild { keyspace, reply })?;
        own_answer(answer, STATUS_TIMEOUT).await?
    }

    /// Returns unused space of the state file to the file system.
    pub async fn shrink(&self) -> Result<ShrinkResult, Problem> {
        let (reply, answer) = oneshot::channel();
        self.push(NodeMessage::Shrink(reply))?;
        match timeout(SHRINK_TIMEOUT, answer).await {
            Ok(answer) => answer.map_err(|_| stopping()),
            Err(_) => Err(Problem::unknown(
                ErrorCode::DeadlineExceeded,
                "the state file is still being copied",
                "quorate status shows the length of the state file (state_file_bytes): it shrinks when the copy is complete",
            )),
        }
    }

    /// A shard in a checkpoint: see [`node::Node::view_shard`].
    pub async fn view_shard(
        &self,
        keyspace: String,
        shard: u32,
        session: SessionToken,
        index: Option<u64>,
    ) -> Result<ViewOutcome, Problem> {
        let (reply, answer) = oneshot::channel();
        self.push(NodeMessage::View { keyspace, shard, session, index, reply })?;
        own_answer(answer, STATUS_TIMEOUT).await?
    }

    /// A shard as of the fork with this cut and index: see [`node::Node::forked_shard`].
    pub async fn forked_shard(
        &self,
        keyspace: String,
        shard: u32,
        fork: (u64, u64),
    ) -> Result<ShardView, Problem> {
        let (reply, answer) = oneshot::channel();
        self.push(NodeMessage::Fork { keyspace, shard, fork, reply })?;
        own_answer(answer, STATUS_TIMEOUT).await?
    }

    /// The sender of an old shard: see [`node::Node::lend_sender`].
    pub async fn lend_sender(&self, order: PassOrder) -> Result<SenderLoan, Problem> {
        let (reply, answer) = oneshot::channel();
        self.push(NodeMessage::Sender { order, reply })?;
        own_answer(answer, STATUS_TIMEOUT).await?
    }

    /// Makes one step of a scan: see [`node::Node::scan_sizes`]. Also returns the time that the node spent.
    pub async fn scan_sizes(
        &self,
        keyspace: String,
        scan: Box<SizeScan>,
    ) -> Result<(Box<SizeScan>, Duration), Problem> {
        let (reply, answer) = oneshot::channel();
        self.push(NodeMessage::ScanSizes { keyspace, scan, reply })?;
        own_answer(answer, STATUS_TIMEOUT).await?
    }

    /// Begins to transfer this node's leadership of a keyspace to another member.
    pub async fn transfer_leadership(&self, keyspace: String, to: NodeId) -> Result<(), Problem> {
        let (reply, answer) = oneshot::channel();
        self.push(NodeMessage::TransferLeadership { keyspace, to, reply })?;
        own_answer(answer, STATUS_TIMEOUT).await?
    }

    pub(super) fn push(&self, message: NodeMessage) -> Result<(), Problem> {
        self.inbox.push_client(message).map_err(refused)
    }
}

/// The response to a queued request.
#[derive(Debug)]
pub struct PendingResponse {
    answer: oneshot::Receiver<TimedResult>,
    deadline: Instant,
}

impl PendingResponse {
    /// Waits for the response, and records the request's phases.
    pub async fn wait(self, times: &mut RequestTimes) -> Result<Reply, Problem> {
        match timeout_at(self.deadline + GRACE, self.answer).await {
            Ok(Ok((result, journey))) => {
                times.journey = journey;
                result
            }
            Ok(Err(_)) => Err(Problem::unknown(
                ErrorCode::Unavailable,
                "the node stopped before it answered",
                "the request may have been carried out: read the key, on another node, before writing again",
            )),
            Err(_) => Err(Problem::unknown(
                ErrorCode::DeadlineExceeded,
                "the node did not answer before the deadline",
                "the request may have been carried out: read the key before writing again",
            )),
        }
    }
}

async fn own_answer<T>(answer: oneshot::Receiver<T>, within: Duration) -> Result<T, Problem> {
    match timeout(within, answer).await {
        Ok(Ok(value)) => Ok(value),
        Ok(Err(_)) => Err(stopping()),
        Err(_) => Err(Problem::not_applied(
            ErrorCode::Unavailable,
            "the node is too busy to report its status",
            "retry in a moment",
        )),
    }
}

fn refused(refused: Refused) -> Problem {
    match refused {
        Refused::Closed => stopping(),
        Refused::Full => admission::overloaded(admission::RETRY_AFTER_MS),
    }
}

fn stopping() -> Problem {
    Problem::not_applied(ErrorCode::Unavailable, "the node is stopping", "ask another node of the cluster")
}
