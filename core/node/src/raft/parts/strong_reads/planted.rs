//! Bugs of strong reads, to prove that a checker catches them.

use keyspace::Query;
use types::Planted;

use super::StrongReads;
use crate::{
    api::Op,
    engine::EngineContext,
    raft::{
        replica::{LocalReplica, members},
        requests::{ConfirmedReads, ReadEvidence, Requests},
    },
};

/// A leader with a bug considers itself confirmed, whatever became of its leadership.
pub(super) fn unconfirmed(
    reads: &mut StrongReads,
    context: &EngineContext<'_>,
    replica: &LocalReplica,
    requests: &Requests,
) {
    let (index, term) = (replica.raft.commit_index(), replica.raft.term());
    if !context.has_bug(Planted::ReadUnconfirmed) || index == 0 {
        return;
    }
    let asks_no_time = |id: &mut u64| {
        let taken = requests.get(*id);
        taken.is_some_and(|taken| !matches!(taken.request.op, Op::Query(Query::Lease(_))))
    };
    let ids = reads.waiting.extract_if(.., asks_no_time).collect();
    reads.confirmed.push_back(ConfirmedReads {
        index,
        term,
        asked_ms: context.now.mono_ms,
        ids,
        backing: ReadEvidence::Majority(members::confirmed_by(replica.raft.members())),
    });
}
