//! The steps that run a program's code: their attempts, transactions and undos.
//!
//! Guarantee: a step begins only once all earlier steps are durable.

use std::{future::IntoFuture, marker::PhantomData, time::Duration};

use futures_util::future::BoxFuture;
use serde::{Serialize, de::DeserializeOwned};
use tokio::time::Instant;

use super::{
    Run, RunError, StepKind,
    error::{ValueFuture, caught, from_json, to_record},
    execution::Exit,
    run::{commit_of, new_step},
};
use crate::{
    Code, Error, Transaction,
    api::runs::{NewStep, RUN_NAME_BYTES_MAX, UNDO_PREFIX},
    streams::milliseconds,
    traced_records::traced,
    transaction::StepTransaction,
};

type PlainBody<'a> = Box<dyn FnOnce(Step) -> ValueFuture<'a> + Send + 'a>;
type TransactionBody<'a> = Box<dyn FnMut(Transaction) -> ValueFuture<'a> + Send + 'a>;
/// Makes the code of an undo from the JSON text of its step's value.
type UndoBody = Box<dyn FnOnce(String) -> Body<'static> + Send>;

/// The code of a step.
enum Body<'a> {
    Plain(PlainBody<'a>),
    Transaction(TransactionBody<'a>),
}

/// A step's limit of attempts and first backoff. The node has the defaults.
#[derive(Clone, Copy, Debug, Default)]
struct Retries {
    attempts: Option<u32>,
    backoff: Option<Duration>,
}

/// The undo of a completed step.
pub(super) struct Undo {
    name: String,
    body: Body<'static>,
    retries: Retries,
}

/// One attempt of a step.
#[derive(Clone, Debug)]
pub struct Step {
    run: Run,
    kind: StepKind,
    idempotency_key: String,
    attempt: u32,
}

/// A step, which runs when it is awaited. It returns its recorded value if it has one.
#[must_use = "a step runs only when it is awaited"]
pub struct StepCall<'a, T> {
    run: Run,
    name: String,
    body: Body<'a>,
    undo: Option<UndoBody>,
    retries: Retries,
    value: PhantomData<fn() -> T>,
}

impl Step {
    /// A key that is equal in all attempts of this step. Pass it to other systems, since an effect there may happen
    /// more than once.
    pub fn idempotency_key(&self) -> &str {
        &self.idempotency_key
    }

    /// Number of this attempt, from 1.
    pub fn attempt(&self) -> u32 {
        self.attempt
    }

    /// Whether the step should end early, because the run was cancelled or this worker has lost it. A cancellation does
    /// not concern an undo.
    pub fn is_cancelled(&self) -> bool {
        self.run.check_running(self.kind).is_err() || self.run.execution.job.is_lost()
    }

    /// Waits until the step [is cancelled](Step::is_cancelled). Use it in a `select!` beside the work, and then return
    /// [`RunError::Cancelled`].
    pub async fn cancelled(&self) {
        let (execution, is_undo) = (&self.run.execution, self.kind == StepKind::Undo);
        let mut stopping = execution.stopping.subscribe();
        let stopped = async { drop(stopping.wait_for(|is_stopping| *is_stopping && !is_undo).await) };
        tokio::select! {
            () = stopped => {}
            () = execution.job.lost() => {}
        }
    }

    /// Like [`Run::progress`].
    ///
    /// # Errors
    /// If the value's JSON text has more than 1 KiB.
    pub fn progress(&self, value: impl Serialize) -> Result<(), Error> {
        self.run.progress(value)
    }
}

impl Run {
    /// A step with effects elsewhere, which happen at least once. Its value is recorded as JSON. After an error or a
    /// panic, the run waits for a backoff, and replays. The last attempt's error is [`RunError::StepFailed`].
    pub fn step<'a, T, F, B>(&self, name: &str, body: B) -> StepCall<'a, T>
    where
        T: Serialize + DeserializeOwned + 'a,
        F: Future<Output = Result<T, RunError>> + Send + 'a,
        B: FnOnce(Step) -> F + Send + 'a,
    {
        let body = move |step: Step| -> ValueFuture<'a> { recorded(body(step)) };
        self.step_call(name, Body::Plain(Box::new(body)))
    }

    /// A step whose writes commit with its record, so that they take effect exactly once. As in
    /// [`Keyspace::transaction`](crate::Keyspace::transaction), the code runs again after a conflict.
    pub fn transaction<'a, T, F, B>(&self, name: &str, mut body: B) -> StepCall<'a, T>
    where
        T: Serialize + DeserializeOwned + 'a,
        F: Future<Output = Result<T, RunError>> + Send + 'a,
        B: FnMut(Transaction) -> F + Send + 'a,
    {
        let body = move |tx: Transaction| -> ValueFuture<'a> { recorded(body(tx)) };
        self.step_call(name, Body::Transaction(Box::new(body)))
    }

