//! Small writes of one client that share a request. Each keeps its own idempotency key, trace, deadline and
//! outcome. A separate task sends the request, so that no caller's write depends on another caller that gives up.

use std::{collections::BTreeMap, time::Duration};

use base64::{Engine, prelude::BASE64_STANDARD};
use futures_util::future::join_all;
use http::{HeaderMap, Method, StatusCode, header};
use serde_json::{Value, json};
use tokio::{sync::oneshot, time::timeout};

use crate::{
    Applied, Client, Code, Error, TraceContext, answers,
    api::batch::{Batch, BatchAnswer, BatchMethod, BatchPart, BatchRequest},
    attempts::SendTime,
    calls::Erased,
    client::{Answer, lock},
    outgoing::{Class, Outgoing},
    policy::{
        GatherSettings, Repeat,
        call::{Ending, Reason},
        failure::Outcome,
    },
    wire::{AttemptError, REASON_HEADER, RemoteProblem, Reply},
};

/// A write that waits for its result.
#[derive(Debug)]
pub(crate) struct BatchedWrite {
    client: Client,
    outgoing: Outgoing,
    trace: TraceContext,
    /// Deadline on the client's time scale.
    deadline: Duration,
    answer: oneshot::Sender<Result<Answer, Error>>,
}

impl Client {
    /// Sends a change. It is batched with others if the settings allow it, and if the change is small and safe to
    /// repeat.
    pub(crate) fn write<'a>(&'a self, outgoing: &'a Outgoing) -> Erased<'a, Result<Answer, Error>> {
        Box::pin(async move {
            let settings = self.settings();
            let fits = |settings: GatherSettings| {
                let bytes = outgoing.path.len() + outgoing.body.len();
                outgoing.class == Class::Write
                    && outgoing.repeat() == Repeat::Keyed
                    && !outgoing.alone
                    && outgoing.patience.is_none()
                    && bytes <= settings.write_bytes_max
            };
            if !settings.gather.is_some_and(fits) {
                return self.call(outgoing).await;
            }
            let time = outgoing.deadline.unwrap_or(settings.deadline);
            let key = outgoing.idempotency_key.clone();
            let (answer, receiver) = oneshot::channel();
            let keyspace = outgoing.keyspace.clone();
            let (trace, deadline) = (self.trace(), self.now().saturating_add(time));
            let write =
                BatchedWrite { client: self.clone(), outgoing: outgoing.clone(), trace, deadline, answer };
            let queues = self.shared.queues(&keyspace);
            let (sent, due_at) = {
                let mut writes = lock(&queues.writes);
                let is_first = writes.due_at().is_none();
                let sent = writes.join(self.now(), write);
                (sent, writes.due_at().filter(|_| is_first))
            };
            self.send_all(&keyspace, sent);
            if let Some(due_at) = due_at {
                let (client, keyspace) = (self.clone(), keyspace.clone());
                tokio::spawn(async move {
                    tokio::time::sleep(due_at.saturating_sub(client.now())).await;
                    let sent = lock(&client.shared.queues(&keyspace).writes).on_time(client.now());
                    client.send_all(&keyspace, sent);
                });
            }
            match timeout(time, receiver).await {
                Ok(Ok(answer)) => answer,
                _ => {
                    let next_step = "check which nodes answer, or give the call more time";
                    let late = Error::new(
                        Code::DeadlineExceeded,
                        Applied::Unknown,
                        "the deadline passed",
                        next_step,
                    );
                    Err(late.under_key(key.as_deref()).in_trace(trace.trace_id()))
                }
            }
        })
    }

    /// Sends these writes in one request to each leader, and then those that were collected meanwhile.
    fn send_all(&self, keyspace: &str, mut writes: Vec<BatchedWrite>) {
        if writes.is_empty() {
            return;
        }
        let (client, keyspace) = (self.clone(), keyspace.to_owned());
        tokio::spawn(async move {
            while !writes.is_empty() {
                let mut by_leader = BTreeMap::<_, Vec<_>>::new();
                for write in writes {
                    by_leader.entry(client.leader_of(&write.outgoing)).or_default().push(write);
                }
                let send = |(leader, writes)| client.send_together(&keyspace, leader, writes);
                join_all(by_leader.into_iter().map(send)).await;
                writes = lock(&client.shared.queues(&keyspace).writes).on_answer();
            }
        });
    }

