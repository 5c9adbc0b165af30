//! The requests about shared groups that combine the state of jobs with their records.

mod batches;
mod burial;
mod inspect;
mod lookahead;
mod records;
mod work;

pub use batches::{BatchBudget, JobBatches, read_batches};
pub use burial::bury_dying;
pub use inspect::{JobCursor, JobPage, QueueCounts, job_counts, list_jobs, prepare_cancel};
pub use records::Job;
pub use work::{Work, WorkFailure, WorkResult, work};

use std::ops::Range;

use super::{
    Streams, mismatch,
    poll::{BUSY_WAIT_MS, IDLE_WAIT_MS, wait_for},
};
use crate::{
    Answer, Change, ChangeResult, JobAction, JobAnswer, JobChange, JobQuery, JobReport, JobSource, JobSpan,
    Partition, PartitionJobs, Query, QueueState, Refusal, Stream, UnavailablePartition,
    limits::LEASE_MS_DEFAULT,
};

/// Applies a change of a shared group.
pub async fn change_jobs<S: Streams>(
    streams: &S,
    group: &str,
    change: JobChange,
) -> Result<Result<ChangeResult, Refusal>, S::Error> {
    streams.command(Change::Jobs { group: group.to_owned(), change }.into()).await
}

/// Applies a change without which the leases of a take would end, and use up attempts.
async fn clean_up<S: Streams>(streams: &S, group: &str, change: JobChange) -> Result<(), S::Error> {
    streams.clean_up(Change::Jobs { group: group.to_owned(), change }.into()).await??;
    Ok(())
}

async fn ask<S: Streams>(streams: &S, group: &str, query: JobQuery) -> Result<JobAnswer, S::Error> {
    match streams.query(Query::Jobs { group: group.to_owned(), query }).await? {
        Answer::Jobs(answer) => Ok(answer),
        _ => Err(mismatch()),
    }
}

/// The state of each source's partitions.
pub async fn queues<S: Streams>(
    streams: &S,
    group: &str,
    sources: Vec<JobSource>,
) -> Result<Vec<Vec<QueueState>>, S::Error> {
    match ask(streams, group, JobQuery::Queues { sources }).await? {
        JobAnswer::Queues(queues) => Ok(queues),
        _ => Err(mismatch()),
    }
}

/// Waits for at most `left_ms`, until the queues of these streams may have a ready job.
pub async fn await_jobs<S: Streams>(
    streams: &S,
    names: &[String],
    queues: &[Vec<QueueState>],
    left_ms: u64,
) -> Result<(), S::Error> {
    let is_busy = queues.iter().flatten().any(|queue| queue.is_busy);
    let ends = names.iter().zip(queues).flat_map(|(name, queues)| {
        queues.iter().map(move |queue| (Partition::new(name, queue.partition), queue.bounds.stable))
    });
    let fetch = wait_for(ends, left_ms.min(if is_busy { BUSY_WAIT_MS } else { IDLE_WAIT_MS }));
    // The next query reports any refusal.
    streams.fetch(fetch).await.map(drop)
}

/// Finishes the offsets that the reader of some jobs has found without records.
async fn skip<S: Streams>(
    streams: &S,
    group: &str,
    jobs: &PartitionJobs,
    offsets: Vec<Range<u64>>,
) -> Result<(), S::Error> {
    if !offsets.is_empty() {
        let (at, stream_id, token) =
            (jobs.at.clone(), jobs.stream_id, jobs.spans.first().map(|span| span.token));
        clean_up(streams, group, JobChange::Skip { at, stream_id, offsets, token }).await?;
    }
    Ok(())
}

/// The report that gives back a taken span's jobs from an offset on.
fn undo(at: &Partition, span: &JobSpan, from: u64) -> JobReport {
    let action = JobAction::Undo { due_ms: span.due_ms };
    JobReport { at: at.clone(), offsets: from..span.offsets.end, token: span.token, action }
}

/// Applies reports of [`undo`].
async fn give_back<S: Streams>(streams: &S, group: &str, reports: Vec<JobReport>) -> Result<(), S::Error> {
    if !reports.is_empty() {
        clean_up(streams, group, JobChange::Work { reports, lease_ms: LEASE_MS_DEFAULT, take: None }).await?;
    }
    Ok(())
}

/// A stream, with the bounds of its available partitions. The other partitions join `unavailable`.
async fn source_of<S: Streams>(
    streams: &S,
    name: &str,
    unavailable: &mut Vec<UnavailablePartition>,
) -> Result<(Stream, JobSource), S::Error> {
    let Answer::Stream { stream, partitions } =
        streams.query(Query::Stream { stream: name.to_owned() }).await?
    else {
        return Err(mismatch());
    };
    let lacking = streams.unavailable();
    let is_available = |(number, _): &(u32, _)| lacking.iter().all(|it| it.at.partition != *number);
    let bounds = Some((stream.id, (0..).zip(partitions).filter(is_available).collect()));
    unavailable.extend(lacking);
    Ok((*stream, JobSource { stream: name.to_owned(), bounds }))
}
