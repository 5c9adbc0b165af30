//! The requests about shared groups that combine the state of jobs with their records.

mod batches;
mod dead_letters;
mod inspect;
mod keys;
mod lookahead;
mod places;
mod records;
mod round;
mod waiter;
mod work;

pub use batches::{BatchBudget, JobBatches, read_batches};
pub use dead_letters::append_dead_letters;
pub use inspect::{JobCursor, JobPage, QueueCounts, job_counts, list_jobs, prepare_cancel, queue_counts};
pub use keys::{
    CancelCursor, CancelledJobs, ListedKey, OfferedTakes, cancel_key, list_keys, take_with_labels,
};
pub use records::Job;
pub use round::{BACKLOG_MS_MAX, Backlog, ROUND_REQUESTS_MAX, Share, undo_shares, work_together};
pub use waiter::{Waiter, await_jobs};
pub use work::{Work, WorkFailure, WorkResult, work};

use std::ops::Range;

use super::{Streams, mismatch};
use crate::{
    Answer, Change, ChangeResult, FlowState, JobAction, JobAnswer, JobChange, JobQuery, JobReport, JobSource,
    JobSpan, Partition, PartitionJobs, Query, QueueState, Refusal, Stream, UnavailablePartition,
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
    Ok(queues_with_flow(streams, group, sources).await?.0)
}

/// Like [`queues`], with the flow control of each source, or of none if all have the default.
async fn queues_with_flow<S: Streams>(
    streams: &S,
    group: &str,
    sources: Vec<JobSource>,
) -> Result<(Vec<Vec<QueueState>>, Vec<FlowState>), S::Error> {
    match ask(streams, group, JobQuery::Queues { sources }).await? {
        JobAnswer::Queues(queues) => Ok((queues, Vec::new())),
        JobAnswer::QueuesWithFlow(queues, flows) => Ok((queues, flows)),
        _ => Err(mismatch()),
    }
}

/// Finishes the offsets that the reader of some jobs has found without records.
async fn skip<S: Streams>(
    streams: &S,
    group: &str,
    jobs: &PartitionJobs,
    offsets: Vec<Range<u64>>,
) -> Result<(), S::Error> {
    if !offsets.is_empty() {
        let token = jobs.spans.first().map(|span| span.token);
        let change = JobChange::Skip { at: jobs.at.clone(), stream_id: jobs.stream_id, offsets, token };
        clean_up(streams, group, change).await?;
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
