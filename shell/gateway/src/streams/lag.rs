//! The lag of consumer groups, for metrics.

use std::{
    collections::BTreeSet,
    time::{Duration, UNIX_EPOCH},
};

use node::NodeStatus;
use stream::{Answer, Query, consume::Streams};
use tokio::time::timeout;
use types::ErrorCode;

use super::{FetchBudget, NodeStreams, led};
use crate::NodeHandle;

/// Maximum number of pairs of group and stream in the metrics of a node.
const LAGS_MAX: usize = 2_000;
/// Longest time for collecting them.
const TIME_LIMIT: Duration = Duration::from_secs(1);

/// The lag of a group in a stream.
#[derive(Debug)]
pub(crate) struct Lag {
    pub(crate) keyspace: String,
    pub(crate) group: String,
    pub(crate) stream: String,
    /// Sum of all partitions.
    pub(crate) records: u64,
    /// Maximum of all partitions.
    pub(crate) ms: u64,
}

/// Milliseconds since a record was appended, by this node's wall clock; 0 without a record.
pub fn age_ms(appended_ms: Option<u64>) -> u64 {
    let now_ms = UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64;
    appended_ms.map_or(0, |appended_ms| now_ms.saturating_sub(appended_ms))
}

/// The lags in the keyspaces whose shard 0 this node leads, and whether these are all.
pub(crate) async fn lags(node: &NodeHandle, budget: &FetchBudget, status: &NodeStatus) -> (Vec<Lag>, bool) {
    let mut lags = Vec::new();
    let collecting = async {
        let mut is_complete = true;
        for group in led(node, status).into_iter().filter(|group| group.shard == 0) {
            let access = NodeStreams::of_leader(node, budget, group).partial(true);
            is_complete &= collect(&access, &group.keyspace, &mut lags).await.is_some();
        }
        is_complete
    };
    let is_complete = timeout(TIME_LIMIT, collecting).await.unwrap_or(false);
    (lags, is_complete)
}

/// Adds the lags of a keyspace; `None` if some are missing.
async fn collect(access: &NodeStreams, keyspace: &str, lags: &mut Vec<Lag>) -> Option<()> {
    let (mut after, mut is_complete) = (None, true);
    loop {
        let (mut groups, more) = match access.query(Query::Groups { after }).await {
            Ok(Answer::Groups { groups, more }) => (groups, more),
            // The cluster's version or the keyspace does not support streams.
            Err(problem)
                if matches!(problem.code, ErrorCode::UnsupportedVersion | ErrorCode::InvalidArgument) =>
            {
                return Some(());
            }
            _ => return None,
        };
        for (group, _) in &groups {
            let (mut offsets, unavailable) = access.offsets(group).await.ok()?;
            // The sum of the other partitions would understate a stream's lag.
            let stopped = BTreeSet::from_iter(unavailable.into_iter().map(|partition| partition.at.stream));
            offsets.retain(|offset| !stopped.contains(&offset.at.stream));
            is_complete &= stopped.is_empty();
            for partitions in offsets.chunk_by(|one, next| one.at.stream == next.at.stream) {
                if lags.len() == LAGS_MAX {
                    return None;
                }
                lags.push(Lag {
                    keyspace: keyspace.to_owned(),
                    group: group.clone(),
                    stream: partitions[0].at.stream.clone(),
                    records: partitions.iter().map(|partition| partition.lag).sum(),
                    ms: age_ms(partitions.iter().filter_map(|partition| partition.oldest_ms).min()),
                });
            }
        }
        let Some((last, _)) = groups.pop().filter(|_| more) else { return is_complete.then_some(()) };
        after = Some(last);
    }
}
