//! Helpers for the tests of jobs and durable functions, which need no sleeps.

use std::{
    any::Any,
    fmt,
    panic::{AssertUnwindSafe, resume_unwind},
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use futures_util::FutureExt;

use super::Server;
use crate::{
    Applied, Client, Code, Error, Keyspace,
    api::runs::QUEUE_PREFIX,
    client::lock,
    jobs::{Handler, Job, JobName, JobState, Worker, WorkerError, boxed},
    streams::{DueTime, Group, Stream},
};

/// Interval at which [`Server::skip_waits`] checks that a record was appended, and a test's workers a rate.
const LOOK_EVERY: Duration = Duration::from_millis(20);
/// Longest wait for the jobs that a rate holds back.
const RATE_WAIT_MAX: Duration = Duration::from_secs(30);
/// The reasons for a key's wait that [`Server::skip_waits`] ends.
const KEY_WAITS: [&str; 2] = ["snooze", "breaker"];
/// Longest wait of a run.
const CENTURY: Duration = Duration::from_secs(100 * 366 * 86_400);

/// The workers of a program, with their handlers.
///
/// ```no_run
/// use quorate::{jobs::Job, testing};
///
/// # async fn send(job: Job) -> Result<(), quorate::Error> { Ok(()) }
/// # async fn test(server: testing::Server, shop: quorate::Keyspace) -> Result<(), quorate::Error> {
/// let workers = server.workers().with(shop.group("senders").worker(["emails"]), send);
/// assert_eq!(workers.run_until_idle().await?.len(), 1, "the first attempt fails");
/// server.skip_waits(&shop).await?;
/// assert!(workers.run_until_idle().await?.is_empty());
/// # Ok(()) }
/// ```
#[derive(Clone)]
#[must_use]
pub struct Workers {
    /// The endpoint of the test's node.
    endpoint: String,
    all: Vec<(Worker, Handler)>,
}

impl Workers {
    /// Adds a worker, with the handler for its [`run`](Worker::run).
    pub fn with<E: fmt::Display, F: Future<Output = Result<(), E>> + Send + 'static>(
        mut self,
        worker: Worker,
        handler: impl Fn(Job) -> F + Send + Sync + 'static,
    ) -> Workers {
        self.all.push((worker, boxed(handler)));
        self
    }

    /// Runs each worker until none has a ready job, also if handlers append jobs for each other. Returns the errors of
    /// the jobs. A failed job waits for [`Server::skip_waits`], whatever its backoff. The call waits for the jobs that a
    /// rate holds back.
    ///
    /// # Errors
    /// As for [`Worker::run`], and if a worker's client has another endpoint than the test's node.
    /// [`Code::DeadlineExceeded`] if a rate still holds back jobs after 30 s.
    ///
    /// # Panics
    /// If a handler has panicked, so that its assertions fail the test.
    pub async fn run_until_idle(&self) -> Result<Vec<WorkerError>, Error> {
        if let Some(other) = self.other_endpoint() {
            let detail =
                format!("a worker of the test would take the jobs of {other}, which is not the test's node");
            return Err(Error::invalid(detail, "give the program a keyspace from `server.keyspace()`"));
        }
        let (errors, has_worked) = (Arc::new(Mutex::new(Vec::new())), Arc::new(AtomicBool::new(false)));
        let first_panic = Arc::new(Mutex::new(None::<Box<dyn Any + Send>>));
        // A rate may free a job just after a round, so the last round follows the check of the rates.
        let (mut is_last, mut held_since) = (false, None::<Instant>);
        loop {
            for (worker, handler) in &self.all {
                let (errors, on_error) = (Arc::clone(&errors), Arc::clone(&worker.on_error));
                let worker = worker.clone().until_idle().backoff(|_| Duration::MAX).on_error(move |error| {
                    on_error(error);
                    if !matches!(error, WorkerError::Request(_) | WorkerError::Removed(_)) {
                        lock(&errors).push(error.clone());
                    }
                });
                let (has_worked, handler) = (Arc::clone(&has_worked), Arc::clone(handler));
                let kept = Arc::clone(&first_panic);
                let noting: Handler = Arc::new(move |job| {
                    has_worked.store(true, Ordering::Relaxed);
                    let (handler, kept) = (Arc::clone(&handler), Arc::clone(&kept));
                    Box::pin(async move {
                        let caught = AssertUnwindSafe(async move { handler(job).await }).catch_unwind().await;
                        caught.unwrap_or_else(|panic| {
                            lock(&kept).get_or_insert(panic);
                            resume_unwind(Box::new("see the failure of the test"))
                        })
                    })
                });
                worker.run_boxed(noting, std::future::pending::<()>()).await?;
                let panic = lock(&first_panic).take();
                if let Some(panic) = panic {
                    resume_unwind(panic);
                }
            }
            if has_worked.swap(false, Ordering::Relaxed) {
                is_last = false;
            } else if is_last {
                break;
            } else if let Some(stream) = self.held_by_rate().await? {
                if held_since.get_or_insert_with(Instant::now).elapsed() >= RATE_WAIT_MAX {
                    let detail = format!("a rate still holds back jobs of {stream} after {RATE_WAIT_MAX:?}");
                    let next_step = "raise or unset rate and key_rate in the test";
                    return Err(Error::new(Code::DeadlineExceeded, Applied::NotApplied, detail, next_step));
                }
                tokio::time::sleep(LOOK_EVERY).await;
            } else {
                is_last = true;
            }
        }
        let errors = lock(&errors).clone();
        Ok(errors)
    }

    /// A stream of the workers in which jobs wait for a rate.
    async fn held_by_rate(&self) -> Result<Option<String>, Error> {
        for (worker, _) in &self.all {
            for queue in worker.group.queues().await?.queues {
                let Some(flow) = &queue.flow else { continue };
                // An empty bucket blocks the queue even if no job is ready. A due retry shows only in its key.
                let is_ready = flow.keys.contains_key("worker")
                    || (queue.waiting > 0 && (flow.unlabelled > 0 || !flow.settings.fair));
                let is_held = match flow.blocked.as_deref() {
                    None => flow.keys.contains_key("rate"),
                    Some("rate") => is_ready || flow.keys.contains_key("rate"),
                    Some(_) => false,
                };
                if is_held && worker.streams.contains(&queue.stream) {
                    return Ok(Some(queue.stream));
                }
            }
        }
        Ok(None)
    }

    /// It could be that of a production cluster.
    fn other_endpoint(&self) -> Option<String> {
        let endpoints = self.all.iter().flat_map(|(worker, _)| worker.group.keyspace.client.endpoints());
        endpoints.map(ToString::to_string).find(|endpoint| *endpoint != self.endpoint)
    }
}

