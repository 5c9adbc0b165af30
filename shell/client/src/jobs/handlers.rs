//! The handlers of a worker: their tasks, time limits and leases, and the results that follow from them.
//!
//! Guarantee: at most `concurrency` handlers run at once, and a handler's end gives its job at most one result.
//! Only a fault of the job uses up an attempt.

use std::{
    any::Any,
    collections::{HashMap, VecDeque},
    fmt,
    panic::{AssertUnwindSafe, catch_unwind},
    pin::Pin,
    sync::Arc,
    time::Duration,
};

use futures_util::FutureExt;
use tokio::{
    runtime::Handle,
    task::{AbortHandle, Id, JoinError, JoinSet},
    time::Instant,
};

use super::{
    Job, StopRequests, Worker, WorkerError, job::Stage, results::PendingResult, work_loop::is_outage,
};
use crate::{
    Code,
    api::{runs::QUEUE_PREFIX, streams::JobAction},
    error::describe,
};

/// The wait of a job that has met an outage or a lack of space.
const SNOOZE: Duration = Duration::from_secs(5);

type Outcome = Result<(), HandlerError>;
type HandlerFuture = Pin<Box<dyn Future<Output = Outcome> + Send>>;
pub(crate) type Handler = Arc<dyn Fn(Job) -> HandlerFuture + Send + Sync>;
type TaskEnd = Result<(Id, Outcome), JoinError>;

pub(crate) struct HandlerError {
    pub text: String,
    /// The code of the client's error that it contains.
    code: Option<Code>,
}

impl HandlerError {
    fn new(text: String) -> HandlerError {
        HandlerError { text, code: None }
    }

    /// Whether the cause is a passing state of the cluster. A conflict or a timeout counts only once a transaction has
    /// the job's `ack`, since a handler may cause either by itself.
    fn is_obstacle(&self, stage: Stage) -> bool {
        match self.code {
            Some(Code::Conflict | Code::DeadlineExceeded) => stage == Stage::InTransaction,
            code => code.is_some_and(is_outage),
        }
    }
}

pub(crate) fn boxed<E: fmt::Display, F: Future<Output = Result<(), E>> + Send + 'static>(
    handler: impl Fn(Job) -> F + Send + Sync + 'static,
) -> Handler {
    Arc::new(move |job| {
        let handled = handler(job);
        Box::pin(async move {
            handled.await.map_err(|error| {
                let (text, code) = describe(error);
                HandlerError { text, code }
            })
        })
    })
}

pub(crate) fn panic_text(panic: &(dyn Any + Send)) -> &str {
    let text = panic.downcast_ref::<String>().map(String::as_str).or(panic.downcast_ref::<&str>().copied());
    text.unwrap_or("no message")
}

/// The task of one job.
async fn attempt(handler: Handler, job: Job) -> Outcome {
    job.begin();
    let argument = job.clone();
    let handling = AssertUnwindSafe(async move { handler(argument).await }).catch_unwind().map(|caught| {
        caught.unwrap_or_else(|panic| {
            Err(HandlerError::new(format!("the handler panicked: {}", panic_text(&*panic))))
        })
    });
    #[cfg(feature = "opentelemetry")]
    let handling = super::span::within(&job, handling);
    handling.await
}

pub(super) struct Handlers {
    worker: Worker,
    handler: Handler,
    /// The runtime of the tasks.
    runtime: Handle,
    tasks: JoinSet<Outcome>,
    running: HashMap<Id, RunningJob>,
    /// Jobs that wait for a handler which has given its result, but has not returned yet. Each has the time at which
    /// it is released for other workers.
    queued: VecDeque<(Job, Instant)>,
    /// The errors of handlers that a signal may yet explain, with the times at which they count.
    failing: VecDeque<(Job, HandlerError, Instant)>,
    follows_signals: bool,
    /// Whether the worker was asked to stop. The same stop may have ended whatever a handler waits for.
    pub is_interrupted: bool,
    /// The results that the next requests send.
    pub results: VecDeque<PendingResult>,
}

struct RunningJob {
    job: Job,
    task: AbortHandle,
    /// The end of the time limit; `None` once the task is aborted.
    cancel_at: Option<Instant>,
}

impl Handlers {
    pub fn new(worker: Worker, handler: Handler, runtime: Handle, follows_signals: bool) -> Handlers {
        Handlers {
            worker,
            handler,
            runtime,
            tasks: JoinSet::new(),
            running: HashMap::new(),
            queued: VecDeque::new(),
            failing: VecDeque::new(),
            follows_signals,
            is_interrupted: false,
            results: VecDeque::new(),
        }
    }

