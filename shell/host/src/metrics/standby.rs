//! Metrics of the standby side.

use std::sync::atomic::AtomicU64;

use node::NodeStatus;
use prometheus_client::{metrics::gauge::Gauge, registry::Unit};

use super::Registry;

/// The standby side as this node knows it. All values are 0 in a cluster without standby nodes.
#[derive(Debug, Default)]
pub(super) struct StandbyMetrics {
    nodes: Gauge,
    member: Gauge,
    lag_seconds: Gauge<f64, AtomicU64>,
    partial: Gauge,
}

impl StandbyMetrics {
    pub(super) fn register(registry: &mut Registry) -> StandbyMetrics {
        let metrics = StandbyMetrics::default();
        registry.register("standby_nodes", "Standby nodes of the cluster", metrics.nodes.clone());
        registry.register("standby_member", "1 if this node is a standby node", metrics.member.clone());
        registry.register_with_unit(
            "standby_lag",
            "Age of the time before which the standby side has every write; -1 until it has a complete copy, \
             and 0 without standby nodes. A node that is cut off reports too much, so take the least positive \
             value",
            Unit::Seconds,
            metrics.lag_seconds.clone(),
        );
        registry.register(
            "standby_partial_keyspaces",
            "Keyspaces in which a promotion could keep a part of a transaction. Each standby node judges its \
             own copy, so take the largest value",
            metrics.partial.clone(),
        );
        metrics
    }

    pub(super) fn update(&self, status: &NodeStatus) {
        let standby = status.standby.as_ref();
        self.nodes.set(standby.map_or(0, |side| side.nodes.len() as i64));
        self.member.set(standby.is_some_and(|side| side.nodes.contains(&status.node)).into());
        self.lag_seconds.set(standby.map_or(0.0, |side| side.lag_ms.map_or(-1.0, |ms| ms as f64 / 1_000.0)));
        self.partial.set(standby.map_or(0, |side| side.partial.len() as i64));
    }
}
