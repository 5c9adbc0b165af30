//! Asynchronous calls from the APIs to the node's thread.

use std::{
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use keyspace::{Command, Query};
use node::{
    Input, NodeStatus, Op, ReadProof, Reply, Request, backup::Viewed, degrade::Lookup, shared_keep_alives,
};
use storage::Shrunk;
use tokio::{
    runtime::Handle,
    sync::{oneshot, watch},
    task::yield_now,
    time::{Instant, sleep, timeout, timeout_at},
};
use types::{Contract, ErrorCode, NodeId, Problem, SessionToken};

use super::{
    clock::Clock,
    degradation::Degradation,
    inbox::{ClientRequest, Inbox, NodeMessage, Refused, Scrub},
    leadership::Leadership,
    rounds::{Contracts, Facts, Leaderless},
    shared::Shared,
    sharing::{Carrier, Carriers, Role, Share},
    verifying,
};
use crate::{
    admission::{self, Asked, Flight, Memory, Paces},
    ledger::{Ledger, Question, Shown},
    metrics::Metrics,
    request_context::RequestContext,
};

/// Time that the node's thread has beyond a request's deadline, which it enforces itself.
const GRACE: Duration = Duration::from_secs(1);
/// Time limit for requests about the node itself.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

/// Time limit for shortening the state file. A large file takes minutes on a slow disk.
const SHRINK_TIMEOUT: Duration = Duration::from_secs(600);

/// Time after which a sharer no longer relies on its carrier alone.
const SHARE_LATE: Duration = Duration::from_millis(25);
/// Attempts of a read with a proof to find the node between two rounds.
const PROVEN_TRIES_MAX: usize = 4;

fn is_get(request: &Request) -> bool {
    matches!(request.op, Op::Query(Query::Get { .. }))
}

/// Number of requests that an operation counts as, for a contract's limit. Operations on leases and locks count as
/// 0, so that no client loses one because of many other requests.
fn turns(op: &Op) -> u64 {
    match op {
        Op::Command(Command::Lease(_)) | Op::Once(_, Command::Lease(_)) => 0,
        Op::Query(Query::Lease(_)) | Op::Acquire(_) => 0,
        Op::Command(Command::Restore { .. }) => 0,
        Op::Command(_) | Op::Once(..) | Op::Query(_) | Op::Fetch(_) => 1,
        Op::Provisional(Lookup::Differences { .. } | Lookup::Pending { .. }) => 1,
        Op::Each(ops) => ops.len() as u64,
        Op::Catalog(_) | Op::Lost(_) | Op::Superseded { .. } | Op::Copies(_) | Op::Provisional(_) => 0,
    }
}

/// A running node. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct NodeHandle {
    inbox: Arc<Inbox>,
    shared: Arc<Shared>,
    carriers: Arc<Carriers>,
    clock: Clock,
    watches: Arc<AtomicU64>,
    facts: watch::Receiver<Facts>,
    contracts: watch::Receiver<Contracts>,
    leaderless: watch::Receiver<Leaderless>,
    degradation: Degradation,
    leadership: Leadership,
    ledger: Arc<Mutex<Ledger>>,
    /// `None` for the server's own requests.
    paces: Option<Arc<Mutex<Paces>>>,
    flight: Arc<Flight>,
    memory: Memory,
    metrics: Arc<Metrics>,
}

impl NodeHandle {
    pub(crate) fn new(
        inbox: Arc<Inbox>,
        clock: Clock,
        facts: watch::Receiver<Facts>,
        contracts: watch::Receiver<Contracts>,
        leaderless: watch::Receiver<Leaderless>,
        metrics: Arc<Metrics>,
        memory: Memory,
    ) -> NodeHandle {
        let (watches, degradation, ledger, paces) = Default::default();
        let flight = Arc::new(Flight::new());
        NodeHandle {
            inbox,
            shared: Arc::new(Shared::new(Handle::current().metrics().num_workers())),
            carriers: Arc::new(Carriers::new()),
            clock,
            watches,
            facts,
            contracts,
            leaderless,
            degradation,
            leadership: Leadership::default(),
            ledger,
            paces: Some(paces),
            flight,
            memory,
            metrics,
        }
    }

