//! Forwarding of requests to a group's leader or replica on another node: sending, retrying, and relaying the answer.

use storage::Store;
use types::{
    Applied, ErrorCode, FORWARD_SILENCE_MS, GroupId, Guarantee, NodeId, Now, Phase, Phases, Problem, Receipt,
    ReplicaId, limits::FRAME_BYTES_MAX, shard::client_name,
};
use wire::{
    PeerBody, PeerMessage,
    message::{Forward, ForwardReply},
};

use super::{Router, codec, routing::may_come_by, waiting::PendingRequest};
use crate::{
    api::{
        BlockResponse, NodeConfig, Op, Output, Reply, ReplyBody, Request, blocks::BlockContent,
        replica::ReplicaOp,
    },
    directory::{Directory, META_NAME},
    outbox::Outbox,
    problems,
    raft::{RaftGroups, staleness::DRIFT},
    request::{FORWARD_TIMEOUT_MS_MAX, ForwardId, Origin, Place, Submission, forward_timeout_ms},
};

/// Longest response that is not split into parts, in bytes. The rest of a frame is enough for the message's other fields.
const REPLY_BYTES_MAX: usize = FRAME_BYTES_MAX - 1024;
/// Most bytes of records in the response to a forwarded fetch. The longest batch has this size too.
const FETCHED_BYTES_MAX: u64 = 4 * 1024 * 1024;

/// The receiver of a forward.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Hop {
    pub to: NodeId,
    /// The term of the group's leader, as far as this node knows it.
    pub term: u64,
    pub via: Via,
}

/// One attempt of a forwarded request.
#[derive(Clone, Copy, Debug)]
pub(super) struct ForwardAttempt {
    pub group: GroupId,
    pub to: NodeId,
    pub via: Via,
    pub sent_ms: u64,
}

/// The reason for the choice of a forward's receiver.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Via {
    /// This node's replica, which has this ID, follows the receiver.
    OwnReplica(ReplicaId),
    /// The receiver lists itself as the leader. The log was committed up to this index before the forward.
    LeaderList { commit_index: u64 },
    /// The receiver has a replica. A bounded read must still meet its bound when the answer arrives.
    AnyReplica { bound_ms: Option<u64> },
}

impl Router {
    /// Sends a request to the leader that this node's replica follows.
    pub fn forward(
        &mut self,
        now: Now,
        raft: &RaftGroups,
        id: u64,
        group_id: GroupId,
        leader: NodeId,
        out: &mut Outbox,
    ) {
        if let Some(group) = raft.get(group_id) {
            let hop = Hop { to: leader, term: group.raft().term(), via: Via::OwnReplica(group.own().id) };
            self.send(now, id, group_id, hop, out);
        }
    }

    /// Sends a request to another node.
    pub fn send(&mut self, now: Now, id: u64, group_id: GroupId, hop: Hop, out: &mut Outbox) {
        let Hop { to, term, via } = hop;
        // Every attempt gets its own number, since a late or repeated refusal of an earlier attempt says nothing about
        // this one.
        let retried = self.get(id).is_some_and(|waiting| waiting.attempts > 1);
        let id = if retried { self.renumber(id).unwrap_or(id) } else { id };
        let Some(waiting) = self.get(id) else { return };
        let member = match via {
            Via::OwnReplica(member) => Some(member.0),
            Via::LeaderList { .. } => {
                types::mark!("request_routed_by_list");
                None
            }
            Via::AnyReplica { .. } => {
                types::mark!("read_sent_to_replica");
                None
            }
        };
        let is_for_replica = matches!(via, Via::AnyReplica { .. });
        let (request, wait_ms) = if is_for_replica {
            for_replica(now, waiting)
        } else {
            (without_own(&waiting.request, group_id), 0)
        };
        let forward = Forward {
            id,
            timeout_ms: forward_timeout_ms(now.mono_ms, waiting.deadline_ms),
            request: codec::encode_request(&request).into(),
            attempt: waiting.attempts,
            term,
            is_routed: member.is_none(),
            member: member.unwrap_or(0),
            is_for_replica,
            boot: self.boot,
            span: waiting.request.options.span.as_deref().map(|span| (*span).into()),
        };
        // A long program is silent for seconds, and each repetition would run as long.
        if waiting.is_repeatable() && !waiting.may_take_long() {
            let patience_ms = FORWARD_SILENCE_MS << (waiting.attempts.saturating_sub(1)).min(5);
            self.forwarded.insert((now.mono_ms + wait_ms + patience_ms, id));
        }
        self.place(id, Place::Forwarded(group_id, to), Phase::Forward);
        self.sent(id, now.mono_ms, term, via);
        out.send(group_id, to, PeerBody::Forward(forward));
    }

