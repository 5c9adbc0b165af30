//! Clients of streams: producers, readers, consumer groups and a compactor. Each is an `async` function that the world
//! polls when its pause is over or its response has come. They share the server's code for reads, polls and compaction.

mod across;
mod client;
mod consumers;
mod finale;
mod lifecycle;
mod operator;
mod producers;
mod records;
mod setup;
mod transactions;

use std::{cell::RefCell, collections::BTreeMap, rc::Rc};

use node::{Input, Reply, ReplyBody};
use stream::Refusal;
use types::{Applied, NodeId, Problem, Role};

use client::{Call, Client, ClientContext, Response};
use setup::Setup;

use super::procedure::Procedure;
use crate::{
    checks::{invariants::CheckOutcome, streams},
    world::{
        World,
        dice::Dice,
        event::Event,
        failure::{Verdict, Violation},
        plan::{Plan, SECOND},
    },
};

const TOKENS_FROM: u64 = 1 << 55;

/// A request without a response yet.
#[derive(Debug)]
struct PendingCall {
    call: Call,
    /// The client, unless it has given up.
    client: Option<usize>,
    /// The node's boot that received the request.
    boot: Option<u64>,
}

/// The clients of streams, and their pending requests.
#[derive(Debug)]
pub struct StreamClients {
    shared: Rc<RefCell<ClientContext>>,
    /// The clients that have not finished, by number.
    tasks: BTreeMap<usize, Procedure<Result<(), Violation>>>,
    pending: BTreeMap<u64, PendingCall>,
    next_token: u64,
    /// Whether no record of a stream is ever removed.
    pub keeps_all: bool,
}

impl StreamClients {
    /// Creates the clients, if the plan has streams.
    pub fn new(mut dice: Dice, plan: &Plan) -> StreamClients {
        let setup = Rc::new(Setup::draw(&mut dice, plan));
        let shared = Rc::new(RefCell::new(ClientContext::new(dice, &setup)));
        let client = || Client::new(shared.clone(), setup.clone());
        let mut tasks = vec![
            Procedure::new(operator::run(client())),
            Procedure::new(producers::native(client())),
            Procedure::new(producers::idempotent(client())),
            Procedure::new(transactions::run(client(), 0)),
            Procedure::new(transactions::run(client(), 1)),
            Procedure::new(consumers::reader(client())),
            Procedure::new(consumers::member(client(), "ann")),
            Procedure::new(consumers::member(client(), "bob")),
        ];
        if setup.is_spread() {
            tasks.extend([
                Procedure::new(producers::overtaken(client())),
                Procedure::new(lifecycle::run(client())),
            ]);
        }
        if setup.is_across {
            tasks
                .extend([Procedure::new(across::outbox(client())), Procedure::new(across::resets(client()))]);
        }
        let tasks = tasks.into_iter().filter(|_| plan.streams).enumerate().collect();
        StreamClients {
            shared,
            tasks,
            pending: BTreeMap::new(),
            next_token: TOKENS_FROM,
            keeps_all: setup.keeps_all(),
        }
    }

    /// Whether a request belongs to one of these clients.
    pub fn owns(token: u64) -> bool {
        (TOKENS_FROM..2 * TOKENS_FROM).contains(&token)
    }

