//! Clients that increment counters, fields of maps and scores in leaderless keyspaces, through any node. They also
//! remove the increments of some keys, and give other keys a short time to live.
//!
//! Guarantee G-INCREMENTS, checked from outside ([`history`]): a sum has every increment that its session knows of,
//! unless a removal may have seen the increment. After the faults, no increment is left that a client saw and removed,
//! or that was made under a time to live.

mod history;
mod operations;

use std::collections::{BTreeMap, VecDeque};

use keyspace::{Outcome, QueryAnswer};
use node::{CatalogAnswer, CatalogOp, Input, Op, Options, Reply, ReplyBody, Request};
use types::{
    Applied, Contract, GroupId, NodeId, Problem, SessionToken,
    contract::{Ack, OnPartition, Read, Replication},
};

use crate::world::{
    World,
    dice::Dice,
    event::Event,
    failure::Violation,
    plan::{MS, Plan, SECOND},
};
use history::{KeyHistory, KeyUse};
use operations::{KEYSPACES, REMOVALS};

const TOKENS_FROM: u64 = 1 << 51;
/// Mean pause between a client's requests, in microseconds.
const PAUSE_US: u64 = 5 * MS;
/// Number of a key's first increments that may set its time to live. No later time hides an increment that survives.
const TIMED_INCREMENTS: u32 = 6;
/// Time after the first read of the finale by which everything has expired, in microseconds.
const LATE_US: u64 = 6 * SECOND;

/// A request. Keys are indexes of their histories.
#[derive(Clone, Copy, Debug)]
enum ClientOp {
    Create { keyspace: usize },
    Increment { key: usize, amount: u64, ttl_ms: Option<u64> },
    Remove { key: usize, way: u64 },
    ReadLast { key: usize },
}

#[derive(Clone, Debug)]
struct PendingRequest {
    client: usize,
    node: NodeId,
    client_op: ClientOp,
    session: SessionToken,
    /// The node's boot that received the request.
    boot: Option<u64>,
    timeout_ms: u64,
}

/// The clients that increment, and the histories of their keys.
#[derive(Debug)]
pub struct IncrementClients {
    dice: Dice,
    sessions: Vec<SessionToken>,
    pending: BTreeMap<u64, PendingRequest>,
    last_token: u64,
    /// Number of keyspaces that exist.
    exist: usize,
    keys: Vec<KeyHistory>,
    /// The key that is being incremented, for each keyspace and use.
    current: BTreeMap<(usize, KeyUse), usize>,
    /// Keys that the finale has yet to read.
    unread: VecDeque<usize>,
    /// Time of the finale's first read.
    first_read_us: Option<u64>,
}

impl IncrementClients {
    /// Creates as many clients as the plan says.
    pub fn new(dice: Dice, plan: &Plan) -> IncrementClients {
        IncrementClients {
            dice,
            sessions: vec![SessionToken::default(); plan.increment_clients as usize],
            pending: BTreeMap::new(),
            last_token: TOKENS_FROM,
            exist: 0,
            keys: Vec::new(),
            current: BTreeMap::new(),
            unread: VecDeque::new(),
            first_read_us: None,
        }
    }

    /// Whether a request belongs to one of these clients.
    pub fn owns(token: u64) -> bool {
        (TOKENS_FROM..2 * TOKENS_FROM).contains(&token)
    }

    /// Whether a client waits for a response, or reads of the finale are left.
    pub fn are_busy(&self) -> bool {
        !self.unread.is_empty() || !self.pending.is_empty()
    }

    /// Returns the requests that waited at a node in a boot that has just ended.
    pub fn waiting_at(&self, node: NodeId, boot: u64) -> Vec<u64> {
        let waiting = self.pending.iter().filter(|(_, asked)| asked.node == node && asked.boot == Some(boot));
        waiting.map(|(token, _)| *token).collect()
    }

    /// Returns the boot that received a request, and the request's time limit.
    pub fn overdue(&self, token: u64) -> Option<(u64, u64)> {
        self.pending.get(&token).and_then(|asked| Some((asked.boot?, asked.timeout_ms)))
    }