    /// Takes the leader's answer to a forwarded request. Returns the result, unless the answer is stale or the request
    /// is tried again.
    pub fn on_forward_reply(
        &mut self,
        now: Now,
        config: &NodeConfig,
        store: &Store,
        raft: &mut RaftGroups,
        (from, reply): (NodeId, &ForwardReply),
        out: &mut Outbox,
    ) -> Option<Result<Reply, Problem>> {
        types::planted!(assert!(
            self.get(reply.id).is_some() || !config.has_bug(types::Planted::LateReplyPanics),
            "an answer to nothing"
        ));
        let waiting = self.get(reply.id)?;
        let expected = matches!(waiting.place, Place::Forwarded(_, leader) if leader == from);
        if reply.boot != self.boot || !expected {
            return None;
        }
        let again_ms = now.mono_ms + 2 * config.timing.tick_ms;
        let waiting = self.waiting.get_mut(reply.id)?;
        let decoded = codec::decode_reply(&reply.reply, &reply.records, &mut waiting.parts).transpose()?;
        let at_peer: Phases = reply.phases.unwrap_or_default().into();
        waiting.stopwatch.include(self.now_us, at_peer);
        let waiting = self.get(reply.id)?;
        match decoded {
            Ok(Err(problem)) if problems::stays_unknown(&problem) => Some(Err(problem)),
            Ok(Err(problem)) if problem.applied == Applied::Unknown && self.awaits_log(reply.id) => None,
            // Another replica may have room for the read of a watch.
            Ok(Err(problem)) if problem.code == ErrorCode::Overloaded && waiting.is_change_read() => {
                self.retry(reply.id, again_ms);
                None
            }
            Ok(Err(problem)) if is_misrouted(&problem) => {
                // A replica that is too old for a read is no sign of a change of leaders.
                let goes_to_leader = waiting.attempts == 1 && waiting.awaited_leader().is_none();
                self.retry(reply.id, if goes_to_leader { 0 } else { again_ms });
                None
            }
            Ok(Err(problem)) if problem.applied == Applied::Unknown => {
                (!self.retry_repeatable(reply.id, again_ms)).then_some(Err(problem))
            }
            Ok(mut result) => {
                if let (Ok(answer), Some(attempt)) = (&mut result, waiting.attempt())
                    && !self.accept_receipt(
                        now,
                        store,
                        raft,
                        (reply.id, attempt),
                        at_peer,
                        &mut answer.receipt,
                    )
                {
                    self.retry(reply.id, 0);
                    return None;
                }
                Some(result)
            }
            Err(error) => {
                out.disconnect(from, format!("a response cannot be decoded: {error}"));
                None
            }
        }
    }

    /// Completes the receipt of a peer's answer to an attempt, and learns from it. Returns false if the answer has
    /// become too old for the read's bound.
    pub(super) fn accept_receipt(
        &mut self,
        now: Now,
        store: &Store,
        raft: &mut RaftGroups,
        (id, attempt): (u64, ForwardAttempt),
        at_peer: Phases,
        receipt: &mut Receipt,
    ) -> bool {
        let ForwardAttempt { group, via, sent_ms, .. } = attempt;
        let waiting = self.get(id).expect("the caller found the request");
        let index = receipt.session.seen(group);
        if receipt.delivered == Guarantee::Linearizable {
            // A search answers with the receipt of an earlier write, which proves no age.
            let is_read = waiting.is_query() && !waiting.request.op.is_for_replica();
            raft.learn(store, group, is_read.then_some(sent_ms), &receipt.session);
        } else if let Via::AnyReplica { bound_ms } = via {
            let trip_ms = trip_ms(now.mono_ms.saturating_sub(sent_ms), at_peer);
            receipt.staleness_ms = receipt.staleness_ms.map(|ms| ms.saturating_add(trip_ms));
            if bound_ms.zip(receipt.staleness_ms).is_some_and(|(bound_ms, ms)| ms > bound_ms) {
                return false;
            }
        } else {
            // The leader got the session without this position.
            receipt.session.see(group, waiting.request.options.session.seen(group));
        }
        // Other receipts may repeat a position that a client has made up.
        if matches!(receipt.delivered, Guarantee::Linearizable | Guarantee::Causal)
            || index > waiting.request.options.session.seen(group)
        {
            self.routes.on_relayed(group, index);
        }
        true
    }

