//! Client of the HTTP API for the tools. Each call about keys carries the agent's name.

use std::time::Duration;

use http::{HeaderName, HeaderValue, Method};
use http_body_util::BodyExt;
use quorate::{
    provisional::Report,
    wire::{Event, EventParser},
};
use serde_json::{Value, json};
use tokio::time::{Instant, timeout_at};

use crate::{
    client::{
        Answer, AttemptError, CallError, Client, Repeat, Request,
        answer::{RemoteProblem, SESSION},
    },
    provisional::notices,
};

/// Header with the name of the client, which nodes show in their ledger.
const CLIENT: HeaderName = HeaderName::from_static("quorate-client");
/// Time within which a node must begin a watch.
const BEGIN_TIMEOUT: Duration = Duration::from_secs(2);

/// A client of the cluster that acts for one agent.
#[derive(Clone)]
pub struct Cluster {
    client: Client,
    agent: HeaderValue,
}

impl Cluster {
    /// Creates the client. `agent` must be a valid header value.
    pub fn new(client: Client, agent: &str) -> Cluster {
        let agent = HeaderValue::from_str(agent).expect("the flag takes letters, digits, '.', '_' and '-'");
        Cluster { client, agent }
    }

    /// Sends a request, and repeats it until a node answers it or rejects it permanently. The agent's session then
    /// includes the response.
    pub async fn ask(
        &self,
        method: Method,
        path: String,
        headers: Vec<(HeaderName, HeaderValue)>,
        body: String,
        repeat: Repeat,
    ) -> Result<Answer, String> {
        let headers = headers.into_iter().chain([(CLIENT, self.agent.clone())]).collect();
        let request = Request { method, path, headers, body: body.into() };
        let answer = self.client.call(&request, repeat).await.map_err(|error| describe_error(&error))?;
        if let Some(seen) = answer.session.as_ref().and_then(|token| token.to_str().ok()?.parse().ok()) {
            self.client.library().join_session(&seen);
        }
        Ok(answer)
    }

    /// The header that makes a causal read see the agent's earlier reads and writes.
    pub fn session(&self) -> Option<(HeaderName, HeaderValue)> {
        let token = HeaderValue::try_from(self.client.library().session().to_string()).ok();
        token.filter(|token| !token.is_empty()).map(|token| (SESSION, token))
    }

    /// Looks up a provisional write, and waits up to `wait` for its outcome.
    pub async fn outcome(&self, keyspace: &str, id: &str, wait: Duration) -> Result<Report, String> {
        self.run(Repeat::Read, self.keyspace(keyspace).wait_for_outcome(id, wait)).await
    }

    /// A keyspace of the client library.
    pub fn keyspace(&self, name: &str) -> quorate::Keyspace {
        self.client.library().keyspace(name)
    }

    /// Runs calls of the client library, and describes their failure.
    pub async fn run<T>(
        &self,
        repeat: Repeat,
        calls: impl Future<Output = Result<T, quorate::Error>>,
    ) -> Result<T, String> {
        calls.await.map_err(|error| describe_error(&self.client.failed(&error, repeat)))
    }

    /// Watches until something changes or the time is over. Returns the changes and the revision to continue from.
    pub async fn changes(&self, path: &str, wait: Duration) -> Result<Value, String> {
        let deadline = Instant::now() + wait;
        let mut refused = String::new();
        for endpoint in self.client.endpoints() {
            let headers = [(CLIENT, self.agent.clone())];
            let mut body = match self.client.open(endpoint, path, &headers, BEGIN_TIMEOUT).await {
                Ok(body) => body,
                Err(AttemptError::Problem(problem)) => return Err(describe_problem(&problem)),
                Err(error) => {
                    refused = format!("{endpoint}: {error}");
                    continue;
                }
            };
            let (mut parser, mut found, mut next) = (EventParser::default(), Vec::new(), None);
            while found.is_empty() {
                let Ok(frame) = timeout_at(deadline, body.frame()).await else { break };
                let Some(Ok(frame)) = frame else { break };
                let Ok(data) = frame.into_data() else { continue };
                if !parser.push(&data) {
                    return Err("the change is too large for a response".to_owned());
                }
                while let Some(event) = parser.next_event() {
                    match event {
                        Event::Started { from, .. } => next = Some(from),
                        Event::Progress { revision } => next = Some(revision + 1),
                        Event::Changes { revision, data } => {
                            next = Some(revision + 1);
                            found.push(data);
                        }
                        Event::Problem(problem) => return Err(describe_problem(&problem)),
                        Event::Unknown => {}
                    }
                }
            }
            let mut response = json!({"changes": found, "next_revision": next});
            if let Some(state) = parser.degraded().map(notices::of_degraded) {
                response["warning"] =
                    format!("changes may be missing until a majority is back: the node is {state}").into();
            }
            return Ok(response);
        }
        Err(format!("no node serves the watch ({refused}); see which answer with `quorate status`"))
    }
}

/// Describes a failed call to the agent, including whether the operation may have been applied.
fn describe_error(error: &CallError) -> String {
    let cause = match &error.error {
        AttemptError::Problem(problem) => describe_problem(problem),
        _ => error.to_string(),
    };
    match (error.repeat, error.maybe_applied) {
        (Repeat::Read, _) => cause,
        (_, true) => {
            format!(
                "{cause} [applied: unknown; call again with the same idempotency_key: the change is applied only once]"
            )
        }
        (_, false) => format!("{cause} [applied: no]"),
    }
}

fn describe_problem(problem: &RemoteProblem) -> String {
    format!("{}: {}; next: {}", problem.code, problem.detail, problem.next_step)
}
