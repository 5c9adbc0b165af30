//! A job's result on its way to the cluster, and the meaning of its response.

use std::time::Duration;

use tokio::{sync::oneshot, time::Instant};

use super::{
    Job, WorkerError,
    job::{LeaseTimes, Stage},
};
use crate::{
    Applied, Error,
    api::streams::{JOB_DELAY_MS_MAX, JobAction, JobResult},
    streams::milliseconds,
};

/// Longest snooze or backoff.
pub(super) const DELAY_MAX: Duration = Duration::from_millis(JOB_DELAY_MS_MAX);
/// The cluster keeps no more of an error, and longer errors could make a batch of results too large.
const ERROR_BYTES_MAX: usize = 512;

/// A result without a response.
pub(super) struct PendingResult {
    pub job: Job,
    pub result: JobResult,
    /// The call of the job that waits for the outcome; `None` for a result of the worker itself.
    pub caller: Option<oneshot::Sender<Result<(), Error>>>,
    /// Whether this `fail` is expected to find the job finished by a transaction.
    pub is_check: bool,
}

impl PendingResult {
    pub fn new(job: &Job, action: JobAction) -> PendingResult {
        let result = JobResult::new(&job.stream, job.partition, job.offset, job.token(), action);
        PendingResult { job: job.clone(), result, caller: None, is_check: false }
    }

    pub fn with_error(mut self, error: &str) -> PendingResult {
        self.result.error = Some(error[..error.floor_char_boundary(ERROR_BYTES_MAX)].to_owned());
        self
    }

    pub fn with_delay(mut self, delay: Option<Duration>) -> PendingResult {
        self.result.delay_ms = delay.map(|delay| milliseconds(delay.min(DELAY_MAX)));
        self
    }

    /// Whether this is the worker's renewal of a lease that is no longer needed.
    pub fn is_obsolete(&self) -> bool {
        self.result.action == JobAction::Renew && self.caller.is_none() && !self.job.needs_lease()
    }

    /// Applies the response of a request that was sent at `sent`. Returns an error that no caller has received.
    pub fn on_response(self, effect: Option<&String>, sent: Instant) -> Option<WorkerError> {
        if self.is_obsolete() {
            return None;
        }
        let (job, is_renewal) = (&self.job, self.result.action == JobAction::Renew);
        let outcome = match effect.map(String::as_str) {
            Some("applied") if is_renewal => {
                *job.times() = LeaseTimes::since(sent, job.lease());
                Ok(())
            }
            Some("finished") if is_renewal && job.stage() != Stage::InTransaction => {
                job.set_stage(Stage::Settled);
                Err(job.lose("the job is finished or cancelled"))
            }
            Some("applied") if self.is_check => {
                let error = self.result.error.unwrap_or_default();
                return Some(WorkerError::Handler { job: self.job, error });
            }
            Some("applied" | "finished") => {
                job.set_stage(Stage::Settled);
                Ok(())
            }
            Some("fenced") => {
                job.set_stage(Stage::Settled);
                Err(job.lose("its token is no longer the newest"))
            }
            Some("no_dead_letter") => {
                job.set_stage(Stage::Refused);
                let detail = format!("stream {} has no dead_letter for a rejected job", job.stream);
                Err(Error::invalid(
                    detail,
                    "set --dead-letter and --attempts-max with `quorate stream alter`",
                ))
            }
            other => {
                Err(Error::misread(Applied::Unknown, format!("a job's result has the effect {other:?}")))
            }
        };
        self.end(outcome)
    }

    /// Passes the outcome to the caller. Returns an error that no caller has received.
    pub fn end(self, outcome: Result<(), Error>) -> Option<WorkerError> {
        let unreceived = match self.caller {
            Some(caller) => caller.send(outcome).err()?,
            None => outcome,
        };
        unreceived.err().map(|error| WorkerError::Lease { job: self.job, error })
    }
}
