//! The loop that runs a call: the policies decide, and the loop waits and sends.

use std::time::{Duration, Instant, SystemTime};

use futures_util::{StreamExt, stream::FuturesUnordered};
use http::{HeaderName, HeaderValue};

use crate::{
    Applied, Client, Error,
    client::{BulkheadQueue, ClientState, Headers, lock},
    outgoing::Outgoing,
    policy::{Attempt, Call, Fault, Policies, Repeat, Step, call::RequestedWait, nodes::Event},
    silence::AwaitedResponse,
    wire::{AttemptError, FailedAttempt},
};

/// Marks a change of which an earlier attempt may have been applied.
const REPEATED_HEADER: HeaderName = HeaderName::from_static("quorate-repeated");
/// The time since that attempt. A node knows how long idempotency keys last, and refuses a retry that comes later.
const RETRY_AGE_HEADER: HeaderName = HeaderName::from_static("quorate-retry-age-ms");

/// The time at which a change was sent, on both clocks. The monotonic clock stops while the machine is suspended, and
/// the wall clock can be set back.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SendTime(Instant, SystemTime);

impl SendTime {
    pub fn now() -> SendTime {
        SendTime(Instant::now(), SystemTime::now())
    }

    fn age_ms(self) -> u64 {
        self.0.elapsed().max(self.1.elapsed().unwrap_or_default()).as_millis() as u64
    }
}

impl Client {
    /// Makes attempts until one succeeds, or a further one would be useless.
    pub(crate) async fn drive<T, E: Into<FailedAttempt>, F: Future<Output = Result<T, E>>>(
        &self,
        outgoing: &Outgoing,
        send: impl Fn(Attempt, Headers) -> F,
    ) -> Result<T, Error> {
        self.probe_silent_node();
        let send_by = outgoing
            .queued_max
            .filter(|_| outgoing.earlier == Applied::NotApplied)
            .map(|time| self.now().saturating_add(time));
        let queues = self.shared.queues(&outgoing.keyspace);
        let bulkhead = &queues.bulkheads[outgoing.class as usize];
        let mut running = RunningCall::begin(&self.shared, bulkhead, outgoing);
        running.call.prefer(outgoing.leader.or_else(|| self.leader_of(outgoing)));
        let trace = self.trace();
        let mut attempts = FuturesUnordered::new();
        let (mut queued, mut maybe_applied) = (false, false);
        let (mut last_sent, mut in_doubt_since) = (None, outgoing.in_doubt_since);
        loop {
            let step = running.poll();
            if std::mem::replace(&mut queued, matches!(step, Step::Queue(_))) && !queued {
                // A notification can be lost if several calls leave at once, so each call that enters notifies the
                // next.
                bulkhead.left.notify_last();
            }
            let until = match step {
                Step::Send(attempt)
                    if attempt.number == 1 && send_by.is_some_and(|time| time < self.now()) =>
                {
                    return Err(Error::waited_too_long());
                }
                Step::Send(attempt) => {
                    let mut headers = self.headers(trace);
                    if maybe_applied && outgoing.repeat() != Repeat::Read {
                        headers.push((REPEATED_HEADER, HeaderValue::from_static("true")));
                    }
                    if outgoing.repeat() == Repeat::Keyed {
                        headers.extend(in_doubt_since.map(|since| (RETRY_AGE_HEADER, since.age_ms().into())));
                        last_sent = Some(SendTime::now());
                    }
                    let sent = send(attempt, headers);
                    let awaited = AwaitedResponse::new(self, outgoing, attempt);
                    attempts.push(async move {
                        let result = sent.await.map_err(Into::<FailedAttempt>::into);
                        awaited.end(result.as_ref().err());
                        (attempt, result)
                    });
                    continue;
                }
                Step::End(mut ending) => {
                    if let Some(node) = ending.unanswered {
                        ending.error = Some(self.error_of(node, AttemptError::TimedOut));
                    }
                    let error = Error::of_ending(ending, outgoing.idempotency_key.as_deref());
                    // Without an idempotency key, the last response says nothing about the outcome of earlier attempts.
                    let is_open = maybe_applied && outgoing.repeat() != Repeat::Read && !outgoing.is_keyed();
                    let error =
                        if is_open { error.maybe_applied() } else { error }.in_trace(trace.trace_id());
                    tracing::debug!(target: "quorate", trace = trace.trace_id(), %error, "a call failed");
                    return Err(error);
                }
                Step::Wait(until) | Step::Queue(until) => until,
            };
            tokio::select! {
                Some((attempt, result)) = attempts.next() => match result {
                    Ok(answer) => {
                        running.on_answer(attempt);
                        return Ok(answer);
                    }
                    Err(failed) => {
                        maybe_applied |= failed.error.may_have_applied();
                        in_doubt_since = in_doubt_since.or(last_sent.filter(|_| maybe_applied));
                        running.on_failure(attempt, failed);
                    }
                },
                () = tokio::time::sleep_until(self.shared.began + until) => {}
                () = bulkhead.left.notified(), if queued => {}
            }
        }
    }
}

