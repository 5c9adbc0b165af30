//! The only way from an API to the node: every request is admitted here, on behalf of its caller.

use std::{
    ops::Deref,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use host::{
    admission::QueueKey,
    metrics::Metrics,
    run::{Members, NodeLink, NodeView, Scrub, WatchHandle, WatchSet},
};
use keyspace::{Command, Query};
use node::{NodeStatus, Op, Reply, Request, WatchRequest, backup::ViewOutcome, degrade::Lookup};
use storage::ShrinkResult;
use tokio::time::{Instant, sleep};
use types::{ErrorCode, NodeId, Problem, SessionToken};

use crate::{
    admission::{self, FreeMemory, Paces},
    caller::Caller,
    ledger::{CountedRead, Ledger, LedgerReport},
    member::Member,
};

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

/// A running node, with the state of its admission.
#[derive(Debug)]
pub(crate) struct RunningNode {
    pub(crate) link: NodeLink,
    pub(crate) members: Arc<Members>,
    /// The members in the configuration, with their addresses for clients.
    pub(crate) configured: Vec<Member>,
    ledger: Mutex<Ledger>,
    paces: Mutex<Paces>,
    memory: FreeMemory,
    metrics: Arc<Metrics>,
}

impl RunningNode {
    pub(crate) fn new(
        link: NodeLink,
        members: Arc<Members>,
        configured: Vec<Member>,
        memory: FreeMemory,
        metrics: Arc<Metrics>,
    ) -> RunningNode {
        RunningNode {
            link,
            members,
            configured,
            ledger: Mutex::default(),
            paces: Mutex::default(),
            memory,
            metrics,
        }
    }

    /// Rejects requests that need memory while it is short.
    pub(crate) fn check_memory(&self) -> Result<(), Problem> {
        if self.memory.is_short() {
            self.metrics.admission.short_of_memory.inc();
            return Err(admission::short_of_memory());
        }
        Ok(())
    }

    fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.ledger.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A running node, as one caller may use it. Clones are cheap.
#[derive(Clone, Debug)]
pub struct NodeHandle {
    node: Arc<RunningNode>,
    caller: Caller,
    /// Whether requests count for a contract's `requests_per_s`.
    is_paced: bool,
}

impl Deref for NodeHandle {
    type Target = NodeView;

    fn deref(&self) -> &NodeView {
        self.node.link.view()
    }
}

impl NodeHandle {
    pub(crate) fn new(node: Arc<RunningNode>, caller: Caller) -> NodeHandle {
        NodeHandle { node, caller, is_paced: true }
    }

    pub(crate) fn running(&self) -> &RunningNode {
        &self.node
    }

    /// The same node for another caller.
    pub fn on_behalf_of(&self, caller: Caller) -> NodeHandle {
        NodeHandle { node: self.node.clone(), caller, is_paced: self.is_paced }
    }

    /// A handle whose requests do not count for a contract's `requests_per_s`.
    pub fn unpaced(&self) -> NodeHandle {
        NodeHandle { is_paced: false, ..self.clone() }
    }

    /// Sends a request, and waits for its single response, which comes by the deadline.
    pub fn request(
        &self,
        request: Request,
        time_limit: Duration,
    ) -> impl Future<Output = Result<Reply, Problem>> {
        self.request_with_room(request, 0, time_limit)
    }

    /// Like [`NodeHandle::request`], but first waits until `bytes` of the request or its response fit into the
    /// limit for forwarded requests.
    pub fn request_with_room(
        &self,
        request: Request,
        bytes: usize,
        time_limit: Duration,
    ) -> impl Future<Output = Result<Reply, Problem>> {
        // Boxed before the first future, since each future and queue on the way would have its own copies.
        self.answer(Box::new(request), bytes, time_limit)
    }

    async fn answer(
        &self,
        request: Box<Request>,
        bytes: usize,
        time_limit: Duration,
    ) -> Result<Reply, Problem> {
        let counted = self.caller.reads_are_calls().then(|| CountedRead::of(&request)).flatten();
        let deadline = Instant::now() + time_limit;
        let key = self.admit(&request, time_limit).await?;
        let mut reply = self.node.link.answer(request, key, bytes, deadline).await?;
        if let Some((read, row)) = counted.as_ref().and_then(|counted| counted.answered(&reply.body)) {
            reply.receipt.hint =
                self.node.ledger().read(self.node.link.now_ms(), self.caller.name(), read, row);
        }
        Ok(reply)
    }

    /// Queues a request, and returns the future of its response. Requests that a task submits one after another reach
    /// the node in that order, even under a rate limit.
    pub async fn submit(
        &self,
        request: Box<Request>,
        time_limit: Duration,
    ) -> Result<impl Future<Output = Result<Reply, Problem>> + use<>, Problem> {
        let deadline = Instant::now() + time_limit;
        let key = self.admit(&request, time_limit).await?;
        self.node.link.submit(request, key, deadline)
    }

    /// Waits for a request's turn, and returns its place in the queue.
    async fn admit(&self, request: &Request, time_limit: Duration) -> Result<QueueKey, Problem> {
        let key = self.caller.queue_key(&request.keyspace);
        // Keep-alives and locks have a flow of their own, so that other requests never cause the loss of a lease or
        // lock.
        let turns @ 1.. = turns(&request.op) else { return Ok(key.apart()) };
        self.node.check_memory()?;
        let wait = self.wait_for_turns(&request.keyspace, turns, time_limit)?;
        if !wait.is_zero() {
            sleep(wait).await;
        }
        Ok(key)
    }

    /// Waiting time of a request under its contract's rate limit.
    fn wait_for_turns(&self, keyspace: &str, turns: u64, time_limit: Duration) -> Result<Duration, Problem> {
        let per_s = self.is_paced.then(|| self.contract(keyspace)?.requests_per_s).flatten();
        let Some(per_s) = per_s else { return Ok(Duration::ZERO) };
        let wait_ms_max = admission::WAIT_MS_MAX.min(time_limit.as_millis() as u64 / 2);
        let mut paces = self.node.paces.lock().unwrap_or_else(PoisonError::into_inner);
        let wait_ms = paces.take(self.node.link.now_ms(), keyspace, per_s, turns, wait_ms_max);
        wait_ms.map(Duration::from_millis).map_err(|retry_after_ms| {
            self.node.metrics.admission.too_fast.inc();
            admission::too_fast(keyspace, per_s, retry_after_ms)
        })
    }

    /// Starts a watch.
    pub fn watch(&self, request: WatchRequest) -> Result<WatchHandle, Problem> {
        self.node.link.watch(request)
    }

    /// A set of watches whose events arrive in one sequence.
    pub fn watch_many(&self) -> WatchSet {
        self.node.link.watch_many()
    }

    /// Requests that clients could save.
    pub fn ledger(&self) -> LedgerReport {
        self.node.ledger().show(self.node.link.now_ms())
    }

    /// Records calls that the caller saved.
    pub fn calls_saved(&self, calls: u64) {
        self.node.ledger().saved(self.node.link.now_ms(), self.caller.name(), calls);
    }

    /// Status of the node.
    pub async fn status(&self) -> Result<NodeStatus, Problem> {
        self.node.link.status().await
    }

    /// The data needed to verify a shard's checkpoint: see [`NodeLink::scrub`].
    pub async fn scrub(&self, keyspace: String, shard: u32, verify: bool) -> Result<Scrub, Problem> {
        self.node.link.scrub(keyspace, shard, verify).await
    }

    /// Replaces this node's replica of a keyspace with a snapshot from its leader.
    pub async fn rebuild(&self, keyspace: String) -> Result<(), Problem> {
        self.node.link.rebuild(keyspace).await
    }

    /// Returns unused space of the state file to the file system.
    pub async fn shrink(&self) -> Result<ShrinkResult, Problem> {
        self.node.link.shrink().await
    }

    /// A shard in a checkpoint: see [`node::Node::view_shard`].
    pub async fn view_shard(
        &self,
        keyspace: String,
        shard: u32,
        session: SessionToken,
        index: Option<u64>,
    ) -> Result<ViewOutcome, Problem> {
        self.node.link.view_shard(keyspace, shard, session, index).await
    }

    /// Begins to transfer this node's leadership of a keyspace to another member.
    pub async fn transfer_leadership(&self, keyspace: String, to: NodeId) -> Result<(), Problem> {
        self.node.link.transfer_leadership(keyspace, to).await
    }
}

/// Error for a response that does not match the request, perhaps from a node of another version.
pub fn unexpected() -> Problem {
    Problem::unknown(
        ErrorCode::UnsupportedVersion,
        "the node's response does not match the request: the nodes may run incompatible releases",
        "compare the nodes' releases with GET /v1/status",
    )
}
