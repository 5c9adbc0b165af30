//! Clients of a keyspace with `replication = leaderless`. They add marks to a few sets, remove some, read and list,
//! through any node, with sessions that move from node to node.
//!
//! Guarantee G-LEADERLESS, checked from outside: a response to a session has every mark that the session knows of, and
//! the marks that the writers of these knew of. After the faults all nodes show the same sets. Every acknowledged mark
//! is there unless a client removed it, and no removed mark is back. The clients also set registers of another such
//! keyspace ([`crate::clients::leaderless::registers`]), some with a time to live
//! ([`crate::clients::leaderless::expiry`]), and siblings of a third ([`crate::clients::leaderless::siblings`]).

mod copies;
mod expiry;
pub(crate) mod marks;
mod ops;
pub(super) mod registers;
pub(super) mod siblings;
mod staleness;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use keyspace::{Command, Expect, KeyRange, Outcome, Query, QueryAnswer};
use node::{CatalogAnswer, CatalogOp, Input, Op, Options, Reply, ReplyBody, Request};
use types::{
    Applied, Contract, Guarantee, NodeId, Problem, SessionToken,
    contract::{Ack, Copies, OnPartition, Read, Replication, Values},
};
use values::{Answer, Operation, ReadResult, Refusal};

use crate::{
    clients::leaderless::{
        expiry::ExpiryChecker,
        marks::{KEYS, Mark, listed, name, whole},
        ops::ClientOp,
        registers::Registers,
        siblings::Siblings,
    },
    world::{
        World,
        dice::Dice,
        event::Event,
        failure::Violation,
        plan::{MS, Plan},
    },
};

/// The keyspaces, each with the kind of its values.
const KEYSPACES: [(&str, Values); 3] =
    [(marks::KEYSPACE, Values::Set), (registers::NAME, Values::Register), (siblings::NAME, Values::Siblings)];
const TOKENS_FROM: u64 = 1 << 53;

#[derive(Clone, Debug)]
struct PendingRequest {
    token: u64,
    node: NodeId,
    client_op: ClientOp,
    /// The node's boot that received the request.
    boot: Option<u64>,
    timeout_ms: u64,
    /// Whether the request belongs to the finale and has the sessions of all clients.
    last: bool,
    /// Marks acknowledged before a node received the request.
    due: BTreeSet<Mark>,
    /// Marks removed before that.
    gone: BTreeSet<Mark>,
    taken_us: u64,
    /// Whether the request is a change that a majority must have, or a read that merges the copies of a majority
    /// and has no session.
    of_quorum: bool,
}

#[derive(Clone, Debug, Default)]
struct Client {
    asked: Option<PendingRequest>,
    session: SessionToken,
    known: BTreeSet<Mark>,
}

/// The clients of keyspaces whose copies merge, and the changes that they made.
#[derive(Debug)]
pub struct LeaderlessClients {
    dice: Dice,
    clients: Vec<Client>,
    /// Number of keyspaces that exist.
    exist: usize,
    pub(crate) registers: Registers,
    siblings: Siblings,
    ending: ExpiryChecker,
    last_token: u64,
    /// The marks that the writer of each mark knew.
    causes: BTreeMap<Mark, BTreeSet<Mark>>,
    /// Time of the acknowledgement of each mark.
    acknowledged: BTreeMap<Mark, u64>,
    /// Marks that were added, although the request failed because too few copies had them by its deadline. No
    /// session contains these marks.
    made: BTreeSet<Mark>,
    /// Marks that a majority had when they were acknowledged.
    on_quorum: BTreeSet<Mark>,
    /// Marks whose removal a client has requested.
    doomed: BTreeSet<Mark>,
    /// Marks that existed and were removed.
    removed: BTreeSet<Mark>,
    /// Remaining reads of the finale, each with the node to ask.
    tasks: VecDeque<(NodeId, ClientOp)>,
    operations: u64,
    copies: Option<u32>,
    by_majority: bool,
}

