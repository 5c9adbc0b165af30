//! Metrics of streams: the lag of consumer groups, delayed records, and compaction.

use std::{
    collections::BTreeSet,
    fmt,
    sync::{Arc, Mutex, PoisonError},
};

use host::metrics::{Registry, counter, label_value};
use prometheus_client::{
    collector::Collector,
    encoding::DescriptorEncoder,
    metrics::{MetricType, counter::Counter, gauge::Gauge},
};

use stream::{DelayedCounts, JobState, WaitReason};

use super::{
    backlogs::{Backlog, Jobs, Lag, QUEUE_REASONS},
    census::Census,
    delays::Delays,
    lag::age_ms,
};

/// Metrics of streams.
#[derive(Debug)]
pub(crate) struct StreamMetrics {
    pub(crate) census: Census,
    lags: Lags,
    lags_incomplete: Gauge,
    delays: DelayGauges,
    delays_incomplete: Gauge,
    compactions: Counter,
    compactions_failed: Counter,
}

impl StreamMetrics {
    pub(crate) fn register(registry: &mut Registry) -> StreamMetrics {
        let (lags, lags_incomplete) = (Lags::default(), Gauge::default());
        registry.register_collector(Box::new(lags.clone()));
        let help = "1 if this scrape omits the lag or the jobs of some consumer groups, or if their count is five \
             minutes old";
        registry.register("consumer_lag_incomplete", help, lags_incomplete.clone());
        let (delays, delays_incomplete) = (DelayGauges::default(), Gauge::default());
        registry.register_collector(Box::new(delays.clone()));
        let help = "1 if this scrape omits the delayed records of some streams";
        registry.register("delayed_incomplete", help, delays_incomplete.clone());
        StreamMetrics {
            census: Census::default(),
            lags,
            lags_incomplete,
            delays,
            delays_incomplete,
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
            let is_shared = lag.backlog.jobs().is_some();
            let is_new =
                series.insert((lag.keyspace.clone(), lag.group.clone(), lag.stream.clone(), is_shared));
            is_complete &= is_new;
            is_new
        });
        *self.lags.0.lock().unwrap_or_else(PoisonError::into_inner) = lags;
        self.lags_incomplete.set((!is_complete).into());
    }

    pub(crate) fn set_delays(&self, delays: Vec<Delays>, is_complete: bool) {
        *self.delays.0.lock().unwrap_or_else(PoisonError::into_inner) = delays;
        self.delays_incomplete.set((!is_complete).into());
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
        for (name, help, value) in GAUGES {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            for (lag, value) in lags.iter().filter_map(|lag| Some((lag, value(&lag.backlog)?))) {
                family.encode_family(&labels(lag))?.encode_gauge(&(value as i64))?;
            }
        }
        for (name, help, label, values) in SPLIT_GAUGES {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            for (lag, queue) in lags.iter().filter_map(|lag| Some((lag, lag.backlog.jobs()?))) {
                for (word, value) in values(queue) {
                    let labels = [&labels(lag)[..], &[(label, word)]].concat();
                    family.encode_family(&labels)?.encode_gauge(&(value as i64))?;
                }
            }
        }
        Ok(())
    }
}

fn labels(lag: &Lag) -> [(&str, &str); 3] {
    [("keyspace", &lag.keyspace), ("consumer_group", &lag.group), ("stream", &lag.stream)]
}

/// The name and help of a gauge, and its value for the kind of group that has it.
type LagGauge = (&'static str, &'static str, fn(&Backlog) -> Option<u64>);

const GAUGES: [LagGauge; 8] = [
    (
        "consumer_lag_records",
        "Offsets that the consumer group has not committed yet, summed over all partitions. Labels: \
             keyspace, consumer_group, stream",
        |backlog| Some(backlog.lag()?.0),
    ),
    (
        "consumer_lag_milliseconds",
        "Age of the oldest uncommitted record, to within ten seconds. Labels: keyspace, consumer_group, \
             stream",
        |backlog| Some(backlog.lag()?.1),
    ),
    (
        "jobs_removed",
        "Total of the jobs that retention has removed before they were finished. Labels: keyspace, \
             consumer_group, stream",
        |backlog| Some(backlog.jobs()?.removed),
    ),
    (
        "job_oldest_age_milliseconds",
        "Age of the oldest unfinished job, including its backoffs and snoozes, to within ten seconds. \
             Labels: keyspace, consumer_group, stream",
        |backlog| Some(backlog.jobs()?.age_ms),
    ),
    (
        "job_wait_milliseconds",
        "Longest time for which a ready job has waited for a worker, to within ten seconds. It ignores \
             the jobs that a limit or a pause holds back. Labels: keyspace, consumer_group, stream",
        |backlog| Some(backlog.jobs()?.wait_ms),
    ),
    (
        "queue_full",
        "1 while the queue is full, and refuses its producers. Labels: keyspace, consumer_group, stream",
        |backlog| Some(backlog.jobs()?.is_full.into()),
    ),
    (
        "jobs_unlabelled",
        "Jobs whose keys the queue has yet to read; 0 if it reads no keys. Labels: keyspace, \
             consumer_group, stream",
        |backlog| Some(backlog.jobs()?.unlabelled),
    ),
    (
        "job_labels_full",
        "1 while a partition has too many jobs with known keys to read further keys. Labels: keyspace, \
             consumer_group, stream",
        |backlog| Some(backlog.jobs()?.has_most_labels.into()),
    ),
];

