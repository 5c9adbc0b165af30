//! Answers to clients of a Paxos keyspace, with the facts for their receipts, and errors that state the possible
//! outcome.

use keyspace::QueryAnswer;
use paxos::{Answer, ChangeOutcome, Response};
use types::{Acks, ClusterVersion, Feature, GroupId, Guarantee, Problem};

use super::{PaxosGroups, requests::key_of};
use crate::{
    api::ReplyBody,
    engine::{EngineContext, ReceiptFacts},
    problems,
};

impl PaxosGroups {
    /// Answers a request that a majority decided. There is no leader and no term: the receipt says `follower` and 0.
    pub(super) fn answer(&mut self, context: &mut EngineContext<'_>, group: GroupId, answer: Answer) {
        debug_assert!(self.logs.get(group).is_some(), "only a group that runs decides");
        let Answer { id, response, acks, next_evicted, turns } = answer;
        if let Some((key, used_ms)) = next_evicted
            && !context.cluster_version.has(Feature::LastingKeys)
        {
            self.keys(group).evictions.note(&key, used_ms);
        }
        let holders = context.directory.holders(group);
        // During a move, the receipt counts the larger set. Only its majority is known to be among the acceptors.
        let acks = if holders.is_joint() { acks.min(holders.quorum_size()) } else { acks };
        let (required, of) = (holders.quorum_size(), holders.larger_count());
        let (body, revision, deduplicated, durable) = match response {
            Response::Found { revision, row } => {
                (ReplyBody::Answer(QueryAnswer::Get { revision, row }), revision, false, 0)
            }
            Response::Changed(ChangeOutcome::Done { outcome, deduplicated }) => {
                let revision = outcome.revision();
                (ReplyBody::Outcome(outcome), revision, deduplicated, acks)
            }
            Response::Changed(ChangeOutcome::KeyRestored) => {
                return self.refuse(context, group, id, problems::key_partly_undone());
            }
            Response::Changed(ChangeOutcome::Withheld) => {
                return self.refuse(context, group, id, problems::response_withheld());
            }
            Response::Changed(ChangeOutcome::NoRoomForKey) => {
                return self.refuse(context, group, id, problems::no_room_for_key());
            }
            Response::Changed(ChangeOutcome::KeyReused) => {
                return self.refuse(context, group, id, problems::idempotency_key_reused());
            }
        };
        let Some(request) = self.keys(group).requests.get(&id) else { return };
        let requested = context.directory.requested(request);
        let acks = Acks { required, got: acks, of, durable };
        let facts = ReceiptFacts {
            revision: Some(revision),
            staleness_ms: Some(0),
            attempts: Some(turns.max(1)),
            deduplicated,
            ..ReceiptFacts::new(requested, Guarantee::Linearizable, acks)
        };
        self.forget(group, id);
        context.answer(id, body, facts);
    }

    pub(super) fn refuse(
        &mut self,
        context: &mut EngineContext<'_>,
        group: GroupId,
        id: u64,
        problem: Problem,
    ) {
        self.forget(group, id);
        context.refuse(id, problem);
    }

    /// The refusal of a request that no majority answered.
    pub(super) fn no_majority(&self, group: GroupId, id: u64) -> Problem {
        let request = self.keys.get(&group).and_then(|keys| keys.requests.get(&id));
        let name = request.map_or("", |request| request.keyspace.as_str());
        match self.may_be_decided(group, id) {
            true => problems::no_quorum_unknown(name),
            false => problems::no_majority(name),
        }
    }

    /// The refusal of a request that was not decided by its deadline.
    pub(crate) fn why_late(&self, group: GroupId, id: u64) -> Problem {
        let is_silent =
            self.proposer_of(group, id).is_some_and(|proposer| proposer.unanswered_since_ms().is_some());
        match (is_silent, self.may_be_decided(group, id)) {
            (true, _) => self.no_majority(group, id),
            (false, true) => problems::undecided_unknown(),
            (false, false) => problems::deadline_not_applied(),
        }
    }

    /// Whether a change may have been carried out, or may yet be.
    fn may_be_decided(&self, group: GroupId, id: u64) -> bool {
        self.proposer_of(group, id).is_some_and(|proposer| proposer.may_have_happened(id))
    }

    fn proposer_of(&self, group: GroupId, id: u64) -> Option<&paxos::Proposer> {
        let keys = self.keys.get(&group)?;
        keys.proposers.get(key_of(&keys.requests.get(&id)?.op)?)
    }
}