    fn step_call<'a, T>(&self, name: &str, body: Body<'a>) -> StepCall<'a, T> {
        let (run, name) = (self.clone(), name.to_owned());
        StepCall { run, name, body, undo: None, retries: Retries::default(), value: PhantomData }
    }

    pub(super) async fn undo(&self, undo: Undo) -> Result<String, RunError> {
        let Undo { name, body, retries } = undo;
        // A call that was refused for using this reserved name must not prevent the undo.
        self.execution.state().seen.remove(&name);
        self.call(&name, self.attempt(name.clone(), StepKind::Undo, body, retries)).await
    }

    /// Returns the step's recorded outcome, or else makes one attempt.
    fn attempt<'a>(&self, name: String, kind: StepKind, body: Body<'a>, retries: Retries) -> ValueFuture<'a> {
        let run = self.clone();
        Box::pin(async move {
            let execution = &run.execution;
            if let Some(outcome) = execution.recorded(&name) {
                return outcome;
            }
            if kind != StepKind::Undo {
                check_name(&name).map_err(|error| execution.note_mistake(error))?;
            }
            execution.flush().await?;
            run.check_running(kind)?;
            execution.job.restart_time_limit();
            let (began, is_transaction) = (Instant::now(), matches!(body, Body::Transaction(_)));
            let work: ValueFuture<'_> = match body {
                Body::Plain(body) => Box::pin(run.run_plain(&name, kind, body, began)),
                Body::Transaction(body) => Box::pin(run.run_transaction(&name, kind, body, began)),
            };
            #[cfg(feature = "opentelemetry")]
            let work = in_span(&name, work);
            match work.await {
                Ok(value) => Ok(value),
                Err(error) => {
                    run.record_failure(ended(&name, kind, None, began), error, retries, is_transaction).await
                }
            }
        })
    }

    async fn run_plain(
        &self,
        name: &str,
        kind: StepKind,
        body: PlainBody<'_>,
        began: Instant,
    ) -> Result<String, RunError> {
        let attempts = self.execution.state().records.get(name).map_or(0, |record| record.attempts);
        let idempotency_key = format!("{}-{name}", self.idempotency_prefix);
        let step = Step { run: self.clone(), kind, idempotency_key, attempt: attempts + 1 };
        let value = caught(Box::pin(async move { body(step).await })).await?;
        self.execution.record(ended(name, kind, Some(&value), began)).await;
        Ok(value)
    }

    async fn run_transaction(
        &self,
        name: &str,
        kind: StepKind,
        mut body: TransactionBody<'_>,
        began: Instant,
    ) -> Result<String, RunError> {
        let mut call = StepTransaction::new(&self.execution.outbox.function.keyspace)?;
        loop {
            let tx = call.open();
            let (argument, code) = (tx.clone(), &mut body);
            let result = caught(Box::pin(async move { code(argument).await })).await;
            let document = call.close(&tx, result.is_ok()).await?;
            if let Some(document) = document {
                let value = result?;
                let mut commit = commit_of(ended(name, kind, Some(&value), began));
                commit.txn = Some(traced(document));
                if self.execution.commit(commit).await? {
                    return Ok(value);
                }
            }
            call.await_turn().await?;
            self.check_running(kind)?;
        }
    }

    /// Records a failed attempt. Unless it was the last attempt, that ends the execution.
    async fn record_failure(
        &self,
        mut step: NewStep,
        error: RunError,
        retries: Retries,
        is_transaction: bool,
    ) -> Result<String, RunError> {
        let (execution, name) = (&self.execution, step.name.clone());
        execution.check()?;
        let is_denied = error.code() == Some(Code::PermissionDenied);
        // A denied transaction has no effect, and awaits its grant.
        if error.is_obstacle() || (is_denied && is_transaction) || execution.job.is_interrupted() {
            execution.leave(Exit::Abandon(error.clone()));
            return Err(error);
        }
        self.check_running(step.kind)?;
        execution.job.report(format!("step {name:?} of run {:?}: {error}", self.id()));
        step.error = Some(error.recorded_text());
        step.attempts_max =
            if is_denied || matches!(error, RunError::Rejected(_)) { Some(1) } else { retries.attempts };
        step.delay_ms = retries.backoff.map(milliseconds);
        execution.commit(commit_of(step)).await?;
        execution.recorded(&name).unwrap_or(Err(RunError::Cancelled))
    }
}

impl<'a, T> StepCall<'a, T> {
    /// Sets the number of attempts of the step and of its undo, up to 1,000. The default is 5.
    pub fn attempts(mut self, attempts: u32) -> StepCall<'a, T> {
        self.retries.attempts = Some(attempts);
        self
    }

    /// Sets the wait after the first failed attempt, which grows with each further attempt. The default is 1 s.
    pub fn backoff(mut self, backoff: Duration) -> StepCall<'a, T> {
        self.retries.backoff = Some(backoff);
        self
    }
}

