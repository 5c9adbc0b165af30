//! Starts the parts of a server, and stops them in order.
//!
//! The parts start in an order that finds mistakes early: the data directory's lock, the ports, the identity of the
//! data, the log, the store, the node, its peers. HTTP responds with `UNAVAILABLE` until the node has applied its log.

use std::{collections::BTreeMap, future::Future, net::SocketAddr, sync::Arc, time::Duration};

use api_http::{ConsoleFiles, HttpOptions, OldSide};
use api_kafka::{KafkaMetrics, KafkaOptions};
use api_redis::{Arrivals, Channels, RedisOptions, RedisService};
use futures_util::future::BoxFuture;
use gateway::{
    Gateway, GatewayOptions, Tracer,
    access::AccessOptions,
    connections::Port,
    credentials::{self, Credentials},
    descriptors,
    sites::Sites,
    tasks::spawn_blocking,
    tls::{DoorTls, NO_PROTOCOLS},
};
use host::{
    disk::DataDir,
    metrics::Metrics,
    peer::{PeerListener, PeerTransport},
    run::{Clock, Host, HostOptions, PeerNetwork, RecoveredNode, SurvivorLinks, guard},
    tls::PeerTls,
};
use storage::{Identity, OwnDisk, PeerRecords, StoreError};
use tokio::task::JoinSet;
use types::{ClusterId, NodeId};
use wire::joining::InvitationClaim;

use crate::{
    allocator,
    config::{ConfigError, SecretsFile, ServerConfig},
    convert::convert,
    error::ServerError,
    mistyped::check_data_dir,
    ports::{Ports, resolve},
    recover::recover,
    survivor::{Closure, closed::ClosedNode, old_side, open::OpenNode},
    telemetry::Telemetry,
};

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
/// tokio runtime with time and I/O enabled. The caller provides the `console`, so an edited page does not compile the server.
///
/// A disk failure or a broken invariant ends the process with [`EXIT_DISK`](crate::EXIT_DISK) or
/// [`EXIT_BROKEN_INVARIANT`](crate::EXIT_BROKEN_INVARIANT), since continuing could break a guarantee.
///
/// # Errors
/// If the server cannot start. Each error names the next step. A node that is removed from its cluster, or cannot
/// join it, stops in order and returns [`ServerError::Left`] or [`ServerError::Rejected`]. Between the steps of
/// `quorate recover run`, it returns [`ServerError::Restart`].
pub fn run(
    config: ServerConfig,
    console: ConsoleFiles,
    shutdown: impl Future<Output = ()> + Send + 'static,
    ready: impl FnOnce(Ready) + Send + 'static,
) -> BoxFuture<'static, Result<(), ServerError>> {
    run_boxed(config, console, Box::pin(shutdown), Box::new(ready))
}

/// Neither generic nor `async`, so that the server is compiled in this crate, and not in a less optimized caller.
fn run_boxed(
    config: ServerConfig,
    console: ConsoleFiles,
    shutdown: BoxFuture<'static, ()>,
    ready: Box<dyn FnOnce(Ready) + Send>,
) -> BoxFuture<'static, Result<(), ServerError>> {
    Box::pin(serve(config, console, shutdown, ready))
}

