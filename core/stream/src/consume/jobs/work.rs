//! A worker's request: one entry applies its results and takes jobs, and the node then reads their records.

use super::{
    Job, await_jobs, bury_dying, change_jobs, give_back, queues,
    records::{ResponseBudget, SpanReader},
    skip, source_of, undo,
};
use crate::{
    Change, ChangeResult, JobAction, JobChange, JobHolder, JobOutcome, JobReport, JobSource, JobToken,
    PartitionJobs, Refusal, Take, UnavailablePartition, Worked,
    consume::{
        Streams, mismatch,
        poll::{OFFERS_MAX, OFFERS_MS_MAX},
    },
};

/// A worker's results, and its request for further jobs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Work {
    /// The group. The first take declares it, if the streams allow that.
    pub group: String,
    /// The results, each for one job.
    pub results: Vec<(JobToken, JobAction)>,
    /// The streams, by priority.
    pub streams: Vec<String>,
    /// The worker.
    pub holder: JobHolder,
    /// Whether the worker has missed the response to a request with the same `take_id`.
    pub is_repeated: bool,
    /// Most jobs to take.
    pub max: u64,
    /// Size of the decoded records at which the response is full.
    pub bytes: usize,
    /// Longest wait for a job, in milliseconds. A request with results does not wait.
    pub wait_ms: u64,
    /// The lease of the taken and the renewed jobs, in milliseconds.
    pub lease_ms: u64,
    /// Whether the keyspace has several shards.
    pub is_sharded: bool,
}

/// The response to [`Work`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WorkResult {
    /// One for each result.
    pub outcomes: Vec<JobOutcome>,
    /// The taken jobs.
    pub jobs: Vec<Job>,
    /// Number of unfinished offsets that retention or a trim had removed.
    pub removed: u64,
    /// Whether a partition gives no new jobs, because too many are open.
    pub is_limited: bool,
    /// The partitions that gave no jobs because of a stopped shard.
    pub unavailable: Vec<UnavailablePartition>,
}

/// The failure of one step of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WorkFailure<E> {
    /// The step's error.
    pub error: E,
    /// Whether an earlier step has applied the results, or has left jobs running.
    pub is_begun: bool,
}

/// Applies the results, and takes jobs. It may return without jobs before its wait is over.
///
/// Of the idle requests for the same jobs, only that with a `turn` waits for records, so a new job wakes one worker. The
/// future must end with the request's wait.
pub async fn work<S: Streams, F: Future>(
    streams: &S,
    work: &Work,
    turn: impl Fn() -> F,
) -> Result<WorkResult, WorkFailure<S::Error>> {
    let mut request = Request { streams, work, result: WorkResult::default(), is_begun: false };
    match request.run(turn).await {
        Ok(()) => Ok(request.result),
        Err(error) => Err(WorkFailure { error, is_begun: request.is_begun }),
    }
}

/// The reports for some results, and for each of their offsets the number of its result.
fn reports_of(results: &[(JobToken, JobAction)]) -> (Vec<JobReport>, Vec<usize>) {
    let mut order = Vec::from_iter(0..results.len());
    order.sort_by_key(|number| (&results[*number].0.at, results[*number].0.offset));
    let mut reports = Vec::<JobReport>::new();
    for (JobToken { at, offset, token }, action) in order.iter().map(|number| &results[*number]) {
        // No partition reaches the highest offset.
        let offset = (*offset).min(u64::MAX - 1);
        match reports.last_mut() {
            Some(last)
                if (last.offsets.end, last.token, &last.action, &last.at) == (offset, *token, action, at) =>
            {
                last.offsets.end += 1;
            }
            _ => reports.push(JobReport {
                at: at.clone(),
                offsets: offset..offset + 1,
                token: *token,
                action: action.clone(),
            }),
        }
    }
    (reports, order)
}

struct Request<'a, S> {
    streams: &'a S,
    work: &'a Work,
    result: WorkResult,
    is_begun: bool,
}

