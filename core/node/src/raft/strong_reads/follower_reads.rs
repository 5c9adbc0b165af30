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

use keyspace::Query;
use types::{Acks, GroupId, Guarantee, LogPosition, NodeId, Problem, contract::Read};

use super::{ConfirmedReads, ReadEvidence, StrongReads};
use crate::{
    api::{Op, Reply, locks::needs_leader},
    engine::{Effect, EngineContext},
    raft::{RaftGroups, RoutedRequest, group::Group},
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
    pub group: GroupId,
    number: u64,
    /// Index that the confirmed leader had applied, its term, and its confirmations; `None` without an answer.
    found: Option<(LogPosition, Acks)>,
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
}

impl RaftGroups {
    /// Whether a read that needs the leader's confirmation can still be answered by this replica.
    pub(in crate::raft) fn may_read_at_follower(
        &self,
        context: &EngineContext<'_>,
        asked: &RoutedRequest,
        group: GroupId,
    ) -> bool {
        // Only the leader answers queries about lease times and lock queues, and reads that its read lease covers.
        let leaders = match &asked.request.op {
            Op::Query(query) => needs_leader(query) || matches!(query, Query::Lease(_)),
            Op::Redis(op) => op.as_read().is_none(),
            _ => return false,
        };
        let leased = context.directory.get(&asked.request.keyspace).is_none_or(|at| at.contract.lease_reads);
        asked.is_first
            && !leaders
            && !leased
            && group != GroupId::META
            && !self.groups[group].is_new()
            && context.directory.read_level(&asked.request) == Read::Strong
    }

    /// Asks the leaders on behalf of the reads that wait here.
    pub fn send_read_index(&mut self, context: &mut EngineContext<'_>) {
        let ready = |group: &Group| {
            let asks = !group.reads.for_read_index.is_empty() && group.reads.read_index.len() < REQUESTS_MAX;
            let leader = group.raft.leader().filter(|leader| context.peers.seems_there(context.now, *leader));
            asks.then_some((group.id(), leader?))
        };
        let ready: Vec<(GroupId, NodeId)> = self.groups.active().filter_map(ready).collect();
        for (id, leader) in ready {
            let group = self.groups.get_mut(id).expect("it was just listed");
            group.reads.last_read_index += 1;
            let number = group.reads.last_read_index;
            let ids = std::mem::take(&mut group.reads.for_read_index);
            group.reads.read_index.insert(number, (context.now.mono_ms, ids));
            context.effects.push(Effect::ProbeLeader {
                origin: Origin::ReadIndex { group: id, number },
                keyspace: group.name().to_owned(),
                group: id,
                deadline_ms: context.late_ms() + REQUEST_MS,
                leader: Some(leader),
            });
        }
    }

    /// The outcome of a ReadIndex request: kept until its group's turn.
    pub fn on_read_index_answer(&mut self, group: GroupId, number: u64, result: Result<Reply, Problem>) {
        if !self.groups.activate(group) {
            return;
        }
        // Only the leader's own receipt can state a lease, so reads that it confirmed by its lease are forwarded.
        let confirmed = result
            .ok()
            .map(|reply| reply.receipt)
            .filter(|receipt| receipt.delivered == Guarantee::Linearizable && receipt.read_lease.is_none());
        let found = confirmed.map(|receipt| {
            (LogPosition { index: receipt.session.seen(group), term: receipt.term }, receipt.acks)
        });
        self.read_index_answers.push(ReadIndexAnswer { group, number, found });
    }

    /// Handles the outcomes of ReadIndex requests. Reads of answered requests wait for the state to reach the returned
    /// index. Other reads, and reads that have waited too long, go to the leader.
    pub(crate) fn take_read_index_answers(&mut self, context: &mut EngineContext<'_>, group: &mut Group) {
        if self.read_index_answers.is_empty() && group.reads.confirmed.is_empty() {
            return;
        }
        let of_group = |answered: &mut ReadIndexAnswer| answered.group == group.id();
        let answered: Vec<ReadIndexAnswer> = self.read_index_answers.extract_if(.., of_group).collect();
        for ReadIndexAnswer { number, found, .. } in answered {
            let Some((asked_ms, ids)) = group.reads.read_index.remove(&number) else { continue };
            match found {
                Some((LogPosition { index, term }, acks)) => {
                    let backing = ReadEvidence::ReadIndex { answered_ms: context.now.mono_ms, acks };
                    group.reads.confirmed.push_back(ConfirmedReads { index, term, asked_ms, ids, backing });
                }
                None => ids.into_iter().for_each(|id| self.retry(context, id)),
            }
        }
        group.reads.confirmed.retain_mut(|confirmed| {
            let ReadEvidence::ReadIndex { answered_ms, .. } = confirmed.backing else { return true };
            let late = context.now.mono_ms >= answered_ms + BEHIND_MS;
            if late {
                types::mark!("follower_too_far_behind_to_read");
                confirmed.ids.drain(..).for_each(|id| self.retry(context, id));
            }
            !late
        });
    }
}
