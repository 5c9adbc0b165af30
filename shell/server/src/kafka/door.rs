//! The listener, and the state that all Kafka connections share.

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    thread::available_parallelism,
    time::{Duration, Instant},
};

use kafka::{messages::Broker, settings::Settings};
use tokio::{net::TcpListener, sync::Semaphore, time::timeout};

use super::{
    Close, Leader, call::Session, connection, frames::Frames, groups::Coordinator, keyspace::Keyspace,
    workers::Workers,
};
use crate::{
    config::{KafkaDoor, ServerConfig},
    connections::{Client, Protocol, Server, Socket, Stopped},
    error::ServerError,
    http::AppState,
    log_limit::LogLimit,
    metrics::KafkaMetrics,
    run::{NodeHandle, bind},
    tls::{DoorTls, NO_PROTOCOLS},
};

/// Memory for the large requests of all connections. Further requests wait unread.
const REQUESTS_BYTES_MAX: usize = 128 * 1024 * 1024;
/// Maximum number of threads that check batches. Each may hold a decompressed batch.
const VERIFIERS_MAX: usize = 8;
/// Threads that check passwords.
const HASHERS: usize = 2;
/// Longest time from an election to the start of the coordinator, if no client starts it.
const COORDINATE_AFTER: Duration = Duration::from_secs(1);

/// A bound port. Its clients wait until the node runs.
pub(crate) struct Listener {
    socket: TcpListener,
    address: SocketAddr,
    tls: Option<DoorTls>,
    config: KafkaDoor,
    brokers: Vec<Broker>,
}

impl Listener {
    /// Binds the port, if the configuration enables the API.
    pub(crate) async fn bind(server: &ServerConfig) -> Result<Option<Listener>, ServerError> {
        let Some(config) = server.kafka.clone() else { return Ok(None) };
        let tls = config.tls.as_ref().map(|files| DoorTls::load(files, NO_PROTOCOLS)).transpose()?;
        let socket = bind(&config.listen).await?;
        let address = socket
            .local_addr()
            .map_err(|source| ServerError::Address { address: config.listen.clone(), source })?;
        let brokers = config.brokers(server, address.port())?;
        Ok(Some(Listener { socket, address, tls, config, brokers }))
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.address
    }

    pub(crate) fn tls(&self) -> &Option<DoorTls> {
        &self.tls
    }

    pub(crate) fn serve(self, state: AppState, node: NodeHandle, connections_max: usize) -> Server {
        let Listener { socket, tls, config, brokers, .. } = self;
        Server::start(socket, tls, connections_max, |stopped| {
            let door = Arc::new(Door {
                keyspace: Arc::new(Keyspace::new(&state, node, config.keyspace.clone(), stopped.clone())),
                groups: Coordinator::new(config.initial_rebalance_delay_ms),
                verifiers: Workers::new(available_parallelism().map_or(1, usize::from).min(VERIFIERS_MAX)),
                hashers: Workers::new(HASHERS),
                memory: Arc::new(Semaphore::new(REQUESTS_BYTES_MAX)),
                connections: AtomicU64::new(1),
                closes_logged: LogLimit::default(),
                state,
                config,
                brokers,
            });
            tokio::spawn(coordinate(door.clone(), stopped));
            door
        })
    }
}

/// State of one Kafka API.
pub(super) struct Door {
    state: AppState,
    config: KafkaDoor,
    brokers: Vec<Broker>,
    keyspace: Arc<Keyspace>,
    groups: Coordinator,
    verifiers: Workers,
    hashers: Workers,
    memory: Arc<Semaphore>,
    connections: AtomicU64,
    closes_logged: LogLimit,
}

impl Door {
    pub(super) fn state(&self) -> &AppState {
        &self.state
    }

    pub(super) fn config(&self) -> &KafkaDoor {
        &self.config
    }

    /// All members, whether they run or not.
    pub(super) fn brokers(&self) -> &[Broker] {
        &self.brokers
    }

    pub(super) fn keyspace(&self) -> &Arc<Keyspace> {
        &self.keyspace
    }

    pub(super) fn groups(&self) -> &Coordinator {
        &self.groups
    }

    pub(super) fn verifiers(&self) -> &Workers {
        &self.verifiers
    }

    pub(super) fn hashers(&self) -> &Workers {
        &self.hashers
    }

    pub(super) fn metrics(&self) -> &KafkaMetrics {
        &self.state.metrics().kafka
    }

    pub(super) fn settings(&self) -> Settings {
        Settings::new(self.brokers.len(), self.config.default_partitions)
    }
}

/// Starts the coordinator in each term that this node leads, so that silent members expire even without requests.
async fn coordinate(door: Arc<Door>, mut stopped: Stopped) {
    while timeout(COORDINATE_AFTER, stopped.wait()).await.is_err() {
        if let Ok(leader) = Leader::of(&door.keyspace).await {
            door.groups.begin(&leader);
            leader.lost().await;
        }
    }
}

fn admits(config: &KafkaDoor, client: &Client) -> bool {
    let is_local = client.address.ip().to_canonical().is_loopback();
    config.sasl || config.allow_anonymous || client.certificate.is_some() || is_local
}

impl Protocol for Arc<Door> {
    const DOOR: &'static str = "Kafka";
    /// 0 selects the operating system's default; `frames` limits the time of a write.
    const WRITE_TIMEOUT_MS: u32 = 0;

    async fn speak(self, stream: Box<dyn Socket>, client: Client, stopped: Stopped) {
        self.metrics().connections.inc();
        let close = if admits(&self.config, &client) {
            let number = self.connections.fetch_add(1, Ordering::Relaxed);
            let session = Session::new(self.clone(), client.address.ip(), number);
            connection::serve(Frames::new(stream, self.memory.clone(), stopped), session).await
        } else {
            Close::Denied(
                "it is anonymous and on another machine; set `sasl` or `allow_anonymous` in [kafka]",
            )
        };
        self.metrics().disconnected(close.reason());
        let client = client.address;
        if !close.needs_attention() {
            tracing::debug!(%client, "a Kafka connection ended: {close}");
        } else if let Some(left_out) = self.closes_logged.admit(Instant::now()) {
            tracing::warn!(%client, left_out, "closed a Kafka connection: {close}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn anonymous_clients_of_other_machines_need_a_setting() {
        let client = |address: &str| Client { address: address.parse().unwrap(), certificate: None };
        let (config, remote) = (KafkaDoor::default(), client("192.0.2.1:1"));
        assert!(admits(&config, &client("[::ffff:127.0.0.1]:1")) && !admits(&config, &remote));
        assert!(admits(&KafkaDoor { allow_anonymous: true, ..config }, &remote));
    }
}