impl LeaderlessClients {
    /// Creates as many clients as the plan says.
    pub fn new(dice: Dice, plan: &Plan) -> LeaderlessClients {
        LeaderlessClients {
            dice,
            clients: vec![Client::default(); plan.leaderless_clients as usize],
            exist: 0,
            registers: Registers::default(),
            siblings: Siblings::default(),
            ending: ExpiryChecker::default(),
            last_token: TOKENS_FROM,
            causes: BTreeMap::new(),
            acknowledged: BTreeMap::new(),
            made: BTreeSet::new(),
            on_quorum: BTreeSet::new(),
            doomed: BTreeSet::new(),
            removed: BTreeSet::new(),
            tasks: VecDeque::new(),
            operations: 0,
            copies: plan.copies,
            by_majority: plan.by_majority,
        }
    }

    /// Returns the number of clients.
    pub fn count(&self) -> usize {
        self.clients.len()
    }

    /// Whether a request belongs to one of these clients.
    pub fn owns(token: u64) -> bool {
        (TOKENS_FROM..2 * TOKENS_FROM).contains(&token)
    }

    /// Whether a client waits for a response, or reads of the finale are left.
    pub fn are_busy(&self) -> bool {
        !self.tasks.is_empty() || self.clients.iter().any(|client| client.asked.is_some())
    }

    /// Returns the requests that waited at a node in a boot that has just ended.
    pub fn waiting_at(&self, node: NodeId, boot: u64) -> Vec<u64> {
        let asked = self.clients.iter().filter_map(|client| client.asked.as_ref());
        asked
            .filter(|asked| asked.node == node && asked.boot == Some(boot))
            .map(|asked| asked.token)
            .collect()
    }

    /// Adds the reads of the finale: every key, and a list of all keys, through each of these nodes.
    pub fn begin_last(&mut self, nodes: &[NodeId]) {
        if !self.clients.is_empty() {
            let reads =
                || (0..KEYS).map(ClientOp::Read).chain((0..registers::KEYS).map(ClientOp::ReadRegister));
            let reads = || reads().chain((0..siblings::KEYS).map(ClientOp::ReadSiblings));
            let reads =
                || reads().chain((0..expiry::KEYS).map(ClientOp::ReadForTime)).chain([ClientOp::List]);
            self.tasks = nodes.iter().flat_map(|node| reads().map(|client_op| (*node, client_op))).collect();
        }
    }

    /// Returns the number of operations checked.
    pub fn operations(&self) -> u64 {
        self.operations
    }

    fn of(&mut self, token: u64) -> Option<usize> {
        self.clients.iter().position(|client| client.asked.as_ref().is_some_and(|asked| asked.token == token))
    }

    /// Draws a client's next request, or takes one of the finale. `None` if the client has nothing to do.
    fn next(&mut self, client: usize, nodes: &[NodeId], in_chaos: bool) -> Option<(NodeId, u64)> {
        let any = self.dice.pick(nodes);
        let (node, client_op) = match self.tasks.pop_front() {
            task if self.exist < KEYSPACES.len() => {
                task.into_iter().for_each(|task| self.tasks.push_front(task));
                (any, ClientOp::Create(self.exist))
            }
            Some((node, client_op)) => (node, client_op),
            None if !in_chaos => return None,
            None => (any, self.draw(client)),
        };
        self.last_token += 1;
        let (token, last) = (self.last_token, !in_chaos);
        let of_quorum =
            in_chaos && matches!(client_op, ClientOp::Add(_) | ClientOp::Read(_)) && self.dice.below(3) == 0;
        let timeout_ms = if in_chaos { self.dice.pick(&[100, 500, 2_000]) } else { 4_000 };
        self.clients[client].asked = Some(PendingRequest {
            token,
            node,
            client_op,
            boot: None,
            timeout_ms,
            last,
            due: BTreeSet::new(),
            gone: BTreeSet::new(),
            taken_us: 0,
            of_quorum,
        });
        Some((node, token))
    }

    fn draw(&mut self, client: usize) -> ClientOp {
        match self.dice.below(16) {
            0 => return ClientOp::SetForTime(self.dice.below(expiry::KEYS)),
            1..4 => return ClientOp::Set(self.dice.below(registers::KEYS)),
            4 | 5 => return ClientOp::ReadSiblings(self.dice.below(siblings::KEYS)),
            6 | 7 => {
                let (key, has_read) = (self.dice.below(siblings::KEYS), self.dice.below(4) > 0);
                self.siblings.write(client, self.last_token + 1, key, has_read);
                return ClientOp::Beside(key);
            }
            _ => {}
        }
        let key = self.dice.below(KEYS);
        let known: Vec<Mark> = self.clients[client].known.iter().cloned().collect();
        match self.dice.below(100) {
            0..45 => {
                let mark = (key, format!("m{}", self.last_token + 1 - TOKENS_FROM));
                self.causes.insert(mark.clone(), self.clients[client].known.clone());
                ClientOp::Add(mark)
            }
            45..55 if !known.is_empty() => {
                let mark = known[self.dice.below(known.len() as u64) as usize].clone();
                self.doomed.insert(mark.clone());
                ClientOp::Remove(mark)
            }
            90..100 => ClientOp::List,
            _ => ClientOp::Read(key),
        }
    }

