//! One attempt at a job: its record, its lease, and the calls that give it a result.

use std::{
    fmt,
    ops::Deref,
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use tokio::{
    sync::{mpsc, oneshot, watch},
    time::Instant,
};

use super::{
    JobRecord, WorkerError,
    carried::Carried,
    results::{DELAY_MAX, PendingResult},
    worker::ErrorCallback,
};
use crate::{
    Applied, Code, Error,
    api::{
        streams::{JobAction, SnoozeScope, TakenJob, WorkRequest},
        txn::TxnAck,
    },
    client::lock,
    streams::Group,
};

/// A job that is leased to this process. It dereferences to its record, and is cheap to clone.
///
/// Each call fails with [`Code::Fenced`] if another worker has taken the job since.
#[derive(Clone)]
pub struct Job(Arc<SharedJob>);

struct SharedJob {
    group: Group,
    taken: TakenJob,
    lease: Duration,
    worker: Option<WorkerLink>,
    stage: Mutex<Stage>,
    times: Mutex<LeaseTimes>,
    is_lost: watch::Sender<bool>,
    /// Whether the handler has begun. Another handler may block the runtime before.
    has_begun: AtomicBool,
    /// Whether the handler waits in `finish`, so that its work is done.
    is_finishing: AtomicBool,
    /// The time from which the handler's time limit counts, unless that is the handler's start.
    restarted_at: Mutex<Option<Instant>>,
}

/// The worker that holds a job.
#[derive(Clone)]
pub(super) struct WorkerLink {
    /// The results of the jobs' own methods. Each waits for its outcome, which bounds the channel.
    pub results: mpsc::UnboundedSender<PendingResult>,
    pub transactions: mpsc::Sender<Carried>,
    pub on_error: ErrorCallback,
    /// Whether the worker was asked to stop.
    pub is_interrupted: Arc<AtomicBool>,
}

/// Marks a job as finishing until it is dropped.
pub(super) struct Finishing<'a>(&'a AtomicBool);

impl Drop for Finishing<'_> {
    fn drop(&mut self) {
        self.0.store(false, Ordering::Relaxed);
    }
}

/// The progress of a job towards its result, as this process knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    Open,
    /// A transaction has the job's `ack`, and may have finished the job.
    InTransaction,
    /// A result was refused, or is not awaited yet, so the job has none.
    Refused,
    /// A result waits for its response.
    Reporting,
    /// The job needs no further result.
    Settled,
}

