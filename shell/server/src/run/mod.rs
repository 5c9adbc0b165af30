//! A running server: threads of its own (node, log, store, lanes), and peers and APIs on tokio.
//!
//! The channels to the log and store threads have no limit of their own, since the node's limits bound their
//! content. Batches wait for one sync. They contain at most the entries that groups have proposed and not applied
//! (`Limits::unapplied_bytes_max`), the entries that leaders sent (Raft's window of messages in flight), and votes.
//! There is at most one checkpoint for each store and one installation for each group.
//!
//! The parts start in an order that finds mistakes early: the data directory's lock, the ports, the identity of the
//! data, the log, the store, the node, its peers. HTTP responds with `UNAVAILABLE` until the node runs.

mod allocator;
mod clock;
mod degradation;
mod descriptors;
mod event_log;
mod handle;
mod inbox;
mod lanes;
mod leadership;
mod log_thread;
mod node_thread;
mod recover;
mod rounds;
mod shared;
mod sharing;
mod stop;
mod store_thread;
mod verifying;
mod watch_queue;
mod watching;

use std::{collections::BTreeMap, future::Future, io, net::SocketAddr, sync::Arc, thread, time::Duration};

use node::Input;
use storage::Files;
use tokio::{
    net::{TcpListener, lookup_host},
    sync::watch,
    task::{JoinSet, spawn_blocking},
};
use types::{ClusterId, NodeId};
use wire::{PeerBody, PeerMessage};

use crate::{
    admission::Memory,
    config::{ClientCertificates, ConfigError, Member, RedisDoor, ServerConfig},
    credentials::{self, Credentials, Secrets},
    disk::DataDir,
    error::ServerError,
    etcd::{self, Door},
    http::{self, AppState},
    kafka,
    members::Members,
    metrics::Metrics,
    peer::{self, Disks, EventSink, PeerEvent, PeerListener, PeerOptions, PeerTimeouts, PeerTransport},
    redis, streams,
    tls::{DoorTls, HTTP_1, HTTP_2_AND_1, NO_PROTOCOLS, PeerTls},
};
use clock::Clock;
use inbox::Inbox;

pub(crate) use degradation::Decisions;
pub(crate) use handle::NodeHandle;
pub(crate) use inbox::Scrub;
pub(crate) use leadership::Lead;
pub use stop::{EXIT_BROKEN_INVARIANT, EXIT_DISK};
pub(crate) use watching::{ManyWatching, Watching};

/// A running server. It may not know a leader yet; `/readyz` reports when it does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ready {
    /// Id of this node.
    pub node: NodeId,
    /// Id of the cluster.
    pub cluster: ClusterId,
    /// Id of this process.
    pub pid: u32,
    /// Address of the HTTP API.
    pub http: SocketAddr,
    /// Address of the etcd API, if it is on.
    pub etcd: Option<SocketAddr>,
    /// Address of the Redis API, if it is on.
    pub redis: Option<SocketAddr>,
    /// Address of the Kafka API, if it is on.
    pub kafka: Option<SocketAddr>,
    /// Address for peers, if there are any.
    pub peer: Option<SocketAddr>,
}

