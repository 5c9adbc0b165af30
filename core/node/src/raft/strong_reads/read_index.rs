//! Strong reads at the leader: one ReadIndex round confirms for all waiting reads that this node still leads.
//!
//! A read that a follower forwarded needs no round if the follower and the leader are a quorum. The follower sent it
//! after the read began, and was then in this leader's term, as the leader was when the read arrived. So no later term
//! had a leader when the read began, which is all that a round proves.

use raft_group::ReadError;
use storage::ReadRows;
use types::{Acks, Role};

use super::{ConfirmedReads, ReadEvidence, blocked_reads::ends_wait};
use crate::{
    api::{Fatal, Op, ReplyBody, Request, locks::needs_leader, space_level::SpaceLevel},
    engine::EngineContext,
    problems,
    raft::{
        RaftGroups, apply::AckSummary, group::Group, members, programs::refuse_records, renewals::LeaseWait,
        shared_keep_alives,
    },
    request::ForwardId,
};

/// ReadIndex rounds under way per group. Reads that come meanwhile share the next round.
pub(super) const READ_ROUNDS_MAX: usize = 8;
/// While rounds take less time than this, reads wait for the end of the current round and share the next one.
const QUICK_ROUND_MS: u64 = 3;
/// Age at which an unconfirmed ReadIndex round is repeated under a new number, in milliseconds.
const READ_RETRY_MS: u64 = 300;
/// Number of already answered reads that may stay in the queues before they are purged. Reads time out there, for
/// example, while a full disk holds up applying.
const READS_ANSWERED_MAX: usize = 1_024;

impl Group {
    /// Takes a strong read at the leader. The read waits for a confirmation, unless the follower that forwarded it
    /// completes a majority.
    pub(in crate::raft) fn take_read(
        &mut self,
        context: &EngineContext<'_>,
        id: u64,
        sender: Option<ForwardId>,
        request: &Request,
    ) {
        // With read leases, reads must go through the queue, since they renew the lease.
        let is_confirmed = sender.is_some_and(|sender| self.is_quorum_with(context, sender))
            && !context.directory.contract_of(request).lease_reads;
        let Some(index) = self.raft.committed_in_term().filter(|_| is_confirmed) else {
            return self.reads.waiting.push(id);
        };
        types::mark!("read_confirmed_by_forward");
        let (term, asked_ms) = (self.raft.term(), context.now.mono_ms);
        let backing = ReadEvidence::Majority(members::confirmed_by(self.raft.members()));
        self.reads.confirmed.push_back(ConfirmedReads { index, term, asked_ms, ids: vec![id], backing });
    }

    /// Whether this leader and the sender of a read are a quorum. The sender counts only if its forward names the replica
    /// that the members have on its node.
    fn is_quorum_with(&self, context: &EngineContext<'_>, forward: ForwardId) -> bool {
        let (sender, Some(member)) = (forward.from, forward.member) else {
            return types::has_bug!(context.has_bug(types::Planted::RouteConfirmsRead));
        };
        let members = self.raft.members();
        types::planted!(if context.has_bug(types::Planted::FollowerIsMajority)
            || (context.has_bug(types::Planted::LearnerConfirmsRead) && !members.is_voter(sender))
        {
            return true;
        });
        members.is_quorum(|node| node == context.config.node || node == sender)
            && members.replica_of(sender) == Some(member)
    }
}

impl RaftGroups {
    /// Confirms the leadership for the waiting reads, by the lease or by a round.
    pub(in crate::raft) fn ask_reads(&mut self, context: &mut EngineContext<'_>, group: &mut Group) {
        let count_max = 2 * context.pending_requests + READS_ANSWERED_MAX;
        group.reads.purge(count_max, |id| self.requests.get(*id).is_some());
        self.repeat_late_read(context, group);
        self.read_by_lease(context, group);
        types::planted!(super::planted::unconfirmed(self, context, group));
        self.begin_read_round(context, group);
    }

    /// Begins a round for the waiting reads, unless they should wait for a round that is under way.
    fn begin_read_round(&mut self, context: &mut EngineContext<'_>, group: &mut Group) {
        let ends_soon = |(asked_ms, _): &(u64, _)| {
            group.reads.last_round_ms < QUICK_ROUND_MS && context.now.mono_ms < asked_ms + QUICK_ROUND_MS
        };
        let rounds = &group.reads.rounds;
        if group.reads.waiting.is_empty() || rounds.len() >= READ_ROUNDS_MAX || rounds.values().any(ends_soon)
        {
            return;
        }
        match group.raft.read_index(context.now.mono_ms) {
            Ok(read) => {
                let ids = std::mem::take(&mut group.reads.waiting);
                types::planted!(let ids = [group.reads.rounds.remove(&read).unwrap_or_default().1, ids].concat());
                group.reads.rounds.insert(read, (context.now.mono_ms, ids));
            }
            Err(ReadError::NotReady) => {}
            Err(ReadError::NotLeader { .. }) => {
                for id in std::mem::take(&mut group.reads.waiting) {
                    self.retry(context, id);
                }
            }
        }
    }