impl<'a, T: DeserializeOwned + 'static> StepCall<'a, T> {
    /// Sets the code that undoes the completed step if the run fails or is cancelled. It gets the step's value. Undos
    /// run as steps, in reverse order.
    pub fn undo<F, B>(mut self, undo: B) -> StepCall<'a, T>
    where
        F: Future<Output = Result<(), RunError>> + Send + 'static,
        B: FnOnce(Step, T) -> F + Send + 'static,
    {
        self.undo = Some(Box::new(move |text: String| {
            Body::Plain(Box::new(move |step: Step| -> ValueFuture<'static> {
                match from_json("the undone step's value", &text) {
                    Ok(value) => recorded(undo(step, value)),
                    Err(error) => rejected(&error),
                }
            }))
        }));
        self
    }

    /// Like [`StepCall::undo`], with writes that take effect exactly once.
    pub fn undo_in_transaction<F, B>(mut self, mut undo: B) -> StepCall<'a, T>
    where
        F: Future<Output = Result<(), RunError>> + Send + 'static,
        B: FnMut(Transaction, T) -> F + Send + 'static,
    {
        self.undo = Some(Box::new(move |text: String| {
            Body::Transaction(Box::new(move |tx: Transaction| -> ValueFuture<'static> {
                match from_json("the undone step's value", &text) {
                    Ok(value) => recorded(undo(tx, value)),
                    Err(error) => rejected(&error),
                }
            }))
        }));
        self
    }
}

impl<'a, T: DeserializeOwned + 'a> IntoFuture for StepCall<'a, T> {
    type Output = Result<T, RunError>;
    type IntoFuture = BoxFuture<'a, Result<T, RunError>>;

    fn into_future(self) -> BoxFuture<'a, Result<T, RunError>> {
        let StepCall { run, name, body, undo, retries, .. } = self;
        let kind = if matches!(body, Body::Plain(_)) { StepKind::Step } else { StepKind::Transaction };
        let attempt = run.attempt(name.clone(), kind, body, retries);
        Box::pin(async move {
            let text = run.call(&name, attempt).await?;
            if let Some(undo) = undo.filter(|_| !run.execution.has_exited()) {
                let undo = Undo { name: format!("{UNDO_PREFIX}{name}"), body: undo(text.clone()), retries };
                run.execution.state().undos.push(undo);
                // A refusal of a later step must not drop this record, or a replay would miss the undo.
                let flushed = run.execution.flush().await;
                run.yield_after_exit().await;
                flushed?;
            }
            // The first execution gets the same value as each replay.
            from_json(&format!("the value of step {name}"), &text).map_err(RunError::from)
        })
    }
}

/// The future of a program's code, with its value as JSON text.
pub(super) fn recorded<'a, T, F>(future: F) -> ValueFuture<'a>
where
    T: Serialize + 'a,
    F: Future<Output = Result<T, RunError>> + Send + 'a,
{
    Box::pin(async move {
        let value = future.await?;
        to_record(&value)
    })
}

pub(super) fn rejected(error: &Error) -> ValueFuture<'static> {
    Box::pin(std::future::ready(Err(RunError::Rejected(error.to_string()))))
}

/// A node would refuse only the record, after the step's effect.
fn check_name(name: &str) -> Result<(), Error> {
    let is_plain = !name.contains(char::is_control) && !name.starts_with(UNDO_PREFIX);
    if is_plain && (1..=RUN_NAME_BYTES_MAX).contains(&name.len()) {
        return Ok(());
    }
    let shown = &name[..name.floor_char_boundary(RUN_NAME_BYTES_MAX)];
    Err(Error::invalid(
        format!("{shown:?} is not a valid name of a step"),
        format!(
            "use 1 to {RUN_NAME_BYTES_MAX} bytes without control characters that do not begin with {UNDO_PREFIX}"
        ),
    ))
}

/// The record of an attempt that has ended. An undo has no value.
fn ended(name: &str, kind: StepKind, value: Option<&str>, began: Instant) -> NewStep {
    let mut step = new_step(name, kind);
    step.value = value.filter(|_| kind != StepKind::Undo).map(str::to_owned);
    step.duration_ms = milliseconds(began.elapsed());
    step
}

/// Runs an attempt in a child of the job's span.
#[cfg(feature = "opentelemetry")]
fn in_span<'a>(name: &str, work: ValueFuture<'a>) -> ValueFuture<'a> {
    use opentelemetry::{
        Context, global,
        trace::{FutureExt, SpanBuilder, Status, TraceContextExt},
    };

    let parent = Context::current();
    let span = SpanBuilder::from_name(format!("step {name}"))
        .start_with_context(&global::tracer("quorate"), &parent);
    let context = parent.with_span(span);
    Box::pin(async move {
        let outcome = work.with_context(context.clone()).await;
        if let Err(error) = &outcome {
            context.span().set_status(Status::error(error.to_string()));
        }
        context.span().end();
        outcome
    })
}
