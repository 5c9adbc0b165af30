//! Requests that are with the engine, and how far each has come.

use std::{collections::BTreeMap, sync::Arc};

use types::{Acks, Guarantee, LogPosition, NodeId, Phase, Problem, ReadLease, Role};

use crate::{
    api::{Op, ReplyBody, Request, redis::RedisAnswer},
    engine::{Effect, EngineContext, ReceiptFacts},
    request::ForwardId,
};

/// A client's request, and the ways in which it may be handled.
pub(crate) struct RoutedRequest {
    pub request: Arc<Request>,
    pub deadline_ms: u64,
    /// The peer that forwarded it, in a term in which this node led when it arrived. It is not forwarded again.
    pub from_peer: Option<ForwardId>,
    /// Whether a read may be answered by this replica though it does not lead.
    pub may_read_here: bool,
    /// Whether it comes from a client of this node, and was not tried before.
    pub is_first: bool,
}

/// The next step with a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NextStep {
    /// The engine works on it, in this phase.
    Kept(Phase),
    /// A task of this node carries the request out.
    AtHome,
    /// The request was answered or refused, or has to wait.
    Done,
    /// The given node leads the group: forward the request to it.
    Forward(NodeId),
    /// No leader is known that can be reached.
    NoLeader,
}

/// Stage of a request. This alone determines which effects the request may have had.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    /// A command waits to enter this leader's log, or a blocked client for its turn.
    Queued,
    /// Waits at this leader for a key that a transaction across shards holds.
    AtHold,
    /// The command is in this node's log at this index, and may be committed.
    Proposed(u64),
    /// Applied, at this index; waits until every replica has it.
    PendingAck(u64),
    /// Waits for the confirmation that this leader still leads, or for the state to catch up.
    Reading,
    /// Waits at a follower for the leader's answer to a ReadIndex request, or for the state to catch up with that.
    ReadIndex,
    /// Confirmed at this leader, and waits for a lock or an election.
    Blocked,
    /// A fetch waits for records, or for this replica to reach its session.
    Fetching,
}

/// A request that the engine works on.
#[derive(Debug)]
pub(crate) struct ActiveRequest {
    pub request: Arc<Request>,
    pub deadline_ms: u64,
    pub stage: Stage,
    pub from_peer: Option<ForwardId>,
    /// Set once a program has run at the end of the log.
    pub held: Option<Box<HeldAnswer>>,
    /// Time at which a command first met a due key.
    pub met_due_key_ms: Option<u64>,
}

impl ActiveRequest {
    pub fn new(asked: &RoutedRequest, stage: Stage) -> ActiveRequest {
        let RoutedRequest { deadline_ms, from_peer, .. } = *asked;
        ActiveRequest {
            request: asked.request.clone(),
            deadline_ms,
            stage,
            from_peer,
            held: None,
            met_due_key_ms: None,
        }
    }

    pub fn is_query(&self) -> bool {
        self.request.op.is_query()
    }

    /// Whether the request is safe to retry even if an earlier attempt was carried out.
    pub fn is_repeatable(&self) -> bool {
        self.is_query() || matches!(self.request.op, Op::Once(..)) || self.request.op.is_repeatable_step()
    }
}

/// All requests that are with the engine: by the lane of their group, and by number.
#[derive(Debug, Default)]
pub(crate) struct Requests(Vec<BTreeMap<u64, ActiveRequest>>);

impl Requests {
    pub fn insert(&mut self, lane: usize, id: u64, taken: ActiveRequest) {
        self.of_lane(lane).insert(id, taken);
    }

    pub fn get(&self, id: u64) -> Option<&ActiveRequest> {
        self.0.iter().find_map(|requests| requests.get(&id))
    }

    pub fn get_mut(&mut self, id: u64) -> Option<&mut ActiveRequest> {
        self.0.iter_mut().find_map(|requests| requests.get_mut(&id))
    }

    pub fn remove(&mut self, id: u64) -> Option<ActiveRequest> {
        self.0.iter_mut().find_map(|requests| requests.remove(&id))
    }

    pub fn place(&mut self, id: u64, stage: Stage) {
        if let Some(taken) = self.get_mut(id) {
            taken.stage = stage;
        }
    }

    /// Whether a write may have had its effect, and is not answered.
    pub fn has_open_writes(&self) -> bool {
        let mut all = self.0.iter().flat_map(BTreeMap::values);
        all.any(|taken| matches!(taken.stage, Stage::Proposed(_) | Stage::PendingAck(_)))
    }

    /// Exchanges the requests of one lane with those in `other`.
    pub fn swap_lane(&mut self, lane: usize, other: &mut Requests) {
        std::mem::swap(self.of_lane(lane), other.of_lane(lane));
    }

    fn of_lane(&mut self, lane: usize) -> &mut BTreeMap<u64, ActiveRequest> {
        if self.0.len() <= lane {
            self.0.resize_with(lane + 1, BTreeMap::new);
        }
        &mut self.0[lane]
    }

    /// Refuses a request that is with the engine, if it still waits.
    pub fn refuse(&mut self, context: &mut EngineContext<'_>, id: u64, problem: Problem) {
        if self.remove(id).is_some() {
            context.refuse(id, problem);
        }
    }

    /// Returns a request that had no effect to the router.
    pub fn retry(&mut self, context: &mut EngineContext<'_>, id: u64) {
        if self.remove(id).is_some() {
            context.effects.push(Effect::Retry { id });
        }
    }

    /// Returns a request that may have taken effect to the router, if it is safe to repeat. Returns false if it is not.
    pub fn retry_repeatable(&mut self, context: &mut EngineContext<'_>, id: u64) -> bool {
        let Some(taken) = self.get(id) else { return true };
        if !taken.is_repeatable() {
            return false;
        }
        self.remove(id);
        context.effects.push(Effect::Repeat { id });
        true
    }

    /// Takes the answer of a program that has run at the end of the log.
    pub fn release_answer(&mut self, id: u64) -> Option<ReplyBody> {
        self.get_mut(id)?.held.as_mut()?.answer.take().map(ReplyBody::Redis)
    }
}

/// The answer of a program that has run at the end of the log.
#[derive(Debug)]
pub(crate) struct HeldAnswer {
    /// `None` once it is released.
    pub answer: Option<RedisAnswer>,
    /// For a program without an entry, the last entry that it saw.
    pub position: LogPosition,
    /// The revision after that entry, or after the program's own entry once that is applied.
    pub revision: u64,
}

/// Reads whose leader is confirmed.
#[derive(Debug)]
pub(crate) struct ConfirmedReads {
    /// Index that the state must have applied.
    pub index: u64,
    /// The term that was confirmed.
    pub term: u64,
    /// Start of the round.
    pub asked_ms: u64,
    /// The waiting requests.
    pub ids: Vec<u64>,
    /// Confirmation of the leader.
    pub backing: ReadEvidence,
}

/// Evidence that the state that serves a read includes every acknowledged write.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ReadEvidence {
    /// A majority confirmed this leader.
    Majority(Acks),
    /// This leader had a lease.
    Lease(ReadLease),
    /// A majority confirmed the leader that this follower had asked.
    ReadIndex {
        /// Time of the answer.
        answered_ms: u64,
        /// The confirmations that the leader reported.
        acks: Acks,
    },
}

/// Facts for the receipt of a write that is not committed: no revision, no place in the order, and nothing that a
/// session could count on.
pub(crate) fn receipt_facts(acks: Acks, role: Role, term: u64) -> ReceiptFacts {
    ReceiptFacts { role, term, ..ReceiptFacts::new(Guarantee::Eventual, Guarantee::Eventual, acks) }
}
