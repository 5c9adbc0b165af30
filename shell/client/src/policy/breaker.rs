//! A circuit breaker: stops requests to a node that fails or is slow, and detects its recovery with a few probes.
//!
//! It considers the last [`count`](BreakerSettings::count) responses that are no older than
//! [`window`](BreakerSettings::window). Once open it stays open for [`open_for`](BreakerSettings::open_for), so two
//! openings are never closer together than that.

use std::{collections::VecDeque, time::Duration};

/// Conditions for opening a circuit breaker, and its timing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct BreakerSettings {
    /// Maximum number of responses that are considered.
    pub count: usize,
    /// Age beyond which responses are ignored.
    pub window: Duration,
    /// Minimum number of responses for a decision.
    pub count_min: usize,
    /// Percentage of failures at which it opens.
    pub failed_percent: usize,
    /// Number of consecutive failures at which it opens.
    pub failed_in_a_row: usize,
    /// Latency above which a response is slow.
    pub slow: Duration,
    /// Percentage of slow responses at which it opens.
    pub slow_percent: usize,
    /// Time for which it stays open.
    pub open_for: Duration,
    /// Number of probes that must all succeed to close it.
    pub probes: u32,
}

impl Default for BreakerSettings {
    fn default() -> BreakerSettings {
        BreakerSettings {
            count: 100,
            window: Duration::from_secs(10),
            count_min: 10,
            failed_percent: 50,
            failed_in_a_row: 5,
            slow: Duration::from_secs(1),
            slow_percent: 80,
            open_for: Duration::from_secs(1),
            probes: 2,
        }
    }
}

/// State of a circuit breaker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BreakerState {
    /// All requests are allowed.
    Closed,
    /// No requests are allowed.
    Open,
    /// A few requests are allowed, as probes.
    HalfOpen,
}

/// Permission for one request. Return it with the result.
#[derive(Clone, Copy, Debug)]
#[must_use]
pub struct BreakerPermit {
    /// Number of the state in which it was issued. Results from earlier states are ignored.
    epoch: u64,
}

#[derive(Clone, Copy, Debug)]
struct ResultSample {
    at: Duration,
    failed: bool,
    slow: bool,
}

/// A circuit breaker for one node.
#[derive(Clone, Debug)]
pub struct Breaker {
    settings: BreakerSettings,
    state: BreakerState,
    /// Number of changes of state.
    epoch: u64,
    seen: VecDeque<ResultSample>,
    open_until: Duration,
    probing: u32,
    succeeded: u32,
}

impl Breaker {
    /// A closed circuit breaker.
    pub fn new(settings: BreakerSettings) -> Breaker {
        Breaker {
            settings,
            state: BreakerState::Closed,
            epoch: 0,
            seen: VecDeque::new(),
            open_until: Duration::ZERO,
            probing: 0,
            succeeded: 0,
        }
    }

    /// The current state.
    pub fn state(&self) -> BreakerState {
        self.state
    }

    /// Number of changes of state.
    pub fn changes(&self) -> u64 {
        self.epoch
    }

    /// Time at which it may allow a request; `None` if it may now.
    pub fn opens_at(&self, now: Duration) -> Option<Duration> {
        match self.state {
            BreakerState::Closed => None,
            BreakerState::Open => Some(self.open_until).filter(|until| *until > now),
            // The results of the running probes decide, so the caller should check again after a moment.
            BreakerState::HalfOpen if self.has_probe() => None,
            BreakerState::HalfOpen => Some(now + self.settings.open_for / 10),
        }
    }

    fn has_probe(&self) -> bool {
        self.probing + self.succeeded < self.settings.probes
    }

    /// Permission for a request now, if it is allowed.
    pub fn try_acquire(&mut self, now: Duration) -> Option<BreakerPermit> {
        if self.opens_at(now).is_some() {
            return None;
        }
        if self.state == BreakerState::Open {
            self.turn(BreakerState::HalfOpen);
        }
        if self.state == BreakerState::HalfOpen {
            self.probing += 1;
        }
        Some(BreakerPermit { epoch: self.epoch })
    }

    /// Records the result of a request after `took`. `failed` means that the node was at fault.
    pub fn on_result(&mut self, permit: BreakerPermit, now: Duration, took: Duration, failed: bool) {
        if permit.epoch != self.epoch {
            return;
        }
        let slow = took > self.settings.slow;
        match self.state {
            BreakerState::Closed => {
                if self.seen.len() == self.settings.count.max(1) {
                    self.seen.pop_front();
                }
                self.seen.push_back(ResultSample { at: now, failed, slow });
                if self.is_bad(now) {
                    self.open(now);
                }
            }
            BreakerState::HalfOpen if failed || slow => self.open(now),
            BreakerState::HalfOpen => {
                self.probing -= 1;
                self.succeeded += 1;
                if self.succeeded >= self.settings.probes {
                    self.turn(BreakerState::Closed);
                }
            }
            BreakerState::Open => {}
        }
    }

    /// Records that the result of a request is unknown.
    pub fn on_abandoned(&mut self, permit: BreakerPermit) {
        if permit.epoch == self.epoch && self.state == BreakerState::HalfOpen {
            self.probing -= 1;
        }
    }

    fn is_bad(&mut self, now: Duration) -> bool {
        let window = self.settings.window;
        self.seen.retain(|seen| seen.at + window >= now);
        let count = self.seen.len();
        let share =
            |bad: &dyn Fn(&ResultSample) -> bool| self.seen.iter().filter(|seen| bad(seen)).count() * 100;
        let in_a_row = self.seen.iter().rev().take_while(|seen| seen.failed).count();
        in_a_row >= self.settings.failed_in_a_row
            || count >= self.settings.count_min
                && (share(&|seen| seen.failed) >= self.settings.failed_percent * count
                    || share(&|seen| seen.slow) >= self.settings.slow_percent * count)
    }

    fn open(&mut self, now: Duration) {
        self.turn(BreakerState::Open);
        self.open_until = now + self.settings.open_for;
    }

    fn turn(&mut self, state: BreakerState) {
        self.state = state;
        self.epoch += 1;
        self.seen.clear();
        (self.probing, self.succeeded) = (0, 0);
    }
}
