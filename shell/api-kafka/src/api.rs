//! Accepts connections, and has the state that all Kafka connections share.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    thread::available_parallelism,
    time::{Duration, Instant},
};

use gateway::{
    Caller, Gateway, LogLimit, NodeHandle,
    connections::{Client, Port, Protocol, Server, Socket, Stopped},
    streams::Turnstiles,
};
use kafka::{FrameError, messages::Broker, settings::Settings};
use stream::{RuleLimits, RuleSet};
use tokio::{
    sync::Semaphore,
    time::{sleep, timeout},
};
use types::{NodeId, contract::Read, topology::NodeState, versions};

use super::{
    Close, Leader,
    call::Session,
    connection,
    departed::Departures,
    frames::Frames,
    groups::Coordinator,
    keyspace::{FIRST_SHARD, Keyspace},
    racks::CurrentReplicas,
    workers::Workers,
};
use server_config::KafkaDoor;

use crate::metrics::KafkaMetrics;

/// Memory for the large requests of all connections. Further requests wait unread.
const REQUESTS_BYTES_MAX: usize = 256 * 1024 * 1024;
/// Maximum number of threads that check batches. Each may hold a decompressed record.
const VERIFIERS_MAX: usize = 8;
/// Longest time from an election to the start of the coordinator, if no client starts it.
const COORDINATE_AFTER: Duration = Duration::from_secs(1);
/// Interval at which the coordinator renews the warnings of its status.
const REVIEW_EVERY: Duration = Duration::from_secs(2);

/// Settings of the Kafka API.
#[derive(Debug)]
pub struct KafkaOptions {
    /// The API's table in the configuration.
    pub config: KafkaDoor,
    /// The registered metrics.
    pub metrics: KafkaMetrics,
}

/// Serves the Kafka API on this port. `node` is the handle for the server's own work.
pub fn serve(port: Port, gateway: Gateway, node: NodeHandle, options: KafkaOptions) -> Server {
    let KafkaOptions { config, metrics } = options;
    let port_number = port.address().port();
    Server::start(port, |stopped| {
        let keyspace = Arc::new(Keyspace::new(&gateway, node, config.keyspace.clone(), stopped.clone()));
        let shared = Arc::new(SharedState {
            groups: Coordinator::new(keyspace.clone(), config.initial_rebalance_delay_ms),
            verifiers: Workers::new(available_parallelism().map_or(1, usize::from).min(VERIFIERS_MAX)),
            memory: Arc::new(Semaphore::new(REQUESTS_BYTES_MAX)),
            connections: AtomicU64::new(1),
            departures: Departures::default(),
            current_replicas: CurrentReplicas::default(),
            turnstiles: Turnstiles::default(),
            closes_logged: LogLimit::default(),
            unserved_logged: LogLimit::default(),
            gateway,
            config,
            port_number,
            metrics,
        });
        let kafka_api = KafkaApi { shared, keyspace };
        gateway::tasks::spawn(follow_departures(kafka_api.clone(), stopped.clone()));
        gateway::tasks::spawn(coordinate(kafka_api.clone(), stopped));
        kafka_api
    })
}

/// State that all connections of one Kafka API share.
struct SharedState {
    gateway: Gateway,
    config: KafkaDoor,
    port_number: u16,
    metrics: KafkaMetrics,
    groups: Coordinator,
    verifiers: Workers,
    memory: Arc<Semaphore>,
    connections: AtomicU64,
    departures: Departures,
    current_replicas: CurrentReplicas,
    turnstiles: Turnstiles,
    closes_logged: LogLimit,
    /// The limit for requests that are not served. Their clients get no error, so other lines must not displace these.
    unserved_logged: LogLimit,
}

/// The Kafka API, as one caller uses it. Clones share it.
#[derive(Clone)]
pub(super) struct KafkaApi {
    shared: Arc<SharedState>,
    keyspace: Arc<Keyspace>,
}

impl KafkaApi {
    /// The same API for another caller.
    pub(super) fn on_behalf_of(&self, caller: Caller) -> KafkaApi {
        KafkaApi { shared: self.shared.clone(), keyspace: Arc::new(self.keyspace.on_behalf_of(caller)) }
    }

    pub(super) fn gateway(&self) -> &Gateway {
        &self.shared.gateway
    }

    /// The cluster's version, as far as this node knows it.
    pub(super) fn cluster_version(&self) -> u32 {
        self.gateway().view().map_or(versions::FLOOR, |node| node.cluster_version())
    }

    pub(super) fn config(&self) -> &KafkaDoor {
        &self.shared.config
    }

    /// The voters and data nodes, whether they run or not. A node that leaves stays a broker while it is one of the
    /// `leaders`. A voter that a switch demotes stays a broker throughout, since a promotion may need it next.
    pub(super) fn brokers(&self, leaders: &[NodeId]) -> Vec<Broker> {
        let Ok(view) = self.gateway().view() else { return Vec::new() };
        let topology = view.topology().borrow().clone();
        let is_announced = |node: NodeId| {
            leaders.contains(&node)
                || topology.nodes.get(&node).is_some_and(|record| {
                    record.is_demoted() || matches!(record.state, NodeState::Active | NodeState::Data)
                })
        };
        let members = self.gateway().members();
        let announced = members.iter().filter(|member| is_announced(NodeId(member.node)));
        announced.filter_map(|member| self.config().broker(member, self.shared.port_number)).collect()
    }

