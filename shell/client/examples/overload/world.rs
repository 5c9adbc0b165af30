//! A simulated cluster with a temporary fault, and clients that keep calling it, under virtual time. The clients
//! use the real policies.
//!
//! A node serves requests one after another, in the order of their arrival, and does not notice when a client stops
//! waiting. It drops requests whose deadline has passed.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BinaryHeap, VecDeque},
    time::Duration,
};

use fastrand::Rng;
use quorate::{
    Applied,
    policy::{
        BreakerState, Call, Failure, Fault, Policies, Repeat, Settings, Step, nodes::Event as NodeEvent,
    },
};

/// Behaviour of the clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Clients {
    /// Each attempt has 500 ms, and up to three more follow immediately. The node gets no deadline.
    Naive,
    /// The client's real policies.
    Policies,
}

/// A temporary fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TemporaryFault {
    /// All nodes are slower by this factor.
    Slow(u32),
    /// All nodes accept requests, and never respond.
    Silent,
    /// No node can be reached.
    AllDown,
    /// The first node cannot be reached.
    OneDown,
    /// The first node pauses for this many milliseconds, at this interval.
    Stumbling(u64, u64),
}

/// A simulation.
#[derive(Clone, Copy, Debug)]
pub struct Plan {
    /// Seed of all randomness.
    pub seed: u64,
    /// Behaviour of the clients.
    pub clients: Clients,
    /// Settings of the policies.
    pub settings: Settings,
    /// The fault.
    pub trouble: TemporaryFault,
    /// Load in percent of the nodes' capacity.
    pub load_percent: u32,
    /// Second at which the fault begins.
    pub from: usize,
    /// Second at which the fault ends.
    pub to: usize,
    /// Length of the simulation in seconds.
    pub seconds: usize,
}

/// Results of the calls that began within one second.
#[derive(Clone, Copy, Debug, Default)]
pub struct Second {
    /// Number of calls.
    pub calls: u32,
    /// Number of calls that succeeded within a second.
    pub prompt: u32,
    /// Number of requests that were sent to nodes in this second.
    pub requests: u32,
}

/// Results of a simulation.
#[derive(Clone, Debug)]
pub struct SimulationResults {
    /// Results of each second.
    pub seconds: Vec<Second>,
    /// Latency of each successful read.
    took: Vec<Duration>,
    /// Times at which a client's breaker for a node opened, by client and node.
    pub openings: BTreeMap<(usize, usize), Vec<Duration>>,
}

const NODES: usize = 3;
const CLIENTS: usize = 10;
/// Requests that a healthy node serves in a second.
const CAPACITY: f64 = 300.0;
/// Queue length beyond which a node rejects requests.
const QUEUE_MAX: usize = 5_000;
/// Deadline that a node assumes if a request has none.
const DEADLINE_DEFAULT: Duration = Duration::from_secs(5);
const NAIVE_WAIT: Duration = Duration::from_millis(500);
const NAIVE_ATTEMPTS: u32 = 4;
/// Number of bulkheads. Calls alternate between reads and writes, and each kind has its own.
const ROOMS: usize = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Event {
    Arrival,
    Served { node: usize },
    Answer { call: u64, attempt: u32 },
    Refusal { call: u64, attempt: u32, gone: bool },
    Timeout { call: u64, attempt: u32 },
    Wake { call: u64, turn: u32 },
}

struct Request {
    call: u64,
    attempt: u32,
    deadline: Duration,
}

struct RunningCall {
    client: usize,
    began: Duration,
    /// The real policies' state; `None` for a naive client.
    call: Option<Call<()>>,
    room: usize,
    attempts: u32,
    turn: u32,
}

struct World {
    plan: Plan,
    dice: Rng,
    now: Duration,
    events: BinaryHeap<Reverse<(Duration, u64, Event)>>,
    scheduled: u64,
    queues: Vec<VecDeque<Request>>,
    policies: Vec<Policies>,
    waiting: BTreeMap<(usize, usize), VecDeque<u64>>,
    calls: BTreeMap<u64, RunningCall>,
    begun: u64,
    seen: SimulationResults,
}

impl SimulationResults {
    /// Latency that this share of the successful reads did not exceed.
    pub fn read_took(&self, share: f64) -> Duration {
        let mut took = self.took.clone();
        took.sort_unstable();
        took[((took.len() - 1) as f64 * share) as usize]
    }

