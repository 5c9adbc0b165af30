//! State that all APIs share.

use std::{
    path::{Path, PathBuf},
    sync::{Arc, OnceLock},
    time::{Duration, Instant},
};

use futures_util::future::BoxFuture;
use host::{
    metrics::Metrics,
    peer::PeerTransport,
    run::{Host, Members, NodeView, Observer},
};
use tokio::sync::{Semaphore, watch};
use types::{ClusterId, NodeId, Problem, Timing, phrases::SLOW_LINK};

use crate::{
    access::{AccessCollector, AccessOptions, AccessState, audit::Audit},
    admission::FreeMemory,
    bound_clients::BoundClients,
    caller::{Caller, Connection},
    credentials::{Credentials, CredentialsCollector},
    handle::{NodeHandle, RunningNode},
    member::Member,
    observe::{Locator, Recorders, Tracer},
    runs::{Runs, sweep_forever},
    sites::Sites,
    slow::SlowList,
    streams::{self, FetchBudget, StreamMetrics},
};

/// Memory for values, from their first byte until their response. Beyond it: `OVERLOADED`.
pub const BODIES_BYTES_MAX: u32 = 256 * 1024 * 1024;
/// Media type of [`Gateway::metrics_text`].
pub const METRICS_CONTENT_TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// Settings of a gateway.
#[derive(Debug)]
pub struct GatewayOptions {
    /// This node.
    pub node: NodeId,
    /// The cluster's id.
    pub cluster: ClusterId,
    /// The members in the configuration, with their addresses for clients.
    pub members: Vec<Member>,
    /// The cluster's timing, for join tokens.
    pub timing: Timing,
    /// The certificates for peers; `None` without a port for peers.
    pub peer_tls: Option<host::tls::PeerTls>,
    /// Whether every client of the etcd API may change the members.
    pub etcd_member_changes: bool,
    /// The web sites whose pages may send requests to this node.
    pub sites: Sites,
    /// The data directory.
    pub data_dir: PathBuf,
    /// Whether this node uses TLS for etcd's clients.
    pub etcd_tls: bool,
    /// Free disk space below which writes are rejected.
    pub disk_free_bytes_min: u64,
    /// Free memory below which requests are rejected; 0 disables the check.
    pub memory_reserve_bytes: u64,
    /// The settings by which each API admits clients besides the stored users.
    pub access: AccessOptions,
    /// The duration from which a request is listed as slow.
    pub slow_request_ms: u64,
    /// The exporter of spans, if there is a collector.
    pub tracer: Option<Arc<dyn Tracer>>,
}

/// State that all APIs share. Clones share it.
#[derive(Clone, Debug)]
pub struct Gateway(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    options: GatewayOptions,
    /// The configured sites, or else the node's own addresses.
    known_sites: Sites,
    node: OnceLock<Arc<RunningNode>>,
    credentials: Arc<Credentials>,
    access: Arc<AccessState>,
    audit: Arc<Audit>,
    recorders: Arc<Recorders>,
    started: Instant,
    metrics: Arc<Metrics>,
    stream_metrics: StreamMetrics,
    runs: Runs,
    body_room: Arc<Semaphore>,
    fetch_budget: FetchBudget,
    kafka_warnings: watch::Sender<Vec<String>>,
}

