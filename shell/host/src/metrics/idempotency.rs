//! Metrics of idempotency keys.

use node::{IdempotencyStatus, NodeStatus};
use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{family::Family, gauge::Gauge},
};

use super::Registry;

/// Name, description and value of a gauge that each keyspace has.
type KeyspaceGauge = (&'static str, &'static str, fn(&IdempotencyStatus) -> Option<u64>);

const GAUGES: [KeyspaceGauge; 3] = [
    ("idempotency_keys", "Idempotency keys that a Raft keyspace remembers. Label: keyspace", |of| of.keys),
    ("idempotency_ttl_seconds", "The contract's `idempotency_ttl_s`. Label: keyspace", |of| Some(of.ttl_s)),
    (
        "idempotency_window_seconds",
        "Age up to which no idempotency key was forgotten early. It equals the contract's time unless a \
             limit applies. Label: keyspace",
        |of| Some(of.window_s),
    ),
];

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Keyspace {
    keyspace: String,
}

/// The gauges of all Raft and Paxos keyspaces.
#[derive(Debug, Default)]
pub(super) struct IdempotencyMetrics([Family<Keyspace, Gauge>; GAUGES.len()]);

impl IdempotencyMetrics {
    pub(super) fn register(registry: &mut Registry) -> IdempotencyMetrics {
        let metrics = IdempotencyMetrics::default();
        for ((name, help, _), family) in GAUGES.into_iter().zip(&metrics.0) {
            registry.register(name, help, family.clone());
        }
        metrics
    }

    pub(super) fn update(&self, status: &NodeStatus) {
        for ((_, _, value), family) in GAUGES.into_iter().zip(&self.0) {
            family.clear();
            for of in &status.idempotency {
                if let Some(value) = value(of) {
                    family.get_or_create(&Keyspace { keyspace: of.keyspace.clone() }).set(value as i64);
                }
            }
        }
    }
}
