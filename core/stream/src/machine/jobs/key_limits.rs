//! The rules by which a key may start jobs. They depend only on the key's row, its limits and the time.

use super::schema::{Breaker, KeyRow, Turn};
use crate::machine::base::Entry;
use crate::{Contract, JobState, KeyLimits, WaitReason};

/// Interval at which a key that waits for [`WaitReason::OpenJobs`] checks again, in milliseconds. The end of that state
/// visits no key.
pub const OPEN_JOBS_PAUSE_MS: u64 = 60_000;
/// The rows of keys without jobs go at multiples of this time, in milliseconds, so that they share their ticks.
pub const IDLE_KEYS_MS: u64 = 1_000;

#[derive(Clone, Copy, Debug)]
pub(super) enum Verdict {
    /// Up to this number of jobs of a turn's span may start.
    Starts(Turn, u64),
    /// No job may start. The reason may end by itself at a later time.
    Waits(WaitReason, Option<u64>),
}

impl KeyRow {
    fn is_broken(&self, limits: &KeyLimits) -> bool {
        limits.breaker.is_some_and(|failures| self.breaker.failures >= failures)
    }

    /// Number of further jobs that may run.
    pub(super) fn free_slots(&self, limits: &KeyLimits) -> u64 {
        let slots = if limits.is_ordered() {
            1
        } else if self.is_broken(limits) {
            1 + u64::from(has_bug!(BreakerProbesTwice))
        } else {
            limits.concurrency.map_or(u64::MAX, u64::from)
        };
        slots.saturating_sub(self.counts[JobState::Running])
    }

    /// `is_limited` says whether the queue has too many open jobs. A key then gets a new job only while it has no open
    /// job, so a key that is down does not stop the others.
    pub(super) fn judge(&self, limits: &KeyLimits, now_ms: u64, is_limited: bool) -> Verdict {
        let [untried, tried, _] = self.firsts();
        let (counts, slots) = (self.counts, self.free_slots(limits));
        if untried.is_none() && tried.is_none() {
            return Verdict::Waits(WaitReason::NoJob, self.needed_until_ms(limits, now_ms));
        }
        if limits.is_paused {
            return Verdict::Waits(WaitReason::Pause, None);
        }
        if self.snoozed_until_ms > now_ms {
            return Verdict::Waits(WaitReason::Snooze, Some(self.snoozed_until_ms));
        }
        if self.is_broken(limits) && (slots == 0 || self.breaker.probe_ms > now_ms) {
            return Verdict::Waits(WaitReason::Breaker, (slots > 0).then_some(self.breaker.probe_ms));
        }
        if limits.is_ordered() && counts.sum() > counts[JobState::Waiting] + counts[JobState::Retrying] {
            return Verdict::Waits(WaitReason::Order, None);
        }
        if slots == 0 {
            return Verdict::Waits(WaitReason::Concurrency, None);
        }
        let follows_retry = limits.is_ordered() && tried.is_some() && !has_bug!(RetryFreesKey);
        let lacks_room = is_limited && counts.sum() > counts[JobState::Waiting];
        let new = untried.filter(|_| !follows_retry && !lacks_room);
        let retry = tried.filter(|turn| turn.due_ms <= now_ms);
        let Some(turn) = new.into_iter().chain(retry).min_by_key(|turn| turn.due_ms) else {
            let retry_ms = tried.map(|turn| turn.due_ms);
            return match untried {
                None => Verdict::Waits(WaitReason::Backoff, retry_ms),
                Some(_) if follows_retry => Verdict::Waits(WaitReason::Order, retry_ms),
                Some(_) => {
                    let due_ms = retry_ms.unwrap_or(u64::MAX).min(now_ms + OPEN_JOBS_PAUSE_MS);
                    Verdict::Waits(WaitReason::OpenJobs, Some(due_ms))
                }
            };
        };
        let most = if is_limited && Some(turn) == new { 1 } else { slots };
        let Some(rate) = limits.rate else { return Verdict::Starts(turn, most) };
        match self.bucket.tokens(rate, now_ms) {
            0 => Verdict::Waits(WaitReason::Rate, Some(self.bucket.filled_ms(rate, 1))),
            tokens => Verdict::Starts(turn, most.min(tokens)),
        }
    }

    /// The time until which a key without any job keeps its row, since a new job would have to wait.
    fn needed_until_ms(&self, limits: &KeyLimits, now_ms: u64) -> Option<u64> {
        let rate = limits.rate.filter(|_| !has_bug!(IdleKeyForgetsRate));
        let full_ms = rate.map_or(0, |rate| self.bucket.filled_ms(rate, rate.burst()));
        let until_ms = full_ms.max(self.snoozed_until_ms);
        (self.counts.sum() == 0 && until_ms > now_ms).then(|| until_ms.next_multiple_of(IDLE_KEYS_MS))
    }

    /// Charges the start of some jobs that a verdict has allowed.
    pub(super) fn start(&mut self, entry: &Entry<'_>, contract: &Contract, limits: &KeyLimits, jobs: u64) {
        assert!(jobs <= self.free_slots(limits), "each start has a slot");
        if let Some(rate) = limits.rate {
            self.bucket.spend(rate, entry.head.clock_ms, jobs);
        }
        // A probe may end without a result, so the next backoff begins now, and again after a failure.
        if self.is_broken(limits) && !has_bug!(BreakerProbesTwice) {
            types::mark!("breaker_probed");
            self.breaker.probes = self.breaker.probes.saturating_add(1);
            self.delay_probe(entry, contract);
        }
    }

    /// Counts a `fail` result.
    pub(super) fn fail(&mut self, entry: &Entry<'_>, contract: &Contract, limits: &KeyLimits) {
        if limits.breaker.is_some() {
            self.breaker.failures = self.breaker.failures.saturating_add(1);
        }
        if self.is_broken(limits) {
            self.delay_probe(entry, contract);
        }
    }

    /// Only probes double the backoff. The jobs that ran when the breaker opened tell nothing new.
    fn delay_probe(&mut self, entry: &Entry<'_>, contract: &Contract) {
        let backoff_ms = contract.backoff_ms(self.breaker.probes.saturating_add(1), &entry.rules.limits());
        self.breaker.probe_ms = entry.head.clock_ms.saturating_add(backoff_ms);
    }

    pub(super) fn close_breaker(&mut self) {
        self.breaker = Breaker::default();
    }
}
