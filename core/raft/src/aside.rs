//! A replica whose state is to be replaced: it does not campaign, and requests a snapshot from the leader.
//!
//! Its log and its votes stay valid. While it waits for the snapshot it accepts no new entries. So the snapshot is
//! at least as new as its log and can replace the whole log.

use raft::INVALID_INDEX;

use crate::group::RaftGroup;

/// Election timeouts without a leader after which the replica campaigns anyway: it may be the only one whose log
/// has all committed entries.
const LAST_RESORT_TIMEOUTS: usize = 10;

impl RaftGroup {
    /// Sets whether this replica leaves leadership to others. It then accepts no transfer, and campaigns only after
    /// ten election timeouts without a leader.
    pub fn stand_aside(&mut self, aside: bool) {
        self.aside = aside;
    }

    /// Whether this replica must not campaign now, because it leaves leadership to others.
    pub(crate) fn leaves_campaign(&self) -> bool {
        let raft = &self.engine.raft;
        self.aside && raft.election_elapsed < LAST_RESORT_TIMEOUTS * raft.election_timeout()
    }

    /// Requests a snapshot from the leader, which replaces this replica's state whatever its log has. Returns
    /// whether the request was made. It is not made without a leader, or before the leader's first entry arrived.
    pub fn request_snapshot(&mut self) -> bool {
        let requested = self.engine.raft.pending_request_snapshot != INVALID_INDEX;
        if requested || self.installing() {
            return true;
        }
        let requested = self.engine.request_snapshot().is_ok();
        self.settle();
        requested
    }

    /// Withdraws the request in a new term, since a later leader may never have as many entries as were requested
    /// of the previous one.
    pub(crate) fn withdraw_request(&mut self, term: u64) {
        if term > self.engine.raft.term {
            self.engine.raft.pending_request_snapshot = INVALID_INDEX;
        }
    }
}
