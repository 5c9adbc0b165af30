//! Pacing of a leader's writes for learners that cannot catch up.
//!
//! A long copy outlasts the log cache, so another snapshot follows with the data that was written meanwhile. This ends
//! only if the group writes less than the learner copies. From a learner's third snapshot on, the group may therefore
//! write half of `move_bytes_per_s`, and each further snapshot halves that rate again.

use std::collections::BTreeMap;

use raft_group::{Progress, ReplicationState};
use types::NodeId;

/// Snapshots that a learner installs before writes are paced for it.
const UNPACED_SNAPSHOTS: u32 = 2;
/// Most times that the rate is halved, so that clients always make progress.
const HALVINGS_MAX: u32 = 6;

/// The learners to which this leader has sent snapshots, until they have caught up.
#[derive(Debug, Default)]
pub(crate) struct LaggingLearners(BTreeMap<NodeId, LaggingLearner>);

#[derive(Debug, Default)]
struct LaggingLearner {
    /// Number of snapshots that the learner has installed.
    installed: u32,
    /// Number of times that the rate is halved for the learner; 0 if writes are not paced for it.
    halvings: u32,
    /// The end of the leader's log when the learner began to accept entries.
    goal_index: Option<u64>,
}

impl LaggingLearners {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn on_snapshot_begun(&mut self, node: NodeId) {
        let learner = self.0.entry(node).or_default();
        learner.halvings = learner.installed.saturating_sub(UNPACED_SNAPSHOTS - 1).min(HALVINGS_MAX);
        learner.goal_index = None;
    }

    /// Pacing does not help a learner that refuses a snapshot.
    pub fn on_snapshot_ended(&mut self, node: NodeId, is_installed: bool) {
        match self.0.get_mut(&node) {
            Some(learner) if is_installed => learner.installed = learner.installed.saturating_add(1),
            Some(learner) => learner.halvings = 0,
            None => {}
        }
    }

    /// Forgets the nodes that have caught up, or are no longer learners. `progress` is empty unless this node leads.
    pub fn follow(&mut self, progress: &[Progress], last_index: u64) {
        self.0.retain(|node, learner| {
            let found = progress.iter().find(|replica| replica.node == *node && replica.is_learner);
            found.is_some_and(|replica| {
                replica.state != ReplicationState::Replicate
                    || replica.matched < *learner.goal_index.get_or_insert(last_index)
            })
        });
    }

    /// The bytes per second that the group may write; `None` without a limit. Only reachable learners count.
    pub fn rate(&self, move_bytes_per_s: u64, is_reachable: impl Fn(NodeId) -> bool) -> Option<u64> {
        let reachable = self.0.iter().filter(|(node, _)| is_reachable(**node));
        let halvings = reachable.map(|(_, learner)| learner.halvings).max()?;
        (halvings > 0).then_some(move_bytes_per_s >> halvings)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: NodeId = NodeId(3);

    fn after_snapshots(count: usize) -> LaggingLearners {
        let mut learners = LaggingLearners::default();
        for _ in 0..count {
            learners.on_snapshot_begun(NODE);
            learners.on_snapshot_ended(NODE, true);
        }
        learners
    }

    #[test]
    fn the_rate_halves_from_the_third_snapshot_on() {
        let rates = [0, 1, 2, 3, 4, 8, 20].map(|count| after_snapshots(count).rate(640, |_| true));
        assert_eq!(rates, [None, None, None, Some(320), Some(160), Some(10), Some(10)]);
    }

    #[test]
    fn a_silent_or_refusing_learner_slows_no_write() {
        let mut learners = after_snapshots(3);
        assert_eq!(learners.rate(640, |_| false), None);
        learners.on_snapshot_begun(NODE);
        learners.on_snapshot_ended(NODE, false);
        assert_eq!(learners.rate(640, |_| true), None);
    }

    #[test]
    fn pacing_ends_with_the_leadership() {
        let mut learners = after_snapshots(3);
        learners.follow(&[], 9);
        assert!(learners.is_empty());
    }
}
