//! Those [deliberate bugs](Planted) of a Raft group whose code is too long to be inline.

use raft::StateRole;
use types::{HardState, Planted};

use crate::group::RaftGroup;

impl RaftGroup {
    /// The hard state that a node with a bug writes.
    pub(crate) fn damaged_hard_state(&self, hard_state: HardState) -> HardState {
        match self.planted {
            Some(Planted::VoteNotPersisted) => HardState { vote: 0, ..hard_state },
            Some(Planted::TermNotPersisted) => {
                let cache = self.engine.store();
                let term = cache.term_at(cache.last_index()).unwrap_or(hard_state.term);
                HardState { term, vote: 0, ..hard_state }
            }
            _ => hard_state,
        }
    }

    /// Commits entries of earlier terms by counting their replicas (thesis 3.6.2, figure 3.7), or counts the copies of
    /// learners, if one of these bugs is on.
    pub(crate) fn planted_commit(&mut self) {
        let raft = &mut self.engine.raft;
        if self.planted == Some(Planted::PriorTermCommitted) && raft.state == StateRole::Leader {
            let (majority_has, _) = raft.mut_prs().maximal_committed_index();
            let committed = raft.raft_log.committed.max(majority_has);
            raft.raft_log.commit_to(committed);
        }
        if self.planted == Some(Planted::LearnerCommits) && raft.state == StateRole::Leader {
            let mut matched: Vec<u64> = raft.prs().iter().map(|(_, progress)| progress.matched).collect();
            matched.sort_unstable();
            let (index, term) = (matched[matched.len() - self.members.quorum_size() as usize], raft.term);
            if !self.members.learners.is_empty() {
                raft.raft_log.maybe_commit(index, term);
            }
        }
    }
}
