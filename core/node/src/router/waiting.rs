//! Requests that wait for an answer on this node, its own clients' and those that peers forwarded.
//!
//! Guarantee G-PROMPT: every request is answered once, by its deadline; without a majority it is refused sooner, with
//! `NO_QUORUM`.

use std::{collections::BTreeMap, sync::Arc};

use types::{GroupId, NodeId, Phase};

use super::{
    Router,
    forwarding::{ForwardAttempt, Via},
    late_answers::OverdueAttempt,
    programs::LogEvidence,
    stopwatch::Stopwatch,
};
use crate::{
    api::{Destination, Op, Request, replica::ReplicaOp},
    directory::Directory,
    request::{Origin, Place, Submission},
};

/// A request that waits for its answer.
#[derive(Debug)]
pub(crate) struct PendingRequest {
    pub origin: Origin,
    /// Shared with the engine that works on it.
    pub request: Arc<Request>,
    /// The group that the request was forwarded or addressed to; `None`: the group of its keys.
    pub group: Option<GroupId>,
    pub deadline_ms: u64,
    /// Time of its arrival in the router.
    pub came_ms: u64,
    /// The way in which it was last forwarded.
    pub via: Option<Via>,
    /// Time at which it was last sent to the leader.
    pub sent_ms: u64,
    /// Earliest time of the next routing, so that a request does not spin between nodes that disagree about the
    /// leader.
    pub not_before_ms: u64,
    /// Tries so far.
    pub attempts: u32,
    /// Whether an earlier try may have been carried out, or may yet be.
    pub maybe_applied: bool,
    /// Whether the deadline is that of the idempotency key, and earlier than the client's.
    pub ends_with_key: bool,
    pub place: Place,
    /// What this node's log can prove about the last forwarded try.
    pub evidence: LogEvidence,
    /// The received parts of a long answer to that try, by their numbers.
    pub parts: BTreeMap<u32, Vec<u8>>,
    /// Earlier tries of a read, whose answers may still arrive.
    pub overdue: Vec<OverdueAttempt>,
    pub stopwatch: Stopwatch,
    /// The last destination, for the diagnosis of a slow request.
    pub routed_to: Option<Destination>,
}

impl PendingRequest {
    pub(crate) fn is_query(&self) -> bool {
        self.request.op.is_query()
    }

    pub(super) fn is_change_read(&self) -> bool {
        matches!(self.request.op, Op::Replica(ReplicaOp::Changes(_)))
    }

    /// The current attempt, if the request is forwarded.
    pub(super) fn attempt(&self) -> Option<ForwardAttempt> {
        let Place::Forwarded(group, to) = self.place else { return None };
        Some(ForwardAttempt { group, to, via: self.via?, sent_ms: self.sent_ms })
    }

    /// The group to whose leader the request is forwarded.
    pub(super) fn awaited_leader(&self) -> Option<GroupId> {
        let Place::Forwarded(group, _) = self.place else { return None };
        (!matches!(self.via, Some(Via::AnyReplica { .. }))).then_some(group)
    }

    /// Whether the request is a write with an idempotency key, which is safe to retry even if an earlier attempt was
    /// carried out.
    pub(crate) fn is_once(&self) -> bool {
        matches!(self.request.op, Op::Once(..))
    }

    /// Whether the request can be sent again after an attempt with an unknown outcome.
    pub(crate) fn is_repeatable(&self) -> bool {
        self.is_query() || self.is_once() || self.request.op.is_repeatable_step()
    }
}

impl Router {
    pub(crate) fn len(&self) -> usize {
        self.waiting.len()
    }

    /// Lets a request wait for routing. Returns its number.
    pub fn insert(&mut self, submission: Submission) -> u64 {
        let Submission { origin, request, group, deadline_ms, attempts } = submission;
        let id = self.ids.take(1);
        self.unrouted.insert(id);
        let place = Place::Unrouted;
        let waiting = PendingRequest {
            origin,
            request: Arc::new(request),
            group,
            deadline_ms,
            came_ms: self.now_us / 1_000,
            via: None,
            sent_ms: 0,
            not_before_ms: 0,
            attempts,
            maybe_applied: false,
            ends_with_key: false,
            place,
            evidence: LogEvidence::None,
            parts: BTreeMap::new(),
            overdue: Vec::new(),
            stopwatch: Stopwatch::start(self.now_us),
            routed_to: None,
        };
        self.waiting.insert(id, waiting);
        id
    }

    pub(crate) fn get(&self, id: u64) -> Option<&PendingRequest> {
        self.waiting.get(id)
    }

    pub(crate) fn remove(&mut self, id: u64) -> Option<PendingRequest> {
        let waiting = self.waiting.remove(id)?;
        self.unrouted.remove(&id);
        Some(waiting)
    }

    pub(crate) fn place(&mut self, id: u64, place: Place, phase: Phase) {
        if let Some(waiting) = self.waiting.get_mut(id) {
            waiting.place = place;
            waiting.routed_to = match place {
                Place::Forwarded(group, peer) => Some(Destination { group, peer: Some(peer) }),
                Place::Raft(group)
                | Place::Home(group)
                | Place::Proposing(group)
                | Place::Leaderless(group)
                | Place::Provisional(group) => Some(Destination { group, peer: None }),
                Place::Unrouted | Place::Changes => waiting.routed_to,
            };
            waiting.stopwatch.enter(self.now_us, phase);
            self.unrouted.remove(&id);
        }
    }

