//! The positions of sessions that a leader has put into entries of its term. Later entries omit what those cover.
//!
//! An entry is applied only after all earlier entries of its term, so the stored frontier is the same either way. But a
//! logged position may be [impossible](super::positions), and each replica then lowers it to the end of that log. The
//! omitted positions must survive that. A position therefore covers others for the whole term only if a leader list
//! showed it as committed. Any other position does so for [`COVER_MS`], and an audit uses only later proofs.

use std::collections::BTreeMap;

use types::{GroupId, SessionToken, limits::GROUPS_MAX};

use super::LocalReplica;
use crate::engine::EngineContext;

/// Time for which an unconfirmed position covers lower positions, in milliseconds.
const COVER_MS: u64 = 200;
/// Time from the start of an audit until its proofs count, in milliseconds. It allows for a clock of twice the speed.
pub(crate) const AUDIT_DELAY_MS: u64 = 2 * COVER_MS;

#[derive(Debug, Default)]
pub(crate) struct LoggedPositions {
    term: u64,
    /// The last logged index of each group, and the time until which it covers lower indexes.
    covers: BTreeMap<GroupId, (u64, u64)>,
}

impl LocalReplica {
    /// The positions in other shards that the entry of a session's write must name. `batch` has those of the earlier
    /// entries of the same proposal.
    pub fn positions_to_log(
        &self,
        context: &EngineContext<'_>,
        session: &SessionToken,
        batch: &SessionToken,
    ) -> SessionToken {
        let is_covered = |group: GroupId, index: u64| {
            let cover = self.logged.covers.get(&group).filter(|_| self.logged.term == self.raft.term());
            cover.is_some_and(|(logged, until_ms)| index <= *logged && context.now.mono_ms < *until_ms)
                || index <= batch.seen(group)
        };
        let is_needed = |(group, index): &(GroupId, u64)| {
            ![self.id(), GroupId::META].contains(group) && !is_covered(*group, *index)
        };
        session.iter().filter(is_needed).collect()
    }

    /// Records the positions of a proposal that has entered the log.
    pub fn note_logged(&mut self, context: &EngineContext<'_>, batch: &SessionToken) {
        if batch.is_empty() {
            return;
        }
        if self.logged.term != self.raft.term() || self.logged.covers.len() as u64 > GROUPS_MAX {
            self.logged = LoggedPositions { term: self.raft.term(), covers: BTreeMap::new() };
        }
        for (group, index) in batch.iter() {
            let is_committed = index <= context.peers.leader_lists().commit_index(group);
            let until_ms = if is_committed { u64::MAX } else { context.now.mono_ms + COVER_MS };
            self.logged.covers.insert(group, (index, until_ms));
        }
    }
}
