//! The task that compacts the streams of the shards which this node leads, one partition at a time.

use std::time::Duration;

use stream::{
    Answer, Cleanup, Query, Refusal, Stream,
    compact::{KEYS_MAX, compact},
    consume::Streams,
};
use tokio::time::sleep;
use types::{ErrorCode, Problem};

use super::{FetchBudget, NodeStreams, StreamMetrics, led};
use crate::NodeHandle;

/// Pause between two rounds over all keyspaces.
const ROUND_PAUSE: Duration = Duration::from_secs(2);
/// Pause after each shard and partition, so that thousands of idle ones cost little.
const STEP_PAUSE: Duration = Duration::from_millis(10);
/// Pause after a failure. It also limits the warnings in the log.
const FAILURE_PAUSE: Duration = Duration::from_secs(5);

/// Runs until it is dropped.
pub(crate) async fn compact_forever(node: &NodeHandle, budget: &FetchBudget, metrics: &StreamMetrics) {
    loop {
        sleep(ROUND_PAUSE).await;
        let Ok(status) = node.status().await else { continue };
        for group in led(node, &status).into_iter().filter(|group| group.stream_bytes != Some(0)) {
            let access = NodeStreams::of_leader(node, budget, group).only_in(group.shard);
            compact_shard(&access, &group.keyspace, group.shard, metrics).await;
            sleep(STEP_PAUSE).await;
        }
    }
}

async fn compact_shard(access: &NodeStreams, keyspace: &str, shard: u32, metrics: &StreamMetrics) {
    let (mut after, shards) = (None, access.shards());
    // Listing fails while the cluster's version does not support streams, and under overload. The next round asks
    // again.
    while let Ok(Answer::Streams { mut streams, more }) = access.query(Query::Streams { after }).await {
        for stream in streams.iter().filter(|stream| stream.contract.cleanup.contains(&Cleanup::Compact)) {
            for partition in 0..stream.contract.partitions {
                if stream.shard_of(partition, shards) != shard {
                    continue;
                }
                if !access.still_leads() {
                    return;
                }
                sleep(compact_partition(access, keyspace, stream, partition, metrics).await).await;
            }
        }
        let Some(last) = streams.pop().filter(|_| more) else { return };
        after = Some(last.name);
    }
}

/// Returns the pause before the next partition.
async fn compact_partition(
    access: &NodeStreams,
    keyspace: &str,
    stream: &Stream,
    partition: u32,
    metrics: &StreamMetrics,
) -> Duration {
    match compact(access, stream, partition, KEYS_MAX).await {
        Ok(false) => {}
        Ok(true) => metrics.compacted(),
        // Retention, a client's change or an election overtook the compaction.
        Err(problem)
            if matches!(
                problem.code,
                ErrorCode::Conflict
                    | ErrorCode::NotLeader
                    | ErrorCode::StreamNotFound
                    | ErrorCode::KeyspaceNotFound
            ) => {}
        Err(problem) if problem == Problem::from(Refusal::OtherShard) => {}
        Err(problem) => {
            metrics.compaction_failed();
            let (stream, error) = (&stream.name, problem.message);
            tracing::warn!(
                keyspace,
                stream,
                partition,
                error,
                "a compaction failed, and will be tried again"
            );
            return FAILURE_PAUSE;
        }
    }
    STEP_PAUSE
}