    /// Draws a client's next change.
    fn draw(&mut self) -> ClientOp {
        if self.exist < KEYSPACES.len() {
            return ClientOp::Create { keyspace: self.exist };
        }
        let keyspace = self.dice.below(KEYSPACES.len() as u64) as usize;
        let usage = self.dice.pick(&[KeyUse::Growing, KeyUse::Removed, KeyUse::Removed, KeyUse::Expiring]);
        let open = self.current.get(&(keyspace, usage)).copied().filter(|key| !self.keys[*key].is_full());
        let key = open.unwrap_or_else(|| {
            self.unread.push_back(self.keys.len());
            self.keys.push(KeyHistory::new(keyspace, usage));
            self.keys.len() - 1
        });
        self.current.insert((keyspace, usage), key);
        let history = &mut self.keys[key];
        if usage == KeyUse::Removed && self.dice.chance(80) {
            history.begin_removal();
            return ClientOp::Remove { key, way: self.dice.below(REMOVALS) };
        }
        let sets_time =
            usage == KeyUse::Expiring && history.count < TIMED_INCREMENTS && self.dice.chance(500);
        let ttl_ms = sets_time.then(|| self.dice.between(50, 600));
        ClientOp::Increment { key, amount: history.begin_increment(sets_time), ttl_ms }
    }

    fn keyspace_of(&self, client_op: ClientOp) -> usize {
        match client_op {
            ClientOp::Create { keyspace } => keyspace,
            ClientOp::Increment { key, .. } | ClientOp::Remove { key, .. } | ClientOp::ReadLast { key } => {
                self.keys[key].keyspace
            }
        }
    }

    fn request(&self, asked: &PendingRequest) -> Request {
        let (name, values) = KEYSPACES[self.keyspace_of(asked.client_op)];
        let op = match asked.client_op {
            ClientOp::Create { .. } => Op::Catalog(CatalogOp::Create(Contract {
                replication: Replication::Leaderless,
                on_partition: OnPartition::Accept,
                ack: Ack::Leader,
                read: Read::Causal,
                values,
                ..Contract::default()
            })),
            ClientOp::Increment { key, amount, ttl_ms } => operations::increment(values, key, amount, ttl_ms),
            ClientOp::Remove { key, way } => operations::removal(values, key, way),
            ClientOp::ReadLast { key } => operations::read(key),
        };
        Request {
            options: Options { session: asked.session.clone(), ..Options::default() },
            ..Request::new(name, op)
        }
    }

    /// Checks and records the response to a request for a key of `group`. `None` if the response does not fit the
    /// request.
    fn answered(
        &mut self,
        now_us: u64,
        asked: &PendingRequest,
        group: GroupId,
        reply: &Reply,
    ) -> Option<Result<(), Violation>> {
        let (client, session) = (asked.client, asked.session.vector(group));
        let seen = reply.receipt.session.vector(group);
        self.sessions[client].join(&reply.receipt.session);
        Some(match (asked.client_op, &reply.body) {
            (
                ClientOp::Increment { key, amount, .. },
                ReplyBody::Outcome(Outcome::Operated { answers, .. }),
            ) => {
                let sum = operations::sum_after(answers)?;
                self.keys[key].incremented(amount, sum, seen);
                self.keys[key].found(client, &session, sum)
            }
            (
                ClientOp::Remove { key, .. },
                ReplyBody::Outcome(Outcome::Operated { .. } | Outcome::Deleted { .. }),
            ) => {
                self.keys[key].removed(client, seen);
                Ok(())
            }
            (ClientOp::ReadLast { key }, ReplyBody::Answer(QueryAnswer::Value { row, .. })) => {
                let sum = operations::sum_in(row.as_ref())?;
                let is_late = now_us > *self.first_read_us.get_or_insert(now_us) + LATE_US;
                let history = &mut self.keys[key];
                let again =
                    history.found(client, &session, sum).and_then(|()| history.found_last(sum, is_late));
                again.map(|again| self.unread.extend(again.then_some(key)))
            }
            _ => return None,
        })
    }
}

impl World {
    pub(crate) fn start_increment_clients(&mut self) {
        for client in 0..self.increment_clients.sessions.len() {
            self.wake_increment_client(client, SECOND);
        }
    }

    fn wake_increment_client(&mut self, client: usize, mean_us: u64) {
        let delay = self.dice.delay_us(mean_us);
        self.queue.push(self.now_us + delay, Event::IncrementTurn(client));
    }

