//! Metrics of the node's groups, copied from its status when `/metrics` is read.

use std::sync::atomic::AtomicU64;

use node::NodeStatus;
use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{family::Family, gauge::Gauge},
    registry::Unit,
};
use types::{GroupId, Role};

use super::{Registry, leaderless::LeaderlessMetrics, redis::RedisMetrics, transactions::TransactionMetrics};

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(super) struct Group {
    pub group: u64,
    pub keyspace: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct GroupRole {
    group: u64,
    keyspace: String,
    role: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(super) struct Replica {
    pub group: u64,
    pub keyspace: String,
    pub replica: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Peer {
    peer: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Content {
    content: &'static str,
}

pub(super) type PerGroup = Family<Group, Gauge>;

/// Metrics of groups, by keyspace and shard.
#[derive(Debug, Default)]
pub(crate) struct GroupMetrics {
    role: Family<GroupRole, Gauge>,
    has_leader: PerGroup,
    term: PerGroup,
    commit_index: PerGroup,
    applied_index: PerGroup,
    last_index: PerGroup,
    revision: PerGroup,
    keys: PerGroup,
    bytes: PerGroup,
    lag_entries: Family<Replica, Gauge>,
    lag_ms: Family<Replica, Gauge>,
    joining: Family<Replica, Gauge>,
    staleness_ms: PerGroup,
    replica_differs: Family<Replica, Gauge>,
    pending_requests: Gauge,
    disk_has_space: Gauge,
    disk_required_bytes: Gauge,
    state_file_bytes: Gauge,
    waste_bytes: Gauge,
    stored_bytes: Family<Content, Gauge>,
    hlc_refused: Gauge,
    lost_writes: Gauge,
    leaderless: LeaderlessMetrics,
    redis: RedisMetrics,
    transactions: TransactionMetrics,
    peer_suspected: Family<Peer, Gauge>,
    peer_phi: Family<Peer, Gauge<f64, AtomicU64>>,
    peer_clock_ahead_ms: Family<Peer, Gauge>,
    slow_log_hand_overs: Gauge,
}

impl GroupMetrics {
    pub(crate) fn register(registry: &mut Registry) -> GroupMetrics {
        let leaderless = LeaderlessMetrics::register(registry);
        let metrics = GroupMetrics {
            leaderless,
            redis: RedisMetrics::register(registry),
            transactions: TransactionMetrics::register(registry),
            ..GroupMetrics::default()
        };
        registry.register(
            "raft_role",
            "1 for the node's role: `leader`, `follower` or `candidate`. Labels: group, keyspace, role",
            metrics.role.clone(),
        );
        let per_group = [
            ("raft_has_leader", "1 if the node knows a leader. Labels: group, keyspace", &metrics.has_leader),
            ("raft_term", "Raft term. Labels: group, keyspace", &metrics.term),
            (
                "raft_commit_index",
                "Highest index known to be committed. Labels: group, keyspace",
                &metrics.commit_index,
            ),
            (
                "raft_applied_index",
                "Highest index applied by this node. Labels: group, keyspace",
                &metrics.applied_index,
            ),
            (
                "raft_last_index",
                "Last index in this node's log. Labels: group, keyspace",
                &metrics.last_index,
            ),
            ("keyspace_revision", "The shard's current revision. Labels: group, keyspace", &metrics.revision),
            ("keyspace_keys", "Live keys. Labels: group, keyspace", &metrics.keys),
            ("keyspace_live_bytes", "Bytes of live keys and values. Labels: group, keyspace", &metrics.bytes),
        ];
        for (name, help, family) in per_group {
            registry.register(name, help, family.clone());
        }
        let lag = "Entries that the replica lacks; only the leader has this metric. Labels: group, keyspace, \
             replica";
        registry.register("raft_replica_lag_entries", lag, metrics.lag_entries.clone());
        let lag = "How long the replica has lacked its oldest missing entry; only the leader has this metric. \
             Labels: group, keyspace, replica";
        registry.register("raft_replica_lag_milliseconds", lag, metrics.lag_ms.clone());
        let joining = "1 while the replica is being added to its shard; only the leader has this metric. Labels: group, \
             keyspace, replica";
        registry.register("raft_replica_joining", joining, metrics.joining.clone());
        let age = "Upper bound on the staleness of this node's replica; absent while no bound is known. Labels: \
             group, keyspace";
        registry.register("replica_staleness_milliseconds", age, metrics.staleness_ms.clone());
        let differs = "1 if the replica's state differs from the majority's, or if states differ and none has a \
             majority. Labels: group, keyspace, replica";
        registry.register("replica_differs", differs, metrics.replica_differs.clone());
        registry.register(
            "pending_requests",
            "Client requests that this node has not answered yet",
            metrics.pending_requests.clone(),
        );
        let space = "1 if disk space permits puts";
        registry.register("disk_has_space", space, metrics.disk_has_space.clone());
        // A node that starts has no status yet, and must not report a full disk.
        metrics.disk_has_space.set(1);
        let required = "Free space below which puts are refused";
        let gauge = metrics.disk_required_bytes.clone();
        registry.register_with_unit("disk_required", required, Unit::Bytes, gauge);
        let gauge = metrics.state_file_bytes.clone();
        registry.register_with_unit(
            "state_file",
            "Size of the files that hold the node's keys and values",
            Unit::Bytes,
            gauge,
        );
        let waste = "Space of removed data that waits to be returned";
        registry.register_with_unit("waste", waste, Unit::Bytes, metrics.waste_bytes.clone());
        let stored = "Size of `data`, `history`, `streams` and `idempotency` records at the last checkpoint. Label: \
             content";
        registry.register_with_unit("stored", stored, Unit::Bytes, metrics.stored_bytes.clone());
        let refused = "Ignored timestamps of peers and sessions that were too far ahead";
        let lost = "Entries in the list of lost writes, as far as this node knows";
        registry.register("lost_writes", lost, metrics.lost_writes.clone());
        registry.register("hlc_refused_timestamps", refused, metrics.hlc_refused.clone());
        let suspected = "1 if the peer seems to have failed. Label: peer";
        registry.register("peer_suspected", suspected, metrics.peer_suspected.clone());
        let phi = "How unusual the peer's silence is: 3 means one silence in a thousand. Label: peer";
        registry.register("peer_phi", phi, metrics.peer_phi.clone());
        let ahead = "Lead of the peer's wall clock over this node's, as last measured; negative if the peer's clock \
             is behind. Label: peer";
        registry.register("peer_clock_ahead_milliseconds", ahead, metrics.peer_clock_ahead_ms.clone());
        let slow = "Leadership transfers because of this node's slow syncs, since its start";
        registry.register("slow_log_hand_overs", slow, metrics.slow_log_hand_overs.clone());
        metrics
    }

    pub(crate) fn update(&self, status: &NodeStatus) {
        self.pending_requests.set(status.pending_requests as i64);
        self.disk_has_space.set(status.disk_has_space.into());
        self.disk_required_bytes.set(status.disk.required_bytes.try_into().unwrap_or(i64::MAX));
        self.state_file_bytes.set(status.disk.state_file_bytes as i64);
        self.waste_bytes.set(status.disk.waste_bytes as i64);
        let usage = status.disk.usage;
        for (content, bytes) in [
            ("data", usage.data_bytes),
            ("history", usage.history_bytes),
            ("streams", usage.streams_bytes()),
            ("idempotency", usage.idempotency_bytes),
        ] {
            self.stored_bytes.get_or_create(&Content { content }).set(bytes as i64);
        }
        self.hlc_refused.set(status.hlc_refused as i64);
        self.lost_writes.set(status.lost_writes as i64);
        self.slow_log_hand_overs.set(status.log.hand_overs as i64);
        // A removed node must not keep its last values.
        self.peer_suspected.clear();
        self.peer_phi.clear();
        self.peer_clock_ahead_ms.clear();
        for peer in &status.peers {
            let labels = Peer { peer: peer.node.0 };
            self.peer_suspected.get_or_create(&labels).set(peer.suspected.into());
            if let Some(phi) = peer.phi {
                self.peer_phi.get_or_create(&labels).set(phi.as_f64());
            }
        }
        for peer in &status.clock.peers {
            self.peer_clock_ahead_ms.get_or_create(&Peer { peer: peer.node.0 }).set(peer.ahead_ms);
        }
        // Only a leader knows the lag of others. Values from an earlier leadership of this node would be wrong.
        self.lag_entries.clear();
        self.lag_ms.clear();
        self.joining.clear();
        self.staleness_ms.clear();
        self.replica_differs.clear();
        // A replica that has moved away must not keep its last values.
        self.role.clear();
        let GroupMetrics { has_leader, term, commit_index, applied_index, last_index, revision, .. } = self;
        for family in
            [has_leader, term, commit_index, applied_index, last_index, revision, &self.keys, &self.bytes]
        {
            family.clear();
        }
        self.leaderless.update(status, &self.keys, &self.bytes);
        self.redis.update(status);
        self.transactions.update(status);
        for of in &status.groups {
            let group = Group { group: of.group.0, keyspace: of.keyspace.clone() };
            for role in [Role::Leader, Role::Follower, Role::Candidate] {
                let Group { group, keyspace } = group.clone();
                let labels = GroupRole { group, keyspace, role: role.name() };
                self.role.get_or_create(&labels).set((of.role == role).into());
            }
            // A replica that a move adds or removes may hear no leader, although its node forwards to one.
            let leader = of.leader.or_else(|| status.remote_shard(&of.keyspace, of.shard)?.leader);
            self.has_leader.get_or_create(&group).set(leader.is_some().into());
            let numbers = [
                (&self.term, of.term),
                (&self.commit_index, of.commit_index),
                (&self.applied_index, of.applied_index),
                (&self.last_index, of.last_index),
                (&self.revision, of.revision),
                (&self.keys, of.keys),
                (&self.bytes, of.bytes),
            ];
            for (family, number) in numbers {
                family.get_or_create(&group).set(number as i64);
            }
            if let Some(staleness_ms) = of.staleness_ms {
                self.staleness_ms.get_or_create(&group).set(staleness_ms as i64);
            }
            if let Some(compared) = &of.compared {
                for node in &compared.nodes {
                    let Group { group, keyspace } = group.clone();
                    let differs = !compared.majority || compared.differing.contains(node);
                    let labels = Replica { group, keyspace, replica: node.0 };
                    self.replica_differs.get_or_create(&labels).set(differs.into());
                }
            }
            for replica in &of.replicas {
                let Group { group, keyspace } = group.clone();
                let labels = Replica { group, keyspace, replica: replica.node.0 };
                self.lag_entries.get_or_create(&labels).set(replica.lag_entries as i64);
                self.lag_ms.get_or_create(&labels).set(replica.lag_ms as i64);
                // Data nodes stay learners of the meta group, and standby nodes of all groups.
                let is_standby =
                    status.standby.as_ref().is_some_and(|side| side.nodes.contains(&replica.node));
                self.joining
                    .get_or_create(&labels)
                    .set((replica.is_learner && of.group != GroupId::META && !is_standby).into());
            }
        }
    }
}
