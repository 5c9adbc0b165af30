//! The groups' requests for a checkpoint, and the entries that a completed checkpoint frees.

use storage::Store;
use types::{GroupId, Role};

use crate::raft::groups::RaftGroups;

impl RaftGroups {
    /// Requests a checkpoint, which covers the states of all groups.
    pub fn request_checkpoint(&mut self) {
        self.groups.get_mut(GroupId::META).expect("the meta group always runs").replica.request_checkpoint();
    }

    /// Whether a checkpoint was asked for since the last one began.
    pub fn wants_checkpoint(&self) -> bool {
        self.groups.active().any(|group| group.wants_checkpoint())
    }

    /// Whether a group that this node leads has asked for a checkpoint since the last one began.
    pub fn leader_wants_checkpoint(&self) -> bool {
        self.groups.active().any(|group| group.wants_checkpoint() && group.raft.role() == Role::Leader)
    }

    /// A checkpoint begins.
    pub fn checkpoint_begins(&mut self) {
        self.applied_bytes = 0;
        self.groups.values_mut().for_each(|group| group.replica.set_wants_checkpoint(false));
    }

    /// A checkpoint was not written, so it is still needed.
    pub fn checkpoint_failed(&mut self) {
        self.groups.values_mut().for_each(|group| group.replica.set_wants_checkpoint(true));
    }

    /// Entry bytes that were applied since the last checkpoint began.
    pub fn bytes(&self) -> u64 {
        self.applied_bytes
    }

    /// Handles a completed checkpoint: followers can be sent the newer snapshot, and cached entries before it are
    /// freed. `bytes_max` bounds the entries that each group keeps in memory. The second limit applies while a follower
    /// lags.
    pub fn checkpointed(&mut self, store: &Store, (bytes_max, lagging_bytes_max): (u64, u64)) {
        for group in self.groups.values_mut() {
            if group.replica.checkpointed(store) {
                self.catch_ups.compact(&mut group.replica, bytes_max, lagging_bytes_max);
                group.forwarded_programs.compact(&group.replica.raft);
            }
        }
    }
}
