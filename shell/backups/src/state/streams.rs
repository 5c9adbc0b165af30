//! The streams of a shard in a backup: their export, and the restore of their sections.
//!
//! Sections of batches may arrive at the same time, and at different nodes. Each waits until the cluster has the bytes
//! before it.

use std::{collections::BTreeSet, time::Duration};

use backup::{Kind, REVISIONS_SKIPPED, Section};
use futures_util::future::join_all;
use keyspace::Command;
use node::{Op, Options, backup::ShardView};
use stream::{Answer, BlockRun, Change, ChangeResult, Query, Refusal, RestoreStep, Stream};
use types::{
    ClusterVersion, Contract, ErrorCode, Feature, Problem,
    contract::{Read, Replication},
};

use super::transactions;
use crate::{
    export::{Emit, ExportError},
    offsets,
    plan::StreamNames,
    restore::Target,
};

/// Interval at which a section of batches checks whether the earlier sections are restored.
const TURN_PAUSE: Duration = Duration::from_millis(3);
/// Streams of a section whose commands are in flight together, and so share their syncs.
const STREAMS_AT_ONCE: usize = 32;
/// An ID that no stream can keep, so that shard 0 assigns a new ID. A spread stream always gets a new ID.
const ANY_NEW_ID: u64 = 0;

/// Sends the streams of a Raft shard. Closed segments with a `known` digest come without their batches.
pub(crate) fn export(
    view: &ShardView,
    known: &BTreeSet<[u8; 16]>,
    emit: Emit<'_>,
) -> Result<(), ExportError> {
    let read = |block| view.block(block).load().map_err(ExportError::damaged);
    stream::export::<ExportError>(&view.rows, view.group, known, &read, emit)
}

/// Restores a section of streams, and returns the number of its records.
pub(crate) async fn restore(target: &Target<'_>, shards: u32, section: Section) -> Result<u64, Problem> {
    let run = if section.kind() == Kind::StreamCounters { target.run().await? } else { 0 };
    let (steps, records) = RestoreStep::of_section(&section, run)?;
    // The steps have their own copy of the batches, and may wait long for a checkpoint.
    drop(section);
    let (mut runs, mut unordered) = (Vec::new(), Vec::new());
    for step in steps {
        match step {
            RestoreStep::Begin { run, last_id, producer_base, clock_ms } => {
                // The shard itself skips the least distance.
                let last_id = target.restore_time().continued(last_id) - REVISIONS_SKIPPED;
                apply(target, RestoreStep::Begin { run, last_id, producer_base, clock_ms }).await??;
            }
            RestoreStep::Blocks(run) => runs.push(run),
            RestoreStep::Stream { mut stream, .. } => {
                // The order matters only where shard 0 assigns the IDs.
                if target.shard > 0 {
                    unordered.push(stream);
                } else {
                    if !stream.is_spread(shards) {
                        stream.id = ANY_NEW_ID;
                    }
                    restore_stream(target, &stream).await?;
                }
            }
            RestoreStep::Delayed(records)
                if target.node.cluster_version().has(Feature::AllDelayedRecords) =>
            {
                apply(target, RestoreStep::AllDelayed(records)).await??;
            }
            // Under the earlier rules, an appended job holds no name.
            RestoreStep::Delayed(mut records) => {
                records.retain(|record| record.job_offset.is_none());
                apply(target, RestoreStep::Delayed(records)).await??;
            }
            RestoreStep::Producers(mut records) => {
                transactions::interrupt(&mut records);
                apply(target, RestoreStep::Producers(records)).await??;
            }
            step => drop(apply(target, step).await??),
        }
    }
    for streams in unordered.chunks(STREAMS_AT_ONCE) {
        let mut sending = Vec::new();
        for stream in streams {
            sending.push(restore_stream(target, stream));
        }
        join_all(sending).await.into_iter().collect::<Result<(), Problem>>()?;
    }
    restore_blocks(target, &runs).await?;
    Ok(records)
}

async fn restore_stream(target: &Target<'_>, saved: &Stream) -> Result<(), Problem> {
    let mut stream = Box::new(saved.clone());
    // The ID decides the shards of the partitions, and shard 0 may have assigned a new ID.
    if target.shard > 0 {
        stream.id = restored_id(target, stream.id).await?;
    }
    let step = |replaces| RestoreStep::Stream { stream: stream.clone(), replaces };
    // Only the second command is checked against protections, and audited.
    match apply(target, step(false)).await? {
        Err(Refusal::Exists(_)) if target.replace => apply(target, step(true)).await??,
        Err(Refusal::Exists(name)) => return Err(exists(target, &name)),
        result => result?,
    };
    Ok(())
}

/// Makes the restored streams of a Raft keyspace visible, if the backup has any.
/// Shard 0 lists the streams, so it is last. Returns a sentence for each offset that was moved back.
pub(crate) async fn finish(target: &Target<'_>, shards: u32) -> Result<Vec<String>, Problem> {
    let first = &Target { shard: 0, ..target.as_admin() };
    if is_restoring(first).await? {
        transactions::abort_open(first).await?;
    }
    let leaves_gaps = target.node.cluster_version().has(Feature::RestoreGaps);
    let step = if leaves_gaps { RestoreStep::FinishWithGaps } else { RestoreStep::Finish };
    for shard in (1..shards).rev() {
        finish_shard(&Target { shard, ..target.clone() }, &step).await?;
    }
    let moves = offsets::move_back(first, shards, leaves_gaps).await?;
    finish_shard(first, &step).await.map(|()| moves)
}

