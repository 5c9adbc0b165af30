//! Replicas on other nodes, for groups that this node does not serve. The node that receives a request forwards it to a
//! holder, and relays the answer.
//!
//! Every request gets exactly one answer: a replica's, or an error by its deadline. A change is carried out at most
//! once, since it is sent to only one node. That node accepts each request number once, and ignores requests that were
//! addressed to it before its last restart.

use std::collections::BTreeMap;

use bytes::Bytes;
use leaderless::{CopyCounts, Input, Request as Ask, decode_reply, encode_reply};
use types::{
    ClusterVersion, FORWARD_SILENCE_MS, Feature, GroupId, NodeId, Problem, contract::Values, versions,
};
use wire::{
    PeerBody,
    message::{LeaderlessRequest, LeaderlessResponse},
};

use super::{
    LeaderlessGroups,
    answers::{AnswerError, ReplicaResult},
    long_messages::{LongMessages, PART_BYTES},
    requests::refuse_for_space,
    topology,
};
use crate::{
    api::Fatal,
    engine::EngineContext,
    problems,
    request::{FORWARD_TIMEOUT_MS_MAX, forward_timeout_ms, forwards_seen::ForwardsSeen, result_bytes_max},
};

/// Requests to replicas on other nodes, and requests of other nodes to replicas here.
#[derive(Debug, Default)]
pub(super) struct RemoteReplicas {
    /// Requests forwarded to other nodes, by the number of the attempt. Each attempt gets a new number.
    forwarded: BTreeMap<u64, ForwardedRequest>,
    /// Requests from other nodes, by their local number.
    taken: BTreeMap<u64, PeerRequest>,
    seen: ForwardsSeen,
    /// Random number of each peer's last start.
    boots: BTreeMap<NodeId, u64>,
}

#[derive(Clone, Debug)]
struct ForwardedRequest {
    /// Number of the request, or of a part of one.
    id: u64,
    group: GroupId,
    values: Values,
    request: Ask,
    /// The counts from which the request's number of copies was chosen.
    counts: CopyCounts,
    came_ms: u64,
    deadline_ms: u64,
    tries: usize,
    /// Receiver of the last try, and the time of that try or of its last part; `None` while no replica can be reached.
    sent: Option<(NodeId, u64)>,
    /// The parts of the response to that try.
    received: Vec<u8>,
}

impl ForwardedRequest {
    fn is_read(&self) -> bool {
        !matches!(self.request, Ask::Change { .. })
    }

    /// Time at which the last attempt times out. The timeout grows with each attempt, because a retry discards late
    /// answers to earlier attempts.
    fn patient_until_ms(&self, sent_ms: u64) -> u64 {
        sent_ms + (FORWARD_SILENCE_MS << self.tries.min(5))
    }

    /// The error for a request that got no usable answer.
    fn unheard(&self) -> Problem {
        match self.sent {
            Some(_) if !self.is_read() => problems::deadline_unknown(),
            _ => problems::deadline_not_applied(),
        }
    }
}

#[derive(Debug)]
struct PeerRequest {
    from: NodeId,
    boot: u64,
    id: u64,
    deadline_ms: u64,
}

impl LeaderlessGroups {
    /// Sends a request to a replica of a group: the local replica if it serves clients, otherwise a remote replica.
    pub(super) fn ask_replica(
        &mut self,
        context: &mut EngineContext<'_>,
        (group, values): (GroupId, Values),
        id: u64,
        request: Ask,
        deadline_ms: u64,
    ) -> Result<(), Fatal> {
        if self.serves(group) {
            return self.give(context, group, Input::Request { id, request, deadline_ms });
        }
        let counts = topology::counts(context, group);
        let came_ms = context.now.mono_ms;
        let forwarded = ForwardedRequest {
            id,
            group,
            values,
            request,
            counts,
            came_ms,
            deadline_ms,
            tries: 0,
            sent: None,
            received: Vec::new(),
        };
        self.forward(context, forwarded);
        Ok(())
    }

    /// The holders that seem reachable and whose boot number is known, except those that are stopping.
    fn askable(&self, context: &EngineContext<'_>, group: GroupId) -> Vec<NodeId> {
        let is_there = |node: &NodeId| {
            self.remote.boots.contains_key(node) && context.peers.keeps_running(context.now, *node)
        };
        context.directory.holders(group).all().filter(is_there).collect()
    }

    /// Whether a peer owes the response to a change.
    pub fn awaits_outcome_from(&self, peer: NodeId) -> bool {
        let mut changes = self.remote.forwarded.values().filter(|forwarded| !forwarded.is_read());
        changes.any(|forwarded| forwarded.sent.is_some_and(|(to, _)| to == peer))
    }

