//! The loop of a worker: its requests, their retries, and its stop.
//!
//! At most two requests are in flight. A take carries the results that are ready. While a take waits for jobs, or no
//! take is possible, a report carries only results. A take keeps its ID until its outcome is known, so a lost response
//! costs no job an attempt. A result is sent until it is answered, since its token outlasts the lease. The
//! transactions of `finish` travel like results, but only once.

use std::{
    collections::HashSet,
    future,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use tokio::{
    sync::mpsc,
    time::{Instant, sleep_until},
};

use super::{
    Job, StopRequests, Worker, WorkerError,
    carried::{Carried, Gathering, Transactions},
    handlers::Handlers,
    job::{Stage, WorkerLink},
    order::StreamOrder,
    results::PendingResult,
    take::new_take_id,
};
use crate::{
    Applied, Code, Error,
    api::streams::{JOBS_MAX, JobAction, WorkAnswer, WorkRequest},
    calls::CallFuture,
    policy::Backoff,
    streams::{Group, milliseconds},
};

/// Longest wait of a take. A node that hangs is left 3 s later.
const WAIT: Duration = Duration::from_secs(5);
/// The wait of a worker that stops when it is idle. It bounds the time between the last handler's end and the stop.
const WAIT_UNTIL_IDLE: Duration = Duration::from_millis(250);
/// Shortest time between the starts of two takes that have neither results nor jobs.
const EMPTY_TAKES_APART: Duration = Duration::from_millis(100);
/// Time for which results wait for the next take, while a take that does not wait is in flight.
const BATCHING_MAX: Duration = Duration::from_millis(100);
/// Time for the last results after the grace period. By default, a stop then ends within the 30 s of Kubernetes.
const LAST_RESULTS_MAX: Duration = Duration::from_secs(4);
/// Limits of the pauses after failed calls, each of which has had its own retries.
const PAUSES: Backoff = Backoff { first: Duration::from_millis(100), max: Duration::from_secs(2) };

/// The causes of a stop from outside.
pub(super) struct Stops {
    /// It has a message at the caller's stop, and closes if the caller has dropped the worker.
    pub caller: Option<mpsc::Receiver<()>>,
    pub signals: Option<StopRequests>,
}

impl Stops {
    /// Waits for a request to stop, and returns whether the caller still waits for the worker. It is safe to cancel.
    async fn next(&mut self) -> bool {
        let Stops { caller, signals } = self;
        let of_caller = async {
            let Some(receiver) = caller.as_mut() else { return future::pending().await };
            receiver.recv().await.is_some()
        };
        let of_signals = async {
            let Some(signals) = signals.as_mut() else { return future::pending().await };
            signals.recv().await;
            true
        };
        let is_awaited = tokio::select! {
            is_awaited = of_caller => is_awaited,
            is_awaited = of_signals => is_awaited,
        };
        if !is_awaited {
            self.caller = None;
        }
        is_awaited
    }
}

pub(super) struct WorkLoop {
    worker: Worker,
    /// The worker's group, with the connections of this thread.
    group: Group,
    order: StreamOrder,
    handlers: Handlers,
    link: WorkerLink,
    calls: mpsc::UnboundedReceiver<PendingResult>,
    transactions: Transactions,
    gathering: Option<Gathering>,
    take: Option<Exchange>,
    report: Option<Exchange>,
    /// The take that is in flight, or whose outcome is unknown.
    open_take: Option<OpenTake>,
    take_after: Instant,
    report_after: Instant,
    /// Number of failed calls since the last response.
    failures: u32,
    /// Set from the stop on.
    grace_ends_at: Option<Instant>,
    /// The cause of the stop, if it is an error.
    error: Option<Error>,
}

#[derive(Clone, Copy)]
struct OpenTake {
    id: u64,
    first_sent: Instant,
}

/// A request in flight.
struct Exchange {
    response: CallFuture<WorkAnswer>,
    results: Vec<PendingResult>,
    transactions: Vec<Carried>,
    sent: Instant,
    /// Most jobs that the request takes.
    max: u64,
    is_waiting: bool,
    is_repeated: bool,
    /// Whether the worker stops if the response has no job.
    is_last: bool,
}

/// Waits for the response, and removes the exchange. It is safe to cancel.
async fn response_of(slot: &mut Option<Exchange>) -> (Exchange, Result<WorkAnswer, Error>) {
    let Some(exchange) = slot else { return future::pending().await };
    let response = exchange.response.as_mut().await;
    (slot.take().expect("the exchange was in flight"), response)
}

/// Whether a request may succeed later without a change of the worker.
pub(crate) fn is_outage(code: Code) -> bool {
    code.is_temporary() || matches!(code, Code::NoSpace | Code::QuotaExceeded | Code::Corrupt)
}

impl WorkLoop {
    pub fn new(worker: Worker, handlers: Handlers) -> Result<WorkLoop, Error> {
        let ((results, calls), now) = (mpsc::unbounded_channel(), Instant::now());
        let (transactions, of_handlers) = Transactions::new();
        let mut group = worker.group.clone();
        group.keyspace.client = group.keyspace.client.apart()?;
        Ok(WorkLoop {
            link: WorkerLink {
                results,
                transactions: of_handlers,
                on_error: worker.on_error.clone(),
                is_interrupted: Arc::default(),
            },
            order: StreamOrder::new(&worker.streams),
            worker,
            group,
            handlers,
            calls,
            transactions,
            gathering: None,
            take: None,
            report: None,
            open_take: None,
            take_after: now,
            report_after: now,
            failures: 0,
            grace_ends_at: None,
            error: None,
        })
    }

    /// Returns once the worker has stopped.
    pub async fn run(&mut self, stops: &mut Stops) -> Result<(), Error> {
        loop {
            let now = Instant::now();
            let due_at = self.handlers.poll(now);
            if self.grace_ends_at.is_some_and(|end| end <= now) {
                self.handlers.release_running();
            }
            while let Ok(pending) = self.calls.try_recv() {
                self.handlers.push_result(pending);
            }
            self.transactions.collect();
            self.send(now);
            if self.has_ended(now) {
                return self.end();
            }
            let batched_until = self.take.as_ref().map(|take| take.sent + BATCHING_MAX);
            let ends = [self.grace_ends_at, self.grace_ends_at.map(|end| end + LAST_RESULTS_MAX)];
            let gathered_until = self.gathering.map(|gathering| gathering.until);
            let pauses = [Some(self.take_after), Some(self.report_after), batched_until, gathered_until];
            let later = pauses.into_iter().chain(ends).flatten().filter(|time| *time > now);
            let wake_at = later.chain(due_at).min().unwrap_or(now + WAIT);
            tokio::select! {
                biased;
                is_awaited = stops.next() => self.on_stop_request(is_awaited),
                (take, response) = response_of(&mut self.take) => self.on_take(take, response),
                (report, response) = response_of(&mut self.report) => self.on_report(report, response),
                // Handlers that end at the same time get the chance to share a request.
                () = self.handlers.next_end() => tokio::task::yield_now().await,
                Some(pending) = self.calls.recv() => self.handlers.push_result(pending),
                () = self.transactions.arrival() => {}
                () = sleep_until(wake_at) => {}
            }
        }
    }

    /// A handler that still blocks after a signal keeps its runtime from ending. A further signal ends the process.
    pub async fn outlast_handlers(&mut self, stops: Stops) {
        let Some(mut signals) = stops.signals.filter(|_| self.handlers.is_interrupted) else { return };
        tokio::select! {
            biased;
            () = self.handlers.shut_down() => {}
            () = signals.recv() => std::process::exit(1),
        }
    }

    fn send(&mut self, now: Instant) {
        self.handlers.results.retain(|pending| !pending.is_obsolete());
        self.gathering = self.gathering.filter(|gathering| !gathering.is_over(self.unsent(), now));
        if self.gathering.is_some() || self.would_overtake() {
            return;
        }
        // After an outage, a take must not get a job of this worker whose result is still on its way.
        if self.take.is_none() && (self.failures == 0 || self.report.is_none()) {
            match self.grace_ends_at {
                Some(_) if self.open_take.is_some() => self.send_take(0, now),
                None if self.take_after <= now => match self.handlers.free(self.transactions.count()) {
                    0 => {}
                    free => self.send_take(JOBS_MAX.min(free as u64), now),
                },
                _ => {}
            }
        }
        let is_batching = self.take.as_ref().is_some_and(|it| !it.is_waiting && now < it.sent + BATCHING_MAX);
        if self.report.is_none() && self.report_after <= now && !is_batching {
            let results = self.next_results();
            if !results.is_empty() || self.transactions.count() > 0 {
                self.report = Some(self.exchange(WorkRequest::default(), results, now));
            }
        }
    }

    /// The number of results and transactions that wait for a request.
    fn unsent(&self) -> usize {
        self.handlers.results.len() + self.transactions.count()
    }

    /// Whether a queued result could arrive before an earlier result of its job, such as a renewal.
    fn would_overtake(&self) -> bool {
        let queued = &self.handlers.results;
        if queued.is_empty() {
            return false;
        }
        let in_flight = self.take.iter().chain(&self.report).flat_map(|exchange| &exchange.results);
        let jobs: HashSet<usize> = in_flight.map(|pending| pending.job.identity()).collect();
        queued.iter().any(|pending| jobs.contains(&pending.job.identity()))
    }

    fn send_take(&mut self, max: u64, now: Instant) {
        let (results, mut request) = (self.next_results(), WorkRequest::default());
        let is_bare = results.is_empty() && self.transactions.count() == 0;
        let is_alone = is_bare && self.report.is_none() && self.handlers.is_idle();
        let is_last = self.worker.stops_when_idle && is_alone;
        if max > 0 && is_bare && !is_last {
            request.wait_ms = milliseconds(if self.worker.stops_when_idle { WAIT_UNTIL_IDLE } else { WAIT });
        }
        request.repeated = self.open_take.is_some();
        let take = self.open_take.get_or_insert_with(|| OpenTake { id: new_take_id(), first_sent: now });
        (request.take_id, request.max) = (Some(take.id), max);
        (request.streams, request.member) = (self.order.for_take(), self.worker.member.clone());
        self.take = Some(Exchange { is_last, ..self.exchange(request, results, now) });
    }

    fn next_results(&mut self) -> Vec<PendingResult> {
        let count = self.handlers.results.len().min(JOBS_MAX as usize);
        self.handlers
            .results
            .drain(..count)
            .inspect(|pending| self.order.on_result(&pending.result))
            .collect()
    }

    fn exchange(&mut self, mut request: WorkRequest, results: Vec<PendingResult>, sent: Instant) -> Exchange {
        let transactions = self.transactions.drain();
        request.transactions = transactions.iter().map(|carried| carried.transaction.clone()).collect();
        request.results = results.iter().map(|pending| pending.result.clone()).collect();
        let (max, is_waiting, is_repeated) = (request.max, request.wait_ms > 0, request.repeated);
        self.group.keyspace.client.follow(&self.worker.group.keyspace.client);
        let response = self.group.work(request, self.worker.lease, None);
        Exchange { response, results, transactions, sent, max, is_waiting, is_repeated, is_last: false }
    }

    fn on_take(&mut self, take: Exchange, response: Result<WorkAnswer, Error>) {
        let mut response = match response {
            Ok(response) => response,
            Err(error) => return self.on_failed_take(take, error),
        };
        let (now, open) = (Instant::now(), self.open_take.take().expect("a take in flight is open"));
        let is_empty = response.jobs.is_empty() && take.results.is_empty() && take.transactions.is_empty();
        if !take.transactions.is_empty() && response.jobs.len() as u64 >= take.max {
            self.gathering = Some(Gathering::new(self.unsent() + response.jobs.len(), take.sent, now));
        }
        self.on_results(take.results, take.transactions, &mut response, take.sent);
        for taken in response.jobs {
            let link = Some(self.link.clone());
            let job = Job::new(&self.worker.group, taken, self.worker.lease, open.first_sent, link);
            self.handlers.add(job, now);
        }
        if self.grace_ends_at.is_some() {
            self.handlers.release_queued();
        } else if is_empty && take.is_last {
            self.error = response.unavailable.first().map(|it| {
                let detail =
                    format!("partition {} of {} is unavailable, and may have jobs", it.partition, it.stream);
                Error::new(Code::NoQuorum, Applied::NotApplied, detail, "see its shard with `quorate status`")
            });
            self.stop();
        } else if is_empty {
            self.take_after = take.sent + EMPTY_TAKES_APART;
        }
    }

    fn on_failed_take(&mut self, take: Exchange, error: Error) {
        let is_unapplied = !take.is_repeated && error.applied() == Applied::NotApplied;
        // A stop does not wait for the end of an outage only because a take may have got jobs.
        if is_unapplied || self.grace_ends_at.is_some() && take.is_repeated {
            self.open_take = None;
        }
        // The results may succeed without the take, even after a permanent error.
        self.repeat(take.results);
        if self.transactions.on_failure(take.transactions, &error) {
            return;
        }
        if is_outage(error.code()) {
            self.take_after = self.pause();
            self.report_after = self.take_after;
            self.worker.report(Some(WorkerError::Request(error)));
        } else {
            self.error.get_or_insert(error);
            self.stop();
        }
    }

    fn on_report(&mut self, report: Exchange, response: Result<WorkAnswer, Error>) {
        match response {
            Ok(mut response) => {
                self.on_results(report.results, report.transactions, &mut response, report.sent)
            }
            Err(error) => {
                if self.transactions.on_failure(report.transactions, &error) {
                    return self.repeat(report.results);
                }
                if is_outage(error.code()) {
                    self.repeat(report.results);
                } else {
                    report.results.into_iter().for_each(|pending| self.give_up(pending, &error));
                }
                self.report_after = self.pause();
                self.worker.report(Some(WorkerError::Request(error)));
            }
        }
    }

    fn on_results(
        &mut self,
        results: Vec<PendingResult>,
        transactions: Vec<Carried>,
        response: &mut WorkAnswer,
        sent: Instant,
    ) {
        self.failures = 0;
        for (carried, outcome) in transactions.into_iter().zip(response.transactions.drain(..)) {
            self.transactions.on_outcome(carried, outcome);
        }
        for (place, pending) in results.into_iter().enumerate() {
            self.worker.report(pending.on_response(response.results.get(place), sent));
        }
        self.worker.report((response.removed > 0).then_some(WorkerError::Removed(response.removed)));
    }

    /// Queues the results of a failed request again.
    fn repeat(&mut self, results: Vec<PendingResult>) {
        for pending in results.into_iter().rev() {
            self.handlers.results.push_front(pending);
        }
    }

    fn give_up(&self, pending: PendingResult, error: &Error) {
        if pending.result.action != JobAction::Renew {
            pending.job.set_stage(Stage::Settled);
        } else if pending.caller.is_none() {
            // The end of the lease is reported instead.
            return;
        }
        self.worker.report(pending.end(Err(error.clone().maybe_applied())));
    }

    /// Counts a failure, and returns the end of its pause.
    fn pause(&mut self) -> Instant {
        self.failures = self.failures.saturating_add(1);
        Instant::now() + PAUSES.pause(self.failures, 0.5 + fastrand::f64() / 2.0)
    }

    /// A second request ends the grace period, and a worker that nobody awaits has none.
    fn on_stop_request(&mut self, is_awaited: bool) {
        self.link.is_interrupted.store(true, Ordering::Relaxed);
        if std::mem::replace(&mut self.handlers.is_interrupted, true) || !is_awaited {
            let now = Instant::now();
            self.grace_ends_at = Some(self.grace_ends_at.map_or(now, |end| end.min(now)));
        }
        self.stop();
    }

    /// Interrupts a waiting take, which has no results. It stays open, so that a repetition recovers its jobs.
    fn stop(&mut self) {
        self.grace_ends_at.get_or_insert(Instant::now() + self.worker.grace);
        self.take.take_if(|take| take.is_waiting);
        self.handlers.release_queued();
    }

    fn has_ended(&self, now: Instant) -> bool {
        let is_sending = self.take.is_some() || self.report.is_some() || !self.handlers.results.is_empty();
        let is_done = !is_sending && self.handlers.is_idle();
        self.grace_ends_at.is_some_and(|end| is_done || end + LAST_RESULTS_MAX <= now)
    }

    fn end(&mut self) -> Result<(), Error> {
        // The jobs now send their own requests.
        self.calls.close();
        self.transactions.close();
        while self.calls.try_recv().is_ok() {}
        let detail = "the worker has stopped before the job's result had a response";
        let error = Error::new(Code::Unavailable, Applied::Unknown, detail, "expect the job to run again");
        let in_flight =
            [self.take.take(), self.report.take()].into_iter().flatten().flat_map(|it| it.results);
        for pending in in_flight.chain(std::mem::take(&mut self.handlers.results)) {
            self.give_up(pending, &error);
        }
        self.error.take().map_or(Ok(()), Err)
    }
}
