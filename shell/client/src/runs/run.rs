//! The calls of a function on its run: the rules that they share, waits and children.

use std::{fmt, sync::Arc, time::Duration};

use serde::{Serialize, de::DeserializeOwned};

use super::{
    RunError, StepKind,
    error::{ValueFuture, from_json, to_json},
    execution::Execution,
};
use crate::{
    Error,
    api::runs::{NewStep, RunCommit},
    streams::milliseconds,
};

/// A run within its function. It is cheap to clone.
///
/// The function replays from the top after each wait, retry and crash, and finds its recorded steps by their names. So
/// clocks, random numbers and I/O belong in steps. Each name may be used once, and the calls must follow each other:
/// [children](Run::start) do concurrent work. While the run waits, the function's future is dropped.
#[derive(Clone)]
pub struct Run {
    pub(super) execution: Arc<Execution>,
    pub(super) version: u32,
    pub(super) idempotency_prefix: Arc<str>,
}

/// A started child, for [`Run::gather`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Child {
    /// Name of the parent's step.
    pub name: String,
    /// Name of the child's function.
    pub function: String,
    /// The child's ID.
    pub id: String,
}

impl Run {
    /// The run's ID.
    pub fn id(&self) -> &str {
        &self.execution.id
    }

    /// The key with which the run was started.
    pub fn key(&self) -> Option<&str> {
        std::str::from_utf8(self.execution.job.key.as_ref()?).ok()
    }

    /// The [version](super::Function::version) of the code that has begun the run.
    pub fn version(&self) -> u32 {
        self.version
    }

    /// Whether the run was cancelled or has failed, so that only its undo steps may still run.
    pub fn is_cancelled(&self) -> bool {
        self.execution.is_stopping()
    }

    /// Sets the progress, which the run's status shows within a second.
    ///
    /// # Errors
    /// If the value's JSON text has more than 1 KiB.
    pub fn progress(&self, value: impl Serialize) -> Result<(), Error> {
        self.execution.set_progress(to_json(&value)?)
    }

    /// Waits for a time, and holds no worker meanwhile.
    ///
    /// # Errors
    /// If the run is cancelled.
    pub async fn sleep(&self, name: &str, time: Duration) -> Result<(), RunError> {
        let mut step = new_step(name, StepKind::Sleep);
        step.delay_ms = Some(milliseconds(time));
        self.call(name, Box::pin(self.suspend(step))).await.map(drop)
    }

    /// Waits for the signal of this name, and returns its value. It holds no worker meanwhile.
    ///
    /// # Errors
    /// [`RunError::WaitTimeout`] after the timeout, and if the run is cancelled.
    pub async fn wait<T: DeserializeOwned>(
        &self,
        name: &str,
        timeout: Option<Duration>,
    ) -> Result<T, RunError> {
        let mut step = new_step(name, StepKind::Wait);
        step.delay_ms = timeout.map(milliseconds);
        let text = self.call(name, Box::pin(self.suspend(step))).await?;
        Ok(from_json(&format!("the signal {name}"), &text)?)
    }

    /// Starts a run of any function of the keyspace as a child. The `key` is for flow control and lists.
    ///
    /// # Errors
    /// If the run is cancelled.
    pub async fn start(
        &self,
        name: &str,
        function: &str,
        input: impl Serialize,
        key: Option<&str>,
    ) -> Result<Child, RunError> {
        let mut step = new_step(name, StepKind::Child);
        (step.function, step.value) = (Some(function.to_owned()), Some(to_json(&input)?));
        step.key = key.map(str::to_owned);
        self.call(name, Box::pin(self.start_child(step))).await?;
        let id = format!("{}~{}~{name}", self.id(), self.execution.outbox.function.name());
        Ok(Child { name: name.to_owned(), function: function.to_owned(), id })
    }

    /// Waits for these children, and returns their results in the same order. It holds no worker meanwhile.
    ///
    /// # Errors
    /// [`RunError::StepFailed`] as soon as a child has failed, while the other children continue.
    pub async fn gather<T: DeserializeOwned>(
        &self,
        name: &str,
        children: &[Child],
    ) -> Result<Vec<T>, RunError> {
        if children.is_empty() {
            return Ok(Vec::new());
        }
        let mut step = new_step(name, StepKind::Gather);
        step.children.extend(children.iter().map(|child| child.name.clone()));
        self.call(name, Box::pin(self.suspend(step))).await?;
        let mut results = Vec::new();
        for Child { name: child, .. } in children {
            let missing =
                || Err(RunError::from(format!("the recorded step {name} has not gathered {child}")));
            let text = self.execution.recorded(child).unwrap_or_else(missing)?;
            results.push(from_json(&format!("the result of {child}"), &text)?);
        }
        Ok(results)
    }

    async fn start_child(&self, step: NewStep) -> Result<String, RunError> {
        let is_started = self.execution.state().records.contains_key(&step.name);
        if !is_started {
            self.check_running(step.kind)?;
            self.execution.record(step).await;
        }
        Ok(String::new())
    }

    /// Commits a wait. Unless the wait has ended at once, that ends the execution.
    async fn suspend(&self, step: NewStep) -> Result<String, RunError> {
        let name = step.name.clone();
        if let Some(outcome) = self.execution.recorded(&name) {
            return outcome;
        }
        self.check_running(step.kind)?;
        self.execution.commit(commit_of(step)).await?;
        self.execution.recorded(&name).unwrap_or(Err(RunError::Cancelled))
    }

    /// Fails if a step of this kind may no longer begin.
    pub(super) fn check_running(&self, kind: StepKind) -> Result<(), RunError> {
        if kind != StepKind::Undo && self.is_cancelled() { Err(RunError::Cancelled) } else { Ok(()) }
    }

    /// Runs the work of one named call.
    pub(super) async fn call(&self, name: &str, work: ValueFuture<'_>) -> Result<String, RunError> {
        let result = match self.begin(name) {
            Ok(()) => {
                let result = work.await;
                self.execution.state().is_busy = false;
                result
            }
            Err(error) => Err(error),
        };
        self.yield_after_exit().await;
        result
    }

    /// Lets the handler drop the function, so that it cannot take the end of a replay for an error.
    pub(super) async fn yield_after_exit(&self) {
        if self.execution.has_exited() {
            tokio::task::yield_now().await;
        }
    }

    fn begin(&self, name: &str) -> Result<(), RunError> {
        self.execution.check()?;
        let mut state = self.execution.state();
        let (problem, next_step) = if state.is_busy {
            (
                "begins within another step, or before its end",
                "await each step, put its timeout inside it, and use children for concurrent work",
            )
        } else if !state.seen.insert(name.to_owned()) {
            ("is used twice in one run", "give each step its own name, in a loop with a number")
        } else {
            state.is_busy = true;
            return Ok(());
        };
        drop(state);
        Err(self.execution.note_mistake(Error::invalid(format!("the step {name:?} {problem}"), next_step)))
    }
}

impl fmt::Debug for Run {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Run").field("id", &self.id()).field("version", &self.version).finish_non_exhaustive()
    }
}

pub(super) fn new_step(name: &str, kind: StepKind) -> NewStep {
    let mut step = NewStep::default();
    (step.name, step.kind) = (name.to_owned(), kind);
    step
}

pub(super) fn commit_of(step: NewStep) -> RunCommit {
    let mut commit = RunCommit::default();
    commit.steps.push(step);
    commit
}
