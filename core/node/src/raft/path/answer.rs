//! The end of a request: the facts of its response, or the reason for a missed deadline.

use keyspace::{Command, LeaseCommand};
use storage::ReadRows;
use types::{Acks, Applied, GroupId, Guarantee, Problem, ReadLease, Role};

use crate::{
    api::{Op, ReplyBody},
    engine::{EngineContext, ReceiptFacts},
    problems,
    raft::{
        group::Group,
        groups::RaftGroups,
        parts::{
            pending_acks::{self, PendingAck},
            strong_reads::blocked_reads::waited_in_vain,
        },
        requests::{ActiveRequest, Stage},
    },
};

/// Acknowledgements behind an answer.
pub(crate) struct AckSummary {
    pub acks: Acks,
    pub deduplicated: bool,
    pub read_lease: Option<ReadLease>,
}

impl RaftGroups {
    /// Answers a request from a group's state at an index, in a term that was confirmed.
    pub(super) fn answer_from(
        &mut self,
        context: &mut EngineContext<'_>,
        id: u64,
        group: &Group,
        body: ReplyBody,
        (role, term, index): (Role, u64, u64),
        AckSummary { acks, deduplicated, read_lease }: AckSummary,
    ) {
        let Some(taken) = self.requests.remove(id) else { return };
        // A read may have arrived before this replica applied the freeze.
        if group.freeze.refuses(&taken.request.op)
            && !matches!(taken.stage, Stage::Proposed(_) | Stage::PendingAck(_))
        {
            return context.refuse(id, problems::keyspace_paused(group.name()));
        }
        let facts = ReceiptFacts {
            revision: Some(
                taken
                    .held
                    .map_or_else(|| revision_of(context.store, group.id(), &body), |held| held.revision),
            ),
            staleness_ms: Some(0),
            role,
            term,
            deduplicated,
            read_lease,
            ..group.facts_at(
                index,
                ReceiptFacts::new(context.directory.requested(&taken.request), Guarantee::Linearizable, acks),
            )
        };
        context.answer(id, body, facts);
    }

    /// Answers a read as the leader of the present term, which these acknowledgements have confirmed.
    pub(super) fn answer_confirmed(
        &mut self,
        context: &mut EngineContext<'_>,
        id: u64,
        group: &Group,
        body: ReplyBody,
        acks: Acks,
    ) {
        let at = (Role::Leader, group.raft.term(), context.store.state(group.id()).applied_index);
        let backing = AckSummary { acks, deduplicated: false, read_lease: None };
        self.answer_from(context, id, group, body, at, backing);
    }

    /// Answers an applied write now, or once enough voters have it.
    pub(super) fn answer_applied(
        &mut self,
        context: &mut EngineContext<'_>,
        group: &mut Group,
        role: Role,
        pending: PendingAck,
    ) {
        let counted = group.pending_acks.count(context, &group.replica, &mut self.requests, pending);
        if let Some((PendingAck { id, index, term, body, deduplicated, .. }, acks)) = counted {
            let backing = AckSummary { acks, deduplicated, read_lease: None };
            self.answer_from(context, id, group, body, (role, term, index), backing);
        }
    }

    /// Answers the writes that every voter has by now, and those whose replicas this node can no longer count.
    pub(in crate::raft) fn answer_pending(&mut self, context: &mut EngineContext<'_>, group: &mut Group) {
        for pending in group.pending_acks.take() {
            if group.leads_in(pending.term) {
                self.answer_applied(context, group, Role::Leader, pending);
            } else {
                self.requests.refuse(context, pending.id, pending_acks::why_uncounted(group, &pending));
            }
        }
    }

    /// A request was answered: the engine need not continue with it.
    pub fn forget(&mut self, id: u64) {
        self.requests.remove(id);
    }

    /// The refusal of a request that was not answered by its deadline.
    pub fn why_late(&self, id: GroupId, request: u64) -> Problem {
        let (Some(taken), Some(group)) = (self.requests.get(request), self.groups.get(id)) else {
            return problems::deadline_unknown();
        };
        let name = &taken.request.keyspace;
        // A wait for a lock normally runs until its deadline, which can fall into any round of a healthy leader.
        // A leader without a majority soon steps down.
        let (op, leads) = (&taken.request.op, group.raft.role() == Role::Leader);
        let enters_queue = matches!(op, Op::Command(Command::Lease(LeaseCommand::Enter { .. })));
        match taken.stage {
            Stage::Proposed(_) if leads && enters_queue => problems::deadline_unknown(),
            Stage::Reading if leads && op.is_long_poll() => waited_in_vain(),
            Stage::Queued => problems::deadline_not_applied(),
            Stage::AtHold => group.holds.why_held(group, request, &taken.request.op),
            Stage::Proposed(_) if taken.is_query() => problems::read_unconfirmed(name),
            Stage::Proposed(index) if group.raft.commit_index() >= index => problems::deadline_unknown(),
            Stage::Proposed(_) => problems::no_quorum_unknown(name),
            Stage::PendingAck(index) => pending_acks::why_pending(group, index),
            Stage::Reading if !group.backlog.is_empty() => problems::deadline_not_applied(),
            Stage::Reading => problems::read_unconfirmed(name),
            Stage::ReadIndex if group.raft.leader().is_none() => problems::read_unconfirmed(name),
            Stage::ReadIndex => problems::deadline_not_applied(),
            Stage::Fetching => problems::too_stale(name, types::contract::Read::Causal),
            Stage::Blocked => waited_in_vain(),
        }
    }

    /// Whether a request has had its effect, as far as this node can tell.
    pub fn effect_of(&self, request: u64) -> Applied {
        match self.requests.get(request) {
            Some(ActiveRequest { stage: Stage::PendingAck(_), .. }) => Applied::Applied,
            Some(taken) if matches!(taken.stage, Stage::Proposed(_)) && !taken.is_query() => Applied::Unknown,
            _ => Applied::NotApplied,
        }
    }
}

/// The revision of an answer. A program's answer is from these rows.
pub(in crate::raft) fn revision_of(rows: &dyn ReadRows, group: GroupId, body: &ReplyBody) -> u64 {
    match body {
        ReplyBody::Outcome(outcome) => outcome.revision(),
        ReplyBody::Answer(answer) => answer.revision(),
        ReplyBody::Redis(_) | ReplyBody::Cut(_) => rows.state(group).revision,
        ReplyBody::Catalog(_)
        | ReplyBody::Script(_)
        | ReplyBody::Lost(_)
        | ReplyBody::Acquired(_)
        | ReplyBody::Accepted
        | ReplyBody::Superseded(_)
        | ReplyBody::Each(_)
        | ReplyBody::Provisional(_)
        | ReplyBody::Lookup(_)
        | ReplyBody::Records(_)
        | ReplyBody::Replica(_)
        | ReplyBody::Copies(_) => unreachable!("no group gives such an answer"),
    }
}
