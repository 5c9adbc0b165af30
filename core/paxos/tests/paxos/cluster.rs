//! Proposers and acceptors of one key, with a network and disks that the test controls.

use std::collections::BTreeMap;

use bytes::Bytes;
use paxos::{
    Acceptor, AcceptorRequest, AcceptorState, Answer, Ballot, Ballots, Floor, Operation, Output, Proposer,
    ProposerContext, Register, RegisterError, Reply,
};
use rand_chacha::{ChaCha8Rng, rand_core::SeedableRng};
use types::{NodeId, topology::Holders};

/// Content of a node's disk, before or after a sync.
#[derive(Clone, Debug, Default)]
pub struct Disk {
    pub acceptor: Acceptor,
    pub register: Bytes,
    pub floor: Floor,
}

impl Disk {
    /// State of the acceptor. Without a register it has promised the floor's ballot.
    fn own(&self) -> AcceptorState {
        let Disk { mut acceptor, register, floor } = self.clone();
        let is_held = acceptor.accepted != Ballot::NONE;
        if !is_held {
            acceptor.promised = acceptor.promised.max(floor.acceptor().promised);
        }
        let register = if is_held { register } else { floor.register() };
        AcceptorState { promised: acceptor.promised, accepted: acceptor.accepted, register }
    }
}

/// A message on the network, with consecutive numbers.
#[derive(Clone, Debug)]
pub struct Envelope {
    pub from: u64,
    pub to: u64,
    /// Boot number of the proposer, in requests and responses.
    pub boot: u64,
    pub round: u64,
    /// The generation in which the request was sent.
    pub generation: u64,
    pub body: Body,
}

#[derive(Clone, Debug)]
pub enum Body {
    Question(AcceptorRequest),
    Reply(Reply),
}

pub struct Member {
    pub up: bool,
    /// The acceptors, as this node knows them. They survive a crash.
    pub holders: Holders,
    boot: u64,
    proposer: Proposer,
    ballots: Ballots,
    rounds: u64,
    random: ChaCha8Rng,
    /// State that the acceptor uses.
    pub now: Disk,
    /// State that survives a crash.
    pub synced: Disk,
    /// Responses that wait for the next sync.
    unsent: Vec<Envelope>,
    /// A deletion that is being settled: the round of the requests, its ballot, and the acceptors that have not
    /// settled.
    settling: Option<(u64, Ballot, Vec<u64>)>,
}

/// Deliberate bugs, to show that the checker finds them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Bug {
    #[default]
    None,
    /// Responses are sent before the sync.
    AnswersBeforeSync,
    /// An acceptor accepts any ballot.
    OldBallotAccepted,
    /// A deletion is removed without raising the floor.
    ForgottenAtOnce,
    /// An acceptor answers requests of an earlier generation.
    GenerationNotChecked,
}

pub struct Cluster {
    pub now_ms: u64,
    pub members: Vec<Member>,
    pub network: Vec<Envelope>,
    pub answers: BTreeMap<u64, Answer>,
    /// Clients whose change was given up.
    pub given_up: Vec<u64>,
    pub bug: Bug,
    /// Changes get revisions above this number.
    pub revisions_above: u64,
    boots: u64,
    ids: Vec<NodeId>,
}

impl Cluster {
    pub fn new(size: u64, bug: Bug) -> Cluster {
        let ids = (0..size).map(NodeId).collect();
        let mut cluster = Cluster {
            now_ms: 0,
            members: Vec::new(),
            network: Vec::new(),
            answers: BTreeMap::new(),
            given_up: Vec::new(),
            bug,
            revisions_above: 0,
            boots: 0,
            ids,
        };
        cluster.members = (0..size).map(|node| cluster.booted(node, Disk::default())).collect();
        cluster
    }

    fn booted(&mut self, node: u64, disk: Disk) -> Member {
        self.boots += 1;
        Member {
            up: true,
            holders: Holders::fixed(self.ids.clone()),
            boot: self.boots,
            proposer: Proposer::default(),
            ballots: Ballots::new(NodeId(node), self.boots),
            rounds: 0,
            random: ChaCha8Rng::seed_from_u64(self.boots),
            now: disk.clone(),
            synced: disk,
            unsent: Vec::new(),
            settling: None,
        }
    }