impl Stage {
    pub fn lacks_result(self) -> bool {
        !matches!(self, Stage::Reporting | Stage::Settled)
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct LeaseTimes {
    /// `None` while a renewal waits for its response.
    pub renew_at: Option<Instant>,
    pub expires_at: Instant,
}

impl LeaseTimes {
    pub fn since(began: Instant, lease: Duration) -> LeaseTimes {
        LeaseTimes { renew_at: Some(began + lease / 3), expires_at: began + lease }
    }
}

impl Job {
    /// A job whose take was first sent at `sent`, and has its response now. The lease began between these times.
    pub(super) fn new(
        group: &Group,
        taken: TakenJob,
        lease: Duration,
        sent: Instant,
        worker: Option<WorkerLink>,
    ) -> Job {
        let times = LeaseTimes { expires_at: Instant::now() + lease, ..LeaseTimes::since(sent, lease) };
        Job(Arc::new(SharedJob {
            group: group.clone(),
            taken,
            lease,
            worker,
            stage: Mutex::new(Stage::Open),
            times: Mutex::new(times),
            is_lost: watch::Sender::new(false),
            has_begun: AtomicBool::new(false),
            is_finishing: AtomicBool::new(false),
            restarted_at: Mutex::new(None),
        }))
    }

    /// The value, if it exists and is valid UTF-8.
    pub fn text(&self) -> Option<&str> {
        std::str::from_utf8(self.value.as_ref()?).ok()
    }

    /// The value of the last header with this name.
    pub fn header(&self, name: &str) -> Option<&[u8]> {
        self.headers.iter().rfind(|header| header.name == name)?.value.as_deref()
    }

    /// Number of this attempt, from 1.
    pub fn attempt(&self) -> u32 {
        self.0.taken.attempt
    }

    /// The fencing token of this attempt.
    pub fn token(&self) -> u64 {
        self.0.taken.token
    }

    /// Whether the lease is lost: the job was cancelled, another worker has it, or no renewal has succeeded in time.
    pub fn is_lost(&self) -> bool {
        *self.0.is_lost.borrow()
    }

    /// Waits until the lease [is lost](Job::is_lost). Use it in a `select!` beside the work. Without a worker, only
    /// the job's own calls detect a loss.
    pub async fn lost(&self) {
        // The job has the sender, so the channel stays open.
        drop(self.0.is_lost.subscribe().wait_for(|is_lost| *is_lost).await);
    }

    /// Finishes the job.
    ///
    /// # Errors
    /// If the job is fenced, or the cluster does not respond. A worker repeats the request until it has a response. The
    /// same holds for the other results.
    pub async fn ack(&self) -> Result<(), Error> {
        self.send(PendingResult::new(self, JobAction::Ack)).await
    }

    /// Begins the lease anew. A worker does this for its handlers.
    ///
    /// # Errors
    /// Also [`Code::Fenced`] if the job is finished.
    pub async fn renew(&self) -> Result<(), Error> {
        self.send(PendingResult::new(self, JobAction::Renew)).await
    }

    /// Gives the job back for any worker, and takes the attempt back.
    ///
    /// # Errors
    /// As for [`Job::ack`].
    pub fn release(&self) -> impl Future<Output = Result<(), Error>> {
        self.end(PendingResult::new(self, JobAction::Release), None)
    }

    /// Makes the job wait for up to 30 days, and takes the attempt back.
    ///
    /// # Errors
    /// Also [`Code::InvalidArgument`] if the delay is longer.
    pub fn snooze(&self, delay: Duration) -> impl Future<Output = Result<(), Error>> {
        self.end(PendingResult::new(self, JobAction::Snooze), Some(delay))
    }

    /// Like [`Job::snooze`], and no other job of this job's key starts before the delay has passed. It suits a rate
    /// limit that the key's destination reports.
    ///
    /// # Errors
    /// Also [`Code::UnsupportedVersion`] below cluster version 13.
    pub fn snooze_key(&self, delay: Duration) -> impl Future<Output = Result<(), Error>> {
        let mut pending = PendingResult::new(self, JobAction::Snooze);
        pending.result.scope = Some(SnoozeScope::Key);
        self.end(pending, Some(delay))
    }

    /// Ends the attempt. The job keeps the first 512 bytes of `error`, and waits for `delay` or else for its backoff.
    ///
    /// # Errors
    /// As for [`Job::snooze`].
    pub fn fail(&self, error: &str, delay: Option<Duration>) -> impl Future<Output = Result<(), Error>> {
        self.end(PendingResult::new(self, JobAction::Fail).with_error(error), delay)
    }

    /// Makes the job dead, whatever attempts it has left.
    ///
    /// # Errors
    /// Also [`Code::InvalidArgument`] below cluster version 13, if the stream has no `dead_letter`. The job then keeps
    /// its lease, and a handler's `Ok` fails the attempt.
    pub fn reject(&self, error: &str) -> impl Future<Output = Result<(), Error>> {
        self.end(PendingResult::new(self, JobAction::Reject).with_error(error), None)
    }

    /// The arguments of the operation `ack`. From now on, only a transaction or [`Job::ack`] finishes the job.
    pub(crate) fn ack_in_transaction(&self) -> TxnAck {
        self.advance(Stage::InTransaction);
        TxnAck::new(self.0.group.name(), &self.stream, self.partition, self.offset, self.token())
    }

    pub(crate) fn group(&self) -> &Group {
        &self.0.group
    }

    pub(crate) fn restart_time_limit(&self) {
        *lock(&self.0.restarted_at) = Some(Instant::now());
    }

    pub(super) fn restarted_at(&self) -> Option<Instant> {
        *lock(&self.0.restarted_at)
    }

    /// Whether a lost lease or the worker's stop may have caused the handler's error.
    pub(crate) fn is_interrupted(&self) -> bool {
        self.is_lost()
            || self.0.worker.as_ref().is_some_and(|worker| worker.is_interrupted.load(Ordering::Relaxed))
    }

    /// Passes an error that the handler deals with by itself to the worker's `on_error`.
    pub(crate) fn report(&self, error: String) {
        if let Some(worker) = &self.0.worker {
            (worker.on_error)(&WorkerError::Handler { job: self.clone(), error });
        }
    }

    pub(super) fn lease(&self) -> Duration {
        self.0.lease
    }

    pub(super) fn stage(&self) -> Stage {
        *lock(&self.0.stage)
    }

    pub(super) fn set_stage(&self, stage: Stage) {
        *lock(&self.0.stage) = stage;
    }

    /// Moves a job that lacks a result to this stage, and returns its earlier stage.
    pub(super) fn advance(&self, next: Stage) -> Stage {
        let mut stage = lock(&self.0.stage);
        if stage.lacks_result() { std::mem::replace(&mut *stage, next) } else { *stage }
    }

    pub(super) fn times(&self) -> MutexGuard<'_, LeaseTimes> {
        lock(&self.0.times)
    }

    /// The token outlasts the lease, so the renewals continue until a response shows that the job is gone.
    pub(super) fn needs_lease(&self) -> bool {
        self.stage().lacks_result()
    }

    /// The time at which the handler learns that its lease has ended. A handler that is finishing its job continues.
    pub(super) fn lapses_at(&self) -> Option<Instant> {
        (!self.is_lost() && !self.is_finishing()).then(|| self.times().expires_at)
    }

    pub(super) fn is_fenced(&self) -> bool {
        self.is_lost() && self.stage() == Stage::Settled
    }

    /// A number that differs from that of each other attempt in memory.
    pub(super) fn identity(&self) -> usize {
        Arc::as_ptr(&self.0).addr()
    }

    pub(super) fn running_worker(&self) -> Option<&WorkerLink> {
        self.0.worker.as_ref().filter(|worker| !worker.results.is_closed())
    }

    pub(super) fn begin(&self) {
        self.0.has_begun.store(true, Ordering::Relaxed);
    }

    pub(super) fn has_begun(&self) -> bool {
        self.0.has_begun.load(Ordering::Relaxed)
    }

    pub(super) fn begin_finishing(&self) -> Finishing<'_> {
        self.0.is_finishing.store(true, Ordering::Relaxed);
        Finishing(&self.0.is_finishing)
    }