    /// A handle whose requests do not count for a contract's `requests_per_s`.
    pub(crate) fn unpaced(&self) -> NodeHandle {
        NodeHandle { paces: None, ..self.clone() }
    }

    /// The lock through which the node's thread lets requests read the node.
    pub(super) fn shared(&self) -> &Arc<Shared> {
        &self.shared
    }

    /// Sends the node an input that has no response.
    pub(crate) fn tell(&self, input: Input) {
        self.inbox.push_input(input);
    }

    /// A keyspace's contract in this node's replica of the catalog.
    pub(crate) fn contract(&self, keyspace: &str) -> Option<Contract> {
        self.contracts.borrow().contracts.get(keyspace).copied()
    }

    /// The cluster's version in this node's replica of the catalog. Requests may use formats up to it.
    pub(crate) fn cluster_version(&self) -> u32 {
        self.contracts.borrow().cluster_version
    }

    /// Whether a keyspace has had no leader for so long that clients should stop waiting for events at this node.
    pub(crate) fn is_leaderless(&self, keyspace: &str) -> bool {
        self.leaderless.borrow().contains(keyspace)
    }

    /// Completes once [`NodeHandle::is_leaderless`] holds.
    pub(crate) fn leader_lost(&self, keyspace: &str) -> impl Future<Output = ()> + Send + use<> {
        let (mut leaderless, keyspace) = (self.leaderless.clone(), keyspace.to_owned());
        async move {
            let lost = leaderless.wait_for(|leaderless| leaderless.contains(&keyspace)).await.is_ok();
            if !lost {
                // The node has stopped, which clients notice in another way.
                std::future::pending::<()>().await;
            }
        }
    }

    /// The degraded replicas of this node.
    pub(crate) fn degradation(&self) -> &Degradation {
        &self.degradation
    }

    /// The terms and leaders that this node knows.
    pub(crate) fn leadership(&self) -> &Leadership {
        &self.leadership
    }

    /// Transfers everything that this node leads to other nodes. Returns once it may stop, or after `time_limit`.
    pub(crate) async fn prepare_stop(&self, time_limit: Duration) {
        let (done, answer) = oneshot::channel();
        if self.push(NodeMessage::PrepareStop(done)).is_ok() {
            let _ = timeout(time_limit, answer).await;
        }
    }

    /// Records of the client APIs in the meta group, as this node's replica has them.
    pub(crate) fn facts(&self) -> &watch::Receiver<Facts> {
        &self.facts
    }

    /// Sends a request, and waits for its single response, which comes by the deadline.
    pub(crate) fn request(
        &self,
        request: Request,
        time_limit: Duration,
    ) -> impl Future<Output = Result<Reply, Problem>> {
        self.request_with_room(request, 0, time_limit)
    }

    /// Like [`NodeHandle::request`], but first waits until `bytes` of the request or its response fit into the
    /// limit for forwarded requests.
    pub(crate) fn request_with_room(
        &self,
        request: Request,
        bytes: usize,
        time_limit: Duration,
    ) -> impl Future<Output = Result<Reply, Problem>> {
        // Boxed before the first future, since each future and queue on the way would have its own copies.
        self.answer_with_hint(Box::new(request), bytes, time_limit)
    }

    async fn answer_with_hint(
        &self,
        request: Box<Request>,
        bytes: usize,
        time_limit: Duration,
    ) -> Result<Reply, Problem> {
        let context = RequestContext::now().filter(|context| context.calls);
        let question = context.as_ref().and_then(|_| Question::of(&request));
        let mut reply = self.answer(request, bytes, time_limit).await?;
        if let (Some(context), Some(question)) = (context, question)
            && let Some((read, row)) = question.answered(&reply.body)
        {
            reply.receipt.hint = self.noted().read(self.clock.mono_ms(), &context.principal, read, row);
        }
        Ok(reply)
    }

    /// Requests that clients could save.
    pub(crate) fn ledger(&self) -> Shown {
        self.noted().show(self.clock.mono_ms())
    }

    /// Records calls that the current client saved.
    pub(crate) fn calls_saved(&self, calls: u64) {
        if let Some(context) = RequestContext::now() {
            self.noted().saved(self.clock.mono_ms(), &context.principal, calls);
        }
    }