    /// Number of jobs to take. A handler whose result waits for its response counts as free, so that one request has
    /// both the result and the take. So does the handler of each transaction that the take carries.
    pub fn free(&self, transactions: usize) -> usize {
        let busy = self.running.values().filter(|running| running.job.stage() != Stage::Reporting).count();
        self.worker.concurrency.saturating_sub(busy.saturating_sub(transactions) + self.queued.len())
    }

    /// Whether no handler runs, except for those that were cancelled.
    pub fn is_idle(&self) -> bool {
        self.queued.is_empty()
            && self.failing.is_empty()
            && self.running.values().all(|running| running.cancel_at.is_none())
    }

    pub fn add(&mut self, job: Job, now: Instant) {
        self.queued.push_back((job, now + self.worker.lease / 3));
    }

    /// Queues a result, with the worker's backoff if it is a failure without a delay.
    pub fn push_result(&mut self, pending: PendingResult) {
        let needs_delay = pending.result.action == JobAction::Fail && pending.result.delay_ms.is_none();
        self.results.push_back(match self.worker.backoff.as_ref().filter(|_| needs_delay) {
            Some(backoff) => {
                // A panic leaves the contract's backoff in place.
                let delay = catch_unwind(AssertUnwindSafe(|| backoff(pending.job.attempt())));
                pending.with_delay(delay.ok())
            }
            None => pending,
        });
    }

    /// Releases the jobs whose handlers have not begun.
    pub fn release_queued(&mut self) {
        for (job, _) in std::mem::take(&mut self.queued) {
            self.release(&job);
        }
    }

    /// Cancels all handlers, and releases their jobs.
    pub fn release_running(&mut self) {
        for running in std::mem::take(&mut self.running).into_values() {
            running.task.abort();
            self.release(&running.job);
        }
    }

    /// Waits for the end of a handler. It is safe to cancel.
    pub async fn next_end(&mut self) {
        match self.tasks.join_next_with_id().await {
            Some(end) => self.on_end(end),
            None => std::future::pending().await,
        }
    }

    /// Drops all handlers, and waits for those that block their threads.
    pub async fn shut_down(&mut self) {
        self.tasks.shutdown().await;
    }

    /// Does everything that is due, and returns the next time at which something is due.
    pub fn poll(&mut self, now: Instant) -> Option<Instant> {
        while let Some(end) = self.tasks.try_join_next_with_id() {
            self.on_end(end);
        }
        self.settle_failing(now);
        self.start_queued(now);
        self.cancel_overdue(now);
        self.keep_leases(now);
        let renewals = self.leased().map(|job| job.times().renew_at);
        let lapses = self.leased().map(Job::lapses_at);
        let limits = self.running.values().map(|running| running.cancel_at);
        let waits = [self.queued.front().map(|(_, at)| *at), self.failing.front().map(|(.., at)| *at)];
        renewals.chain(lapses).chain(limits).chain(waits).flatten().min()
    }

    fn settle_failing(&mut self, now: Instant) {
        let is_interrupted = self.is_interrupted;
        while let Some((job, error, _)) = self.failing.pop_front_if(|(.., at)| is_interrupted || *at <= now) {
            self.after_error(job, error);
        }
    }

    fn start_queued(&mut self, now: Instant) {
        while let Some((job, release_at)) = self.queued.pop_front() {
            if self.running.len() < self.worker.concurrency {
                let task =
                    self.tasks.spawn_on(attempt(Arc::clone(&self.handler), job.clone()), &self.runtime);
                let cancel_at = Some(now + self.worker.time_limit);
                self.running.insert(task.id(), RunningJob { job, task, cancel_at });
            } else if release_at <= now {
                self.release(&job);
            } else {
                self.queued.push_front((job, release_at));
                break;
            }
        }
    }

    /// An aborted task keeps its place until it ends, since a handler that blocks its thread cannot be dropped.
    fn cancel_overdue(&mut self, now: Instant) {
        let mut overdue = Vec::new();
        for running in self.running.values_mut() {
            if let (Some(cancel_at), Some(restart)) = (running.cancel_at, running.job.restarted_at()) {
                running.cancel_at = Some(cancel_at.max(restart + self.worker.time_limit));
            }
            if running.cancel_at.take_if(|cancel_at| *cancel_at <= now).is_some() {
                // The abort ends the finishing.
                overdue.push((running.job.clone(), running.job.is_finishing()));
                running.task.abort();
            }
        }
        for (job, is_finishing) in overdue {
            let limit = self.worker.time_limit;
            if !job.has_begun() {
                self.postpone(job, None, format!("the runtime has not begun the handler within {limit:?}"));
            } else if is_finishing {
                self.postpone(
                    job,
                    Some(SNOOZE),
                    format!("the cluster has not accepted `finish` within {limit:?}"),
                );
            } else {
                self.fail(job, format!("the handler has exceeded its time limit of {limit:?}"));
            }
        }
    }