    fn request(&self, client: usize) -> Request {
        let Client { asked: Some(asked), session, .. } = &self.clients[client] else {
            unreachable!("it asks")
        };
        let operate = |(key, member): &Mark, operation: fn(Vec<Vec<u8>>) -> Operation| {
            let operations = vec![operation(vec![member.as_bytes().to_vec()])];
            Op::Command(Command::Operate { key: name(*key), operations, expect: Expect::Anything })
        };
        let op = match &asked.client_op {
            // A client that sets a register has no session, so no node needs to wait for earlier changes.
            ClientOp::Set(key) => {
                return Request::new(registers::NAME, registers::op(*key, Some(asked.token)));
            }
            // The request contains the context that the client has read.
            ClientOp::Beside(_) => return Request::new(siblings::NAME, self.siblings.write_op(asked.token)),
            ClientOp::SetForTime(key) => {
                return Request::new(expiry::NAME, expiry::set_op(*key, asked.token));
            }
            ClientOp::ReadForTime(key) => expiry::read_op(*key),
            ClientOp::ReadRegister(key) => registers::op(*key, None),
            ClientOp::ReadSiblings(key) => siblings::read_op(*key),
            ClientOp::Create(number) => Op::Catalog(CatalogOp::Create(Contract {
                replication: Replication::Leaderless,
                on_partition: if self.by_majority { OnPartition::Reject } else { OnPartition::Accept },
                ack: if self.by_majority { Ack::Quorum } else { Ack::Leader },
                read: Read::Causal,
                values: KEYSPACES[*number].1,
                replicas: self.copies,
                ..Contract::default()
            })),
            ClientOp::Add(mark) => operate(mark, |members| Operation::Insert { members }),
            ClientOp::Remove(mark) => operate(mark, |members| Operation::Remove { members }),
            ClientOp::Read(key) => Op::Query(Query::Value { key: name(*key), part: whole() }),
            ClientOp::List => {
                let limit = types::limits::RANGE_ITEMS_MAX;
                Op::Query(Query::Range {
                    range: KeyRange::default(),
                    limit,
                    keys_only: false,
                    descending: false,
                })
            }
        };
        let mut session = session.clone();
        if asked.last {
            self.clients.iter().for_each(|client| session.join(&client.session));
        }
        let keyspace = match asked.client_op {
            ClientOp::Create(number) => KEYSPACES[number].0,
            ClientOp::ReadRegister(_) | ClientOp::ReadForTime(_) => registers::NAME,
            ClientOp::ReadSiblings(_) => siblings::NAME,
            _ => KEYSPACES[0].0,
        };
        let options = match asked.client_op {
            // The contract demands a majority, so the request needs no option.
            ClientOp::Read(_) if asked.of_quorum && self.by_majority => Options::default(),
            ClientOp::Add(_) if asked.of_quorum && !self.by_majority => {
                Options { ack: Some(Ack::Quorum), session, ..Options::default() }
            }
            ClientOp::Read(_) if asked.of_quorum => {
                Options { copies: Some(Copies::Quorum), ..Options::default() }
            }
            _ => Options { session, ..Options::default() },
        };
        Request { options, ..Request::new(keyspace, op) }
    }

    /// Checks a read within a session, and adds its marks to the session.
    fn read(&mut self, client: usize, key: u64, found: &BTreeSet<String>) -> Result<(), Violation> {
        let known = &self.clients[client].known;
        let missing = known
            .iter()
            .find(|mark| mark.0 == key && !self.doomed.contains(*mark) && !found.contains(&mark.1));
        if let Some(missing) = missing {
            let message = format!("a session that knows {missing:?} does not find it");
            return Err(Violation::safety("no_effect_without_its_cause", message));
        }
        let marks = found.iter().map(|member| (key, member.clone()));
        let learnt: Vec<Mark> = marks
            .flat_map(|mark| {
                self.causes
                    .get(&mark)
                    .into_iter()
                    .flatten()
                    .cloned()
                    .chain([mark.clone()])
                    .collect::<Vec<_>>()
            })
            .collect();
        self.clients[client].known.extend(learnt);
        Ok(())
    }

