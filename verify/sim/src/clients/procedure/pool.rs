//! The procedures of a world, and the way of their requests to the nodes and back.

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
};

use node::{Input, Reply, WatchEvent};
use scenario::Kind;
use types::{Applied, ErrorCode, NodeId, Problem};

use super::{
    Procedure,
    client::{Call, Client, ClientContext, Inspection},
};
use crate::{
    machine::network::LostDirection,
    world::{
        World,
        dice::Dice,
        event::Event,
        failure::Violation,
        plan::{Plan, SECOND},
    },
};

pub(super) const TOKENS_FROM: u64 = 1 << 50;

/// A request without a response yet.
#[derive(Debug)]
struct PendingCall {
    call: Call,
    client: usize,
    /// The node's boot that received the request.
    boot: Option<u64>,
}

/// The procedures and their pending requests.
#[derive(Debug)]
pub(crate) struct Procedures {
    shared: Rc<RefCell<ClientContext>>,
    dice: Rc<RefCell<Dice>>,
    /// The clients that have not finished, by number, each with its workload; `None` in the shared keyspace.
    running: BTreeMap<usize, (Option<Kind>, Procedure<()>)>,
    /// The clients that stand for parts of servers. No other client waits for their end.
    services: BTreeSet<usize>,
    /// The last request of each client that has ended, with its error.
    last_calls: BTreeMap<usize, (Call, Option<Problem>)>,
    pending: BTreeMap<u64, PendingCall>,
}

impl Procedures {
    pub fn new(dice: Dice, plan: &Plan) -> Procedures {
        let shared = Rc::new(RefCell::new(ClientContext::new(plan.healed_us())));
        Procedures {
            shared,
            dice: Rc::new(RefCell::new(dice)),
            last_calls: BTreeMap::new(),
            running: BTreeMap::new(),
            services: BTreeSet::new(),
            pending: BTreeMap::new(),
        }
    }

    /// Adds a client of a workload, before the world starts.
    pub fn spawn<F: Future<Output = ()> + 'static>(
        &mut self,
        kind: impl Into<Option<Kind>>,
        function: impl FnOnce(Client) -> F,
    ) {
        let client =
            Client { shared: self.shared.clone(), dice: self.dice.clone(), node: Cell::new(NodeId(0)) };
        self.running.insert(self.running.len(), (kind.into(), Procedure::new(function(client))));
    }

    /// Makes the next added client a part of a server.
    pub fn expect_service(&mut self) {
        self.services.insert(self.running.len());
    }

    /// Whether a request belongs to one of these clients.
    pub fn owns(token: u64) -> bool {
        (TOKENS_FROM..2 * TOKENS_FROM).contains(&token)
    }

    /// Returns the workload of a pending request.
    pub fn workload_of(&self, token: u64) -> Option<Kind> {
        self.running.get(&self.pending.get(&token)?.client)?.0
    }

    /// Describes the last request of each client that has not finished.
    pub fn unfinished(&self) -> impl Iterator<Item = String> {
        self.running.keys().filter_map(|client| self.last_calls.get(client)).map(|(call, problem)| {
            let result = problem.as_ref().map_or("succeeded".to_owned(), Problem::to_string);
            let op = format!("{:?}", call.request.op);
            format!("{op:.160} at node {}: {result}", call.node)
        })
    }

    /// Keeps an event for the client of its watch.
    pub fn on_watch(&self, token: u64, event: WatchEvent) {
        self.shared.borrow_mut().events.entry(token).or_default().push(event);
    }

    /// Whether a client has not finished.
    pub fn are_busy(&self) -> bool {
        !self.running.is_empty()
    }

    /// Returns the requests that waited at a node in a boot that has just ended.
    pub fn waiting_at(&self, node: NodeId, boot: u64) -> impl Iterator<Item = u64> {
        let waits = move |pending: &PendingCall| (pending.call.node, pending.boot) == (node, Some(boot));
        self.pending.iter().filter(move |(_, pending)| waits(pending)).map(|(token, _)| *token)
    }

    /// Returns the boot that received a waiting request, and the request's time limit.
    pub fn overdue(&self, token: u64) -> Option<(u64, u64)> {
        self.pending.get(&token).and_then(|pending| Some((pending.boot?, pending.call.timeout_ms)))
    }
}

impl World {
    /// Creates the plan's procedures, and schedules the first turn of each.
    pub(crate) fn start_procedures(&mut self) {
        self.spawn_redis_clients();
        self.spawn_bank_clients();
        self.spawn_shared_clients();
        for client in self.procedures.running.keys() {
            self.queue.push(SECOND / 4, Event::ProcedureTurn(*client));
        }
    }

