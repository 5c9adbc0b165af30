//! Answers to a forwarded read that arrive after the read was sent again.
//!
//! Silence does not tell a lost message from a slow answer. If only the newest attempt counted, each repetition would
//! discard the answer that is on its way. Any attempt ran between the read's arrival and its response, so its answer
//! is valid, provided that the answer's age counts from that attempt.

use std::{collections::BTreeMap, mem};

use keyspace::Query;
use storage::Store;
use types::{NodeId, Now, Phases};
use wire::message::ForwardReply;

use super::{Router, codec, forwarding::ForwardAttempt, waiting::PendingRequest};
use crate::{
    api::{Op, Reply},
    outbox::Outbox,
    raft::RaftGroups,
    request::{Origin, Place},
};

/// Most overdue attempts that one read keeps. The pauses double, so these cover at least its first 31 s.
const OVERDUE_MAX: usize = 4;

/// An attempt that was repeated because it had no complete answer in time.
#[derive(Debug)]
pub(crate) struct OverdueAttempt {
    /// The request's number during the attempt.
    pub id: u64,
    attempt: ForwardAttempt,
    /// The received parts of its answer. Parts of different attempts must not mix.
    parts: BTreeMap<u32, Vec<u8>>,
}

impl PendingRequest {
    /// Keeps the current attempt, which has this number, before the request is repeated.
    pub(super) fn keep_overdue(&mut self, id: u64) {
        if let Some(attempt) = self.attempt()
            && self.is_read_of_data()
            && self.overdue.len() < OVERDUE_MAX
        {
            self.overdue.push(OverdueAttempt { id, attempt, parts: mem::take(&mut self.parts) });
        }
    }

    /// Whether the request only reads a client's data. For leases, cuts and blocked clients, the leader keeps state,
    /// which a later attempt may replace.
    fn is_read_of_data(&self) -> bool {
        let only_reads = match &self.request.op {
            Op::Query(Query::Lease(_)) => false,
            Op::Query(_) => self.request.options.cut_step().is_none(),
            Op::Redis(op) => op.as_read().is_some(),
            Op::Fetch(_) => true,
            _ => self.is_change_read(),
        };
        only_reads && matches!(self.origin, Origin::Client { .. } | Origin::Task { .. } | Origin::Watch(_))
    }
}

impl Router {
    /// Takes the answer to an overdue attempt. Returns the read's present number and its response, if the answer is a
    /// complete success. An error says nothing about the later attempts.
    pub fn on_late_answer(
        &mut self,
        now: Now,
        store: &Store,
        raft: &mut RaftGroups,
        (from, reply): (NodeId, &ForwardReply),
        out: &mut Outbox,
    ) -> Option<(u64, Reply)> {
        let id = self.waiting.present_id(reply.id);
        let waiting = self.waiting.get_mut(id)?;
        // A read that an engine of this node has taken over no longer depends on a peer.
        if reply.boot != self.boot || !matches!(waiting.place, Place::Forwarded(..) | Place::Unrouted) {
            return None;
        }
        let overdue = waiting.overdue.iter_mut().find(|one| one.id == reply.id && one.attempt.to == from)?;
        let decoded = codec::decode_reply(&reply.reply, &reply.records, &mut overdue.parts);
        let mut answer = match decoded.transpose()? {
            Ok(result) => result.ok()?,
            Err(error) => {
                out.disconnect(from, format!("a response cannot be decoded: {error}"));
                return None;
            }
        };
        let attempt = overdue.attempt;
        let at_peer: Phases = reply.phases.unwrap_or_default().into();
        waiting.stopwatch.include(self.now_us, at_peer);
        answer.receipt.attempts = answer.receipt.attempts.max(waiting.attempts);
        self.accept_receipt(now, store, raft, (id, attempt), at_peer, &mut answer.receipt)
            .then_some((id, answer))
    }
}