/// Runs a server until `shutdown` completes, then stops it in order. `ready` is called once it serves. It needs a
/// tokio runtime with time and I/O enabled.
///
/// A disk failure or a broken invariant ends the process with [`EXIT_DISK`] or [`EXIT_BROKEN_INVARIANT`], since
/// continuing could break a guarantee.
///
/// # Errors
/// If the server cannot start. Each error names the next step.
pub async fn run(
    config: ServerConfig,
    shutdown: impl Future<Output = ()>,
    ready: impl FnOnce(Ready),
) -> Result<(), ServerError> {
    config.check()?;
    if let Err(error) = config.check_client_authorities(ClientCertificates::Required) {
        tracing::warn!("{error}");
    }
    allocator::avoid_huge_pages();
    descriptors::raise_limit();
    let clock = Clock::start();
    let data_dir = DataDir::open(&config.data_dir)?;
    let tls = load_tls(&config)?;
    let http_tls = config.http_tls.as_ref().map(|files| DoorTls::load(files, HTTP_1)).transpose()?;
    let etcd_tls = config.etcd_tls.as_ref().map(|files| DoorTls::load(files, HTTP_2_AND_1)).transpose()?;
    let listener = bind(&config.http).await?;
    let http_address = listener
        .local_addr()
        .map_err(|source| ServerError::Address { address: config.http.clone(), source })?;
    if !http_address.ip().is_loopback() && config.http_is_open() {
        tracing::warn!(%http_address, "the HTTP API is open to the whole network: it requires neither a certificate nor a token");
    }
    if config.allowed_hosts.is_none() && (config.http_is_open() || config.etcd.is_some()) {
        tracing::warn!(
            "`allowed_hosts` is not set: a web page that uses DNS rebinding can send requests from a browser that \
             reaches this node; list the host names that clients use, or [] to allow only IP addresses"
        );
    }
    let unannounced = config.unannounced();
    if !unannounced.is_empty() {
        tracing::warn!(
            nodes = ?unannounced,
            "these members have no `etcd` address in the configuration, so clients that use the member list as endpoints cannot find them"
        );
    }
    let etcd_listener = match &config.etcd {
        Some(address) => Some(bind(address).await?),
        None => None,
    };
    let redis_door = match &config.redis {
        Some(redis) => Some((bind(&redis.listen).await?, redis.keyspaces()?)),
        None => None,
    };
    let redis_tls = config.redis.as_ref().and_then(|redis| redis.tls.as_ref());
    let redis_tls = redis_tls.map(|files| DoorTls::load(files, NO_PROTOCOLS)).transpose()?;
    let kafka = kafka::Listener::bind(&config).await?;
    let peer_listener = match (&tls, config.peer_listen_address()) {
        (Some(_), Some(address)) => Some(PeerListener::bind(resolve(address).await?).await?),
        _ => None,
    };
    let tokens = http::Tokens::of(&config)?;
    let redis_password = config.redis.as_ref().map(Secrets::password).transpose()?.flatten();
    let credentials = Credentials::new(
        [credentials::source(&tls), credentials::source(&http_tls), credentials::source(&etcd_tls)]
            .into_iter()
            .chain([credentials::source(&redis_tls), credentials::source(tokens.secrets())])
            .chain([credentials::source(&redis_password)])
            .chain(kafka.iter().map(|kafka| credentials::source(kafka.tls())))
            .flatten()
            .collect(),
    );
    // These tasks end with the server.
    let mut background = JoinSet::new();
    background.spawn(credentials::keep(credentials.clone()));
    let metrics = Arc::new(Metrics::new());
    metrics.add_certificates(credentials.clone());
    let state = AppState::new(&config, http_address, metrics.clone(), tokens, credentials)?;
    let connections_max = descriptors::http_connections(config.http_connections_max);
    let http = http::serve(listener, state.clone(), http_tls, connections_max);
    let progress_every = Duration::from_millis(config.etcd_progress_ms);
    let etcd_address = etcd_listener.as_ref().and_then(|listener| listener.local_addr().ok());
    let etcd = etcd_listener.map(|listener| {
        let door = Door::new(state.clone(), config.etcd_keyspace.clone(), progress_every);
        etcd::serve(listener, &door, etcd_tls, connections_max)
    });
    let redis_address = redis_door.as_ref().and_then(|(listener, ..)| listener.local_addr().ok());
    let channels = Arc::new(redis::Channels::default());
    let redis = redis_door.map(|(listener, databases)| {
        let may_degrade = config.redis.as_ref().is_some_and(|redis| redis.provisional);
        let door = redis::Door::new(state.clone(), databases, redis_password, may_degrade, channels.clone());
        redis::serve(listener, door, redis_tls, connections_max)
    });

    let files: Arc<dyn Files> = data_dir.files();
    let recovered = {
        let (config, files) = (config.clone(), files.clone());
        spawn_blocking(move || stop::guard("recovery", || recover::recover(&config, files, clock)))
    };
    let recovered = recovered.await.expect("recovery does not panic, it ends the process")?;

    let inbox = Arc::new(Inbox::new(config.limits.limits().pending_requests_max, metrics.clone()));
    let disks = {
        let inbox = inbox.clone();
        let tell = Box::new(move |standing| inbox.push_input(Input::Standing(standing)));
        Arc::new(Disks::new(files.clone(), recovered.roster, tell))
    };
    let members = Arc::new(Members::new(config.node_id(), config.member_ids(), disks.clone()));
    state.set_members(members.clone());
    let transport = match (tls, peer_listener) {
        (Some(tls), Some(listener)) => {
            Some(start_peers(&config, tls, listener, disks, &members, &inbox, &channels)?)
        }
        _ => None,
    };
    if let Some(transport) = &transport {
        metrics.add_peers(transport.handle().metrics());
        channels.connect(transport.handle(), others(&config).map(|member| NodeId(member.node)).collect());
    }
    let (store, store_thread) = store_thread::start(inbox.clone(), metrics.clone());
    let (facts, known_facts) = watch::channel(recovered.node.facts().map(Arc::new).unwrap_or_default());
    let contracts = rounds::contracts_of(&recovered.node).unwrap_or_default();
    let (contracts, known_contracts) = watch::channel(contracts);
    let (leaderless, known_leaderless) = watch::channel(Default::default());
    let memory = Memory::watch(config.limits.memory_reserve_bytes());
    let node = NodeHandle::new(
        inbox.clone(),
        clock,
        known_facts,
        known_contracts,
        known_leaderless,
        metrics.clone(),
        memory,
    );
    background.spawn(streams::compact_forever(node.clone(), state.fetch_budget().clone(), metrics.clone()));
    let peers = transport.as_ref().map(PeerTransport::handle);
    let runner = node_thread::Runner::new(node.shared().clone(), inbox.clone(), peers.clone());
    let (log, log_thread) = log_thread::start(log_thread::LogThread {
        wal: recovered.wal,
        files,
        node: runner.clone(),
        metrics: metrics.clone(),
    });
    let node_thread = runner.start(rounds::Parts {
        node: recovered.node,
        lanes: lanes::LaneThreads::start(config.limits.lanes(), &metrics.lanes),
        clock,
        tick: Duration::from_millis(config.timing.timing().tick_ms),
        inbox: inbox.clone(),
        log,
        store,
        peers: peers.clone(),
        facts,
        contracts,
        metrics,
        leaderless,
        degradation: node.degradation().clone(),
        leadership: node.leadership().clone(),
    });
    members.connect(node.clone(), peers);
    state.set_node(node.clone());
    let kafka_address = kafka.as_ref().map(kafka::Listener::address);
    let kafka = kafka.map(|kafka| kafka.serve(state.clone(), node.clone(), connections_max));
    ready(Ready {
        node: config.node_id(),
        cluster: config.cluster_id()?,
        pid: std::process::id(),
        http: http_address,
        etcd: etcd_address,
        redis: redis_address,
        kafka: kafka_address,
        peer: transport.as_ref().map(PeerTransport::address),
    });

    shutdown.await;
    tracing::info!("shutting down");
    // Clients and peers are still served meanwhile. A write waits for the next leader, but not for an election.
    node.prepare_stop(stop::TRANSFER_MAX).await;
    http.stop().await;
    if let Some(etcd) = etcd {
        etcd.stop().await;
    }
    for api in [redis, kafka].into_iter().flatten() {
        api.stop().await;
    }
    if let Some(transport) = transport {
        transport.stop().await;
    }
    inbox.close();
    // The node's thread ends first, since it owns the senders of the other threads' channels.
    join([node_thread, log_thread, store_thread]).await;
    Ok(())
}

