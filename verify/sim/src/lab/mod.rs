//! Experiments: a world in which nothing happens by itself. The experimenter sets up faults, sends requests, and
//! lets virtual time pass. Every invariant of the simulator is checked meanwhile.

mod cases;
mod compare;
mod confirm;
mod grown;

use std::collections::{BTreeMap, BTreeSet};

use keyspace::{Command, Expect, Keys, Query, QueryAnswer};
use node::{CatalogOp, Input, Op, Options as Terms, Reply, ReplyBody, Request, WatchEvent, WatchRequest};
use planner::{Case, Faults};
use types::{
    Contract, GroupId, Limits, NodeId, Problem, Role, SessionToken, Timing,
    contract::{Ack, Read},
};

pub use cases::{FaultMix, any, draw};
pub use confirm::{MatchCounts, Setup, confirm};
pub use grown::{Withheld, confirm_grown};

use crate::{
    faults::End,
    world::{
        Options, World,
        dice::Dice,
        event::{Event, Recovery},
        failure::Violation,
        plan::{MS, NetworkPlan, PROGRESS_US, Plan},
    },
};

/// First token of experiments. Tokens of clients and watching clients are smaller.
const TOKENS_FROM: u64 = 1 << 56;
/// The keyspace used in experiments.
pub const KEYSPACE: &str = "default";

/// The responses to an experiment's requests.
#[derive(Debug, Default)]
pub struct ResponseLog {
    last: u64,
    asked_us: BTreeMap<u64, u64>,
    answers: BTreeMap<u64, Response>,
    watched: BTreeMap<u64, Vec<WatchEvent>>,
}

/// A response.
#[derive(Clone, Debug)]
pub struct Response {
    /// Time from the request to the response, in microseconds.
    pub after_us: u64,
    /// The reply or the error.
    pub result: Result<Reply, Problem>,
}

impl Response {
    /// Whether a read of one key found the key. `None` if the response is not to such a read.
    pub fn found(&self) -> Option<bool> {
        match &self.result {
            Ok(Reply { body: ReplyBody::Answer(QueryAnswer::Get { row, .. }), .. }) => Some(row.is_some()),
            _ => None,
        }
    }
}

impl ResponseLog {
    /// Whether a token belongs to an experiment.
    pub fn owns(&self, token: u64) -> bool {
        token >= TOKENS_FROM
    }

    pub(crate) fn token(&mut self, now_us: u64) -> u64 {
        self.last += 1;
        let token = TOKENS_FROM + self.last;
        self.asked_us.insert(token, now_us);
        token
    }

    /// Records a node's response.
    pub fn on_reply(&mut self, now_us: u64, token: u64, result: Result<Reply, Problem>) {
        let after_us = now_us - self.asked_us.get(&token).copied().unwrap_or(now_us);
        self.answers.insert(token, Response { after_us, result });
    }

    /// Removes the response to a request, if there is one.
    pub(crate) fn take_response(&mut self, token: u64) -> Option<Response> {
        self.answers.remove(&token)
    }

    /// Removes the events of a watch, and returns the first.
    pub(crate) fn take_first_event(&mut self, token: u64) -> Option<WatchEvent> {
        self.watched.remove(&token)?.into_iter().next()
    }

    /// Records an event of a watch.
    pub fn on_watch(&mut self, token: u64, event: WatchEvent) {
        self.watched.entry(token).or_default().push(event);
    }
}

/// A simulated cluster for experiments.
#[derive(Debug)]
pub struct Lab {
    world: World,
    nodes: BTreeSet<NodeId>,
    /// The keyspace used in the experiment.
    keyspace: String,
    contract: Contract,
}

impl Lab {
    /// Starts a cluster and waits until every node knows the keyspace's leader.
    ///
    /// # Errors
    /// If an invariant is broken, or no leader is found.
    pub fn new(seed: u64, nodes: u64, options: &Options) -> Result<Lab, String> {
        Lab::of_plan(seed, quiet(nodes), options)
    }

    fn of_plan(seed: u64, plan: Plan, options: &Options) -> Result<Lab, String> {
        let nodes = plan.nodes;
        // A lab has no way to read its trace.
        let options = &Options { untraced: true, ..options.clone() };
        let mut world = World::of_plan(seed, Dice::new(seed), plan, options);
        for node in 0..nodes {
            world.queue.push(0, Event::Recover(Recovery::Start(NodeId(node))));
        }
        let nodes = (0..nodes).map(NodeId).collect();
        let mut lab = Lab { world, nodes, keyspace: KEYSPACE.into(), contract: Contract::default() };
        for _ in 0..100 {
            lab.run_ms(100)?;
            if lab.is_led() {
                return Ok(lab);
            }
        }
        Err("no leader within 10 s".into())
    }

