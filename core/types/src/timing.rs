//! Bounds on the speed of a node's clocks, and the waiting times that follow from them.

use serde::{Deserialize, Serialize};

use crate::tunables::tunables;

/// Default of `repair_after_s`. A reboot takes less time, and so moves no data.
pub const REPAIR_AFTER_S: u64 = 600;

tunables! {
    /// Timing of a node, in milliseconds and ticks.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
    pub struct Timing {
        /// Length of one tick in milliseconds.
        pub tick_ms: u64 = 20, in 1..;
        /// Ticks between a leader's heartbeats.
        pub heartbeat_ticks: u64 = 3, in 1..;
        /// Minimum election timeout, in ticks. A follower starts an election if it receives no message from a leader
        /// within the timeout. The actual timeout is chosen at random, between this number and twice this number.
        pub election_ticks: u64 = 20;
        /// If a node has had no leader for this many milliseconds, it rejects requests with `NO_QUORUM`. A request
        /// fails sooner if its deadline passes first.
        pub no_quorum_after_ms: u64 = 2_500, in 1..;
    } without keys {}

    /// The table `[timing]`: the parts of [`Timing`] that differ from their defaults, and the placer's patience.
    pub struct TimingConfig in "timing" {
        /// Seconds for which a node has to be silent until the placer replaces its replicas. The value on the leader of
        /// `meta` applies, so give all nodes the same value.
        pub repair_after_s: u64 = REPAIR_AFTER_S, in 1..;
    }
}

/// Time without a response after which a forwarded read, or a write with an idempotency key, is sent again, in
/// milliseconds. It doubles with each attempt, so as not to overload a slow leader.
pub const FORWARD_SILENCE_MS: u64 = 1_000;

/// Pairs of a round-trip delay, in eighths of the shortest election timeout, and the number of election timeouts that
/// may pass at this delay until an election succeeds. Two nodes that campaign at the same time split the votes, and
/// wait again. This happens once in twenty elections with fast messages, and more often with slow ones, since a node
/// learns later that another campaigns. With these numbers the chance that all elections fail is below 1 in 5,000.
const CAMPAIGNS: [(u64, u64); 5] = [(0, 3), (1, 6), (2, 8), (4, 13), (6, 22)];

impl Timing {
    /// Shortest time after which a follower counts its leader as lost.
    pub fn election_min_ms(&self) -> u64 {
        self.tick_ms.saturating_mul(self.election_ticks).max(1)
    }

    /// Longest time after which a follower without messages campaigns, and after which a leader without a majority
    /// steps down.
    pub fn election_max_ms(&self) -> u64 {
        self.election_min_ms().saturating_mul(2)
    }

    /// Upper bound of the time without a leader, for a majority whose messages have this additional delay. `None`:
    /// their votes arrive too late to rely on.
    pub fn elected_within_ms(&self, delay_ms: u64) -> Option<u64> {
        let eighths = delay_ms.saturating_mul(8).div_ceil(self.election_min_ms());
        let (_, campaigns) = CAMPAIGNS.into_iter().find(|(most, _)| eighths <= *most)?;
        Some(self.election_max_ms().saturating_mul(campaigns).saturating_add(3 * delay_ms))
    }

    /// Longest time until nodes that no leader can reach reject requests. After the first rejection they reject
    /// immediately. Nodes that a leader without a majority still reaches believe in it until it steps down.
    pub fn refused_within_ms(&self) -> u64 {
        self.election_max_ms().saturating_mul(2).saturating_add(self.no_quorum_after_ms)
    }

    /// Longest duration of a forwarded read if each attempt takes `try_ms`. A late response to an earlier attempt
    /// does not count.
    pub fn forwarded_within_ms(try_ms: u64) -> u64 {
        // An attempt that ends just in time may be late in practice.
        const MARGIN_MS: u64 = 100;
        let (mut waited_ms, mut patience_ms) = (0, FORWARD_SILENCE_MS);
        while patience_ms <= try_ms + MARGIN_MS {
            waited_ms += patience_ms;
            patience_ms *= 2;
        }
        waited_ms + try_ms
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::VOTE_REFUSAL_MS;

    #[test]
    fn votes_are_refused_for_two_ticks_less_than_the_default_election_timeout() {
        let timing = Timing::default();
        assert_eq!(VOTE_REFUSAL_MS, timing.election_min_ms() - 2 * timing.tick_ms);
    }
}
