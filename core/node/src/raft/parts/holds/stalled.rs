//! Parts whose transactions have stalled, as they do while the deciding shard has no leader.
//!
//! A read of several partitions that [allows a partial answer](crate::Options::allows_partial) does not wait for such a
//! part. Its answer names the held partitions instead, so a stopped shard does not stop their neighbours. An append
//! with that option is refused, and tries another partition.

use std::collections::BTreeMap;

use keyspace::{
    Query, QueryAnswer,
    commit::{Access, AttemptId, CommitState, Footprint},
};
use storage::{ReadRows, Store, StoreError};
use types::GroupId;

use super::Holds;
use crate::api::{Op, Request};

/// The ages of a replica's open parts. A follower counts too, so a new leader does not wait again.
#[derive(Debug, Default)]
pub(super) struct StalledParts {
    /// For each open part, the time from which it counts as stalled.
    from_ms: BTreeMap<AttemptId, u64>,
}

impl StalledParts {
    /// Follows the open parts. A part that is new now is stalled once it has stayed open for `after_ms`.
    pub fn follow(&mut self, commits: &CommitState, now_ms: u64, after_ms: u64) {
        let open = commits.parts().filter(|(_, _, is_finished)| !is_finished);
        let from_ms = |attempt| self.from_ms.get(&attempt).copied().unwrap_or(now_ms + after_ms);
        self.from_ms = open.map(|(attempt, ..)| (attempt, from_ms(attempt))).collect();
    }

    pub fn has(&self, attempt: AttemptId, now_ms: u64) -> bool {
        self.from_ms.get(&attempt).is_some_and(|from_ms| now_ms >= *from_ms)
    }
}

/// The query of a request that passes stalled parts.
pub(super) fn passing_query(request: &Request) -> Option<&stream::Query> {
    let Op::Query(Query::Stream(query)) = &request.op else { return None };
    (request.options.allows_partial && query.may_omit_held()).then_some(query)
}

impl Holds {
    /// The answer to an admitted read that may have passed stalled parts; `None` for any other read.
    pub fn answer_without_held(
        &self,
        store: &Store,
        group: GroupId,
        request: &Request,
    ) -> Result<Option<QueryAnswer>, StoreError> {
        let commits = self.commits();
        let Some(query) = passing_query(request).filter(|_| commits.has_holds()) else { return Ok(None) };
        let home_of = |key: &[u8]| {
            let mut footprint = Footprint::default();
            footprint.key(key, Access::Read);
            commits.holders(&footprint).first().map(|(_, holder)| holder.group.shard_number().unwrap_or(0))
        };
        let result = stream::answer_without_held(store, group, query, &home_of)?;
        Ok(Some(QueryAnswer::Stream { revision: store.state(group).revision, result }))
    }
}