    /// Returns all nodes.
    pub fn nodes(&self) -> &BTreeSet<NodeId> {
        &self.nodes
    }

    /// Returns the nodes with a running process.
    pub fn running(&self) -> Vec<NodeId> {
        let runs = |host: &&crate::machine::host::Host| host.process.is_some();
        self.world.hosts.iter().filter(runs).map(|host| host.id).collect()
    }

    /// Returns the virtual time in microseconds.
    pub fn now_us(&self) -> u64 {
        self.world.now_us
    }

    /// Runs the cluster for a virtual time.
    ///
    /// # Errors
    /// If an invariant is broken.
    pub fn run_ms(&mut self, ms: u64) -> Result<(), String> {
        let until_us = self.world.now_us + ms * MS;
        while self.world.queue.next_us().is_some_and(|at_us| at_us <= until_us) {
            let (at_us, event) = self.world.queue.pop().expect("it was just seen");
            self.world.happen(at_us, event).map_err(|broken| said(&broken))?;
        }
        self.world.now_us = until_us;
        Ok(())
    }

    /// Whether every node knows the leader.
    fn is_led(&self) -> bool {
        let Some(leader) = self.leader() else { return false };
        self.world.hosts.iter().filter(|host| !host.gone).all(|host| {
            let node = host.process.as_ref().map(|process| &process.node);
            let groups = node.and_then(|node| node.keyspace_groups(KEYSPACE).ok());
            let knows = |group| node.and_then(|node| node.raft(group)?.leader());
            groups.is_some_and(|groups| groups.iter().all(|group| knows(*group) == Some(leader)))
                && knows(GroupId::META).is_some()
        })
    }

    /// Returns the keyspace's leader in the highest term.
    pub fn leader(&self) -> Option<NodeId> {
        let leads = self.world.hosts.iter().filter_map(|host| {
            let node = &host.process.as_ref()?.node;
            let raft = node.raft(node.keyspace_group(KEYSPACE).ok()?)?;
            (raft.role() == Role::Leader).then_some((raft.term(), host.id))
        });
        leads.max().map(|(_, node)| node)
    }

    /// Returns the keyspace's group.
    pub fn group(&self) -> Option<GroupId> {
        let mut running = self.world.hosts.iter().filter_map(|host| host.process.as_ref());
        running.find_map(|process| process.node.keyspace_group(KEYSPACE).ok())
    }

    /// Returns the list of lost writes that a node knows.
    pub fn lost_writes(&self, node: NodeId) -> Vec<node::lost_writes::LostItem> {
        let process = self.world.hosts[node.0 as usize].process.as_ref();
        process.and_then(|process| process.node.known_lost().ok()).unwrap_or_default()
    }

    /// Returns the description of this cluster that the planner takes.
    pub fn case<'a>(&'a self, faults: &'a Faults, leader: Option<NodeId>) -> Case<'a> {
        Case {
            replicas: &self.nodes,
            contract: self.contract,
            leader,
            timing: self.world.plan.timing,
            faults,
        }
    }

    /// Creates a keyspace, and uses it in the experiment from then on.
    ///
    /// # Errors
    /// If an invariant is broken, or the cluster rejects the request.
    pub fn create(&mut self, keyspace: &str, contract: Contract) -> Result<(), String> {
        self.keyspace = keyspace.into();
        let first = *self.nodes.first().ok_or("there are no nodes")?;
        let response = self.call(first, Op::Catalog(CatalogOp::Create(contract)), Terms::default())?;
        response.result.map_err(|problem| problem.to_string())?;
        self.contract = contract;
        self.run_ms(1_000)
    }

    /// Sends a request to a running node. Returns its token.
    ///
    /// # Errors
    /// If an invariant is broken.
    pub fn ask(&mut self, node: NodeId, op: Op, terms: Terms, timeout_ms: u64) -> Result<u64, String> {
        let token = self.world.book.token(self.world.now_us);
        let request = Request { keyspace: self.keyspace.clone(), op, options: terms };
        let deadline_ms = self.world.now(node).mono_ms + timeout_ms;
        let input = Input::Client { token, request, deadline_ms };
        self.world.input_or_stop(node, input).map_err(|broken| said(&broken))?;
        Ok(token)
    }

    /// Sends a request and waits for the response.
    ///
    /// # Errors
    /// If an invariant is broken, or no response comes.
    pub fn call(&mut self, node: NodeId, op: Op, terms: Terms) -> Result<Response, String> {
        let token = self.ask(node, op, terms, 10_000)?;
        for _ in 0..10_300 {
            self.run_ms(1)?;
            if let Some(response) = self.response(token) {
                return Ok(response.clone());
            }
        }
        Err(format!("node {node} has not answered"))
    }

