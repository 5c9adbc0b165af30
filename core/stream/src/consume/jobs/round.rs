//! A round: one entry and one read of records for the requests of several workers.
//!
//! Each request gets what it could have got alone, had all results arrived first, and then the takes in their order. Its
//! jobs have its own holder, so it can repeat its take alone.
//!
//! With several shards, a take first reads the bounds of its partitions. A round that leaves a [`Backlog`] saves the next
//! rounds that query.

use std::future::ready;

use super::{
    Job,
    work::{Request, Work, WorkFailure, WorkResult, undo_jobs},
};
use crate::{JobSource, Taker, consume::Streams, limits::JOBS_MAX};

/// Most requests of a round.
pub const ROUND_REQUESTS_MAX: usize = 50;
/// Most results, and most jobs to take, of a request in a round. A larger request gains little from it.
const ROUND_SHARE_JOBS_MAX: u64 = 20;
const _: () = assert!(ROUND_REQUESTS_MAX as u64 * ROUND_SHARE_JOBS_MAX <= JOBS_MAX);

/// Longest use of a [`Backlog`] after the beginning of the round that has read its bounds, in milliseconds. For so long, a
/// take may prefer retries and other partitions to newer jobs.
pub const BACKLOG_MS_MAX: u64 = 100;

/// The bounds of a request's first stream, while they have more jobs than a round has taken. An old end only hides newer
/// jobs, and the later streams are not asked, so they keep their lower priority.
#[derive(Clone, Debug)]
pub struct Backlog(JobSource);

impl Backlog {
    /// The backlog after a round that has wanted this many jobs, and has got these.
    fn after(mut source: JobSource, wanted: u64, jobs: &[Job]) -> Option<Backlog> {
        let (_, partitions) = source.bounds.as_mut()?;
        let has_successors = |job: &Job| {
            let place = partitions.binary_search_by_key(&job.at.partition, |(number, _)| *number);
            job.at.stream == source.stream
                && place.is_ok_and(|at| job.record.offset + wanted < partitions[at].1.stable)
        };
        if jobs.len() as u64 != wanted || !jobs.iter().any(has_successors) {
            return None;
        }
        // A take finishes the jobs below a partition's start, so only a fresh query may state it.
        partitions.iter_mut().for_each(|(_, bounds)| bounds.start = 0);
        Some(Backlog(source))
    }
}

impl Work {
    /// Whether the request may join a round. An idle worker must cause no entry, and a repeated take looks for its own
    /// jobs.
    pub fn may_share(&self) -> bool {
        self.is_busy() && !self.is_repeated && self.max.max(self.results.len() as u64) <= ROUND_SHARE_JOBS_MAX
    }
}

/// One request's part of a round.
#[derive(Debug)]
pub struct Share {
    result: WorkResult,
    /// Whether the request has no job, although jobs may be ready.
    is_passed_over: bool,
}

impl Share {
    /// The response to the request. If the round has given back its jobs, has found no records for them, or has used
    /// up a backlog, the request takes again, since a response without jobs tells a worker that it is idle.
    pub async fn complete<S: Streams>(
        self,
        streams: &S,
        work: &Work,
    ) -> Result<WorkResult, WorkFailure<S::Error>> {
        if !self.is_passed_over {
            return Ok(self.result);
        }
        types::mark!("round_passed_over");
        Request::after_entry(streams, work, self.result).run(|| ready(())).await
    }
}

/// Gives back the jobs of shares that no worker will get, so that they lose no attempt. Jobs that a repeated take has
/// found meanwhile stay with their worker.
pub async fn undo_shares<S: Streams>(streams: &S, group: &str, shares: &[Share]) -> Result<(), S::Error> {
    let jobs = Vec::from_iter(shares.iter().flat_map(|share| &share.result.jobs));
    undo_jobs(streams, group, &jobs).await
}

/// Runs requests that [may share](Work::may_share) a round, and returns the share of each. All their records together
/// fill at most one response. A round declares no group, and leaves that to the requests after its refusal.
///
/// The round uses the `backlog` of an earlier round for the same streams, and replaces it.
///
/// # Panics
/// Unless there are 1 to [`ROUND_REQUESTS_MAX`] requests with the same group, streams and lease.
pub async fn work_together<S: Streams>(
    streams: &S,
    works: &[Work],
    backlog: &mut Option<Backlog>,
) -> Result<Vec<Share>, WorkFailure<S::Error>> {
    assert!((1..=ROUND_REQUESTS_MAX).contains(&works.len()));
    let mut whole = works[0].clone();
    for work in &works[1..] {
        assert!(work.may_share());
        assert_eq!(
            (&work.group, &work.streams, work.lease_ms),
            (&whole.group, &whole.streams, whole.lease_ms)
        );
        whole.results.extend_from_slice(&work.results);
        whole.max += work.max;
    }
    let taking = works.iter().filter(|work| work.max > 0);
    let takers = Vec::from_iter(taking.map(|work| Taker { holder: work.holder.clone(), max: work.max }));
    let mut request = Request::new(streams, &whole);
    let known = backlog.take_if(|_| whole.max > 0);
    let is_known = known.is_some();
    let entered = async {
        let sources = match known {
            Some(Backlog(source)) => {
                types::mark!("backlog_used");
                vec![source]
            }
            None => request.sources().await?,
        };
        let first = sources.first().filter(|source| source.bounds.is_some()).cloned();
        Ok::<_, S::Error>((first, request.enter(sources, &takers).await??))
    };
    let (first, leased) = entered.await.map_err(|error| WorkFailure { error, is_begun: request.is_begun })?;
    let result = request.result;
    // A response must name the partitions of stopped shards, so each round then asks.
    if let Some(source) = first.filter(|_| result.unavailable.is_empty()) {
        *backlog = Backlog::after(source, whole.max, &result.jobs);
    }
    let may_have_more = is_known || (result.jobs.len() as u64) < leased;
    Ok(divide(result, may_have_more, works))
}

/// Divides the result of a round, which may have left jobs that it could not deliver or did not know.
fn divide(whole: WorkResult, may_have_more: bool, works: &[Work]) -> Vec<Share> {
    let WorkResult { outcomes, mut jobs, mut removed, is_limited, unavailable, is_undecided: _ } = whole;
    let mut outcomes = outcomes.into_iter();
    let share = |work: &Work| {
        let mut result = WorkResult::default();
        result.outcomes.extend(outcomes.by_ref().take(work.results.len()));
        if work.max > 0 {
            // Requests without a `take_id` can have the same holder.
            let own = jobs.extract_if(.., |job| job.span.holder.as_ref() == Some(&work.holder));
            result.jobs.extend(own.take(work.max as usize));
            types::planted!(if has_bug!(RoundDeliversTwice) {
                result.jobs.extend(jobs.first().cloned());
            });
            // The entry has counted these jobs once, so one worker reports them.
            result.removed = std::mem::take(&mut removed);
            result.is_limited = is_limited;
            result.unavailable.clone_from(&unavailable);
        }
        Share { is_passed_over: may_have_more && work.max > 0 && result.jobs.is_empty(), result }
    };
    works.iter().map(share).collect()
}