    /// Notes that a request waits for a leader of this group.
    pub(crate) fn await_leader(&mut self, id: u64, group: GroupId) {
        if let Some(waiting) = self.waiting.get_mut(id) {
            waiting.stopwatch.enter(self.now_us, Phase::Leader);
            waiting.routed_to = Some(Destination { group, peer: None });
        }
    }

    /// Replaces a request by its completed form.
    pub(crate) fn replace(&mut self, id: u64, request: Request) {
        if let Some(waiting) = self.waiting.get_mut(id) {
            waiting.request = Arc::new(request);
        }
    }

    /// Notes that a request is forwarded to the leader of this term now.
    pub(super) fn sent(&mut self, id: u64, now_ms: u64, term: u64, via: Via) {
        if let Some(waiting) = self.waiting.get_mut(id) {
            (waiting.sent_ms, waiting.via) = (now_ms, Some(via));
            if matches!(&waiting.request.op, Op::Redis(op) if op.may_write()) {
                waiting.evidence = match via {
                    Via::LeaderList { commit_index } => LogEvidence::Elsewhere { term, after: commit_index },
                    _ => LogEvidence::AwaitedIn(term),
                };
            }
        }
    }

    /// Routes a request again that had no effect. Does nothing for an answered request.
    pub(crate) fn retry(&mut self, id: u64, not_before_ms: u64) {
        if let Some(waiting) = self.waiting.get_mut(id) {
            waiting.place = Place::Unrouted;
            waiting.stopwatch.enter(self.now_us, Phase::Leader);
            waiting.evidence = LogEvidence::None;
            waiting.parts.clear();
            self.more_to_do |= matches!(waiting.request.op, Op::Redis(_));
            waiting.attempts = waiting.attempts.saturating_add(1);
            waiting.not_before_ms = not_before_ms;
            self.unrouted.insert(id);
        }
    }

    /// Routes a request again that may have had its effect, if it is a read or has an idempotency key. Returns whether
    /// the request may be repeated.
    pub(crate) fn retry_repeatable(&mut self, id: u64, not_before_ms: u64) -> bool {
        let Some(waiting) = self.waiting.get_mut(id) else { return true };
        if !waiting.is_repeatable() {
            return false;
        }
        waiting.maybe_applied |= waiting.is_once();
        self.retry(id, not_before_ms);
        true
    }

    /// Gives a request a new number, and returns it. Its old number then matches at most an overdue attempt.
    pub(super) fn renumber(&mut self, id: u64) -> Option<u64> {
        let waiting = self.remove(id)?;
        let id = self.ids.take(1);
        if waiting.place == Place::Unrouted {
            self.unrouted.insert(id);
        }
        self.waiting.insert(id, waiting);
        Some(id)
    }

    /// Requests to route now: not those whose deadline is at or before `late_ms`, which are refused instead.
    /// A write that may have been applied gets no more time than its idempotency key lasts.
    pub(crate) fn routable(
        &mut self,
        directory: &Directory,
        cluster_version: u32,
        now_ms: u64,
        late_ms: u64,
    ) -> Vec<u64> {
        let mut routable = Vec::new();
        for &id in &self.unrouted {
            let Some(waiting) = self.waiting.get(id) else { continue };
            let (not_before_ms, mut deadline_ms) = (waiting.not_before_ms, waiting.deadline_ms);
            if let (true, Op::Once(key, _)) = (waiting.maybe_applied, &waiting.request.op) {
                let ttl_s = directory.contract_of(&waiting.request).idempotency_ttl_s;
                deadline_ms = deadline_ms.min(waiting.came_ms + key.retry_window_ms(ttl_s, cluster_version));
                self.waiting.end_with_key(id, deadline_ms);
            }
            if not_before_ms <= now_ms && deadline_ms > late_ms {
                routable.push(id);
            }
        }
        routable
    }

    /// Requests whose deadline is at or before `by_ms`.
    pub(crate) fn due(&self, by_ms: u64) -> Vec<u64> {
        self.waiting.due(by_ms)
    }

    /// Routes the repeatable requests again that were forwarded to a node other than the group's `leader`. They need
    /// not wait for an old leader that may be gone.
    pub(crate) fn leave_others(&mut self, group: GroupId, leader: NodeId) {
        for id in self.at(|place| matches!(place, Place::Forwarded(at, to) if at == group && to != leader)) {
            self.retry_repeatable(id, 0);
        }
    }

    /// Requests that `wanted` picks.
    pub(crate) fn which(&self, wanted: impl Fn(&PendingRequest) -> bool) -> Vec<u64> {
        self.waiting.which(wanted)
    }

    /// Requests at a place that `wanted` picks.
    pub(super) fn at(&self, wanted: impl Fn(Place) -> bool) -> Vec<u64> {
        self.which(|waiting| wanted(waiting.place))
    }
}