    /// Sends a request to a reachable replica. Retries rotate through the replicas.
    fn forward(&mut self, context: &mut EngineContext<'_>, mut forwarded: ForwardedRequest) {
        let there = self.askable(context, forwarded.group);
        let number = context.ids.take(1);
        forwarded.received = Vec::new();
        // The node's id offsets the choice, so that nodes start with different replicas.
        let chosen = (context.config.node.0 as usize).wrapping_add(forwarded.tries).checked_rem(there.len());
        forwarded.sent = chosen.map(|chosen| (there[chosen], context.now.mono_ms));
        if let Some((to, _)) = forwarded.sent {
            forwarded.tries += 1;
            let ask = LeaderlessRequest {
                id: number,
                boot: context.boot,
                to_boot: self.remote.boots[&to],
                timeout_ms: forward_timeout_ms(context.now.mono_ms, forwarded.deadline_ms),
                request: forwarded.request.encode().into(),
                counts: topology::write_counts(context, forwarded.counts),
            };
            context.send(forwarded.group, to, PeerBody::LeaderlessRequest(ask));
        }
        self.remote.forwarded.insert(number, forwarded);
    }

    /// Retries unsent requests and unanswered reads. Fails requests that are past their deadline, or that have had no
    /// reachable replica for too long.
    pub(super) fn tick_remote(&mut self, context: &mut EngineContext<'_>) -> Result<(), Fatal> {
        let now = context.now;
        let remote = &mut self.remote;
        remote.taken.retain(|_, taken| now.mono_ms < taken.deadline_ms + FORWARD_SILENCE_MS);
        let due = |forwarded: &ForwardedRequest| match forwarded.sent {
            _ if now.mono_ms >= forwarded.deadline_ms => true,
            Some((_, sent_ms)) => forwarded.is_read() && now.mono_ms >= forwarded.patient_until_ms(sent_ms),
            None => true,
        };
        let no_quorum_after_ms = context.config.timing.no_quorum_after_ms;
        let due: Vec<(u64, ForwardedRequest)> =
            remote.forwarded.extract_if(.., |_, forwarded| due(forwarded)).collect();
        for (_, forwarded) in due {
            let problem = if now.mono_ms >= forwarded.deadline_ms {
                forwarded.unheard()
            } else if self.serves(forwarded.group) {
                let ForwardedRequest { id, group, mut request, counts, deadline_ms, .. } = forwarded;
                request.convert_copies(counts, topology::counts(context, group));
                self.give(context, group, Input::Request { id, request, deadline_ms })?;
                continue;
            } else if forwarded.sent.is_none()
                && now.mono_ms >= forwarded.came_ms + no_quorum_after_ms
                && self.askable(context, forwarded.group).is_empty()
            {
                let holders = context.directory.holders(forwarded.group).all();
                problems::no_copy_in_reach(
                    &holders.filter(|node| *node != context.config.node).collect::<Vec<_>>(),
                )
            } else {
                self.forward(context, forwarded);
                continue;
            };
            self.answer(context, forwarded.group, forwarded.id, None, Err(AnswerError::Problem(problem)));
        }
        Ok(())
    }

    /// Records a peer's boot number. A new number means that the peer restarted, so requests to it may be lost.
    pub fn on_boot(&mut self, context: &mut EngineContext<'_>, peer: NodeId, boot: u64) {
        if self.remote.boots.insert(peer, boot).is_some_and(|before| before != boot) {
            self.unheard_from(context, peer);
        }
    }

    /// Handles a lost connection. The peer may be restarting, so it gets no requests until it reports its boot number
    /// again.
    pub fn on_peer_down(&mut self, context: &mut EngineContext<'_>, peer: NodeId) {
        self.remote.boots.remove(&peer);
        self.unheard_from(context, peer);
    }

    /// Handles the requests in flight to a peer, which may be lost: reads are retried, and changes fail.
    fn unheard_from(&mut self, context: &mut EngineContext<'_>, peer: NodeId) {
        let asked = |forwarded: &ForwardedRequest| forwarded.sent.is_some_and(|(to, _)| to == peer);
        let lost: Vec<(u64, ForwardedRequest)> =
            self.remote.forwarded.extract_if(.., |_, forwarded| asked(forwarded)).collect();
        for (number, forwarded) in lost {
            if forwarded.is_read() {
                // The next tick sends the read to another replica, under a new number.
                self.remote.forwarded.insert(number, ForwardedRequest { sent: None, ..forwarded });
            } else {
                let problem = problems::replica_lost(peer);
                self.answer(context, forwarded.group, forwarded.id, None, Err(AnswerError::Problem(problem)));
            }
        }
    }

