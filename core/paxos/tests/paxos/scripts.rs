//! Runs `testdata/*.txt`, where each command's result follows it on the same line, after ` -> `. `UPDATE=1`
//! rewrites the results.
//!
//! `ann at 0 put a` sends a request to node 0. Nothing moves by itself: `run` delivers all messages, syncs disks,
//! and lets time pass while a client waits, for up to five seconds. It prints the responses to clients. `cut 0`
//! drops all messages from and to node 0. `hold 0 1 accept` holds the accept requests from node 0 to node 1 until
//! `release`. `deliver` only delivers the messages that are under way: no disk is synced, and no time passes.

use std::collections::BTreeMap;

use bytes::Bytes;
use keyspace::{Command, Expect, Outcome};
use paxos::{AcceptorRequest, Answer, Ballot, Change, ChangeOutcome, Operation, Register, Response};

use crate::cluster::{Body, Bug, Cluster, Envelope};

const PATIENCE_MS: u64 = 5_000;

#[test]
fn scripts() {
    scripts::check(concat!(env!("CARGO_MANIFEST_DIR"), "/testdata"), |text| {
        let mut script = Script::new(3);
        scripts::beside(text, |command| script.step(&command.split_whitespace().collect::<Vec<_>>()))
    });
}

struct Script {
    cluster: Cluster,
    /// Clients by their operations' numbers.
    waiting: BTreeMap<u64, (String, u64)>,
    last_id: u64,
    cut: Vec<u64>,
    holding: Vec<(u64, u64)>,
    held: Vec<Envelope>,
}

impl Script {
    fn new(size: u64) -> Script {
        Script {
            cluster: Cluster::new(size, Bug::None),
            waiting: BTreeMap::new(),
            last_id: 0,
            cut: Vec::new(),
            holding: Vec::new(),
            held: Vec::new(),
        }
    }

    fn step(&mut self, words: &[&str]) -> Option<String> {
        let node = |word: &str| word.parse::<u64>().unwrap();
        match words {
            ["nodes", size] => *self = Script::new(node(size)),
            ["cut", nodes @ ..] => self.cut = nodes.iter().map(|word| node(word)).collect(),
            ["heal"] => self.cut.clear(),
            ["hold", from, to, "accept"] => self.holding.push((node(from), node(to))),
            ["release"] => {
                self.holding.clear();
                self.cluster.network.append(&mut self.held);
            }
            ["crash", number] => self.cluster.crash(node(number)),
            ["start", number] => self.cluster.start(node(number)),
            ["forget", number] => self.cluster.settle(node(number)),
            ["deliver"] => self.deliver(),
            ["run"] => return Some(self.run()),
            ["state", number] => return Some(self.state(node(number))),
            [client, "at", number, command @ ..] => self.ask(client, node(number), command),
            _ => panic!("no such command: {words:?}"),
        }
        None
    }

    fn ask(&mut self, client: &str, node: u64, command: &[&str]) {
        let put =
            |value: &str, expect| Command::Put { key: "k".into(), value: value.into(), expect, lease: None };
        let change = |command| Operation::Change(Change { command, once: None });
        let operation = match command {
            ["read"] => Operation::Read,
            ["put", value] => change(put(value, Expect::Anything)),
            ["put", value, "at", "0"] => change(put(value, Expect::Absent)),
            ["put", value, "at", revision] => change(put(value, Expect::Revision(revision.parse().unwrap()))),
            ["delete"] => change(Command::Delete { key: "k".into(), expect: Expect::Anything }),
            _ => panic!("no such operation: {command:?}"),
        };
        self.last_id += 1;
        self.waiting.insert(self.last_id, (client.to_owned(), node));
        self.cluster.ask(node, self.last_id, operation);
    }

    /// Runs until nothing more happens, and returns the responses to the clients.
    fn run(&mut self) -> String {
        let (begun_ms, mut outcomes) = (self.cluster.now_ms, Vec::new());
        loop {
            self.deliver();
            let nodes = self.cluster.members.len() as u64;
            (0..nodes).for_each(|node| self.cluster.sync(node));
            for (id, answer) in std::mem::take(&mut self.cluster.answers) {
                let (client, _) = self.waiting.remove(&id).expect("somebody asked");
                outcomes.push(format!("{client}: {}", show(&answer)));
            }
            let late = self.cluster.now_ms - begun_ms >= PATIENCE_MS;
            if self.cluster.network.is_empty() && (self.waiting.is_empty() || late) {
                break;
            }
            if self.cluster.network.is_empty() {
                self.cluster.now_ms += 10;
                (0..nodes)
                    .filter(|node| self.cluster.members[*node as usize].up)
                    .collect::<Vec<_>>()
                    .into_iter()
                    .for_each(|node| self.cluster.poll(node));
            }
        }
        for (id, (client, node)) in std::mem::take(&mut self.waiting) {
            let unknown = self.cluster.forget(node, id);
            outcomes.push(format!("{client}: {}", if unknown { "unknown" } else { "not done" }));
        }
        if outcomes.is_empty() { "nothing".to_owned() } else { outcomes.join(", ") }
    }

    fn deliver(&mut self) {
        while !self.cluster.network.is_empty() {
            let envelope = self.cluster.network.remove(0);
            self.pass(envelope);
        }
    }

    fn pass(&mut self, envelope: Envelope) {
        let Envelope { from, to, body, .. } = &envelope;
        let is_accept = matches!(body, Body::Question(AcceptorRequest::Accept { .. }));
        if self.holding.contains(&(*from, *to)) && is_accept {
            self.held.push(envelope);
        } else if from == to || !(self.cut.contains(from) || self.cut.contains(to)) {
            self.cluster.deliver(envelope);
        }
    }

    fn state(&self, node: u64) -> String {
        let disk = &self.cluster.members[node as usize].now;
        if disk.acceptor.accepted == Ballot::NONE {
            return "nothing".to_owned();
        }
        let register = Register::decode(Bytes::clone(&disk.register)).unwrap();
        let value =
            register.value.as_ref().map_or("deleted".to_owned(), |value| value.escape_ascii().to_string());
        format!("{value}, revision {}", register.revision)
    }
}

fn show(answer: &Answer) -> String {
    let what = match &answer.response {
        Response::Found { row: None, .. } => "nothing".to_owned(),
        Response::Found { row: Some(row), .. } => {
            format!("{} at {}", row.value.escape_ascii(), row.mod_revision)
        }
        Response::Changed(ChangeOutcome::Done { outcome, .. }) => match outcome {
            Outcome::Put { revision, .. } => format!("written at {revision}"),
            Outcome::Deleted { revision, existed: true } => format!("deleted at {revision}"),
            Outcome::Deleted { .. } => "nothing to delete".to_owned(),
            Outcome::Conflict { current, .. } => format!("it is at {current}"),
            other => panic!("a register answers {other:?}"),
        },
        Response::Changed(
            ChangeOutcome::KeyReused
            | ChangeOutcome::KeyRestored
            | ChangeOutcome::Withheld
            | ChangeOutcome::NoRoomForKey,
        ) => "the idempotency key was used".to_owned(),
    };
    format!("{what}, on {}", answer.acks)
}
