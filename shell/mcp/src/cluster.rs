//! Access of the tools to the cluster. Each call about keys carries the agent's name.

use std::time::Duration;

use cli_support::{client::CallError, provisional::notices};
use http::HeaderValue;
use http_body_util::BodyExt;
use quorate::{
    Change, Client, Keyspace, WatchRequest,
    wire::{AttemptError, Event, EventParser, RemoteProblem},
};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::{Instant, timeout_at};

use super::tools::text_or_base64;

/// Time within which a node must begin a watch.
const BEGIN_TIMEOUT: Duration = Duration::from_secs(2);

/// A client of the cluster that acts for one agent.
#[derive(Clone)]
pub struct Cluster {
    client: Client,
    /// The client for calls about keys. Its responses extend the session of `client`, but its requests carry no session
    /// unless a tool adds it.
    named: Client,
}

impl Cluster {
    /// Creates the client. `agent` must be a valid header value.
    pub fn new(client: Client, agent: &str) -> Cluster {
        let named = client.explicit().named(agent).expect("the flag takes letters, digits, '.', '_' and '-'");
        Cluster { client, named }
    }

    /// The token that makes a causal read see the agent's earlier reads and writes.
    pub fn session(&self) -> Option<HeaderValue> {
        HeaderValue::try_from(self.client.session().to_string()).ok().filter(|token| !token.is_empty())
    }

    /// A keyspace for calls about streams and outcomes, which carry the session.
    pub fn keyspace(&self, name: &str) -> Keyspace {
        self.client.keyspace(name)
    }

    /// A keyspace for calls about keys.
    pub fn keys(&self, name: &str) -> Keyspace {
        self.named.keyspace(name)
    }

    /// Watches until something changes or the time is over. Returns the changes and the revision to continue from.
    pub async fn changes(&self, watch: &WatchRequest, wait: Duration) -> Result<Value, String> {
        let deadline = Instant::now() + wait;
        let mut refused = String::new();
        for endpoint in &self.client.current_endpoints() {
            let mut body = match watch.open_at(endpoint, BEGIN_TIMEOUT, wait).await {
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
                            found
                                .push(change(&Change::deserialize(data).map_err(|error| error.to_string())?));
                        }
                        Event::Problem(problem) => return Err(describe_problem(&problem)),
                        Event::Unknown => {}
                    }
                }
            }
            let position = parser.position();
            let next = next.filter(|_| position.is_none_or(|position| !position.contains(',')));
            let mut response = json!({"changes": found, "position": position, "next_revision": next});
            if let Some(state) = parser.degraded().map(notices::of_degraded) {
                response["warning"] =
                    format!("changes may be missing until a majority is back: the node is {state}").into();
            }
            return Ok(response);
        }
        Err(format!("no node serves the watch ({refused}); see which answer with `quorate status`"))
    }
}

/// Converts the changes of a revision to the fields that an agent needs.
fn change(change: &Change) -> Value {
    let events = change.events.iter().map(|event| {
        let value = event.now.as_ref().map(|now| text_or_base64(&now.value));
        json!({"type": event.kind, "key": text_or_base64(&event.key), "value": value})
    });
    json!({"revision": change.revision, "events": events.collect::<Value>()})
}

/// Describes a failed read to the agent.
pub fn describe_read_error(error: quorate::Error) -> String {
    describe_error(CallError::of_read(&error))
}

/// Describes a failed call to the agent, including whether the operation may have been applied.
pub fn describe_error(error: CallError) -> String {
    let cause = match &error.error {
        AttemptError::Problem(problem) => describe_problem(problem),
        _ => error.to_string(),
    };
    match (error.is_change, error.maybe_applied) {
        (false, _) => cause,
        (_, true) => {
            format!(
                "{cause} [applied: unknown; call again with the same idempotency_key: the change is applied only once]"
            )
        }
        (_, false) => format!("{cause} [applied: no]"),
    }
}

fn describe_problem(problem: &RemoteProblem) -> String {
    let next = match problem.code.as_str() {
        "PERMISSION_DENIED" | "PROTECTED" => {
            "a retry fails too; continue with other data, or tell your operator, for whom the next step is"
        }
        "UNAUTHENTICATED" => {
            "a retry fails too; ask your operator to start `quorate mcp` with a valid --token-file; the node advises"
        }
        _ => "next",
    };
    format!("{}: {}; {next}: {}", problem.code, problem.detail, problem.next_step)
}