    /// Requests per call, including retries and hedges.
    pub fn requests_per_call(&self) -> f64 {
        let sum = |of: fn(&Second) -> u32| f64::from(self.seconds.iter().map(of).sum::<u32>());
        sum(|second| second.requests) / sum(|second| second.calls)
    }
}

/// Runs a simulation. Equal plans give equal results.
pub fn run(plan: Plan) -> SimulationResults {
    let policies = vec![Policies::new(plan.settings, NODES, ROOMS); CLIENTS];
    let seen = SimulationResults {
        seconds: vec![Second::default(); plan.seconds],
        took: Vec::new(),
        openings: BTreeMap::new(),
    };
    let mut world = World {
        plan,
        dice: Rng::with_seed(plan.seed),
        now: Duration::ZERO,
        events: BinaryHeap::new(),
        scheduled: 0,
        queues: (0..NODES).map(|_| VecDeque::new()).collect(),
        policies,
        waiting: BTreeMap::new(),
        calls: BTreeMap::new(),
        begun: 0,
        seen,
    };
    world.schedule(Duration::ZERO, Event::Arrival);
    while let Some(Reverse((at, _, event))) = world.events.pop() {
        if at >= Duration::from_secs(plan.seconds as u64) {
            break;
        }
        world.now = at;
        world.handle(event);
    }
    world.seen
}

impl World {
    fn schedule(&mut self, after: Duration, event: Event) {
        self.scheduled += 1;
        self.events.push(Reverse((self.now + after, self.scheduled, event)));
    }

    fn second(&mut self) -> &mut Second {
        &mut self.seen.seconds[self.now.as_secs() as usize]
    }

    fn trouble(&self) -> Option<TemporaryFault> {
        let second = self.now.as_secs() as usize;
        (self.plan.from..self.plan.to).contains(&second).then_some(self.plan.trouble)
    }

    /// Remaining time for which the node is paused.
    fn remaining_pause(&self, node: usize) -> Duration {
        let Some(TemporaryFault::Stumbling(for_ms, every_ms)) = self.trouble().filter(|_| node == 0) else {
            return Duration::ZERO;
        };
        let since = (self.now - Duration::from_secs(self.plan.from as u64)).as_millis() as u64 % every_ms;
        Duration::from_millis(for_ms.saturating_sub(since))
    }