    /// Checks that a read or a list of a majority has the marks that were on a majority before it.
    fn read_majority(
        &self,
        key: u64,
        due: &BTreeSet<Mark>,
        found: &BTreeSet<String>,
    ) -> Result<(), Violation> {
        let mut due = due.difference(&self.doomed).filter(|mark| mark.0 == key);
        let Some(missed) = due.find(|mark| !found.contains(&mark.1)) else { return Ok(()) };
        let message = format!("{missed:?} was on a majority, and a read of another misses it");
        Err(Violation::safety("majorities_meet", message))
    }

    /// Checks a read of the finale.
    fn read_last(
        &self,
        key: u64,
        PendingRequest { due, gone, .. }: &PendingRequest,
        found: &BTreeSet<String>,
    ) -> Result<(), Violation> {
        let lost = |mark: &&Mark| mark.0 == key && !self.doomed.contains(*mark) && !found.contains(&mark.1);
        if let Some(lost) = due.iter().find(lost) {
            return Err(Violation::safety(
                "acknowledged_marks_stay",
                format!("{lost:?} was acknowledged, and is gone"),
            ));
        }
        let back = gone.iter().find(|mark| mark.0 == key && found.contains(&mark.1));
        if let Some(back) = back {
            return Err(Violation::safety(
                "removed_marks_stay_away",
                format!("{back:?} was removed, and is back"),
            ));
        }
        Ok(())
    }
}

impl World {
    /// Starts a client's next request.
    pub(crate) fn on_leaderless_turn(&mut self, client: usize) {
        let in_chaos = self.in_chaos();
        match self.leaderless_clients.next(client, &self.endpoints, in_chaos) {
            Some((node, token)) => {
                let delay = self.dice.delay_us(self.plan.network.latency_us);
                self.queue.push(self.now_us + delay, Event::Request { node, token });
            }
            None => self.wake_leaderless_client(client, 20 * MS),
        }
    }

    pub(crate) fn wake_leaderless_client(&mut self, client: usize, mean_us: u64) {
        let delay = self.dice.delay_us(mean_us);
        self.queue.push(self.now_us + delay, Event::LeaderlessTurn(client));
    }

    /// Delivers a request to its node.
    pub(crate) fn on_leaderless_request(&mut self, node: NodeId, token: u64) -> Result<(), Violation> {
        let (now, host) = (self.now(node), &self.hosts[node.0 as usize]);
        let (running, boot) = (host.process.is_some(), host.boot);
        if !running {
            self.lose_leaderless_request(token);
            return Ok(());
        }
        let Some(client) = self.leaderless_clients.of(token) else { return Ok(()) };
        let agreed = !self.in_chaos() && self.copies_agree();
        let Some(asked) = &mut self.leaderless_clients.clients[client].asked else { return Ok(()) };
        asked.boot = Some(boot);
        asked.taken_us = self.now_us;
        asked.due = match asked.of_quorum {
            true => self.leaderless_clients.on_quorum.clone(),
            false => self.leaderless_clients.acknowledged.keys().cloned().collect(),
        };
        if asked.last {
            asked.gone = self.leaderless_clients.removed.clone();
        }
        if asked.last && agreed {
            asked.due.extend(self.leaderless_clients.made.iter().cloned());
        }
        let timeout_ms = asked.timeout_ms;
        match asked.client_op {
            ClientOp::ReadSiblings(_) if asked.last => self.leaderless_clients.siblings.begin_last(token),
            ClientOp::SetForTime(key) => {
                self.leaderless_clients.ending.set(key, self.now_us + timeout_ms * MS)
            }
            _ => {}
        }
        let request = self.leaderless_clients.request(client);
        self.trace.line(self.now_us, format_args!("node {node} is asked ({token}): {request:?}"));
        self.queue.push(self.overdue_us(node, timeout_ms), Event::Overdue { node, token });
        let deadline_ms = now.mono_ms + timeout_ms;
        self.input_or_stop(node, Input::Client { token, request, deadline_ms })
    }