    async fn send_together(&self, keyspace: &str, leader: Option<usize>, mut writes: Vec<BatchedWrite>) {
        if writes.len() == 1 {
            return writes.remove(0).send_alone().await;
        }
        let mut together = Outgoing::new(keyspace, Class::Write, Method::POST, "/v1/batch".to_owned())
            .json(&Batch { requests: writes.iter().map(BatchedWrite::part).collect() });
        (together.repeatable, together.leader) = (true, leader);
        let deadline = writes.iter().map(|write| write.deadline).max().unwrap_or_default();
        together.deadline = Some(deadline.saturating_sub(self.now()));
        let saved = writes.len() as u64 - 1;
        let sent = SendTime::now();
        let answer = self.call_with_earlier(&together).await;
        let parts = answer.and_then(|(answer, earlier)| {
            let parts: Result<BatchAnswer, String> = answers::json(&answer);
            let parts = parts.map_err(|error| Error::misread(Applied::Unknown, error))?.answers;
            let is_whole = parts.len() == writes.len();
            is_whole
                .then_some((parts, earlier))
                .ok_or_else(|| Error::misread(Applied::Unknown, "not an answer for each write"))
        });
        match parts {
            Ok((parts, earlier)) => {
                self.count(|counters| counters.calls_saved += saved);
                if parts
                    .iter()
                    .filter_map(|part| part.receipt.as_ref())
                    .any(|receipt| receipt.degraded.is_some())
                {
                    self.start_search(keyspace);
                }
                for (write, part) in writes.into_iter().zip(parts) {
                    write.on_answer(part, earlier, sent);
                }
            }
            Err(error) => writes.into_iter().for_each(|write| write.tell(Err(error.clone()))),
        }
    }
}

impl BatchedWrite {
    /// The write as a part of a batch.
    fn part(&self) -> BatchRequest {
        let request = self.outgoing.request_with(self.client.chosen_headers().collect());
        let trace = self.trace.step(fastrand::u64(..)).to_string();
        let headers = request
            .headers
            .iter()
            .filter_map(|(name, value)| Some((name.to_string(), value.to_str().ok()?.to_owned())));
        let trace = (!self.client.explicit).then(|| ("traceparent".to_owned(), trace));
        let (text, base64) = match std::str::from_utf8(&request.body) {
            Ok("") => (None, None),
            Ok(text) => (Some(text.to_owned()), None),
            Err(_) => (None, Some(BASE64_STANDARD.encode(&request.body))),
        };
        let method = match request.method {
            Method::PUT => BatchMethod::Put,
            Method::PATCH => BatchMethod::Patch,
            Method::DELETE => BatchMethod::Delete,
            _ => BatchMethod::Post,
        };
        let headers = trace.into_iter().chain(headers).collect();
        BatchRequest { method, path: request.path, headers, json: None, text, base64 }
    }

    fn on_answer(mut self, part: BatchPart, earlier: Applied, sent: SendTime) {
        let reason = part.headers.get(REASON_HEADER).cloned();
        let error = match reply_of(part) {
            Ok(reply) => return self.tell(Ok(Answer::Reply(reply))),
            Err(error) => error,
        };
        let mut outcome = Outcome(earlier);
        outcome.learn(&error.failure());
        let applied = outcome.0;
        let may_repeat = error.failure().may_repeat(Repeat::Keyed);
        let error = self.client.error_of(0, error).because(reason);
        if may_repeat
            && !error.is_key_expired()
            && (error.requested_wait().is_some() || self.client.may_retry())
        {
            self.outgoing.earlier = applied;
            self.outgoing.in_doubt_since = (applied != Applied::NotApplied).then_some(sent);
            // A write that must be sent again does not delay the others.
            tokio::spawn(self.send_alone());
        } else {
            let error = Some(error);
            let ending = Ending { reason: Reason::Failed, applied, error, attempts: 1, unanswered: None };
            self.tell(Err(Error::of_ending(ending, None)));
        }
    }

    async fn send_alone(self) {
        let mut outgoing = self.outgoing.clone();
        outgoing.deadline = Some(self.deadline.saturating_sub(self.client.now()));
        let answer = self.client.in_trace(self.trace).call(&outgoing).await;
        self.tell(answer);
    }

    fn tell(self, answer: Result<Answer, Error>) {
        let key = self.outgoing.idempotency_key.as_deref();
        let answer = answer.map_err(|error| error.under_key(key).in_trace(self.trace.trace_id()));
        // A caller that no longer waits was notified that the outcome is unknown.
        drop(self.answer.send(answer));
    }
}

/// The result of a part of a batch, as if its write had been sent alone.
fn reply_of(part: BatchPart) -> Result<Reply, AttemptError> {
    let mut body = part.json.unwrap_or_default();
    if let (Value::Object(fields), Some(receipt)) = (&mut body, part.receipt) {
        fields.insert("receipt".to_owned(), json!(receipt));
    }
    let foreign = AttemptError::Foreign { status: part.status };
    let status = StatusCode::from_u16(part.status).map_err(|_| foreign.clone())?;
    if status.is_success() {
        return Ok(Reply { status, headers: HeaderMap::new(), body: body.to_string().into() });
    }
    let problem: RemoteProblem = serde_json::from_value(body).map_err(|_| foreign)?;
    let retry_after = part.headers.get(header::RETRY_AFTER.as_str());
    Err(AttemptError::Problem(Box::new(problem.or_after(retry_after.map(|seconds| &**seconds)))))
}