async fn serve(
    config: ServerConfig,
    console: ConsoleFiles,
    mut shutdown: BoxFuture<'static, ()>,
    ready: Box<dyn FnOnce(Ready) + Send>,
) -> Result<(), ServerError> {
    let config = config.completed()?;
    config.check()?;
    check_data_dir(&config)?;
    choose_planted_bug()?;
    allocator::avoid_huge_pages();
    descriptors::raise_limit();
    let clock = Clock::start();
    let data_dir = Arc::new(DataDir::open(&config.data_dir)?);
    let (token, is_joining) = (config.join_token()?, config.inviting_cluster().is_some());
    if let Some(token) = &token {
        // Another node's directory must not get the token.
        Identity::load_or_create(&*data_dir.files(), &Identity { cluster: token.cluster, node: token.node })
            .map_err(|source| ServerError::Identity {
                data_dir: config.data_dir.display().to_string(),
                source,
            })?;
        config.keep_token(token)?;
    }
    let claim = token.map(|token| InvitationClaim { id: token.invitation, revision: token.revision });
    let tls = load_tls(&config, config.has_peers() || has_outlived_its_list(&data_dir))?;
    let root_password = config.root_password()?;
    let ports = Ports::bind(&config).await?;
    let peer_listener = match (&tls, config.peer_listen_address()) {
        (Some(_), Some(address)) => Some(PeerListener::bind(resolve(address).await?).await?),
        _ => None,
    };
    let tokens = config.tokens_file().map(SecretsFile::load).transpose()?;
    let password = config.password_file().map(SecretsFile::load).transpose()?;
    let telemetry = Telemetry::from_environment(config.cluster_id()?, config.node_id());
    let collector = telemetry.as_ref().map(|telemetry| telemetry.collector.clone());
    let sources = [credentials::source(&tls), credentials::source(&collector)]
        .into_iter()
        .chain(ports.all().map(|port| credentials::source(port.tls())))
        .chain([credentials::source(&tokens), credentials::source(&password)]);
    let credentials = Credentials::new(sources.flatten().collect());
    // These tasks end with the server.
    let mut background = JoinSet::new();
    background.spawn(credentials::keep(credentials.clone()));
    let metrics = Arc::new(Metrics::default());
    // Every node has these metrics, so that dashboards need not know which nodes serve the API.
    let kafka_metrics = metrics.register(KafkaMetrics::register);
    let access = AccessOptions {
        setup: config.api_setup(),
        http_tokens: tokens,
        redis_password: password,
        kubernetes_keys: config.kubernetes_keys.clone(),
    };
    let tracer = telemetry.clone().map(|telemetry| telemetry as Arc<dyn Tracer>);
    let gateway =
        Gateway::new(gateway_options(&config, tls.clone(), access, tracer)?, metrics.clone(), credentials);

    let http = ports.http.address();
    warn_of_addresses(&config);
    let [etcd, redis, kafka] =
        [&ports.etcd, &ports.redis, &ports.kafka].map(|port| port.as_ref().map(Port::address));
    let console = config.console.then_some(console);
    let sightings = OldSide::default();
    let options =
        HttpOptions { zone: config.zone().map(str::to_owned), console, old_side: sightings.clone() };
    let mut apis = vec![api_http::serve(ports.http, gateway.clone(), options)];
    if let Some(port) = ports.etcd {
        let progress_every = Duration::from_millis(config.etcd_progress_ms);
        apis.push(api_etcd::serve(port, gateway.clone(), config.etcd_keyspace.clone(), progress_every));
    }
    let channels = Arc::new(Channels::default());
    let mut redis_service = None;
    if let Some((port, redis)) = ports.redis.zip(config.redis.as_ref()) {
        let options = RedisOptions {
            databases: redis.keyspaces()?,
            creates_databases: redis.databases.is_none(),
            may_degrade: redis.provisional,
            allows_scripts: redis.scripts,
            expires_by_leases: redis.expiry_leases,
            has_outage_prefix: redis.loading_prefix,
            divides_pipelines: redis.cluster_parallel,
            has_sentinel_roles: redis.sentinel_roles,
            reported_version: redis.reported_version.clone(),
            sentinel: redis.sentinel.clone(),
        };
        let (service, server) = RedisService::serve(port, gateway.clone(), options, channels.clone());
        redis_service = Some((service, redis));
        apis.push(server);
    }

    let recovered = loop {
        let (own, files, channels) = (config.clone(), data_dir.files(), channels.clone());
        let opened =
            spawn_blocking(move || guard("recovery", || recover(&own, files, clock, claim, channels)));
        match opened.await.expect("recovery does not panic, it ends the process") {
            Err(ServerError::Store { source: StoreError::OldFormat, .. }) => {}
            opened => break opened?,
        }
        if convert(&config, data_dir.files(), tls.as_ref(), &mut shutdown).await?.is_break() {
            return Ok(());
        }
    };
    let peer_address =
        config.peer_address().map(str::to_owned).or_else(|| recorded_peer_address(&config, &recovered));
    let sentinel_port = match redis.zip(config.redis.as_ref()) {
        Some((address, redis)) => redis.sentinel_port(address.port(), peer_address.as_deref())?,
        None => None,
    };
    let peers = match (tls, peer_listener) {
        (Some(tls), Some(listener)) => Some((tls, listener)),
        (Some(tls), None) => {
            let address = peer_address.as_deref().ok_or_else(no_peer_address)?;
            Some((tls, PeerListener::bind(resolve(address).await?).await?))
        }
        (None, _) if recovered.roster.contacts().is_empty() => None,
        (None, _) => return Err(no_peer_port().into()),
    };
    let peer = peers.as_ref().map(|(_, listener)| listener.address());
    let (id, cluster, pid) = (config.node_id(), config.cluster_id()?, std::process::id());
    let serving = Ready { node: id, cluster, pid, http, etcd, redis, kafka, peer };
    let options = host_options(&config, peers, &channels, &gateway)?;
    let unusable = |source| ServerError::Closure { data_dir: config.data_dir.display().to_string(), source };
    if let Some(closure) = Closure::load(&config.data_dir).map_err(unusable)? {
        let refusal = closure.refusal();
        tracing::warn!("{}; {}", refusal.message, refusal.next_step);
        gateway.stay_closed(refusal);
        let RecoveredNode { node, wal, roster, .. } = recovered;
        let topology = node.topology().clone();
        drop((node, wal));
        let links = SurvivorLinks::of_closed(id, roster, options.peers);
        let closed = ClosedNode::new(id, (config.data_dir.clone(), data_dir.clone()), links, closure);
        ready(serving);
        return tokio::select! {
            () = shutdown => Ok(()),
            opened = closed.until_open(&topology) => Err(opened.map_or_else(unusable, |()| ServerError::Restart)),
        };
    }
    let (host, links) = Host::start(recovered, options, metrics);
    if let Some(transport) = host.transport() {
        channels.connect(transport.handle());
    }
    host.until_replayed().await;
    let node = gateway.open(&host);
    let peers = host.transport().map(PeerTransport::handle);
    background
        .spawn(old_side::Watch { config: config.clone(), node: host.link().clone(), peers, sightings }.run());
    background.spawn(channels.share_counts(gateway.clone()));
    if let Some((service, _)) = &redis_service {
        background.spawn(service.follow_changes(node.clone()));
    }
    background.spawn(gateway.clone().keep_users());
    background.spawn(gateway.clone().keep_top());
    if let Some(password) = root_password {
        background.spawn(node.clone().found_users(password));
    }
    if config.holds_upgrade {
        background.spawn(node.clone().hold_upgrade());
    }
    // A new node does not know yet whether the cluster enforces its users.
    if !is_joining {
        gateway.access_warnings().iter().for_each(|warning| tracing::warn!("{warning}"));
    }
    background.spawn(gateway.clone().compact_streams(node.clone()));
    background.spawn(gateway.clone().sweep_runs(node.clone()));
    background.spawn(backup_service::send_reshards(node.clone(), gateway.node_id()));
    let own = config.own_addresses([Some(http), etcd, kafka], peer_address.as_deref());
    background.spawn(gateway.clone().record_addresses(node.clone(), own));
    if let Some((announced, (service, _))) = sentinel_port.zip(redis_service.as_ref()) {
        background.spawn(service.follow_master(announced));
    }
    // The clients of Redis Cluster and of Kafka wait at their ports until the node runs.
    if let Some((port, (service, redis))) = ports.redis_cluster.zip(redis_service) {
        let address = port.address();
        let mut server =
            service.serve_cluster(port, redis.cluster_port(address.port(), peer_address.as_deref())?);
        if redis.cluster_optional {
            server.run_while(server_config::optional_port::claimed(address));
        }
        apis.push(server);
    }
    if let Some((port, config)) = ports.kafka.zip(config.kafka.clone()) {
        apis.push(api_kafka::serve(
            port,
            gateway.clone(),
            node,
            KafkaOptions { config, metrics: kafka_metrics },
        ));
    }
    ready(serving);

    let survivor = OpenNode { id, data_dir: config.data_dir.clone(), node: host.link().clone(), links };
    let rejection = tokio::select! {
        () = shutdown => None,
        () = survivor.until_closed() => Some(ServerError::Restart),
        reason = host.members().until_rejected() => Some(match reason {
            node::Mismatch::Removed { .. } if host.members().leaves_in_order() => ServerError::Left(reason),
            _ => reason.into(),
        }),
    };
    match &rejection {
        Some(reason @ (ServerError::Left(_) | ServerError::Restart)) => {
            tracing::info!(%reason, "shutting down")
        }
        Some(reason) => tracing::error!(%reason, "shutting down"),
        None => {
            tracing::info!("shutting down");
            host.prepare_stop().await;
        }
    }
    for api in apis {
        api.stop().await;
    }
    gateway.close_audit_log().await;
    host.stop().await;
    if let Some(telemetry) = telemetry {
        telemetry.stop().await;
    }
    rejection.map_or(Ok(()), Err)
}