    /// Runs a client until it waits for a response or a time.
    pub(crate) fn on_procedure_turn(&mut self, client: usize) -> Result<(), Violation> {
        let Some((kind, mut procedure)) = self.procedures.running.remove(&client) else { return Ok(()) };
        {
            let mut shared = self.procedures.shared.borrow_mut();
            (shared.now_us, shared.nodes) = (self.now_us, self.remaining_nodes());
            (shared.healed_us, shared.awaits_moves) = (self.plan.healed_us(), self.awaits_moves());
            shared.boots = self.hosts.iter().map(|host| host.process.as_ref().map(|_| host.boot)).collect();
            let Procedures { running, services, .. } = &self.procedures;
            shared.is_alone =
                running.iter().all(|(number, (other, _))| *other != kind || services.contains(number))
                    && !self.awaits_moves();
        }
        if procedure.resume().is_pending() {
            self.procedures.running.insert(client, (kind, procedure));
        }
        let mut shared = self.procedures.shared.borrow_mut();
        if let Some(Inspection(node, read)) = shared.inspection.take() {
            let now = self.now(node);
            if let Some(process) = &mut self.hosts[node.0 as usize].process {
                read(&mut process.node, now);
            }
        }
        if let Some(at_us) = shared.wake_us.take() {
            self.queue.push(at_us, Event::ProcedureTurn(client));
        }
        for (token, call) in shared.calls.drain(..) {
            self.counts.operations += 1;
            let delay_us = self.dice.delay_us(self.plan.network.latency_us);
            self.queue.push(self.now_us + delay_us, Event::Request { node: call.node, token });
            self.procedures.pending.insert(token, PendingCall { call, client, boot: None });
        }
        let (inputs, violation) = (std::mem::take(&mut shared.inputs), shared.violation.take());
        let leap_us = std::mem::take(&mut shared.leap_us);
        drop(shared);
        if leap_us > 0 {
            self.note(format_args!("all clocks leap by {} s", leap_us / SECOND));
            self.hosts.iter_mut().for_each(|host| host.clock.leap(leap_us));
            self.oracle.leaps_us.push((self.now_us, leap_us));
        }
        for (node, input) in inputs {
            if self.is_awake(node) {
                self.input_or_stop(node, input)?;
            }
        }
        violation.map_or(Ok(()), Err)
    }

    /// Whether a request is from a client of a swarm's shared keyspace.
    fn is_of_swarm(&self, token: u64) -> bool {
        self.plan.swarm.is_some() && self.procedures.workload_of(token).is_none()
    }

    /// Delivers a request to its node.
    pub(crate) fn on_procedure_request(&mut self, node: NodeId, token: u64) -> Result<(), Violation> {
        let (now, host) = (self.now(node), &self.hosts[node.0 as usize]);
        let Some(pending) = self.procedures.pending.get_mut(&token).filter(|_| host.process.is_some()) else {
            self.lose_procedure_request(token, Applied::NotApplied);
            return Ok(());
        };
        pending.boot = Some(host.boot);
        let (request, timeout_ms) = (pending.call.request.clone(), pending.call.timeout_ms);
        let request = if self.is_of_swarm(token) { request } else { self.plan.with_placement(request) };
        self.note(format_args!("node {node} is asked ({token}): {:?}", request.op));
        self.queue.push(self.overdue_us(node, timeout_ms), Event::Overdue { node, token });
        if self.read_without_poll(node, token, &request)? {
            return Ok(());
        }
        self.input_or_stop(node, Input::Client { token, request, deadline_ms: now.mono_ms + timeout_ms })
    }

    /// Passes a response to its client.
    pub(crate) fn on_procedure_reply(
        &mut self,
        token: u64,
        result: Result<Reply, Problem>,
    ) -> Result<(), Violation> {
        if !self.procedures.pending.contains_key(&token) {
            return Err(Violation::safety("one_reply", format!("request {token} was answered twice")));
        }
        let PendingCall { call, client, .. } = &self.procedures.pending[&token];
        // A client of a swarm shares the link of an ordinary client.
        if self.is_of_swarm(token)
            && self.network.loses(client % self.clients.count().max(1), call.node, LostDirection::Answers)
        {
            self.lose_procedure_request(token, Applied::Unknown);
            return Ok(());
        }
        self.counts.operations_ok += u64::from(result.is_ok());
        self.end_procedure_request(token, result);
        Ok(())
    }

    /// Ends a request without a response, with the knowledge about its effect.
    pub(crate) fn lose_procedure_request(&mut self, token: u64, applied: Applied) {
        let lost = Problem::unknown(ErrorCode::Unavailable, "the connection was lost", "use another node");
        self.end_procedure_request(token, Err(Problem { applied, ..lost }));
    }

    fn end_procedure_request(&mut self, token: u64, result: Result<Reply, Problem>) {
        if let Some(pending) = self.procedures.pending.remove(&token) {
            self.procedures.last_calls.insert(pending.client, (pending.call, result.as_ref().err().cloned()));
            self.procedures.shared.borrow_mut().responses.insert(token, result);
            self.queue.push(self.now_us, Event::ProcedureTurn(pending.client));
        }
    }
}