    /// Returns the response to a request, if there is one yet.
    pub fn response(&self, token: u64) -> Option<&Response> {
        self.world.book.answers.get(&token)
    }

    /// Watches a key at a node from now on. Returns the token.
    ///
    /// # Errors
    /// If an invariant is broken.
    pub fn watch(&mut self, node: NodeId, key: &str) -> Result<u64, String> {
        let token = self.world.book.token(self.world.now_us);
        let request = WatchRequest {
            keyspace: KEYSPACE.into(),
            keys: Keys::One(key.into()),
            shard: None,
            from: None,
            prev: false,
            outline: false,
            session: SessionToken::default(),
            buffer_bytes: types::limits::WATCH_BUFFER_BYTES_MAX,
        };
        self.world.input_or_stop(node, Input::Watch { token, request }).map_err(|broken| said(&broken))?;
        Ok(token)
    }

    /// Returns the events that a watch has received.
    pub fn watched(&self, token: u64) -> &[WatchEvent] {
        self.world.book.watched.get(&token).map_or(&[], Vec::as_slice)
    }

    /// Adds these faults to the present ones. Lost nodes lose power.
    pub fn inflict(&mut self, faults: &Faults) {
        for node in faults.lost.iter().chain(&faults.destroyed) {
            self.world.end(*node, End::Power);
        }
        for (one, other) in &faults.cut {
            self.world.network.block(*one, *other);
            self.world.network.block(*other, *one);
        }
        for node in &faults.full {
            // The disk keeps its reserve, with or without room for a leader's puts.
            let free_bytes = self.world.plan.limits.disk_free_bytes_min / self.world.dice.pick(&[2, 8]);
            let host = &mut self.world.hosts[node.0 as usize];
            host.full = true;
            host.files.set_capacity(Some(host.files.used_bytes() + free_bytes));
        }
        for (node, ms) in &faults.slow {
            // The delay is split between the two directions.
            self.world.network.slow_down(*node, ms * MS / 2);
        }
    }

    /// Makes a node's disk slower than planned by a factor.
    pub fn slow_disk(&mut self, node: NodeId, times: u64) {
        self.world.hosts[node.0 as usize].slowness = times;
    }

    /// Heals the network and starts the lost nodes again.
    ///
    /// # Errors
    /// If a node does not start.
    pub fn mend(&mut self) -> Result<(), String> {
        self.world.network.heal();
        for node in self.nodes.clone() {
            self.world.start(node).map_err(|broken| said(&broken))?;
        }
        Ok(())
    }
}

fn said(broken: &Violation) -> String {
    format!("BROKEN {}: {}", broken.invariant, broken.message)
}

/// Returns a plan without faults and clients, with fast links and disks.
fn quiet(nodes: u64) -> Plan {
    Plan {
        nodes,
        threads: false,
        placement: None,
        chaos_us: 0,
        faults: Vec::new(),
        fault_every_us: 0,
        together: 0,
        lasting_us: None,
        network: NetworkPlan { latency_us: 200, in_order: true, ..NetworkPlan::default() },
        write_us: 150,
        job_us: 2_000,
        clients: 0,
        holders: 0,
        etcd_holders: 0,
        talliers: 0,
        paxos_clients: 0,
        leaderless_clients: 0,
        increment_clients: 0,
        copies: None,
        by_majority: false,
        probe: None,
        degraders: 0,
        streams: false,
        stream_shards: 1,
        streams_across: false,
        bank_shards: None,

        swarm: None,
        redis: false,
        long_program_us_max: 2_000,
        keys: 1,
        think_us: 0,
        transactions: true,
        idle: BTreeSet::new(),
        hot_key_per_mille: 0,
        briefs: 0,
        value_bytes: 40,
        progress_us: PROGRESS_US,
        clock_drift_ppm: 10_000,
        limits: Limits { segment_bytes: 256 * 1024, store_cache_bytes: 256 * 1024, ..Limits::default() },
        timing: Timing::default(),
    }
}

/// Returns a put without a condition. Use each key only once: the value depends on the key, and the simulator
/// distinguishes writes by their values.
pub fn put(key: &str) -> Command {
    Command::Put { key: key.into(), value: key.into(), expect: Expect::Anything, lease: None }
}

/// Returns a read of one key.
pub fn get(key: &str) -> Op {
    Op::Query(Query::Get { key: key.into() })
}

/// Returns the options of a write with this acknowledgement.
pub fn acknowledged(ack: Ack) -> Terms {
    Terms { ack: Some(ack), ..Terms::default() }
}

/// Returns the options of a read with this freshness.
pub fn read(read: Read, session: SessionToken) -> Terms {
    Terms { read: Some(read), session, ..Terms::default() }
}
