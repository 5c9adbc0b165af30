//! State that all handlers share.

use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::{Arc, OnceLock},
    time::Instant,
};

use axum::http::HeaderValue;
use tokio::sync::Semaphore;
use types::{ClusterId, ErrorCode, NodeId, Problem};

use super::{admission::Tokens, backup::BACKUPS_MAX, body::BODIES_BYTES_MAX};
use crate::{
    config::{ConfigError, Member, ServerConfig},
    credentials::Credentials,
    members::Members,
    metrics::Metrics,
    run::NodeHandle,
    sites::Sites,
    streams::FetchBudget,
};

/// State that all handlers share. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct AppState(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    node: OnceLock<NodeHandle>,
    members_known: OnceLock<Arc<Members>>,
    node_id: NodeId,
    cluster: ClusterId,
    members: Vec<Member>,
    zone: Option<HeaderValue>,
    tokens: Tokens,
    credentials: Arc<Credentials>,
    sites: Sites,
    data_dir: PathBuf,
    etcd_tls: bool,
    disk_free_bytes_min: u64,
    http: SocketAddr,
    started: Instant,
    metrics: Arc<Metrics>,
    body_room: Arc<Semaphore>,
    backups: Arc<Semaphore>,
    fetch_budget: FetchBudget,
}

impl AppState {
    /// State of a node that does not run yet.
    pub(crate) fn new(
        config: &ServerConfig,
        http: SocketAddr,
        metrics: Arc<Metrics>,
        tokens: Tokens,
        credentials: Arc<Credentials>,
    ) -> Result<AppState, ConfigError> {
        Ok(AppState(Arc::new(Inner {
            node: OnceLock::new(),
            members_known: OnceLock::new(),
            node_id: config.node_id(),
            cluster: config.cluster_id()?,
            members: config.announced(),
            tokens,
            credentials,
            sites: Sites::new(config.allowed_hosts.as_deref()),
            zone: config.zone().and_then(|zone| HeaderValue::from_str(zone).ok()),
            data_dir: config.data_dir.clone(),
            etcd_tls: config.etcd_tls.is_some(),
            disk_free_bytes_min: config.limits.limits().disk_free_bytes_min,
            http,
            started: Instant::now(),
            metrics,
            body_room: Arc::new(Semaphore::new(BODIES_BYTES_MAX as usize)),
            backups: Arc::new(Semaphore::new(BACKUPS_MAX)),
            fetch_budget: FetchBudget::default(),
        })))
    }

    /// Sets the node, which runs from now on.
    pub(crate) fn set_node(&self, node: NodeHandle) {
        assert!(self.0.node.set(node).is_ok(), "a server starts its node once");
    }

    /// Sets the members, which are known once the data directory was read.
    pub(crate) fn set_members(&self, members: Arc<Members>) {
        assert!(self.0.members_known.set(members).is_ok(), "a server reads its data directory once");
    }

    /// The members; `None` while the node reads its data directory.
    pub(crate) fn known_members(&self) -> Option<&Arc<Members>> {
        self.0.members_known.get()
    }

    /// The node; an `UNAVAILABLE` error while it starts.
    pub(crate) fn node(&self) -> Result<&NodeHandle, Problem> {
        self.0.node.get().ok_or_else(|| {
            Problem::not_applied(
                ErrorCode::Unavailable,
                "this node is still reading its log and state from disk",
                "wait until GET /readyz returns 200, or use another node",
            )
        })
    }

    /// Like [`AppState::node`], but also an error if the other members reject this node's disk.
    pub(crate) fn accepted_node(&self) -> Result<&NodeHandle, Problem> {
        match self.known_members().and_then(|members| members.refusal()) {
            Some(reason) => Err(Problem::not_applied(ErrorCode::Unavailable, reason, "use another node")),
            None => self.node(),
        }
    }

    pub(crate) fn node_id(&self) -> NodeId {
        self.0.node_id
    }

    pub(crate) fn cluster(&self) -> ClusterId {
        self.0.cluster
    }

    /// All members, with their addresses for clients.
    pub(crate) fn members(&self) -> &[Member] {
        &self.0.members
    }

    /// This node's zone, if it is configured.
    pub(crate) fn zone(&self) -> Option<&HeaderValue> {
        self.0.zone.as_ref()
    }

    pub(super) fn tokens(&self) -> &Tokens {
        &self.0.tokens
    }

    /// The web sites whose pages may send requests to this node.
    pub(crate) fn sites(&self) -> &Sites {
        &self.0.sites
    }

    /// Certificates and secrets, with the problems of their files.
    pub(crate) fn credentials(&self) -> &Credentials {
        &self.0.credentials
    }

    /// The data directory.
    pub(crate) fn data_dir(&self) -> &Path {
        &self.0.data_dir
    }

    /// Whether this node uses TLS for etcd's clients. All members then do.
    pub(crate) fn etcd_tls(&self) -> bool {
        self.0.etcd_tls
    }

    /// Free disk space below which writes are rejected, in bytes.
    pub(crate) fn disk_free_bytes_min(&self) -> u64 {
        self.0.disk_free_bytes_min
    }

    pub(crate) fn http(&self) -> SocketAddr {
        self.0.http
    }

    pub(crate) fn uptime_ms(&self) -> u64 {
        self.0.started.elapsed().as_millis() as u64
    }

    pub(crate) fn metrics(&self) -> &Metrics {
        &self.0.metrics
    }

    /// Counts calls that a client saved with a batch or a pipeline.
    pub(crate) fn calls_saved(&self, by: &'static str, calls: u64) {
        self.0.metrics.http.calls_saved(by, calls);
        if let Ok(node) = self.node() {
            node.calls_saved(calls);
        }
    }

    /// Checks that there is memory for a request that is not small.
    pub(crate) fn check_memory(&self) -> Result<(), Problem> {
        self.node().map_or(Ok(()), NodeHandle::check_memory)
    }

    /// Permits for backups that are read concurrently.
    pub(crate) fn backups(&self) -> &Arc<Semaphore> {
        &self.0.backups
    }

    /// Memory for the records that readers of streams fetch, over all APIs.
    pub(crate) fn fetch_budget(&self) -> &FetchBudget {
        &self.0.fetch_budget
    }

    /// Memory for the received parts of requests to this node.
    pub(crate) fn body_room(&self) -> &Arc<Semaphore> {
        &self.0.body_room
    }
}