    /// Returns the boot that received the request and the request's time limit, if the node has not restarted
    /// since. The request is then overdue.
    pub(crate) fn leaderless_overdue(&mut self, node: NodeId, token: u64) -> Option<(u64, u64)> {
        let boot = self.hosts[node.0 as usize].boot;
        let client = self.leaderless_clients.of(token)?;
        let asked = self.leaderless_clients.clients[client].asked.as_ref()?;
        (asked.boot == Some(boot)).then_some((boot, asked.timeout_ms))
    }

    /// Ends a request that never reached its node, or whose effect or response is lost.
    pub(crate) fn lose_leaderless_request(&mut self, token: u64) {
        let Some(client) = self.leaderless_clients.of(token) else { return };
        match self.leaderless_clients.clients[client].asked.take() {
            Some(PendingRequest {
                node,
                client_op:
                    client_op @ (ClientOp::Read(_)
                    | ClientOp::ReadRegister(_)
                    | ClientOp::ReadForTime(_)
                    | ClientOp::ReadSiblings(_)
                    | ClientOp::List),
                last: true,
                ..
            }) => {
                self.leaderless_clients.tasks.push_back((node, client_op));
            }
            Some(PendingRequest { client_op: ClientOp::Set(key), .. }) => {
                self.leaderless_clients.registers.lost(key, self.leaderless_clients.last_token);
            }
            _ => {}
        }
        self.wake_leaderless_client(client, self.plan.think_us + 10 * MS);
    }