    /// Handles the rounds that a majority has confirmed, each with its read index. Returns whether reads waited for the
    /// next round.
    pub(in crate::raft) fn confirm_rounds(
        &mut self,
        context: &mut EngineContext<'_>,
        group: &mut Group,
        rounds: impl Iterator<Item = (u64, u64)>,
        acks: Acks,
    ) -> bool {
        let (term, backing) = (group.raft.term(), ReadEvidence::Majority(acks));
        for (round, index) in rounds {
            let Some((asked_ms, ids)) = group.reads.rounds.remove(&round) else { continue };
            group.staleness.prove(index, asked_ms, context.store.state(group.id()).applied_index);
            group.reads.last_round_ms = context.now.mono_ms.saturating_sub(asked_ms);
            group.reads.confirmed.push_back(ConfirmedReads { index, term, asked_ms, ids, backing });
        }
        let has_waiting = !group.reads.waiting.is_empty();
        self.begin_read_round(context, group);
        has_waiting
    }

    /// Begins another round if the newest one is late, since its messages may be lost. The confirmation of a round also
    /// confirms the rounds before it.
    fn repeat_late_read(&mut self, context: &mut EngineContext<'_>, group: &mut Group) {
        let newest_ms = group.reads.rounds.values().map(|(asked_ms, _)| *asked_ms).max();
        let Some(newest_ms) = newest_ms.map(|newest_ms| newest_ms.max(group.reads.repeated_ms)) else {
            return;
        };
        if context.now.mono_ms >= newest_ms + READ_RETRY_MS
            && group.raft.read_index(context.now.mono_ms).is_ok()
        {
            types::mark!("read_round_repeated");
            group.reads.repeated_ms = context.now.mono_ms;
        }
    }

    /// Answers the reads whose index the state has reached.
    pub(in crate::raft) fn answer_reads(
        &mut self,
        context: &mut EngineContext<'_>,
        group: &mut Group,
    ) -> Result<(), Fatal> {
        group.release_unchanged();
        if group.reads.confirmed.is_empty() {
            return Ok(());
        }
        let applied = context.store.state(group.id()).applied_index;
        while let Some(confirmed) = group.reads.confirmed.pop_front_if(|reads| reads.index <= applied) {
            for &id in &confirmed.ids {
                if group.holds.is_busy() && !self.admit_read(context, group, id, &confirmed)? {
                    continue;
                }
                let Some(waiting) = self.requests.get(id) else { continue };
                let Op::Query(query) = &waiting.request.op else {
                    if let Some(body) = self.body_of_confirmed(context, group, id, &confirmed)? {
                        self.answer_read(context, group, id, body, &confirmed);
                    }
                    continue;
                };
                if let Some(problem) = refuse_records(context.store, group.id(), &waiting.request)? {
                    self.refuse(context, id, problem);
                    continue;
                }
                if let Some(step) = waiting.request.options.cut_step() {
                    let body = group.answer_cut(context, &mut self.forks, query, step)?;
                    self.answer_read(context, group, id, body, &confirmed);
                    continue;
                }
                if let Some(answer) = group.answer_without_held(context.store, &waiting.request)? {
                    self.answer_read(context, group, id, ReplyBody::Answer(answer), &confirmed);
                    continue;
                }
                types::planted!(let query = &crate::raft::planted::query(context.config, query));
                let mut answer = group.answer(context.store, context.now, query)?;
                let leads = group.leases.counts_in(confirmed.term) && group.raft.role() == Role::Leader;
                if needs_leader(query) && !leads {
                    self.retry(context, id);
                    continue;
                }
                if !ends_wait(query, &answer) {
                    self.block(context, group, id)?;
                    continue;
                }
                let asked_ms = confirmed.asked_ms;
                let wait = match group.tell_time(context, asked_ms, query, &mut answer) {
                    Some(expiry @ LeaseWait::Expiry(_)) => Some(expiry),
                    own => own.or(shared_keep_alives::renew(
                        context,
                        group,
                        asked_ms,
                        &waiting.request,
                        &mut answer,
                    )?),
                };
                if let Some(wait) = wait {
                    match wait {
                        LeaseWait::Expiry(lease) => group.leases.hold(lease, id),
                        LeaseWait::Log if context.room() < SpaceLevel::Freeing => {
                            self.refuse(context, id, problems::no_space_left(context.config.node));
                        }
                        LeaseWait::Log => {
                            group.leases.hold_for_log(ConfirmedReads { ids: vec![id], ..confirmed })
                        }
                    }
                    continue;
                }
                self.answer_read(context, group, id, ReplyBody::Answer(answer), &confirmed);
            }
        }
        Ok(())
    }

    fn answer_read(
        &mut self,
        context: &mut EngineContext<'_>,
        group: &Group,
        id: u64,
        body: ReplyBody,
        confirmed: &ConfirmedReads,
    ) {
        let (role, acks, read_lease) = match confirmed.backing {
            ReadEvidence::Majority(acks) => (Role::Leader, acks, None),
            ReadEvidence::Lease(lease) => (Role::Leader, group.local_acks(), Some(lease)),
            ReadEvidence::ReadIndex { acks, .. } => {
                types::mark!("strong_read_at_follower");
                (Role::Follower, acks, None)
            }
        };
        // The term is that of the confirmed leader, even if it has been deposed since.
        let at = (role, confirmed.term, context.store.state(group.id()).applied_index);
        self.answer_from(context, id, group, body, at, AckSummary { acks, deduplicated: false, read_lease });
    }
}
