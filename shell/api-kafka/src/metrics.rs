//! Metrics of the Kafka API.

use std::time::Duration;

use gateway::metrics::{Registry, bytes_counter};
use kafka::{Api, Code};
use prometheus_client::{
    metrics::{
        counter::Counter,
        family::Family,
        gauge::Gauge,
        histogram::{Histogram, exponential_buckets},
    },
    registry::Unit,
};

type Label = [(&'static str, &'static str); 1];

/// Requests, bytes and connections of Kafka's clients.
#[derive(Debug)]
pub struct KafkaMetrics {
    pub(crate) connections: Gauge,
    pub(crate) received: Counter,
    pub(crate) sent: Counter,
    requests: Family<Label, Histogram>,
    failed_batches: Family<Label, Counter>,
    disconnects: Family<Label, Counter>,
}

impl KafkaMetrics {
    /// Registers the metrics.
    pub fn register(registry: &mut Registry) -> KafkaMetrics {
        let metrics = KafkaMetrics {
            connections: Gauge::default(),
            received: bytes_counter(registry, "kafka_received", "Bytes of requests"),
            sent: bytes_counter(registry, "kafka_sent", "Bytes of responses"),
            requests: Family::new_with_constructor(|| Histogram::new(exponential_buckets(0.000_25, 4.0, 10))),
            failed_batches: Family::default(),
            disconnects: Family::default(),
        };
        registry.register("kafka_connections", "Open connections", metrics.connections.clone());
        let help = "Time from a request to its response, including time spent waiting in a fetch or a rebalance. \
             Label: api";
        registry.register_with_unit("kafka_request", help, Unit::Seconds, metrics.requests.clone());
        let help = "Batches from producers that were answered with an error. Label: code";
        registry.register("kafka_failed_batches", help, metrics.failed_batches.clone());
        registry.register(
            "kafka_disconnects",
            "Closed connections, by reason: `client`, `timeout`, `invalid`, `denied`, `stale`, `failed` or \
             `stopping`. Label: reason",
            metrics.disconnects.clone(),
        );
        metrics
    }

    pub(crate) fn answered(&self, api: Api, after: Duration) {
        self.requests.get_or_create(&[("api", api.name())]).observe(after.as_secs_f64());
    }

    pub(crate) fn batch_failed(&self, code: Code) {
        self.failed_batches.get_or_create(&[("code", code.name().unwrap_or_default())]).inc();
    }

    pub(crate) fn disconnected(&self, reason: &'static str) {
        self.connections.dec();
        self.disconnects.get_or_create(&[("reason", reason)]).inc();
    }
}
