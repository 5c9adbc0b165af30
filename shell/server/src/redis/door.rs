//! State that all Redis connections share.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use node::{Op, Options, Reply, Request};
use tokio::time::Instant;
use types::{ErrorCode, Problem, SessionToken, versions};

use super::{channels::Channels, cursors::Cursors, expiry::Expiries, read_ahead, turns::Places};
use crate::{credentials::Secrets, http::AppState, log_limit::LogLimit};

/// Time limit of a command. Commands that cannot run are rejected earlier.
pub(super) const TIME_LIMIT: Duration = Duration::from_secs(7);

/// State of one Redis API. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct Door(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    state: AppState,
    databases: BTreeMap<u32, String>,
    password: Option<Secrets>,
    may_degrade: bool,
    clients: AtomicU64,
    counts: Counts,
    http_logged: LogLimit,
    places: Places,
    read_ahead: read_ahead::Room,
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
pub(super) struct Connected(Door);

impl Drop for Connected {
    fn drop(&mut self) {
        self.0.counts().connected.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Door {
    /// A Redis API for these keyspaces. Clients must send the password, if there is one.
    pub(crate) fn new(
        state: AppState,
        databases: BTreeMap<u32, String>,
        password: Option<Secrets>,
        may_degrade: bool,
        channels: Arc<Channels>,
    ) -> Door {
        let cursors = Cursors::new(state.node_id());
        Door(Arc::new(Inner {
            state,
            databases,
            password,
            may_degrade,
            clients: AtomicU64::new(0),
            counts: Counts::default(),
            http_logged: LogLimit::default(),
            places: Places::default(),
            read_ahead: read_ahead::Room::new(),
            cursors,
            expiries: Expiries::new(),
            channels,
        }))
    }

    pub(super) fn state(&self) -> &AppState {
        &self.0.state
    }

    /// Keyspaces by the numbers of their databases.
    pub(super) fn databases(&self) -> &BTreeMap<u32, String> {
        &self.0.databases
    }

    pub(super) fn read_ahead(&self) -> &read_ahead::Room {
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
    pub(super) fn connected(&self) -> Connected {
        self.counts().connected.fetch_add(1, Ordering::Relaxed);
        self.counts().connections.fetch_add(1, Ordering::Relaxed);
        Connected(self.clone())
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
        self.state().node().is_ok_and(|node| node.cluster_version() >= versions::SECOND)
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
        self.0.state.node()?.request_with_room(request, bytes, time_limit).await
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
