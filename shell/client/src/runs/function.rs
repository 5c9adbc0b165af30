//! The handle on a function: the calls that start, read and mend its runs.

use std::time::Duration;

use http::Method;
use serde::{Serialize, de::DeserializeOwned};
use serde_json::json;

use super::{
    FunctionDeclared, FunctionList, ResultError, RunChanged, RunDetails, RunPage, RunResults, RunState,
    RunStatus, RunsStarted, StartedRun, TimeAdvanced,
    error::{from_json, to_json},
};
use crate::{
    Error, Keyspace, ReadCall, TraceContext, WriteCall, answers,
    api::runs as bodies,
    calls::Parser,
    client::Answer,
    outgoing::{Class, Outgoing, WAIT_MAX, encode},
    streams::milliseconds,
};

/// A durable function. It is cheap to clone.
#[derive(Clone, Debug)]
pub struct Function {
    pub(crate) keyspace: Keyspace,
    name: String,
    pub(super) version: u32,
}

/// A run to start.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use]
pub struct NewRun(pub(crate) bodies::NewRun);

impl NewRun {
    /// A run with an ID of 1 to 255 bytes, without `~`. The ID starts only one run while that run is kept.
    ///
    /// # Errors
    /// If JSON cannot represent the input.
    pub fn new(id: &str, input: impl Serialize) -> Result<NewRun, Error> {
        Ok(NewRun::from_json(id, &to_json(&input)?))
    }

    /// Like [`NewRun::new`], with the input's JSON text. Neither this client nor the node checks the text.
    pub fn from_json(id: &str, input: &str) -> NewRun {
        let mut run = bodies::NewRun::default();
        (run.id, run.input) = (id.to_owned(), Some(input.to_owned()));
        NewRun(run)
    }

    /// An ID for a run that has no natural ID. Its bits come from the operating system, since programs may give
    /// `fastrand` equal seeds.
    pub fn random_id() -> String {
        let half = || getrandom::u64().unwrap_or_else(|_| fastrand::u64(..));
        format!("{:016x}{:016x}", half(), half())
    }

    /// Sets the key for flow control and lists, such as a customer.
    pub fn key(mut self, key: &str) -> NewRun {
        self.0.key = Some(key.to_owned());
        self
    }
}

impl Keyspace {
    /// A handle on a durable function. Nothing is sent.
    pub fn function(&self, name: &str) -> Function {
        Function { keyspace: self.clone(), name: name.to_owned(), version: 1 }
    }

    /// Reads the functions whose runs the caller may read, with the numbers of their runs.
    pub fn functions(&self) -> ReadCall<FunctionList> {
        self.query("functions", None)
    }
}

impl Function {
    /// The function's name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Sets the version of the code, 1 by default. A run keeps the version that has begun it.
    #[must_use]
    pub fn version(self, version: u32) -> Function {
        Function { version, ..self }
    }

    /// Creates the function's queue if it does not exist. A start and a worker do that by themselves.
    pub fn declare(&self) -> WriteCall<FunctionDeclared> {
        self.call(self.outgoing(Method::PUT, ""), answers::json).repeatable()
    }

    /// Starts a run, or returns the existing run of its ID.
    pub fn start(&self, run: NewRun) -> WriteCall<StartedRun> {
        self.post("/start", &start_request([run]), first_run)
    }

    /// Starts up to 1,000 runs in one request. After an error, some of them may have started.
    pub fn start_many(&self, runs: impl IntoIterator<Item = NewRun>) -> WriteCall<RunsStarted> {
        self.post("/start", &start_request(runs), answers::json)
    }

    /// Waits for the end of a run, and returns its result. The wait is safe to cancel, for example with a timeout.
    ///
    /// Waits that begin at the same time share a poll for up to 100 runs, if they have the same function and clones of
    /// one client with equal options. A later wait begins another poll at once. Each poll takes a connection, and counts
    /// toward the limit of 1,024 polls. Workers have limits of their own.
    ///
    /// # Errors
    /// If the run has failed, was cancelled or does not exist, or if the cluster does not respond.
    pub async fn result<T: DeserializeOwned>(&self, id: &str) -> Result<T, ResultError> {
        let ended = self.ended(id).await?;
        match ended.run.state {
            RunState::Completed => Ok(from_json("the result", ended.result.as_deref().unwrap_or("null"))?),
            RunState::Cancelled => Err(ResultError::Cancelled(Box::new(ended.run))),
            _ => Err(ResultError::Failed(Box::new(ended.run))),
        }
    }

    /// Reads those of up to 1,000 runs that have ended. It waits for the first of them for up to `wait`, 60 s at most.
    pub fn results(&self, ids: &[impl AsRef<str>], wait: Duration) -> ReadCall<RunResults> {
        let mut request = bodies::ResultsRequest::default();
        request.ids.extend(ids.iter().map(|id| id.as_ref().to_owned()));
        request.wait_ms = milliseconds(wait.min(WAIT_MAX));
        let (client, path) =
            (&self.keyspace.client, format!("{}/{}", self.keyspace.path(), self.path("/results")));
        let mut outgoing =
            Outgoing::new(self.keyspace.name(), Class::Consume, Method::POST, path).json(&request);
        outgoing.repeatable = true;
        outgoing.allow_wait(wait, client.settings().deadline);
        ReadCall::new(client.clone(), outgoing, answers::json)
    }

    /// Reads a run's status.
    ///
    /// # Errors
    /// [`Code::KeyNotFound`](crate::Code::KeyNotFound) if the run does not exist.
    pub async fn status(&self, id: &str) -> Result<RunStatus, Error> {
        Ok(self.page_of_steps(id, None).await?.run)
    }

