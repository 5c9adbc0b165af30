//! The strong reads of a backup. They are retried while the cluster is unavailable.

use std::time::Duration;

use futures_util::future::try_join_all;
use gateway::NodeHandle;
use keyspace::{LeaseAnswer, LeaseQuery, Query, QueryAnswer};
use node::{Op, Options, Reply, ReplyBody, Request};
use storage::Row;
use tokio::{
    runtime::Handle,
    time::{Instant, sleep},
};
use types::{ErrorCode, LeaseId, Problem, SessionToken, contract::Read};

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

/// A keyspace, as a majority of the nodes has it.
pub(super) struct Majority {
    pub node: NodeHandle,
    pub keyspace: String,
    pub runtime: Handle,
}

impl Majority {
    /// A session that has seen everything that a Raft shard acknowledged before this call.
    pub(super) async fn session(&self, shard: u32, deadline: Instant) -> Result<SessionToken, Problem> {
        let query = LeaseQuery::List { shard, after: None, limit: 1 };
        Ok(self.ask(Query::Lease(query), deadline).await?.receipt.session)
    }

    /// The remaining time of each lease; 0 for a lease that has ended. The call blocks.
    pub(super) fn remaining_ms(&self, ids: &[LeaseId]) -> Result<Vec<u64>, Problem> {
        let replies = self.ask_all(ids.iter().map(|id| Query::Lease(LeaseQuery::Show { id: *id })))?;
        let remaining_ms = |reply: Reply| match reply.body {
            ReplyBody::Answer(QueryAnswer::Lease(LeaseAnswer::Lease { remaining_ms, .. })) => {
                remaining_ms.unwrap_or(0)
            }
            _ => 0,
        };
        Ok(replies.into_iter().map(remaining_ms).collect())
    }

    /// The newest row of each key. The call blocks.
    pub(super) fn decided(&self, keys: &[Vec<u8>]) -> Result<Vec<Option<Row>>, Problem> {
        let replies = self.ask_all(keys.iter().map(|key| Query::Get { key: key.clone() }))?;
        let row = |reply: Reply| match reply.body {
            ReplyBody::Answer(QueryAnswer::Get { row, .. }) => row,
            _ => None,
        };
        Ok(replies.into_iter().map(row).collect())
    }

    fn ask_all(&self, queries: impl Iterator<Item = Query>) -> Result<Vec<Reply>, Problem> {
        let deadline = Instant::now() + ASK_AGAIN_FOR;
        self.runtime.block_on(try_join_all(queries.map(|query| self.ask(query, deadline))))
    }

    async fn ask(&self, query: Query, deadline: Instant) -> Result<Reply, Problem> {
        loop {
            let options = Options { read: Some(Read::Strong), ..Options::default() };
            let request = Request { keyspace: self.keyspace.clone(), op: Op::Query(query.clone()), options };
            let left = deadline.saturating_duration_since(Instant::now()).max(Duration::from_millis(1));
            match self.node.request(request, ASK_TIMEOUT.min(left)).await {
                Err(problem) if !FINAL_ERRORS.contains(&problem.code) && Instant::now() < deadline => {
                    sleep(Duration::from_millis(problem.retry_after_ms.unwrap_or(100))).await;
                }
                answered => return answered,
            }
        }
    }
}
