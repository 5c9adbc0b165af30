//! A worker's request: one entry applies its results and takes jobs, and the node then reads their records. If
//! the take depends on keys that the queue lacks, a second entry brings these keys, and takes the jobs.

use super::{
    Job, Waiter, append_dead_letters, await_jobs, change_jobs, give_back,
    keys::{AwaitedLabels, OfferedTakes, begin_labels, take_with_labels},
    queues_with_flow,
    records::{ResponseBudget, SpanReader},
    skip, source_of, undo,
};
use crate::{
    Change, JobAction, JobChange, JobHolder, JobOutcome, JobReport, JobSource, JobSpan, JobToken, KeyWork,
    Partition, PartitionJobs, Refusal, Take, Taker, UnavailablePartition, Worked,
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
    /// Whether transactions that finish jobs run beside the request.
    pub has_transactions: bool,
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
    /// Longest wait for a job, in milliseconds. A request with results or transactions does not wait.
    pub wait_ms: u64,
    /// The lease of the taken and the renewed jobs, in milliseconds.
    pub lease_ms: u64,
    /// Whether the keyspace has several shards.
    pub is_sharded: bool,
}

impl Work {
    /// Whether the worker has just worked on jobs. It then gets its response at once, with or without further jobs.
    pub(super) fn is_busy(&self) -> bool {
        !self.results.is_empty() || self.has_transactions
    }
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
    /// Whether a request without a wait and without results has no job, although the keys of some jobs are still unread.
    /// An empty response would tell its worker that no job is ready.
    pub is_undecided: bool,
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
/// An idle request first waits for its `turn`: see [`Waiter::wait`].
pub async fn work<S: Streams, F: Future>(
    streams: &S,
    work: &Work,
    turn: impl Fn() -> F,
) -> Result<WorkResult, WorkFailure<S::Error>> {
    Request::new(streams, work).run(turn).await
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

/// Gives back jobs that no worker will get, so that they lose no attempt.
pub(super) async fn undo_jobs<S: Streams>(streams: &S, group: &str, jobs: &[&Job]) -> Result<(), S::Error> {
    let mut results = Vec::new();
    for Job { at, record, span, .. } in jobs {
        let job = JobToken { at: at.clone(), offset: record.offset, token: span.token };
        results.push((job, JobAction::Undo { due_ms: span.due_ms }));
    }
    give_back(streams, group, reports_of(&results).0).await
}

/// The state of a request between its entries.
pub(super) struct Request<'a, S> {
    streams: &'a S,
    work: &'a Work,
    pub result: WorkResult,
    /// Whether an entry has applied the results, and has answered a repeated take.
    has_entry: bool,
    /// Whether the last take has given its jobs back because of a first key. These jobs are certainly ready.
    owes_take: bool,
    pub is_begun: bool,
}

impl<'a, S: Streams> Request<'a, S> {
    pub fn new(streams: &'a S, work: &'a Work) -> Request<'a, S> {
        Request {
            streams,
            work,
            result: WorkResult::default(),
            has_entry: false,
            owes_take: false,
            is_begun: false,
        }
    }