    /// The refusal of a forward that took an outdated route. `None`: it is a duplicate, which gets no answer.
    fn refuse_without_replica(
        &mut self,
        config: &NodeConfig,
        (from, group): (NodeId, GroupId),
        forward: &Forward,
        is_command: bool,
    ) -> Option<Problem> {
        types::mark!("forward_without_replica");
        if !is_command || types::has_bug!(config.has_bug(types::Planted::DuplicateRefusedAfterMove)) {
            return Some(problems::not_leader(None));
        }
        match self.routes.forwards_of_left(group).filter(|left| left.covers(forward.term)) {
            Some(left) => {
                left.seen.first_time(from, forward.boot, forward.id).then(|| problems::not_leader(None))
            }
            None => Some(problems::replica_left(config.node)),
        }
    }

    /// The group of a forwarded request that a lane admitted.
    pub fn forwarded_by_lane(&self, id: u64) -> Option<GroupId> {
        let Place::Forwarded(group, _) = self.waiting.get_of_lane(id)?.place else { return None };
        Some(group)
    }

    /// Requests that were forwarded to a peer and wait for its answer.
    pub fn forwarded_to(&self, peer: NodeId) -> Vec<u64> {
        self.at(|place| matches!(place, Place::Forwarded(_, leader) if leader == peer))
    }

    /// Whether a peer owes the response to a write that cannot be repeated.
    pub fn awaits_outcome_from(&self, peer: NodeId) -> bool {
        self.forwarded_to(peer)
            .into_iter()
            .filter_map(|id| self.get(id))
            .any(|waiting| !waiting.is_repeatable())
    }

    /// Retries repeatable requests that have had no answer for too long, since a message may have been lost.
    pub(crate) fn repeat_unanswered(&mut self, now: Now) {
        while let Some(&(at_ms, id)) = self.forwarded.first().filter(|(at_ms, _)| *at_ms <= now.mono_ms) {
            self.forwarded.remove(&(at_ms, id));
            if let Some(waiting) = self.waiting.get_mut(id)
                && matches!(waiting.place, Place::Forwarded(..))
            {
                waiting.keep_overdue(id);
                self.retry_repeatable(id, now.mono_ms);
            }
        }
    }
}

/// Decodes a peer's request. Returns the request unless it is refused or a duplicate.
pub(crate) fn admit(
    now: Now,
    config: &NodeConfig,
    directory: &Directory,
    (router, raft): (&mut Router, &mut RaftGroups),
    (from, id): (NodeId, GroupId),
    forward: &Forward,
    out: &mut Outbox,
) -> Option<Submission> {
    let mut request = match codec::decode_request(&forward.request) {
        Ok(request) => request,
        Err(error) => {
            out.disconnect(from, format!("a forwarded request cannot be decoded: {error}"));
            return None;
        }
    };
    let own = request.keyspace == META_NAME && id != GroupId::META;
    // Without the group, this node may know only an earlier keyspace of that name.
    let is_in_keyspace = may_come_by(directory, &request, id);
    // Only one of the two nodes has followed the switch of a reshard.
    let is_renamed = raft.get(id).is_some_and(|group| {
        group.name() != request.keyspace && client_name(group.name()) == client_name(&request.keyspace)
    });
    if own || !is_in_keyspace && !is_renamed && raft.get(id).is_some() {
        out.disconnect(from, "a forwarded request came by another keyspace's group");
        return None;
    }
    request.options.span = forward.span.map(|span| Box::new(span.into()));
    let is_command = !request.op.is_query();
    let is_unfit = if forward.is_for_replica { is_command } else { request.op.is_for_replica() };
    if is_unfit {
        out.disconnect(from, "a forwarded request does not fit its kind of forward");
        return None;
    }
    let member = match forward.member {
        _ if forward.is_routed || forward.is_for_replica => None,
        0 => directory.topology().replica_of(from),
        member => Some(ReplicaId(member)),
    };
    let Forward { boot, term, is_for_replica, .. } = *forward;
    let origin = Origin::Peer(ForwardId { from, boot, id: forward.id, term, member, is_for_replica });
    let admitted = match raft.get(id) {
        Some(_) => {
            raft.admit_forward(config.node, id, from, forward, is_command, directory.placement(id).is_some())?
        }
        None if matches!(request.op, Op::Superseded { .. })
            && is_in_keyspace
            && directory.contains(&request.keyspace) =>
        {
            Ok(())
        }
        None => Err(router.refuse_without_replica(config, (from, id), forward, is_command)?),
    };
    match admitted.and_then(|()| if is_renamed { Err(problems::not_leader(None)) } else { Ok(()) }) {
        Ok(()) => {
            let deadline_ms = now.mono_ms + forward.timeout_ms.min(FORWARD_TIMEOUT_MS_MAX);
            Some(Submission {
                origin,
                request,
                group: Some(id),
                deadline_ms,
                attempts: forward.attempt.max(1),
            })
        }
        Err(problem) => {
            refuse(from, forward, problem, out);
            None
        }
    }
}

