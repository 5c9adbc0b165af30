//! The numbers of delayed records and schedules, for metrics. Each shard's leader reports the shard's own.

use node::NodeStatus;
use stream::{Answer, Query, ShardDelays, consume::Streams};
use tokio::time::timeout;
use types::ErrorCode;

use super::{FetchBudget, NodeStreams, backlogs::SERIES_MAX, census::TIME_LIMIT, led};
use crate::NodeHandle;

/// The delayed records and schedules of one shard.
#[derive(Debug)]
pub(crate) struct Delays {
    pub(crate) keyspace: String,
    pub(crate) shard: String,
    pub(crate) own: ShardDelays,
}

/// The delays in the shards that this node leads, and whether these are all.
pub(crate) async fn delays(
    node: &NodeHandle,
    budget: &FetchBudget,
    status: &NodeStatus,
) -> (Vec<Delays>, bool) {
    let (mut all, mut series_left) = (Vec::new(), SERIES_MAX);
    let collecting = async {
        let mut is_complete = true;
        for group in led(node, status) {
            let access = NodeStreams::of_leader(node, budget, group).only_in(group.shard);
            match access.query(Query::DelayedStreams { limit: series_left as u32 + 1 }).await {
                Ok(Answer::DelayedStreams(Some(mut own))) => {
                    is_complete &= own.streams.len() <= series_left;
                    own.streams.truncate(series_left);
                    series_left -= own.streams.len();
                    all.push(Delays {
                        keyspace: group.keyspace.clone(),
                        shard: group.shard.to_string(),
                        own,
                    });
                }
                // The cluster's version or the keyspace does not support them.
                Err(problem)
                    if matches!(problem.code, ErrorCode::UnsupportedVersion | ErrorCode::InvalidArgument) => {
                }
                _ => is_complete = false,
            }
        }
        is_complete
    };
    let is_complete = timeout(TIME_LIMIT, collecting).await.unwrap_or(false);
    (all, is_complete)
}
