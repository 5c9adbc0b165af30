//! Metrics under etcd's names, so that etcd's published alerts and dashboards work (its `contrib/mixin`). They
//! describe the keyspace behind the etcd API. If it has no leader, each metric has the closest correct value.

mod grpc;

use std::{
    fmt,
    sync::{Arc, OnceLock, atomic::Ordering},
};

use gateway::{
    Gateway, ReplicaView,
    metrics::Registry,
    metrics::{LinkMetrics, Metrics, PeerMetrics, StatusMetrics},
};
use node::NodeStatus;
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric},
    metrics::{
        MetricType,
        counter::{ConstCounter, Counter},
        gauge::Gauge,
    },
};
use types::{NodeId, Role};

use crate::member_id::member_id;
pub(crate) use grpc::{GrpcCall, GrpcMetrics};

/// Metrics under etcd's names.
#[derive(Debug, Default)]
pub(crate) struct EtcdMetrics {
    keyspace: String,
    disk_free_bytes_min: u64,
    has_leader: Gauge,
    is_leader: Gauge,
    leader_changes: Counter,
    committed: Counter,
    applied: Counter,
    pub(crate) proposals_pending: Gauge,
    pub(crate) proposals_failed: Counter,
    size_bytes: Gauge,
    used_bytes: Gauge,
    quota_bytes: Gauge,
    pub(crate) grpc: GrpcMetrics,
}

impl EtcdMetrics {
    /// Adds all metrics for the API of a keyspace. `methods` is as for [`GrpcMetrics::register`].
    pub(crate) fn add(
        gateway: &Gateway,
        keyspace: String,
        methods: &[(&'static str, &'static str)],
    ) -> Arc<EtcdMetrics> {
        let all = gateway.metrics();
        let metrics = Arc::new(
            all.register_common(|registry| EtcdMetrics::register(gateway, registry, keyspace, methods)),
        );
        all.follow_status(metrics.clone());
        metrics
    }

    fn register(
        gateway: &Gateway,
        registry: &mut Registry,
        keyspace: String,
        methods: &[(&'static str, &'static str)],
    ) -> EtcdMetrics {
        let all = gateway.metrics();
        let disk_free_bytes_min = gateway.disk_free_bytes_min();
        let grpc = GrpcMetrics::register(registry, methods);
        let metrics = EtcdMetrics { keyspace, disk_free_bytes_min, grpc, ..EtcdMetrics::default() };
        let gauges = [
            ("etcd_server_has_leader", "1 if the node knows a leader", &metrics.has_leader),
            ("etcd_server_is_leader", "1 if the node leads", &metrics.is_leader),
            (
                "etcd_server_proposals_pending",
                "etcd API writes that are waiting to be committed",
                &metrics.proposals_pending,
            ),
            (
                "etcd_mvcc_db_total_size_in_bytes",
                "Size of the files that hold all keyspaces and their history",
                &metrics.size_bytes,
            ),
            (
                "etcd_mvcc_db_total_size_in_use_in_bytes",
                "Bytes of live keys and values in all keyspaces",
                &metrics.used_bytes,
            ),
            (
                "etcd_server_quota_backend_bytes",
                "Size that the state file can reach before the contract's quota or a full disk stops writes",
                &metrics.quota_bytes,
            ),
        ];
        for (name, help, gauge) in gauges {
            registry.register(name, help, gauge.clone());
        }
        let counters = [
            (
                "etcd_server_leader_changes_seen",
                "Leader changes that the node has seen",
                &metrics.leader_changes,
            ),
            ("etcd_server_proposals_committed", "Entries known to be committed", &metrics.committed),
            ("etcd_server_proposals_applied", "Entries applied", &metrics.applied),
            (
                "etcd_server_proposals_failed",
                "etcd API writes that found no leader or timed out",
                &metrics.proposals_failed,
            ),
        ];
        for (name, help, counter) in counters {
            registry.register(name, help, counter.clone());
        }
        let fsync = "Duration of an append to the log, including its sync";
        registry.register("etcd_disk_wal_fsync_duration_seconds", fsync, all.log_append_seconds.clone());
        let commit = "Duration of a checkpoint, without its pauses";
        registry.register(
            "etcd_disk_backend_commit_duration_seconds",
            commit,
            all.checkpoint_seconds.clone(),
        );
        registry.register_collector(Box::new(EtcdPeers(all.peers())));
        metrics
    }
}

