//! Decides when a node that died is started again. Pure functions over the times of its deaths.

use std::time::Duration;

/// Lifetime after which a process counts as healthy, so that its death begins a new count.
const LIVED_WELL: Duration = Duration::from_secs(5);
/// The first pause.
const PAUSE_FIRST: Duration = Duration::from_millis(100);
/// The longest pause.
const PAUSE_MAX: Duration = Duration::from_secs(5);
/// Number of consecutive failed starts after which a node is not restarted.
pub const FAILED_STARTS_MAX: u32 = 5;

/// Circumstances of a process's death.
#[derive(Clone, Copy, Debug)]
pub struct Death {
    /// Lifetime of the process.
    pub lived: Duration,
    /// Whether it had become ready.
    pub was_ready: bool,
    /// Whether it exited by itself, not because of a signal.
    pub by_itself: bool,
}

/// Reaction to a death.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decision {
    /// Restart the node after this pause.
    RestartAfter(Duration),
    /// Do not restart it.
    GiveUp,
}

/// History of one node's deaths.
#[derive(Debug, Default)]
pub struct RestartPolicy {
    early_deaths: u32,
    failed_starts: u32,
}

impl RestartPolicy {
    /// Records a death, and decides about a restart. Only a process that exits by itself before it is ready counts
    /// as a failed start. A process that is killed is always restarted.
    pub fn on_death(&mut self, death: Death) -> Decision {
        self.early_deaths = if death.lived < LIVED_WELL { self.early_deaths + 1 } else { 0 };
        if death.was_ready || !death.by_itself {
            self.failed_starts = 0;
        } else {
            self.failed_starts += 1;
        }
        if self.failed_starts >= FAILED_STARTS_MAX {
            return Decision::GiveUp;
        }
        let doublings = self.early_deaths.saturating_sub(1).min(16);
        Decision::RestartAfter(PAUSE_FIRST.saturating_mul(1 << doublings).min(PAUSE_MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn death(lived_s: u64, was_ready: bool, by_itself: bool) -> Death {
        Death { lived: Duration::from_secs(lived_s), was_ready, by_itself }
    }

    #[test]
    fn five_failed_starts_in_a_row_are_enough() {
        let mut patience = RestartPolicy::default();
        let decisions: Vec<_> = (0..5).map(|_| patience.on_death(death(0, false, true))).collect();
        let pauses = [100, 200, 400, 800].map(|ms| Decision::RestartAfter(Duration::from_millis(ms)));
        assert_eq!(decisions[..4], pauses);
        assert_eq!(decisions[4], Decision::GiveUp);
    }

    #[test]
    fn being_killed_is_never_a_reason_to_give_up() {
        let mut patience = RestartPolicy::default();
        for _ in 0..100 {
            let decision = patience.on_death(death(0, false, false));
            assert!(matches!(decision, Decision::RestartAfter(pause) if pause <= PAUSE_MAX));
        }
    }

    #[test]
    fn a_long_life_starts_a_new_count() {
        let mut patience = RestartPolicy::default();
        for _ in 0..4 {
            patience.on_death(death(0, true, false));
        }
        assert_eq!(patience.on_death(death(60, true, false)), Decision::RestartAfter(PAUSE_FIRST));
    }
}