/// Switches on the deliberate bug that the environment names. Only a build for tests has such bugs.
fn choose_planted_bug() -> Result<(), ConfigError> {
    const KEY: &str = "QUORATE_PLANTED_ACCESS";
    let Some(name) = std::env::var(KEY).ok().filter(|name| !name.is_empty()) else { return Ok(()) };
    access::planted::choose(&name).map_err(|problem| ConfigError::Value {
        key: KEY,
        reason: format!("{}; {}", problem.message, problem.next_step),
    })
}

/// Whether the directory records that the nodes have changed, so that the configuration need not list them. The only
/// founder still needs `join`. The recovery reports a record that cannot be read.
fn has_outlived_its_list(data_dir: &DataDir) -> bool {
    let files = data_dir.files();
    let Some((own, records)) =
        OwnDisk::load(&*files).ok().flatten().zip(PeerRecords::load(&*files).ok().flatten())
    else {
        return false;
    };
    records.has_changed && own.members.len() != 1
}

fn recorded_peer_address(config: &ServerConfig, recovered: &RecoveredNode) -> Option<String> {
    recovered.node.topology().nodes.get(&config.node_id())?.addresses.peer.clone()
}

fn no_peer_address() -> ConfigError {
    let reason = "this node has no address for peers; set it, or list this node with its `peer` address in [[members]]";
    ConfigError::Value { key: "peer_listen", reason: reason.to_owned() }
}

