//! Clients of a keyspace with `replication = paxos`: reads, writes, compare-and-sets and deletes of a few keys, through
//! any node.
//!
//! Guarantee G-PAXOS, checked from outside: the history of each key is linearizable, every request has a response
//! by its deadline, and a receipt names a majority. After the faults every node serves writes and reads, and every
//! key is read once more. Each node also has a dormant key, which is deleted at the start, and created again through
//! that node at the end. The acceptors have usually removed its register by then.

use std::collections::{BTreeMap, VecDeque};

use check::{Action, Answer, BUDGET_DEFAULT, Completion, History, check_linearizable};
use keyspace::{Command, Expect, Outcome, Query, QueryAnswer};
use node::{CatalogAnswer, CatalogOp, Input, Op, Reply, ReplyBody, Request};
use types::{Applied, Contract, GroupId, Guarantee, NodeId, Problem, contract::Replication};

use crate::{
    checks::invariants::{CheckOutcome, is_left_out},
    world::{
        World,
        dice::Dice,
        event::Event,
        failure::{Verdict, Violation},
        plan::{MS, Plan},
    },
};

/// Name of the keyspace.
pub const NAME: &str = "decided";
const TOKENS_FROM: u64 = 1 << 52;
const KEYS: u64 = 2;

/// A request that a client waits for.
#[derive(Clone, Debug)]
struct PendingRequest {
    token: u64,
    node: NodeId,
    /// The action; `None` for the creation of the keyspace.
    action: Option<Action>,
    /// The node's boot that received the request.
    boot: Option<u64>,
    timeout_ms: u64,
    /// Whether the request belongs to the finale and must succeed.
    last: bool,
}

/// The clients of a keyspace in which majorities decide each key, and the history of their operations.
#[derive(Debug)]
pub struct PaxosClients {
    dice: Dice,
    asked: Vec<Option<PendingRequest>>,
    history: History,
    /// Last revision of each key that any client saw.
    known: BTreeMap<String, u64>,
    exists: bool,
    last_token: u64,
    /// Remaining operations of the start or the finale, each with the node to ask.
    tasks: VecDeque<(NodeId, Action)>,
}

impl PaxosClients {
    /// Creates as many clients as the plan says.
    pub fn new(dice: Dice, plan: &Plan) -> PaxosClients {
        PaxosClients {
            dice,
            asked: vec![None; plan.paxos_clients as usize],
            history: History::new(),
            known: BTreeMap::new(),
            exists: false,
            last_token: TOKENS_FROM,
            tasks: VecDeque::new(),
        }
    }

    /// Returns the number of clients.
    pub fn count(&self) -> usize {
        self.asked.len()
    }

    /// Whether a request belongs to one of these clients.
    pub fn owns(token: u64) -> bool {
        (TOKENS_FROM..2 * TOKENS_FROM).contains(&token)
    }

    /// Whether a client waits for a response, or operations of the finale are left.
    pub fn are_busy(&self) -> bool {
        !self.tasks.is_empty() || self.asked.iter().any(Option::is_some)
    }

    /// Returns the requests that waited at a node in a boot that has just ended.
    pub fn waiting_at(&self, node: NodeId, boot: u64) -> Vec<u64> {
        let there = |asked: &&PendingRequest| asked.node == node && asked.boot == Some(boot);
        self.asked.iter().flatten().filter(there).map(|asked| asked.token).collect()
    }

    /// Adds the operations of the finale: a write and a read through each of these nodes, then a last read of every
    /// key.
    pub fn begin_last(&mut self, nodes: &[NodeId]) {
        if self.asked.is_empty() {
            return;
        }
        for node in nodes {
            let (key, value) = (key(0), format!("last{node}"));
            self.tasks.push_back((*node, Action::Write { key: key.clone(), value }));
            self.tasks.push_back((*node, Action::Read { key }));
            self.tasks.push_back((*node, Action::Write { key: dormant_key(*node), value: "again".into() }));
        }
        let all =
            (0..KEYS).map(|number| (nodes[number as usize % nodes.len()], Action::Read { key: key(number) }));
        self.tasks.extend(all);
    }

