//! The pauses by which a reshard's sender yields to clients.
//!
//! A batch passes the same event loops, logs and links as the clients' writes. So the time by which it is slower than
//! the quickest batch for its shard is the queueing delay that clients meet too, at whichever replica it arises.
//!
//! Invariant: the sender begins no pause that would make its pauses longer than its work, so they at most double the
//! time of a copy.

use std::{collections::BTreeMap, time::Duration};

/// The pause after any work, in percent of that work. The nodes' checkpoints and merges use it.
const REST_PERCENT: u32 = 50;
/// All pauses together, in percent of all work.
const PAUSES_PERCENT_MAX: u32 = 100;
/// The queueing delay above which the sender rests longer. It is about the time of one write on a local network.
const DELAY_MAX: Duration = Duration::from_millis(2);
/// Ratio of the further pause to a delay above that bound.
const DELAY_TIMES: u32 = 4;
/// Timers cannot wait for a shorter time, so shorter pauses add up first.
const PAUSE_MIN: Duration = Duration::from_millis(1);
/// Longest pause, and thus the longest time by which a pause delays a report of progress.
const PAUSE_MAX: Duration = Duration::from_millis(100);

/// The times of one request's work.
#[derive(Debug, Default)]
pub(crate) struct Pacing {
    worked: Duration,
    paused: Duration,
    /// The sum of the pauses that the work so far has called for.
    wanted: Duration,
    /// The shortest time of a batch, for each new shard. Their leaders may be at different distances.
    quickest: BTreeMap<u32, Duration>,
}

impl Pacing {
    /// Records the time from the sending of a batch until its commit.
    pub fn on_batch(&mut self, shard: u32, took: Duration) {
        let quickest = self.quickest.entry(shard).or_insert(took);
        *quickest = took.min(*quickest);
        let delay = took.saturating_sub(*quickest);
        if delay > DELAY_MAX {
            self.wanted += delay * DELAY_TIMES;
        }
    }

    /// Records a round of reading and sending, and returns the pause after it.
    pub fn after_round(&mut self, took: Duration) -> Option<Duration> {
        self.worked += took;
        // A delay that the limit leaves unanswered is forgotten, since later pauses would not shorten it.
        self.wanted = (self.wanted + took * REST_PERCENT / 100).min(self.worked * PAUSES_PERCENT_MAX / 100);
        Some(self.wanted.saturating_sub(self.paused).min(PAUSE_MAX)).filter(|pause| *pause >= PAUSE_MIN)
    }

    /// Records the real length of a pause. A timer that was late shortens the next pause.
    pub fn on_paused(&mut self, took: Duration) {
        self.paused += took;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The milliseconds of the pause after each round, which has one batch with a shard and a time.
    fn pauses_ms(batches: &[(u32, u64)]) -> Vec<u128> {
        let mut pacing = Pacing::default();
        let round = |&(shard, took_ms): &(u32, u64)| {
            pacing.on_batch(shard, Duration::from_millis(took_ms));
            let pause = pacing.after_round(Duration::from_millis(took_ms)).unwrap_or_default();
            pacing.on_paused(pause);
            pause.as_millis()
        };
        batches.iter().map(round).collect()
    }

    #[test]
    fn a_sender_rests_longer_after_a_delayed_batch() {
        let mut batches = vec![(0, 4); 20];
        batches.extend([(0, 8), (0, 4)]);
        assert_eq!(pauses_ms(&batches)[19..], [2, 20, 2]);
    }

    #[test]
    fn the_distance_of_a_leader_is_no_delay() {
        assert_eq!(pauses_ms(&[(0, 4), (1, 60), (0, 4), (1, 60)]), [2, 30, 2, 30]);
    }

    #[test]
    fn pauses_at_most_double_the_time() {
        let mut batches = vec![(0, 2)];
        batches.extend([(0, 40); 50]);
        assert_eq!(pauses_ms(&batches).iter().sum::<u128>(), 2 + 50 * 40);
    }
}
