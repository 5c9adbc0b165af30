//! An operator's calls: counts and lists of a shared group's jobs, and their changes.

use std::{fmt, str::FromStr};

use super::{JobChanged, JobName, JobPage, JobQueues, LettersReturned};
use crate::{Error, ReadCall, WriteCall, answers, api::streams::ReturnRequest, streams::Group};

/// The state of an unfinished job. Its text is its name in lower case.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum JobState {
    /// The job is ready for a worker.
    Waiting,
    /// The job is leased to a worker.
    Running,
    /// The job waits for its backoff or its snooze.
    Retrying,
    /// The job has used its last attempt. The next request of a worker appends its dead letter.
    Dying,
    /// The job was rejected, or has used its last attempt. It stays until it is returned or cancelled.
    Dead,
}

impl fmt::Display for JobState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            JobState::Waiting => "waiting",
            JobState::Running => "running",
            JobState::Retrying => "retrying",
            JobState::Dying => "dying",
            JobState::Dead => "dead",
        })
    }
}

impl FromStr for JobState {
    type Err = Error;

    fn from_str(text: &str) -> Result<JobState, Error> {
        let all = [JobState::Waiting, JobState::Running, JobState::Retrying, JobState::Dying, JobState::Dead];
        all.into_iter().find(|state| state.to_string() == text).ok_or_else(|| {
            let next_step = "use waiting, running, retrying, dying or dead";
            Error::invalid(format!("{text:?} is not a state of jobs"), next_step)
        })
    }
}

impl Group {
    /// Counts the jobs in each stream of a shared group.
    pub fn queues(&self) -> ReadCall<JobQueues> {
        self.keyspace.query(&self.path("/queues"), None)
    }

    /// Reads a page of a stream's jobs in one state. `after` is the previous page's `next`.
    pub fn jobs(&self, stream: &str, state: JobState, after: Option<&str>) -> ReadCall<JobPage> {
        let call: ReadCall<JobPage> = self.keyspace.query(&self.path("/jobs"), after);
        call.parameter("stream", stream).parameter("state", state.to_string())
    }

    /// Ends the wait of a retrying or dying job.
    pub fn run_job(&self, job: &JobName) -> WriteCall<JobChanged> {
        self.keyspace.post(&self.path("/jobs/run"), job, answers::json)
    }

    /// Finishes a job in any state, and fences its worker.
    pub fn cancel_job(&self, job: &JobName) -> WriteCall<JobChanged> {
        self.keyspace.post(&self.path("/jobs/cancel"), job, answers::json)
    }

    /// Lets a dead job run again in this group, with new attempts.
    pub fn return_letter(&self, job: &JobName) -> WriteCall<LettersReturned> {
        self.post_return(&job.stream, Some(job.partition), Some(job.offset))
    }

    /// Returns up to 1,000 of a stream's dead jobs. Repeat the call while the result has `more`.
    pub fn return_letters(&self, stream: &str) -> WriteCall<LettersReturned> {
        self.post_return(stream, None, None)
    }

    fn post_return(
        &self,
        stream: &str,
        partition: Option<u32>,
        offset: Option<u64>,
    ) -> WriteCall<LettersReturned> {
        let mut document = ReturnRequest::default();
        (document.stream, document.partition, document.offset) = (stream.to_owned(), partition, offset);
        self.keyspace.post(&self.path("/jobs/return"), &document, answers::json)
    }
}

impl ReadCall<JobPage> {
    /// Sets the maximum number of jobs in the page, 1 to 100. The default is 20.
    pub fn limit(self, limit: u32) -> ReadCall<JobPage> {
        self.parameter("limit", limit.to_string())
    }
}
