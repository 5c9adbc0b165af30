//! The strong reads of a backup. They are retried while the cluster is unavailable.

use std::{collections::BTreeMap, time::Duration};

use futures_util::future::try_join_all;
use keyspace::{LeaseAnswer, LeaseQuery, Query, QueryAnswer};
use node::{Op, Options, Reply, ReplyBody, Request};
use storage::Row;
use types::{ErrorCode, LeaseId, Problem, Reason, SessionToken, contract::Read};

use crate::calls::NodeCalls;

/// Concurrent requests to the cluster.
pub(super) const AT_ONCE: usize = 64;
/// Time limit of one request, and time for which an unavailable request is retried.
const ASK_TIMEOUT: Duration = Duration::from_secs(5);
const ASK_AGAIN_FOR: Duration = Duration::from_secs(30);
/// Errors that a retry does not change.
const FINAL_ERRORS: [ErrorCode; 5] = [
    ErrorCode::InvalidArgument,
    ErrorCode::KeyspaceNotFound,
    ErrorCode::Corrupt,
    ErrorCode::Unauthenticated,
    ErrorCode::PermissionDenied,
];

/// A shard, as a majority of the nodes has it.
#[derive(Clone, Copy)]
pub struct Majority<'a> {
    /// The node that asks.
    pub node: &'a dyn NodeCalls,
    /// The keyspace's name.
    pub keyspace: &'a str,
    /// The shard's number.
    pub shard: u32,
}

/// Whether the planted bug acts.
pub(crate) fn waits_for_other_shards() -> bool {
    types::has_bug!(types::Planted::BackupWaitsForOtherShard.is_planted())
}

impl Majority<'_> {
    /// A session that has seen everything that a Raft shard acknowledged before this call.
    pub async fn session(&self, time_limit: Duration) -> Result<SessionToken, Problem> {
        let query = LeaseQuery::List { shard: self.shard, after: None, limit: 1 };
        Ok(self.ask(Query::Lease(query), self.node.now() + time_limit).await?.receipt.session)
    }

    /// The remaining time of each lease; 0 for a lease that has ended. A lease with a held key is omitted.
    pub(super) async fn remaining_ms(&self, ids: &[LeaseId]) -> Result<BTreeMap<LeaseId, u64>, Problem> {
        let deadline = self.node.now() + ASK_AGAIN_FOR;
        let times = ids.iter().map(|&id| async move {
            match self.ask(Query::Lease(LeaseQuery::Show { id }), deadline).await.map(|reply| reply.body) {
                Ok(ReplyBody::Answer(QueryAnswer::Lease(LeaseAnswer::Lease {
                    remaining_ms: Some(ms),
                    ..
                }))) => Ok(Some((id, ms))),
                Ok(_) => Ok(Some((id, 0))),
                Err(problem) if problem.reason == Reason::Held => Ok(None),
                Err(problem) => Err(problem),
            }
        });
        Ok(try_join_all(times).await?.into_iter().flatten().collect())
    }

    /// The newest row of each key.
    pub(super) async fn decided(&self, keys: &[Vec<u8>]) -> Result<Vec<Option<Row>>, Problem> {
        let deadline = self.node.now() + ASK_AGAIN_FOR;
        let reads = keys.iter().map(|key| self.ask(Query::Get { key: key.clone() }, deadline));
        let replies = try_join_all(reads).await?;
        let row = |reply: Reply| match reply.body {
            ReplyBody::Answer(QueryAnswer::Get { row, .. }) => row,
            _ => None,
        };
        Ok(replies.into_iter().map(row).collect())
    }

    async fn ask(&self, query: Query, deadline: Duration) -> Result<Reply, Problem> {
        loop {
            let shard = (!waits_for_other_shards()).then_some(self.shard);
            let options = Options { read: Some(Read::Strong), shard, ..Options::default() };
            let request =
                Request { keyspace: self.keyspace.to_owned(), op: Op::Query(query.clone()), options };
            let left = deadline.saturating_sub(self.node.now()).max(Duration::from_millis(1));
            match self.node.request(request, ASK_TIMEOUT.min(left), None).await {
                Err(problem)
                    if !FINAL_ERRORS.contains(&problem.code)
                        && (problem.reason != Reason::Held || waits_for_other_shards())
                        && self.node.now() < deadline =>
                {
                    self.node.sleep(Duration::from_millis(problem.retry_after_ms.unwrap_or(100))).await;
                }
                answered => return answered,
            }
        }
    }
}
