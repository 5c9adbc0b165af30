//! State that all Redis connections share, and the requests of one client to the node.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use gateway::{Caller, Gateway, LogLimit, NodeHandle, credentials::Secrets};
use node::{Op, Options, Reply, Request};
use tokio::time::Instant;
use types::{ErrorCode, Problem, SessionToken, versions};

use super::{channels::Channels, cursors::Cursors, expiry::Expiries, read_ahead, turns::Places};

/// Time limit of a command. Commands that cannot run are rejected earlier.
pub(super) const TIME_LIMIT: Duration = Duration::from_secs(7);

/// Settings of the Redis API.
#[derive(Debug)]
pub struct RedisOptions {
    /// Keyspaces by the numbers of their databases.
    pub databases: BTreeMap<u32, String>,
    /// The password that clients must send.
    pub password: Option<Secrets>,
    /// Whether a degraded node serves stale reads and provisional writes.
    pub may_degrade: bool,
}

/// The Redis API, as one client uses it. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct Door(Arc<RedisApi>, Caller);

/// State that all connections of one Redis API share.
#[derive(Debug)]
pub(crate) struct RedisApi {
    gateway: Gateway,
    databases: BTreeMap<u32, String>,
    password: Option<Secrets>,
    may_degrade: bool,
    clients: AtomicU64,
    counts: Counts,
    http_logged: LogLimit,
    places: Places,
    read_ahead: read_ahead::ReadAheadMemory,
    cursors: Cursors,
    expiries: Expiries,
    channels: Arc<Channels>,
}

/// Usage counters for `INFO`.
#[derive(Debug, Default)]
pub(super) struct Counts {
    /// Connected clients.
    pub(super) connected: AtomicU64,
    /// Connections since the start.
    pub(super) connections: AtomicU64,
    /// Valid commands since the start.
    pub(super) commands: AtomicU64,
}

/// A connected client, counted until this is dropped.
#[derive(Debug)]
pub(super) struct ClientCount(Door);

impl Drop for ClientCount {
    fn drop(&mut self) {
        self.0.counts().connected.fetch_sub(1, Ordering::Relaxed);
    }
}

impl RedisApi {
    pub(super) fn new(gateway: Gateway, options: RedisOptions, channels: Arc<Channels>) -> RedisApi {
        let RedisOptions { databases, password, may_degrade } = options;
        let cursors = Cursors::new(gateway.node_id());
        RedisApi {
            gateway,
            databases,
            password,
            may_degrade,
            clients: AtomicU64::new(0),
            counts: Counts::default(),
            http_logged: LogLimit::default(),
            places: Places::default(),
            read_ahead: read_ahead::ReadAheadMemory::new(),
            cursors,
            expiries: Expiries::new(),
            channels,
        }
    }
}

impl Door {
    pub(super) fn new(api: Arc<RedisApi>, caller: Caller) -> Door {
        Door(api, caller)
    }

    pub(super) fn gateway(&self) -> &Gateway {
        &self.0.gateway
    }

    /// The node, for requests on behalf of the client.
    pub(super) fn node(&self) -> Result<NodeHandle, Problem> {
        self.0.gateway.node(&self.1)
    }

    /// Keyspaces by the numbers of their databases.
    pub(super) fn databases(&self) -> &BTreeMap<u32, String> {
        &self.0.databases
    }

    pub(super) fn read_ahead(&self) -> &read_ahead::ReadAheadMemory {
        &self.0.read_ahead
    }

    pub(super) fn places(&self) -> &Places {
        &self.0.places
    }

    pub(super) fn cursors(&self) -> &Cursors {
        &self.0.cursors
    }

    pub(super) fn expiries(&self) -> &Expiries {
        &self.0.expiries
    }

    pub(super) fn channels(&self) -> &Arc<Channels> {
        &self.0.channels
    }

    pub(super) fn counts(&self) -> &Counts {
        &self.0.counts
    }

    /// Counts a client.
    pub(super) fn connected(&self) -> ClientCount {
        self.counts().connected.fetch_add(1, Ordering::Relaxed);
        self.counts().connections.fetch_add(1, Ordering::Relaxed);
        ClientCount(self.clone())
    }

    /// Logs that a client was disconnected because it sent HTTP.
    pub(super) fn log_http(&self, client: SocketAddr) {
        if let Some(left_out) = self.0.http_logged.admit(std::time::Instant::now()) {
            tracing::warn!(
                %client, left_out,
                "a client of the Redis API sent HTTP and was disconnected: a web page may be trying to send commands"
            );
        }
    }

    /// Whether the cluster's version is at least 2, so that all nodes support the formats of that version.
    pub(super) fn is_new(&self) -> bool {
        self.gateway().view().is_ok_and(|node| node.cluster_version() >= versions::SECOND)
    }

    /// Whether the configuration allows degraded replies.
    pub(super) fn may_degrade(&self) -> bool {
        self.0.may_degrade
    }

    pub(super) fn has_password(&self) -> bool {
        self.0.password.is_some()
    }

    /// Whether this is the password.
    pub(super) fn admits(&self, password: &[u8]) -> bool {
        self.0.password.as_ref().is_some_and(|known| known.contain(password))
    }

    /// The number of a new connection.
    pub(super) fn next_client(&self) -> u64 {
        self.0.clients.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// Sends a request to the node with the keyspace's default options, for a client with this session.
    pub(super) async fn ask(
        &self,
        keyspace: &str,
        op: Op,
        seen: &SessionToken,
        deadline: Instant,
    ) -> Result<Reply, Problem> {
        self.ask_with_room(keyspace, op, seen, deadline, 0).await
    }

    /// Like [`Door::ask`], but first waits until `bytes` fit into the limit for forwarded requests.
    pub(super) async fn ask_with_room(
        &self,
        keyspace: &str,
        op: Op,
        seen: &SessionToken,
        deadline: Instant,
        bytes: usize,
    ) -> Result<Reply, Problem> {
        let options = Options { session: seen.clone(), ..Options::default() };
        let request = Request { keyspace: keyspace.to_owned(), op, options };
        let time_limit = deadline.saturating_duration_since(Instant::now());
        self.node()?.request_with_room(request, bytes, time_limit).await
    }
}

/// Error for commands whose task ended before it reported their outcome.
pub(super) fn stopped() -> Problem {
    Problem::unknown(
        ErrorCode::Unavailable,
        "the node stopped before it answered",
        "read the key, on another node, before writing again",
    )
}

/// Error for a response that does not match the request.
pub(super) fn unexpected() -> Problem {
    Problem::unknown(
        ErrorCode::UnsupportedVersion,
        "the node's response does not match the request",
        "check that all nodes run compatible releases",
    )
}