/// Checks whether a server could start with this configuration: its values, the files that it names, and the
/// addresses to listen on. It starts nothing, opens no port and does not read the data directory, so it can run
/// beside the server.
///
/// # Errors
/// The first mistake, with its key, file or address.
pub async fn check(config: &ServerConfig) -> Result<(), ServerError> {
    config.check()?;
    config.check_client_authorities(ClientCertificates::Required)?;
    if config.data_dir.exists() && !config.data_dir.is_dir() {
        let reason =
            format!("{} is not a directory; name a directory, or a new path", config.data_dir.display());
        return Err(ConfigError::Value { key: "data_dir", reason }.into());
    }
    load_tls(config)?;
    let redis = config.redis.as_ref();
    redis.map(RedisDoor::password).transpose()?;
    http::Tokens::of(config)?;
    let doors = [&config.http_tls, &config.etcd_tls, &redis.and_then(|redis| redis.tls.clone())];
    for files in doors.into_iter().chain(config.kafka.iter().map(|kafka| &kafka.tls)).flatten() {
        DoorTls::load(files, NO_PROTOCOLS)?;
    }
    let peer = config.peer_listen_address().filter(|_| config.has_peers());
    let listens = [
        ("http", Some(config.http.as_str())),
        ("etcd", config.etcd.as_deref()),
        ("redis.listen", redis.map(|redis| redis.listen.as_str())),
        ("kafka.listen", config.kafka.as_ref().map(|kafka| kafka.listen.as_str())),
        ("peer_listen", peer),
    ];
    let mut taken = BTreeMap::new();
    for (key, address) in listens.into_iter().filter_map(|(key, address)| Some((key, address?))) {
        let address = resolve(address).await?;
        if let Some(other) = taken.insert(address, key).filter(|_| address.port() != 0) {
            let reason = format!("`{other}` already uses {address}; choose another port");
            return Err(ConfigError::Value { key, reason }.into());
        }
    }
    Ok(())
}