/// Refuses a request of a peer that does not know yet that the keyspace was deleted.
pub(crate) fn refuse_deleted(
    directory: &Directory,
    from: NodeId,
    id: GroupId,
    forward: &Forward,
    out: &mut Outbox,
) {
    match codec::decode_request(&forward.request) {
        Ok(request) => {
            // A duplicate of the request may have arrived while the group still ran.
            let applied = if request.op.is_query() { Applied::NotApplied } else { Applied::Unknown };
            let is_replaced = directory.is_resharded(&request.keyspace);
            let problem = problems::shards_gone(&request.keyspace, is_replaced, applied);
            refuse(from, forward, problem, out);
        }
        Err(error) => {
            out.disconnect(from, format!("a forwarded request to group {id} cannot be decoded: {error}"));
        }
    }
}

/// Refuses a peer's request before it is admitted.
fn refuse(to: NodeId, forward: &Forward, problem: Problem, out: &mut Outbox) {
    // A refusal is short enough for every version.
    reply((to, forward.boot, forward.id), &Err(problem), Phases::default(), types::versions::FLOOR, out);
}

/// Sends a peer the result of the request that it forwarded under `boot` and `id`.
pub(crate) fn reply(
    (to, boot, id): (NodeId, u64, u64),
    result: &Result<Reply, Problem>,
    phases: Phases,
    cluster_version: u32,
    out: &mut Outbox,
) {
    let (mut encoded, limit) = (codec::encode_reply(result), codec::parted_bytes_max(cluster_version));
    // The peer would reject the parts. A request with so long a result has changed nothing.
    if let Ok(Reply { receipt, .. }) = result
        && encoded.len() > limit
    {
        let problem = problems::too_long_to_forward(encoded.len(), limit, receipt.served_by);
        encoded = codec::encode_reply(&Err(problem));
    }
    let body_of = |encoded: Vec<u8>| {
        let phases = Some(phases.into());
        PeerBody::ForwardReply(ForwardReply { id, boot, reply: encoded.into(), phases, ..Default::default() })
    };
    if let Ok(Reply { body: ReplyBody::Records(located), .. }) = result {
        let message =
            PeerMessage { group: GroupId::META.0, body: Some(body_of(encoded)), ..Default::default() };
        let content = BlockContent::Records(located.clone());
        return out.push(Output::SendBlock(Box::new(BlockResponse { to, message, content })));
    }
    let mut send = |encoded: Vec<u8>| out.send(GroupId::META, to, body_of(encoded));
    if encoded.len() > REPLY_BYTES_MAX {
        codec::encode_parts(&encoded).for_each(send);
    } else {
        send(encoded);
    }
}

/// The request without the session's position in the target group. The leader has reached that position, and its answer
/// carries the leader's own position.
fn without_own(request: &Request, group: GroupId) -> Request {
    let mut request = request.clone();
    request.options.session = std::mem::take(&mut request.options.session).without(group);
    request
}

/// A read as a replica gets it, and the time that it may still wait there.
fn for_replica(now: Now, waiting: &PendingRequest) -> (Request, u64) {
    let mut request = Request::clone(&waiting.request);
    let shorten = |wait_ms: &mut u64| {
        *wait_ms =
            wait_ms.saturating_sub(now.mono_ms.saturating_sub(waiting.came_ms)).min(FORWARD_TIMEOUT_MS_MAX);
        *wait_ms
    };
    let wait_ms = match &mut request.op {
        Op::Fetch(fetch) => {
            fetch.max_bytes = fetch.max_bytes.min(FETCHED_BYTES_MAX);
            shorten(&mut fetch.wait_ms)
        }
        Op::Replica(ReplicaOp::Changes(read)) => shorten(&mut read.wait_ms),
        _ => 0,
    };
    (request, wait_ms)
}

/// An upper bound of the time that a request and its answer were in transit, by any clock within [`DRIFT`].
fn trip_ms(elapsed_ms: u64, at_peer: Phases) -> u64 {
    (elapsed_ms + 2 * elapsed_ms.div_ceil(DRIFT) + 2).saturating_sub(at_peer.total_us() / 1_000)
}

/// Whether a problem only says that the request came to the wrong node.
fn is_misrouted(problem: &Problem) -> bool {
    problem.code == ErrorCode::NotLeader && problem.retry_safe()
}
