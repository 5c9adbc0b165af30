//! Counters of clients' requests over all APIs. A reader computes rates and latencies from their differences.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Instant,
};

use types::{ErrorCode, Problem};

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

#[derive(Debug, Default)]
pub(crate) struct TrafficCounters {
    /// Requests that may wait for an event, so that their latency says nothing about the cluster.
    untimed: AtomicU64,
    failed: AtomicU64,
    latency_us: AtomicU64,
    buckets: [AtomicU64; BUCKETS],
}

impl TrafficCounters {
    pub(crate) fn begin(self: &Arc<Self>, may_wait: bool) -> CountedRequest {
        CountedRequest { counters: self.clone(), begun: (!may_wait).then(Instant::now) }
    }

    pub(crate) fn read(&self) -> Traffic {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        let latency_buckets: Vec<u64> = self.buckets.iter().map(read).collect();
        Traffic {
            total: read(&self.untimed) + latency_buckets.iter().sum::<u64>(),
            failed: read(&self.failed),
            latency_us: read(&self.latency_us),
            latency_buckets,
        }
    }
}

/// A request that is counted when it ends.
#[derive(Debug)]
pub(crate) struct CountedRequest {
    counters: Arc<TrafficCounters>,
    begun: Option<Instant>,
}

impl CountedRequest {
    pub(crate) fn end(self, problem: Option<&Problem>) {
        let CountedRequest { counters, begun } = self;
        let counter = match begun {
            Some(begun) => {
                let took_us = begun.elapsed().as_micros() as u64;
                counters.latency_us.fetch_add(took_us, Ordering::Relaxed);
                &counters.buckets[bucket(took_us)]
            }
            None => &counters.untimed,
        };
        counter.fetch_add(1, Ordering::Relaxed);
        if problem.is_some_and(|problem| is_failure(problem.code, begun.is_none())) {
            counters.failed.fetch_add(1, Ordering::Relaxed);
        }
    }
}

fn bucket(took_us: u64) -> usize {
    (0..BUCKETS - 1).find(|index| took_us <= FIRST_BUCKET_US << index).unwrap_or(BUCKETS - 1)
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
