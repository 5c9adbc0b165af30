//! The metrics of one process, for `/metrics` (OpenMetrics text). There is no global state.
//!
//! The host has the metrics of the node. The gateway and each API register their own.

mod admission;
mod background;
mod changes;
mod groups;
mod health;
mod idempotency;
mod lanes;
mod leaderless;
mod leaders;
mod peers;
mod placer;
mod process;
mod provisional;
mod redis;
mod registry;
mod scrub;
mod standby;
mod transactions;

use std::{
    collections::BTreeMap,
    fmt::Debug,
    sync::{
        Arc, Mutex, OnceLock, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use node::NodeStatus;
use prometheus_client::{
    encoding::text,
    metrics::{
        counter::Counter,
        gauge::Gauge,
        histogram::{Histogram, exponential_buckets},
    },
    registry::Unit,
};
use types::NodeId;

pub use admission::AdmissionMetrics;
pub use background::BackgroundFailures;
pub(crate) use groups::GroupMetrics;
pub(crate) use lanes::{LaneCounters, LaneMetrics};
pub use leaders::LeaderChanges;
pub use registry::Registry;

pub use crate::peer::{LinkMetrics, PeerMetrics};
use idempotency::IdempotencyMetrics;
use provisional::ProvisionalMetrics;

/// Round trip that the distance between the primary and the standby side explains.
const BETWEEN_SIDES_MAX: Duration = Duration::from_millis(500);

/// Metrics that are computed from the node's status when they are requested.
pub trait StatusMetrics: Debug + Send + Sync {
    /// Updates the metrics. `status` is `None` while the node starts.
    fn update(&self, status: Option<&NodeStatus>, all: &Metrics);
}

/// All metrics of a process.
#[derive(Debug)]
pub struct Metrics {
    registry: Mutex<Registry>,
    /// Metrics with established names, without the prefix `quorate_`.
    common: Mutex<Registry>,
    views: Mutex<Vec<Arc<dyn StatusMetrics>>>,
    peers: Arc<OnceLock<Arc<PeerMetrics>>>,
    /// Changes of leader.
    pub leaders: LeaderChanges,
    /// Rejected requests.
    pub admission: AdmissionMetrics,
    /// Failed steps of work for which no client waits.
    pub background: BackgroundFailures,
    changes: changes::ChangeMetrics,
    placer: placer::PlacerMetrics,
    health: health::HealthMetrics,
    scrub: scrub::ScrubMetrics,
    standby: standby::StandbyMetrics,
    pub(crate) groups: GroupMetrics,
    pub(crate) lanes: LaneMetrics,
    pub(crate) round_seconds: Counter<f64, AtomicU64>,
    pub(crate) reads_with_shared_proof: Counter<u64, AtomicU64>,
    pub(crate) shared_keep_alives: Counter<u64, AtomicU64>,
    pub(crate) provisional: ProvisionalMetrics,
    idempotency: IdempotencyMetrics,
    pub(crate) log_syncs: Counter<u64, AtomicU64>,
    pub(crate) log_batches: Counter<u64, AtomicU64>,
    pub(crate) log_bytes: Counter<u64, AtomicU64>,
    /// Times of the appends to the log, with their syncs.
    pub log_append_seconds: Histogram,
    pub(crate) log_disk_bytes: Gauge,
    pub(crate) log_segments_freed: Counter<u64, AtomicU64>,
    pub(crate) checkpoints: Counter<u64, AtomicU64>,
    pub(crate) checkpoints_without_space: Counter<u64, AtomicU64>,
    /// Times of the checkpoints.
    pub checkpoint_seconds: Histogram,
    pub(crate) installs: Counter<u64, AtomicU64>,
    /// Free space of the data directory's disk.
    pub disk_free_bytes: Gauge,
    /// End of the last complete backup, in seconds since the Unix epoch.
    pub last_backup_seconds: Gauge,
}

impl Default for Metrics {
    fn default() -> Metrics {
        let mut common = Registry::default();
        common.register_collector(Box::new(process::ProcessCollector));
        let mut registry = Registry::with_prefix("quorate");
        registry.register_collector(Box::new(process::StderrCollector));
        let of = &mut registry;
        let seconds = || Histogram::new(exponential_buckets(0.000_1, 2.0, 18));
        let metrics = Metrics {
            admission: AdmissionMetrics::register(of),
            background: BackgroundFailures::register(of),
            changes: changes::ChangeMetrics::register(of),
            placer: placer::PlacerMetrics::register(of),
            health: health::HealthMetrics::register(of),
            scrub: scrub::ScrubMetrics::register(of),
            standby: standby::StandbyMetrics::register(of),
            groups: GroupMetrics::register(of),
            lanes: LaneMetrics::register(of),
            round_seconds: Counter::default(),
            reads_with_shared_proof: counter(
                of,
                "reads_with_shared_proof",
                "Strong reads that bypassed the event loop by reusing the leadership confirmation of a concurrent \
             read",
            ),
            shared_keep_alives: counter(
                of,
                "shared_keep_alives",
                "Keep-alives that shared the request of a concurrent keep-alive, and so its forward and its \
             confirmation",
            ),
            provisional: ProvisionalMetrics::register(of),
            idempotency: IdempotencyMetrics::register(of),
            log_syncs: counter(
                of,
                "log_syncs",
                "Appends to the write-ahead log; each is one write and one sync",
            ),
            log_batches: counter(of, "log_batches", "Batches appended to the log"),
            log_bytes: bytes_counter(of, "log_appended", "Bytes appended to the log"),
            log_append_seconds: seconds(),
            log_disk_bytes: gauge(of, "log_disk", "Total size of the write-ahead log's files", Unit::Bytes),
            log_segments_freed: counter(
                of,
                "log_segments_freed",
                "Log segments that checkpoints made unnecessary",
            ),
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
                "Times that a group's state was replaced with a leader's snapshot",
            ),
            disk_free_bytes: gauge(
                of,
                "disk_free",
                "Free space on the data directory's file system",
                Unit::Bytes,
            ),
            last_backup_seconds: gauge(
                of,
                "last_backup_timestamp",
                "Unix time at which the last complete backup of the cluster ended, or 0; the same on every node",
                Unit::Seconds,
            ),
            registry: Mutex::default(),
            common: Mutex::new(common),
            views: Mutex::default(),
            peers: Arc::default(),
            leaders: LeaderChanges::default(),
        };
        let append = metrics.log_append_seconds.clone();
        registry.register_with_unit(
            "log_append",
            "Duration of an append to the log, including its sync",
            Unit::Seconds,
            append,
        );
        let rounds = metrics.round_seconds.clone();
        registry.register_with_unit(
            "round",
            "Time that the event loop has spent working. At nearly one second per second, the node is at its \
             limit",
            Unit::Seconds,
            rounds,
        );
        let checkpoint = metrics.checkpoint_seconds.clone();
        registry.register_with_unit(
            "checkpoint",
            "Duration of a checkpoint, without its pauses",
            Unit::Seconds,
            checkpoint,
        );
        Metrics { registry: Mutex::new(registry), ..metrics }
    }
}

impl Metrics {
    /// Adds metrics whose names get the prefix `quorate_`.
    pub fn register<T>(&self, add: impl FnOnce(&mut Registry) -> T) -> T {
        add(&mut self.registry.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Adds metrics with established names, which get no prefix.
    pub fn register_common<T>(&self, add: impl FnOnce(&mut Registry) -> T) -> T {
        add(&mut self.common.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Updates these metrics whenever the metrics are requested.
    pub fn follow_status(&self, view: Arc<dyn StatusMetrics>) {
        self.views.lock().unwrap_or_else(PoisonError::into_inner).push(view);
    }

    /// The counters of the peer transport, which are set when it starts.
    pub fn peers(&self) -> Arc<OnceLock<Arc<PeerMetrics>>> {
        self.peers.clone()
    }

    /// The sustained round trip to each peer that responds. A link between the sides is listed only if its distance
    /// does not explain the time.
    pub fn round_trips(&self) -> BTreeMap<NodeId, Duration> {
        let links = self.peers.get().map(|peers| peers.links()).unwrap_or_default();
        let notable = |link: &LinkMetrics| {
            let crosses_sides = link.crosses_sides.load(Ordering::Relaxed);
            link.round_trip.sustained().filter(|took| !crosses_sides || *took > BETWEEN_SIDES_MAX)
        };
        links.into_iter().filter_map(|(peer, link)| Some((peer, notable(&link)?))).collect()
    }

    /// Adds the counters of the peer transport.
    pub(crate) fn add_peers(&self, peers: Arc<PeerMetrics>) {
        self.register(|registry| registry.register_collector(Box::new(peers::PeerCollector(peers.clone()))));
        assert!(self.peers.set(peers).is_ok(), "a server starts its peer transport once");
    }

    /// All metrics in the OpenMetrics text format, including the node's status if it runs.
    pub fn text(&self, status: Option<&NodeStatus>) -> String {
        // An update first clears series, so the lock also keeps other requests from encoding meanwhile.
        let views = self.views.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(status) = status {
            self.changes.update(status);
            self.placer.update(status);
            self.health.update(status);
            self.scrub.update(&status.scrub);
            self.standby.update(status);
            self.groups.update(status);
            self.provisional.update(status);
            self.idempotency.update(status);
        }
        for view in views.iter() {
            view.update(status, self);
        }
        let mut text = String::new();
        for registry in [&self.registry, &self.common] {
            let registry = registry.lock().unwrap_or_else(PoisonError::into_inner);
            registry.encode(&mut text).expect("writing to a string does not fail");
        }
        text::encode_eof(&mut text).expect("writing to a string does not fail");
        text
    }
}

/// A user's text as the value of a label: without control characters.
pub fn label_value(text: &str) -> String {
    spelling::printable(text).into_owned()
}

/// Registers a counter.
pub fn counter(registry: &mut Registry, name: &str, help: &str) -> Counter<u64, AtomicU64> {
    let counter = Counter::<u64, AtomicU64>::default();
    registry.register(name, help, counter.clone());
    counter
}

/// Registers a counter of bytes.
pub fn bytes_counter(registry: &mut Registry, name: &str, help: &str) -> Counter<u64, AtomicU64> {
    let counter = Counter::<u64, AtomicU64>::default();
    registry.register_with_unit(name, help, Unit::Bytes, counter.clone());
    counter
}

fn gauge(registry: &mut Registry, name: &str, help: &str, unit: Unit) -> Gauge {
    let gauge = Gauge::<i64>::default();
    registry.register_with_unit(name, help, unit, gauge.clone());
    gauge
}
