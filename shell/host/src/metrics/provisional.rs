//! Metrics of degraded replicas and provisional writes.

use keyspace::provisional::Verdict;
use node::{NodeEvent, NodeStatus, degrade::ProvisionalStatus};
use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{counter::Counter, family::Family, gauge::Gauge},
};

use super::{
    Registry,
    groups::{Group, PerGroup},
};

/// Name, description and value of a gauge that each shard has.
type ShardGauge = (&'static str, &'static str, fn(&ProvisionalStatus) -> u64);

const PER_SHARD: [ShardGauge; 5] = [
    (
        "provisional_pending",
        "This node's provisional writes that have no outcome yet. Labels: group, keyspace",
        |of| of.pending,
    ),
    ("provisional_pending_bytes", "Size of the pending provisional writes. Labels: group, keyspace", |of| {
        of.pending_bytes
    }),
    (
        "provisional_held",
        "Conflicting writes that are held for a manual decision. Labels: group, keyspace",
        |of| of.held,
    ),
    (
        "provisional_differences",
        "Unacknowledged differences, including held writes. Labels: group, keyspace",
        |of| of.differences,
    ),
    (
        "provisional_stalled_milliseconds",
        "How long none of this node's pending writes has received an outcome although the node knows a \
             leader. Labels: group, keyspace",
        |of| of.stalled_ms,
    ),
];

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Outcome {
    outcome: &'static str,
}

/// Metrics of keyspaces with `on_partition = degrade`.
#[derive(Debug, Default)]
pub(crate) struct ProvisionalMetrics {
    degraded_groups: Gauge,
    per_shard: [PerGroup; PER_SHARD.len()],
    reconciled: Family<Outcome, Counter>,
    dropped: Counter,
}

impl ProvisionalMetrics {
    pub(super) fn register(registry: &mut Registry) -> ProvisionalMetrics {
        let metrics = ProvisionalMetrics::default();
        let degraded = "Shards that this node serves without a majority";
        registry.register("degraded_groups", degraded, metrics.degraded_groups.clone());
        for ((name, help, _), family) in PER_SHARD.into_iter().zip(&metrics.per_shard) {
            registry.register(name, help, family.clone());
        }
        let reconciled = "Outcomes that this node has applied. Every replica counts each outcome, and may count it again \
             after a restart. Label: outcome";
        registry.register("provisional_reconciled", reconciled, metrics.reconciled.clone());
        // A series that begins at 0 shows its first increase.
        for verdict in Verdict::ALL {
            metrics.count(verdict, 0);
        }
        let dropped = "Pending writes that were discarded because their keyspace was deleted";
        registry.register("provisional_dropped", dropped, metrics.dropped.clone());
        metrics
    }

    pub(crate) fn note(&self, event: &NodeEvent) {
        match event {
            NodeEvent::Reconciled { decision, .. } => self.count(decision.verdict, 1),
            NodeEvent::ProvisionalDropped { writes, .. } => {
                self.dropped.inc_by(writes.len() as u64);
            }
            NodeEvent::GroupStopped { group, keyspace } => {
                for family in &self.per_shard {
                    family.remove(&Group { group: group.0, keyspace: keyspace.clone() });
                }
            }
            _ => {}
        }
    }

    fn count(&self, verdict: Verdict, decisions: u64) {
        self.reconciled.get_or_create(&Outcome { outcome: verdict.name() }).inc_by(decisions);
    }

    pub(super) fn update(&self, status: &NodeStatus) {
        let mut degraded = 0;
        for of in &status.groups {
            let Some(provisional) = &of.provisional else { continue };
            degraded += i64::from(provisional.degraded.is_some());
            let group = Group { group: of.group.0, keyspace: of.keyspace.clone() };
            for ((_, _, value), family) in PER_SHARD.into_iter().zip(&self.per_shard) {
                family.get_or_create(&group).set(value(provisional) as i64);
            }
        }
        self.degraded_groups.set(degraded);
    }
}
