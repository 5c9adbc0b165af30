//! One replay of a run by the job that has claimed it: the recorded steps, the unsent steps, and the commits.
//!
//! Guarantee: at most one commit is in flight, and none follows a commit whose outcome is unknown. Each commit names the
//! last applied commit, so the node fences a worker whose view differs from the stored run.

use std::{
    collections::{HashMap, HashSet},
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use tokio::{
    sync::watch,
    time::{Instant, MissedTickBehavior, interval_at},
};

use super::{
    RunError, RunStep, StepState,
    outbox::{Outbox, Unanswered},
    step::Undo,
};
use crate::{
    Applied, Code, Error,
    api::runs::{
        COMMIT_STEPS_MAX, ClaimedRun, NewStep, PROGRESS_BYTES_MAX, RunClaim, RunCommit, RunOperation,
        RunOutcome, RunVerdict, UNSENT_BYTES_MAX,
    },
    client::lock,
    jobs::Job,
};

/// Interval of the commits that send late records, and ask for a cancellation. That must arrive within a second.
const TICK: Duration = Duration::from_millis(400);
/// The wait of a job whose run has another state than this worker knows. The next claim reads that state.
const CLAIM_AGAIN_AFTER: Duration = Duration::from_secs(1);

/// The result of the job, which ends the execution.
#[derive(Clone, Debug)]
pub(super) enum Exit {
    Ack,
    Snooze(Duration),
    Fail(Duration),
    /// The worker treats the error like that of any job, and records nothing.
    Abandon(RunError),
}

pub(super) struct Execution {
    pub id: String,
    pub job: Job,
    pub outbox: Arc<Outbox>,
    /// Whether only undo steps may still run.
    pub stopping: watch::Sender<bool>,
    pub exit: watch::Sender<Option<Exit>>,
    state: Mutex<State>,
    commits: tokio::sync::Mutex<Commits>,
}

#[derive(Default)]
pub(super) struct State {
    pub records: HashMap<String, RunStep>,
    /// The names that this replay has used.
    pub seen: HashSet<String>,
    pub undos: Vec<Undo>,
    /// Whether a call of the run has not returned. A dropped call never returns, so its run fails: a replay would repeat
    /// the step, and might then take another branch.
    pub is_busy: bool,
    /// A mistake that fails the run, even if the function ignores it.
    pub mistake: Option<RunError>,
    unsent: Vec<NewStep>,
    unsent_bytes: usize,
    progress: Option<String>,
}

struct Commits {
    applied: u32,
    sequence: u32,
    sent_at: Instant,
}

/// Ends the execution when it is dropped.
pub(super) struct ExitGuard<'a>(pub &'a Execution);

impl Drop for ExitGuard<'_> {
    fn drop(&mut self) {
        self.0.leave(Exit::Snooze(CLAIM_AGAIN_AFTER));
        // An undo may own a handle on this execution, which would then never be freed.
        let undos = std::mem::take(&mut self.0.state().undos);
        drop(undos);
    }
}

impl Execution {
    pub fn new(id: String, job: Job, outbox: Arc<Outbox>) -> Execution {
        Execution {
            id,
            job,
            outbox,
            stopping: watch::Sender::new(false),
            exit: watch::Sender::new(None),
            state: Mutex::default(),
            commits: tokio::sync::Mutex::new(Commits { applied: 0, sequence: 0, sent_at: Instant::now() }),
        }
    }

