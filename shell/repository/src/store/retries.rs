//! The repetition of failed requests to S3. All requests of a repository are idempotent.
//!
//! `object_store` would count the time of a slow upload against its retries, and repeat a signature that has expired.

use std::{
    error::Error as StdError,
    time::{Duration, Instant},
};

/// Time for which requests are repeated before the first success. The endpoint may be wrong.
const FIRST_CONTACT_TIME: Duration = Duration::from_secs(20);
/// Time for which a server may refuse or break connections.
const DOWN_TIME: Duration = Duration::from_secs(60);
/// Time for which a server may be silent, or report temporary errors.
const BUSY_TIME: Duration = Duration::from_secs(600);
/// Attempts of a request, however long each takes.
const ATTEMPTS_MIN: u32 = 4;
const PAUSE_FIRST: Duration = Duration::from_millis(200);
const PAUSE_MAX: Duration = Duration::from_secs(4);

/// A failure after which a request is repeated.
#[derive(Debug, thiserror::Error)]
pub(super) enum Transient {
    /// The connection was refused, or broke.
    #[error("{0}")]
    Down(String),
    /// The server is silent, or reports a temporary error.
    #[error("{0}")]
    Busy(String),
}

/// The failed attempts of one request.
#[derive(Default)]
pub(super) struct Failures {
    count: u32,
    since: Option<Instant>,
    /// The first failure of the current series of [`Transient::Down`].
    down_since: Option<Instant>,
}

impl Failures {
    /// Counts a failure, and returns the pause before the next attempt, if one follows.
    pub fn pause_after(
        &mut self,
        error: &(dyn StdError + 'static),
        has_had_success: bool,
        now: Instant,
    ) -> Option<Duration> {
        let mut causes = std::iter::successors(Some(error), |&error| error.source());
        let is_down = matches!(causes.find_map(|cause| cause.downcast_ref())?, Transient::Down(_));
        self.count += 1;
        self.down_since = self.down_since.or(Some(now)).filter(|_| is_down);
        let failing = now - *self.since.get_or_insert(now);
        let is_late = failing >= BUSY_TIME || self.down_since.is_some_and(|since| now - since >= DOWN_TIME);
        let repeats = if has_had_success {
            !is_late || self.count < ATTEMPTS_MIN
        } else {
            failing < FIRST_CONTACT_TIME
        };
        repeats.then(|| (PAUSE_FIRST * self.count).min(PAUSE_MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attempts_end_by_the_kind_of_failure_and_not_by_a_slow_upload() {
        let attempts = |error: &(dyn StdError + 'static), has_had_success, each_s: u64| {
            let (mut failures, start) = (Failures::default(), Instant::now());
            (1..100).find(|count| {
                failures
                    .pause_after(error, has_had_success, start + Duration::from_secs(count * each_s))
                    .is_none()
            })
        };
        let (down, busy) = (Transient::Down(String::new()), Transient::Busy(String::new()));
        assert_eq!(attempts(&std::fmt::Error, true, 10), Some(1));
        assert_eq!(attempts(&busy, false, 10), Some(3));
        assert_eq!(attempts(&down, true, 10), Some(7));
        assert_eq!(attempts(&busy, true, 10), Some(61));
        assert_eq!(attempts(&down, true, 900), Some(4));
    }
}
