//! Metrics of replicas without a leader: those of leaderless and Paxos keyspaces.

use node::NodeStatus;
use prometheus_client::{metrics::family::Family, metrics::gauge::Gauge};

use super::{
    Registry,
    groups::{Group, PerGroup, Replica},
};

/// Metrics of leaderless and Paxos replicas.
#[derive(Debug, Default)]
pub(super) struct LeaderlessMetrics {
    changes: PerGroup,
    behind: PerGroup,
    siblings: PerGroup,
    long_values: PerGroup,
    converging_ms: PerGroup,
    converged_in_ms: PerGroup,
    peer_lacks: Family<Replica, Gauge>,
    paxos_majority: PerGroup,
}

impl LeaderlessMetrics {
    pub fn register(registry: &mut Registry) -> LeaderlessMetrics {
        let metrics = LeaderlessMetrics::default();
        let per_group = [
            (
                "leaderless_changes",
                "Changes that this replica has seen. Labels: group, keyspace",
                &metrics.changes,
            ),
            (
                "leaderless_behind_changes",
                "Changes that another replica has seen and this replica lacks. Labels: group, keyspace",
                &metrics.behind,
            ),
            (
                "leaderless_siblings",
                "Surplus concurrent values, which a client should resolve. A key with three values counts as two. \
             Labels: group, keyspace",
                &metrics.siblings,
            ),
            (
                "leaderless_long_values",
                "Values that merging has made longer than the limit of 1.5 MiB; `quorate status` names the \
             longest. Labels: group, keyspace",
                &metrics.long_values,
            ),
            (
                "leaderless_converging_milliseconds",
                "How long the replicas have been converging since an unreachable replica came back; absent once \
             they have converged. Labels: group, keyspace",
                &metrics.converging_ms,
            ),
            (
                "leaderless_converged_in_milliseconds",
                "Duration of the last convergence; absent before the first. Labels: group, keyspace",
                &metrics.converged_in_ms,
            ),
            (
                "paxos_majority",
                "1 if this node reaches a majority, as far as it knows. Labels: group, keyspace",
                &metrics.paxos_majority,
            ),
        ];
        for (name, help, family) in per_group {
            registry.register(name, help, family.clone());
        }
        let lacks = "Changes that the replica lacked in its last message. Labels: group, keyspace, replica";
        registry.register("leaderless_replica_lacks_changes", lacks, metrics.peer_lacks.clone());
        metrics
    }

    pub fn update(&self, status: &NodeStatus, keys: &PerGroup, bytes: &PerGroup) {
        // A deleted keyspace must not keep its last values.
        let LeaderlessMetrics {
            changes, behind, siblings, long_values, converging_ms, converged_in_ms, ..
        } = self;
        for family in
            [changes, behind, siblings, long_values, converging_ms, converged_in_ms, &self.paxos_majority]
        {
            family.clear();
        }
        self.peer_lacks.clear();
        let set = |family: &PerGroup, group: &Group, number: u64| {
            family.get_or_create(group).set(number as i64);
        };
        for of in &status.leaderless {
            let group = Group { group: of.group.0, keyspace: of.keyspace.clone() };
            set(keys, &group, of.keys);
            set(bytes, &group, of.bytes);
            set(&self.changes, &group, of.changes);
            set(&self.behind, &group, of.behind_changes);
            set(&self.siblings, &group, of.siblings);
            set(&self.long_values, &group, of.long_values);
            of.converging_ms.into_iter().for_each(|ms| set(&self.converging_ms, &group, ms));
            of.converged_in_ms.into_iter().for_each(|ms| set(&self.converged_in_ms, &group, ms));
            for peer in &of.peers {
                let labels =
                    Replica { group: group.group, keyspace: of.keyspace.clone(), replica: peer.node.0 };
                self.peer_lacks.get_or_create(&labels).set(peer.lacks_changes as i64);
            }
        }
        for of in &status.paxos {
            let group = Group { group: of.group.0, keyspace: of.keyspace.clone() };
            set(keys, &group, of.keys);
            set(bytes, &group, of.bytes);
            set(&self.paxos_majority, &group, of.majority.into());
        }
    }
}
