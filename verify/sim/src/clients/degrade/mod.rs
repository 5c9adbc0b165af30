//! Clients of a keyspace with `on_partition = degrade`. They read and write on all sides of a partition, with and
//! without a named level, repeat requests on other sides, settle differences, spend reservations and alter the
//! contract. [`crate::checks::degrade`] checks every response.

mod requests;
mod sent;

use std::collections::{BTreeMap, VecDeque};

use keyspace::{
    Command, Outcome,
    provisional::{Decision, ProvisionalCommand, ProvisionalId},
};
use node::{CatalogOp, Input, Op, Reply, ReplyBody, Request, degrade::LookupAnswer};
use types::{
    Applied, Contract, ErrorCode, NodeId, Problem, SessionToken,
    contract::{Ack, Read, Reconcile},
};

pub use sent::SentRequest;

use crate::{
    machine::host::Host,
    world::{
        World,
        dice::Dice,
        event::Event,
        failure::Violation,
        plan::{KEYSPACES, MS, Plan, SECOND},
    },
};

/// Name of the keyspace.
pub const NAME: &str = "orders";
/// The shortest wait that a contract allows, in milliseconds.
pub const DEGRADE_AFTER_MS: u64 = 3_000;
const TOKENS_FROM: u64 = 1 << 54;
/// Time for which clients continue after the faults, so that they meet the last reconciliation.
const AFTER_HEAL_US: u64 = SECOND;
/// Factor by which clients pause longer while no node is degraded or has just been, which keeps seeds cheap.
const CALM_PAUSES: u64 = 10;

#[derive(Clone, Debug, Default)]
struct Client {
    /// Token of the request that the client waits for.
    waiting: Option<u64>,
    /// The node of the last request.
    node: Option<NodeId>,
    /// Token of a request that the client sends again.
    again: Option<u64>,
    session: SessionToken,
    own_writes: Vec<ProvisionalId>,
}

/// Stage of the keyspace, as its clients know it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum KeyspaceStage {
    Missing,
    Created,
    Deleted,
}

/// The clients of the keyspace, and all their requests.
#[derive(Debug)]
pub struct DegradeClients {
    dice: Dice,
    clients: Vec<Client>,
    keys: u64,
    /// The first contract. Clients alter only its behaviour in a partition.
    pub contract: Contract,
    /// Every rule that a contract may have had.
    pub rules: Vec<Reconcile>,
    /// Whether the last alteration was to `on_partition = reject`.
    rejects: bool,
    life: KeyspaceStage,
    /// Virtual time from which clients delete the keyspace, in the few worlds where they do.
    delete_us: Option<u64>,
    /// All requests by token.
    pub sent: BTreeMap<u64, SentRequest>,
    idempotency_keys: u64,
    /// The revision in the last response that had one.
    revision: u64,
    accepted: Vec<ProvisionalId>,
    /// The last list of differences that any client read.
    differences: Vec<Decision>,
    /// Remaining reads of the finale, once they have begun.
    tasks: Option<VecDeque<(NodeId, Request)>>,
    /// Virtual time at which clients stop sending random requests.
    until_us: u64,
    /// Virtual time until which clients send at their full rate.
    busy_until_us: u64,
}

impl DegradeClients {
    /// Creates as many clients as the plan says.
    pub fn new(mut dice: Dice, plan: &Plan) -> DegradeClients {
        let contract = requests::contract(&mut dice);
        DegradeClients {
            clients: vec![Client::default(); plan.degraders as usize],
            keys: plan.keys,
            contract,
            rules: contract.reconcile.into_iter().collect(),
            rejects: false,
            life: KeyspaceStage::Missing,
            delete_us: dice.chance(40).then(|| plan.healed_us() - dice.below(plan.chaos_us / 3)),
            sent: BTreeMap::new(),
            idempotency_keys: 0,
            revision: 1,
            accepted: Vec::new(),
            differences: Vec::new(),
            tasks: None,
            until_us: plan.healed_us() + AFTER_HEAL_US,
            busy_until_us: 1_500 * MS,
            dice,
        }
    }

