//! The lag of ordered groups and the jobs of shared groups, for metrics.

use std::{
    collections::BTreeSet,
    time::{Duration, UNIX_EPOCH},
};

use node::NodeStatus;
use stream::{
    Answer, GroupSummary, Query, UnavailablePartition,
    consume::{
        Streams,
        jobs::{QueueCounts, job_counts},
    },
};
use tokio::time::timeout;
use types::ErrorCode;

use super::{FetchBudget, NodeStreams, led};
use crate::NodeHandle;

/// Maximum number of pairs of group and stream, and of shard and stream, in the metrics of a node.
pub(super) const SERIES_MAX: usize = 2_000;
/// Longest time for collecting them.
pub(super) const TIME_LIMIT: Duration = Duration::from_secs(1);

/// The lag of a group in a stream.
#[derive(Debug)]
pub(crate) struct Lag {
    pub(crate) keyspace: String,
    pub(crate) group: String,
    pub(crate) stream: String,
    pub(crate) backlog: Backlog,
}

#[derive(Debug)]
pub(crate) enum Backlog {
    /// The sum of all partitions' offsets, and the greatest age.
    Ordered {
        records: u64,
        ms: u64,
    },
    Shared(QueueCounts),
}

impl Backlog {
    pub(crate) fn lag(&self) -> Option<(u64, u64)> {
        if let Backlog::Ordered { records, ms } = *self { Some((records, ms)) } else { None }
    }

    pub(crate) fn jobs(&self) -> Option<&QueueCounts> {
        if let Backlog::Shared(queue) = self { Some(queue) } else { None }
    }
}

/// The longest time for which a ready job has waited for a worker, in milliseconds.
pub fn wait_ms(queue: &QueueCounts) -> u64 {
    age_ms(queue.unread_ms).max(queue.due_for_ms)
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
        for (group, summary) in &groups {
            let (backlogs, unavailable) = backlogs(access, group, summary).await?;
            // The sum of the other partitions would understate a stream's lag.
            let stopped = BTreeSet::from_iter(unavailable.into_iter().map(|partition| partition.at.stream));
            is_complete &= stopped.is_empty();
            for (stream, backlog) in backlogs {
                if stopped.contains(&stream) {
                    continue;
                }
                if lags.len() == SERIES_MAX {
                    return None;
                }
                lags.push(Lag { keyspace: keyspace.to_owned(), group: group.clone(), stream, backlog });
            }
        }
        let Some((last, _)) = groups.pop().filter(|_| more) else { return is_complete.then_some(()) };
        after = Some(last);
    }
}

/// A group's backlog in each stream, and the partitions that these lack.
async fn backlogs(
    access: &NodeStreams,
    group: &str,
    summary: &GroupSummary,
) -> Option<(Vec<(String, Backlog)>, Vec<UnavailablePartition>)> {
    let jobs = async || {
        let (queues, unavailable) = job_counts(access, group).await.ok()?;
        let backlogs = queues.into_iter().map(|queue| (queue.stream.clone(), Backlog::Shared(queue)));
        Some((backlogs.collect(), unavailable))
    };
    if summary.is_shared() {
        return jobs().await;
    }
    let (offsets, unavailable) = access.offsets(group).await.ok()?;
    // A declared group that nobody has used may lack its workers.
    if summary.kind.is_empty()
        && offsets.iter().all(|offset| offset.committed_ms.is_none())
        && let Some(backlogs) = jobs().await
    {
        return Some(backlogs);
    }
    let backlogs = offsets.chunk_by(|one, next| one.at.stream == next.at.stream).map(|partitions| {
        let records = partitions.iter().map(|partition| partition.lag).sum();
        let ms = age_ms(partitions.iter().filter_map(|partition| partition.oldest_ms).min());
        (partitions[0].at.stream.clone(), Backlog::Ordered { records, ms })
    });
    Some((backlogs.collect(), unavailable))
}
