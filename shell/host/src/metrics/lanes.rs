//! Metrics of the threads that run lanes.

use std::sync::atomic::AtomicU64;

use prometheus_client::{
    metrics::{counter::Counter, family::Family},
    registry::Unit,
};

use super::Registry;

type Label = [(&'static str, usize); 1];

/// Counters of all lanes.
#[derive(Debug, Default)]
pub(crate) struct LaneMetrics {
    entries: Family<Label, Counter>,
    busy: Family<Label, Counter<f64, AtomicU64>>,
}

/// Counters of one lane.
#[derive(Debug)]
pub(crate) struct LaneCounters {
    pub(crate) entries: Counter,
    pub(crate) busy_seconds: Counter<f64, AtomicU64>,
}

impl LaneMetrics {
    pub(crate) fn register(registry: &mut Registry) -> LaneMetrics {
        let metrics = LaneMetrics::default();
        let help = "Entries that each lane applied while several lanes had work. Label: lane";
        registry.register("lane_entries", help, metrics.entries.clone());
        let help = "Time that each lane spent on the entries that it applied while several lanes had work, and on \
             the requests and messages of its shards. Label: lane";
        registry.register_with_unit("lane_busy", help, Unit::Seconds, metrics.busy.clone());
        metrics
    }

    pub(crate) fn of(&self, lane: usize) -> LaneCounters {
        let label = [("lane", lane)];
        let entries = self.entries.get_or_create(&label).clone();
        LaneCounters { entries, busy_seconds: self.busy.get_or_create(&label).clone() }
    }
}
