//! Lag of replicas behind their leader, from the times at which the newest entries entered its log.

use std::collections::VecDeque;

use types::Role;

/// Most samples kept. With one sample per 20 ms of writing, a lag of 20 s is still exact.
const MOMENTS_MAX: usize = 1_024;
/// Entries within this many milliseconds share a sample.
const MOMENT_MS: u64 = 20;

/// Times at which entries entered the leader's log.
#[derive(Debug, Default)]
pub(crate) struct AppendTimes {
    /// Samples of the last index and the time at which it was first seen; both ascending.
    moments: VecDeque<(u64, u64)>,
}

impl AppendTimes {
    /// Records the current end of the leader's log.
    pub fn note(&mut self, role: Role, last_index: u64, now_ms: u64) {
        if role != Role::Leader {
            self.moments.clear();
            return;
        }
        match self.moments.back_mut() {
            Some((index, _)) if *index >= last_index => return,
            Some((index, at_ms)) if now_ms < *at_ms + MOMENT_MS => {
                *index = last_index;
                return;
            }
            _ => self.moments.push_back((last_index, now_ms)),
        }
        if self.moments.len() > MOMENTS_MAX {
            self.moments.pop_front();
        }
    }

    /// Time for which a replica that holds everything up to `matched` has lacked the next entry, in milliseconds; 0 if
    /// it lacks nothing. The result is a lower bound if the lag is older than this leadership or the oldest sample.
    pub fn lag_ms(&self, matched: u64, last_index: u64, now_ms: u64) -> u64 {
        if matched >= last_index {
            return 0;
        }
        let lacked = self.moments.iter().find(|(index, _)| *index > matched);
        lacked.map_or(0, |(_, at_ms)| now_ms.saturating_sub(*at_ms))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replica_lags_since_the_first_entry_that_it_lacks() {
        let mut appended = AppendTimes::default();
        for (index, at_ms) in [(5, 1_000), (6, 1_010), (9, 1_100), (9, 1_150), (12, 1_200)] {
            appended.note(Role::Leader, index, at_ms);
        }
        assert_eq!(appended.lag_ms(12, 12, 1_300), 0);
        assert_eq!(appended.lag_ms(11, 12, 1_300), 100);
        assert_eq!(appended.lag_ms(6, 12, 1_300), 200);
        assert_eq!(appended.lag_ms(5, 12, 1_300), 300, "entries of one moment are as old as its first");
        assert_eq!(appended.lag_ms(0, 12, 1_300), 300);
        appended.note(Role::Follower, 12, 1_300);
        assert_eq!(appended.lag_ms(0, 12, 1_300), 0, "only a leader knows");
    }
}