    /// Ends the process. Unsynced data is lost, and its clients get no response.
    pub fn crash(&mut self, node: u64) {
        let disk = self.members[node as usize].synced.clone();
        let mut member = self.booted(node, disk);
        member.up = false;
        member.holders = self.members[node as usize].holders.clone();
        self.members[node as usize] = member;
    }

    pub fn start(&mut self, node: u64) {
        self.members[node as usize].up = true;
    }

    pub fn ask(&mut self, node: u64, id: u64, operation: Operation) {
        self.members[node as usize].proposer.ask(id, operation);
        self.poll(node);
    }

    /// Gives up an operation whose deadline has passed. Returns whether its change may have been applied.
    pub fn forget(&mut self, node: u64, id: u64) -> bool {
        self.members[node as usize].proposer.forget(id)
    }

    pub fn poll(&mut self, node: u64) {
        self.with(node, |proposer, at, own, out| proposer.poll(at, || Ok::<_, RegisterError>(own), out));
    }

    /// Makes the node's disk durable.
    pub fn sync(&mut self, node: u64) {
        let member = &mut self.members[node as usize];
        member.synced = member.now.clone();
        self.network.append(&mut member.unsent);
    }

    fn with(
        &mut self,
        node: u64,
        step: impl FnOnce(
            &mut Proposer,
            &mut ProposerContext<'_>,
            AcceptorState,
            &mut Vec<Output>,
        ) -> Result<(), RegisterError>,
    ) {
        let member = &mut self.members[node as usize];
        let own = member.now.own();
        let mut situation = ProposerContext {
            now_ms: self.now_ms,
            wall_ms: self.now_ms,
            holders: &member.holders,
            revisions_above: self.revisions_above,
            node: NodeId(node),
            ballots: &mut member.ballots,
            rounds: &mut member.rounds,
            random: &mut member.random,
            #[cfg(feature = "planted")]
            reads_unfinished: false,
        };
        let mut out = Vec::new();
        step(&mut member.proposer, &mut situation, own, &mut out).expect("members keep to the protocol");
        let (boot, generation) = (member.boot, member.holders.generation);
        for output in out {
            match output {
                Output::Ask { round, to, question } => {
                    for to in to {
                        let body = Body::Question(question.clone());
                        self.network.push(Envelope { from: node, to: to.0, boot, round, generation, body });
                    }
                }
                Output::Answer(answer) => {
                    assert!(self.answers.insert(answer.id, answer).is_none(), "one answer per client");
                }
                Output::GiveUp { id } => self.given_up.push(id),
            }
        }
    }

    pub fn deliver(&mut self, envelope: Envelope) {
        let Envelope { from, to, boot, round, generation, body } = envelope;
        let is_outdated = generation < self.members[to as usize].holders.generation;
        if !self.members[to as usize].up {
            return;
        }
        match body {
            Body::Question(_) if is_outdated && self.bug != Bug::GenerationNotChecked => {}
            Body::Question(AcceptorRequest::Forget { ballot }) => self.forget_deleted(to, ballot),
            Body::Question(question) => {
                let reply = self.accept(to, question);
                let answer =
                    Envelope { from: to, to: from, boot, round, generation, body: Body::Reply(reply) };
                self.members[to as usize].unsent.push(answer);
                if self.bug == Bug::AnswersBeforeSync {
                    let unsent = std::mem::take(&mut self.members[to as usize].unsent);
                    self.network.extend(unsent);
                }
            }
            Body::Reply(reply) if self.settled(to, from, boot, round, &reply) => {}
            Body::Reply(reply) if boot == self.members[to as usize].boot => {
                self.with(to, |proposer, at, own, out| {
                    proposer.on_reply(at, NodeId(from), round, reply, out)?;
                    proposer.poll(at, || Ok::<_, RegisterError>(own), out)
                });
            }
            Body::Reply(_) => {}
        }
    }