/// The name and help of a queue's gauge with a further label, that label, and the value for each of its words. No word
/// comes from a user.
type SplitGauge = (&'static str, &'static str, &'static str, fn(&Jobs) -> Vec<(&'static str, u64)>);

const SPLIT_GAUGES: [SplitGauge; 3] = [
    (
        "jobs",
        "Jobs in each state: `waiting`, `running`, `retrying`, `dying` or `dead`. Labels: keyspace, \
             consumer_group, stream, state",
        "state",
        |queue| JobState::ALL.map(|state| (state.name(), queue.counts[state])).into(),
    ),
    // Most queues have no keys, and need no series for each reason.
    (
        "job_keys",
        "Keys of jobs, by the reason why they wait. Except for `worker`, a reason without keys has no \
             series. Labels: keyspace, consumer_group, stream, reason",
        "reason",
        |queue| {
            let all = WaitReason::ALL.into_iter().zip(queue.keys);
            let shown = all.filter(|(reason, count)| *count > 0 || *reason == WaitReason::Worker);
            shown.map(|(reason, count)| (reason.name(), count)).collect()
        },
    ),
    (
        "queue_blocked",
        "1 while the `pause`, the `concurrency` or the `rate` of the whole queue stops all its jobs. \
             Labels: keyspace, consumer_group, stream, reason",
        "reason",
        |queue| {
            let all = QUEUE_REASONS.into_iter().zip(queue.is_blocked);
            all.map(|(reason, is_blocked)| (reason.name(), u64::from(is_blocked))).collect()
        },
    ),
];

#[derive(Clone, Debug, Default)]
struct DelayGauges(Arc<Mutex<Vec<Delays>>>);

/// The name and help of a gauge, and its value if the stream has one.
type DelayGauge = (&'static str, &'static str, fn(&DelayedCounts) -> Option<u64>);

const DELAY_GAUGES: [DelayGauge; 3] = [
    (
        "delayed_records",
        "Records that wait for their time. Each shard's leader reports its own, for streams that have \
             any, or a schedule. Labels: keyspace, shard, stream",
        |counts| Some(counts.records),
    ),
    (
        "delayed_next_due_seconds",
        "Earliest time of a stream's delayed records, since 1970. Labels: keyspace, shard, stream",
        |counts| Some(counts.next_ms? / 1_000),
    ),
    ("schedules", "Schedules, including paused schedules. Labels: keyspace, shard, stream", |counts| {
        Some(counts.schedules)
    }),
];

impl Collector for DelayGauges {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        for (name, help, value) in DELAY_GAUGES {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            for Delays { keyspace, shard, own } in all.iter() {
                for (stream, value) in
                    own.streams.iter().filter_map(|(stream, counts)| Some((stream, value(counts)?)))
                {
                    let labels = [("keyspace", keyspace.as_str()), ("shard", shard), ("stream", stream)];
                    family.encode_family(&labels)?.encode_gauge(&(value as i64))?;
                }
            }
        }
        let help = "Longest time for which a due record or schedule has waited, such as for a stopped shard or a \
             full disk. Labels: keyspace, shard";
        let mut family =
            encoder.encode_descriptor("delayed_overdue_milliseconds", help, None, MetricType::Gauge)?;
        for Delays { keyspace, shard, own } in all.iter().filter(|delays| delays.own.due_ms.is_some()) {
            let labels = [("keyspace", keyspace.as_str()), ("shard", shard)];
            family.encode_family(&labels)?.encode_gauge(&(age_ms(own.due_ms) as i64))?;
        }
        Ok(())
    }
}