    /// Whether a node is a standby node. Such a broker leads nothing, and is listed for the consumers of its zone.
    pub(super) fn is_standby(&self, node: NodeId) -> bool {
        self.gateway().view().is_ok_and(|view| view.topology().borrow().is_standby(node))
    }

    /// The nodes that a promotion can make the primary side.
    pub(super) fn standby_side(&self) -> Vec<NodeId> {
        let Ok(view) = self.gateway().view() else { return Vec::new() };
        view.topology().borrow().standby_side().map(|disk| disk.node).collect()
    }

    pub(super) fn current_replicas(&self) -> &CurrentReplicas {
        &self.shared.current_replicas
    }

    pub(super) fn turnstiles(&self) -> &Turnstiles {
        &self.shared.turnstiles
    }

    /// The IDs of the brokers that have left recently.
    pub(super) fn departed_brokers(&self) -> Vec<i32> {
        let Ok(view) = self.gateway().view() else { return Vec::new() };
        self.shared.departures.recent(&view.topology().borrow(), Instant::now())
    }

    /// Number of replicas of each partition. A node that waits to be admitted knows only itself.
    pub(super) fn replicas(&self) -> usize {
        let node = self.keyspace.node();
        let placed = node.contract(&self.config().keyspace).filter(|contract| contract.is_placed());
        placed
            .and_then(|contract| contract.replicas)
            .unwrap_or_else(|| node.topology().borrow().size().max(1)) as usize
    }

    pub(super) fn keyspace(&self) -> &Arc<Keyspace> {
        &self.keyspace
    }

    pub(super) fn groups(&self) -> &Coordinator {
        &self.shared.groups
    }

    pub(super) fn verifiers(&self) -> &Workers {
        &self.shared.verifiers
    }

    pub(super) fn metrics(&self) -> &KafkaMetrics {
        &self.shared.metrics
    }

    pub(crate) fn limits(&self) -> RuleLimits {
        RuleSet::of_cluster(self.cluster_version()).limits()
    }

    pub(super) fn settings(&self) -> Settings {
        Settings::new(self.replicas(), self.config().default_partitions).with_shards(self.keyspace.shards())
    }
}

/// Notes each data node, since the topology forgets those that have left.
async fn follow_departures(kafka_api: KafkaApi, mut stopped: Stopped) {
    let mut topology = kafka_api.keyspace.node().topology().clone();
    loop {
        kafka_api.shared.departures.note_data_nodes(&topology.borrow_and_update());
        tokio::select! {
            Ok(()) = topology.changed() => {}
            () = stopped.wait() => return,
        }
    }
}

/// Starts the coordinator in each term that this node leads, so that silent members expire even without requests.
async fn coordinate(kafka_api: KafkaApi, mut stopped: Stopped) {
    while timeout(COORDINATE_AFTER, stopped.wait()).await.is_err() {
        if let Ok(leader) = Leader::of(&kafka_api.keyspace, FIRST_SHARD).await {
            kafka_api.groups().begin(&leader);
            tokio::select! {
                () = leader.lost() => {}
                () = review(&kafka_api) => {}
            }
            kafka_api.gateway().set_kafka_warnings(Vec::new());
        }
    }
}

/// Keeps the warnings current until it is dropped. Only the coordinator has them, so a cluster's status shows each once.
async fn review(kafka_api: &KafkaApi) {
    let (mut reviewed, mut warnings) = (None, Vec::new());
    loop {
        if let Ok(topics) = kafka_api.keyspace.topics(Read::Eventual).await
            && let Ok(overview) = kafka_api.keyspace.overview(Read::Eventual).await
        {
            let current = Some(topics.version());
            if reviewed != current {
                (reviewed, warnings) = (current, kafka::topic_warnings(&topics, kafka_api.limits()));
            }
            kafka_api
                .gateway()
                .set_kafka_warnings([warnings.clone(), kafka::crowd_warnings(&overview)].concat());
        }
        sleep(REVIEW_EVERY).await;
    }
}

impl Protocol for KafkaApi {
    const API: access::Api = access::Api::Kafka;
    /// 0 selects the operating system's default; `frames` limits the time of a write.
    const WRITE_TIMEOUT_MS: u32 = 0;

    async fn speak(self, stream: Box<dyn Socket>, client: Client, stopped: Stopped) {
        self.metrics().connections.inc();
        let number = self.shared.connections.fetch_add(1, Ordering::Relaxed);
        let session = Session::new(Arc::new(self.on_behalf_of(client.caller())), client.address.ip(), number);
        let close =
            connection::serve(Frames::new(stream, self.shared.memory.clone(), stopped), session).await;
        self.metrics().disconnected(close.reason());
        let client = client.address;
        let limit = match close {
            Close::Unanswerable(FrameError::Unsupported { .. }) => &self.shared.unserved_logged,
            _ => &self.shared.closes_logged,
        };
        if !close.needs_attention() {
            tracing::debug!(%client, "a Kafka connection ended: {close}");
        } else if let Some(left_out) = limit.admit(Instant::now()) {
            tracing::warn!(%client, left_out, "closed a Kafka connection: {close}");
        }
    }
}