    fn leased(&self) -> impl Iterator<Item = &Job> {
        let running = self.running.values().map(|running| &running.job);
        running.chain(self.failing.iter().map(|(job, ..)| job)).filter(|job| job.needs_lease())
    }

    fn keep_leases(&mut self, now: Instant) {
        for job in self.leased().filter(|job| job.lapses_at().is_some_and(|at| at <= now)) {
            let error = job.lose("no renewal has succeeded in time");
            self.worker.report(Some(WorkerError::Lease { job: job.clone(), error }));
        }
        if self.leased().any(|job| job.times().renew_at.is_some_and(|renew_at| renew_at <= now)) {
            // Renewals that are due soon join the request, so that many jobs need few requests.
            let soon = now + self.worker.lease / 6;
            let due = self.leased().filter(|job| job.times().renew_at.take_if(|at| *at <= soon).is_some());
            let renewals: Vec<_> = due.map(|job| PendingResult::new(job, JobAction::Renew)).collect();
            self.results.extend(renewals);
        }
    }

    fn on_end(&mut self, end: TaskEnd) {
        let id = end.as_ref().map_or_else(JoinError::id, |(id, _)| *id);
        let Some(RunningJob { job, cancel_at: Some(_), .. }) = self.running.remove(&id) else { return };
        match end {
            Ok((_, Ok(()))) => self.after_return(job),
            Ok((_, Err(error))) if self.follows_signals && job.needs_lease() => {
                self.failing.push_back((job, error, Instant::now() + StopRequests::LAG_MAX));
            }
            Ok((_, Err(error))) => self.after_error(job, error),
            // The runtime has shut down.
            Err(error) if error.is_cancelled() => self.release(&job),
            Err(error) => self.fail(job, error.to_string()),
        }
    }

    fn after_return(&mut self, job: Job) {
        match job.advance(Stage::Reporting) {
            Stage::Reporting | Stage::Settled => {}
            Stage::Open => self.push_result(PendingResult::new(&job, JobAction::Ack)),
            // Only the cluster knows whether the transaction has succeeded. A finished job ignores the failure.
            Stage::InTransaction => {
                let error = "the handler has returned, but its transaction has not finished the job";
                let check = PendingResult::new(&job, JobAction::Fail).with_error(error);
                self.push_result(PendingResult { is_check: true, ..check });
            }
            Stage::Refused => {
                let error = "the handler's result was refused, or was never awaited".to_owned();
                self.push_result(PendingResult::new(&job, JobAction::Fail).with_error(&error));
                self.worker.report(Some(WorkerError::Handler { job, error }));
            }
        }
    }

    fn after_error(&mut self, job: Job, error: HandlerError) {
        if self.is_interrupted || job.is_lost() {
            self.postpone(job, None, error.text);
        } else if error.is_obstacle(job.stage()) {
            self.postpone(job, Some(SNOOZE), error.text);
        } else if error.code == Some(Code::PermissionDenied) && !job.stream.starts_with(QUEUE_PREFIX) {
            // Further attempts would only repeat the job's outside effects. A replay repeats no recorded step.
            self.end_with_error(job, JobAction::Reject, error.text);
        } else {
            self.fail(job, error.text);
        }
    }

    fn fail(&mut self, job: Job, error: String) {
        self.end_with_error(job, JobAction::Fail, error);
    }

    /// Ends the attempt with this action, unless the job has a result.
    fn end_with_error(&mut self, job: Job, action: JobAction, error: String) {
        if job.advance(Stage::Reporting).lacks_result() {
            self.push_result(PendingResult::new(&job, action).with_error(&error));
        }
        self.worker.report(Some(WorkerError::Handler { job, error }));
    }

    /// Takes the attempt back, unless the job has a result.
    fn postpone(&mut self, job: Job, delay: Option<Duration>, error: String) {
        if !job.advance(Stage::Reporting).lacks_result() {
            return self.fail(job, error);
        }
        let action = if delay.is_some() { JobAction::Snooze } else { JobAction::Release };
        self.results.push_back(PendingResult::new(&job, action).with_delay(delay));
        self.worker.report(Some(WorkerError::Postponed { job, error }));
    }

    fn release(&mut self, job: &Job) {
        if job.advance(Stage::Reporting).lacks_result() {
            self.results.push_back(PendingResult::new(job, JobAction::Release));
        }
    }
}