impl ClientState {
    /// Logs events of nodes, after the policies were unlocked.
    fn tell(&self, events: Vec<Event>) {
        for event in events {
            match event {
                Event::Breaker { node, state } => {
                    let node = self.endpoints.get(node);
                    tracing::info!(target: "quorate", %node, ?state, "a circuit breaker changed its state");
                }
                Event::Ejected { node } => {
                    let node = self.endpoints.get(node);
                    tracing::info!(target: "quorate", %node, "a node is much slower than the others, and is avoided");
                }
            }
        }
    }
}

/// A running call. When it is dropped for any reason, it releases its share of the policies.
struct RunningCall<'a> {
    shared: &'a ClientState,
    bulkhead: &'a BulkheadQueue,
    call: Call<Error>,
}

impl<'a> RunningCall<'a> {
    fn begin(shared: &'a ClientState, bulkhead: &'a BulkheadQueue, outgoing: &Outgoing) -> RunningCall<'a> {
        let mut policies = lock(&shared.policies);
        let deadline = outgoing.deadline.unwrap_or(policies.settings().deadline);
        let now = shared.began.elapsed();
        let call = Call::new(&mut policies, now, deadline, outgoing.repeat(), bulkhead.number)
            .after(outgoing.earlier);
        let call = if let Some(patience) = outgoing.patience { call.patient(patience) } else { call };
        RunningCall { shared, bulkhead, call }
    }

    fn with<T>(&mut self, step: impl FnOnce(&mut Call<Error>, &mut Policies, Duration) -> T) -> T {
        let mut policies = lock(&self.shared.policies);
        let result = step(&mut self.call, &mut policies, self.shared.began.elapsed());
        let events = policies.nodes_mut().take_events();
        drop(policies);
        self.shared.tell(events);
        result
    }

    fn poll(&mut self) -> Step<Error> {
        self.with(|call, policies, now| call.poll(policies, now, fastrand::f64()))
    }

    fn on_answer(&mut self, attempt: Attempt) {
        self.with(|call, policies, now| call.on_answer(policies, now, attempt.number));
    }

    fn on_failure(&mut self, attempt: Attempt, FailedAttempt { error, reason }: FailedAttempt) {
        let mut failure = error.failure();
        let error = Error::of_attempt(&self.shared.endpoints.get(attempt.node), error).because(reason);
        if error.is_key_expired() {
            failure.fault = Fault::Final;
        }
        let wait = error.requested_wait();
        if failure.fault.is_of_the_node() && wait != Some(RequestedWait::Reshard) {
            lock(&self.shared.routes).forget(attempt.node);
        }
        tracing::debug!(target: "quorate", attempt = attempt.number, %error, "an attempt failed");
        self.with(|call, policies, now| {
            call.on_requested_wait(wait);
            call.on_failure(policies, now, attempt.number, failure, error, fastrand::f64());
        });
    }
}

impl Drop for RunningCall<'_> {
    fn drop(&mut self) {
        self.with(|call, policies, now| call.close(policies, now));
        self.bulkhead.left.notify_last();
    }
}