    /// Handles a peer's request to a local replica.
    pub(super) fn on_ask(
        &mut self,
        context: &mut EngineContext<'_>,
        from: NodeId,
        group: GroupId,
        ask: &LeaderlessRequest,
    ) -> Result<(), Fatal> {
        let is_new = ask.to_boot == context.boot && self.remote.seen.first_time(from, ask.boot, ask.id);
        types::planted!(let is_new = is_new || context.has_bug(types::Planted::AskTakenTwice));
        if !is_new {
            return Ok(());
        }
        let response = LeaderlessResponse { id: ask.id, boot: ask.boot, ..LeaderlessResponse::default() };
        if !self.serves(group) {
            context.send(group, from, PeerBody::LeaderlessResponse(response));
            return Ok(());
        }
        let mut request = match Ask::decode(&ask.request) {
            Ok(request) => request,
            Err(error) => {
                context.disconnect(from, format!("a request to a replica cannot be decoded: {error}"));
                return Ok(());
            }
        };
        request.convert_copies(
            topology::read_counts(context, group, ask.counts),
            topology::counts(context, group),
        );
        if refuse_for_space(context, &request).is_some() {
            context.send(
                group,
                from,
                PeerBody::LeaderlessResponse(LeaderlessResponse { no_space: true, ..response }),
            );
            return Ok(());
        }
        let id = context.ids.take(1);
        let deadline_ms = context.now.mono_ms + ask.timeout_ms.min(FORWARD_TIMEOUT_MS_MAX);
        self.remote.taken.insert(id, PeerRequest { from, boot: ask.boot, id: ask.id, deadline_ms });
        self.give(context, group, Input::Request { id, request, deadline_ms })
    }

    /// Sends the local replica's result to the peer that made the request. Returns false if the request did not come
    /// from a peer.
    pub(super) fn tell_peer(
        &mut self,
        context: &mut EngineContext<'_>,
        group: GroupId,
        id: u64,
        result: &ReplicaResult,
    ) -> bool {
        let Some(PeerRequest { from, boot, id, .. }) = self.remote.taken.remove(&id) else { return false };
        let counts = topology::write_counts(context, topology::counts(context, group));
        let encoded = Bytes::from(encode_reply(result));
        let is_parted =
            LongMessages::is_long(encoded.len()) && context.cluster_version.has(Feature::LongResponses);
        let part_bytes = if is_parted { PART_BYTES } else { usize::MAX };
        for start in (0..encoded.len().max(1)).step_by(part_bytes) {
            let end = encoded.len().min(start.saturating_add(part_bytes));
            let (told, position, has_more) =
                (Some(encoded.slice(start..end)), start as u64, end < encoded.len());
            let response = LeaderlessResponse { id, boot, told, no_space: false, counts, position, has_more };
            context.send(group, from, PeerBody::LeaderlessResponse(response));
        }
        true
    }

    /// Handles a peer's response: its replica's result, or a notice that the replica has no space or does not serve.
    pub(super) fn on_reply(
        &mut self,
        context: &mut EngineContext<'_>,
        from: NodeId,
        answer: &LeaderlessResponse,
    ) {
        // A copy of a part is ignored. After a lost part, the read times out and is repeated.
        let is_next = |forwarded: &&mut ForwardedRequest| {
            forwarded.sent.is_some_and(|(to, _)| to == from)
                && answer.boot == context.boot
                && answer.position == forwarded.received.len() as u64
                && forwarded.received.len() <= result_bytes_max(versions::NEWEST)
        };
        let Some(forwarded) = self.remote.forwarded.get_mut(&answer.id).filter(is_next) else { return };
        forwarded.received.extend_from_slice(answer.told.as_deref().unwrap_or_default());
        if answer.has_more {
            forwarded.sent = Some((from, context.now.mono_ms));
            return;
        }
        let mut forwarded = self.remote.forwarded.remove(&answer.id).expect("it was just there");
        let result = match &answer.told {
            Some(_) => match decode_reply(&std::mem::take(&mut forwarded.received), forwarded.values) {
                Ok(result) => result.map_err(AnswerError::Refused),
                Err(error) => {
                    context.disconnect(from, format!("a replica's response cannot be decoded: {error}"));
                    Err(AnswerError::Problem(forwarded.unheard()))
                }
            },
            None if answer.no_space => Err(AnswerError::Problem(problems::no_space(&[from]))),
            None => {
                // The request had no effect. The next tick retries it, at another replica or the same.
                forwarded.sent = None;
                self.remote.forwarded.insert(answer.id, forwarded);
                return;
            }
        };
        let counts = topology::read_counts(context, forwarded.group, answer.counts);
        self.answer(context, forwarded.group, forwarded.id, Some((from, counts)), result);
    }
}
