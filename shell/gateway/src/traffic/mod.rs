//! Counters of clients' requests over all APIs. A reader computes rates and latencies from their differences.

mod metrics;

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use access::Api;
use host::{metrics::Metrics, run::NodeView};
use types::{ErrorCode, Problem};

use metrics::{KeyspaceLatencies, LatencyTable};

/// End of the first bucket of latencies. Each further bucket ends at twice the previous end.
const FIRST_BUCKET_US: u64 = 250;
/// Number of buckets. The last bucket has no end.
const BUCKETS: usize = 17;

/// The requests that a node has answered since its start.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Traffic {
    /// Number of requests.
    pub total: u64,
    /// Number of requests that failed through no fault of their client.
    pub failed: u64,
    /// Sum of the latencies in the buckets.
    pub latency_us: u64,
    /// Numbers of requests by latency: up to 250 µs, up to 500 µs, and so on.
    pub latency_buckets: Vec<u64>,
}

/// A histogram of latencies.
#[derive(Debug, Default)]
struct Latencies {
    sum_us: AtomicU64,
    buckets: [AtomicU64; BUCKETS],
}

impl Latencies {
    #[inline]
    fn add(&self, took_us: u64) {
        self.sum_us.fetch_add(took_us, Ordering::Relaxed);
        self.buckets[bucket(took_us)].fetch_add(1, Ordering::Relaxed);
    }

    /// The sum, and the count of each bucket.
    fn read(&self) -> (u64, Vec<u64>) {
        (
            self.sum_us.load(Ordering::Relaxed),
            self.buckets.iter().map(|count| count.load(Ordering::Relaxed)).collect(),
        )
    }
}

#[derive(Debug)]
pub(crate) struct TrafficCounters {
    /// Requests that may wait for an event, so that their latency says nothing about the cluster.
    untimed: AtomicU64,
    failed: AtomicU64,
    latencies: Latencies,
    by_keyspace: LatencyTable,
}

impl TrafficCounters {
    pub(crate) fn new(view: NodeView, metrics: &Metrics) -> TrafficCounters {
        let by_keyspace = LatencyTable::new(view);
        metrics.register(|registry| registry.register_collector(Box::new(by_keyspace.clone())));
        TrafficCounters { untimed: 0.into(), failed: 0.into(), latencies: Latencies::default(), by_keyspace }
    }

    pub(crate) fn begin(self: &Arc<Self>, api: Api, keyspace: &str) -> CountedRequest {
        let keyspace = self.by_keyspace.of(keyspace);
        CountedRequest { counters: self.clone(), api, keyspace }
    }

    pub(crate) fn read(&self) -> Traffic {
        let (latency_us, latency_buckets) = self.latencies.read();
        Traffic {
            total: self.untimed.load(Ordering::Relaxed) + latency_buckets.iter().sum::<u64>(),
            failed: self.failed.load(Ordering::Relaxed),
            latency_us,
            latency_buckets,
        }
    }
}

/// A request that is counted when it ends.
#[derive(Debug)]
pub(crate) struct CountedRequest {
    counters: Arc<TrafficCounters>,
    api: Api,
    keyspace: Option<Arc<KeyspaceLatencies>>,
}

impl CountedRequest {
    /// Ends a request whose client has left. Only its keyspace's histogram has it, since it was not answered.
    #[cold]
    pub(crate) fn cancel(self, took: Duration) {
        if let Some(keyspace) = self.keyspace {
            keyspace.by_api[self.api as usize].add(took.as_micros() as u64);
        }
    }

    /// A request that may wait for an event has no duration.
    pub(crate) fn end(self, took: Option<Duration>, problem: Option<&Problem>) {
        let CountedRequest { counters, api, keyspace } = self;
        if let Some(took) = took {
            let took_us = took.as_micros() as u64;
            counters.latencies.add(took_us);
            if let Some(keyspace) = keyspace {
                keyspace.by_api[api as usize].add(took_us);
            }
        } else {
            counters.untimed.fetch_add(1, Ordering::Relaxed);
        }
        if problem.is_some_and(|problem| is_failure(problem.code, took.is_none())) {
            counters.failed.fetch_add(1, Ordering::Relaxed);
        }
    }
}

fn bucket(took_us: u64) -> usize {
    let doublings = u64::BITS - (took_us.saturating_sub(1) / FIRST_BUCKET_US).leading_zeros();
    (doublings as usize).min(BUCKETS - 1)
}

fn is_failure(code: ErrorCode, may_wait: bool) -> bool {
    use ErrorCode::{
        Corrupt, DeadlineExceeded, NoQuorum, NoSpace, NotLeader, Overloaded, TooStale, Unavailable,
    };
    matches!(code, NoQuorum | NotLeader | Overloaded | TooStale | NoSpace | Corrupt | Unavailable)
        || (code == DeadlineExceeded && !may_wait)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buckets_include_their_ends() {
        assert_eq!([0, 250, 251, 500, 8_192_000, 8_192_001, u64::MAX].map(bucket), [0, 0, 1, 1, 15, 16, 16]);
    }
}
