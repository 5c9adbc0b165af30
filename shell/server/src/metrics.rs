//! The metrics of one process, for `/metrics` (OpenMetrics text). There is no global state.

mod admission;
mod etcd;
mod groups;
mod grpc;
mod http;
mod kafka;
mod lanes;
mod leaderless;
mod peers;
mod process;
mod provisional;
mod streams;

use std::sync::{Arc, Mutex, OnceLock, PoisonError, atomic::AtomicU64};

use node::NodeStatus;
use prometheus_client::{
    encoding::text,
    metrics::{
        counter::Counter,
        gauge::Gauge,
        histogram::{Histogram, exponential_buckets},
    },
    registry::{Registry, Unit},
};

pub(crate) use admission::AdmissionMetrics;
pub(crate) use etcd::{EtcdMetrics, Store};
pub(crate) use groups::GroupMetrics;
pub(crate) use grpc::{GrpcCall, GrpcMetrics};
pub(crate) use http::HttpMetrics;
pub(crate) use kafka::KafkaMetrics;
pub(crate) use lanes::{LaneCounters, LaneMetrics};

use crate::{
    credentials::{Credentials, ExpiryCollector},
    peer::PeerMetrics,
};
use etcd::Leaders;
use provisional::ProvisionalMetrics;
use streams::StreamMetrics;

/// All metrics of a process.
#[derive(Debug)]
pub struct Metrics {
    registry: Mutex<Registry>,
    /// Metrics with established names, without the prefix `quorate_`.
    common: Mutex<Registry>,
    /// Metrics of the etcd API, once it is served.
    etcd: OnceLock<Arc<EtcdMetrics>>,
    pub(crate) leaders: Leaders,
    pub(crate) admission: AdmissionMetrics,
    pub(crate) http: HttpMetrics,
    pub(crate) kafka: KafkaMetrics,
    pub(crate) groups: GroupMetrics,
    pub(crate) lanes: LaneMetrics,
    pub(crate) round_seconds: Counter<f64, AtomicU64>,
    pub(crate) reads_with_shared_proof: Counter<u64, AtomicU64>,
    pub(crate) shared_keep_alives: Counter<u64, AtomicU64>,
    pub(crate) provisional: ProvisionalMetrics,
    pub(crate) streams: StreamMetrics,
    pub(crate) log_syncs: Counter<u64, AtomicU64>,
    pub(crate) log_batches: Counter<u64, AtomicU64>,
    pub(crate) log_bytes: Counter<u64, AtomicU64>,
    pub(crate) log_append_seconds: Histogram,
    pub(crate) log_disk_bytes: Gauge,
    pub(crate) log_segments_freed: Counter<u64, AtomicU64>,
    pub(crate) checkpoints: Counter<u64, AtomicU64>,
    pub(crate) checkpoints_without_space: Counter<u64, AtomicU64>,
    pub(crate) checkpoint_seconds: Histogram,
    pub(crate) installs: Counter<u64, AtomicU64>,
    pub(crate) disk_free_bytes: Gauge,
}