fn no_peer_port() -> ConfigError {
    let reason = "the data directory belongs to a cluster with further nodes, and this configuration opens no port for \
                  peers; set `join` and the table [tls]";
    ConfigError::Value { key: "join", reason: reason.to_owned() }
}

fn warn_of_addresses(config: &ServerConfig) {
    let unannounced = config.unannounced();
    // The members of a node that joins have recorded their addresses.
    if !unannounced.is_empty() && !config.joins() {
        tracing::warn!(
            nodes = ?unannounced,
            "these members have no `etcd` address in the configuration, so clients that use the member list as endpoints cannot find them"
        );
    }
}

fn gateway_options(
    config: &ServerConfig,
    peer_tls: Option<PeerTls>,
    access: AccessOptions,
    tracer: Option<Arc<dyn Tracer>>,
) -> Result<GatewayOptions, ConfigError> {
    Ok(GatewayOptions {
        node: config.node_id(),
        cluster: config.cluster_id()?,
        members: config.announced(),
        timing: config.timing.over_defaults(),
        peer_tls,
        etcd_member_changes: config.etcd_member_changes,
        sites: Sites::new(config.allowed_hosts.as_deref()),
        data_dir: config.data_dir.clone(),
        etcd_tls: config.etcd_tls.is_some(),
        disk_free_bytes_min: config.node_limits().disk_free_bytes_min,
        memory_reserve_bytes: config.limits.memory_reserve_bytes(),
        access,
        slow_request_ms: config.slow_request_ms,
        tracer,
    })
}

