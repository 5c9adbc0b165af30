//! State that all Redis connections share, and the requests of one client to the node.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::{Arc, Mutex, OnceLock},
    time::Duration,
};

use access::Need;
use bytes::Bytes;
use gateway::{Caller, ClusterPort, Gateway, LogLimit, NodeHandle, RedisDiscovery, Scope};
use node::{Op, Options, Reply, Request};
use redis::{Failure, all_keys};
use tokio::{sync::Semaphore, time::Instant};
use types::{ErrorCode, Problem, SessionToken};

use super::{
    changes::{Feeds, Tracker},
    channels::Channels,
    clients::Clients,
    cluster::{Masters, Sentinel},
    connection::ReadAheadMemory,
    cursors::Cursors,
    functions::FunctionCache,
    key_counts::KeyCounts,
    optimistic::Expiries,
    scripts::ScriptCache,
    stats::Stats,
    turns::Places,
};

/// Time limit of a command. Commands that cannot run are rejected earlier.
pub(super) const TIME_LIMIT: Duration = Duration::from_secs(7);
/// Most scripts that are compiled at once, since each compilation may use a script's whole memory.
const COMPILATIONS_MAX: usize = 2;
/// Most connections that receive or store a large value at once. The others wait, with their values in their sockets.
const UPLOADS_MAX: usize = 16;

/// Settings of the Redis API.
#[derive(Debug)]
pub struct RedisOptions {
    /// Keyspaces by the numbers of their databases.
    pub databases: BTreeMap<u32, String>,
    /// Whether the first write creates the keyspace of a database other than 0.
    pub creates_databases: bool,
    /// Whether a degraded node serves stale reads and provisional writes.
    pub may_degrade: bool,
    /// Whether clients may send scripts.
    pub allows_scripts: bool,
    /// Whether commands give keys a lease instead of a deadline.
    pub expires_by_leases: bool,
    /// Whether errors in an outage begin with `LOADING`.
    pub has_outage_prefix: bool,
    /// Whether the cluster port runs a pipeline's shards at the same time.
    pub divides_pipelines: bool,
    /// The version of Redis in `HELLO` and `INFO`, instead of the version whose commands are served.
    pub reported_version: Option<String>,
    /// The master's name, if the plain port answers as a sentinel.
    pub sentinel: Option<String>,
    /// Whether the plain port calls itself a replica while Sentinel names another master.
    pub has_sentinel_roles: bool,
}

/// A keyspace, with the session of the client that uses it.
#[derive(Clone, Copy, Debug)]
pub(super) struct KeyspaceSession<'a> {
    pub(super) keyspace: &'a str,
    pub(super) token: &'a SessionToken,
}

/// The Redis API, as one login uses it. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct RedisApi {
    shared: Arc<SharedState>,
    /// Set for a client of the cluster port.
    pub(super) masters: Option<Arc<Masters>>,
    caller: Caller,
    /// Kept from the first request on, since each new handle changes counters that all threads share.
    node: OnceLock<NodeHandle>,
    /// Set for a connection with `CLIENT TRACKING ON`.
    pub(super) tracker: Option<Arc<Tracker>>,
}

/// State that all connections of one Redis API share.
#[derive(Debug)]
pub(crate) struct SharedState {
    gateway: Gateway,
    databases: BTreeMap<u32, String>,
    creates_databases: bool,
    /// Held while a database's keyspace is created.
    creation: tokio::sync::Mutex<()>,
    /// The address on which the API listens.
    address: SocketAddr,
    /// A random name of this start of the server.
    run_id: String,
    may_degrade: bool,
    allows_scripts: bool,
    expires_by_leases: bool,
    has_outage_prefix: bool,
    divides_pipelines: bool,
    scripts: Mutex<ScriptCache>,
    compilations: Semaphore,
    functions: FunctionCache,
    uploads: Arc<Semaphore>,
    clients: Arc<Clients>,
    reported_version: Option<String>,
    stats: Stats,
    pub(super) feeds: Feeds,
    http_logged: LogLimit,
    places: Places,
    read_ahead: ReadAheadMemory,
    cursors: Cursors,
    key_counts: KeyCounts,
    expiries: Expiries,
    sentinel: Option<Sentinel>,
    channels: Arc<Channels>,
}

