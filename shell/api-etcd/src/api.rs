//! State that all services of the etcd API share.

use std::{sync::Arc, time::Duration};

use access::{Action, Need, Span};
use etcd::{
    error::{INVALID_AUTH_TOKEN, PERMISSION_DENIED, Refused, USER_EMPTY, USER_NOT_FOUND},
    pb::etcdserverpb::ResponseHeader,
    revision,
};
use gateway::{Caller, Gateway, NodeHandle, NodeView, ReplicaView, Scope, WatchHandle};
use keyspace::{Query, QueryAnswer};
use node::{NodeStatus, Op, Reply, Request};
use tonic::{Code, Status};
use types::{ErrorCode, NodeId, Problem, Receipt, topology::NodeState, unexpected};

use super::{call::Call, health};
use crate::{member_id::member_id, memory::ResponseMemory, metrics::EtcdMetrics};

/// Longest problem in metadata. A denial can name a long key, and gRPC's clients drop a status with more than 8 KiB.
const PROBLEM_BYTES_MAX: usize = 6 * 1024;

/// State of one etcd API. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct EtcdApi(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    gateway: Gateway,
    keyspace: String,
    cluster_id: u64,
    progress_every: Duration,
    metrics: Arc<EtcdMetrics>,
    buffer_memory: ResponseMemory,
}

impl EtcdApi {
    /// An etcd API for this keyspace. `progress_every` is the interval of progress notifications.
    pub(crate) fn new(gateway: Gateway, keyspace: String, progress_every: Duration) -> EtcdApi {
        let cluster_id = u64::from_be_bytes(std::array::from_fn(|at| gateway.cluster().0[at]));
        let metrics =
            EtcdMetrics::add(&gateway, keyspace.clone(), &[etcd_rpc::METHODS, &health::METHODS].concat());
        EtcdApi(Arc::new(Inner {
            gateway,
            keyspace,
            cluster_id,
            progress_every,
            metrics,
            buffer_memory: ResponseMemory::new(),
        }))
    }

    /// Memory for watches' previous versions, and for long JSON. Ranges have their own, so these delay no other range.
    pub(super) fn buffer_memory(&self) -> &ResponseMemory {
        &self.0.buffer_memory
    }

    /// Metrics for etcd's dashboards.
    pub(super) fn metrics(&self) -> &EtcdMetrics {
        &self.0.metrics
    }

    /// The keyspace that the API serves.
    pub(super) fn keyspace(&self) -> &str {
        &self.0.keyspace
    }

    /// The error of calls on keys, if the keyspace has several shards.
    pub(super) fn shards_refusal(&self) -> Option<Problem> {
        self.0.gateway.etcd_shards_refusal(self.keyspace())
    }

    /// The node, for requests on behalf of this caller.
    pub(super) fn node(&self, caller: &Caller) -> Result<NodeHandle, Status> {
        self.0.gateway.node(caller).map_err(|problem| status(&problem))
    }

    /// The node, for the requests of this call.
    pub(super) fn handle(&self, call: &Call) -> Result<NodeHandle, Status> {
        let node = self.node(&call.caller)?;
        Ok(if call.needs.is_empty() { node } else { node.under(call.needs.clone()) })
    }