    /// Reads a run with its values, and all its steps in the order of their records.
    ///
    /// # Errors
    /// [`Code::KeyNotFound`](crate::Code::KeyNotFound) if the run does not exist.
    pub async fn show(&self, id: &str) -> Result<RunDetails, Error> {
        let mut details = self.page_of_steps(id, None).await?;
        while let Some(after) = details.next.take() {
            let page = self.page_of_steps(id, Some(&after)).await?;
            details.steps.extend(page.steps);
            details.next = page.next;
        }
        details.steps.sort_by_key(|step| step.number);
        Ok(details)
    }

    /// Reads a page of the runs, by state and with the latest first. `after` is the previous page's `next`.
    pub fn list(&self, after: Option<&str>) -> ReadCall<RunPage> {
        self.keyspace.query(&self.path("/runs"), after)
    }

    /// Sends a signal, which may arrive before the run waits for it. Only the first signal of a name counts.
    pub fn signal(&self, id: &str, name: &str, value: impl Serialize) -> WriteCall<RunChanged> {
        match to_json(&value) {
            Ok(text) => self.signal_json(id, name, &text),
            Err(error) => self.signal_json(id, name, "null").refuse(error),
        }
    }

    /// Like [`Function::signal`], with the value's JSON text. Neither this client nor the node checks the text.
    pub fn signal_json(&self, id: &str, name: &str, value: &str) -> WriteCall<RunChanged> {
        let mut request = bodies::SignalRequest::default();
        (request.id, request.name, request.value) = (id.to_owned(), name.to_owned(), Some(value.to_owned()));
        self.post("/signal", &request, answers::json)
    }

    /// Cancels a run and its descendants. Each of them undoes its steps before it ends.
    pub fn cancel(&self, id: &str) -> WriteCall<RunChanged> {
        self.change_run("/cancel", id)
    }

    /// Continues a failed run at the step that has failed it. That is a conflict if the run has undone any step.
    pub fn resume(&self, id: &str) -> WriteCall<RunChanged> {
        self.change_run("/resume", id)
    }

    /// Deletes a run and its descendants, which frees the ID. That is a conflict if any of them is unfinished.
    pub fn delete(&self, id: &str) -> WriteCall<RunChanged> {
        self.change_run("/delete", id)
    }

    /// Deletes a run and its descendants, even if they are unfinished. Their steps are not undone.
    pub fn force_delete(&self, id: &str) -> WriteCall<RunChanged> {
        self.post("/delete", &json!({"id": id, "force": true}), answers::json)
    }

    /// Brings the deadlines of all waiting runs nearer. Tests use it through their server.
    pub(crate) fn advance_time(&self, by: Duration) -> WriteCall<TimeAdvanced> {
        let request = json!({"by_ms": milliseconds(by)});
        self.call(self.outgoing(Method::POST, "/advance").json(&request), answers::json)
    }

    fn change_run(&self, verb: &str, id: &str) -> WriteCall<RunChanged> {
        self.post(verb, &json!({"id": id}), answers::json)
    }

    fn page_of_steps(&self, id: &str, after: Option<&str>) -> ReadCall<RunDetails> {
        let call: ReadCall<RunDetails> = self.keyspace.query(&self.path("/run"), after);
        call.parameter("id", id)
    }

    fn post<T>(&self, rest: &str, document: &impl Serialize, parse: Parser<T>) -> WriteCall<T> {
        self.call(self.outgoing(Method::POST, rest).json(document), parse).repeatable()
    }

    pub(super) fn call<T>(&self, outgoing: Outgoing, parse: Parser<T>) -> WriteCall<T> {
        WriteCall::new(self.keyspace.client.clone(), outgoing, parse)
    }

    /// A change. The state of the run makes it safe to repeat, so nodes accept no idempotency key.
    pub(super) fn outgoing(&self, method: Method, rest: &str) -> Outgoing {
        let mut outgoing = self.keyspace.outgoing(Class::Write, method, &self.path(rest));
        (outgoing.idempotency_key, outgoing.is_key_automatic, outgoing.alone) = (None, false, true);
        outgoing
    }

    fn path(&self, rest: &str) -> String {
        format!("functions/{}{rest}", encode(self.name.as_bytes()))
    }
}

impl ReadCall<RunPage> {
    /// Lists only the runs in this state.
    pub fn state(self, state: RunState) -> ReadCall<RunPage> {
        let name = json!(state);
        self.parameter("state", name.as_str().unwrap_or_default())
    }

    /// Lists only the runs with this key, with the latest start first.
    pub fn key(self, key: &str) -> ReadCall<RunPage> {
        self.parameter("key", key)
    }

    /// Sets the maximum number of runs in the page, 1 to 1,000. The default is 20.
    pub fn limit(self, limit: u32) -> ReadCall<RunPage> {
        self.parameter("limit", limit.to_string())
    }
}

fn start_request(runs: impl IntoIterator<Item = NewRun>) -> bodies::StartRequest {
    let traceparent = TraceContext::of_current_span().map(|span| span.to_string());
    let mut request = bodies::StartRequest::default();
    for NewRun(mut run) in runs {
        run.traceparent.clone_from(&traceparent);
        request.runs.push(run);
    }
    request
}

fn first_run(answer: &Answer) -> Result<StartedRun, String> {
    let started: RunsStarted = answers::json(answer)?;
    started.runs.into_iter().next().ok_or_else(|| "it has no run".to_owned())
}