impl SharedState {
    pub(super) fn new(
        gateway: Gateway,
        address: SocketAddr,
        options: RedisOptions,
        channels: Arc<Channels>,
    ) -> SharedState {
        let RedisOptions {
            databases,
            creates_databases,
            may_degrade,
            allows_scripts,
            expires_by_leases,
            has_outage_prefix,
            divides_pipelines,
            sentinel,
            has_sentinel_roles,
            reported_version,
        } = options;
        let sentinel = sentinel.map(|name| {
            Sentinel::new(name, gateway.clone(), channels.clone(), may_degrade, has_sentinel_roles)
        });
        let cursors = Cursors::new(gateway.node_id());
        SharedState {
            feeds: Feeds::new(gateway.node_id(), &databases, creates_databases, channels.clone()),
            gateway,
            key_counts: KeyCounts::new(&databases),
            databases,
            creates_databases,
            creation: tokio::sync::Mutex::default(),
            address,
            run_id: (0..40).map(|_| fastrand::digit(16)).collect(),
            may_degrade,
            allows_scripts,
            expires_by_leases,
            has_outage_prefix,
            divides_pipelines,
            scripts: Mutex::default(),
            compilations: Semaphore::new(COMPILATIONS_MAX),
            functions: FunctionCache::default(),
            uploads: Arc::new(Semaphore::new(UPLOADS_MAX)),
            clients: Arc::default(),
            reported_version,
            stats: Stats::new(),
            http_logged: LogLimit::default(),
            places: Places::default(),
            read_ahead: ReadAheadMemory::new(),
            cursors,
            expiries: Expiries::new(),
            sentinel,
            channels,
        }
    }

    /// Follows the master for Sentinel's clients, until the future is dropped.
    pub(super) async fn follow_master(&self, announced: ClusterPort) {
        if let Some(sentinel) = &self.sentinel {
            let nodes = Masters::new(self.gateway.clone(), RedisDiscovery::Sentinel, self.address, announced);
            sentinel.follow(nodes).await;
        }
    }
}

impl RedisApi {
    pub(super) fn new(shared: Arc<SharedState>, masters: Option<Arc<Masters>>, caller: Caller) -> RedisApi {
        RedisApi { shared, masters, caller, node: OnceLock::new(), tracker: None }
    }

    /// The same API for another login.
    pub(super) fn on_behalf_of(&self, caller: Caller) -> RedisApi {
        RedisApi {
            tracker: self.tracker.clone(),
            ..RedisApi::new(self.shared.clone(), self.masters.clone(), caller)
        }
    }

    pub(super) fn caller(&self) -> &Caller {
        &self.caller
    }

    pub(super) fn divides_pipelines(&self) -> bool {
        self.shared.divides_pipelines && self.masters().is_some()
    }

    pub(super) fn has_outage_prefix(&self) -> bool {
        self.shared.has_outage_prefix
    }

    pub(super) fn gateway(&self) -> &Gateway {
        &self.shared.gateway
    }

    /// The node, for requests on behalf of the client.
    pub(super) fn node(&self) -> Result<&NodeHandle, Problem> {
        if let Some(node) = self.node.get() {
            return Ok(node);
        }
        let node = self.shared.gateway.node(&self.caller)?.charged_by_call();
        Ok(self.node.get_or_init(|| node))
    }

    /// Whether the client has a permission, for filtering a reply.
    pub(super) fn may(&self, need: &Need<'_>) -> bool {
        self.node().is_ok_and(|node| node.may(need))
    }

    /// Whether the client may run every command on keys, so that single commands need no check.
    pub(super) fn may_use_all_keys(&self, keyspace: &str) -> bool {
        self.may(&Need::Root) || all_keys(keyspace).iter().all(|need| self.may(need))
    }