    /// Checks permissions ahead of a call's requests, since a denial precedes the call's other errors.
    pub(super) async fn check(&self, call: &Call, needs: &[Need<'_>]) -> Result<(), Status> {
        self.node(&call.caller)?.check(needs).await.map_err(|problem| call.status(&problem))
    }

    /// Checks the permission for a call that needs the role root in etcd.
    pub(super) async fn check_role(&self, call: &Call, need: Need<'_>) -> Result<(), Status> {
        let Err(problem) = self.node(&call.caller)?.check(&[need]).await else { return Ok(()) };
        // A certificate can name a user who does not exist.
        let name = call.caller.user().filter(|_| call.caller.is_of_old_scheme());
        let is_unknown = name.is_some_and(|name| self.0.gateway.etcd_store().user(name).is_none());
        Err(match problem.code {
            ErrorCode::PermissionDenied if is_unknown => status_as(USER_NOT_FOUND, &problem),
            _ => call.status(&problem),
        })
    }

    /// Checks the actions on the keys of a lock or an election, and returns the call for its requests.
    pub(super) async fn admit(&self, call: Call, actions: &[Action], keys: Span<'_>) -> Result<Call, Status> {
        let need = |action: &Action| Need::keys(*action, self.keyspace(), keys.clone()).into_owned();
        let needs: Vec<_> = actions.iter().map(need).collect();
        self.check(&call, &needs).await?;
        Ok(call)
    }

    /// The state that the node publishes; `None` while it starts.
    pub(super) fn view(&self) -> Option<&NodeView> {
        self.0.gateway.view().ok()
    }

    /// Whether a node is a voter or a data node, as far as this node knows.
    pub(super) fn is_full_member(&self, node: NodeId) -> bool {
        let state =
            self.view().and_then(|view| view.topology().borrow().nodes.get(&node).map(|record| record.state));
        matches!(state, Some(NodeState::Active | NodeState::Data))
    }

    /// Whether a node is a standby node. It is listed as a learner, although it serves all requests.
    pub(super) fn is_standby(&self, node: NodeId) -> bool {
        self.view().is_some_and(|view| view.topology().borrow().is_standby(node))
    }

    /// Whether this node is a learner to etcd's clients: it still joins, or it leaves.
    pub(super) fn is_learner(&self) -> bool {
        self.view().is_some() && !self.is_full_member(self.0.gateway.node_id())
    }

    /// The gateway to the node.
    pub(super) fn gateway(&self) -> &Gateway {
        &self.0.gateway
    }

    /// The node and the scope for a typed call with this call's options.
    pub(super) fn target(&self, call: &Call) -> Result<(NodeHandle, Scope), Status> {
        Ok((self.handle(call)?, call.scope(self.keyspace())))
    }

    /// Runs a query with the call's options.
    pub(super) async fn query(&self, call: &Call, query: Query) -> Result<(QueryAnswer, Receipt), Status> {
        let (node, scope) = self.target(call)?;
        node.query(scope, query).await.map_err(|problem| call.status(&problem))
    }

    /// Sends any request with the call's options, once `bytes` of it fit into the limit for forwarded requests.
    pub(super) async fn ask(&self, call: &Call, op: Op, bytes: usize) -> Result<Reply, Status> {
        let proposal = matches!(op, Op::Command(_) | Op::Once(..)).then(|| self.proposal());
        let request = Request { keyspace: self.0.keyspace.clone(), op, options: call.options.clone() };
        let reply = self.handle(call)?.request_with_room(request, bytes, call.time_limit).await;
        reply.map_err(|problem| match proposal {
            Some(proposal) => proposal.failed(call, &problem),
            None => call.status(&problem),
        })
    }

    /// Counts a change as pending.
    pub(super) fn proposal(&self) -> Proposal<'_> {
        self.0.metrics.proposals_pending.inc();
        Proposal(&self.0.metrics)
    }

    /// Status of this node, and of a replica of the keyspace's first shard.
    pub(super) async fn known(&self, call: &Call) -> Result<(NodeStatus, ReplicaView), Status> {
        self.with_replica(self.handle(call)?.status().await.map_err(|problem| call.status(&problem))?).await
    }

    /// A status of this node, with its replica of the keyspace's first shard, or else with the leader's replica.
    pub(super) async fn with_replica(&self, known: NodeStatus) -> Result<(NodeStatus, ReplicaView), Status> {
        let replica = self.gateway().first_replica(&known, self.keyspace()).await;
        let replica = replica.ok_or_else(|| {
            status(&Problem::not_applied(
                ErrorCode::KeyspaceNotFound,
                format!("keyspace {:?} does not exist on this node", self.keyspace()),
                "create it (quorate keyspace create), or set `etcd_keyspace` to one that exists",
            ))
        })?;
        Ok((known, replica.map_err(|problem| status(&problem))?))
    }

