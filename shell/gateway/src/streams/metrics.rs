//! Metrics of streams: the lag of consumer groups, and compaction.

use std::{
    collections::BTreeSet,
    fmt,
    sync::{Arc, Mutex, PoisonError},
};

use host::metrics::{counter, label_value};
use prometheus_client::{
    collector::Collector,
    encoding::DescriptorEncoder,
    metrics::{MetricType, counter::Counter, gauge::Gauge},
    registry::Registry,
};

use super::lag::Lag;

/// Metrics of streams.
#[derive(Debug)]
pub(crate) struct StreamMetrics {
    lags: Lags,
    lags_incomplete: Gauge,
    compactions: Counter,
    compactions_failed: Counter,
}

impl StreamMetrics {
    pub(crate) fn register(registry: &mut Registry) -> StreamMetrics {
        let (lags, lags_incomplete) = (Lags::default(), Gauge::default());
        registry.register_collector(Box::new(lags.clone()));
        let help = "Whether the lag of some consumer groups is missing";
        registry.register("consumer_lag_incomplete", help, lags_incomplete.clone());
        StreamMetrics {
            lags,
            lags_incomplete,
            compactions: counter(registry, "stream_compactions", "Completed compactions of a partition"),
            compactions_failed: counter(
                registry,
                "stream_compactions_failed",
                "Compactions that ended with an error",
            ),
        }
    }

    /// Replaces all lags at once, so that a concurrent scrape misses none.
    pub(crate) fn set_lags(&self, mut lags: Vec<Lag>, mut is_complete: bool) {
        // A group's name is any text. One name may spell out another's escapes, but a series must be unique.
        let mut series = BTreeSet::new();
        lags.retain_mut(|lag| {
            lag.group = label_value(&lag.group);
            let is_new = series.insert((lag.keyspace.clone(), lag.group.clone(), lag.stream.clone()));
            is_complete &= is_new;
            is_new
        });
        *self.lags.0.lock().unwrap_or_else(PoisonError::into_inner) = lags;
        self.lags_incomplete.set((!is_complete).into());
    }

    pub(crate) fn compacted(&self) {
        self.compactions.inc();
    }

    pub(crate) fn compaction_failed(&self) {
        self.compactions_failed.inc();
    }
}

/// The lags, with the groups' names as values of labels.
#[derive(Clone, Debug, Default)]
struct Lags(Arc<Mutex<Vec<Lag>>>);

impl Collector for Lags {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let lags = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let mut gauge = |name, help, value: fn(&Lag) -> u64| {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            lags.iter().try_for_each(|lag| {
                let labels =
                    [("keyspace", &*lag.keyspace), ("consumer_group", &lag.group), ("stream", &lag.stream)];
                family.encode_family(&labels)?.encode_gauge(&(value(lag) as i64))
            })
        };
        gauge("consumer_lag_records", "Offsets that a group has yet to commit.", |lag| lag.records)?;
        gauge("consumer_lag_milliseconds", "Age of a group's oldest uncommitted record.", |lag| lag.ms)
    }
}