    /// Notes that the keyspace exists, and adds the operations that write and delete the dormant keys.
    fn begin(&mut self, nodes: &[NodeId]) {
        if !std::mem::replace(&mut self.exists, true) {
            let nodes = || nodes.iter().copied();
            let write = |node| (node, Action::Write { key: dormant_key(node), value: "first".into() });
            self.tasks.extend(nodes().map(write));
            self.tasks.extend(nodes().map(|node| (node, Action::Delete { key: dormant_key(node) })));
        }
    }

    fn of(&mut self, token: u64) -> Option<(usize, &mut PendingRequest)> {
        let of = |(client, asked): (usize, &'_ mut Option<PendingRequest>)| -> Option<usize> {
            asked.as_ref().is_some_and(|asked| asked.token == token).then_some(client)
        };
        let client = self.asked.iter_mut().enumerate().find_map(of)?;
        Some((client, self.asked[client].as_mut()?))
    }

    /// Draws a client's next request, or takes one of the finale. `None` if the client has nothing to do.
    fn next(
        &mut self,
        client: usize,
        now_us: u64,
        nodes: &[NodeId],
        in_chaos: bool,
    ) -> Option<(NodeId, u64)> {
        let any = self.dice.pick(nodes);
        let task = if self.exists { self.tasks.pop_front() } else { None };
        let (node, action) = match task {
            Some((node, action)) => (if nodes.contains(&node) { node } else { any }, Some(action)),
            None if !self.exists => (any, None),
            None if !in_chaos => return None,
            None => (any, Some(self.draw())),
        };
        self.last_token += 1;
        let token = self.last_token;
        if let Some(action) = &action {
            let invoked = self.history.invoke(client as u64, now_us, action.clone());
            invoked.expect("a client does one thing at a time");
        }
        let timeout_ms = if in_chaos { self.dice.pick(&[100, 500, 2_000, 4_000]) } else { 4_000 };
        let last = !in_chaos;
        self.asked[client] = Some(PendingRequest { token, node, action, boot: None, timeout_ms, last });
        Some((node, token))
    }

    fn draw(&mut self) -> Action {
        let key = key(self.dice.below(KEYS));
        let value = format!("d{}", self.last_token + 1);
        match self.dice.below(100) {
            0..45 => Action::Read { key },
            45..70 => Action::Write { key, value },
            70..92 => {
                let known = self.known.get(&key).copied().unwrap_or(0);
                let expected_revision = if self.dice.chance(200) { 0 } else { known };
                Action::Cas { key, expected_revision, value }
            }
            _ => Action::Delete { key },
        }
    }

    /// Ends a request that got no response, or an error.
    fn fail(&mut self, now_us: u64, token: u64, applied: Applied) -> Option<usize> {
        let (client, asked) = self.of(token)?;
        let asked = asked.clone();
        self.asked[client] = None;
        if let Some(action) = asked.action {
            let completion = match applied {
                Applied::NotApplied => Completion::Fail { current: None },
                Applied::Applied | Applied::Unknown => Completion::Unknown,
            };
            self.history.complete(client as u64, now_us, completion).expect("it was waiting");
            if asked.last {
                // The repeated write has another value, since the first write may still take effect.
                let again = match action {
                    Action::Write { key, value } => Action::Write { key, value: format!("{value}+") },
                    action => action,
                };
                self.tasks.push_back((asked.node, again));
            }
        }
        Some(client)
    }

