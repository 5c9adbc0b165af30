//! The choice of the next leader in a transfer of leadership.

use raft_group::{Progress, ReplicationState};
use types::{NodeId, Now};

use super::LocalReplica;
use crate::{api::NodeConfig, members::Peers};

impl LocalReplica {
    /// The next leader among the replicas that `may` accepts: the running voter that holds most of the log. It keeps its
    /// vote in a joint change, and is not known to differ. The choice among equal logs varies by group, so that not all
    /// groups move to one node.
    pub fn successor(
        &self,
        now: Now,
        config: &NodeConfig,
        peers: &Peers,
        may: impl Fn(&Progress) -> bool,
    ) -> Option<NodeId> {
        let is_fit = |at: &Progress| {
            // The engine forgets which members responded each time it checks its quorum, and sleepers do not respond.
            let follows = at.recent_active
                || at.state == ReplicationState::Replicate
                || at.matched == self.raft.last_index();
            follows
                && peers.keeps_running(now, at.node)
                && peers.has_heard_within(now, at.node, config.timing.election_min_ms())
                && self.comparing.is_sound(at.node)
                && may(at)
        };
        let others = self.raft.members().voters.iter().filter(|voter| voter.node != config.node);
        let mut fit: Vec<Progress> =
            others.filter_map(|voter| self.raft.progress(voter.node)).filter(is_fit).collect();
        let most = fit.iter().map(|at| at.matched).max()?;
        fit.retain(|at| at.matched == most);
        Some(fit[self.id().0 as usize % fit.len()].node)
    }
}
