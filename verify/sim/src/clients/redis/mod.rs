//! Clients of Redis programs. They send the requests that the Redis API sends to its node, and follow the API's steps
//! for blocking commands.

mod atomic;
mod client;
mod collections;
mod counter;
mod expiring;
mod journals;
mod queues;
mod registers;

use std::{cell::RefCell, collections::BTreeMap, rc::Rc};

use node::{Input, Reply, Request};
use types::{Applied, NodeId, Problem};

use client::{Call, Client, ClientContext, Response};
use queues::Queue;

use super::procedure::Procedure;
use crate::{
    checks::redis::RedisChecks,
    world::{
        Options, World,
        dice::Dice,
        event::Event,
        failure::Violation,
        plan::{KEYSPACES, Plan, SECOND},
    },
};

/// The keyspace, which the configuration creates.
pub(crate) const KEYSPACE: &str = KEYSPACES[0];
const TOKENS_FROM: u64 = 1 << 50;

/// A request without a response yet.
#[derive(Debug)]
struct PendingCall {
    call: Call,
    client: usize,
    /// The node's boot that received the request.
    boot: Option<u64>,
}

/// The Redis clients, their pending requests and their checkers.
#[derive(Debug)]
pub struct RedisClients {
    pub(crate) checks: Rc<RefCell<RedisChecks>>,
    shared: Rc<RefCell<ClientContext>>,
    /// The clients that have not finished, by number.
    procedures: BTreeMap<usize, Procedure<()>>,
    pending: BTreeMap<u64, PendingCall>,
}

impl RedisClients {
    /// Creates the clients, if the plan has them.
    pub fn new(dice: Dice, plan: &Plan, options: &Options) -> RedisClients {
        let checks = Rc::new(RefCell::new(RedisChecks::new(plan)));
        let shared = Rc::new(RefCell::new(ClientContext::new(dice)));
        let client = || Client::new(shared.clone(), checks.clone(), plan, options);
        let procedures = [
            Procedure::new(finale(client())),
            Procedure::new(writer(client())),
            Procedure::new(writer(client())),
            Procedure::new(collections::run(client())),
            Procedure::new(journals::run(client())),
            Procedure::new(expiring::run(client(), 1..700)),
            Procedure::new(expiring::run(client(), 700..6_000)),
            Procedure::new(queues::producer(client())),
            Procedure::new(queues::backlog(client())),
        ];
        let workers =
            [Queue::Jobs, Queue::Jobs, Queue::Jobs, Queue::Moved, Queue::Moved, Queue::Stream, Queue::Stream];
        let workers = workers.map(|queue| Procedure::new(queues::worker(client(), queue)));
        let procedures = procedures.into_iter().chain(workers).filter(|_| plan.redis).enumerate().collect();
        RedisClients { checks, shared, procedures, pending: BTreeMap::new() }
    }

    /// Whether a request belongs to one of these clients.
    pub fn owns(token: u64) -> bool {
        (TOKENS_FROM..2 * TOKENS_FROM).contains(&token)
    }

    /// Whether a client has not finished.
    pub fn are_busy(&self) -> bool {
        !self.procedures.is_empty()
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

/// Changes and reads the keys that several clients share.
async fn writer(client: Client) {
    while client.think().await {
        match client.below(10) {
            0..5 => registers::burst(&client).await,
            5..7 => counter::burst(&client).await,
            _ => atomic::write_and_read(&client).await,
        }
    }
}

/// Creates the stream's group, and completes the histories once the other clients have finished.
async fn finale(client: Client) {
    queues::create_group(&client).await;
    client.shared.borrow_mut().is_prepared = true;
    while !client.shared.borrow().is_alone {
        client.pause(SECOND / 20).await;
    }
    registers::read_all(&client).await;
    counter::burst(&client).await;
    queues::read_remaining(&client).await;
}

impl World {
    /// Schedules the first turn of each client.
    pub(crate) fn start_redis_clients(&mut self) {
        for client in self.redis.procedures.keys() {
            self.queue.push(SECOND / 4, Event::RedisTurn(*client));
        }
    }

    /// Runs a client until it waits for a response or a time.
    pub(crate) fn on_redis_turn(&mut self, client: usize) -> Result<(), Violation> {
        let Some(mut procedure) = self.redis.procedures.remove(&client) else { return Ok(()) };
        {
            let mut shared = self.redis.shared.borrow_mut();
            (shared.now_us, shared.nodes) = (self.now_us, self.remaining_nodes());
            shared.is_alone = self.redis.procedures.is_empty() && !self.awaits_moves();
        }
        if procedure.resume().is_pending() {
            self.redis.procedures.insert(client, procedure);
        }
        let mut shared = self.redis.shared.borrow_mut();
        if let Some(at_us) = shared.wake_us.take() {
            self.queue.push(at_us, Event::RedisTurn(client));
        }
        for (token, call) in shared.calls.drain(..) {
            self.counts.operations += 1;
            let delay_us = self.dice.delay_us(self.plan.network.latency_us);
            self.queue.push(self.now_us + delay_us, Event::Request { node: call.node, token });
            self.redis.pending.insert(token, PendingCall { call, client, boot: None });
        }
        shared.violation.take().map_or(Ok(()), Err)
    }

    /// Delivers a request to its node.
    pub(crate) fn on_redis_request(&mut self, node: NodeId, token: u64) -> Result<(), Violation> {
        let (now, host) = (self.now(node), &self.hosts[node.0 as usize]);
        let Some(pending) = self.redis.pending.get_mut(&token).filter(|_| host.process.is_some()) else {
            self.end_redis_request(token, Err(Applied::NotApplied));
            return Ok(());
        };
        pending.boot = Some(host.boot);
        let (request, timeout_ms) =
            (Request::new(KEYSPACE, pending.call.op.clone()), pending.call.timeout_ms);
        self.note(format_args!("node {node} is asked ({token}): {:?}", request.op));
        self.queue.push(self.overdue_us(node, timeout_ms), Event::Overdue { node, token });
        if self.read_without_poll(node, token, &request)? {
            return Ok(());
        }
        self.input_or_stop(node, Input::Client { token, request, deadline_ms: now.mono_ms + timeout_ms })
    }

    /// Passes a response to its client.
    pub(crate) fn on_redis_reply(
        &mut self,
        token: u64,
        result: Result<Reply, Problem>,
    ) -> Result<(), Violation> {
        if !self.redis.pending.contains_key(&token) {
            return Err(Violation::safety("one_reply", format!("request {token} was answered twice")));
        }
        self.counts.operations_ok += u64::from(result.is_ok());
        self.end_redis_request(token, result.map(|reply| reply.body).map_err(|problem| problem.applied));
        Ok(())
    }

    /// Ends a request with its response, or with the knowledge about its effect.
    pub(crate) fn end_redis_request(&mut self, token: u64, response: Response) {
        if let Some(pending) = self.redis.pending.remove(&token) {
            self.redis.shared.borrow_mut().responses.insert(token, response);
            self.queue.push(self.now_us, Event::RedisTurn(pending.client));
        }
    }
}
