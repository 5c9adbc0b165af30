//! Bugs of strong reads, to prove that a checker catches them.

use keyspace::Query;
use types::Planted;

use super::{ConfirmedReads, ReadEvidence};
use crate::{
    api::Op,
    engine::EngineContext,
    raft::{RaftGroups, group::Group, members},
};

/// A leader with a bug considers itself confirmed, whatever became of its leadership.
pub(super) fn unconfirmed(engine: &RaftGroups, context: &EngineContext<'_>, group: &mut Group) {
    let (index, term) = (group.raft.commit_index(), group.raft.term());
    if !context.has_bug(Planted::ReadUnconfirmed) || index == 0 {
        return;
    }
    let asks_no_time = |id: &mut u64| {
        let taken = engine.requests.get(*id);
        taken.is_some_and(|taken| !matches!(taken.request.op, Op::Query(Query::Lease(_))))
    };
    let ids = group.reads.waiting.extract_if(.., asks_no_time).collect();
    group.reads.confirmed.push_back(ConfirmedReads {
        index,
        term,
        asked_ms: context.now.mono_ms,
        ids,
        backing: ReadEvidence::Majority(members::confirmed_by(group.raft.members())),
    });
}
