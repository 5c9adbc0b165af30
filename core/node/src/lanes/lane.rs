//! One lane during a poll. Requests take the [common steps](crate::request_path), but only to Raft groups.

use std::sync::Arc;

use storage::LentRows;
use types::{GroupId, Hlc, NodeId, Now, Problem};
use wire::PeerBody;

use super::{LaneInput, Queue, counts_pending};
use crate::{
    api::{Fatal, Journey, NodeConfig, Reply},
    clock::NodeClock,
    directory::Directory,
    disk::{log_writes::LogWrites, pacing::MemtableAllowance, space::Space},
    engine::{Effect, EngineContext},
    members::Peers,
    outbox::Outbox,
    raft::{Message, RaftGroups, reads::Replicas},
    request::{Origin, Place, Submission},
    request_path::{RequestPath, StepContext},
    router::Router,
};

/// State of the node that all lanes read. The fields are as in [`EngineContext`].
#[derive(Debug)]
pub(crate) struct SharedState {
    pub now: Now,
    pub boot: u64,
    pub config: NodeConfig,
    pub cluster_version: u32,
    pub directory: Directory,
    pub peers: Peers,
    pub pending_requests: usize,
    pub allowance: MemtableAllowance,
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
    shared: Arc<SharedState>,
    own: Parts,
    work: usize,
    /// An empty buffer, which saves an allocation in each call of the engine.
    spare_effects: Vec<Effect>,
    /// `None` until the lane has run.
    result: Option<Result<(), Fatal>>,
}

impl Lane {
    pub(crate) fn new(shared: Arc<SharedState>, own: Parts, work: usize) -> Lane {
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
        let now = self.shared.now;
        match body {
            PeerBody::Raft(message) => {
                self.with_raft(now, |raft, context| raft.step(context, from, group, Message::Raft(message)))?;
            }
            PeerBody::Forward(forward) => self.on_forward(now, from, group, &forward),
            PeerBody::ForwardReply(reply) => {
                if self.on_forward_reply(now, from, &reply) {
                    types::mark!("response_relayed_on_lane");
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
        let StepContext { config, directory, cluster_version, router, .. } = self.borrowed();
        for id in router.routable(directory, cluster_version, now.mono_ms, config.late_ms(now)) {
            self.route(id)?;
        }
        for group in self.own.raft.ids() {
            self.with_raft(now, |raft, context| raft.poll(context, group))?;
        }
        Ok(())
    }

    /// Gives a request to its group, or to the group's leader. Otherwise the node routes the request after the lanes.
    fn route(&mut self, id: u64) -> Result<(), Fatal> {
        let SharedState { now, ref config, ref directory, .. } = *self.shared;
        let Some(waiting) = self.own.router.get(id) else { return Ok(()) };
        let Ok(Some(group)) = waiting.destination(config, directory) else { return Ok(()) };
        self.give_to_raft(now, id, group).map(drop)
    }

    /// Carries out an effect of the engine, or passes it on to the node.
    fn carry_out(&mut self, effect: Effect) {
        match effect {
            Effect::Output(output) => self.own.outbox.push(output),
            Effect::Answer { id, body, facts } if self.may_answer(id) => {
                types::mark!("answered_on_lane");
                self.answer_with(id, body, *facts);
            }
            Effect::Enter { id, phase } => {
                if !self.own.router.enter(id, phase) {
                    self.own.passed_on.push(Effect::Enter { id, phase });
                }
            }
            effect => {
                types::mark!("effect_passed_on_by_lane");
                self.own.passed_on.push(effect);
            }
        }
    }

    /// Whether a request waits on this lane, and its receipt counts no pending writes.
    fn may_answer(&self, id: u64) -> bool {
        self.own.router.get(id).is_some_and(|waiting| !counts_pending(&waiting.request))
    }
}

impl RequestPath for Lane {
    fn borrowed(&mut self) -> StepContext<'_> {
        let SharedState { ref config, ref directory, cluster_version, .. } = *self.shared;
        let Parts { rows, raft, router, clock, outbox, .. } = &mut self.own;
        StepContext { config, directory, cluster_version, store: rows.store(), raft, router, clock, outbox }
    }

    fn replicas(&self) -> Replicas<'_> {
        let SharedState { config, directory, .. } = &*self.shared;
        Replicas { config, directory, store: self.own.rows.store(), raft: &self.own.raft }
    }

    fn router(&self) -> &Router {
        &self.own.router
    }

    fn with_raft<T>(
        &mut self,
        now: Now,
        call: impl FnOnce(&mut RaftGroups, &mut EngineContext<'_>) -> T,
    ) -> T {
        let (shared, own) = (&*self.shared, &mut self.own);
        let mut effects = std::mem::take(&mut self.spare_effects);
        let mut context = EngineContext {
            now,
            boot: shared.boot,
            cluster_version: shared.cluster_version,
            config: &shared.config,
            directory: &shared.directory,
            peers: &shared.peers,
            pending_requests: shared.pending_requests,
            allowance: shared.allowance,
            ids: own.router.lend_ids(),
            store: own.rows.store_mut(),
            log: &mut own.log,
            space: &mut own.space,
            effects: &mut effects,
        };
        let result = call(&mut own.raft, &mut context);
        effects.drain(..).for_each(|effect| self.carry_out(effect));
        self.spare_effects = effects;
        result
    }

    fn answer_hlc(&mut self) -> Hlc {
        self.own.clock.lane_answer_hlc(&self.shared.config, self.own.number)
    }

    /// The node keeps the requests that a degraded replica could serve.
    fn is_degraded(&self, _: GroupId) -> bool {
        false
    }

    fn forget(&mut self, _: Place, id: u64) {
        self.own.raft.forget(id);
    }

    fn reply_to_part(&mut self, _: Origin, _: Result<Reply, Problem>, _: Journey) {
        unreachable!("a lane admits only the requests of clients and peers")
    }
}
