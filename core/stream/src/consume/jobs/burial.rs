//! Appends the dead letters of dying jobs.

use super::{
    Job, change_jobs,
    records::{ResponseBudget, SpanReader},
    skip,
};
use crate::{
    Answer, ChangeResult, Cleanup, JobChange, JobToken, PartitionJobs, Query, Refusal,
    consume::{Failure, Streams, mismatch, poll::OFFERS_MS_MAX},
};

/// Buries the jobs that an entry has offered, and reads about `bytes` of each span. The state machine offers the jobs
/// again, so a failure need not cost the worker its own jobs.
pub async fn bury_dying<S: Streams>(streams: &S, group: &str, dying: &[PartitionJobs], bytes: usize) {
    let end_ms = streams.now_ms() + OFFERS_MS_MAX;
    for jobs in dying {
        if bury(streams, group, jobs, bytes, end_ms).await.is_err() {
            break;
        }
    }
}

/// Begins no span after `end_ms`.
async fn bury<S: Streams>(
    streams: &S,
    group: &str,
    dying @ PartitionJobs { at, stream_id, spans }: &PartitionJobs,
    bytes: usize,
    end_ms: u64,
) -> Result<(), S::Error> {
    let Answer::Stream { stream, .. } = streams.query(Query::Stream { stream: at.stream.clone() }).await?
    else {
        return Err(mismatch());
    };
    let is_consumed = stream.contract.cleanup.contains(&Cleanup::Consumed);
    let mut reader = SpanReader::new(at, *stream_id, spans);
    for span in spans.iter().take_while(|_| streams.now_ms() < end_ms) {
        let (mut budget, mut jobs) = (ResponseBudget { records: u64::MAX, bytes }, Vec::new());
        reader.read(streams, span, &mut budget, &mut jobs).await.1??;
        let error = span.error.clone();
        let failure = Failure { at: at.clone(), group: group.to_owned(), attempts: span.attempts, error };
        for Job { record, .. } in jobs {
            let job = JobToken { at: at.clone(), offset: record.offset, token: span.token };
            let change = |is_removed| match failure.letter(record.clone(), is_removed) {
                Some(letter) => JobChange::Bury { job: job.clone(), letter: Box::new(letter) },
                None => JobChange::Reprieve { job: job.clone() },
            };
            let mut result = change_jobs(streams, group, change(is_consumed)).await?;
            if result == Ok(ChangeResult::JobChanged(false)) {
                result = change_jobs(streams, group, change(false)).await?;
            }
            match result {
                Ok(_) | Err(Refusal::Taken) => {}
                Err(refusal) => return Err(refusal.into()),
            }
        }
    }
    skip(streams, group, dying, reader.holes).await
}