    /// Whether a client has not finished.
    pub fn are_busy(&self) -> bool {
        !self.tasks.is_empty()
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
    /// Schedules the first turn of each client.
    pub(crate) fn start_stream_clients(&mut self) {
        for client in self.streams.tasks.keys() {
            self.queue.push(SECOND / 4, Event::StreamTurn(*client, None));
        }
    }

    /// Runs a client up to its next request or pause.
    pub(crate) fn on_stream_turn(
        &mut self,
        client: usize,
        response: Option<Box<CallResult>>,
    ) -> Result<(), Violation> {
        self.inform_stream_client(response);
        let mut task = self.streams.tasks.remove(&client).expect("a finished client has no turn");
        if let std::task::Poll::Ready(result) = task.resume() {
            return result;
        }
        self.streams.tasks.insert(client, task);
        let mut shared = self.streams.shared.borrow_mut();
        let pause_us = shared.pause_us.take();
        if let Some(pause_us) = pause_us {
            self.queue.push(self.now_us + pause_us, Event::StreamTurn(client, None));
        }
        if let Some(call) = shared.call.take() {
            self.counts.operations += 1;
            self.streams.next_token += 1;
            let (node, token) = (call.node, self.streams.next_token);
            let delay_us = call.late_us + self.dice.delay_us(self.plan.network.latency_us);
            self.queue.push(self.now_us + delay_us, Event::Request { node, token });
            let client = pause_us.is_none().then_some(client);
            self.streams.pending.insert(token, PendingCall { call, client, boot: None });
        }
        Ok(())
    }

    fn inform_stream_client(&self, response: Option<Box<CallResult>>) {
        let leaders = self.hosts.iter().filter_map(|host| {
            let node = &host.process.as_ref()?.node;
            let raft = node.raft(node.known_keyspace_group(self.plan.stream_keyspace())?)?;
            (raft.role() == Role::Leader).then(|| (raft.term(), host.id))
        });
        let mut shared = self.streams.shared.borrow_mut();
        shared.leader = leaders.fold(shared.leader, Ord::max);
        (shared.now_us, shared.wall_ms) = (self.now_us, self.now(shared.leader.1).wall_ms);
        shared.nodes = self.remaining_nodes();
        shared.is_alone =
            self.streams.tasks.len() == 1 && self.streams.pending.is_empty() && !self.awaits_moves();
        shared.response = response.map(|response| response.0);
    }

    /// Delivers a request to its node.
    pub(crate) fn on_stream_request(&mut self, node: NodeId, token: u64) -> Result<(), Violation> {
        let (now, host) = (self.now(node), &self.hosts[node.0 as usize]);
        let Some(pending) = self.streams.pending.get_mut(&token).filter(|_| host.process.is_some()) else {
            self.end_stream_request(token, Err(Applied::NotApplied));
            return Ok(());
        };
        pending.boot = Some(host.boot);
        let (request, timeout_ms) =
            (self.plan.with_placement(pending.call.request.clone()), pending.call.timeout_ms);
        self.note(format_args!("node {node} is asked ({token}): {:?}", request.op));
        self.queue.push(self.overdue_us(node, timeout_ms), Event::Overdue { node, token });
        self.input_or_stop(node, Input::Client { token, request, deadline_ms: now.mono_ms + timeout_ms })
    }

    /// Passes a response to its client, after reading its blocks as the server does.
    pub(crate) fn on_stream_reply(
        &mut self,
        node: NodeId,
        token: u64,
        result: Result<Reply, Problem>,
    ) -> Result<(), Violation> {
        if !self.streams.pending.contains_key(&token) {
            return Err(Violation::safety("one_reply", format!("request {token} was answered twice")));
        }
        self.counts.operations_ok += u64::from(result.is_ok());
        let fetched = match &result {
            Ok(Reply { body: ReplyBody::Records(located), .. }) => located.clone().load(),
            _ => Vec::new(),
        };
        if let Some(Err(refusal)) = fetched.iter().find(|part| matches!(part, Err(Refusal::Damaged(_)))) {
            self.counts.add("damaged_blocks_refused", 1);
            let node = result.as_ref().map_or(node, |reply| reply.receipt.served_by);
            let host = &self.hosts[node.0 as usize];
            let is_damaged = host.has_damaged_segments || self.injector.uncopied.contains(&node);
            if !is_damaged && !host.troubles.failed() && host.forgot.is_none() {
                Err(Violation::safety("segments_are_durable", format!("node {node}: {refusal}")))
                    .unless_left_out()?;
            }
        }
        let response = result.map(|reply| Response { reply, fetched });
        self.end_stream_request(token, response.map_err(|problem| problem.applied));
        Ok(())
    }

    /// Ends a request with its response, or with the knowledge about its effect.
    pub(crate) fn end_stream_request(&mut self, token: u64, response: Result<Response, Applied>) {
        if let Some(client) = self.streams.pending.remove(&token).and_then(|pending| pending.client) {
            self.queue.push(self.now_us, Event::StreamTurn(client, Some(Box::new(CallResult(response)))));
        }
    }

    /// Runs the checkers of streams on the clients' history.
    pub(crate) fn check_streams(&mut self) -> Result<Verdict, Violation> {
        let history = &self.streams.shared.borrow().history;
        self.counts.add("stream_operations_judged", history.entries().len() as u64 - 1);
        streams::check(history)
    }
}

/// The end of a request, on its way to the client.
#[derive(Clone, Debug)]
pub struct CallResult(Result<Response, Applied>);