    /// Checks the permissions of a command that sends no request to the node.
    pub(super) async fn check(&self, needs: &[Need<'_>]) -> Result<(), Problem> {
        self.node()?.check(needs).await
    }

    /// Waits for the turn of a command under the user's limits. It precedes the turns of keys, which other users need.
    pub(super) async fn pace(&self) -> Result<(), Failure> {
        let Ok(node) = self.node() else { return Ok(()) };
        node.charge(0).await.map_err(|problem| Failure::from(&problem))
    }

    /// Counts a `PUBLISH` for the user's limits, since it makes no request that the gateway would count.
    pub(super) async fn charge(&self, arguments: &[Bytes]) -> Result<(), Problem> {
        self.node()?.charge(arguments.iter().map(Bytes::len).sum()).await
    }

    /// Checks permissions ahead of a command's requests. Only a denial is audited here, since the gateway checks the
    /// requests too.
    pub(super) async fn permit(&self, needs: &[Need<'_>]) -> Result<(), Problem> {
        if needs.iter().all(|need| self.may(need)) { Ok(()) } else { Box::pin(self.check(needs)).await }
    }

    /// Keyspaces by the numbers of their databases.
    pub(super) fn databases(&self) -> &BTreeMap<u32, String> {
        &self.shared.databases
    }

    pub(super) fn key_counts(&self) -> &KeyCounts {
        &self.shared.key_counts
    }

    pub(super) fn creates_databases(&self) -> bool {
        self.shared.creates_databases
    }

    pub(super) fn creation(&self) -> &tokio::sync::Mutex<()> {
        &self.shared.creation
    }

    pub(super) fn address(&self) -> SocketAddr {
        self.masters().map_or(self.shared.address, Masters::listen_address)
    }

    /// The nodes of the cluster, for a client of the cluster port.
    pub(super) fn masters(&self) -> Option<&Masters> {
        self.masters.as_deref()
    }

    /// This node as a sentinel, for a client of the plain port.
    pub(super) fn sentinel(&self) -> Option<&Sentinel> {
        self.shared.sentinel.as_ref().filter(|_| self.masters.is_none())
    }

    /// Redis' word for the protocol of the client's port.
    pub(super) fn mode(&self) -> &'static str {
        if self.masters.is_some() { "cluster" } else { "standalone" }
    }

    pub(super) fn run_id(&self) -> &str {
        &self.shared.run_id
    }

    pub(super) fn read_ahead(&self) -> &ReadAheadMemory {
        &self.shared.read_ahead
    }

    pub(super) fn allows_scripts(&self) -> bool {
        self.shared.allows_scripts
    }

    pub(super) fn expires_by_leases(&self) -> bool {
        self.shared.expires_by_leases
    }

    pub(super) fn script_cache(&self) -> &Mutex<ScriptCache> {
        &self.shared.scripts
    }

    pub(super) fn compilations(&self) -> &Semaphore {
        &self.shared.compilations
    }

    pub(super) fn function_cache(&self) -> &FunctionCache {
        &self.shared.functions
    }

    pub(super) fn uploads(&self) -> &Arc<Semaphore> {
        &self.shared.uploads
    }

    pub(super) fn places(&self) -> &Places {
        &self.shared.places
    }

    pub(super) fn cursors(&self) -> &Cursors {
        &self.shared.cursors
    }

    pub(super) fn expiries(&self) -> &Expiries {
        &self.shared.expiries
    }

    pub(super) fn channels(&self) -> &Arc<Channels> {
        &self.shared.channels
    }

    pub(super) fn clients(&self) -> &Arc<Clients> {
        &self.shared.clients
    }

    pub(super) fn stats(&self) -> &Stats {
        &self.shared.stats
    }

    pub(super) fn feeds(&self) -> &Feeds {
        &self.shared.feeds
    }

    pub(super) fn reported_version(&self) -> &str {
        self.shared.reported_version.as_deref().unwrap_or(redis::VERSION)
    }

    /// Logs that a client was disconnected because it sent HTTP.
    pub(super) fn log_http(&self, client: SocketAddr) {
        if let Some(left_out) = self.shared.http_logged.admit(std::time::Instant::now()) {
            tracing::warn!(
                %client, left_out,
                "a client of the Redis API sent HTTP and was disconnected: a web page may be trying to send commands"
            );
        }
    }

    /// Whether the configuration allows degraded replies.
    pub(super) fn may_degrade(&self) -> bool {
        self.shared.may_degrade
    }

    /// Sends a request to the node with the keyspace's default options, for a client with this session.
    pub(super) async fn ask(
        &self,
        keyspace: &str,
        op: Op,
        session: &SessionToken,
        deadline: Instant,
    ) -> Result<Reply, Problem> {
        self.ask_with_room(keyspace, op, session, deadline, 0).await
    }

    /// Like [`RedisApi::ask`], but first waits until `bytes` fit into the limit for forwarded requests.
    pub(super) async fn ask_with_room(
        &self,
        keyspace: &str,
        op: Op,
        session: &SessionToken,
        deadline: Instant,
        bytes: usize,
    ) -> Result<Reply, Problem> {
        let time_limit = deadline.saturating_duration_since(Instant::now());
        self.node()?.request_with_room(request(keyspace, op, session), bytes, time_limit).await
    }
}

/// A request with the keyspace's default options, for a client with this session.
pub(super) fn request(keyspace: &str, op: Op, session: &SessionToken) -> Request {
    let options = Options { session: session.clone(), ..Options::default() };
    Request { keyspace: keyspace.to_owned(), op, options }
}

/// The scope of a typed call, for a client with this session.
pub(super) fn scope(keyspace: &str, session: &SessionToken, deadline: Instant) -> Scope {
    let options = Options { session: session.clone(), ..Options::default() };
    Scope::new(keyspace, deadline.saturating_duration_since(Instant::now())).with(options)
}

/// Error for commands whose task ended before it reported their outcome.
pub(super) fn stopped() -> Problem {
    Problem::unknown(
        ErrorCode::Unavailable,
        "the node stopped before it answered",
        "read the key, on another node, before writing again",
    )
}

pub(super) fn no_entropy(error: &getrandom::Error) -> Problem {
    Problem::not_applied(
        ErrorCode::Unavailable,
        format!("the operating system returned no random numbers: {error}"),
        "send it again",
    )
}
