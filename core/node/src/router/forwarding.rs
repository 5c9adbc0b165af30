//! Forwarding of requests to a group's leader on another node: sending, retrying, and relaying the answer.

use storage::Store;
use types::{
    Applied, ErrorCode, FORWARD_SILENCE_MS, GroupId, Guarantee, NodeId, Now, Phase, Phases, Problem,
    limits::FRAME_BYTES_MAX,
};
use wire::{
    PeerBody,
    message::{Forward, ForwardReply},
};

use super::{Router, codec, routing::may_come_by};
use crate::{
    api::{NodeConfig, Options, Reply, ReplyBody, Request},
    directory::{Directory, META_NAME},
    outbox::Outbox,
    problems,
    raft::RaftGroups,
    request::{FORWARD_TIMEOUT_MS_MAX, ForwardId, Origin, Place, Submission, forward_timeout_ms},
};

/// Longest response to a forwarded request, in bytes. The rest of a frame is enough for the message's other fields.
const REPLY_BYTES_MAX: usize = FRAME_BYTES_MAX - 1024;

impl Router {
    /// Sends a request to the leader of its group.
    pub fn forward(
        &mut self,
        now: Now,
        raft: &RaftGroups,
        id: u64,
        group_id: GroupId,
        leader: NodeId,
        out: &mut Outbox,
    ) {
        // Every attempt gets its own number, since a late or repeated answer to an earlier attempt says nothing about
        // this one.
        let retried = self.get(id).is_some_and(|waiting| waiting.attempts > 1);
        let id = if retried { self.renumber(id).unwrap_or(id) } else { id };
        let Some(waiting) = self.get(id) else { return };
        let forward = Forward {
            id,
            timeout_ms: forward_timeout_ms(now.mono_ms, waiting.deadline_ms),
            request: codec::encode_request(&without_own(&waiting.request, group_id)).into(),
            attempt: waiting.attempts,
            term: raft.get(group_id).map_or(0, |group| group.raft().term()),
            boot: self.boot,
            span: waiting.request.options.span.as_deref().map(|span| (*span).into()),
        };
        // A long program is silent for seconds, and each repetition would run as long.
        if waiting.is_repeatable() && !waiting.may_take_long() {
            let patience_ms = FORWARD_SILENCE_MS << (waiting.attempts.saturating_sub(1)).min(5);
            self.forwarded.insert((now.mono_ms + patience_ms, id));
        }
        self.place(id, Place::Forwarded(group_id, leader), Phase::Forward);
        self.sent(id, now.mono_ms, forward.term);
        out.send(group_id, leader, PeerBody::Forward(forward));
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
        let decoded = codec::decode_reply(&reply.reply, &mut waiting.parts).transpose()?;
        waiting.stopwatch.include(self.now_us, reply.phases.unwrap_or_default().into());
        let waiting = self.get(reply.id)?;
        match decoded {
            Ok(Err(problem)) if problem.applied == Applied::Unknown && self.awaits_log(reply.id) => None,
            Ok(Err(problem)) if is_misrouted(&problem) => {
                self.retry(reply.id, again_ms);
                None
            }
            Ok(Err(problem)) if problem.applied == Applied::Unknown => {
                (!self.retry_repeatable(reply.id, again_ms)).then_some(Err(problem))
            }
            Ok(mut result) => {
                if let (Ok(answered), Place::Forwarded(group, _)) = (&mut result, waiting.place) {
                    let (sent_ms, is_query) = (waiting.sent_ms, waiting.is_query());
                    if answered.receipt.delivered == Guarantee::Linearizable {
                        let read_sent_ms = is_query.then_some(sent_ms);
                        raft.learn(store, group, read_sent_ms, &answered.receipt.session);
                    } else {
                        // The leader got the session without this position.
                        answered.receipt.session.see(group, waiting.request.options.session.seen(group));
                    }
                }
                Some(result)
            }
            Err(error) => {
                out.disconnect(from, format!("a response cannot be decoded: {error}"));
                None
            }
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
            if self.get(id).is_some_and(|waiting| matches!(waiting.place, Place::Forwarded(..))) {
                self.retry_repeatable(id, now.mono_ms);
            }
        }
    }
}

/// Decodes a peer's request to a group that runs here. Returns the request unless it is refused or a duplicate.
pub(crate) fn admit(
    now: Now,
    config: &NodeConfig,
    directory: &Directory,
    raft: &mut RaftGroups,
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
    if own || !may_come_by(directory, &request, id) {
        out.disconnect(from, "a forwarded request came by another keyspace's group");
        return None;
    }
    request.options.span = forward.span.map(|span| Box::new(span.into()));
    let is_command = !request.op.is_query();
    let origin = Origin::Peer(ForwardId { from, boot: forward.boot, id: forward.id, term: forward.term });
    match raft.admit_forward(config.node, id, from, forward, is_command)? {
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
            reply(from, forward.boot, forward.id, &Err(problem), Phases::default(), out);
            None
        }
    }
}

/// Refuses a request of a peer that does not know yet that the keyspace was deleted.
pub(crate) fn refuse_deleted(from: NodeId, id: GroupId, forward: &Forward, out: &mut Outbox) {
    match codec::decode_request(&forward.request) {
        Ok(request) => {
            // A duplicate of the request may have arrived while the group still ran.
            let applied = if request.op.is_query() { Applied::NotApplied } else { Applied::Unknown };
            let problem = problems::keyspace_deleted(&request.keyspace, applied);
            reply(from, forward.boot, forward.id, &Err(problem), Phases::default(), out);
        }
        Err(error) => {
            out.disconnect(from, format!("a forwarded request to group {id} cannot be decoded: {error}"));
        }
    }
}

/// Sends a peer the result of the request that it forwarded under `boot` and `id`.
pub(crate) fn reply(
    to: NodeId,
    boot: u64,
    id: u64,
    result: &Result<Reply, Problem>,
    phases: Phases,
    out: &mut Outbox,
) {
    let mut encoded = codec::encode_reply(result);
    let has_parts = matches!(result, Ok(Reply { body: ReplyBody::Redis(_), .. }));
    let limit = if has_parts { codec::PARTED_BYTES_MAX } else { REPLY_BYTES_MAX };
    // The link would drop the message, and the client would wait until its deadline. A program with so long a result
    // has changed nothing.
    if let Ok(Reply { body: ReplyBody::Answer(_) | ReplyBody::Redis(_), receipt }) = result
        && encoded.len() > limit
    {
        let problem = problems::too_long_to_forward(encoded.len(), limit, receipt.served_by);
        encoded = codec::encode_reply(&Err(problem));
    }
    let mut send = |encoded: Vec<u8>| {
        let reply = ForwardReply { id, boot, reply: encoded.into(), phases: Some(phases.into()) };
        out.send(GroupId::META, to, PeerBody::ForwardReply(reply));
    };
    if encoded.len() > REPLY_BYTES_MAX && has_parts {
        codec::encode_parts(&encoded).for_each(send);
    } else {
        send(encoded);
    }
}

/// The request without the session's position in the target group. The leader has reached that position, and its answer
/// carries the leader's own position.
fn without_own(request: &Request, group: GroupId) -> Request {
    let session = request.options.session.clone().without(group);
    Request { options: Options { session, ..request.options.clone() }, ..request.clone() }
}

/// Whether a problem only says that the request came to the wrong node.
fn is_misrouted(problem: &Problem) -> bool {
    problem.code == ErrorCode::NotLeader && problem.retry_safe()
}