    /// Random time until the next event of this frequency.
    fn pause(&mut self, per_second: f64) -> Duration {
        Duration::from_secs_f64(-(1.0 - self.dice.f64()).ln() / per_second)
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Arrival => {
                self.begin();
                let pause = self.pause(CAPACITY * NODES as f64 * f64::from(self.plan.load_percent) / 100.0);
                self.schedule(pause, Event::Arrival);
            }
            Event::Served { node } => {
                let served = self.queues[node].pop_front().expect("it was served");
                // A silent node drops everything.
                if self.trouble() != Some(TemporaryFault::Silent) {
                    self.schedule(
                        Duration::ZERO,
                        Event::Answer { call: served.call, attempt: served.attempt },
                    );
                }
                self.serve(node);
            }
            Event::Answer { call, attempt } => self.answered(call, attempt),
            Event::Refusal { call, attempt, gone } => {
                let fault = if gone { Fault::Unreachable } else { Fault::Overloaded };
                let retry_after = (!gone).then_some(Duration::from_secs(1));
                self.failed(call, attempt, Failure { retry_after, ..Failure::not_applied(fault) });
            }
            Event::Timeout { call, attempt } => {
                self.failed(
                    call,
                    attempt,
                    Failure { applied: Applied::Unknown, ..Failure::not_applied(Fault::Silent) },
                );
            }
            Event::Wake { call, turn } => {
                if self.calls.get(&call).is_some_and(|live| live.turn == turn) {
                    self.proceed(call);
                }
            }
        }
    }

    fn begin(&mut self) {
        self.second().calls += 1;
        self.begun += 1;
        let (client, room) = (self.dice.usize(..CLIENTS), self.dice.usize(..ROOMS));
        let repeat = if room == 0 { Repeat::Read } else { Repeat::Keyed };
        let call = (self.plan.clients != Clients::Naive).then(|| {
            let policies = &mut self.policies[client];
            let deadline = policies.settings().deadline;
            Call::new(policies, self.now, deadline, repeat, room)
        });
        self.calls
            .insert(self.begun, RunningCall { client, began: self.now, call, room, attempts: 0, turn: 0 });
        self.proceed(self.begun);
    }

    /// Carries out the next action of the call's policies.
    fn proceed(&mut self, id: u64) {
        loop {
            let (random, now) = (self.dice.f64(), self.now);
            let Some(live) = self.calls.get_mut(&id) else { return };
            live.turn += 1;
            let (client, room, turn) = (live.client, live.room, live.turn);
            let Some(call) = &mut live.call else {
                live.attempts += 1;
                let attempt = live.attempts;
                let node = self.dice.usize(..NODES);
                return self.send(id, attempt, node, NAIVE_WAIT, DEADLINE_DEFAULT);
            };
            let step = call.poll(&mut self.policies[client], now, random);
            self.note_openings(client);
            match step {
                Step::Send(attempt) => {
                    self.send(id, attempt.number, attempt.node, attempt.wait, attempt.wait)
                }
                Step::Wait(until) => return self.schedule(until - now, Event::Wake { call: id, turn }),
                Step::Queue(until) => {
                    self.waiting.entry((client, room)).or_default().push_back(id);
                    return self.schedule(until - now, Event::Wake { call: id, turn });
                }
                Step::End(_) => return self.end(id),
            }
        }
    }

    fn send(&mut self, call: u64, attempt: u32, node: usize, wait: Duration, deadline: Duration) {
        self.second().requests += 1;
        let full = self.queues[node].len() >= QUEUE_MAX;
        let gone = match self.trouble() {
            Some(TemporaryFault::AllDown) => true,
            Some(TemporaryFault::OneDown) => node == 0,
            _ => false,
        };
        if full || gone {
            return self.schedule(Duration::from_micros(200), Event::Refusal { call, attempt, gone });
        }
        self.schedule(wait, Event::Timeout { call, attempt });
        let idle = self.queues[node].is_empty();
        self.queues[node].push_back(Request { call, attempt, deadline: self.now + deadline });
        if idle {
            self.serve(node);
        }
    }

    /// Starts to serve the next request, if there is one.
    fn serve(&mut self, node: usize) {
        while self.queues[node].front().is_some_and(|request| request.deadline <= self.now) {
            self.queues[node].pop_front();
        }
        if !self.queues[node].is_empty() {
            let times =
                if let Some(TemporaryFault::Slow(times)) = self.trouble() { f64::from(times) } else { 1.0 };
            let takes = self.remaining_pause(node) + self.pause(CAPACITY / times);
            self.schedule(takes, Event::Served { node });
        }
    }

    fn answered(&mut self, id: u64, attempt: u32) {
        let Some(live) = self.calls.get_mut(&id) else { return };
        if live.call.is_none() && attempt != live.attempts {
            return;
        }
        if let Some(call) = &mut live.call {
            call.on_answer(&mut self.policies[live.client], self.now, attempt);
        }
        let began = live.began;
        if live.room == 0 {
            self.seen.took.push(self.now - began);
        }
        if self.now - began <= Duration::from_secs(1) {
            self.seen.seconds[began.as_secs() as usize].prompt += 1;
        }
        self.end(id);
    }

    fn failed(&mut self, id: u64, attempt: u32, failure: Failure) {
        let random = self.dice.f64();
        let Some(live) = self.calls.get_mut(&id) else { return };
        match &mut live.call {
            Some(call) => {
                call.on_requested_wait(
                    failure.retry_after.map(|_| quorate::policy::call::RequestedWait::RetryAfter),
                );
                call.on_failure(&mut self.policies[live.client], self.now, attempt, failure, (), random);
                self.proceed(id);
            }
            None if attempt != live.attempts => {}
            None if attempt == NAIVE_ATTEMPTS => self.end(id),
            None => self.proceed(id),
        }
    }

    /// Ends a call. The newest waiting call takes its place.
    fn end(&mut self, id: u64) {
        let Some(live) = self.calls.remove(&id) else { return };
        self.note_openings(live.client);
        let waiting = self.waiting.entry((live.client, live.room)).or_default();
        while let Some(next) = waiting.pop_back() {
            if let Some(turn) = self.calls.get(&next).map(|live| live.turn) {
                return self.schedule(Duration::ZERO, Event::Wake { call: next, turn });
            }
        }
    }

    fn note_openings(&mut self, client: usize) {
        for event in self.policies[client].nodes_mut().take_events() {
            if let NodeEvent::Breaker { node, state: BreakerState::Open } = event {
                self.seen.openings.entry((client, node)).or_default().push(self.now);
            }
        }
    }
}
