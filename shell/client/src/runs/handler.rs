//! The handler that turns a wakeup, which is a job, into a replay of its run.

use std::{sync::Arc, time::Duration};

use serde::{Serialize, de::DeserializeOwned};

use super::{
    Function, Run, RunError,
    error::{ValueFuture, caught, from_json},
    execution::{Execution, Exit, ExitGuard},
    outbox::Outbox,
    step::{recorded, rejected},
};
use crate::{
    Applied, Code, Error,
    api::{
        runs::{QUEUE_PREFIX, RunCommit},
        streams::JOB_DELAY_MS_MAX,
    },
    calls::CallFuture,
    jobs::{Job, Worker},
};

/// A function with its input and result as JSON text.
type FunctionBody = Arc<dyn Fn(Run, String) -> ValueFuture<'static> + Send + Sync>;

impl Function {
    /// The worker of the function's queue, which runs a [handler](Function::handler). Its time limit applies to each
    /// step, and its `on_error` gets each failed attempt.
    pub fn worker(&self) -> Worker {
        let queue = format!("{QUEUE_PREFIX}{}", self.name());
        let mut worker = self.keyspace.group(&queue).worker([&queue]);
        worker.function = Some(self.clone());
        worker
    }

    /// The handler for the function's [worker](Function::worker), which calls `body` with each run and its input. An
    /// error or a panic outside of a step fails the run without a retry, after its undos.
    pub fn handler<I, O, F, B>(
        &self,
        body: B,
    ) -> impl Fn(Job) -> CallFuture<()> + Clone + Send + Sync + use<I, O, F, B>
    where
        I: DeserializeOwned + 'static,
        O: Serialize + 'static,
        F: Future<Output = Result<O, RunError>> + Send + 'static,
        B: Fn(Run, I) -> F + Send + Sync + 'static,
    {
        let body: FunctionBody = Arc::new(move |run: Run, input: String| -> ValueFuture<'static> {
            match from_json("the run's input", &input) {
                Ok(input) => recorded(body(run, input)),
                Err(error) => rejected(&error),
            }
        });
        let outbox = Arc::new(Outbox::new(self.clone()));
        move |job: Job| handle(Arc::clone(&outbox), Arc::clone(&body), job)
    }
}

fn handle(outbox: Arc<Outbox>, body: FunctionBody, job: Job) -> CallFuture<()> {
    Box::pin(async move {
        if job.stream.strip_prefix(QUEUE_PREFIX) != Some(outbox.function.name()) {
            let detail = format!("the handler of function {} has got the job {job}", outbox.function.name());
            return Err(Error::invalid(detail, "run the handler in the worker of the same function"));
        }
        // Any other record names no run.
        let Some(id) = job.text().map(str::to_owned) else { return Ok(()) };
        let execution = Arc::new(Execution::new(id, job.clone(), outbox));
        let _guard = ExitGuard(&execution);
        if let Err(error) = replay(&execution, body).await {
            execution.leave(Exit::Abandon(error));
        }
        let exit = execution.exit.borrow().clone();
        let delay_max = Duration::from_millis(JOB_DELAY_MS_MAX);
        match exit {
            Some(Exit::Ack) => Ok(()),
            Some(Exit::Snooze(delay)) => job.snooze(delay.min(delay_max)).await,
            Some(Exit::Fail(delay)) => job.fail("a step failed", Some(delay.min(delay_max))).await,
            Some(Exit::Abandon(error)) => {
                let (code, next_step) = (error.code().unwrap_or(Code::Other), "expect the run to replay");
                Err(Error::new(code, Applied::Unknown, format!("run {:?}: {error}", execution.id), next_step))
            }
            None => Err(Error::misread(Applied::Unknown, "the end of a run has no verdict")),
        }
    })
}

/// Returns once the execution has ended, or cannot continue.
async fn replay(execution: &Arc<Execution>, body: FunctionBody) -> Result<(), RunError> {
    let claimed = execution.claim().await?;
    let idempotency_prefix = Arc::from(claimed.idempotency_prefix);
    let run = Run { execution: Arc::clone(execution), version: claimed.version, idempotency_prefix };
    let (argument, input) = (run.clone(), claimed.input);
    let function: ValueFuture<'static> = Box::pin(async move { body(argument, input).await });
    let mut exit = execution.exit.subscribe();
    let exited = async { drop(exit.wait_for(|exit| exit.is_some()).await) };
    tokio::select! {
        biased;
        () = exited => Ok(()),
        result = run_to_end(&run, function) => result,
        () = execution.tick() => Ok(()),
    }
}

async fn run_to_end(run: &Run, function: ValueFuture<'static>) -> Result<(), RunError> {
    let execution = &run.execution;
    let returned = caught(function).await;
    let is_busy = std::mem::take(&mut execution.state().is_busy);
    let error = match returned {
        Ok(_) if execution.is_stopping() => RunError::Cancelled,
        Ok(_) if is_busy => {
            let next_step = "await each step, and put its timeout inside it";
            RunError::from(Error::invalid("the function has returned during a step", next_step))
        }
        Ok(result) => match execution.commit(end(Some(result))).await {
            Ok(_) => return Ok(()),
            Err(error) => error,
        },
        Err(error) => error,
    };
    if execution.has_exited() {
        return Ok(());
    }
    let error = execution.state().mistake.take().unwrap_or(error);
    // The unsent steps go first, since their refusal must not prevent the error's record.
    drop(execution.flush().await);
    execution.state().mistake = None;
    if error.is_obstacle() {
        return Err(error);
    }
    if error.step().is_none() && !execution.is_stopping() {
        execution.job.report(format!("run {:?}: {error}", run.id()));
    }
    execution.stopping.send_replace(true);
    let undos = std::mem::take(&mut execution.state().undos);
    let mut failure = RunCommit::default();
    (failure.error, failure.failed_step) = (Some(error.recorded_text()), error.step());
    failure.end = undos.is_empty();
    execution.commit(failure).await?;
    if !undos.is_empty() {
        for undo in undos.into_iter().rev() {
            run.undo(undo).await?;
        }
        execution.commit(end(None)).await?;
    }
    Ok(())
}

fn end(result: Option<String>) -> RunCommit {
    let mut commit = RunCommit::default();
    (commit.end, commit.result) = (true, result);
    commit
}