impl Metrics {
    /// Metrics that are all zero.
    pub(crate) fn new() -> Metrics {
        let mut common = Registry::default();
        common.register_collector(Box::new(process::ProcessCollector));
        let mut registry = Registry::with_prefix("quorate");
        let of = &mut registry;
        let seconds = || Histogram::new(exponential_buckets(0.000_1, 2.0, 18));
        let metrics = Metrics {
            admission: AdmissionMetrics::register(of),
            http: HttpMetrics::register(of),
            kafka: KafkaMetrics::register(of),
            groups: GroupMetrics::register(of),
            lanes: LaneMetrics::register(of),
            round_seconds: Counter::default(),
            reads_with_shared_proof: counter(
                of,
                "reads_with_shared_proof",
                "Strong reads that reused the leadership confirmation of a concurrent read",
            ),
            shared_keep_alives: counter(
                of,
                "shared_keep_alives",
                "Keep-alives that shared the request of a concurrent keep-alive",
            ),
            provisional: ProvisionalMetrics::register(of),
            streams: StreamMetrics::register(of),
            log_syncs: counter(
                of,
                "log_syncs",
                "Appends to the write-ahead log, each one write and one sync",
            ),
            log_batches: counter(of, "log_batches", "Batches in these appends"),
            log_bytes: bytes_counter(of, "log_appended", "Bytes appended to the write-ahead log"),
            log_append_seconds: seconds(),
            log_disk_bytes: gauge(of, "log_disk", "Length of all log files", Unit::Bytes),
            log_segments_freed: counter(of, "log_segments_freed", "Log segments removed after checkpoints"),
            checkpoints: counter(of, "checkpoints", "Checkpoints that became durable"),
            checkpoints_without_space: counter(
                of,
                "checkpoints_without_space",
                "Checkpoints postponed because the disk was full",
            ),
            checkpoint_seconds: seconds(),
            installs: counter(
                of,
                "snapshot_installs",
                "Snapshots from a leader that replaced a group's state",
            ),
            disk_free_bytes: gauge(of, "disk_free", "Free space of the data directory's disk", Unit::Bytes),
            registry: Mutex::default(),
            common: Mutex::new(common),
            etcd: OnceLock::new(),
            leaders: Leaders::default(),
        };
        let append = metrics.log_append_seconds.clone();
        registry.register_with_unit("log_append", "Time of one append with its sync", Unit::Seconds, append);
        let rounds = metrics.round_seconds.clone();
        registry.register_with_unit("round", "Time in rounds of the event loop", Unit::Seconds, rounds);
        let checkpoint = metrics.checkpoint_seconds.clone();
        registry.register_with_unit("checkpoint", "Time of one checkpoint", Unit::Seconds, checkpoint);
        Metrics { registry: Mutex::new(registry), ..metrics }
    }

    /// Adds the counters of the peer transport.
    pub(crate) fn add_peers(&self, peers: Arc<PeerMetrics>) {
        let mut registry = self.registry.lock().unwrap_or_else(PoisonError::into_inner);
        registry.register_collector(Box::new(peers::PeerCollector(peers.clone())));
        if self.etcd.get().is_some() {
            let mut common = self.common.lock().unwrap_or_else(PoisonError::into_inner);
            common.register_collector(Box::new(etcd::EtcdPeers(peers)));
        }
    }

    /// Adds the expiry times of certificates.
    pub(crate) fn add_certificates(&self, credentials: Arc<Credentials>) {
        let mut registry = self.registry.lock().unwrap_or_else(PoisonError::into_inner);
        registry.register_collector(Box::new(ExpiryCollector(credentials)));
    }

    /// Adds the metrics for etcd's alerts and dashboards, for an API with these methods. It must be called once,
    /// before [`Metrics::add_peers`].
    pub(crate) fn add_etcd(
        &self,
        store: Store,
        methods: &[(&'static str, &'static str)],
    ) -> Arc<EtcdMetrics> {
        let mut common = self.common.lock().unwrap_or_else(PoisonError::into_inner);
        let metrics = || Arc::new(EtcdMetrics::register(self, &mut common, store, methods));
        self.etcd.get_or_init(metrics).clone()
    }

    /// All metrics in the OpenMetrics text format, including the node's status if it runs.
    pub(crate) fn text(&self, status: Option<&NodeStatus>) -> String {
        if let Some(status) = status {
            self.groups.update(status);
            self.provisional.update(status);
        }
        if let Some(etcd) = self.etcd.get() {
            etcd.update(status, &self.leaders, self.disk_free_bytes.get() as u64);
        }
        let mut text = String::new();
        for registry in [&self.registry, &self.common] {
            let registry = registry.lock().unwrap_or_else(PoisonError::into_inner);
            text::encode_registry(&mut text, &registry).expect("writing to a string does not fail");
        }
        text::encode_eof(&mut text).expect("writing to a string does not fail");
        text
    }
}

fn counter(registry: &mut Registry, name: &str, help: &str) -> Counter<u64, AtomicU64> {
    let counter = Counter::<u64, AtomicU64>::default();
    registry.register(name, help, counter.clone());
    counter
}

fn bytes_counter(registry: &mut Registry, name: &str, help: &str) -> Counter<u64, AtomicU64> {
    let counter = Counter::<u64, AtomicU64>::default();
    registry.register_with_unit(name, help, Unit::Bytes, counter.clone());
    counter
}

fn gauge(registry: &mut Registry, name: &str, help: &str, unit: Unit) -> Gauge {
    let gauge = Gauge::<i64>::default();
    registry.register_with_unit(name, help, unit, gauge.clone());
    gauge
}