fn host_options(
    config: &ServerConfig,
    peers: Option<(PeerTls, PeerListener)>,
    channels: &Arc<Channels>,
    gateway: &Gateway,
) -> Result<HostOptions, ConfigError> {
    let cluster = config.cluster_id()?;
    let peers = peers.map(|(tls, listener)| {
        let others = config.members.iter().filter(|member| member.node != config.node);
        let addresses =
            others.filter_map(|member| Some((NodeId(member.node), member.peer.clone()?))).collect();
        let join = config.join.clone().unwrap_or_default();
        let arrivals = Arrivals::to(channels.clone());
        let published = Arc::new(move |from, published| arrivals.push(from, published));
        let inbox = gateway.peer_inbox();
        let access = Arc::new(move |from, message| inbox.push(from, message));
        PeerNetwork { cluster, listener, tls, addresses, join, compress: config.compress, published, access }
    });
    Ok(HostOptions {
        node: config.node_id(),
        pending_requests_max: config.node_limits().pending_requests_max,
        lanes: config.lanes(),
        tick: Duration::from_millis(config.timing.over_defaults().tick_ms),
        slow_link: gateway.slow_link(),
        observer: gateway.observer(),
        peers,
    })
}

/// Checks whether a server could start with this configuration: its values, the files that it names, and the
/// addresses to listen on. It starts nothing, opens no port and changes no file, so it can run beside
/// the server.
///
/// # Errors
/// The first mistake, with its key, file or address.
pub fn check(config: &ServerConfig) -> BoxFuture<'_, Result<(), ServerError>> {
    Box::pin(async move {
        let config = &config.clone().completed()?;
        config.check()?;
        if config.data_dir.exists() && !config.data_dir.is_dir() {
            let reason =
                format!("{} is not a directory; name a directory, or a new path", config.data_dir.display());
            return Err(ConfigError::Value { key: "data_dir", reason }.into());
        }
        check_data_dir(config)?;
        config.check_root_password()?;
        // The first start writes the files of a token.
        let is_unwritten =
            config.tls.as_ref().is_some_and(|tls| *tls == config.token_files() && !tls.key.exists());
        load_tls(config, config.has_peers() && !is_unwritten)?;
        let redis = config.redis.as_ref();
        config.tokens_file().iter().chain(&config.password_file()).try_for_each(SecretsFile::check)?;
        let doors = [&config.http_tls, &config.etcd_tls, &redis.and_then(|redis| redis.tls.clone())];
        for files in doors.into_iter().chain(config.kafka.iter().map(|kafka| &kafka.tls)).flatten() {
            DoorTls::load(files, NO_PROTOCOLS)?;
        }
        let peer = config.peer_listen_address().filter(|_| config.has_peers());
        let listens = [
            ("http", Some(config.http.as_str())),
            ("etcd", config.etcd.as_deref()),
            ("redis.listen", redis.map(|redis| redis.listen.as_str())),
            ("redis.cluster_listen", redis.and_then(|redis| redis.cluster_listen.as_deref())),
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
    })
}

fn load_tls(config: &ServerConfig, has_peers: bool) -> Result<Option<PeerTls>, ServerError> {
    let Some(files) = config.tls.as_ref().filter(|_| has_peers) else { return Ok(None) };
    let (cluster, node) = (config.cluster_id()?, config.node_id());
    Ok(Some(PeerTls::load(&files.authority, &files.certificate, &files.key, cluster, node)?))
}
