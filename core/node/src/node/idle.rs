//! The time until which an idle node needs no round.
//!
//! The driver may postpone the ticks before that time. It then passes them with the times at which they were due, and
//! before any other input, so the timers count as if the node had been awake. Only upkeep begins later.

use types::{GroupId, Now};

use super::Node;
use crate::api::participation::Participation;

impl Node {
    /// The monotonic time of this node's next heartbeat, if nothing but an input needs a round before. Call it after a
    /// poll. `None`: the next tick is needed on time.
    pub fn idle_until_ms(&self, now: Now) -> Option<u64> {
        let (raft, timing) = (&self.engines.raft, &self.config.timing);
        let is_idle = self.router.len() == 0
            && raft.awake().all(|group| group.id() == GroupId::META)
            && raft.active().next().is_none()
            && raft.meta().raft().leader().is_some()
            && self.engines.leaderless.is_empty()
            && self.tasks.is_empty()
            && self.unknown.len() == 0
            && self.checks.waiting.is_empty()
            && self.standing == Participation::Member
            && self.peers.leader_lists().stay_unchanged_for(timing.heartbeat_ticks + 1);
        is_idle.then(|| {
            let heartbeat_ms = timing.tick_ms * timing.heartbeat_ticks;
            let due_ms =
                || self.peers.heartbeats_due_ms(self.directory.topology().peers_of(self.config.node));
            // A heartbeat may wait for one tick, so that the heartbeats to all peers come to share a round.
            let first_ms = due_ms().min().map_or(u64::MAX, |first_ms| first_ms + timing.tick_ms);
            due_ms().max().unwrap_or(u64::MAX).min(first_ms).min(now.mono_ms + heartbeat_ms)
        })
    }
}