    /// Whether a request belongs to one of these clients.
    pub fn owns(token: u64) -> bool {
        (TOKENS_FROM..2 * TOKENS_FROM).contains(&token)
    }

    /// Whether a client waits for a response, or has requests left to send.
    pub fn are_busy(&self, now_us: u64) -> bool {
        let last = if self.delete_us.is_some() { KeyspaceStage::Deleted } else { KeyspaceStage::Created };
        let has_work =
            now_us < self.until_us || self.life != last || self.tasks.iter().any(|tasks| !tasks.is_empty());
        self.clients.iter().any(|client| has_work || client.waiting.is_some())
    }

    /// Returns the requests that waited at a node in a boot that has just ended.
    pub fn waiting_at(&self, node: NodeId, boot: u64) -> Vec<u64> {
        let waiting = self.clients.iter().filter_map(|client| client.waiting);
        waiting.filter(|token| (self.sent[token].node, self.sent[token].boot) == (node, Some(boot))).collect()
    }

    /// Returns the boot that received a waiting request, and the request's time limit.
    pub fn overdue(&self, token: u64) -> Option<(u64, u64)> {
        let sent = self.client_of(token).map(|_| &self.sent[&token])?;
        Some((sent.boot?, sent.timeout_ms))
    }

    /// Adds the reads of the finale, through every remaining node.
    pub fn begin_last_reads(&mut self, hosts: &[Host]) {
        let hosts = hosts.iter().filter(|host| !host.gone && self.life == KeyspaceStage::Created);
        self.tasks =
            Some(hosts.flat_map(|host| self.last_reads().into_iter().map(|read| (host.id, read))).collect());
    }

    /// Adapts the request of an ordinary client to a world with these clients: the keyspaces that it creates degrade,
    /// and it names its levels. All checks of those keyspaces then show that a named level is as strong as under
    /// `reject`.
    pub fn with_named_level(&self, mut request: Request) -> Request {
        if self.clients.is_empty() || !KEYSPACES.contains(&request.keyspace.as_str()) {
            return request;
        }
        let options = &mut request.options;
        options.may_degrade = true;
        match &mut request.op {
            Op::Catalog(CatalogOp::Create(contract)) => {
                *contract = requests::degrading(*contract, Reconcile::Apply)
            }
            Op::Query(_) => options.read = options.read.or(Some(Read::Strong)),
            Op::Command(_) | Op::Once(..) => options.ack = options.ack.or(Some(Ack::Quorum)),
            _ => {}
        }
        request
    }

    fn client_of(&self, token: u64) -> Option<usize> {
        self.clients.iter().position(|client| client.waiting == Some(token))
    }

    /// Chooses a node: mostly one that is degraded or has a leader, since the others only let requests wait.
    fn choose(&mut self, client: usize, hosts: &[Host], nodes: &[NodeId]) -> (NodeId, bool) {
        let (mut degraded, mut led) = (Vec::new(), Vec::new());
        for (id, node) in hosts.iter().filter_map(|host| Some((host.id, &host.process.as_ref()?.node))) {
            let Some(group) = node.known_keyspace_group(NAME) else { continue };
            degraded.extend(node.degraded(group).map(|_| id));
            led.extend(node.raft(group).and_then(|raft| raft.leader()).map(|_| id));
        }
        let node = match (self.dice.below(20), self.clients[client].node) {
            (0..6, Some(last)) => last,
            (0..15, _) if !degraded.is_empty() => self.dice.pick(&degraded),
            (0..19, _) if !led.is_empty() => self.dice.pick(&led),
            _ => self.dice.pick(nodes),
        };
        (node, degraded.contains(&node))
    }