    /// If this node deleted the key, it asks all acceptors to settle the deletion.
    pub fn settle(&mut self, node: u64) {
        let own = self.members[node as usize].now.own();
        let is_spent = Register::decode(own.register.clone()).is_ok_and(|register| register.is_spent(0, 0));
        if !is_spent || own.accepted == Ballot::NONE || own.accepted.node != NodeId(node) {
            return;
        }
        let all: Vec<u64> = (0..self.members.len() as u64).collect();
        let member = &mut self.members[node as usize];
        member.rounds += 1;
        let (boot, round, generation) = (member.boot, member.rounds, member.holders.generation);
        member.settling = Some((round, own.accepted, all.clone()));
        let question = AcceptorRequest::Settle { ballot: own.accepted, register: own.register };
        let ask =
            |to| Envelope { from: node, to, boot, round, generation, body: Body::Question(question.clone()) };
        self.network.extend(all.into_iter().map(ask));
    }

    /// Handles a response to a settle request. Once all acceptors have settled, asks them to remove the register.
    /// Returns whether the response was to a settle request.
    fn settled(&mut self, node: u64, from: u64, boot: u64, of: u64, reply: &Reply) -> bool {
        let member = &mut self.members[node as usize];
        let Some((round, ballot, silent)) = &mut member.settling else { return false };
        if boot != member.boot || *round != of {
            return false;
        }
        silent.retain(|other| *other != from || *reply != Reply::Accepted);
        if silent.is_empty() {
            let (round, ballot, generation) = (*round, *ballot, member.holders.generation);
            member.settling = None;
            for to in 0..self.members.len() as u64 {
                let body = Body::Question(AcceptorRequest::Forget { ballot });
                self.network.push(Envelope { from: node, to, boot, round, generation, body });
            }
        }
        true
    }

    fn forget_deleted(&mut self, node: u64, ballot: Ballot) {
        let bug = self.bug;
        let disk = &mut self.members[node as usize].now;
        let own = disk.own();
        let acceptor = Acceptor { promised: own.promised, accepted: own.accepted };
        let at_once = bug == Bug::ForgottenAtOnce && own.accepted == ballot;
        if at_once || disk.floor.may_forget(ballot, &acceptor) {
            (disk.acceptor, disk.register) = (Acceptor::default(), Bytes::new());
        }
    }

    fn accept(&mut self, node: u64, question: AcceptorRequest) -> Reply {
        let bug = self.bug;
        let is_idle = self.members[node as usize].proposer.is_idle();
        let AcceptorState { promised, accepted, register: held } = self.members[node as usize].now.own();
        let Disk { acceptor, register, floor } = &mut self.members[node as usize].now;
        (*acceptor, *register) = (Acceptor { promised, accepted }, held);
        match question {
            AcceptorRequest::Forget { .. } => unreachable!("it has no answer"),
            AcceptorRequest::Settle { .. } if !is_idle => Reply::Refused { promised },
            AcceptorRequest::Settle { ballot, register: deleted } => {
                if accepted != Ballot::NONE {
                    match acceptor.accept(ballot, ballot) {
                        Ok(true) => *register = deleted.clone(),
                        Ok(false) => {}
                        Err(refused) => return Reply::Refused { promised: refused.promised },
                    }
                }
                if bug != Bug::ForgottenAtOnce {
                    *floor = floor.above(ballot, Register::decode(deleted).unwrap().revision);
                }
                Reply::Accepted
            }
            AcceptorRequest::Look => Reply::Holds { accepted: acceptor.accepted, register: None },
            AcceptorRequest::Prepare { ballot, known } => match acceptor.prepare(ballot) {
                Ok(()) => {
                    let register = (known != acceptor.accepted).then(|| register.clone());
                    Reply::Holds { accepted: acceptor.accepted, register }
                }
                Err(refused) => Reply::Refused { promised: refused.promised },
            },
            AcceptorRequest::Accept { ballot, next, register: proposed } => {
                if bug == Bug::OldBallotAccepted {
                    *acceptor = Acceptor::default();
                }
                match acceptor.accept(ballot, next) {
                    Ok(new) => {
                        if new {
                            *register = proposed;
                        }
                        Reply::Accepted
                    }
                    Err(refused) => Reply::Refused { promised: refused.promised },
                }
            }
        }
    }
}