    /// Begins a watch.
    pub(super) async fn watch(
        &self,
        call: &Call,
        request: node::WatchRequest,
    ) -> Result<WatchHandle, Status> {
        self.node(&call.caller)?.watch(request).await.map_err(|problem| call.status(&problem))
    }

    /// Interval of progress notifications for idle watches.
    pub(super) fn progress_every(&self) -> Duration {
        self.0.progress_every
    }

    /// Header of a response with this receipt. `member_id` is this node, even if another one decided.
    pub(super) fn header(&self, receipt: &Receipt) -> ResponseHeader {
        ResponseHeader {
            revision: receipt.revision.map_or(0, revision::shown),
            raft_term: receipt.term,
            ..self.plain_header()
        }
    }

    /// Header of a response that does not concern keys.
    pub(super) fn plain_header(&self) -> ResponseHeader {
        ResponseHeader {
            cluster_id: self.0.cluster_id,
            member_id: member_id(self.0.gateway.node_id()),
            revision: 0,
            raft_term: 0,
        }
    }
}

/// A change that waits for its commit. Dropping it ends its count as pending.
pub(super) struct Proposal<'a>(&'a EtcdMetrics);

impl Proposal<'_> {
    /// Counts the failures that etcd counts: no leader accepted the change, or it was not committed in time.
    pub fn failed(self, call: &Call, problem: &Problem) -> Status {
        use ErrorCode::{DeadlineExceeded, NoQuorum, NotLeader, Unavailable};
        if matches!(problem.code, DeadlineExceeded | NoQuorum | NotLeader | Unavailable) {
            self.0.proposals_failed.inc();
        }
        call.status(problem)
    }
}

impl Drop for Proposal<'_> {
    fn drop(&mut self) {
        self.0.proposals_pending.dec();
    }
}

/// The gRPC status of a problem, with etcd's message. The problem itself is in the metadata `quorate-problem` as
/// JSON.
pub(super) fn status(problem: &Problem) -> Status {
    if problem.code == ErrorCode::UnsupportedVersion && *problem == unexpected() {
        return mismatch();
    }
    status_as(Refused::from(problem), problem)
}

/// Like [`status`], with this code and message.
pub(super) fn status_as(error: Refused, problem: &Problem) -> Status {
    let mut status = refused(error);
    let json = serde_json::to_vec(problem).expect("a problem is plain data");
    if json.len() <= PROBLEM_BYTES_MAX
        && let Ok(value) = tonic::metadata::AsciiMetadataValue::try_from(json)
    {
        status.metadata_mut().insert("quorate-problem", value);
    }
    if let Some(wait_ms) = problem.retry_after_ms {
        // Waiting time that gRPC's own retries use (gRFC A6).
        status.metadata_mut().insert("grpc-retry-pushback-ms", wait_ms.into());
    }
    status
}

/// The gRPC status of an error.
pub(super) fn refused(refused: Refused) -> Status {
    Status::new(Code::from_i32(refused.code as i32), refused.message)
}

/// Whether a call has failed for lack of a valid token or of a permission.
pub(super) fn is_denial(status: &Status) -> bool {
    [PERMISSION_DENIED, INVALID_AUTH_TOKEN, USER_EMPTY]
        .iter()
        .any(|denial| denial.message == status.message())
}

/// The status of [`unexpected`]. Its code is `INTERNAL`, which etcd's clients do not retry.
pub(super) fn mismatch() -> Status {
    tracing::error!("the node's response does not match the request");
    Status::internal(format!("quorate: {}", unexpected().message))
}

/// Time limit of a call without one of its own: the limit of a proposal in etcd (5 s plus two elections).
pub(super) const TIME_LIMIT_DEFAULT: Duration = Duration::from_secs(7);
