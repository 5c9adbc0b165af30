//! Metrics of requests that were rejected before they reached the node.

use prometheus_client::metrics::counter::Counter;

use super::Registry;

/// Counters of rejected requests.
#[derive(Debug, Default)]
pub struct AdmissionMetrics {
    /// Requests beyond the rate limit of a contract or a user.
    pub too_fast: Counter,
    /// Requests that arrived while memory was short.
    pub short_of_memory: Counter,
    pub(crate) shed: Counter,
    pub(crate) expired: Counter,
}

impl AdmissionMetrics {
    pub(crate) fn register(registry: &mut Registry) -> AdmissionMetrics {
        let metrics = AdmissionMetrics::default();
        let help = "Requests rejected because they exceeded the rate limit of their contract or their user";
        registry.register("requests_too_fast", help, metrics.too_fast.clone());
        let help = "Requests rejected because memory was short";
        registry.register("requests_short_of_memory", help, metrics.short_of_memory.clone());
        let help = "Requests rejected because the node was overloaded";
        registry.register("requests_shed", help, metrics.shed.clone());
        let help = "Requests whose deadline passed while they were queued";
        registry.register("requests_expired", help, metrics.expired.clone());
        metrics
    }
}