impl Gateway {
    /// A gateway to a node that has not opened its state yet.
    pub fn new(mut options: GatewayOptions, metrics: Arc<Metrics>, credentials: Arc<Credentials>) -> Gateway {
        metrics.register(|registry| {
            registry.register_collector(Box::new(CredentialsCollector(credentials.clone())))
        });
        let audit = Arc::new(Audit::new(options.node, &options.data_dir));
        let setup = std::mem::take(&mut options.access);
        let access = Arc::new(AccessState::new(options.node, &options.data_dir, setup, audit.clone()));
        access.mark_if_unproven();
        let collector = AccessCollector(Arc::downgrade(&access));
        metrics.register(|registry| registry.register_collector(Box::new(collector)));
        let slow = access.peers.slow.get_or_init(|| Arc::new(SlowList::new(options.slow_request_ms))).clone();
        let locator = Locator::new(options.node, options.slow_request_ms, metrics.clone());
        let own = options.members.iter().filter(|member| member.node == options.node.0);
        let own_addresses = own.flat_map(|member| [&member.http, &member.etcd, &member.peer]).flatten();
        Gateway(Arc::new(Inner {
            known_sites: options.sites.or_hosts_of(own_addresses),
            recorders: Arc::new(Recorders::new(slow, locator, options.tracer.take())),
            access,
            audit,
            options,
            node: OnceLock::new(),
            credentials,
            started: Instant::now(),
            kafka_warnings: watch::Sender::default(),
            stream_metrics: metrics.register(StreamMetrics::register),
            runs: metrics.register(Runs::register),
            metrics,
            body_room: Arc::new(Semaphore::new(BODIES_BYTES_MAX as usize)),
            fetch_budget: FetchBudget::default(),
        }))
    }

    /// Admits requests to this host's node from now on. Returns the handle for the server's own work.
    pub fn open(&self, host: &Host) -> NodeHandle {
        self.0.recorders.locator.view.get_or_init(|| host.link().view().clone());
        self.0.audit.open(host.link().clone());
        self.0.access.peer_setups.members.get_or_init(|| host.members().clone());
        self.0.access.open(host.link().clone(), host.transport().map(PeerTransport::handle));
        let memory = FreeMemory::watch(self.0.options.memory_reserve_bytes);
        let node = Arc::new(RunningNode::new(
            host,
            self.0.recorders.clone(),
            self.0.options.members.clone(),
            memory,
            self.0.metrics.clone(),
            self.0.access.clone(),
            self.0.audit.clone(),
        ));
        assert!(self.0.node.set(node.clone()).is_ok(), "a server starts its node once");
        NodeHandle::new(node, Caller::server(""))
    }

    /// The receiver of the phases that the host reports by itself.
    pub fn observer(&self) -> Arc<dyn Observer> {
        self.0.recorders.clone()
    }

    /// The duration from which a request is listed as slow.
    pub fn slow_request_ms(&self) -> u64 {
        self.0.options.slow_request_ms
    }

    /// The round trip from which a link is slow.
    pub fn slow_link(&self) -> Duration {
        self.0.recorders.locator.slow_link
    }

    /// The warning about this node's slow links.
    pub fn slow_link_warning(&self) -> Option<String> {
        let links = self.0.recorders.locator.slow_links();
        let peers = Vec::from_iter(links.iter().map(|(peer, took_ms)| format!("node {peer} ({took_ms} ms)")));
        (!peers.is_empty()).then(|| {
            format!(
                "{SLOW_LINK} {}: check the network and the nodes' load, or raise slow_request_ms",
                peers.join(", ")
            )
        })
    }

    /// The Kafka API's warnings for this node's status.
    pub fn kafka_warnings(&self) -> Vec<String> {
        self.0.kafka_warnings.borrow().clone()
    }

    /// Replaces the Kafka API's warnings.
    pub fn set_kafka_warnings(&self, warnings: Vec<String>) {
        self.0.kafka_warnings.send_replace(warnings);
    }