    fn noted(&self) -> MutexGuard<'_, Ledger> {
        self.ledger.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waiting time of a request under its contract's rate limit.
    fn turn(&self, request: &Request, time_limit: Duration) -> Result<Duration, Problem> {
        let Some(paces) = &self.paces else { return Ok(Duration::ZERO) };
        let per_s = self.contract(&request.keyspace).and_then(|contract| contract.requests_per_s);
        let (Some(per_s), turns @ 1..) = (per_s, turns(&request.op)) else { return Ok(Duration::ZERO) };
        let wait_ms_max = admission::WAIT_MS_MAX.min(time_limit.as_millis() as u64 / 2);
        let mut paces = paces.lock().unwrap_or_else(PoisonError::into_inner);
        let wait_ms = paces.take(self.clock.mono_ms(), &request.keyspace, per_s, turns, wait_ms_max);
        wait_ms.map(Duration::from_millis).map_err(|retry_after_ms| {
            self.metrics.admission.too_fast.inc();
            admission::too_fast(&request.keyspace, per_s, retry_after_ms)
        })
    }

    /// Rejects requests that need memory while it is short.
    pub(crate) fn check_memory(&self) -> Result<(), Problem> {
        if self.memory.is_short() {
            self.metrics.admission.short_of_memory.inc();
            return Err(admission::short_of_memory());
        }
        Ok(())
    }

    async fn answer(
        &self,
        request: Box<Request>,
        bytes: usize,
        time_limit: Duration,
    ) -> Result<Reply, Problem> {
        let deadline = Instant::now() + time_limit;
        let asked = self.admit(&request, time_limit).await?;
        let carrier = match self.share(&request) {
            Some(Role::Carrier(carrier)) => Some(carrier),
            Some(Role::Sharer(share)) => return self.await_share(request, share, asked, deadline).await,
            None if is_get(&request) => match self.shared.read(&request, None) {
                Ok(Some(reply)) => return Ok(reply),
                _ => None,
            },
            None => None,
        };
        let _room = match bytes {
            0 => None,
            _ => Some(self.flight.enter(bytes, deadline.saturating_duration_since(Instant::now())).await?),
        };
        self.enqueue(request, carrier, asked, deadline)?.await
    }

    /// Makes a request the carrier or a sharer of a confirmation of the leader; `None` if it cannot share one.
    fn share(&self, request: &Request) -> Option<Role> {
        let is_keep_alive = shared_keep_alives::lease_of(request).is_some();
        if !(is_keep_alive || is_get(request) && self.shared.allows_reads()) {
            return None;
        }
        self.carriers.join(&self.contract(&request.keyspace)?, request)
    }

    /// Answers a request with its share of the carrier's result. If the share is late, the request also takes the usual
    /// path, and the first response counts. So a request keeps its own place in the fair queue, and its own errors.
    async fn await_share(
        &self,
        request: Box<Request>,
        mut share: oneshot::Receiver<Share>,
        asked: Asked,
        deadline: Instant,
    ) -> Result<Reply, Problem> {
        let now = Instant::now();
        let late = now + SHARE_LATE.min(deadline.saturating_duration_since(now) / 4);
        let share = match timeout_at(late, &mut share).await {
            Ok(share) => share.ok(),
            // Boxed, so that the future of the other requests stays small.
            Err(_) => return Box::pin(self.race(request, share, asked, deadline)).await,
        };
        match self.use_share(&request, share).await {
            Some(reply) => Ok(reply),
            None => self.enqueue(request, None, asked, deadline)?.await,
        }
    }

