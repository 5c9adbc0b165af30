//! One lane during a poll. Requests take the same steps as in the [node](crate::node), but only to Raft groups.

use std::sync::Arc;

use storage::LentRows;
use types::{GroupId, NodeId, Now, Problem, Receipt};
use wire::PeerBody;

use super::{LaneInput, Queue};
use crate::{
    api::{Fatal, NodeConfig, Reply, ReplyBody, Request},
    clock::NodeClock,
    directory::Directory,
    disk::{log_writes::LogWrites, space::Space},
    engine::{Effect, Host, ReceiptFacts},
    members::Peers,
    outbox::Outbox,
    raft::{Message, Next, RaftGroups},
    request::{Origin, Submission},
    router::{Router, ack_none, forwarding, receipts::Replicas, waiting::Place},
};

/// State of the node that all lanes read. The fields are as in [`Host`].
#[derive(Debug)]
pub(crate) struct Shared {
    pub now: Now,
    pub boot: u64,
    pub config: NodeConfig,
    pub cluster_version: u32,
    pub directory: Directory,
    pub peers: Peers,
    pub pending_requests: usize,
}

/// State that belongs to one lane during a poll, and returns to the node afterwards.
#[derive(Debug)]
pub(crate) struct Parts {
    pub number: usize,
    pub inputs: Queue,
    pub router: Router,
    pub raft: RaftGroups,
    pub rows: LentRows,
    pub log: LogWrites,
    pub space: Space,
    pub clock: NodeClock,
    pub outbox: Outbox,
    /// Effects that only the node can carry out, in order.
    pub passed_on: Vec<Effect>,
}

/// Some Raft groups of a node, with their inputs, requests and rows.
#[derive(Debug)]
pub struct Lane {
    shared: Arc<Shared>,
    own: Parts,
    work: usize,
    /// An empty buffer, which saves an allocation in each call of the engine.
    spare_effects: Vec<Effect>,
    /// `None` until the lane has run.
    result: Option<Result<(), Fatal>>,
}

impl Lane {
    pub(crate) fn new(shared: Arc<Shared>, own: Parts, work: usize) -> Lane {
        Lane { shared, own, work, spare_effects: Vec::new(), result: None }
    }

    /// Estimated number of requests and entries that the lane will handle.
    pub fn work(&self) -> usize {
        self.work
    }

    /// Handles the lane's inputs, and polls its groups. Returns the number of applied entries.
    pub fn run(&mut self) -> u64 {
        let (before, mut inputs) = (self.own.raft.applied_entries(), std::mem::take(&mut self.own.inputs));
        let handled = inputs.drain(..).try_for_each(|(group, input)| self.handle(group, input));
        self.own.inputs = inputs;
        self.result = Some(handled.and_then(|()| self.poll()));
        self.own.raft.applied_entries().wrapping_sub(before)
    }

    /// Returns the lane's state, and its result.
    pub(crate) fn end(self) -> (Parts, Result<(), Fatal>) {
        (self.own, self.result.expect("the driver runs every lane"))
    }

    fn handle(&mut self, group: GroupId, input: LaneInput) -> Result<(), Fatal> {
        match input {
            LaneInput::Client { token, request, deadline_ms } => {
                self.admit(Submission::new(Origin::Client { token }, request, deadline_ms));
                Ok(())
            }
            LaneInput::Peer { from, body } => self.on_peer(from, group, body),
        }
    }

    fn on_peer(&mut self, from: NodeId, group: GroupId, body: PeerBody) -> Result<(), Fatal> {
        let Shared { now, ref config, ref directory, .. } = *self.shared;
        let Parts { router, raft, rows, outbox, .. } = &mut self.own;
        match body {
            PeerBody::Raft(message) => {
                self.with_engine(|raft, host| raft.step(host, from, group, Message::Raft(message)))?;
            }
            PeerBody::Forward(forward) => {
                let admitted =
                    forwarding::admit(now, config, directory, raft, (from, group), &forward, outbox);
                admitted.into_iter().for_each(|submission| self.admit(submission));
            }
            PeerBody::ForwardReply(reply) => {
                let result = router.on_forward_reply(now, config, rows.store(), raft, (from, &reply), outbox);
                if let Some(result) = result {
                    types::mark!("response_relayed_on_lane");
                    self.answer(reply.id, result);
                }
            }
            _ => unreachable!("the node queues no other message"),
        }
        Ok(())
    }

    fn poll(&mut self) -> Result<(), Fatal> {
        // The node must follow a change of roles before any request is routed. It then does this poll's work.
        if self.own.raft.has_new_role() {
            types::mark!("lane_stopped_for_role");
            return Ok(());
        }
        let now = self.shared.now;
        for id in self.own.router.routable(now.mono_ms, self.shared.config.late_ms(now)) {
            self.route(id)?;
        }
        for group in self.own.raft.ids() {
            self.with_engine(|raft, host| raft.poll(host, group))?;
        }
        Ok(())
    }

