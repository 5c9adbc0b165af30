//! The failures of background work: a counter for each step, and a warning while a step keeps failing.

use std::{
    fmt::Display,
    sync::{Mutex, PoisonError},
    time::{Duration, Instant},
};

use node::BackgroundStep;
use prometheus_client::metrics::{counter::Counter, family::Family};

use super::Registry;

/// Time from a step's first failure to its first warning. It outlasts an election, which fails every step under way.
const WARN_AFTER: Duration = Duration::from_secs(3);
/// Shortest time between two warnings about a step. An outage can last for days.
const WARN_EVERY: Duration = Duration::from_mins(1);
/// Time without a failure after which a step counts as recovered. A dead letter is tried only in a worker's request, so
/// its failures can be minutes apart.
const RECOVERED_AFTER: Duration = Duration::from_mins(15);

/// The one place to which all background work reports its failures.
#[derive(Debug, Default)]
pub struct BackgroundFailures {
    counts: Family<[(&'static str, &'static str); 1], Counter>,
    streaks: Mutex<[Streak; BackgroundStep::ALL.len()]>,
}

/// The failures of a step since it last counted as recovered.
#[derive(Debug, Default)]
struct Streak {
    failures: u64,
    last_failure: Option<Instant>,
    next_warning: Option<Instant>,
}

impl BackgroundFailures {
    pub(super) fn register(registry: &mut Registry) -> BackgroundFailures {
        let failures = BackgroundFailures::default();
        // Prometheus sees a counter's first rise only if it has seen the zero.
        for step in BackgroundStep::ALL {
            failures.counts.get_or_create(&[("step", step.name())]).inc_by(0);
        }
        registry.register(
            "background_failures",
            "Failed attempts of work for which no client waits; an election can cause a few. Label: step",
            failures.counts.clone(),
        );
        failures
    }

    /// Notes a failure of a step that will be repeated. The `cause` goes to the log, so it must quote no secret, key or
    /// record: pass only the error's code if the step's request has any.
    pub fn note(
        &self,
        step: BackgroundStep,
        keyspace: Option<&str>,
        stream: Option<&str>,
        cause: &dyn Display,
    ) {
        self.counts.get_or_create(&[("step", step.name())]).inc();
        let due =
            self.streaks.lock().unwrap_or_else(PoisonError::into_inner)[step as usize].add(Instant::now());
        if let Some(failures) = due {
            let step = step.name();
            tracing::warn!(step, keyspace, stream, failures, %cause, "a background step keeps failing; retrying");
        }
    }
}

impl Streak {
    /// Adds a failure. Returns the number of failures if a warning is due.
    fn add(&mut self, now: Instant) -> Option<u64> {
        if self.last_failure.is_some_and(|last| now.saturating_duration_since(last) >= RECOVERED_AFTER) {
            *self = Streak::default();
        }
        self.failures += 1;
        self.last_failure = Some(now);
        let next_warning = self.next_warning.get_or_insert(now + WARN_AFTER);
        (now >= *next_warning).then(|| {
            *next_warning = now + WARN_EVERY;
            self.failures
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_lasting_failures_are_logged_once_a_minute() {
        let start = Instant::now();
        let mut streak = Streak::default();
        let mut warnings = |seconds: std::ops::Range<u64>| {
            Vec::from_iter(seconds.filter_map(|at| Some((at, streak.add(start + Duration::from_secs(at))?))))
        };
        assert_eq!(warnings(0..130), [(3, 4), (63, 64), (123, 124)]);
        assert_eq!(warnings(2_000..2_003), []);
        assert_eq!(warnings(2_600..2_610), [(2_600, 4)]);
    }
}
