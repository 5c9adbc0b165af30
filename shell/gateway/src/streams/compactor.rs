//! The task that compacts the streams of the shards which this node leads, and removes their finished jobs, one partition
//! at a time.

use std::{collections::BTreeMap, fmt::Display, time::Duration};

use node::{BackgroundStep, DiskQuota, GroupStatus};
use stream::{
    Answer, Change, Cleanup, Partition, Query, Refusal, Stream,
    compact::{KEYS_MAX, Reclaimer, compact},
    consume::Streams,
};
use tokio::time::sleep;
use types::{ErrorCode, GroupId, Problem, Reason};

use super::{FetchBudget, NodeStreams, StreamMetrics, led};
use crate::NodeHandle;

/// Pause between two rounds over all keyspaces.
const ROUND_PAUSE: Duration = Duration::from_secs(2);
/// Pause after each shard and partition, so that thousands of idle ones cost little.
const STEP_PAUSE: Duration = Duration::from_millis(10);
/// Pause after a failure, whose cause, such as a full disk, is likely to meet the next partition too.
const FAILURE_PAUSE: Duration = Duration::from_secs(5);

/// The reclaimers of queues, by shard, ID of the stream, and partition.
type Reclaimers = BTreeMap<(GroupId, u64, u32), Reclaimer>;

/// Runs until it is dropped.
pub(crate) async fn compact_forever(node: &NodeHandle, budget: &FetchBudget, metrics: &StreamMetrics) {
    let mut earlier = Reclaimers::new();
    loop {
        sleep(ROUND_PAUSE).await;
        let Ok(status) = node.status().await else { continue };
        let is_disk_short =
            status.disk.free_bytes.is_some_and(|free| free < status.disk.append_required_bytes);
        let mut round = Round { node, budget, metrics, is_disk_short, earlier, visited: Reclaimers::new() };
        for group in led(node, &status).into_iter().filter(|group| group.stream_bytes > 0) {
            round.visit_shard(group).await;
            sleep(STEP_PAUSE).await;
        }
        earlier = round.visited;
    }
}

/// One visit of all partitions. Only the reclaimers that it has used outlast it.
struct Round<'a> {
    node: &'a NodeHandle,
    budget: &'a FetchBudget,
    metrics: &'a StreamMetrics,
    is_disk_short: bool,
    earlier: Reclaimers,
    visited: Reclaimers,
}

impl Round<'_> {
    async fn visit_shard(&mut self, group: &GroupStatus) {
        let access = NodeStreams::of_leader(self.node, self.budget, group).only_in(group.shard);
        let shards = access.shards();
        let mut after = None;
        loop {
            let (mut streams, more) = match access.query(Query::Streams { after }).await {
                Ok(Answer::Streams { streams, more }) => (streams, more),
                // The next round asks again.
                Err(problem) if !is_overtaken(&problem) => {
                    return self.note_failure(&group.keyspace, None, &problem.message);
                }
                _ => return,
            };
            let has_work = |Stream { contract, .. }: &&Stream| {
                contract.cleanup.contains(&Cleanup::Compact) || contract.keeps_unfinished()
            };
            for stream in streams.iter().filter(has_work) {
                for partition in 0..stream.contract.partitions {
                    if stream.shard_of(partition, shards) != group.shard {
                        continue;
                    }
                    if !access.still_leads() {
                        return;
                    }
                    let result = self.visit_partition(&access, group, (stream, partition)).await;
                    if result.as_ref().is_err_and(|problem| problem.code == ErrorCode::NoSpace) {
                        // A new rewrite removes the unfinished copy, whose space the workers need. The next round
                        // does that too, so a failure is ignored.
                        let at = Partition::new(&stream.name, partition);
                        drop(access.command(Change::BeginRewrite { at }.into()).await);
                    }
                    sleep(self.pause_after(result, &group.keyspace, (stream, partition))).await;
                }
            }
            let Some(last) = streams.pop().filter(|_| more) else { return };
            after = Some(last.name);
        }
    }

    /// Returns whether records were removed.
    async fn visit_partition(
        &mut self,
        own_shard: &NodeStreams,
        group: &GroupStatus,
        (stream, partition): (&Stream, u32),
    ) -> Result<bool, Problem> {
        let is_compacted = compact(own_shard, stream, partition, KEYS_MAX).await?;
        let key = (group.group, stream.id, partition);
        let reclaimer = self.visited.entry(key).or_insert(self.earlier.remove(&key).unwrap_or_default());
        let is_short = self.is_disk_short || group.disk_quota.is_some_and(DiskQuota::is_near);
        // Shard 0 has the jobs.
        let all_shards = NodeStreams::of_leader(self.node, self.budget, group);
        Ok(reclaimer.reclaim(&all_shards, (stream, partition), is_short).await? || is_compacted)
    }

    fn pause_after(&self, result: Result<bool, Problem>, keyspace: &str, at: (&Stream, u32)) -> Duration {
        match result {
            Ok(false) => {}
            Ok(true) => self.metrics.compacted(),
            Err(problem) if is_overtaken(&problem) => {}
            Err(problem) => {
                self.metrics.compaction_failed();
                let cause = format_args!("partition {}: {}", at.1, problem.message);
                self.note_failure(keyspace, Some(&at.0.name), &cause);
                return FAILURE_PAUSE;
            }
        }
        STEP_PAUSE
    }

    fn note_failure(&self, keyspace: &str, stream: Option<&str>, cause: &dyn Display) {
        self.node.background_failures().note(BackgroundStep::Compaction, Some(keyspace), stream, cause);
    }
}

/// Whether retention, a client's change, an election or a reshard overtook the compaction, or the upgrade is not
/// finalized.
fn is_overtaken(problem: &Problem) -> bool {
    matches!(
        problem.code,
        ErrorCode::Conflict
            | ErrorCode::NotLeader
            | ErrorCode::StreamNotFound
            | ErrorCode::KeyspaceNotFound
            | ErrorCode::UnsupportedVersion
    ) || problem.reason == Reason::Reshard
        || *problem == Problem::from(Refusal::OtherShard)
}
