//! The steps of a request that the [node](crate::node) and its [lanes](crate::lanes) have in common.
//!
//! 1. `admit` checks the request, which then waits in the router.
//! 2. `give_to_raft` gives it to its Raft group, or forwards it to the group's leader.
//! 3. `answer` ends it with a result.
//! 4. `reply` passes the result to the request's origin.
//!
//! A request therefore has the same checks and the same receipt on every thread. The node adds the steps for other
//! engines and for operations of several requests.

use storage::Store;
use types::{GroupId, Hlc, NodeId, Now, Phase, Problem, Receipt};
use wire::message::{Forward, ForwardReply};

use crate::{
    api::{Fatal, Journey, NodeConfig, Output, Reply, ReplyBody, Request},
    clock::NodeClock,
    directory::Directory,
    engine::{EngineContext, ReceiptFacts},
    outbox::{Denial, Outbox},
    raft::{NextStep, RaftGroups, reads::Replicas},
    request::{Origin, Place, Submission},
    router::{Router, ack_none, forwarding, routing},
};

/// State that a step borrows from the owner of its request.
pub(crate) struct StepContext<'a> {
    pub config: &'a NodeConfig,
    pub directory: &'a Directory,
    pub cluster_version: u32,
    pub store: &'a Store,
    pub raft: &'a mut RaftGroups,
    pub router: &'a mut Router,
    pub clock: &'a mut NodeClock,
    pub outbox: &'a mut Outbox,
}

/// An owner of requests: the node, or a lane. An owner implements only the methods without a body.
pub(crate) trait RequestPath {
    fn borrowed(&mut self) -> StepContext<'_>;

    fn replicas(&self) -> Replicas<'_>;

    fn router(&self) -> &Router;