    /// Checks the history of all operations.
    pub fn check(&self) -> Result<Verdict, Violation> {
        if is_left_out("linearizable") {
            return Ok(Verdict::Passed);
        }
        match check_linearizable(&self.history, BUDGET_DEFAULT / 4) {
            check::Verdict::Valid => Ok(Verdict::Passed),
            check::Verdict::Unknown { reason } => Ok(Verdict::Unknown(format!("keyspace {NAME}: {reason}"))),
            check::Verdict::Invalid(violation) => {
                let message = format!("keyspace {NAME}, key {}:\n{}", violation.key, violation.explanation);
                Err(Violation::safety("linearizable", message))
            }
        }
    }

    /// Returns the last revision that a client saw of each key.
    pub fn known(&self) -> &BTreeMap<String, u64> {
        &self.known
    }

    /// Returns the number of operations in the history.
    pub fn operations(&self) -> u64 {
        self.history.ops().len() as u64
    }
}

fn key(number: u64) -> String {
    format!("d{number}")
}

fn dormant_key(node: NodeId) -> String {
    format!("dormant{node}")
}

fn op(action: Option<&Action>) -> Op {
    let put = |key: &str, value: &str, expect| {
        Op::Command(Command::Put { key: key.into(), value: value.into(), expect, lease: None })
    };
    match action {
        None => Op::Catalog(CatalogOp::Create(Contract {
            replication: Replication::Paxos,
            ..Contract::default()
        })),
        Some(Action::Read { key }) => Op::Query(Query::Get { key: key.as_str().into() }),
        Some(Action::Write { key, value }) => put(key, value, Expect::Anything),
        Some(Action::Cas { key, expected_revision: 0, value }) => put(key, value, Expect::Absent),
        Some(Action::Cas { key, expected_revision, value }) => {
            put(key, value, Expect::Revision(*expected_revision))
        }
        Some(Action::Delete { key }) => {
            Op::Command(Command::Delete { key: key.as_str().into(), expect: Expect::Anything })
        }
        Some(other) => unreachable!("no client asks {other:?}"),
    }
}

/// Returns the history's entry for a response, and the key's revision if the key exists.
fn completion(action: &Action, body: &ReplyBody) -> Option<(Completion, u64)> {
    let found = match (action, body) {
        (Action::Read { .. }, ReplyBody::Answer(QueryAnswer::Get { row, .. })) => {
            let value = row.as_ref().map(|row| String::from_utf8_lossy(&row.value).into_owned());
            let revision = row.as_ref().map(|row| row.mod_revision);
            (Completion::Ok(Answer::Read { value, revision }), revision.unwrap_or(0))
        }
        (Action::Write { .. } | Action::Cas { .. }, ReplyBody::Outcome(Outcome::Put { revision, .. })) => {
            (Completion::Ok(Answer::Written { revision: Some(*revision) }), *revision)
        }
        (Action::Cas { .. }, ReplyBody::Outcome(Outcome::Conflict { current, .. })) => {
            (Completion::Fail { current: Some(*current) }, *current)
        }
        (Action::Delete { .. }, ReplyBody::Outcome(Outcome::Deleted { revision, existed })) => {
            let revision = existed.then_some(*revision);
            (Completion::Ok(Answer::Deleted { existed: Some(*existed), revision }), 0)
        }
        _ => return None,
    };
    Some(found)
}

impl World {
    /// Starts a client's next request.
    pub(crate) fn on_paxos_turn(&mut self, client: usize) {
        let in_chaos = self.in_chaos();
        match self.paxos_clients.next(client, self.now_us, &self.endpoints, in_chaos) {
            Some((node, token)) => {
                let delay = self.dice.delay_us(self.plan.network.latency_us);
                self.queue.push(self.now_us + delay, Event::Request { node, token });
            }
            None => self.wake_paxos_client(client, 20 * MS),
        }
    }

    pub(crate) fn wake_paxos_client(&mut self, client: usize, mean_us: u64) {
        let delay = self.dice.delay_us(mean_us);
        self.queue.push(self.now_us + delay, Event::PaxosTurn(client));
    }