    /// Starts a client's next request.
    pub(crate) fn on_increment_turn(&mut self, client: usize) {
        let in_chaos = self.in_chaos();
        let may_read = !in_chaos && !self.increment_clients.unread.is_empty() && self.sums_agree();
        let nodes = self.remaining_nodes();
        let clients = &mut self.increment_clients;
        let mut session = clients.sessions[client].clone();
        let client_op = if in_chaos {
            clients.draw()
        } else if may_read && let Some(key) = clients.unread.pop_front() {
            clients.sessions.iter().for_each(|other| session.join(other));
            ClientOp::ReadLast { key }
        } else {
            return self.wake_increment_client(client, 20 * MS);
        };
        // A client that mostly stays with one node keeps working during a partition.
        let node =
            if clients.dice.chance(30) { clients.dice.pick(&nodes) } else { nodes[client % nodes.len()] };
        let timeout_ms = if in_chaos { clients.dice.pick(&[100, 500]) } else { 4_000 };
        clients.last_token += 1;
        let token = clients.last_token;
        clients
            .pending
            .insert(token, PendingRequest { client, node, client_op, session, boot: None, timeout_ms });
        let delay = self.dice.delay_us(self.plan.network.latency_us);
        self.queue.push(self.now_us + delay, Event::Request { node, token });
    }

    /// Whether all nodes have seen the same changes of these keyspaces, and have identical copies.
    fn sums_agree(&self) -> bool {
        KEYSPACES.iter().all(|(name, _)| self.copies_of_agree(name))
    }

    /// Delivers a request to its node.
    pub(crate) fn on_increment_request(&mut self, node: NodeId, token: u64) -> Result<(), Violation> {
        let (now, host) = (self.now(node), &self.hosts[node.0 as usize]);
        if host.process.is_none() {
            self.lose_increment_request(token, Applied::NotApplied);
            return Ok(());
        }
        let Some(asked) = self.increment_clients.pending.get_mut(&token) else { return Ok(()) };
        asked.boot = Some(host.boot);
        let asked = asked.clone();
        let request = self.increment_clients.request(&asked);
        self.trace.line(self.now_us, format_args!("node {node} is asked ({token}): {request:?}"));
        self.queue.push(self.overdue_us(node, asked.timeout_ms), Event::Overdue { node, token });
        self.input_or_stop(
            node,
            Input::Client { token, request, deadline_ms: now.mono_ms + asked.timeout_ms },
        )
    }

    /// Ends a request that has no result. `applied` states what is known about its effect.
    pub(crate) fn lose_increment_request(&mut self, token: u64, applied: Applied) {
        let clients = &mut self.increment_clients;
        let Some(asked) = clients.pending.remove(&token) else { return };
        match (asked.client_op, applied) {
            (ClientOp::Increment { key, amount, .. }, Applied::NotApplied) => {
                clients.keys[key].increment_refused(amount);
            }
            (ClientOp::Remove { key, .. }, Applied::NotApplied) => clients.keys[key].removal_refused(),
            (ClientOp::ReadLast { key }, _) => clients.unread.push_back(key),
            _ => {}
        }
        self.wake_increment_client(asked.client, 10 * MS);
    }

    /// Checks and records a node's response.
    pub(crate) fn on_increment_reply(
        &mut self,
        token: u64,
        result: &Result<Reply, Problem>,
    ) -> Result<(), Violation> {
        let Some(asked) = self.increment_clients.pending.get(&token).cloned() else {
            return Err(Violation::safety("one_reply", format!("request {token} was answered twice")));
        };
        let reply = match result {
            Ok(reply) => reply,
            Err(problem) => {
                self.lose_increment_request(token, problem.applied);
                return Ok(());
            }
        };
        // In a swarm, these clients would take most of the time.
        self.wake_increment_client(
            asked.client,
            if self.plan.swarm.is_some() { 8 * PAUSE_US } else { PAUSE_US },
        );
        self.counts.add("operations_judged", 1);
        let clients = &mut self.increment_clients;
        clients.pending.remove(&token);
        let keyspace = clients.keyspace_of(asked.client_op);
        if let ReplyBody::Catalog(CatalogAnswer::Created { .. }) = reply.body {
            clients.exist = clients.exist.max(keyspace + 1);
            return Ok(());
        }
        let mut running = self.hosts.iter().filter_map(|host| host.process.as_ref());
        let group = running.find_map(|process| process.node.known_keyspace_group(KEYSPACES[keyspace].0));
        let checked = group.and_then(|group| clients.answered(self.now_us, &asked, group, reply));
        checked.unwrap_or_else(|| {
            Err(Violation::safety("answers_fit", format!("request {token} got {:?}", reply.body)))
        })
    }
}