    /// Compacts the streams of the keyspaces that this node leads, until the future is dropped.
    pub fn compact_streams(self, node: NodeHandle) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            streams::compact_forever(&node, &self.0.fetch_budget, &self.0.stream_metrics).await;
        })
    }

    /// Sweeps and counts the runs of the keyspaces that this node leads, until the future is dropped.
    pub fn sweep_runs(self, node: NodeHandle) -> BoxFuture<'static, ()> {
        Box::pin(async move { sweep_forever(&node, &self.0.fetch_budget, &self.0.runs).await })
    }

    /// The state that all requests about runs share.
    pub fn runs(&self) -> &Runs {
        &self.0.runs
    }

    pub(crate) fn options(&self) -> &GatewayOptions {
        &self.0.options
    }

    pub(crate) fn running(&self) -> Result<&Arc<RunningNode>, Problem> {
        self.0.node.get().ok_or_else(|| self.0.access.not_running())
    }

    /// Sets the error for all requests of a server that will not [open](Gateway::open) its node.
    pub fn stay_closed(&self, refusal: Problem) {
        self.0.access.closure.get_or_init(|| refusal);
    }

    /// The node, for requests on behalf of this caller; an `UNAVAILABLE` error while it starts.
    pub fn node(&self, caller: &Caller) -> Result<NodeHandle, Problem> {
        Ok(NodeHandle::new(self.running()?.clone(), caller.clone()))
    }

    /// The state that the node publishes; an `UNAVAILABLE` error while it starts.
    pub fn view(&self) -> Result<&NodeView, Problem> {
        Ok(self.running()?.link.view())
    }

    /// A sentence for each of the node's threads that has stopped. A node that starts has none.
    pub fn stalls(&self) -> Vec<String> {
        self.view().map(NodeView::stalls).unwrap_or_default()
    }

    /// The members; `None` while the node reads its data directory.
    pub fn known_members(&self) -> Option<&Members> {
        self.0.node.get().map(|node| &*node.members)
    }

    /// Checks that there is memory for a request that is not small.
    pub fn check_memory(&self) -> Result<(), Problem> {
        self.0.node.get().map_or(Ok(()), |node| node.check_memory())
    }

    pub(crate) fn access(&self) -> &Arc<AccessState> {
        &self.0.access
    }

    pub(crate) fn audit(&self) -> &Arc<Audit> {
        &self.0.audit
    }

    pub(crate) fn stream_metrics(&self) -> &StreamMetrics {
        &self.0.stream_metrics
    }

    /// This node.
    pub fn node_id(&self) -> NodeId {
        self.0.options.node
    }

    /// The cluster's id.
    pub fn cluster(&self) -> ClusterId {
        self.0.options.cluster
    }

    /// Whether the configuration lets every client of the etcd API change the members.
    pub fn allows_etcd_member_changes(&self) -> bool {
        self.0.options.etcd_member_changes
    }

    /// The web sites whose pages may send requests on this client's connection. A page that has pointed its own name at
    /// the node has no login, and fails in TLS. Without either protection, only the node's own names are accepted.
    pub fn sites(&self, client: &Caller) -> &Sites {
        let is_exposed =
            |it: &Connection| !it.has_tls && self.access().policies().trusts_the_nameless(it.api);
        if client.connection().is_some_and(is_exposed) { &self.0.known_sites } else { &self.0.options.sites }
    }

    /// Certificates and secrets, with the problems of their files.
    pub fn credentials(&self) -> &Credentials {
        &self.0.credentials
    }

    /// The data directory.
    pub fn data_dir(&self) -> &Path {
        &self.0.options.data_dir
    }

    /// Whether this node uses TLS for etcd's clients. All members then do.
    pub fn etcd_tls(&self) -> bool {
        self.0.options.etcd_tls
    }

    /// Free disk space below which writes are rejected, in bytes.
    pub fn disk_free_bytes_min(&self) -> u64 {
        self.0.options.disk_free_bytes_min
    }

    /// Time since the server started.
    pub fn uptime_ms(&self) -> u64 {
        self.0.started.elapsed().as_millis() as u64
    }

    /// The clients that a reshard would break.
    pub fn bound_clients(&self) -> &BoundClients {
        &self.0.access.peers.bound_clients
    }

    /// The metrics of the process.
    pub fn metrics(&self) -> &Metrics {
        &self.0.metrics
    }

    /// Memory for the records that readers of streams fetch, over all APIs.
    pub fn fetch_budget(&self) -> &FetchBudget {
        &self.0.fetch_budget
    }

    /// Memory for the received parts of requests to this node.
    pub fn body_room(&self) -> &Arc<Semaphore> {
        &self.0.body_room
    }
}
