//! Positions in a group's log that sessions name: whether they exist, and the audit of those in a frontier.
//!
//! A real position was committed before any token named it. So a position is impossible if it is above the index of a
//! [proof](super::staleness) that this node requested after it saw the position. The position is then lowered to that
//! index, not removed, because joining tokens may have hidden a real position below it.

use types::{GroupId, SessionToken};

use super::{RaftGroups, group::Group};
use crate::engine::EngineContext;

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
    /// Time at which these positions were set apart.
    pub since_ms: u64,
}

impl Group {
    /// The greatest real position up to `index`, which this node first saw at `since_ms`. `None` until a proof decides.
    pub(crate) fn real_position(&self, index: u64, since_ms: u64) -> Option<u64> {
        if index <= self.raft.last_index().max(self.passed_on) {
            return Some(index);
        }
        let (proved, asked_ms) = self.staleness.newest()?;
        (index <= proved || asked_ms > since_ms).then_some(index.min(proved))
    }

    /// The frontier without its doubted positions, and its audit.
    pub(crate) fn frontier(&self) -> (&SessionToken, &FrontierAudit) {
        (&self.frontier, &self.audit)
    }
}

impl RaftGroups {
    /// Requests a proof that decides the positions which are in doubt.
    pub fn ask_for_end(&mut self, context: &mut EngineContext<'_>, group: GroupId) {
        self.ask_for_proof(context, group, ASK_EVERY_MS);
    }

    /// Begins the audit of these positions of a group's frontier.
    pub fn begin_audit(&mut self, id: GroupId, doubted: SessionToken, since_ms: u64) {
        let Some(group) = self.groups.get_mut(id) else { return };
        doubted.iter().for_each(|(other, _)| group.frontier.lower(other, 0));
        group.audit = FrontierAudit { is_due: false, doubted, since_ms };
    }

    /// Ends the audit of a group's frontier. `real` replaces the doubted positions.
    pub fn end_audit(&mut self, id: GroupId, real: &SessionToken) {
        let Some(group) = self.groups.get_mut(id) else { return };
        group.frontier.join(real);
        group.audit.doubted = SessionToken::default();
    }
}