    pub(super) fn is_finishing(&self) -> bool {
        self.0.is_finishing.load(Ordering::Relaxed)
    }

    /// Notifies the handler, and returns the error that describes the loss.
    pub(super) fn lose(&self, cause: &str) -> Error {
        self.0.is_lost.send_replace(true);
        let next_step = "stop working on the job; if this happens often, use a longer lease";
        Error::new(Code::Fenced, Applied::NotApplied, format!("the job's lease is lost: {cause}"), next_step)
    }

    /// A result that leaves the job unfinished. From now on, a handler's `Ok` no longer finishes the job, even if the
    /// result is never awaited.
    fn end(
        &self,
        pending: PendingResult,
        delay: Option<Duration>,
    ) -> impl Future<Output = Result<(), Error>> {
        self.advance(Stage::Refused);
        async move {
            // A delay that the cluster refuses would fail the other results of its request too.
            if let Some(delay) = delay.filter(|delay| *delay > DELAY_MAX) {
                return Err(Error::invalid(
                    format!("a job cannot wait for {delay:?}"),
                    "use a delay of at most 30 days",
                ));
            }
            self.send(pending.with_delay(delay)).await
        }
    }

    /// Sends a result with the worker's next request, or alone if no worker runs.
    async fn send(&self, mut pending: PendingResult) -> Result<(), Error> {
        let (caller, outcome) = oneshot::channel();
        pending.caller = Some(caller);
        if pending.result.action != JobAction::Renew {
            self.advance(Stage::Reporting);
        }
        let unsent = match &self.0.worker {
            Some(worker) => worker.results.send(pending).err().map(|closed| closed.0),
            None => Some(pending),
        };
        if let Some(pending) = unsent {
            let (mut request, sent) = (WorkRequest::default(), Instant::now());
            request.results.push(pending.result.clone());
            let response = self.0.group.work(request, self.0.lease, None).await?;
            // The outcome arrives in the channel.
            drop(pending.on_response(response.results.first(), sent));
        }
        outcome.await.unwrap_or_else(|_| {
            let detail = "the worker has ended before the job's result had a response";
            Err(Error::new(Code::Unavailable, Applied::Unknown, detail, "repeat the call"))
        })
    }
}

impl Deref for Job {
    type Target = JobRecord;

    fn deref(&self) -> &JobRecord {
        &self.0.taken.record
    }
}

/// The job's place, as `STREAM/PARTITION/OFFSET`.
impl fmt::Display for Job {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}/{}", self.stream, self.partition, self.offset)
    }
}

impl fmt::Debug for Job {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Job").field(&self.0.taken).finish()
    }
}