    pub fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }

    pub fn is_stopping(&self) -> bool {
        *self.stopping.borrow()
    }

    pub fn has_exited(&self) -> bool {
        self.exit.borrow().is_some()
    }

    /// Ends the execution, unless it has ended.
    pub fn leave(&self, exit: Exit) {
        self.exit.send_modify(|current| {
            current.get_or_insert(exit);
        });
    }

    /// Fails if the run may make no further call.
    pub fn check(&self) -> Result<(), RunError> {
        if self.has_exited() {
            return Err(RunError::from("this replay of the run has ended"));
        }
        let mistake = self.state().mistake.clone();
        mistake.map_or(Ok(()), Err)
    }

    /// Remembers a mistake, and returns the first mistake.
    pub fn note_mistake(&self, error: Error) -> RunError {
        let mut state = self.state();
        state.mistake.get_or_insert(RunError::from(error)).clone()
    }

    /// The outcome of a step that has ended.
    pub fn recorded(&self, name: &str) -> Option<Result<String, RunError>> {
        let state = self.state();
        let (record, step) = (state.records.get(name)?, name.to_owned());
        match record.state {
            StepState::Completed => Some(Ok(record.value.clone().unwrap_or_else(|| "null".to_owned()))),
            StepState::Failed => {
                Some(Err(RunError::StepFailed { step, message: record.error.clone().unwrap_or_default() }))
            }
            StepState::TimedOut => Some(Err(RunError::WaitTimeout { step })),
            _ => None,
        }
    }

    pub fn set_progress(&self, text: String) -> Result<(), Error> {
        if text.len() > PROGRESS_BYTES_MAX {
            let detail =
                format!("a progress of {} bytes exceeds the limit of {PROGRESS_BYTES_MAX}", text.len());
            return Err(Error::invalid(detail, "report a shorter value"));
        }
        self.state().progress = Some(text);
        Ok(())
    }

    /// Adds a completed step or a child to the next commit, which follows at once if it is full. The next call of the
    /// run reports a failure of that commit, so that the step's undo is registered in any case.
    pub async fn record(&self, step: NewStep) {
        let is_full = {
            let mut state = self.state();
            state.unsent_bytes += step.value.as_ref().map_or(0, String::len);
            state.unsent.push(step);
            state.unsent.len() + 1 >= COMMIT_STEPS_MAX || state.unsent_bytes >= UNSENT_BYTES_MAX
        };
        if is_full {
            drop(self.flush().await);
        }
    }

    /// Makes the job the run's owner, and reads the recorded steps.
    pub async fn claim(&self) -> Result<ClaimedRun, RunError> {
        let (mut claim, mut operation) = (RunClaim::default(), self.operation());
        (claim.version, claim.attempt) = (self.outbox.function.version, self.job.attempt());
        claim.timestamp_ms = u64::try_from(self.job.timestamp_ms).unwrap_or(0);
        operation.claim = Some(claim);
        let outcome = self.exchange(operation).await?;
        self.check()?;
        Ok(outcome.run.ok_or_else(|| Error::misread(Applied::Unknown, "a claim has no run"))?)
    }

    /// Returns once all earlier steps are durable.
    pub async fn flush(&self) -> Result<(), RunError> {
        let mut commits = self.commits.lock().await;
        let is_empty = self.state().unsent.is_empty();
        if is_empty { self.check() } else { self.send(&mut commits, RunCommit::default()).await.map(drop) }
    }

    /// Sends the unsent steps together with these changes. Returns false if a compare of the transaction did not hold.
    pub async fn commit(&self, commit: RunCommit) -> Result<bool, RunError> {
        let mut commits = self.commits.lock().await;
        self.send(&mut commits, commit).await
    }

    /// Commits whenever the function is silent. It never returns.
    pub async fn tick(&self) {
        let tick_ms = TICK.as_millis();
        let rest =
            Duration::from_millis((tick_ms - self.outbox.created_at.elapsed().as_millis() % tick_ms) as u64);
        let mut ticks = interval_at(Instant::now() + rest, TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        loop {
            ticks.tick().await;
            let Ok(mut commits) = self.commits.try_lock() else { continue };
            if commits.sent_at.elapsed() >= TICK / 2 {
                // The next call of the run reports a failure.
                drop(self.send(&mut commits, RunCommit::default()).await);
            }
        }
    }

    async fn send(&self, commits: &mut Commits, mut commit: RunCommit) -> Result<bool, RunError> {
        self.check()?;
        {
            let mut state = self.state();
            state.unsent.append(&mut commit.steps);
            (commit.steps, state.unsent_bytes) = (std::mem::take(&mut state.unsent), 0);
            commit.progress = state.progress.take();
        }
        let is_question = commit == RunCommit::default();
        commits.sequence += u32::from(!is_question);
        commits.sent_at = Instant::now();
        let sequence = if is_question { commits.applied } else { commits.sequence };
        (commit.after, commit.sequence) = (commits.applied, sequence);
        let (has_txn, progress, mut operation) =
            (commit.txn.is_some(), commit.progress.clone(), self.operation());
        operation.commit = Some(commit);
        // A function that drops this call, for example at a timeout, leaves the outcome unknown.
        let guard = ExitGuard(self);
        let outcome = self.exchange(operation).await;
        std::mem::forget(guard);
        self.check()?;
        let is_applied = outcome.as_ref().is_ok_and(|it| it.verdict != Some(RunVerdict::Conflict));
        if is_applied {
            commits.applied = sequence;
        } else {
            let mut state = self.state();
            state.progress = state.progress.take().or(progress);
        }
        match outcome {
            Ok(_) => Ok(is_applied),
            Err(error) if !has_txn => Err(self.note_mistake(error)),
            Err(error) if error.code() == Code::InvalidArgument => Err(RunError::Rejected(error.to_string())),
            Err(error) => Err(error.into()),
        }
    }

    /// Sends an operation, and reads all steps of its outcome. An error is a refusal, unless the execution has ended.
    async fn exchange(&self, operation: RunOperation) -> Result<RunOutcome, Error> {
        let mut outcome = self.exchange_page(operation).await?;
        let mut next = outcome.next.take();
        while next.is_some() && !self.has_exited() {
            let mut operation = self.operation();
            operation.steps_after = next;
            let page = self.exchange_page(operation).await;
            next = page.inspect_err(|error| self.leave(Exit::Abandon(error.clone().into())))?.next;
        }
        Ok(outcome)
    }

    async fn exchange_page(&self, operation: RunOperation) -> Result<RunOutcome, Error> {
        let mut outcome = match self.outbox.send(&operation, &self.job).await {
            Ok(outcome) => outcome,
            Err(Unanswered::Refused(error)) => {
                // A step's own writes can be fenced too. If the run is fenced instead, the commit of that failure
                // shows it.
                let has_txn = operation.commit.as_ref().is_some_and(|commit| commit.txn.is_some());
                if error.code() == Code::Fenced && !has_txn {
                    self.leave(Exit::Snooze(CLAIM_AGAIN_AFTER));
                }
                return Err(error);
            }
            Err(Unanswered::Abandoned(error)) => {
                self.leave(Exit::Abandon(error.clone().into()));
                return Err(error);
            }
        };
        let delay = Duration::from_millis(outcome.delay_ms.unwrap_or(0));
        match outcome.verdict {
            Some(RunVerdict::Continue | RunVerdict::Conflict) => {}
            Some(RunVerdict::Ack) => self.leave(Exit::Ack),
            Some(RunVerdict::Snooze) => self.leave(Exit::Snooze(delay)),
            Some(RunVerdict::Fail) => self.leave(Exit::Fail(delay)),
            _ => self.leave(Exit::Abandon(Error::misread(Applied::Unknown, "an unknown verdict").into())),
        }
        if outcome.stopping {
            self.stopping.send_replace(true);
        }
        self.state().records.extend(outcome.steps.drain(..).map(|step| (step.name.clone(), step)));
        Ok(outcome)
    }

    fn operation(&self) -> RunOperation {
        let mut operation = RunOperation::default();
        (operation.id, operation.offset, operation.token) =
            (self.id.clone(), self.job.offset, self.job.token());
        operation
    }
}