    /// Calls the Raft engine, and then carries out its effects.
    fn with_raft<T>(
        &mut self,
        now: Now,
        call: impl FnOnce(&mut RaftGroups, &mut EngineContext<'_>) -> T,
    ) -> T;

    /// A timestamp for a receipt, which no other owner issues.
    fn answer_hlc(&mut self) -> Hlc;

    /// Whether the fallback of a shard serves the requests that allow it.
    fn is_degraded(&self, group: GroupId) -> bool;

    /// Removes a request that has ended from the engine at its place.
    fn forget(&mut self, place: Place, id: u64);

    /// Gives a result to the part of this node that made the request.
    fn reply_to_part(&mut self, origin: Origin, result: Result<Reply, Problem>, journey: Journey);

    /// Accepts a request, or refuses it at once.
    fn admit(&mut self, mut submission: Submission) {
        let StepContext { config, directory, cluster_version, router, clock, .. } = self.borrowed();
        let homed = routing::send_home(config, directory, &mut submission);
        let Submission { origin, ref request, attempts, .. } = submission;
        clock.observe(request.options.session.hlc());
        if let Err(problem) = router.check(config, directory, cluster_version, request).and(homed) {
            return self.reply(origin, Err(problem), Journey::default());
        }
        let Replicas { directory, raft, .. } = self.replicas();
        let is_degraded = |group| self.is_degraded(group);
        if let Some(facts) = ack_none::early_facts(directory, raft, is_degraded, &submission) {
            let hlc = self.answer_hlc();
            let receipt = self.receipt(hlc, request, attempts, facts);
            self.reply(origin, Ok(Reply { body: ReplyBody::Accepted, receipt }), Journey::default());
            submission.origin = Origin::Nobody;
        }
        self.borrowed().router.insert(submission);
    }

    /// Admits a request that a peer forwarded to a group of this owner.
    fn on_forward(&mut self, now: Now, from: NodeId, group: GroupId, forward: &Forward) {
        let StepContext { config, directory, raft, router, outbox, .. } = self.borrowed();
        if let Some(submission) =
            forwarding::admit(now, config, directory, (router, raft), (from, group), forward, outbox)
        {
            self.admit(submission);
        }
    }

    /// Gives a request to its Raft group, or forwards it to the group's leader. Returns false if no leader is known.
    fn give_to_raft(&mut self, now: Now, id: u64, group: GroupId) -> Result<bool, Fatal> {
        let Some(waiting) = self.router().get(id) else { return Ok(true) };
        let asked = waiting.for_raft();
        let next = self.with_raft(now, |raft, context| raft.take(context, group, id, &asked))?;
        let StepContext { raft, router, outbox, .. } = self.borrowed();
        match next {
            NextStep::Kept(phase) => router.place(id, Place::Raft(group), phase),
            NextStep::Forward(leader) => router.forward(now, raft, id, group, leader, outbox),
            NextStep::AtHome => router.place(id, Place::Home(group), Phase::Admission),
            NextStep::Done => {}
            NextStep::NoLeader => return Ok(false),
        }
        Ok(true)
    }

    /// Takes the leader's response to a forwarded request. Returns whether it ends the request.
    fn on_forward_reply(&mut self, now: Now, from: NodeId, reply: &ForwardReply) -> bool {
        let StepContext { config, store, raft, router, outbox, .. } = self.borrowed();
        let ended = match router.on_forward_reply(now, config, store, raft, (from, reply), outbox) {
            Some(result) => Some((reply.id, result)),
            None => router
                .on_late_answer(now, store, raft, (from, reply), outbox)
                .map(|(id, late)| (id, Ok(late))),
        };
        ended.map(|(id, result)| self.answer(id, result)).is_some()
    }

    /// Answers a request with its receipt, if it still waits.
    fn answer_with(&mut self, id: u64, body: ReplyBody, facts: ReceiptFacts) {
        let Some(waiting) = self.router().get(id) else { return };
        let (request, attempts) = (waiting.request.clone(), waiting.attempts);
        let hlc = self.answer_hlc();
        let receipt = self.receipt(hlc, &request, attempts, facts);
        self.answer(id, Ok(Reply { body, receipt }));
    }

    fn receipt(&self, hlc: Hlc, request: &Request, attempts: u32, facts: ReceiptFacts) -> Receipt {
        self.replicas().receipt(hlc, &request.keyspace, &request.options.session, attempts, facts)
    }

    /// Ends a request, if it still waits.
    fn answer(&mut self, id: u64, result: Result<Reply, Problem>) {
        let StepContext { router, outbox, .. } = self.borrowed();
        let denied = result.as_ref().is_err_and(Denial::is_needed).then(|| router.get(id)).flatten();
        let denied = denied.map(|waiting| (waiting.request.keyspace.clone(), waiting.deadline_ms));
        let Some((place, origin, result, journey)) = router.finish(id, result, outbox) else { return };
        self.forget(place, id);
        match (origin, result, denied) {
            (Origin::Client { token }, Err(problem), Some((keyspace, deadline_ms))) => self
                .borrowed()
                .outbox
                .deny(Denial { token, keyspace, problem, request: Some((deadline_ms, journey)) }),
            (origin, result, _) => self.reply(origin, result, journey),
        }
    }

    /// Gives a result to the client, the peer or the part of this node that made the request.
    fn reply(&mut self, origin: Origin, mut result: Result<Reply, Problem>, journey: Journey) {
        let StepContext { directory, cluster_version, outbox, .. } = self.borrowed();
        // Forwarding joins tokens after their receipts were built.
        if let Ok(reply) = &mut result {
            directory.shorten(&mut reply.receipt.session);
        }
        match origin {
            Origin::Client { token } => outbox.push(Output::Reply { token, result, journey }),
            Origin::Peer(peer) => forwarding::reply(
                (peer.from, peer.boot, peer.id),
                &result,
                journey.phases,
                cluster_version,
                outbox,
            ),
            Origin::Nobody => {}
            _ => self.reply_to_part(origin, result, journey),
        }
    }
}
