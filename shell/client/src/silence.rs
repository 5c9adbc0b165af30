//! Leaving nodes that hang. A breaker needs several recent failures, which a client with rare calls never sees. So one
//! unanswered attempt marks its node as silent, until the node responds. Only probes in the background look for that.

use std::time::Duration;

use bytes::Bytes;
use http::Method;

use crate::{
    Client, Code,
    client::lock,
    outgoing::{Class, Outgoing},
    policy::Attempt,
    wire::{AttemptError, FailedAttempt, Request},
};

/// Shortest interval of a silent node's probes, and their time limit.
const PROBE_EVERY: Duration = Duration::from_secs(2);
/// Shortest wait that counts as silence. It is below the shortest attempt.
const SILENCE_MIN: Duration = Duration::from_millis(40);

/// A running attempt. Dropping it without a response, as a caller's own timeout does, can mark its node.
pub(crate) struct AwaitedResponse<'a> {
    client: &'a Client,
    node: usize,
    /// Whether the node may wait for an event.
    waits: bool,
    /// `None` once the node has responded.
    silent_from: Option<Duration>,
}

impl<'a> AwaitedResponse<'a> {
    pub fn new(client: &'a Client, outgoing: &Outgoing, attempt: Attempt) -> AwaitedResponse<'a> {
        let waits = matches!(outgoing.class, Class::Wait | Class::Consume);
        let expected = if waits { attempt.wait.saturating_sub(SILENCE_MIN) } else { SILENCE_MIN };
        AwaitedResponse { client, node: attempt.node, waits, silent_from: Some(client.now() + expected) }
    }

    pub fn end(mut self, failure: Option<&FailedAttempt>) {
        let has_responded = failure.is_none_or(|failure| match &failure.error {
            // A node whose disk or links hang still reports the deadline.
            AttemptError::Problem(problem) => {
                Code::from_name(&problem.code) != Code::DeadlineExceeded
                    || self.waits
                    || failure.reason.as_deref() == Some("held")
            }
            _ => false,
        });
        if has_responded {
            self.silent_from = None;
        }
    }
}

impl Drop for AwaitedResponse<'_> {
    fn drop(&mut self) {
        let (now, mut policies) = (self.client.now(), lock(&self.client.shared.policies));
        match self.silent_from {
            None => policies.nodes_mut().end_silence(self.node),
            Some(from) if from <= now => policies.nodes_mut().begin_silence(self.node, now),
            Some(_) => {}
        }
    }
}

impl Client {
    /// Starts a probe, if one is due.
    pub(crate) fn probe_silent_node(&self) {
        let due = lock(&self.shared.policies).nodes_mut().take_probe(self.now(), PROBE_EVERY);
        let Some(node) = due else { return };
        let shared = std::sync::Arc::clone(&self.shared);
        tokio::spawn(async move {
            let probe = Request {
                method: Method::GET,
                path: "/readyz".to_owned(),
                headers: Vec::new(),
                body: Bytes::new(),
            };
            let reply =
                shared.transport.send_verbatim(&shared.endpoints.get(node), &probe, PROBE_EVERY).await;
            if reply.is_ok_and(|reply| !reply.status.is_server_error()) {
                lock(&shared.policies).nodes_mut().end_silence(node);
            }
        });
    }
}