    /// Returns a client's next request with its node; `None` if the client has nothing to do.
    fn next(
        &mut self,
        client: usize,
        now_us: u64,
        hosts: &[Host],
        nodes: &[NodeId],
    ) -> Option<(NodeId, Request)> {
        let (node, is_degraded) = self.choose(client, hosts, nodes);
        if is_degraded {
            self.busy_until_us = now_us + SECOND;
        }
        let catalog = |op| (client == 0).then(|| (node, requests::request(Op::Catalog(op))));
        match (self.life, self.clients[client].again.take()) {
            (KeyspaceStage::Missing, _) => catalog(CatalogOp::Create(self.contract)),
            (KeyspaceStage::Created, _)
                if client == 0 && self.delete_us.is_some_and(|at_us| now_us >= at_us) =>
            {
                catalog(CatalogOp::Delete { version: None })
            }
            _ if now_us >= self.until_us => self.tasks.as_mut()?.pop_front(),
            (_, Some(token)) => {
                let sent = &self.sent[&token];
                // A reservation belongs to one node.
                let is_bound = matches!(sent.command(), Some(Command::Provisional(_)));
                Some((if is_bound { sent.node } else { node }, sent.request.clone()))
            }
            _ if self.rejects && !is_degraded && self.dice.chance(50) => Some((node, self.alter())),
            _ => Some((node, self.draw(is_degraded))),
        }
    }

    /// Sends a request in the client's session. Returns its token.
    fn send(&mut self, client: usize, now_us: u64, node: NodeId, mut request: Request) -> u64 {
        let (token, client) = (TOKENS_FROM + self.sent.len() as u64, &mut self.clients[client]);
        if client.node != Some(node) && self.dice.chance(700) {
            *client = Client::default();
        }
        (client.waiting, client.node) = (Some(token), Some(node));
        // Without positions in the request, those in the receipt name exactly the state behind the response.
        let is_causal = request.options.read == Some(Read::Causal);
        request.options.session = client.session.iter().filter(|_| is_causal).collect();
        for (log, writes) in client.session.vectors() {
            request.options.session.see_vector(log, writes);
        }
        request.options.request_id = token.to_string();
        let timeout_ms = if self.tasks.is_some() { 2_000 } else { self.dice.pick(&[60, 100, 100, 200, 600]) };
        let (own_writes, lengths) = (client.own_writes.clone(), Vec::new());
        let sent = SentRequest {
            node,
            request,
            timeout_ms,
            sent_us: now_us,
            boot: None,
            lengths,
            own_writes,
            is_refused: false,
        };
        self.sent.insert(token, sent);
        token
    }

    fn learn(&mut self, client: usize, token: u64, reply: &Reply) {
        let client = &mut self.clients[client];
        client.session.join(&reply.receipt.session);
        self.revision = reply.receipt.revision.unwrap_or(self.revision).max(1);
        match (&self.sent[&token].request.op, &reply.body) {
            (Op::Catalog(CatalogOp::Create(_)), _) => self.life = KeyspaceStage::Created,
            (Op::Catalog(CatalogOp::Delete { .. }), _) => self.life = KeyspaceStage::Deleted,
            (_, ReplyBody::Provisional(accepted)) => {
                self.accepted.push(accepted.id);
                client.own_writes.extend(accepted.drawn.is_none().then_some(accepted.id));
            }
            (_, ReplyBody::Lookup(answer)) => {
                if let LookupAnswer::Differences { differences, .. } = &**answer {
                    self.differences = differences.iter().map(|difference| difference.decision).collect();
                }
            }
            _ => {}
        }
    }
}

impl World {
    /// Schedules the first turn of each client.
    pub(crate) fn start_degraders(&mut self) {
        for client in 0..self.degraders.clients.len() {
            self.queue.push(SECOND / 2, Event::DegraderTurn(client));
        }
    }

    fn wake_degrader(&mut self, client: usize) {
        let mean_us = match self.degraders.tasks {
            Some(_) => 2 * MS,
            None if self.now_us < self.degraders.busy_until_us => self.plan.think_us,
            None => self.plan.think_us * CALM_PAUSES,
        };
        self.queue.push(self.now_us + self.degraders.dice.delay_us(mean_us), Event::DegraderTurn(client));
    }