async fn join(threads: [thread::JoinHandle<()>; 3]) {
    let joined = spawn_blocking(|| threads.into_iter().try_for_each(thread::JoinHandle::join));
    let ended = joined.await.is_ok_and(|threads| threads.is_ok());
    assert!(ended, "a thread that panics ends the process");
}

fn load_tls(config: &ServerConfig) -> Result<Option<PeerTls>, ServerError> {
    let Some(files) = config.tls.as_ref().filter(|_| config.has_peers()) else { return Ok(None) };
    let (cluster, node) = (config.cluster_id()?, config.node_id());
    Ok(Some(PeerTls::load(&files.authority, &files.certificate, &files.key, cluster, node)?))
}

fn others(config: &ServerConfig) -> impl Iterator<Item = &Member> {
    config.members.iter().filter(|member| member.node != config.node)
}

fn start_peers(
    config: &ServerConfig,
    tls: PeerTls,
    listener: PeerListener,
    disks: Arc<Disks>,
    members: &Arc<Members>,
    inbox: &Arc<Inbox>,
    channels: &Arc<redis::Channels>,
) -> Result<PeerTransport, ServerError> {
    let peers: BTreeMap<NodeId, String> =
        others(config).filter_map(|member| Some((NodeId(member.node), member.peer.clone()?))).collect();
    let options = PeerOptions {
        node: config.node_id(),
        cluster: config.cluster_id()?,
        peers,
        disks,
        tls,
        compress: config.compress,
        timeouts: PeerTimeouts::default(),
    };
    let (inbox, arrivals) = (inbox.clone(), redis::Arrivals::to(channels.clone()));
    let members = members.clone();
    let events: EventSink = Arc::new(move |events| {
        let (inbox, arrivals, members) = (inbox.clone(), arrivals.clone(), members.clone());
        Box::pin(async move {
            for event in events {
                match event {
                    PeerEvent::Message {
                        message: PeerMessage { body: Some(PeerBody::Published(published)), .. },
                        ..
                    } => arrivals.push(published),
                    PeerEvent::Message {
                        from,
                        message: PeerMessage { body: Some(PeerBody::Members(bytes)), .. },
                    } => members.arrived(from, &bytes),
                    PeerEvent::Message { from, message } => inbox.push_peer(from, message).await,
                    PeerEvent::Up(peer) => tracing::info!(%peer, "connected to peer"),
                    PeerEvent::Down(peer) => {
                        tracing::warn!(%peer, "lost the connection to peer");
                        inbox.push_input(Input::PeerDown(peer));
                    }
                    // Reported after the peer's last messages, which may have arrived after the other connection's
                    // end.
                    PeerEvent::Silent(peer) => inbox.push_input(Input::PeerDown(peer)),
                }
            }
        })
    });
    Ok(peer::start(listener, options, events))
}

async fn resolve(address: &str) -> Result<SocketAddr, ServerError> {
    let failed = |source| ServerError::Address { address: address.to_owned(), source };
    let mut found = lookup_host(address).await.map_err(failed)?;
    found.next().ok_or_else(|| failed(io::Error::from(io::ErrorKind::NotFound)))
}

pub(crate) async fn bind(address: &str) -> Result<TcpListener, ServerError> {
    let address = resolve(address).await?;
    TcpListener::bind(address).await.map_err(|source| ServerError::bind(address, source))
}
