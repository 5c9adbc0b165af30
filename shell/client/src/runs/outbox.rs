//! The requests of a function's worker. All its runs share them, and no operation waits for a timer.

use std::{
    collections::VecDeque,
    sync::{Arc, Mutex},
    time::Duration,
};

use bytes::Bytes;
use http::Method;
use tokio::{
    sync::oneshot,
    time::{Instant, sleep},
};

use super::Function;
use crate::{
    Applied, Code, Error, answers,
    api::runs::{RUNS_MAX, RunOperation, RunOutcome, RunOutcomes},
    client::lock,
    jobs::{Job, is_outage},
    policy::Backoff,
};

/// A second request hides the round trip of the first. Further requests would only be smaller.
const REQUESTS_MAX: usize = 2;
/// Size of a request with several operations. A larger operation goes alone.
const REQUEST_BYTES_MAX: usize = 2 * 1024 * 1024;
/// Limits of the pauses before an operation is repeated.
const PAUSES: Backoff = Backoff { first: Duration::from_millis(50), max: Duration::from_secs(1) };

/// The reason why an operation has no outcome.
pub(super) enum Unanswered {
    /// The operation is wrong, and has had no effect.
    Refused(Error),
    /// The worker cannot continue the run, which is no fault of the run.
    Abandoned(Error),
}

pub(super) struct Outbox {
    pub function: Function,
    /// The origin of the ticks, which all runs share so that they also share a request.
    pub created_at: Instant,
    queue: Mutex<Queue>,
}

#[derive(Default)]
struct Queue {
    parcels: VecDeque<Parcel>,
    requests: usize,
}

struct Parcel {
    /// The operation's JSON text.
    text: Bytes,
    is_alone: bool,
    outcome: oneshot::Sender<Result<RunOutcome, Error>>,
}

impl Outbox {
    pub fn new(function: Function) -> Outbox {
        Outbox { function, created_at: Instant::now(), queue: Mutex::default() }
    }

    /// Repeats an operation until it has an outcome without a problem, no repetition helps, or the job is lost.
    pub async fn send(
        self: &Arc<Self>,
        operation: &RunOperation,
        job: &Job,
    ) -> Result<RunOutcome, Unanswered> {
        let text = Bytes::from(serde_json::to_vec(operation).expect("an operation is plain data"));
        let (mut failures, mut is_alone) = (0_u32, false);
        loop {
            let error = match self.enqueue(text.clone(), is_alone).await {
                Ok(Ok(mut outcome)) => {
                    let Some(problem) = outcome.problem.take() else { return Ok(outcome) };
                    let code = Code::from_name(&problem.code);
                    let error = Error::new(code, problem.applied, problem.detail, problem.next_step);
                    if !is_outage(code) && problem.applied == Applied::NotApplied {
                        return Err(Unanswered::Refused(error));
                    }
                    error
                }
                // The mistake of one run must not fail the other runs of its request.
                Ok(Err(error)) if error.code() == Code::InvalidArgument => {
                    if std::mem::replace(&mut is_alone, true) {
                        return Err(Unanswered::Refused(error));
                    }
                    error
                }
                Ok(Err(error)) if is_outage(error.code()) => error,
                Ok(Err(error)) => return Err(Unanswered::Abandoned(error)),
                Err(_) => {
                    let (detail, next_step) =
                        ("the runtime has shut down", "expect another worker to continue");
                    let error = Error::new(Code::Unavailable, Applied::Unknown, detail, next_step);
                    return Err(Unanswered::Abandoned(error));
                }
            };
            if job.is_lost() {
                return Err(Unanswered::Abandoned(error));
            }
            failures = failures.saturating_add(1);
            sleep(PAUSES.pause(failures, fastrand::f64())).await;
        }
    }

    fn enqueue(
        self: &Arc<Self>,
        text: Bytes,
        is_alone: bool,
    ) -> oneshot::Receiver<Result<RunOutcome, Error>> {
        let (outcome, receiver) = oneshot::channel();
        let mut queue = lock(&self.queue);
        queue.parcels.push_back(Parcel { text, is_alone, outcome });
        if queue.requests < REQUESTS_MAX {
            queue.requests += 1;
            // A request serves several runs, so it must outlast the handler that begins it.
            tokio::spawn(Arc::clone(self).drain());
        }
        receiver
    }

    async fn drain(self: Arc<Self>) {
        while let Some(batch) = self.next_batch() {
            let texts: Vec<&[u8]> = batch.iter().map(|parcel| &parcel.text[..]).collect();
            let mut body = b"{\"operations\":[".to_vec();
            body.extend(texts.join(&b','));
            body.extend(b"]}");
            let outgoing = self.function.outgoing(Method::POST, "/work").json_bytes(body.into());
            let response = self.function.call::<RunOutcomes>(outgoing, answers::json).repeatable().await;
            let mut outcomes = response.map(|response| response.outcomes.into_iter());
            for parcel in batch {
                let outcome = match &mut outcomes {
                    Ok(rest) => {
                        rest.next().ok_or_else(|| Error::misread(Applied::Unknown, "too few outcomes"))
                    }
                    Err(error) => Err(error.clone()),
                };
                // The handler may have been cancelled.
                drop(parcel.outcome.send(outcome));
            }
        }
    }

    /// The operations of the next request. `None` ends the caller's requests.
    fn next_batch(&self) -> Option<Vec<Parcel>> {
        let mut queue = lock(&self.queue);
        let Some(first) = queue.parcels.pop_front() else {
            queue.requests -= 1;
            return None;
        };
        let (mut bytes, count_max) = (first.text.len(), if first.is_alone { 1 } else { RUNS_MAX });
        let mut batch = vec![first];
        while batch.len() < count_max
            && let Some(parcel) = queue
                .parcels
                .pop_front_if(|next| !next.is_alone && bytes + next.text.len() <= REQUEST_BYTES_MAX)
        {
            bytes += parcel.text.len();
            batch.push(parcel);
        }
        Some(batch)
    }
}
