//! Measurements of one thread of clients.

use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use tonic::Status;

/// Longest recorded latency, in microseconds.
const LATENCY_US_MAX: u64 = 600_000_000;
/// Significant decimal digits of a latency.
const DIGITS: u8 = 3;

/// Period in which responses count.
#[derive(Clone, Copy, Debug)]
pub struct Window {
    /// End of the warm-up.
    pub from: Instant,
    /// End of the period; `None` if the clients end by themselves.
    pub until: Option<Instant>,
}

impl Window {
    /// Whether clients may continue.
    pub fn is_open(&self) -> bool {
        self.until.is_none_or(|until| Instant::now() < until)
    }
}

/// Counts and latencies. Invariant: all responses arrived within the window.
#[derive(Debug)]
pub struct Tally {
    window: Window,
    /// Latencies of successful requests, in microseconds.
    pub latency_us: Histogram<u64>,
    /// Requests that failed.
    pub errors: u64,
    /// The first failure.
    pub first_error: Option<Status>,
    /// Successful compare-and-swaps that found another revision.
    pub conflicts: u64,
    /// Longest time without a success.
    pub gap_max: Duration,
    last: Instant,
}

impl Tally {
    /// Empty results for this window.
    pub fn new(window: Window) -> Tally {
        let latency_us = Histogram::new_with_bounds(1, LATENCY_US_MAX, DIGITS).expect("valid bounds");
        let (gap_max, last) = (Duration::ZERO, window.from);
        Tally { window, latency_us, errors: 0, first_error: None, conflicts: 0, gap_max, last }
    }

    /// Records a result that arrived now. Returns whether it counts.
    pub fn record(&mut self, begun: Instant, result: Result<(), Status>) -> bool {
        let now = Instant::now();
        if now < self.window.from || self.window.until.is_some_and(|until| now > until) {
            return false;
        }
        match result {
            Ok(()) => {
                let us = u64::try_from((now - begun).as_micros()).unwrap_or(u64::MAX);
                self.latency_us.saturating_record(us.max(1));
                self.gap_max = self.gap_max.max(now - self.last);
                self.last = now;
            }
            Err(error) => {
                self.errors += 1;
                self.first_error.get_or_insert(error);
            }
        }
        true
    }

    /// Closes the window, and includes the time without a success at its end.
    pub fn finish(mut self) -> Tally {
        if let Some(until) = self.window.until {
            self.gap_max = self.gap_max.max(until.saturating_duration_since(self.last));
        }
        self
    }

    /// Length of the window in seconds.
    pub fn seconds(&self) -> f64 {
        let end = self.window.until.unwrap_or(self.last);
        (end - self.window.from).as_secs_f64().max(f64::MIN_POSITIVE)
    }

    /// Number of successful requests.
    pub fn done(&self) -> u64 {
        self.latency_us.len()
    }

    /// Successful requests per second.
    pub fn per_second(&self) -> f64 {
        self.done() as f64 / self.seconds()
    }

    /// Adds the results of another thread for the same period. The longest gap is then that of any thread.
    pub fn add(&mut self, other: Tally) {
        self.latency_us.add(&other.latency_us).expect("equal bounds");
        self.errors += other.errors;
        self.first_error = self.first_error.take().or(other.first_error);
        self.conflicts += other.conflicts;
        self.gap_max = self.gap_max.max(other.gap_max);
        self.window.from = self.window.from.min(other.window.from);
        self.window.until = self.window.until.max(other.window.until);
        self.last = self.last.max(other.last);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn window(from_ms: u64, until_ms: u64) -> Window {
        let start = Instant::now() - Duration::from_secs(10);
        let at = |ms| start + Duration::from_millis(ms);
        Window { from: at(from_ms), until: Some(at(until_ms)) }
    }

    #[test]
    fn responses_outside_the_window_do_not_count() {
        let (mut late, mut early) = (Tally::new(window(0, 5_000)), Tally::new(window(60_000, 90_000)));
        assert!(!late.record(Instant::now(), Ok(())));
        assert!(!early.record(Instant::now(), Err(Status::internal("no"))));
        assert_eq!((late.done(), early.errors), (0, 0));
        let mut within = Tally::new(window(0, 60_000));
        assert!(within.record(Instant::now() - Duration::from_secs(2), Ok(())));
        assert_eq!(within.done(), 1);
        assert!(within.latency_us.max() >= 1_990_000);
    }

    #[test]
    fn an_outage_that_does_not_end_counts_to_the_end() {
        let silent = Tally::new(window(1_000, 9_000)).finish();
        assert_eq!(silent.gap_max, Duration::from_secs(8));
        let mut recovered = Tally::new(window(0, 60_000));
        recovered.record(Instant::now(), Ok(()));
        assert!(recovered.finish().gap_max >= Duration::from_secs(49));
    }
}
