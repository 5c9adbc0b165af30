//! Positions in a group's log that sessions name: whether they exist, and the audit of those in a frontier.
//!
//! A real position was committed before any token named it. So a position is impossible if it is above the index of a
//! [proof](super::staleness) that this node requested after it saw the position. The position is then lowered to that
//! index, not removed, because joining tokens may have hidden a real position below it.

use storage::{Store, StoreError};
use types::{GroupId, SessionToken};

use super::{LocalReplica, logged_positions::AUDIT_DELAY_MS};
use crate::{directory::Directory, engine::ReceiptFacts};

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
pub(crate) struct Frontier {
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

    /// Adapts the frontier to a changed list of keyspaces.
    pub fn follow_directory(
        &mut self,
        store: &Store,
        group: GroupId,
        directory: &Directory,
    ) -> Result<(), StoreError> {
        if std::mem::take(&mut self.is_partial) {
            self.token.join(&keyspace::frontier(store, group)?);
        }
        self.shorten(directory);
        Ok(())
    }

    /// Sets these positions apart until their audit ends.
    pub fn begin_audit(&mut self, doubted: SessionToken, now_ms: u64) {
        doubted.iter().for_each(|(other, _)| self.token.lower(other, 0));
        self.audit = FrontierAudit { is_due: false, doubted, since_ms: now_ms + AUDIT_DELAY_MS };
    }

    /// Replaces the doubted positions by `real`.
    pub fn end_audit(&mut self, real: &SessionToken) {
        self.token.join(real);
        self.audit.doubted = SessionToken::default();
    }
}

impl LocalReplica {
    /// Adds to the facts of an answer that it comes from this replica's state at an index. Facts of the cluster are
    /// always read strongly, so the meta group adds nothing.
    pub fn facts_at(&self, index: u64, facts: ReceiptFacts) -> ReceiptFacts {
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
