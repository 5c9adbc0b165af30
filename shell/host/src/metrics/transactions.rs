//! Metrics of the open transactions across shards. Each Raft keyspace has the figures of the shards that this node
//! leads.

use std::collections::BTreeMap;

use node::{NodeStatus, OpenTransactions};
use prometheus_client::metrics::{family::Family, gauge::Gauge};
use types::GroupId;

use super::Registry;

/// Name and help of a metric, and the function that adds a shard to its value.
type Definition = (&'static str, &'static str, fn(i64, &OpenTransactions) -> i64);

const GAUGES: [Definition; 4] = [
    (
        "transaction_parts",
        "Parts of transactions across shards that hold keys. Label: keyspace",
        |sum, open| sum + i64::from(open.parts),
    ),
    (
        "transaction_decisions",
        "Decisions of transactions across shards that are stored until all shards have applied them. \
             Label: keyspace",
        |sum, open| sum + i64::from(open.decisions),
    ),
    ("transaction_waiters", "Requests that wait for held keys. Label: keyspace", |sum, open| {
        sum + i64::from(open.queued)
    }),
    (
        "transaction_oldest_milliseconds",
        "Age of the oldest part or decision. It restarts with each leader. Label: keyspace",
        |most, open| most.max(open.oldest_ms as i64),
    ),
];

type PerKeyspace = Family<[(&'static str, String); 1], Gauge>;

#[derive(Debug, Default)]
pub(super) struct TransactionMetrics([PerKeyspace; GAUGES.len()]);

impl TransactionMetrics {
    pub(super) fn register(registry: &mut Registry) -> TransactionMetrics {
        let metrics = TransactionMetrics::default();
        for ((name, help, _), family) in GAUGES.iter().zip(&metrics.0) {
            registry.register(name, help, family.clone());
        }
        metrics
    }

    pub(super) fn update(&self, status: &NodeStatus) {
        for ((_, _, add), family) in GAUGES.iter().zip(&self.0) {
            let mut values = BTreeMap::new();
            for shard in status.groups.iter().filter(|shard| shard.group != GroupId::META) {
                let value = values.entry(&shard.keyspace).or_default();
                *value = add(*value, &shard.open_transactions);
            }
            family.clear();
            for (keyspace, value) in values {
                family.get_or_create(&[("keyspace", keyspace.clone())]).set(value);
            }
        }
    }
}