impl<S: Streams> Request<'_, S> {
    async fn run<F: Future>(&mut self, turn: impl Fn() -> F) -> Result<(), S::Error> {
        let Work { ref group, ref results, max, lease_ms, .. } = *self.work;
        let until_ms = self.streams.now_ms() + if results.is_empty() { self.work.wait_ms } else { 0 };
        let ((mut reports, mut order), mut is_repeated) = (reports_of(results), self.work.is_repeated);
        let (mut own_turn, mut rounds, mut has_declared) = (None, 0, false);
        loop {
            let sources = self.sources().await?;
            // An idle worker causes no entries.
            if reports.is_empty() && !is_repeated {
                let queues = queues(self.streams, group, sources.clone()).await?;
                self.result.is_limited = queues.iter().flatten().any(|queue| queue.is_limited);
                let ready: u64 = queues.iter().flatten().map(|queue| queue.ready).sum();
                if ready > max {
                    own_turn = None;
                } else if ready == 0 {
                    match until_ms.saturating_sub(self.streams.now_ms()) {
                        left_ms if left_ms == 0 || max == 0 => return Ok(()),
                        _ if own_turn.is_none() => own_turn = Some(turn().await),
                        left_ms => await_jobs(self.streams, &self.work.streams, &queues, left_ms).await?,
                    }
                    continue;
                }
            }
            let holder = self.work.holder.clone();
            let take = (!sources.is_empty()).then_some(Take { sources, max, holder, is_repeated });
            let change = JobChange::Work { reports: std::mem::take(&mut reports), lease_ms, take };
            let worked = match change_jobs(self.streams, group, change).await? {
                Ok(ChangeResult::Worked(worked)) => worked,
                Err(Refusal::Undeclared { .. }) if !std::mem::replace(&mut has_declared, true) => {
                    let declare =
                        Change::Declare { group: group.clone(), streams: self.work.streams.clone() };
                    self.streams.command(declare.into()).await??;
                    // The refusal has covered the results too.
                    reports = if order.is_empty() { Vec::new() } else { reports_of(results).0 };
                    continue;
                }
                Err(refusal) => return Err(refusal.into()),
                Ok(_) => return Err(mismatch()),
            };
            is_repeated = false;
            let Worked { outcomes, taken, dying, removed, is_limited } = *worked;
            self.is_begun = !results.is_empty() || !taken.is_empty();
            let mut outcomes = Vec::from_iter(std::mem::take(&mut order).into_iter().zip(outcomes));
            outcomes.sort_unstable_by_key(|(number, _)| *number);
            self.result.outcomes.extend(outcomes.into_iter().map(|(_, outcome)| outcome));
            (self.result.removed, self.result.is_limited) = (self.result.removed + removed, is_limited);
            self.read(&taken).await?;
            bury_dying(self.streams, group, &dying, self.work.bytes).await;
            rounds += 1;
            let is_late = self.streams.now_ms().saturating_sub(until_ms) >= OFFERS_MS_MAX;
            let is_drained = max == 0 || !results.is_empty() && taken.is_empty();
            if !self.result.jobs.is_empty() || is_drained || rounds == OFFERS_MAX || is_late {
                return Ok(());
            }
        }
    }

    async fn sources(&mut self) -> Result<Vec<JobSource>, S::Error> {
        let mut sources = Vec::new();
        self.result.unavailable.clear();
        for name in self.work.streams.iter().filter(|_| self.work.max > 0 || self.work.is_repeated) {
            sources.push(match self.work.is_sharded {
                true => source_of(self.streams, name, &mut self.result.unavailable).await?.1,
                false => JobSource { stream: name.clone(), bounds: None },
            });
        }
        Ok(sources)
    }

    /// Reads the records of taken jobs. Jobs that are unreadable, do not fit or would make the response late are given
    /// back, and lose no attempt.
    async fn read(&mut self, taken: &[PartitionJobs]) -> Result<(), S::Error> {
        let (mut budget, mut reports, mut failure) =
            (ResponseBudget { records: u64::MAX, bytes: self.work.bytes }, Vec::new(), None);
        let (end_ms, mut holes) = (self.streams.now_ms() + OFFERS_MS_MAX, Vec::new());
        for PartitionJobs { at, stream_id, spans } in taken {
            let (mut reader, mut has_failed) = (SpanReader::new(at, *stream_id, spans), false);
            for span in spans {
                reader.is_late = !self.result.jobs.is_empty() && self.streams.now_ms() >= end_ms;
                let (next, read) = match has_failed {
                    false => reader.read(self.streams, span, &mut budget, &mut self.result.jobs).await,
                    true => (span.offsets.start, Ok(Ok(()))),
                };
                match read {
                    // The next take finds the jobs removed.
                    Ok(Ok(()) | Err(Refusal::OutOfRange { .. })) => {}
                    Ok(Err(refusal)) => (has_failed, failure) = (true, Some(refusal.into())),
                    Err(error) => (has_failed, failure) = (true, Some(error)),
                }
                if next < span.offsets.end {
                    reports.push(undo(at, span, next));
                }
            }
            holes.push(reader.holes);
        }
        give_back(self.streams, &self.work.group, reports).await?;
        for (jobs, holes) in taken.iter().zip(holes) {
            skip(self.streams, &self.work.group, jobs, holes).await?;
        }
        if self.result.jobs.is_empty() && self.work.results.is_empty() {
            self.is_begun = false;
            return failure.map_or(Ok(()), Err);
        }
        Ok(())
    }
}