/// Whether a restore of streams runs in the shard.
async fn is_restoring(target: &Target<'_>) -> Result<bool, Problem> {
    Ok(apply(target, RestoreStep::Producers(Vec::new())).await?.is_ok())
}

/// The ID that shard 0 has given to the stream with this ID in the backup.
pub(crate) async fn restored_id(target: &Target<'_>, id: u64) -> Result<u64, Problem> {
    query(target, 0, Query::RestoredId { id }).await?.into_restored_id()
}

async fn finish_shard(target: &Target<'_>, step: &RestoreStep) -> Result<(), Problem> {
    loop {
        match apply(target, step.clone()).await {
            Ok(Ok(ChangeResult::Unfinished)) if target.has_time() => {}
            Ok(Ok(ChangeResult::Unfinished)) => {
                let message = "the deadline passed while the restored streams were made visible";
                return Err(Problem::unknown(ErrorCode::DeadlineExceeded, message, "send the section again"));
            }
            Ok(Ok(_) | Err(Refusal::NoRestore)) => return Ok(()),
            Ok(Err(refusal)) => return Err(refusal.into()),
            Err(problem) => return Err(problem),
        }
    }
}

/// Restores consecutive runs of one segment. They are in flight together, and those that overtake another are sent
/// again.
async fn restore_blocks(target: &Target<'_>, runs: &[BlockRun]) -> Result<(), Problem> {
    let Some(first) = runs.first() else { return Ok(()) };
    while target.has_time() {
        let Some(restored) = restored_bytes(target, first).await?.filter(|bytes| *bytes >= first.position)
        else {
            target.node.sleep(TURN_PAUSE).await;
            continue;
        };
        let mut sending = Vec::new();
        for run in runs.iter().filter(|run| run.end_position() > restored) {
            sending.push(apply(target, RestoreStep::Blocks(run.clone())));
        }
        let mut is_complete = true;
        for result in join_all(sending).await {
            match result? {
                Ok(_) => {}
                Err(Refusal::Taken) => is_complete = false,
                Err(refusal) => return Err(refusal.into()),
            }
        }
        if is_complete {
            return Ok(());
        }
    }
    Err(Problem::unknown(
        ErrorCode::DeadlineExceeded,
        format!("the deadline passed before the earlier batches of the stream {:?} arrived", first.at.stream),
        "send the earlier sections, and then this section again",
    ))
}

async fn restored_bytes(target: &Target<'_>, run: &BlockRun) -> Result<Option<u64>, Problem> {
    let progress = Query::Restored { at: run.at.clone(), segment_end: run.segment_end };
    query(target, target.shard, progress).await?.into_restored_bytes()
}

pub(crate) async fn query(target: &Target<'_>, shard: u32, query: Query) -> Result<Answer, Problem> {
    let options = Options { shard: Some(shard), read: Some(Read::Strong), ..Options::default() };
    let op = Op::Query(keyspace::Query::Stream(query));
    Ok(target.as_admin().request(&target.keyspace, op, options).await?.body.into_stream_answer()??)
}

/// The names in a keyspace with this contract. There are none if the keyspace cannot have streams.
pub async fn stream_names(target: &Target<'_>, contract: &Contract) -> Result<StreamNames, Problem> {
    if contract.replication != Replication::Raft {
        return Ok(StreamNames::default());
    }
    let streams = match streams_of(target, 0).await {
        Err(problem) if problem.code == ErrorCode::InvalidArgument => {
            return Ok(StreamNames::default());
        }
        streams => streams?,
    };
    Ok(StreamNames {
        partitions: streams.iter().map(|stream| (stream.name.clone(), stream.contract.partitions)).collect(),
        streams: streams.into_iter().map(|stream| stream.name).collect(),
        groups: groups_of(target).await?,
    })
}

/// The visible streams of a shard.
pub(crate) async fn streams_of(target: &Target<'_>, shard: u32) -> Result<Vec<Stream>, Problem> {
    let mut all = Vec::<Stream>::new();
    loop {
        let page = Query::Streams { after: all.last().map(|last| last.name.clone()) };
        let (streams, more) = query(target, shard, page).await?.into_streams()?;
        all.extend(streams);
        if !more {
            return Ok(all);
        }
    }
}

/// The names of the keyspace's consumer groups.
async fn groups_of(target: &Target<'_>) -> Result<Vec<String>, Problem> {
    let mut all = Vec::new();
    loop {
        let page = Query::Groups { after: all.last().cloned() };
        let (groups, more) = query(target, 0, page).await?.into_groups()?;
        all.extend(groups.into_iter().map(|(name, _)| name));
        if !more {
            return Ok(all);
        }
    }
}

pub(crate) async fn apply(
    target: &Target<'_>,
    step: RestoreStep,
) -> Result<Result<ChangeResult, Refusal>, Problem> {
    let change = Change::Restore { backup: target.backup.clone(), step };
    target.commit(Command::Stream(change.into())).await?.body.into_stream_result()
}

fn exists(target: &Target<'_>, stream: &str) -> Problem {
    Problem::not_applied(
        ErrorCode::Conflict,
        format!("the keyspace {:?} has a stream {stream:?} that is not from this restore", target.keyspace),
        "restore under another name with --as, or replace the stream with --replace",
    )
}
