//! The engines' part in a checkpoint: the log bytes that trigger it, and the log entries that it frees.

use std::collections::BTreeMap;

use storage::Store;
use types::{GroupId, Limits};

use super::Engines;
use crate::degrade::Fallback;

/// Divisor of the log cache's limit for entries that every follower already has. Keeping some of them helps a follower
/// that falls behind during a change of leaders, since the next leader does not know each follower's progress.
const CAUGHT_UP_PART: u64 = 8;

/// A log index for each group.
type Indexes = BTreeMap<GroupId, u64>;

impl Engines {
    /// Entry bytes of all groups since the last checkpoint began.
    pub fn logged_bytes(&self) -> u64 {
        self.raft.bytes()
            + self.paxos.bytes()
            + self.leaderless.bytes()
            + self.fallbacks.values().map(Fallback::bytes).sum::<u64>()
    }

    pub fn checkpoint_begins(&mut self) {
        self.raft.checkpoint_begins();
        self.paxos.checkpoint_begins();
        self.leaderless.checkpoint_begins();
        self.fallbacks.values_mut().for_each(Fallback::checkpoint_begins);
    }

    /// Follows a new checkpoint. Returns the applied indexes in it, and the first indexes that the log must keep.
    pub fn checkpointed(&mut self, store: &Store, limits: &Limits) -> (Indexes, Indexes) {
        let shares = self.log_cache_shares(limits);
        self.raft.checkpointed(store, shares);
        let (mut applied, mut needed) = (BTreeMap::new(), BTreeMap::new());
        for id in self.raft.ids() {
            let index = store.checkpointed(id).applied_index;
            applied.insert(id, index);
            // Keep all old entries until the log on disk begins at the installed snapshot. Recovery needs them to tell
            // why log and checkpoint do not match.
            if self.raft.get(id).is_some_and(|group| group.raft().log_follows_checkpoint()) {
                needed.insert(id, index + 1);
            }
        }
        let provisional_logs = self.fallbacks.keys().map(|group| group.provisional_log());
        for group in self.paxos.groups().into_iter().chain(self.leaderless.groups()).chain(provisional_logs) {
            let index = store.checkpointed(group).applied_index;
            needed.insert(group, index + 1);
            applied.insert(group, index);
        }
        (applied, needed)
    }

    /// Bytes of log entries that each group may keep in memory, and that it may keep while a follower lags.
    fn log_cache_shares(&self, limits: &Limits) -> (u64, u64) {
        let groups = self.raft.ids().into_iter().filter_map(|id| self.raft.get(id));
        let bytes: Vec<u64> = groups.map(|group| group.raft().log_bytes()).collect();
        let all = limits.log_cache_bytes_max;
        (fair_share(all / CAUGHT_UP_PART, bytes.clone()), fair_share(all, bytes))
    }
}

/// The limit for each group that keeps the sum within `bytes_max`. Groups below it leave the rest to the others.
fn fair_share(bytes_max: u64, mut bytes: Vec<u64>) -> u64 {
    bytes.sort_unstable();
    let (mut left, mut sharing) = (bytes_max, bytes.len() as u64);
    for bytes in bytes {
        let share = left / sharing;
        if bytes > share {
            return share;
        }
        (left, sharing) = (left - bytes, sharing - 1);
    }
    bytes_max
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unused_shares_go_to_the_others() {
        assert_eq!(fair_share(100, vec![]), 100);
        assert_eq!(fair_share(100, vec![500]), 100);
        assert_eq!(fair_share(100, vec![10, 20, 70]), 100, "all fits");
        assert_eq!(fair_share(100, vec![500, 10, 500]), 45);
        assert_eq!(fair_share(100, vec![60, 60, 60, 60]), 25);
        assert_eq!(fair_share(0, vec![1, 0]), 0);
    }
}
