//! Metrics of degraded replicas and provisional writes.

use keyspace::provisional::Verdict;
use node::{NodeEvent, NodeStatus, degrade::ProvisionalStatus};
use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{counter::Counter, family::Family, gauge::Gauge},
    registry::Registry,
};

use super::groups::{Group, PerGroup};

/// Name, description and value of a gauge that each shard has.
type ShardGauge = (&'static str, &'static str, fn(&ProvisionalStatus) -> u64);

const PER_SHARD: [ShardGauge; 5] = [
    ("provisional_pending", "Provisional writes on this node that have no outcome", |of| of.pending),
    ("provisional_pending_bytes", "Size of the pending provisional writes", |of| of.pending_bytes),
    ("provisional_held", "Provisional writes that wait for a client's or an operator's decision", |of| {
        of.held
    }),
    ("provisional_differences", "Unacknowledged differences, held writes included", |of| of.differences),
    (
        "provisional_stalled_milliseconds",
        "Time for which writes have been pending with a known leader, and none was reconciled",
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
        let reconciled = "Decisions about provisional writes that this node has applied";
        registry.register("provisional_reconciled", reconciled, metrics.reconciled.clone());
        // A series that begins at 0 shows its first increase.
        for verdict in Verdict::ALL {
            metrics.count(verdict, 0);
        }
        let dropped = "Pending provisional writes on this node that were deleted with their keyspace";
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