    /// A request whose first entry has had this result.
    pub fn after_entry(streams: &'a S, work: &'a Work, result: WorkResult) -> Request<'a, S> {
        Request { streams, work, result, has_entry: true, owes_take: false, is_begun: true }
    }

    pub async fn run<F: Future>(mut self, turn: impl Fn() -> F) -> Result<WorkResult, WorkFailure<S::Error>> {
        match self.repeat_takes(turn).await {
            Ok(()) => Ok(self.result),
            Err(error) => Err(WorkFailure { error, is_begun: self.is_begun }),
        }
    }

    async fn repeat_takes<F: Future>(&mut self, turn: impl Fn() -> F) -> Result<(), S::Error> {
        let work @ &Work { ref group, max, .. } = self.work;
        let until_ms = self.streams.now_ms() + if work.is_busy() { 0 } else { work.wait_ms };
        let taker = [Taker { holder: work.holder.clone(), max }];
        let mut waiter = Waiter::default();
        let mut has_declared = false;
        let mut takes = 0;
        // A worker that ends when it is idle learns that from such a request.
        let must_decide = max > 0 && work.wait_ms == 0 && !work.is_busy();
        let (mut awaited, mut is_over) = (AwaitedLabels::default(), false);
        loop {
            let sources = self.sources().await?;
            // A busy worker causes an entry in any case. So does a repetition, whose jobs are running and not ready.
            if self.has_entry || !(work.is_busy() || work.is_repeated) {
                let (queues, flows) = queues_with_flow(self.streams, group, sources.clone()).await?;
                self.result.is_limited = queues.iter().flatten().any(|queue| queue.is_limited);
                let may_hide_jobs = must_decide && awaited.may_hide_jobs(&queues, &flows);
                if is_over {
                    self.result.is_undecided = may_hide_jobs;
                    return Ok(());
                }
                if !waiter.finds_jobs(&queues, max) {
                    if may_hide_jobs {
                        // Another request is reading the keys.
                        match (until_ms + OFFERS_MS_MAX).saturating_sub(self.streams.now_ms()) {
                            0 => {
                                self.result.is_undecided = true;
                                return Ok(());
                            }
                            left_ms => await_jobs(self.streams, &work.streams, &queues, left_ms).await?,
                        }
                        continue;
                    }
                    let left_ms = until_ms.saturating_sub(self.streams.now_ms());
                    if left_ms == 0 || max == 0 {
                        return Ok(());
                    }
                    waiter.wait(self.streams, &work.streams, &queues, left_ms, &turn).await?;
                    continue;
                }
            }
            let leased = match self.enter(sources, &taker).await? {
                Err(Refusal::Undeclared { .. }) if !std::mem::replace(&mut has_declared, true) => {
                    let declare = Change::Declare { group: group.clone(), streams: work.streams.clone() };
                    self.streams.command(declare.into()).await??;
                    continue;
                }
                leased => leased?,
            };
            takes += 1;
            // A take may yield no job: another worker was faster, or its offsets have no records. The request then tries
            // again, within bounds that keep it from its deadline.
            let owes_take = std::mem::take(&mut self.owes_take);
            let is_late = !owes_take && self.streams.now_ms().saturating_sub(until_ms) >= OFFERS_MS_MAX;
            let is_drained = max == 0 || work.is_busy() && leased == 0;
            is_over = takes == OFFERS_MAX || is_late;
            if !self.result.jobs.is_empty() || is_drained || is_over && !must_decide {
                return Ok(());
            }
        }
    }

    /// Applies the results, takes jobs, and reads them. Returns the number of leased offsets. A refusal covers the results
    /// too.
    pub async fn enter(
        &mut self,
        sources: Vec<JobSource>,
        takers: &[Taker],
    ) -> Result<Result<u64, Refusal>, S::Error> {
        let work @ &Work { ref group, lease_ms, .. } = self.work;
        let (reports, order) = reports_of(if self.has_entry { &[] } else { &work.results });
        let change = match takers {
            _ if sources.is_empty() => JobChange::Work { reports, lease_ms, take: None },
            [Taker { holder, max }] => {
                let is_repeated = work.is_repeated && !self.has_entry;
                let take = Take { sources: sources.clone(), max: *max, holder: holder.clone(), is_repeated };
                JobChange::Work { reports, lease_ms, take: Some(take) }
            }
            _ => {
                let (sources, takers) = (sources.clone(), takers.to_vec());
                JobChange::WorkTogether { reports, lease_ms, sources, takers, labels: Vec::new() }
            }
        };
        let result = match change_jobs(self.streams, group, change).await? {
            Ok(result) => result.worked().filter(|(worked, _)| worked.outcomes.len() == order.len()),
            Err(refusal) => return Ok(Err(refusal)),
        };
        let Some((mut worked, KeyWork { offers, unkeyed })) = result else { return Err(mismatch()) };
        self.has_entry = true;
        self.is_begun = work.is_busy();
        if !offers.is_empty() {
            let takes = OfferedTakes { offers, sources, takers: takers.to_vec(), lease_ms };
            take_with_labels(self.streams, group, takes, &mut worked).await?;
        }
        let Worked { outcomes, taken, dying, removed, is_limited } = worked;
        self.is_begun |= !taken.is_empty();
        // The entry has the results by offset, and the response has them in the order of the request.
        let mut outcomes = Vec::from_iter(order.into_iter().zip(outcomes));
        outcomes.sort_unstable_by_key(|(number, _)| *number);
        self.result.outcomes.extend(outcomes.into_iter().map(|(_, outcome)| outcome));
        self.result.removed += removed;
        self.result.is_limited = is_limited;
        // The worker's own jobs come first, since their leases are running.
        self.read(&taken).await?;
        self.notice_keys(&unkeyed).await?;
        append_dead_letters(self.streams, group, &dying, work.bytes).await;
        Ok(Ok(taken.iter().flat_map(|jobs| &jobs.spans).map(JobSpan::count).sum()))
    }

    /// Tells a stream's queues of their first key. The take has left jobs behind without regard to their keys, so its
    /// jobs go back, and the request takes again. A queue without keys thus never reads a record for them.
    async fn notice_keys(&mut self, unkeyed: &[u64]) -> Result<(), S::Error> {
        let (streams, group) = (self.streams, &self.work.group);
        let first =
            self.result.jobs.iter().find(|job| job.record.key.is_some() && unkeyed.contains(&job.stream_id));
        let Some((at, stream_id)) = first.map(|job| (Partition::new(&job.at.stream, 0), job.stream_id))
        else {
            return Ok(());
        };
        // After a failure, such as on a full disk, the worker keeps its jobs, and a later take tells the queues.
        if begin_labels(streams, group, at, stream_id).await.is_ok() {
            types::mark!("first_key_met");
            self.owes_take = true;
            let jobs = std::mem::take(&mut self.result.jobs);
            undo_jobs(streams, group, &Vec::from_iter(&jobs)).await?;
        }
        Ok(())
    }

    pub async fn sources(&mut self) -> Result<Vec<JobSource>, S::Error> {
        let mut sources = Vec::new();
        self.result.unavailable.clear();
        for name in self.work.streams.iter().filter(|_| self.work.max > 0 || self.work.is_repeated) {
            // Shard 0 has the jobs, but does not know the bounds of the partitions in other shards.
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
        let mut budget = ResponseBudget { records: u64::MAX, bytes: self.work.bytes };
        let end_ms = self.streams.now_ms() + OFFERS_MS_MAX;
        let mut reports = Vec::new();
        let mut holes = Vec::new();
        let mut failure = None;
        for PartitionJobs { at, stream_id, spans } in taken {
            let mut reader = SpanReader::new(at, *stream_id, spans);
            let mut has_failed = false;
            for span in spans {
                // The first job is read however long it takes, or a slow disk would never deliver one.
                reader.is_late = !self.result.jobs.is_empty() && self.streams.now_ms() >= end_ms;
                let (next, read) = match has_failed {
                    false => reader.read(self.streams, span, &mut budget, &mut self.result.jobs).await,
                    true => (span.offsets.start, Ok(Ok(()))),
                };
                let error = match read {
                    // The next take finds the jobs removed.
                    Ok(Ok(()) | Err(Refusal::OutOfRange { .. })) => None,
                    Ok(Err(refusal)) => Some(refusal.into()),
                    Err(error) => Some(error),
                };
                if error.is_some() {
                    has_failed = true;
                    failure = error;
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
        // An error would hide the jobs and the outcomes that the request has.
        if self.result.jobs.is_empty() && !self.work.is_busy() {
            self.is_begun = false;
            return failure.map_or(Ok(()), Err);
        }
        Ok(())
    }
}