    /// Queues a request that still waits for its share.
    async fn race(
        &self,
        request: Box<Request>,
        share: oneshot::Receiver<Share>,
        asked: Asked,
        deadline: Instant,
    ) -> Result<Reply, Problem> {
        let usual = self.enqueue(request.clone(), None, asked, deadline)?;
        tokio::select! {
            result = usual => result,
            Some(reply) = async { self.use_share(&request, share.await.ok()).await } => Ok(reply),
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

    /// Queues a request, and returns the future of its response. Requests that a task submits one after another reach
    /// the node in that order, even under a rate limit.
    pub(crate) async fn submit(
        &self,
        request: Box<Request>,
        time_limit: Duration,
    ) -> Result<impl Future<Output = Result<Reply, Problem>> + use<>, Problem> {
        let deadline = Instant::now() + time_limit;
        let asked = self.admit(&request, time_limit).await?;
        self.enqueue(request, None, asked, deadline)
    }

    /// Waits for a request's turn, and returns its place in the queue.
    async fn admit(&self, request: &Request, time_limit: Duration) -> Result<Asked, Problem> {
        let asked = RequestContext::asked(&request.keyspace);
        // Keep-alives and locks have a flow of their own, so that other requests never cause the loss of a lease or
        // lock.
        if turns(&request.op) == 0 {
            return Ok(asked.apart());
        }
        self.check_memory()?;
        let wait = self.turn(request, time_limit)?;
        if !wait.is_zero() {
            sleep(wait).await;
        }
        Ok(asked)
    }

    fn enqueue(
        &self,
        request: Box<Request>,
        carrier: Option<Carrier>,
        asked: Asked,
        deadline: Instant,
    ) -> Result<impl Future<Output = Result<Reply, Problem>> + use<>, Problem> {
        let time_limit = deadline.saturating_duration_since(Instant::now());
        let (reply, answer) = oneshot::channel();
        let deadline_ms = self.clock.mono_ms() + time_limit.as_millis() as u64;
        let request = ClientRequest { request, deadline_ms, reply, carrier };
        self.inbox.push_request(asked, time_limit, request).map_err(refused)?;
        Ok(async move {
            match timeout_at(deadline + GRACE, answer).await {
                Ok(Ok(result)) => result,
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
        })
    }

    /// A token that no other watch has.
    pub(super) fn watch_token(&self) -> u64 {
        self.watches.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// Status of the node.
    pub(crate) async fn status(&self) -> Result<NodeStatus, Problem> {
        let (reply, answer) = oneshot::channel();
        self.push(NodeMessage::Status(reply))?;
        own_answer(answer, STATUS_TIMEOUT).await
    }

    /// Returns the data needed to verify the checkpoint of a keyspace's shard. With `verify` the checkpoint is of the
    /// current state, and the replicas are compared again.
    pub(crate) async fn scrub(&self, keyspace: String, shard: u32, verify: bool) -> Result<Scrub, Problem> {
        let (reply, answer) = oneshot::channel();
        self.push(NodeMessage::Scrub { keyspace, shard, verify, reply })?;
        let wait_ms = if verify { verifying::WAIT_MS } else { 0 };
        own_answer(answer, STATUS_TIMEOUT + Duration::from_millis(wait_ms)).await?
    }

    /// Replaces this node's replica of a keyspace with a snapshot from its leader.
    pub(crate) async fn rebuild(&self, keyspace: String) -> Result<(), Problem> {
        let (reply, answer) = oneshot::channel();
        self.push(NodeMessage::Rebuild { keyspace, reply })?;
        own_answer(answer, STATUS_TIMEOUT).await?
    }

    /// Returns unused space of the state file to the file system.
    pub(crate) async fn shrink(&self) -> Result<Shrunk, Problem> {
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
    pub(crate) async fn view_shard(
        &self,
        keyspace: String,
        shard: u32,
        session: SessionToken,
        index: Option<u64>,
    ) -> Result<Viewed, Problem> {
        let (reply, answer) = oneshot::channel();
        self.push(NodeMessage::View { keyspace, shard, session, index, reply })?;
        own_answer(answer, STATUS_TIMEOUT).await?
    }

    /// Begins to transfer this node's leadership of a keyspace to another member.
    pub(crate) async fn transfer_leadership(&self, keyspace: String, to: NodeId) -> Result<(), Problem> {
        let (reply, answer) = oneshot::channel();
        self.push(NodeMessage::TransferLeadership { keyspace, to, reply })?;
        own_answer(answer, STATUS_TIMEOUT).await?
    }

    pub(super) fn push(&self, message: NodeMessage) -> Result<(), Problem> {
        self.inbox.push_client(message).map_err(refused)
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
