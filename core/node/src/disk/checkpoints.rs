//! Checkpoints of the state store: when one begins, and what may go once it is done.

use std::collections::BTreeMap;

use storage::CheckpointDone;
use types::Now;

use crate::{
    api::{Fatal, NodeEvent, Output},
    degrade::Fallback,
    node::Node,
};

/// Pause after a checkpoint that found no space.
const CHECKPOINT_RETRY_MS: u64 = 1_000;
/// Shortest time between checkpoints that only remove segment files.
const SWEEP_EVERY_MS: u64 = 2_000;
/// Divisor of the memory for log entries that is used while every follower has them. It helps a follower that falls
/// behind as its leader changes, since the next leader does not know how far each follower is.
const CAUGHT_UP_PART: u64 = 8;

impl Node {
    /// Begins a checkpoint when memory, the log or a lagging follower asks for one.
    pub(crate) fn begin_checkpoint(&mut self, now: Now) {
        if now.mono_ms >= self.disk.sweep_at_ms {
            self.disk.sweep_at_ms = now.mono_ms + SWEEP_EVERY_MS;
            if self.disk.store.segments_want_checkpoint() {
                self.raft.request_checkpoint();
            }
        }
        let limits = &self.config.limits;
        let logged: u64 = self.raft.bytes()
            + self.paxos.bytes()
            + self.leaderless.bytes()
            + self.fallbacks.values().map(Fallback::bytes).sum::<u64>();
        let wanted = self.disk.store.overlay_bytes().max(self.disk.store.tail_bytes())
            >= limits.overlay_bytes
            || logged >= limits.log_bytes_per_checkpoint
            || self.raft.wants_checkpoint()
            || self.checkpoint_grows_too_long();
        if !wanted || now.mono_ms < self.disk.checkpoint_not_before_ms || self.disk.store.checkpoint_running()
        {
            return;
        }
        self.raft.checkpoint_begins();
        self.paxos.checkpoint_begins();
        self.leaderless.checkpoint_begins();
        self.fallbacks.values_mut().for_each(Fallback::checkpoint_begins);
        match self.disk.store.begin_checkpoint() {
            Some(job) => self.outbox.push(Output::Checkpoint(job)),
            // The last one holds everything already.
            None => self.on_checkpointed(),
        }
    }

    pub(crate) fn on_checkpoint_done(&mut self, now: Now, done: Option<CheckpointDone>) -> Result<(), Fatal> {
        match done {
            Some(done) => {
                self.disk.store.finish_checkpoint(done);
                self.on_checkpointed();
                self.shrink_after_checkpoint();
            }
            None => {
                self.disk.store.abort_checkpoint();
                self.shrink_after_checkpoint();
                self.disk.checkpoint_not_before_ms = now.mono_ms + CHECKPOINT_RETRY_MS;
                self.raft.checkpoint_failed();
            }
        }
        Ok(())
    }

    /// The checkpoint moved on: followers can be sent the newer one, and the log before it can go.
    fn on_checkpointed(&mut self) {
        let shares = self.log_cache_shares();
        self.raft.checkpointed(&self.disk.store, shares);
        let (mut applied, mut needed) = (BTreeMap::new(), BTreeMap::new());
        for id in self.raft.ids() {
            let index = self.disk.store.checkpointed(id).applied_index;
            applied.insert(id, index);
            // Until the log on disk begins at an installed snapshot, its old entries explain to a recovery
            // why the two do not fit: they all stay.
            if self.raft.get(id).is_some_and(|group| group.raft().log_follows_checkpoint()) {
                needed.insert(id, index + 1);
            }
        }
        let provisional_logs = self.fallbacks.keys().map(|group| group.provisional_log());
        for group in self.paxos.groups().into_iter().chain(self.leaderless.groups()).chain(provisional_logs) {
            let index = self.disk.store.checkpointed(group).applied_index;
            needed.insert(group, index + 1);
            applied.insert(group, index);
        }
        needed.extend(self.drop_from_log().into_iter().map(|group| (group, u64::MAX)));
        self.outbox.push(Output::Retain(needed));
        self.outbox.push(Output::Event(NodeEvent::Checkpointed { applied }));
    }

    /// Bytes of log entries that each group may keep in memory, and that it may keep while a follower lags.
    fn log_cache_shares(&self) -> (u64, u64) {
        let groups = self.raft.ids().into_iter().filter_map(|id| self.raft.get(id));
        let bytes: Vec<u64> = groups.map(|group| group.raft().log_bytes()).collect();
        let all = self.config.limits.log_cache_bytes_max;
        (fair_share(all / CAUGHT_UP_PART, bytes.clone()), fair_share(all, bytes))
    }
}

/// The most that each may have, so that all together have no more than `bytes_max`: who has less leaves the rest to the others.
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
    fn what_some_leave_is_shared_by_the_others() {
        assert_eq!(fair_share(100, vec![]), 100);
        assert_eq!(fair_share(100, vec![500]), 100);
        assert_eq!(fair_share(100, vec![10, 20, 70]), 100, "all fits");
        assert_eq!(fair_share(100, vec![500, 10, 500]), 45);
        assert_eq!(fair_share(100, vec![60, 60, 60, 60]), 25);
        assert_eq!(fair_share(0, vec![1, 0]), 0);
    }
}
