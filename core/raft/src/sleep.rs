//! The timers of a group whose owner replaces heartbeats by signs of life of whole nodes, and omits ticks.
//!
//! These calls only move timeouts, so they cannot affect safety. None of them confirms a read or renews a lease.

use raft::{INVALID_INDEX, StateRole};
use types::NodeId;

use crate::group::RaftGroup;

impl RaftGroup {
    /// Whether the whole log is applied, its commit index is on disk, and nothing but a timeout needs a tick.
    pub fn is_settled(&self) -> bool {
        self.applied_index() == self.last_index()
            && self.outstanding.is_empty()
            && !self.is_commit_unwritten()
            && !self.is_transferring()
            && !self.installing()
            && self.postponed_transfer.is_none()
            && self.engine.raft.pending_request_snapshot == INVALID_INDEX
    }

    /// Continues a follower's timers as if the leader's last heartbeat had arrived at `at_ms`, `ticks` ago.
    pub fn assume_heartbeat(&mut self, at_ms: u64, ticks: usize) {
        if self.engine.raft.state == StateRole::Follower {
            self.engine.raft.election_elapsed = ticks;
            self.read_lease.heard(at_ms);
        }
    }

    /// Records that a follower is connected to its leader, which ends a loss of that connection.
    pub fn report_leader_reachable(&mut self) {
        self.succession.heard();
        self.early_votes.clear();
    }

    /// Counts a member for this leader's next check of its quorum.
    pub fn assume_response(&mut self, from: NodeId) {
        if let Some(id) = self.peer_id(from)
            && let Some(progress) = self.engine.raft.mut_prs().get_mut(id)
        {
            progress.recent_active = true;
        }
    }

    /// Makes a leader step down unless a quorum responds within an election timeout from now.
    pub fn restart_quorum_check(&mut self) {
        let (raft, own) = (&mut self.engine.raft, self.own.id.0);
        if raft.state == StateRole::Leader {
            raft.election_elapsed = 0;
            raft.mut_prs().iter_mut().for_each(|(id, progress)| progress.recent_active = *id == own);
        }
    }

    /// Ends the election timeout of a replica whose log has never had an entry, so that its next tick campaigns.
    pub fn hasten_first_campaign(&mut self) {
        let raft = &mut self.engine.raft;
        if raft.raft_log.last_index() == 0 {
            raft.election_elapsed = 2 * raft.election_timeout();
        }
    }
}
