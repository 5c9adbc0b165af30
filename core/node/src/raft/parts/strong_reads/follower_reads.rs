//! Strong reads that a follower answers: it requests the index from the leader, and reads its own state.
//!
//! ReadIndex at a follower (thesis 6.4): the leader, confirmed by a majority, returns the index that it has applied. A
//! state that has reached this index has everything that was acknowledged before the request was sent. One request
//! serves all reads that came before it was sent, and the data that they read crosses no network.
//!
//! Guarantee G-LINEARIZABLE depends on two rules here: a read never joins a request that was sent before the read came,
//! and is never answered below the returned index.
//!
//! A read is forwarded to the leader instead if the leader does not answer soon, or this replica is behind. Once
//! the group's members have changed, a read is also forwarded if the leader relied on its lease.

use types::{Acks, GroupId, Guarantee, LogPosition, NodeId, Problem};

use super::StrongReads;
use crate::{
    api::Reply,
    engine::{Effect, EngineContext},
    raft::{
        replica::LocalReplica,
        requests::{ConfirmedReads, ReadEvidence, Requests},
    },
    request::Origin,
};

/// ReadIndex requests under way per group. Reads that come meanwhile share the next.
pub(super) const REQUESTS_MAX: usize = 2;
/// Timeout of a ReadIndex request, in milliseconds; then its reads go to the leader themselves. A lost leader is
/// noticed sooner.
const REQUEST_MS: u64 = 1_000;
/// Time that this replica's state may take to reach the index of an answer, in milliseconds.
const BEHIND_MS: u64 = 200;

/// Outcome of a ReadIndex request.
#[derive(Debug)]
pub(crate) struct ReadIndexAnswer {
    group: GroupId,
    number: u64,
    /// Index that the confirmed leader had applied, its term, and its confirmations; `None` without an answer.
    found: Option<(LogPosition, Acks)>,
}

impl ReadIndexAnswer {
    /// The outcome of the request with this number.
    pub fn new(group: GroupId, number: u64, result: Result<Reply, Problem>) -> ReadIndexAnswer {
        // Only the leader's own receipt can state a lease, so reads that it confirmed by its lease are forwarded.
        let confirmed = result
            .ok()
            .map(|reply| reply.receipt)
            .filter(|receipt| receipt.delivered == Guarantee::Linearizable && receipt.read_lease.is_none());
        let found = confirmed.map(|receipt| {
            (LogPosition { index: receipt.session.seen(group), term: receipt.term }, receipt.acks)
        });
        ReadIndexAnswer { group, number, found }
    }

    pub fn group(&self) -> GroupId {
        self.group
    }
}

impl StrongReads {
    /// Lets a read at a follower wait for the next ReadIndex request.
    pub fn await_read_index(&mut self, _context: &EngineContext<'_>, id: u64) {
        types::planted!(if _context.has_bug(types::Planted::QuestionJoined)
            && let Some((_, sent)) = self.read_index.values_mut().next_back()
        {
            return sent.push(id);
        });
        self.for_read_index.push(id);
    }

    /// Handles the outcomes of ReadIndex requests. Reads of answered requests wait for the state to reach the returned
    /// index. Other reads, and reads that have waited too long, go to the leader.
    pub(crate) fn take_read_index_answers(
        &mut self,
        context: &mut EngineContext<'_>,
        replica: &LocalReplica,
        requests: &mut Requests,
        answers: &mut Vec<ReadIndexAnswer>,
    ) {
        if answers.is_empty() && self.confirmed.is_empty() {
            return;
        }
        let of_group = |answered: &mut ReadIndexAnswer| answered.group == replica.id();
        let answered: Vec<ReadIndexAnswer> = answers.extract_if(.., of_group).collect();
        for ReadIndexAnswer { number, found, .. } in answered {
            let Some((asked_ms, ids)) = self.read_index.remove(&number) else { continue };
            match found {
                Some((LogPosition { index, term }, acks)) => {
                    let backing = ReadEvidence::ReadIndex { answered_ms: context.now.mono_ms, acks };
                    self.confirmed.push_back(ConfirmedReads { index, term, asked_ms, ids, backing });
                }
                None => ids.into_iter().for_each(|id| requests.retry(context, id)),
            }
        }
        self.confirmed.retain_mut(|confirmed| {
            let ReadEvidence::ReadIndex { answered_ms, .. } = confirmed.backing else { return true };
            let late = context.now.mono_ms >= answered_ms + BEHIND_MS;
            if late {
                types::mark!("follower_too_far_behind_to_read");
                confirmed.ids.drain(..).for_each(|id| requests.retry(context, id));
            }
            !late
        });
    }

    /// Whether reads wait for a ReadIndex request that may be sent now.
    pub fn needs_read_index(&self) -> bool {
        !self.for_read_index.is_empty() && self.read_index.len() < REQUESTS_MAX
    }

    /// Sends that request to the leader.
    pub fn request_read_index(
        &mut self,
        context: &mut EngineContext<'_>,
        replica: &LocalReplica,
        leader: NodeId,
    ) {
        self.last_read_index += 1;
        let (group, number) = (replica.id(), self.last_read_index);
        self.read_index.insert(number, (context.now.mono_ms, std::mem::take(&mut self.for_read_index)));
        context.effects.push(Effect::ProbeLeader {
            origin: Origin::ReadIndex { group, number },
            keyspace: replica.name().to_owned(),
            group,
            deadline_ms: context.late_ms() + REQUEST_MS,
            leader: Some(leader),
        });
    }
}
