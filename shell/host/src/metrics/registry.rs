//! A registry that describes each metric even while the metric has no series. The manual's page of metrics is generated
//! from these descriptions, so a description ends with the metric's labels: `Raft term. Labels: group, keyspace`.

use std::fmt;

use prometheus_client::{
    collector::Collector,
    encoding::{EncodeMetric, MetricEncoder, text},
    metrics::MetricType,
    registry::{self, Metric, Unit},
};

/// Metrics with a common prefix.
#[derive(Debug, Default)]
pub struct Registry(registry::Registry);

impl Registry {
    pub(super) fn with_prefix(prefix: &str) -> Registry {
        Registry(registry::Registry::with_prefix(prefix))
    }

    /// Adds a metric.
    pub fn register(&mut self, name: &str, help: &str, metric: impl Metric) {
        self.0.register(name, help, Described(metric));
    }

    /// Adds a metric whose name gets the unit as a suffix.
    pub fn register_with_unit(&mut self, name: &str, help: &str, unit: Unit, metric: impl Metric) {
        self.0.register_with_unit(name, help, unit, Described(metric));
    }

    /// Adds metrics that are computed on request. The collector must describe them all in every response.
    pub fn register_collector(&mut self, collector: Box<dyn Collector>) {
        self.0.register_collector(collector);
    }

    pub(super) fn encode(&self, output: &mut String) -> fmt::Result {
        text::encode_registry(output, &self.0)
    }
}

/// A metric that never counts as empty.
#[derive(Debug)]
struct Described<M>(M);

impl<M: EncodeMetric> EncodeMetric for Described<M> {
    fn encode(&self, encoder: MetricEncoder<'_>) -> fmt::Result {
        self.0.encode(encoder)
    }

    fn metric_type(&self) -> MetricType {
        self.0.metric_type()
    }
}