    /// Checks and records a node's response.
    pub(crate) fn on_leaderless_reply(
        &mut self,
        token: u64,
        result: &Result<Reply, Problem>,
    ) -> Result<(), Violation> {
        let Some(client) = self.leaderless_clients.of(token) else {
            return Err(Violation::safety("one_reply", format!("request {token} was answered twice")));
        };
        let asked = self.leaderless_clients.clients[client].asked.clone().expect("it was found by it");
        let reply = match result {
            Ok(reply) => reply,
            Err(problem) => {
                match (&asked.client_op, problem.applied) {
                    (ClientOp::Add(mark), Applied::Applied) => {
                        self.leaderless_clients.made.insert(mark.clone());
                    }
                    // The node may still write the assignment to its log.
                    (ClientOp::Set(key), Applied::Unknown) => {
                        self.leaderless_clients.registers.lost(*key, u64::MAX)
                    }
                    (ClientOp::Beside(_), Applied::NotApplied) => {
                        self.leaderless_clients.siblings.refused(token)
                    }
                    _ => {}
                }
                self.lose_leaderless_request(token);
                return Ok(());
            }
        };
        let nonsense = || Violation::safety("answers_fit", format!("request {token} got {:?}", reply.body));
        self.leaderless_clients.clients[client].asked = None;
        self.leaderless_clients.operations += 1;
        match (&asked.client_op, &reply.body) {
            (ClientOp::Create(number), ReplyBody::Catalog(CatalogAnswer::Created { .. })) => {
                self.leaderless_clients.exist = self.leaderless_clients.exist.max(number + 1);
            }
            (ClientOp::Set(key), ReplyBody::Outcome(Outcome::Put { .. })) => {
                let group = self.group_named(registers::NAME);
                let seen = group.map(|group| reply.receipt.session.vector(group)).unwrap_or_default();
                self.leaderless_clients.registers.set(token, *key, seen);
            }
            (ClientOp::ReadRegister(key), ReplyBody::Answer(QueryAnswer::Get { row, .. })) => {
                if asked.last {
                    let value = row.as_ref().map(|row| row.value.clone());
                    self.leaderless_clients.registers.shown(asked.node, *key, value);
                }
            }
            (ClientOp::SetForTime(_), ReplyBody::Outcome(Outcome::Operated { .. })) => {}
            (ClientOp::ReadForTime(key), ReplyBody::Answer(QueryAnswer::Get { row, .. })) => {
                let (tokens, is_there) = ((token, self.leaderless_clients.last_token), row.is_some());
                if asked.last
                    && self.leaderless_clients.ending.read_last(self.now_us, tokens, *key, is_there)?
                {
                    self.leaderless_clients.tasks.push_back((asked.node, asked.client_op.clone()));
                }
            }
            (ClientOp::Beside(_), ReplyBody::Outcome(Outcome::Operated { .. })) => {
                self.leaderless_clients.siblings.acknowledged(token);
            }
            (ClientOp::Beside(_), ReplyBody::Outcome(Outcome::OperateRefused { refusal, .. }))
                if *refusal == Refusal::TooManySiblings =>
            {
                self.leaderless_clients.siblings.refused(token);
            }
            (ClientOp::ReadSiblings(key), ReplyBody::Answer(QueryAnswer::Value { row, .. })) => {
                let read = self.leaderless_clients.siblings.read(client, token, *key, row.as_ref());
                let siblings = read.ok_or_else(nonsense)??;
                self.counts.add("siblings_read_beside_others", siblings.saturating_sub(1));
            }
            (ClientOp::Add(mark), ReplyBody::Outcome(Outcome::Operated { .. })) => {
                self.leaderless_clients.acknowledged.entry(mark.clone()).or_insert(self.now_us);
                self.leaderless_clients.clients[client].known.insert(mark.clone());
                // While data moves, a number of copies does not show whether they are a majority of both sets.
                let is_on_quorum = if self.changes_nodes() {
                    asked.of_quorum || self.plan.by_majority
                } else {
                    reply.receipt.acks.durable > self.plan.copies.unwrap_or(self.plan.nodes as u32) / 2
                };
                if is_on_quorum {
                    self.leaderless_clients.on_quorum.insert(mark.clone());
                }
            }
            (ClientOp::Remove(mark), ReplyBody::Outcome(Outcome::Operated { answers, .. })) => {
                if answers[..] == [Answer::Removed { members: 1 }] {
                    self.leaderless_clients.removed.insert(mark.clone());
                }
            }
            (ClientOp::Read(key), ReplyBody::Answer(QueryAnswer::Value { row, .. })) => {
                let found = match row.as_ref().map(|row| &row.shown) {
                    None => BTreeSet::new(),
                    Some(ReadResult::Members { members, .. }) => {
                        members.iter().map(|member| String::from_utf8_lossy(member).into_owned()).collect()
                    }
                    Some(_) => return Err(nonsense()),
                };
                let (known, staleness_ms) = (&self.leaderless_clients, reply.receipt.staleness_ms);
                let clock = &self.hosts[asked.node.0 as usize].clock;
                let due = staleness::due(&known.acknowledged, *key, asked.taken_us, staleness_ms, clock);
                let missed = due.filter(|(mark, _)| !known.doomed.contains(*mark));
                staleness::check(missed, &found, (asked.taken_us, staleness_ms))?;
                if asked.of_quorum {
                    self.leaderless_clients.read_majority(*key, &asked.due, &found)?;
                } else {
                    self.leaderless_clients.read(client, *key, &found)?;
                }
                if asked.last {
                    self.leaderless_clients.read_last(*key, &asked, &found)?;
                }
            }
            (ClientOp::List, ReplyBody::Answer(QueryAnswer::Range { items, next: None, .. })) => {
                for key in 0..KEYS {
                    let found = listed(items, key).ok_or_else(nonsense)?;
                    self.leaderless_clients.read(client, key, &found)?;
                    if self.plan.by_majority {
                        self.leaderless_clients.read_majority(key, &asked.due, &found)?;
                    }
                    if asked.last {
                        self.leaderless_clients.read_last(key, &asked, &found)?;
                    }
                }
            }
            _ => return Err(nonsense()),
        }
        if !matches!(asked.client_op, ClientOp::Create(_)) {
            let served_by = reply.receipt.served_by;
            let is_true = match self.plan.copies {
                None if !self.changes_nodes() => served_by == asked.node,
                _ => self.has_had_copy(&reply.receipt.keyspace, served_by),
            };
            if reply.receipt.delivered != Guarantee::Causal || !is_true {
                let message = format!("{:?}: {:?}", asked.client_op, reply.receipt);
                return Err(Violation::safety("receipt_is_enough", message));
            }
            self.leaderless_clients.clients[client].session.join(&reply.receipt.session);
            self.counts.add("merged", 1);
        }
        self.wake_leaderless_client(client, self.plan.think_us);
        Ok(())
    }
}
