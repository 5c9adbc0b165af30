//! The options of a worker, and the errors that it reports while it continues.

use std::{fmt, sync::Arc, time::Duration};

use super::{
    Job,
    handlers::{Handler, boxed},
    take::{LEASE_DEFAULT, names},
    thread::{self, Stop},
};
use crate::{Error, policy::call::TIME_MAX, runs::Function, streams::Group};

type BackoffFunction = Arc<dyn Fn(u32) -> Duration + Send + Sync>;
pub(crate) type ErrorCallback = Arc<dyn Fn(&WorkerError) + Send + Sync>;

/// A worker of a shared group, which [runs](Worker::run) a handler for each job.
#[must_use = "nothing is sent before it runs"]
#[derive(Clone)]
pub struct Worker {
    pub(crate) group: Group,
    pub(crate) streams: Vec<String>,
    pub(super) member: String,
    pub(super) concurrency: usize,
    pub(super) lease: Duration,
    pub(super) time_limit: Duration,
    pub(super) grace: Duration,
    pub(super) stops_when_idle: bool,
    pub(super) backoff: Option<BackoffFunction>,
    pub(crate) on_error: ErrorCallback,
    /// The durable function whose queue the worker creates before its first take.
    pub(crate) function: Option<Function>,
}

/// A failure after which a worker continues.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum WorkerError {
    /// A handler has returned an error, panicked, or reached the time limit.
    #[error("job {job} failed in attempt {}: {error}", .job.attempt())]
    Handler {
        /// The job.
        job: Job,
        /// The cause.
        error: String,
    },
    /// A handler has not finished its job, but the cause is an outage, a lack of space or a stop. The job runs again.
    #[error("job {job} runs again, and has lost no attempt: {error}")]
    Postponed {
        /// The job.
        job: Job,
        /// The handler's error.
        error: String,
    },
    /// A job's lease is lost, or its result did not reach the cluster. The job may run again.
    #[error("job {job}: {error}")]
    Lease {
        /// The job.
        job: Job,
        /// The cause.
        error: Error,
    },
    /// A request has failed.
    #[error("a request of the worker failed: {0}")]
    Request(Error),
    /// Retention has removed this number of unfinished jobs.
    #[error("a trim or the stream's cleanup has removed unfinished jobs ({0}); append them again")]
    Removed(u64),
}

impl Group {
    /// A worker for the jobs of up to 16 streams. A later stream gives jobs only if the earlier streams have too few.
    /// After a snooze or a release, the job's stream comes last in one take. The first request makes a new group shared.
    pub fn worker<S: AsRef<str>>(&self, streams: impl IntoIterator<Item = S>) -> Worker {
        Worker {
            group: self.clone(),
            streams: names(streams),
            member: crate::process_name(),
            concurrency: 1,
            lease: LEASE_DEFAULT,
            time_limit: Duration::from_secs(30 * 60),
            grace: Duration::from_secs(25),
            stops_when_idle: false,
            backoff: None,
            on_error: Arc::new(|error| tracing::warn!(target: "quorate", %error, "a worker continues")),
            function: None,
        }
    }
}

impl Worker {
    /// Sets the number of handlers that run at once. The default is 1.
    pub fn concurrency(self, concurrency: usize) -> Worker {
        Worker { concurrency, ..self }
    }

    /// Sets the time after which the jobs of a dead worker fail: 30 s by default, 30 minutes at most. The worker
    /// renews each lease after a third of this time.
    pub fn lease(self, lease: Duration) -> Worker {
        Worker { lease: lease.min(TIME_MAX), ..self }
    }

    /// Sets the time after which a handler's future is dropped, and its job fails. The default is 30 minutes. A
    /// handler that blocks its thread keeps its place until it yields.
    pub fn time_limit(self, time_limit: Duration) -> Worker {
        Worker { time_limit: time_limit.min(TIME_MAX), ..self }
    }

    /// Sets the time for which handlers may continue after a stop. The default is 25 s.
    pub fn grace(self, grace: Duration) -> Worker {
        Worker { grace: grace.min(TIME_MAX), ..self }
    }

    /// Sets the name that lists of jobs show. The default has the host and the process.
    pub fn member(self, member: &str) -> Worker {
        Worker { member: member.to_owned(), ..self }
    }

    /// Replaces the contract's backoff with a function of the failed attempt's number, from 1. A job waits for 30
    /// days at most.
    pub fn backoff(self, backoff: impl Fn(u32) -> Duration + Send + Sync + 'static) -> Worker {
        Worker { backoff: Some(Arc::new(backoff)), ..self }
    }

    /// Sets the function that receives failed handlers and requests. By default, they are `tracing` events.
    pub fn on_error(self, on_error: impl Fn(&WorkerError) + Send + Sync + 'static) -> Worker {
        Worker { on_error: Arc::new(on_error), ..self }
    }

    /// Also stops once no handler runs and no job is ready. Jobs that wait for a retry are not ready.
    pub fn until_idle(self) -> Worker {
        Worker { stops_when_idle: true, ..self }
    }

    /// Runs `handler` in a task of this runtime for each job, until `stop` completes. `Ok` finishes the job, and an
    /// error or a panic fails its attempt, unless the handler has given the job a result. An error costs no attempt if
    /// it contains this client's error for an outage, a quota or a full disk, or if it follows the stop or a lost lease.
    /// The worker's own thread renews the leases, even while handlers block the runtime.
    ///
    /// After the stop, the worker takes no more jobs, and waits for its handlers for the [grace](Worker::grace)
    /// period. It then drops them, releases their jobs without counting the attempt, and returns within 4 s. If this
    /// future is dropped instead, the worker stops in the background, without a grace period.
    ///
    /// # Errors
    /// If no retry helps: a stream does not exist, a permission is missing, or the group is not shared. The worker
    /// stops first. An outage is no such error.
    pub async fn run<E: fmt::Display, F: Future<Output = Result<(), E>> + Send + 'static>(
        self,
        handler: impl Fn(Job) -> F + Send + Sync + 'static,
        stop: impl Future + Send,
    ) -> Result<(), Error> {
        self.run_boxed(boxed(handler), stop).await
    }

    /// Like [`Worker::run`], until the process gets a [request to stop](super::StopRequests). A second request ends the
    /// grace period. A handler's error waits for half a second, since the same stop may have ended its child process
    /// first. As with any listener of Tokio, the signals no longer end the process, also after the return. If a
    /// handler still blocks its thread after the stop, a further signal ends the process with code 1.
    ///
    /// # Errors
    /// As for [`Worker::run`].
    pub async fn run_until_signal<E: fmt::Display, F: Future<Output = Result<(), E>> + Send + 'static>(
        self,
        handler: impl Fn(Job) -> F + Send + Sync + 'static,
    ) -> Result<(), Error> {
        thread::run(self, boxed(handler), None).await
    }

    pub(crate) async fn run_boxed(self, handler: Handler, stop: impl Future + Send) -> Result<(), Error> {
        let stop: Stop<'_> = Some(Box::pin(async move { drop(stop.await) }));
        thread::run(self, handler, stop).await
    }

    pub(super) fn report(&self, error: Option<WorkerError>) {
        if let Some(error) = error {
            (self.on_error)(&error);
        }
    }
}

impl fmt::Debug for Worker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut fields = f.debug_struct("Worker");
        fields.field("group", &self.group).field("streams", &self.streams).finish_non_exhaustive()
    }
}
