//! The only way from an API to the node: every request is checked and admitted here, on behalf of its caller.

use std::{
    borrow::Cow,
    ops::Deref,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use access::{Action, Api, Kind, Need};
use futures_util::{FutureExt, future::BoxFuture};
use host::{
    admission::QueueKey,
    metrics::{BackgroundFailures, Metrics},
    run::{Host, Members, NodeLink, NodeView, Scrub},
};
use keyspace::{Command, LeaseCommand, Query};
use node::{NodeStatus, Op, RedisOp, Reply, Request, WatchRequest, backup::ViewOutcome, degrade::Lookup};
use storage::ShrinkResult;
use tokio::time::{Instant, sleep};
use types::{
    ClusterVersion, Feature, LeaseId, NodeId, Problem, SYSTEM_KEYSPACE, SessionToken, contract::Replication,
};

use crate::{
    access::{AccessState, audit::Audit},
    admission::{self, FreeMemory, Paces},
    caller::Caller,
    gate::{
        Administration, Clearance, DELETE_ALL_KEYS, Gate, Pass, PermittedWatch, WatchHandle, WatchSet,
        reshard_wait::KeptRequest,
    },
    ledger::{CountedRead, Ledger, LedgerReport},
    member::Member,
    observe::{Observation, Recorders},
    run_keys,
    top::{Load, Scans},
    traffic::{CountedRequest, TrafficCounters},
};

/// Time limit of a call that never reaches the node. A call waits for its turn for half of its time limit.
const CHARGE_TIME_LIMIT: Duration = Duration::from_millis(2 * admission::WAIT_MS_MAX);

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
        Op::Redis(RedisOp::Run { .. }) | Op::Script(_) => 1,
        Op::Redis(RedisOp::Wait { .. } | RedisOp::Leave { .. }) => 0,
        Op::Catalog(_)
        | Op::Lost(_)
        | Op::Superseded { .. }
        | Op::Copies(_)
        | Op::Backup(_)
        | Op::Replica(_)
        | Op::Provisional(_) => 0,
    }
}

/// A running node, with the state of its admission.
#[derive(Debug)]
pub(crate) struct RunningNode {
    pub(crate) link: NodeLink,
    pub(crate) members: Arc<Members>,
    /// The members in the configuration, with their addresses for clients.
    pub(crate) configured: Vec<Member>,
    pub(crate) access: Arc<AccessState>,
    pub(crate) audit: Arc<Audit>,
    pub(crate) traffic: Arc<TrafficCounters>,
    pub(crate) load: Load,
    pub(crate) scans: Arc<Scans>,
    pub(crate) recorders: Arc<Recorders>,
    gate: Arc<Gate>,
    ledger: Mutex<Ledger>,
    paces: Mutex<Paces>,
    memory: FreeMemory,
    metrics: Arc<Metrics>,
}

