//! Positions in a group's log that sessions name: whether they exist, and the audit of those in a frontier.
//!
//! A real position was committed before any token named it. So a position is impossible if it is above the index of a
//! [proof](super::staleness) that this node requested after it saw the position. The position is then lowered to that
//! index, not removed, because joining tokens may have hidden a real position below it.

use storage::{Store, StoreError};
use types::{GroupId, SessionToken};

use super::{RaftGroups, group::Group, logged_positions::AUDIT_DELAY_MS, reads::request_proof};
use crate::{
    api::Fatal,
    directory::Directory,
    engine::{EngineContext, ReceiptFacts},
};

/// Shortest interval between requests for the end of a group's log, in milliseconds.
const ASK_EVERY_MS: u64 = 50;

/// Audit of a group's frontier. The rows may hold impossible positions, and are the same on all replicas. So each
/// replica corrects only its copy in memory, and does so again after a start.
#[derive(Debug, Default)]
pub(crate) struct FrontierAudit {
    /// Whether the frontier has changed since the last audit began.
    pub is_due: bool,
    /// Positions that this node could not confirm. They still count as part of the frontier, but are kept apart, so
    /// that they hide no position of a later entry.
    pub doubted: SessionToken,
    /// Time after which a proof must be requested to decide these positions.
    pub since_ms: u64,
}

/// State of other groups that this replica's state depends on.
#[derive(Debug, Default)]
pub(super) struct Frontier {
    token: SessionToken,
    /// Whether `token` lacks stored groups that this node did not know.
    is_partial: bool,
    audit: FrontierAudit,
}

impl Frontier {
    /// Continues from the frontier in the replica's state, after a start or a snapshot.
    pub fn load(&mut self, store: &Store, group: GroupId) -> Result<(), StoreError> {
        self.token = keyspace::frontier(store, group)?;
        Ok(())
    }

    /// Adds the positions that an applied entry depends on.
    pub fn join(&mut self, seen: &SessionToken, directory: &Directory) {
        self.token.join(seen);
        self.shorten(directory);
    }

    /// Keeps a changed frontier within the limit of a session token, and schedules its audit.
    pub fn shorten(&mut self, directory: &Directory) {
        self.is_partial |= directory.shorten(&mut self.token);
        self.audit.is_due = !self.token.is_empty();
    }
}

impl Group {
    /// Adds to the facts of an answer that it comes from this replica's state at an index. Facts of the cluster are
    /// always read strongly, so the meta group adds nothing.
    pub(super) fn facts_at(&self, index: u64, facts: ReceiptFacts) -> ReceiptFacts {
        if self.id() == GroupId::META {
            return facts;
        }
        let mut seen = self.frontier.token.clone();
        seen.join(&self.frontier.audit.doubted);
        seen.see(self.id(), index);
        ReceiptFacts { shard: Some(self.id()), seen, ..facts }
    }

    /// The frontier without its doubted positions, and its audit.
    pub(crate) fn frontier(&self) -> (&SessionToken, &FrontierAudit) {
        (&self.frontier.token, &self.frontier.audit)
    }
}

impl RaftGroups {
    /// Adapts the frontiers to a changed list of keyspaces.
    pub fn follow_directory(&mut self, store: &Store, directory: &Directory) -> Result<(), Fatal> {
        self.remote_ends.retain(|group, _| directory.is_raft_shard(*group));
        for group in self.groups.values_mut() {
            if std::mem::take(&mut group.frontier.is_partial) {
                group.frontier.token.join(&keyspace::frontier(store, group.id())?);
            }
            group.frontier.shorten(directory);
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

    /// As [`Group::real_position`], for a group of which this node has no replica.
    pub fn real_remote_position(&self, group: GroupId, index: u64, since_ms: u64) -> Option<u64> {
        self.remote_ends.get(&group)?.real_position(index, since_ms)
    }

    /// Begins the audit of these positions of a group's frontier.
    pub fn begin_audit(&mut self, id: GroupId, doubted: SessionToken, now_ms: u64) {
        let Some(group) = self.groups.get_mut(id) else { return };
        doubted.iter().for_each(|(other, _)| group.frontier.token.lower(other, 0));
        group.frontier.audit = FrontierAudit { is_due: false, doubted, since_ms: now_ms + AUDIT_DELAY_MS };
    }

    /// Ends the audit of a group's frontier. `real` replaces the doubted positions.
    pub fn end_audit(&mut self, id: GroupId, real: &SessionToken) {
        let Some(group) = self.groups.get_mut(id) else { return };
        group.frontier.token.join(real);
        group.frontier.audit.doubted = SessionToken::default();
    }
}