impl fmt::Debug for Workers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.all.iter().map(|(worker, _)| worker)).finish()
    }
}

impl Server {
    /// An empty list of workers for this node.
    pub fn workers(&self) -> Workers {
        Workers { endpoint: self.endpoint().to_owned(), all: Vec::new() }
    }

    /// Makes all delayed records jobs, and ends each backoff, snooze, and sleep or timeout of a run. Returns the number
    /// of these jobs, which are then ready. Schedules keep their times: [`Stream::run_schedule`] appends their records.
    /// The call also closes the keys' breakers, but their pauses and limits stay.
    ///
    /// # Errors
    /// If the node does not respond.
    pub async fn skip_waits(&self, keyspace: &Keyspace) -> Result<usize, Error> {
        // The given client could be that of a production cluster.
        let keyspace = Client::new([self.endpoint()])?.keyspace(keyspace.name());
        let mut count = 0;
        for stream in
            all(|after| keyspace.streams(after).into_future(), |page| (page.items, page.next)).await?
        {
            count += match stream.name.strip_prefix(QUEUE_PREFIX) {
                Some(function) => keyspace.function(function).advance_time(CENTURY).await?.moved as usize,
                None => skip_delays(&keyspace.stream(&stream.name)).await?,
            };
        }
        for group in all(|after| keyspace.groups(after).into_future(), |page| (page.items, page.next)).await?
        {
            if group.shared {
                count += skip_backoffs(&keyspace.group(&group.name)).await?;
            }
        }
        Ok(count)
    }

    /// Brings each sleep, timeout and backoff of the keyspace's runs nearer by this time. The runs whose time has come
    /// are then ready for [`Workers::run_until_idle`].
    ///
    /// # Errors
    /// If the node does not respond.
    pub async fn advance_time(&self, keyspace: &Keyspace, by: Duration) -> Result<(), Error> {
        let keyspace = Client::new([self.endpoint()])?.keyspace(keyspace.name());
        for function in keyspace.functions().await?.functions {
            keyspace.function(&function.name).advance_time(by).await?;
        }
        Ok(())
    }
}

async fn skip_delays(stream: &Stream) -> Result<usize, Error> {
    let records =
        all(|after| stream.delayed_records(after).into_future(), |page| (page.records, page.next)).await?;
    for record in &records {
        stream.move_delayed(record.id.as_str(), DueTime::at_ms(0)).await?;
        // The leader appends a named record in a step of its own.
        while stream.delayed_record(record.id.as_str()).await?.record.is_some() {
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }
    Ok(records.len())
}

async fn skip_backoffs(group: &Group) -> Result<usize, Error> {
    let mut count = 0;
    for queue in group.queues().await?.queues {
        let stream = queue.stream.as_str();
        if queue
            .flow
            .as_ref()
            .is_some_and(|flow| KEY_WAITS.iter().any(|reason| flow.keys.contains_key(*reason)))
        {
            wake_keys(group, stream).await?;
        }
        let jobs = all(
            |after| group.jobs(stream, JobState::Retrying, after).into_future(),
            |page| (page.jobs, page.next),
        );
        for job in jobs.await? {
            group.run_job(&JobName::new(stream, job.record.partition, job.record.offset)).await?;
            count += 1;
        }
    }
    Ok(count)
}

async fn wake_keys(group: &Group, stream: &str) -> Result<(), Error> {
    let keys = all(|after| group.keys(stream, after).into_future(), |page| (page.keys, page.next)).await?;
    for state in keys.iter().filter(|state| KEY_WAITS.contains(&state.reason.as_str())) {
        if let Some(key) = state.key.bytes.as_deref() {
            group.resume(stream, Some(key)).await?;
        }
    }
    Ok(())
}

/// The items of all pages of a list.
async fn all<P, T>(
    read: impl Fn(Option<&str>) -> crate::calls::CallFuture<P>,
    split: fn(P) -> (Vec<T>, Option<String>),
) -> Result<Vec<T>, Error> {
    let (mut items, mut after) = (Vec::new(), None::<String>);
    loop {
        let (page, next) = split(read(after.as_deref()).await?);
        items.extend(page);
        if next.is_none() {
            return Ok(items);
        }
        after = next;
    }
}