impl RunningNode {
    pub(crate) fn new(
        host: &Host,
        recorders: Arc<Recorders>,
        configured: Vec<Member>,
        memory: FreeMemory,
        metrics: Arc<Metrics>,
        access: Arc<AccessState>,
        audit: Arc<Audit>,
    ) -> RunningNode {
        let (link, members) = (host.link().clone(), host.members().clone());
        RunningNode {
            gate: Arc::new(Gate::new(link.clone(), access.clone(), audit.clone(), metrics.clone())),
            traffic: Arc::new(TrafficCounters::new(link.view().clone(), &metrics)),
            load: Load::new(Instant::now().into_std()),
            scans: Arc::new(Scans::new(link.clone())),
            access,
            audit,
            link,
            members,
            configured,
            recorders,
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
    pass: Pass,
    /// Whether requests count for the `requests_per_s` of a contract.
    is_paced: bool,
    /// Whether requests count for the `requests_per_s` of the user.
    is_charged: bool,
    /// The API under which the server's own requests are observed.
    serves: Option<Api>,
    /// Whether requests reach the keys of durable functions.
    has_run_keys: bool,
}

impl Deref for NodeHandle {
    type Target = NodeView;

    fn deref(&self) -> &NodeView {
        self.node.link.view()
    }
}

impl NodeHandle {
    pub(crate) fn new(node: Arc<RunningNode>, caller: Caller) -> NodeHandle {
        NodeHandle {
            pass: Pass::new(node.gate.clone(), caller),
            node,
            is_paced: true,
            is_charged: true,
            serves: None,
            has_run_keys: false,
        }
    }

    pub(crate) fn running(&self) -> &Arc<RunningNode> {
        &self.node
    }

    /// The receiver of the failures that no client sees.
    pub fn background_failures(&self) -> &BackgroundFailures {
        &self.node.metrics.background
    }

    pub(crate) fn pass(&self) -> &Pass {
        &self.pass
    }

    /// The client on whose behalf this handle acts.
    pub fn caller(&self) -> &Caller {
        self.pass.caller()
    }

    /// The same node for another caller, whose requests need their own permissions.
    pub fn on_behalf_of(&self, caller: Caller) -> NodeHandle {
        NodeHandle { node: self.node.clone(), pass: Pass::new(self.node.gate.clone(), caller), ..*self }
    }

    /// A handle whose requests do not count for the `requests_per_s` of a contract or of the user.
    pub fn unpaced(&self) -> NodeHandle {
        NodeHandle { is_paced: false, is_charged: false, ..self.clone() }
    }

    /// A handle for the server's requests on which a client of this API waits. They can be listed as slow.
    pub fn serving(&self, api: Api) -> NodeHandle {
        NodeHandle { serves: Some(api), ..self.clone() }
    }

    /// A handle for an API that merges calls into requests. The API [charges](NodeHandle::charge) each call, and the
    /// requests do not count again for the user's `requests_per_s`.
    pub fn charged_by_call(self) -> NodeHandle {
        NodeHandle { is_charged: false, ..self }
    }

    /// A handle whose requests reach the keys of durable functions. A user's transaction must first be
    /// [confined](run_keys::confine_txn).
    pub fn with_run_keys(&self) -> NodeHandle {
        NodeHandle { has_run_keys: true, ..self.clone() }
    }

    /// A handle whose requests need these permissions instead of their own, and whose lists are not filtered.
    /// Protections and the guards of the system keyspace still hold.
    ///
    /// # Panics
    /// If `needs` is empty.
    pub fn under(&self, needs: Vec<Need<'static>>) -> NodeHandle {
        NodeHandle { node: self.node.clone(), pass: self.pass.under(needs), ..*self }
    }

    /// Checks the permissions of a call that never reaches the node. A denial is audited.
    pub async fn check(&self, needs: &[Need<'_>]) -> Result<(), Problem> {
        self.pass.check("use", needs).await
    }

    /// Checks the permissions of an administrative call, and commits its audit record with `what` as the action.
    pub async fn check_admin(&self, needs: &[Need<'_>], what: &str) -> Result<(), Problem> {
        self.pass.check_admin(what, needs, false).await
    }

    /// Like [`NodeHandle::check_admin`], for a call that continues on a full disk: a removal, or a backup before one.
    pub async fn check_removal(&self, needs: &[Need<'_>], what: &str) -> Result<(), Problem> {
        self.pass.check_admin(what, needs, true).await
    }

    /// Like [`NodeHandle::check`], for a write to a keyspace that the server makes for the caller. The check needs the
    /// proof that a request would need, and the write is audited like a request.
    pub async fn check_write(&self, keyspace: &str, needs: &[Need<'_>]) -> Result<(), Problem> {
        self.pass.check_write(keyspace, needs).await
    }

    /// Checks that a keyspace may lose all its keys, or that a stream may lose its records.
    pub async fn check_unprotected(&self, keyspace: &str, stream: Option<&str>) -> Result<(), Problem> {
        self.pass.check_unprotected(keyspace, stream).await
    }

    /// Runs steps that together delete all keys of a keyspace, after their audit record.
    pub async fn delete_all_keys(
        &self,
        keyspace: &str,
        steps: BoxFuture<'_, Result<(), Problem>>,
    ) -> Result<(), Problem> {
        let resource = format!("keyspace {keyspace}");
        let call = Administration { action: DELETE_ALL_KEYS, resource, frees_space: true };
        self.pass.administer(call, Need::all(Action::Write, keyspace, Kind::Keys), steps).await
    }

    /// Takes a waiter out of a lock's queue without a check. The waiter must be that of the caller's own waiting call,
    /// whose credential or permission has ended.
    pub async fn stop_waiting(
        &self,
        keyspace: &str,
        name: Vec<u8>,
        lease: LeaseId,
        token: u64,
        time_limit: Duration,
    ) -> Result<(), Problem> {
        let command = Command::Lease(LeaseCommand::StopWaiting { name, lease, token: Some(token) });
        let request = Box::new(Request::new(keyspace, Op::Command(command)));
        self.send(request, 0, time_limit, &mut self.observation(time_limit)).await.map(drop)
    }

    /// Counts and audits a denial that an API has decided itself.
    pub fn note_denial(&self, action: &str, resource: String) {
        self.node.access.note_denial(self.caller(), action, resource);
    }

    /// Checks an action on all keys of a lease.
    pub async fn check_lease(
        &self,
        keyspace: &str,
        lease: LeaseId,
        action: Action,
        time_limit: Duration,
    ) -> Result<(), Problem> {
        self.pass.check_lease(keyspace, lease, action, Instant::now() + time_limit).await
    }

    /// Whether the caller has a permission now. A refusal is not audited.
    pub fn may(&self, need: &Need<'_>) -> bool {
        self.pass.may(|rights| rights.allows(need))
    }

    /// Whether a request may become a member of a [merged](keyspace::Merger) transaction. That transaction is one request
    /// to the gate and to the node, so its members must need no denial, audit record, turn, span or time limit of their own.
    pub fn may_merge(&self, request: &Request) -> bool {
        let caller = self.caller();
        self.cluster_version().has(Feature::MergedResults)
            && caller.retry_age_ms().is_none()
            && caller.trace().is_none_or(|trace| !trace.sampled)
            && self.contract(&request.keyspace).is_some_and(|contract| contract.requests_per_s.is_none())
            && self.pass.is_plain(request)
    }

    /// Completes when the caller loses one of these permissions, or the credential.
    pub fn lost(&self, needs: Vec<Need<'static>>) -> impl Future<Output = Problem> + Send + use<> {
        self.pass.lost(needs)
    }

    /// Counts a call that is no request of its own for the user's limits, and waits for its turn.
    pub async fn charge(&self, bytes: usize) -> Result<(), Problem> {
        self.pass.charge(1, || bytes, CHARGE_TIME_LIMIT).await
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

    #[inline]
    fn observation(&self, time_limit: Duration) -> Observation<'_> {
        Observation::new(Cow::Borrowed(&self.node.recorders), Cow::Borrowed(self.caller()), time_limit)
    }

    async fn answer(
        &self,
        mut request: Box<Request>,
        bytes: usize,
        time_limit: Duration,
    ) -> Result<Reply, Problem> {
        let mut observation = self.observation(time_limit);
        observation.begin(self.caller().api().or(self.serves), &mut request);
        let mut result = match self.pass.is_plain(&request) {
            true => self.send(request, bytes, time_limit, &mut observation).await,
            false => self.clear_and_send(request, bytes, &mut observation).await,
        };
        observation.end(result.as_mut().map_err(|problem| &*problem));
        result
    }

    /// Boxed, so that the future of plain requests stays small.
    fn clear_and_send<'a>(
        &'a self,
        mut request: Box<Request>,
        bytes: usize,
        observation: &'a mut Observation<'_>,
    ) -> BoxFuture<'a, Result<Reply, Problem>> {
        Box::pin(async move {
            let clearance = self.clear(&mut request, observation.deadline).await;
            observation.waited();
            let time_left = observation.deadline.saturating_duration_since(Instant::now());
            clearance?.attend(self.send(request, bytes, time_left, observation)).await
        })
    }

    fn clear_boxed<'a>(
        &'a self,
        request: &'a mut Request,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<Clearance, Problem>> {
        Box::pin(self.clear(request, deadline))
    }

    async fn clear(&self, request: &mut Request, deadline: Instant) -> Result<Clearance, Problem> {
        let turns = if self.is_charged { turns(&request.op).max(1) } else { 0 };
        self.pass.clear(request, turns, deadline).await
    }

    /// Sends a request that the gate has allowed.
    async fn send(
        &self,
        mut request: Box<Request>,
        bytes: usize,
        time_limit: Duration,
        observation: &mut Observation<'_>,
    ) -> Result<Reply, Problem> {
        let counted = self.caller().reads_are_calls().then(|| CountedRead::of(&request)).flatten();
        let key = self.admit(&mut request, time_limit, observation).await?;
        self.pass.check_shards_of(&request)?;
        let (kept, deadline) = (self.keep(&request), observation.deadline);
        let mut result =
            self.node.link.answer_timed(request, key, bytes, deadline, &mut observation.times).await;
        if let Some(kept) = kept {
            result = Box::pin(kept.outlast_pause(result, key, bytes, deadline)).await;
        }
        let mut reply = result?;
        self.pass.check_shards_after(&reply)?;
        if let Some((read, row)) = counted.as_ref().and_then(|counted| counted.answered(&reply.body)) {
            let contract = || self.contract(&reply.receipt.keyspace);
            let can_watch = || contract().is_some_and(|contract| contract.replication == Replication::Raft);
            let advice =
                self.node.ledger().read(self.node.link.now_ms(), self.caller().name(), read, row, can_watch);
            reply.receipt.hint = reply.receipt.hint.or(advice);
        }
        Ok(reply)
    }

    /// Queues a request, and returns the future of its response. Requests that a task submits one after another reach
    /// the node in that order, even under a rate limit.
    pub async fn submit(
        &self,
        mut request: Box<Request>,
        time_limit: Duration,
    ) -> Result<impl Future<Output = Result<Reply, Problem>> + use<>, Problem> {
        let (recorders, caller) =
            (Cow::Owned(self.node.recorders.clone()), Cow::Owned(self.caller().clone()));
        let mut observation = Observation::new(recorders, caller, time_limit);
        observation.begin(self.caller().api().or(self.serves), &mut request);
        let mut clearance = None;
        if !self.pass.is_plain(&request) {
            let cleared = self.clear_boxed(&mut request, observation.deadline).await;
            clearance = Some(Box::new(cleared.inspect_err(|problem| observation.end(Err(problem)))?));
        }
        let key = self.admit(&mut request, time_limit, &mut observation).await;
        let (kept, deadline) = (self.keep(&request), observation.deadline);
        match key.and_then(|key| Ok((key, self.node.link.submit(request, key, deadline)?))) {
            Ok((key, response)) => Ok(async move {
                let response = async {
                    let result = response.wait(&mut observation.times).await;
                    match kept {
                        Some(kept) => Box::pin(kept.outlast_pause(result, key, 0, deadline)).await,
                        None => result,
                    }
                };
                let mut result = match clearance {
                    None => response.await,
                    Some(clearance) => clearance.attend(response).boxed().await,
                };
                observation.end(result.as_mut().map_err(|problem| &*problem));
                result
            }),
            Err(problem) => {
                observation.end(Err(&problem));
                Err(match clearance {
                    Some(mut clearance) => clearance.failed(problem),
                    None => problem,
                })
            }
        }
    }

    /// The server's own work does not wait for a reshard.
    fn keep(&self, request: &Request) -> Option<Box<KeptRequest>> {
        self.caller().api().or(self.serves).and_then(|_| self.pass.keep(request))
    }

    /// Begins to count a client's request for data.
    fn count(&self, request: &Request) -> Option<CountedRequest> {
        let api = self.caller().api().filter(|_| !matches!(request.op, Op::Catalog(_) | Op::Lost(_)))?;
        self.node.load.count(self, self.caller(), request);
        Some(self.node.traffic.begin(api, &request.keyspace))
    }

    /// Waits for a request's turn, and returns its place in the queue.
    async fn admit(
        &self,
        request: &mut Request,
        time_limit: Duration,
        observation: &mut Observation<'_>,
    ) -> Result<QueueKey, Problem> {
        observation.traffic = self.count(request);
        // During an upgrade, a retry through an old node must have the same fingerprint.
        if !self.has_run_keys && self.cluster_version().has(Feature::Runs) {
            run_keys::confine(&mut request.op)?;
        }
        self.pass.claim_key(request, &mut observation.deadline)?;
        self.pass.claim_lease(request);
        let key = self.caller().queue_key(&request.keyspace);
        // Keep-alives and locks have a flow of their own, so that other requests never cause the loss of a lease or
        // lock.
        let turns @ 1.. = turns(&request.op) else { return Ok(key.apart()) };
        self.node.check_memory()?;
        let wait =
            self.wait_for_turns(&request.keyspace, turns, time_limit)?.max(self.pass.write_delay(request));
        if !wait.is_zero() {
            sleep(wait).await;
            observation.waited();
        }
        Ok(key)
    }

    /// Waiting time of a request under its contract's rate limit.
    fn wait_for_turns(&self, keyspace: &str, turns: u64, time_limit: Duration) -> Result<Duration, Problem> {
        let per_s = self.is_paced.then(|| self.contract(keyspace)?.requests_per_s).flatten();
        let Some(per_s) = per_s else { return Ok(Duration::ZERO) };
        let wait_ms_max = admission::WAIT_MS_MAX.min(time_limit.as_millis() as u64 / 2);
        let mut paces = self.node.paces.lock().unwrap_or_else(PoisonError::into_inner);
        let wait_ms = paces.take(self.node.link.now_ms(), keyspace, per_s.into(), turns, wait_ms_max);
        wait_ms.map(Duration::from_millis).map_err(|retry_after_ms| {
            self.node.metrics.admission.too_fast.inc();
            admission::too_fast(keyspace, per_s, retry_after_ms)
        })
    }

    /// Starts a watch. It ends with an error when the caller may no longer read its keys.
    pub async fn watch(&self, request: WatchRequest) -> Result<WatchHandle, Problem> {
        WatchHandle::begin(self.pass.clone(), request).await
    }

    /// Checks a watch for [`WatchSet::begin_permitted`].
    pub async fn permit_watch(&self, request: WatchRequest) -> Result<PermittedWatch, Problem> {
        self.pass.permit_watch(request).await
    }

    /// A set of watches whose events arrive in one sequence.
    pub fn watch_many(&self) -> WatchSet {
        WatchSet::new(self.pass.clone())
    }

    /// Requests that clients could save. The report names the keys of all clients.
    pub async fn ledger(&self) -> Result<LedgerReport, Problem> {
        self.pass.check_own("read ledger", Need::Root).await?;
        Ok(self.node.ledger().show(self.node.link.now_ms()))
    }

    /// Records calls that the caller saved.
    pub fn calls_saved(&self, calls: u64) {
        self.node.ledger().saved(self.node.link.now_ms(), self.caller().name(), calls);
    }

    /// Status of the node.
    pub fn status(&self) -> BoxFuture<'_, Result<NodeStatus, Problem>> {
        Box::pin(async move {
            self.pass.check_own("read status", Need::Cluster(Action::Monitor)).await?;
            self.node.status().await
        })
    }

    /// The data needed to verify a shard's checkpoint: see [`NodeLink::scrub`].
    pub async fn scrub(&self, keyspace: String, shard: u32, verify: bool) -> Result<Scrub, Problem> {
        let need = match keyspace.as_str() {
            SYSTEM_KEYSPACE => Need::Cluster(Action::Audit),
            keyspace => Need::Copy(keyspace.into()),
        };
        self.pass.check_own("verify", need).await?;
        self.node.link.scrub(keyspace, shard, verify).await
    }

    /// Replaces this node's replica of a keyspace with a snapshot from its leader.
    pub async fn rebuild(&self, keyspace: String) -> Result<(), Problem> {
        let call = Administration {
            action: "rebuild",
            resource: format!("keyspace {keyspace}"),
            frees_space: false,
        };
        self.pass.administer(call, Need::Cluster(Action::Operate), self.node.link.rebuild(keyspace)).await
    }

    /// Returns unused space of the state file to the file system.
    pub fn shrink(&self) -> BoxFuture<'_, Result<ShrinkResult, Problem>> {
        Box::pin(async move {
            let call =
                Administration { action: "shrink", resource: "state file".to_owned(), frees_space: true };
            self.pass.administer(call, Need::Cluster(Action::Operate), self.node.link.shrink()).await
        })
    }

    /// A shard in a checkpoint: see [`node::Node::view_shard`].
    pub async fn view_shard(
        &self,
        keyspace: String,
        shard: u32,
        session: SessionToken,
        index: Option<u64>,
    ) -> Result<ViewOutcome, Problem> {
        self.pass.check_own("copy", Need::Copy(keyspace.as_str().into())).await?;
        self.pass.check_not_system("copy", &keyspace)?;
        self.node.link.view_shard(keyspace, shard, session, index).await
    }

    /// Begins to transfer this node's leadership of a keyspace to another member.
    pub fn transfer_leadership(&self, keyspace: String, to: NodeId) -> BoxFuture<'_, Result<(), Problem>> {
        Box::pin(async move {
            let resource = format!("keyspace {keyspace}, to node {to}");
            // A node whose disk is full can still give up its leaderships.
            let call = Administration { action: "transfer leadership", resource, frees_space: true };
            let need = Need::AdminOrOperator(keyspace.clone().into());
            self.pass
                .administer(call, need, self.node.link.transfer_leadership(keyspace.clone(), to))
                .await?;
            self.keep_leader(keyspace, to).await;
            Ok(())
        })
    }
}
