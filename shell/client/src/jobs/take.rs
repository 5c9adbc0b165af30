//! The request that applies results and takes jobs. Its retries recover the jobs of a lost response.

use std::{future::IntoFuture, time::Duration};

use http::Method;
use tokio::{runtime::Handle, time::Instant};

use super::Job;
use crate::{
    Applied, Error, Receipt,
    api::streams::{JobAction, JobResult, LEASE_MS_DEFAULT, TakenJob, WorkAnswer, WorkRequest},
    calls::CallFuture,
    outgoing::{Class, Outgoing},
    policy::{Attempt, call::TIME_MAX},
    process_name,
    streams::{Group, UnavailablePartition, milliseconds},
};

pub(super) const LEASE_DEFAULT: Duration = Duration::from_millis(LEASE_MS_DEFAULT);

/// A take of jobs, which is sent when it is awaited. A cancelled take releases its jobs in the background.
#[must_use = "nothing is sent before it is awaited"]
#[derive(Clone, Debug)]
pub struct TakeRequest {
    group: Group,
    document: WorkRequest,
    lease: Duration,
    deadline: Option<Duration>,
}

/// Result of a take.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Taken {
    /// The jobs. The client does not renew their leases.
    pub jobs: Vec<Job>,
    /// Number of jobs that the take found removed by retention.
    pub removed: u64,
    /// Whether a partition has reached the limit of its running and retrying jobs, and gives only retries.
    pub limited: bool,
    /// The partitions of stopped shards, whose jobs wait.
    pub unavailable: Vec<UnavailablePartition>,
    /// Guarantees of the response.
    pub receipt: Receipt,
}

impl Group {
    /// Takes jobs without a [worker](Group::worker). A later stream gives jobs only if the earlier streams have too
    /// few. The first take makes a new group shared.
    pub fn take<S: AsRef<str>>(&self, streams: impl IntoIterator<Item = S>) -> TakeRequest {
        let mut document = WorkRequest::default();
        (document.streams, document.member, document.max) = (names(streams), process_name(), 1);
        TakeRequest { group: self.clone(), document, lease: LEASE_DEFAULT, deadline: None }
    }

    /// Sends a worker's request. Tokens and `take_id` make it repeatable without an idempotency key.
    pub(super) fn work(
        &self,
        mut document: WorkRequest,
        lease: Duration,
        deadline: Option<Duration>,
    ) -> CallFuture<WorkAnswer> {
        let client = self.keyspace.client.clone();
        let class = if document.take_id.is_some() { Class::Consume } else { Class::Keep };
        let path = format!("{}/{}", self.keyspace.path(), self.path("/work"));
        let mut bare = Outgoing::new(self.keyspace.name(), class, Method::POST, path);
        (bare.repeatable, bare.deadline, document.lease_ms) = (true, deadline, Some(milliseconds(lease)));
        bare.allow_wait(Duration::from_millis(document.wait_ms), client.settings().deadline);
        Box::pin(async move {
            let (client, bare, document) = (&client, &bare, &document);
            let send = |attempt: Attempt, headers| async move {
                let mut document = document.clone();
                document.repeated |= attempt.number > 1 && document.take_id.is_some();
                let outgoing = bare.clone().json(&document);
                client.exchange(&outgoing, attempt, headers).await
            };
            let reply = client.drive(bare, send).await?;
            serde_json::from_slice(&reply.body).map_err(|error| Error::misread(Applied::Unknown, error))
        })
    }
}

impl TakeRequest {
    /// Sets the maximum number of jobs, up to 1,000. The default is 1.
    pub fn max(mut self, jobs: u32) -> TakeRequest {
        self.document.max = jobs.into();
        self
    }

    /// Waits for a job for up to this time, 60 s at most. The default deadline grows by the same time.
    pub fn wait(mut self, wait: Duration) -> TakeRequest {
        self.document.wait_ms = milliseconds(wait);
        self
    }

    /// Sets the time after which an attempt without a result fails: 30 s by default, 30 minutes at most.
    pub fn lease(self, lease: Duration) -> TakeRequest {
        TakeRequest { lease: lease.min(TIME_MAX), ..self }
    }

    /// Sets the name that lists of jobs show. The default has the host and the process.
    pub fn member(mut self, member: &str) -> TakeRequest {
        member.clone_into(&mut self.document.member);
        self
    }

    /// Sets the time limit of the call with its wait and all its attempts.
    pub fn deadline(self, deadline: Duration) -> TakeRequest {
        TakeRequest { deadline: Some(deadline), ..self }
    }
}

impl IntoFuture for TakeRequest {
    type Output = Result<Taken, Error>;
    type IntoFuture = CallFuture<Taken>;

    fn into_future(self) -> CallFuture<Taken> {
        let TakeRequest { group, mut document, lease, deadline } = self;
        document.take_id = Some(new_take_id());
        Box::pin(async move {
            let sent = Instant::now();
            let call = group.work(document.clone(), lease, deadline);
            let mut pending =
                PendingTake { document: Some(document), group: &group, lease, runtime: Handle::current() };
            let response = call.await;
            pending.finish();
            let WorkAnswer { jobs, removed, limited, unavailable, receipt, .. } = response?;
            let jobs = jobs.into_iter().map(|taken| Job::new(&group, taken, lease, sent, None)).collect();
            Ok(Taken { jobs, removed, limited, unavailable, receipt })
        })
    }
}

/// A take in flight. If it is dropped, a repetition that takes no further jobs finds its jobs, and they are released.
struct PendingTake<'a> {
    /// `None` once the caller has the response.
    document: Option<WorkRequest>,
    group: &'a Group,
    lease: Duration,
    runtime: Handle,
}

impl PendingTake<'_> {
    fn finish(&mut self) {
        self.document = None;
    }
}

impl Drop for PendingTake<'_> {
    fn drop(&mut self) {
        let Some(mut again) = self.document.take() else { return };
        (again.max, again.wait_ms, again.repeated) = (0, 0, true);
        let (group, lease) = (self.group.clone(), self.lease);
        let release = |TakenJob { record, token, .. }| {
            JobResult::new(&record.stream, record.partition, record.offset, token, JobAction::Release)
        };
        // If either request fails, the jobs' leases expire.
        self.runtime.spawn(async move {
            let mut report = WorkRequest::default();
            report.results.extend(group.work(again, lease, None).await?.jobs.into_iter().map(release));
            if report.results.is_empty() { Ok(()) } else { group.work(report, lease, None).await.map(drop) }
        });
    }
}

pub(super) fn names<S: AsRef<str>>(streams: impl IntoIterator<Item = S>) -> Vec<String> {
    streams.into_iter().map(|name| name.as_ref().to_owned()).collect()
}

/// 53 random bits. They come from the operating system, since programs may give `fastrand` equal seeds.
pub(super) fn new_take_id() -> u64 {
    getrandom::u64().unwrap_or_else(|_| fastrand::u64(..)) >> 11
}
