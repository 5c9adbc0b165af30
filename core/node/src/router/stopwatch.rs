//! The time that a waiting request spends in each of its phases.

use types::{Phase, Phases};

use super::Router;

/// Invariant: the phases add up to the time from the start until `since_us`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Stopwatch {
    phases: Phases,
    current: Phase,
    since_us: u64,
}

impl Stopwatch {
    pub fn start(now_us: u64) -> Stopwatch {
        Stopwatch { phases: Phases::default(), current: Phase::Admission, since_us: now_us }
    }

    pub fn enter(&mut self, now_us: u64, phase: Phase) {
        self.phases.add_us(self.current, now_us - self.since_us);
        (self.current, self.since_us) = (phase, now_us);
    }

    /// Takes the leader's phases out of the current phase. The leader's clock may be faster, so its times are cut off.
    pub fn include(&mut self, now_us: u64, at_leader: Phases) {
        for (phase, time_us) in at_leader.times_us() {
            let time_us = time_us.min(now_us - self.since_us);
            self.phases.add_us(phase, time_us);
            self.since_us += time_us;
        }
    }

    pub fn stop(mut self, now_us: u64) -> Phases {
        self.enter(now_us, self.current);
        self.phases
    }
}

impl Router {
    /// Advances the clock of all stopwatches. It never goes back.
    pub fn advance_to_us(&mut self, mono_us: u64) {
        self.now_us = self.now_us.max(mono_us);
    }

    /// Takes the phases of a request's steps out of its current phase.
    pub fn include(&mut self, id: u64, steps: Phases) {
        if let Some(waiting) = self.waiting.get_mut(id) {
            waiting.stopwatch.include(self.now_us, steps);
        }
    }

    /// Starts a phase of a request. Returns whether the request waits here.
    pub fn enter(&mut self, id: u64, phase: Phase) -> bool {
        let Some(waiting) = self.waiting.get_mut(id) else { return false };
        waiting.stopwatch.enter(self.now_us, phase);
        true
    }
}