    fn admit(&mut self, mut submission: Submission) {
        let Submission { origin, ref request, attempts, .. } = submission;
        let Shared { ref config, ref directory, cluster_version, .. } = *self.shared;
        self.own.clock.observe(request.options.session.hlc());
        if let Err(problem) = self.own.router.check(config, directory, cluster_version, request) {
            return self.reply(origin, Err(problem));
        }
        // The node handles the requests that a degraded replica could serve.
        if let Some(facts) = ack_none::early_facts(config, directory, &self.own.raft, |_| false, &submission)
        {
            let receipt = self.receipt(request, attempts, facts);
            self.reply(origin, Ok(Reply { body: ReplyBody::Accepted, receipt }));
            submission.origin = Origin::Nobody;
        }
        self.own.router.insert(submission);
    }

    /// Gives a request to its group, or to the group's leader. Otherwise the node routes the request after the lanes.
    fn route(&mut self, id: u64) -> Result<(), Fatal> {
        let Shared { now, ref config, ref directory, cluster_version, .. } = *self.shared;
        let Some(waiting) = self.own.router.get(id) else { return Ok(()) };
        let Ok(Some(group)) = waiting.destination(config, directory, cluster_version) else { return Ok(()) };
        let asked = waiting.for_raft();
        let next = self.with_engine(|raft, host| raft.take(host, group, id, &asked))?;
        let Parts { router, raft, outbox, .. } = &mut self.own;
        match next {
            Next::Kept => router.place(id, Place::Raft(group)),
            Next::Forward(leader) => router.forward(now, raft, id, group, leader, outbox),
            Next::Done | Next::NoLeader => {}
        }
        Ok(())
    }

    /// Calls the engine, and then carries out its effects or passes them on.
    fn with_engine<T>(&mut self, call: impl FnOnce(&mut RaftGroups, &mut Host<'_>) -> T) -> T {
        let (shared, own) = (&*self.shared, &mut self.own);
        let mut effects = std::mem::take(&mut self.spare_effects);
        let mut host = Host {
            now: shared.now,
            boot: shared.boot,
            cluster_version: shared.cluster_version,
            config: &shared.config,
            directory: &shared.directory,
            peers: &shared.peers,
            pending_requests: shared.pending_requests,
            ids: own.router.lend_ids(),
            store: own.rows.store(),
            log: &mut own.log,
            space: &mut own.space,
            effects: &mut effects,
        };
        let result = call(&mut own.raft, &mut host);
        effects.drain(..).for_each(|effect| self.carry_out(effect));
        self.spare_effects = effects;
        result
    }

    fn carry_out(&mut self, effect: Effect) {
        let waiting = match effect {
            Effect::Answer { id, .. } => self.own.router.get(id),
            _ => None,
        };
        // The node builds all receipts that count pending writes.
        let waiting = waiting.filter(|waiting| waiting.request.options.session.vectors().next().is_none());
        match (effect, waiting) {
            (Effect::Output(output), _) => self.own.outbox.push(output),
            (Effect::Answer { id, body, facts }, Some(waiting)) => {
                types::mark!("answered_on_lane");
                let (request, attempts) = (waiting.request.clone(), waiting.attempts);
                let receipt = self.receipt(&request, attempts, *facts);
                self.answer(id, Ok(Reply { body, receipt }));
            }
            (effect, _) => {
                types::mark!("effect_passed_on_by_lane");
                self.own.passed_on.push(effect);
            }
        }
    }

    fn receipt(&mut self, request: &Request, attempts: u32, facts: ReceiptFacts) -> Receipt {
        let (Shared { config, directory, .. }, own) = (&*self.shared, &mut self.own);
        let hlc = own.clock.lane_answer_hlc(config, own.number);
        let replicas = Replicas { config, directory, store: own.rows.store(), raft: &own.raft };
        replicas.receipt(hlc, &request.keyspace, &request.options.session, attempts, facts)
    }

    fn answer(&mut self, id: u64, result: Result<Reply, Problem>) {
        if let Some((origin, result)) = self.own.router.finish(id, result, |_| self.own.raft.forget(id)) {
            self.reply(origin, result);
        }
    }

    fn reply(&mut self, origin: Origin, mut result: Result<Reply, Problem>) {
        if let Ok(reply) = &mut result {
            self.shared.directory.shorten(&mut reply.receipt.session);
        }
        let out = &mut self.own.outbox;
        match origin {
            Origin::Client { token } => out.reply(token, result),
            Origin::Peer { from, boot, id } => forwarding::reply(from, boot, id, &result, out),
            Origin::Nobody => {}
            _ => unreachable!("a lane admits only the requests of clients and peers"),
        }
    }
}
