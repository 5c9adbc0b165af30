//! The node's part in [positions](crate::raft::replica::positions): proofs of the ends of logs, and the frontiers'
//! audits.

use storage::Store;
use types::{GroupId, SessionToken};

use crate::{
    api::Fatal,
    directory::Directory,
    engine::EngineContext,
    raft::{groups::RaftGroups, path::reads::request_proof},
};

/// Shortest interval between requests for the end of a group's log, in milliseconds.
const ASK_EVERY_MS: u64 = 50;

impl RaftGroups {
    /// Adapts the frontiers to a changed list of keyspaces.
    pub fn follow_directory(&mut self, store: &Store, directory: &Directory) -> Result<(), Fatal> {
        self.remote_ends.retain(|group, _| directory.is_raft_shard(*group));
        for group in self.groups.values_mut() {
            let id = group.id();
            group.replica.frontier.follow_directory(store, id, directory)?;
        }
        Ok(())
    }

    /// Requests a proof that decides the positions which are in doubt.
    pub fn ask_for_end(&mut self, context: &mut EngineContext<'_>, group: GroupId) {
        if self.groups.get(group).is_some() {
            return self.ask_for_proof(context, group, ASK_EVERY_MS);
        }
        let (directory, proofs) = (context.directory, self.remote_ends.entry(group).or_default());
        if proofs.is_due(context.now.mono_ms, ASK_EVERY_MS)
            && context.peers.leader_lists().leader(group).is_some()
            && context.pending_requests < context.config.limits.pending_requests_max
            && let Some((name, _)) = directory.iter().find(|(_, own)| own.groups().any(|id| id == group))
        {
            proofs.asked(context.now.mono_ms);
            request_proof(context, name, group);
        }
    }

    /// As a replica's `real_position`, for a group of which this node has no replica.
    pub fn real_remote_position(&self, group: GroupId, index: u64, since_ms: u64) -> Option<u64> {
        self.remote_ends.get(&group)?.real_position(index, since_ms)
    }

    /// Begins the audit of these positions of a group's frontier.
    pub fn begin_audit(&mut self, id: GroupId, doubted: SessionToken, now_ms: u64) {
        let Some(group) = self.groups.get_mut(id) else { return };
        group.replica.frontier.begin_audit(doubted, now_ms);
    }

    /// Ends the audit of a group's frontier. `real` replaces the doubted positions.
    pub fn end_audit(&mut self, id: GroupId, real: &SessionToken) {
        let Some(group) = self.groups.get_mut(id) else { return };
        group.replica.frontier.end_audit(real);
    }
}