impl StatusMetrics for EtcdMetrics {
    fn update(&self, status: Option<&NodeStatus>, all: &Metrics) {
        let disk_free_bytes = all.disk_free_bytes.get() as u64;
        let file_bytes = status.map_or(self.size_bytes.get() as u64, |status| status.disk.state_file_bytes);
        // The newest changes are not in the file until the next checkpoint.
        let size_bytes = file_bytes.max(status.map_or(0, used_bytes));
        let mut growth_bytes = disk_free_bytes.saturating_sub(self.disk_free_bytes_min);
        if let Some(status) = status {
            let own = ReplicaView::of(status, &self.keyspace, 0);
            let own = own.as_ref();
            let remote_serves = status.remote_shard(&self.keyspace, 0).map(|remote| remote.leader.is_some());
            self.has_leader.set(remote_serves.unwrap_or_else(|| own.is_some_and(|own| own.serves)).into());
            self.is_leader.set(own.is_some_and(|own| own.role == Role::Leader).into());
            set(&self.committed, own.map_or(0, |own| own.commit_index));
            set(&self.applied, own.map_or(0, |own| own.applied_index));
            let groups = status.groups.iter().filter(|group| group.keyspace == self.keyspace);
            set(&self.leader_changes, groups.map(|group| all.leaders.changes(group.group)).sum());
            self.used_bytes.set(used_bytes(status) as i64);
            growth_bytes = growth_bytes.min(own.and_then(ReplicaView::quota_left_bytes).unwrap_or(u64::MAX));
        }
        self.size_bytes.set(size_bytes as i64);
        self.quota_bytes.set(size_bytes.saturating_add(growth_bytes) as i64);
    }
}

/// Sets a counter to an index of Raft, which only grows.
fn set(counter: &Counter, value: u64) {
    counter.inner().store(value, Ordering::Relaxed);
}

fn used_bytes(status: &NodeStatus) -> u64 {
    let raft = status.groups.iter().map(|group| group.bytes);
    let leaderless = status.leaderless.iter().map(|group| group.bytes);
    raft.chain(leaderless).chain(status.paxos.iter().map(|group| group.bytes)).sum()
}

/// Traffic with the other members. As in etcd, the labels are member ids in hexadecimal.
#[derive(Debug)]
struct EtcdPeers(Arc<OnceLock<Arc<PeerMetrics>>>);

type Count = fn(&LinkMetrics) -> u64;

/// Name, description, label of the other member, and the counter.
const COUNTS: [(&str, &str, &str, Count); 3] = [
    (
        "etcd_network_peer_sent_bytes",
        "Bytes sent to a member; the label is the member's ID in hexadecimal. Label: To",
        "To",
        |link| link.bytes_sent.get(),
    ),
    ("etcd_network_peer_received_bytes", "Bytes received from a member. Label: From", "From", |link| {
        link.bytes_received.get()
    }),
    ("etcd_network_peer_sent_failures", "Dropped messages to a member. Label: To", "To", |link| {
        link.messages_dropped.get()
    }),
];

impl Collector for EtcdPeers {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let Some(peers) = self.0.get() else { return Ok(()) };
        let links = peers.links();
        let id = |peer: &NodeId| format!("{:x}", member_id(*peer));
        for (name, help, label, count) in COUNTS {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
            for (peer, link) in &links {
                let labels = [(label, id(peer))];
                ConstCounter::new(count(link)).encode(family.encode_family(&labels)?)?;
            }
        }
        let (name, help) =
            ("etcd_network_peer_round_trip_time_seconds", "Round-trip time to a member. Label: To");
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Histogram)?;
        for (peer, link) in &links {
            link.round_trip.seconds.encode(family.encode_family(&[("To", id(peer))])?)?;
        }
        Ok(())
    }
}
