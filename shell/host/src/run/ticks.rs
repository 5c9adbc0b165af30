//! The schedule of a node's ticks. An [idle](node::Node::idle_until_ms) node sleeps through some, and gets them later.

use std::time::{Duration, Instant};

/// Maximum number of ticks that are made up for at once. After a longer pause (a suspended process) the rest is
/// skipped, so that messages that arrived meanwhile are handled before an election begins.
const BEHIND_MAX: u32 = 3;

#[derive(Debug)]
pub(super) struct Ticks {
    every: Duration,
    next: Instant,
    /// The ticks before this time are postponed.
    deadline: Instant,
}

impl Ticks {
    pub(super) fn new(every: Duration, now: Instant) -> Ticks {
        Ticks { every, next: now, deadline: now }
    }

    /// Takes a tick that the node has slept through, and returns the time since it was due.
    pub(super) fn take_postponed(&mut self, now: Instant) -> Option<Duration> {
        let late = now.checked_duration_since(self.next).filter(|_| self.next < self.deadline)?;
        self.next += self.every;
        Some(late)
    }

    /// Takes a tick that is due. Returns whether there was one.
    pub(super) fn take_due(&mut self, now: Instant) -> bool {
        if now.saturating_duration_since(self.next) > self.every * BEHIND_MAX {
            self.next = now;
        }
        let is_due = self.next <= now;
        if is_due {
            self.next += self.every;
        }
        is_due
    }

    /// Sets the time of the next round without an input. Returns that time if it has changed.
    pub(super) fn set_deadline(&mut self, idle_until: Option<Instant>) -> Option<Instant> {
        let deadline = idle_until.map_or(self.next, |until| until.max(self.next));
        (std::mem::replace(&mut self.deadline, deadline) != deadline).then_some(deadline)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The ages in milliseconds of the postponed ticks of a round, and the number of its other ticks.
    fn round(ticks: &mut Ticks, now: Instant) -> (Vec<u128>, usize) {
        let postponed =
            std::iter::from_fn(|| ticks.take_postponed(now)).map(|late| late.as_millis()).collect();
        (postponed, std::iter::repeat_with(|| ticks.take_due(now)).take_while(|is_due| *is_due).count())
    }

    #[test]
    fn a_sleeping_node_loses_no_tick_but_a_paused_node_does() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut ticks = Ticks::new(Duration::from_millis(20), start);
        assert_eq!(round(&mut ticks, at(0)), (vec![], 1));
        assert_eq!(ticks.set_deadline(Some(at(60))), Some(at(60)));
        assert_eq!(round(&mut ticks, at(61)), (vec![41, 21], 1));

        // A request ends the sleep.
        ticks.set_deadline(Some(at(121)));
        assert_eq!(round(&mut ticks, at(85)), (vec![5], 0));
        assert_eq!(ticks.set_deadline(None), Some(at(100)));
        assert_eq!(ticks.set_deadline(None), None);
        assert_eq!(round(&mut ticks, at(100)), (vec![], 1));

        ticks.set_deadline(Some(at(160)));
        assert_eq!(round(&mut ticks, at(5_000)), (vec![4_880, 4_860], 1));
    }
}
