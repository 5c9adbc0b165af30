//! Access of the tools to the cluster. Each call about keys carries the agent's name.

use cli_support::client::CallError;
use http::HeaderValue;
use quorate::{
    Applied, Client, Error, Keyspace,
    wire::{AttemptError, RemoteProblem},
};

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
}

/// Describes a failed read to the agent.
pub fn describe_read_error(error: Error) -> String {
    describe_error(CallError::of_read(&error))
}

/// Describes a failed change, with its outcome and the idempotency key that it had.
pub fn describe_change_error(error: &Error, idempotency_key: Option<&str>) -> String {
    let outcome = match (error.applied(), idempotency_key) {
        (Applied::NotApplied, _) => "no",
        (Applied::Applied, _) => "yes",
        (_, Some(_)) if !error.is_key_expired() => {
            "unknown; call again with the same idempotency_key: the change is applied only once"
        }
        _ => "unknown; read the key before you call again",
    };
    let key = idempotency_key.map(|key| format!(" [idempotency_key: {key}]")).unwrap_or_default();
    format!("{} [applied: {outcome}]{key}", describe_error(CallError::of_change(error)))
}

/// Describes the cause of a failed call.
pub fn describe_error(error: CallError) -> String {
    match &error.error {
        AttemptError::Problem(problem) => describe_problem(problem),
        _ => error.to_string(),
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