    /// Delivers a request to its node.
    pub(crate) fn on_paxos_request(&mut self, node: NodeId, token: u64) -> Result<(), Violation> {
        let (now, host) = (self.now(node), &self.hosts[node.0 as usize]);
        let (running, boot) = (host.process.is_some(), host.boot);
        if !running {
            self.lose_paxos_request(token, Applied::NotApplied);
            return Ok(());
        }
        let Some((_, asked)) = self.paxos_clients.of(token) else { return Ok(()) };
        asked.boot = Some(boot);
        let (request, timeout_ms) = (Request::new(NAME, op(asked.action.as_ref())), asked.timeout_ms);
        self.trace.line(self.now_us, format_args!("node {node} is asked ({token}): {request:?}"));
        self.queue.push(self.overdue_us(node, timeout_ms), Event::Overdue { node, token });
        let deadline_ms = now.mono_ms + timeout_ms;
        self.input_or_stop(node, Input::Client { token, request, deadline_ms })
    }

    /// Returns the boot that received the request and the request's time limit, if the node has not restarted
    /// since. The request is then overdue.
    pub(crate) fn paxos_overdue(&mut self, node: NodeId, token: u64) -> Option<(u64, u64)> {
        let boot = self.hosts[node.0 as usize].boot;
        let (_, asked) = self.paxos_clients.of(token)?;
        (asked.boot == Some(boot)).then_some((boot, asked.timeout_ms))
    }

    /// Ends a request that never reached its node, or whose effect or response is lost.
    pub(crate) fn lose_paxos_request(&mut self, token: u64, applied: Applied) {
        if let Some(client) = self.paxos_clients.fail(self.now_us, token, applied) {
            self.wake_paxos_client(client, self.plan.think_us + 10 * MS);
        }
    }

    /// Records a node's response.
    pub(crate) fn on_decision(
        &mut self,
        token: u64,
        result: &Result<Reply, Problem>,
    ) -> Result<(), Violation> {
        let Some((client, asked)) = self.paxos_clients.of(token) else {
            return Err(Violation::safety("one_reply", format!("request {token} was answered twice")));
        };
        let reply = match result {
            Ok(reply) => reply,
            Err(problem) => {
                self.lose_paxos_request(token, problem.applied);
                return Ok(());
            }
        };
        let nonsense = || Violation::safety("answers_fit", format!("request {token} got {:?}", reply.body));
        let Some(action) = asked.action.clone() else {
            let ReplyBody::Catalog(CatalogAnswer::Created { .. }) = &reply.body else {
                return Err(nonsense());
            };
            self.paxos_clients.asked[client] = None;
            self.paxos_clients.begin(&self.endpoints);
            self.wake_paxos_client(client, self.plan.think_us);
            return Ok(());
        };
        let (completion, revision) = completion(&action, &reply.body).ok_or_else(nonsense)?;
        self.paxos_clients.asked[client] = None;
        self.paxos_clients.known.insert(action.key().to_owned(), revision);
        self.paxos_clients.history.complete(client as u64, self.now_us, completion).expect("it was waiting");
        let (acks, group) = (reply.receipt.acks, self.group_named(NAME).unwrap_or(GroupId::META));
        let is_counted = self
            .oracle
            .membership
            .holders_during(token, group)
            .any(|holders| (holders.larger_count(), holders.quorum_size()) == (acks.of, acks.required));
        let is_write = !matches!(action, Action::Read { .. });
        let enough = is_counted && acks.got >= acks.required && (!is_write || acks.durable >= acks.required);
        if reply.receipt.delivered != Guarantee::Linearizable || !enough {
            let message = format!("{action:?}: {:?}", reply.receipt);
            Err(Violation::safety("receipt_is_enough", message)).unless_left_out()?;
        }
        self.counts.add("decided", 1);
        self.wake_paxos_client(client, self.plan.think_us);
        Ok(())
    }
}
