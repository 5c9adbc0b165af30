//! Metrics of the background scrub.

use node::api::scrub::ScrubStatus;
use prometheus_client::{
    metrics::{counter::Counter, gauge::Gauge},
    registry::Unit,
};

use super::{Registry, bytes_counter, counter, gauge};

#[derive(Debug)]
pub(super) struct ScrubMetrics {
    read_bytes: Counter,
    passes: Counter,
    pass_age_seconds: Gauge,
    files_found: Counter,
    damaged_files: Gauge,
}

impl ScrubMetrics {
    pub(super) fn register(registry: &mut Registry) -> ScrubMetrics {
        let damaged_files = Gauge::<i64>::default();
        registry.register("damaged_files", "Files with damage that is not repaired", damaged_files.clone());
        ScrubMetrics {
            read_bytes: bytes_counter(registry, "scrub_read", "Bytes that the scrub has read"),
            passes: counter(registry, "scrub_passes", "Completed passes of the scrub"),
            pass_age_seconds: gauge(
                registry,
                "scrub_pass_age",
                "Time since the running pass began; 0 between passes",
                Unit::Seconds,
            ),
            files_found: counter(
                registry,
                "damaged_files_found",
                "Files in which the scrub or a stream's reader found damage",
            ),
            damaged_files,
        }
    }

    pub(super) fn update(&self, status: &ScrubStatus) {
        let raise = |counter: &Counter, total: u64| counter.inc_by(total.saturating_sub(counter.get()));
        raise(&self.read_bytes, status.read_bytes);
        raise(&self.passes, status.passes);
        raise(&self.files_found, status.files_found);
        self.pass_age_seconds.set((status.pass_age_ms.unwrap_or(0) / 1_000) as i64);
        self.damaged_files.set(status.damaged.len() as i64);
    }
}
