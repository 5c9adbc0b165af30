//! `quorate probe`: sends reads under the client library's policies, and prints each decision of the policies.

use std::{cell::RefCell, time::Duration};

use bytes::Bytes;
use futures_util::future::join_all;
use http::Method;
use quorate::{
    Client, Settings,
    policy::{Attempt, BreakerState, Call, Policies, Repeat, Step, call::Reason, nodes::Event},
    wire::{AttemptError, Reply, Request, encode},
};
use serde_json::json;
use tokio::time::{Instant, sleep_until};

use crate::{
    args::Probe,
    failure::{Exit, Failure},
    output::say,
};

pub async fn run(args: &Probe, json: bool) -> Result<(), Failure> {
    let client = args.connection.client()?;
    let keyspace = encode(args.connection.keyspace.as_bytes());
    let path = format!("/v1/keyspaces/{keyspace}/keys?limit=1&read=eventual");
    let prober = Prober {
        policies: RefCell::new(Policies::new(settings(args), client.endpoints().len(), 1)),
        client,
        request: Request { method: Method::GET, path, headers: Vec::new(), body: Bytes::new() },
        deadline: args.connection.timeout(),
        began: Instant::now(),
        json,
    };
    let results = join_all((1..=args.calls).map(|number| prober.call(number))).await;
    match results.into_iter().filter(|succeeded| !succeeded).count() {
        0 => Ok(()),
        failed => Err(Failure::new(Exit::Unavailable, format!("{failed} of {} calls failed", args.calls))
            .next("see which nodes answer with `quorate status`")),
    }
}

/// The library's defaults, without hedges and queues: each call then makes one attempt at a time.
fn settings(args: &Probe) -> Settings {
    let mut settings = Settings::default();
    let attempt = Duration::from_millis(args.attempt_ms);
    (settings.attempt_first, settings.attempt_max) = (attempt, attempt);
    (settings.in_order, settings.hedge) = (true, None);
    let bulkhead = &mut settings.bulkhead;
    (bulkhead.min, bulkhead.first, bulkhead.max) = (args.bulkhead, args.bulkhead, args.bulkhead);
    bulkhead.waiting_max = 0;
    settings
}

/// State that the concurrent calls share.
struct Prober {
    policies: RefCell<Policies>,
    /// Provides the endpoints and the connections. Its own policies are not used.
    client: Client,
    request: Request,
    deadline: Duration,
    began: Instant,
    json: bool,
}

impl Prober {
    /// Makes one call, and returns whether it succeeded.
    async fn call(&self, number: u32) -> bool {
        // The time advances only at a wait, so that even the shortest backoff is printed.
        let mut now = self.began.elapsed();
        let mut call = self.decide(now, |policies| Call::new(policies, now, self.deadline, Repeat::Read, 0));
        loop {
            match self.decide(now, |policies| call.poll(policies, now, fastrand::f64())) {
                Step::Send(attempt) => {
                    let endpoint = &self.client.endpoints()[attempt.node];
                    let result = self.client.transport().send(endpoint, &self.request, attempt.wait).await;
                    now = self.began.elapsed();
                    self.report(number, &mut call, attempt, &result, now);
                    if result.is_ok() {
                        return true;
                    }
                }
                Step::Wait(until) | Step::Queue(until) => {
                    let pause_ms = until.saturating_sub(now).as_millis();
                    self.print(now, Some(number), &format!("waits {pause_ms} ms"));
                    sleep_until(self.began + until).await;
                    now = self.began.elapsed();
                }
                Step::End(ending) => {
                    let reason = match ending.reason {
                        Reason::Failed => "no time or retry is left",
                        Reason::DeadlinePassed => "the deadline has passed",
                        Reason::CrowdedOut => "the bulkhead is full",
                        Reason::BrokenOff => "every circuit breaker stays open until the deadline",
                    };
                    self.print(now, Some(number), &format!("failed: {reason}"));
                    return false;
                }
            }
        }
    }

    /// Prints the result of an attempt, and passes it to the policies.
    fn report(
        &self,
        number: u32,
        call: &mut Call<()>,
        attempt: Attempt,
        result: &Result<Reply, AttemptError>,
        now: Duration,
    ) {
        let name = format!("attempt {} at {}", attempt.number, self.client.endpoints()[attempt.node]);
        match result {
            Ok(_) => {
                self.print(now, Some(number), &format!("{name} succeeded"));
                self.decide(now, |policies| call.on_answer(policies, now, attempt.number));
            }
            Err(error) => {
                self.print(now, Some(number), &format!("{name} failed: {error}"));
                self.decide(now, |policies| {
                    call.on_failure(policies, now, attempt.number, error.failure(), (), fastrand::f64());
                });
            }
        }
    }

    /// Runs a step of the policies, and prints the changes of the nodes' states.
    fn decide<T>(&self, now: Duration, step: impl FnOnce(&mut Policies) -> T) -> T {
        let mut policies = self.policies.borrow_mut();
        let result = step(&mut policies);
        let endpoints = self.client.endpoints();
        for event in policies.nodes_mut().take_events() {
            let text = match event {
                Event::Breaker { node, state } => {
                    let state = match state {
                        BreakerState::Closed => "closed",
                        BreakerState::Open => "open",
                        BreakerState::HalfOpen => "half open",
                    };
                    format!("the circuit breaker of {} is {state}", endpoints[node])
                }
                Event::Ejected { node } => format!("{} is avoided, because it is slow", endpoints[node]),
            };
            self.print(now, None, &text);
        }
        result
    }

    fn print(&self, now: Duration, call: Option<u32>, event: &str) {
        let at_ms = now.as_millis() as u64;
        match (self.json, call) {
            (true, _) => say!("{}", json!({"at_ms": at_ms, "call": call, "event": event})),
            (false, Some(call)) => say!("{at_ms} ms: call {call}: {event}"),
            (false, None) => say!("{at_ms} ms: {event}"),
        }
    }
}