    /// Starts a client's next request.
    pub(crate) fn on_degrader_turn(&mut self, client: usize) {
        let Some((node, request)) = self.degraders.next(client, self.now_us, &self.hosts, &self.endpoints)
        else {
            return self.wake_degrader(client);
        };
        self.counts.operations += 1;
        let token = self.degraders.send(client, self.now_us, node, request);
        let delay = self.dice.delay_us(self.plan.network.latency_us);
        self.queue.push(self.now_us + delay, Event::Request { node, token });
    }

    /// Delivers a request to its node.
    pub(crate) fn on_degrader_request(&mut self, node: NodeId, token: u64) -> Result<(), Violation> {
        let (now, host) = (self.now(node), &self.hosts[node.0 as usize]);
        let Some(sent) = self.degraders.sent.get_mut(&token).filter(|_| host.process.is_some()) else {
            self.lose_degrader(token, Applied::NotApplied);
            return Ok(());
        };
        sent.boot = Some(host.boot);
        sent.lengths = self.degradable.iter().map(|shard| shard.length(host)).collect();
        let (request, timeout_ms) = (sent.request.clone(), sent.timeout_ms);
        self.note(format_args!("node {node} is asked ({token}): {request:?}"));
        self.queue.push(self.overdue_us(node, timeout_ms), Event::Overdue { node, token });
        self.input_or_stop(node, Input::Client { token, request, deadline_ms: now.mono_ms + timeout_ms })
    }

    /// Ends a request that got an error or no response.
    pub(crate) fn lose_degrader(&mut self, token: u64, applied: Applied) {
        let Some(client) = self.degraders.client_of(token) else { return };
        let sent = self.degraders.sent.get_mut(&token).expect("it was sent");
        sent.is_refused = applied == Applied::NotApplied;
        if let Some(tasks) = &mut self.degraders.tasks {
            tasks.push_back((sent.node, sent.request.clone()));
        }
        self.end_degrader(client, token, 600);
    }

    /// Ends a request. With an idempotency key, it is repeated with this probability.
    fn end_degrader(&mut self, client: usize, token: u64, again_per_mille: u64) {
        let DegradeClients { clients, sent, dice, .. } = &mut self.degraders;
        let repeats = sent[&token].idempotency_key().is_some() && dice.chance(again_per_mille);
        (clients[client].waiting, clients[client].again) = (None, repeats.then_some(token));
        self.wake_degrader(client);
    }

    /// Checks and records a node's response.
    pub(crate) fn on_degrader_reply(
        &mut self,
        token: u64,
        result: &Result<Reply, Problem>,
    ) -> Result<(), Violation> {
        let Some(client) = self.degraders.client_of(token) else {
            return Err(Violation::safety("one_reply", format!("request {token} was answered twice")));
        };
        let sent = &self.degraders.sent[&token];
        let reply = match result {
            Ok(reply) => reply,
            Err(problem) => {
                let deletes = matches!(sent.request.op, Op::Catalog(CatalogOp::Delete { .. }));
                if deletes && problem.code == ErrorCode::KeyspaceNotFound {
                    self.degraders.life = KeyspaceStage::Deleted;
                }
                self.lose_degrader(token, problem.applied);
                return Ok(());
            }
        };
        self.check_degraders_reply(sent, reply)?;
        self.counts.operations_ok += 1;
        if let Some(name) = counter_of(sent, reply) {
            self.counts.add(name, 1);
        }
        self.degraders.learn(client, token, reply);
        self.end_degrader(client, token, 400);
        Ok(())
    }
}

/// Returns the counter that shows how often a run had such a response.
fn counter_of(sent: &SentRequest, reply: &Reply) -> Option<&'static str> {
    let is_degraded = reply.receipt.degraded.is_some();
    let undoes = matches!(sent.command(), Some(Command::Provisional(ProvisionalCommand::Undo { .. })));
    match &reply.body {
        ReplyBody::Answer(_) if is_degraded => Some("degraded_reads"),
        ReplyBody::Provisional(accepted) if is_degraded && accepted.drawn.is_some() => Some("degraded_draws"),
        ReplyBody::Outcome(Outcome::Put { .. } | Outcome::Deleted { .. } | Outcome::Operated { .. })
            if undoes =>
        {
            Some("undone")
        }
        _ => None,
    }
}
