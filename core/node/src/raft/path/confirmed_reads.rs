//! Answers to [strong reads](crate::raft::parts::strong_reads) whose leader is confirmed, and the node's part in the
//! ReadIndex requests of its followers.

use storage::{ReadRows, StoreError};
use types::{GroupId, Problem, Role};

use super::answer::AckSummary;
use crate::{
    api::{
        Fatal, Op, Reply, ReplyBody,
        cuts::{CutReply, Finding},
        locks::needs_leader,
        space_level::SpaceLevel,
    },
    engine::EngineContext,
    problems,
    raft::{
        group::Group,
        groups::RaftGroups,
        parts::{
            leases::renewals::LeaseWait,
            programs::reads::refuse_records,
            strong_reads::{blocked_reads::ends_wait, follower_reads::ReadIndexAnswer},
        },
        replica::members,
        requests::{ActiveRequest, ConfirmedReads, ReadEvidence, Stage},
    },
};

impl RaftGroups {
    /// Answers the reads whose index the state has reached.
    pub(in crate::raft) fn answer_reads(
        &mut self,
        context: &mut EngineContext<'_>,
        group: &mut Group,
    ) -> Result<(), Fatal> {
        group
            .programs
            .take_unchanged(group.replica.raft.applied_index())
            .for_each(|reads| group.reads.resume(reads));
        if !group.reads.has_confirmed() {
            return Ok(());
        }
        let applied = context.store.state(group.id()).applied_index;
        while let Some(confirmed) = group.reads.take_reached(applied) {
            for &id in &confirmed.ids {
                let is_free = !group.holds.is_busy()
                    || group.holds.admit_read(context, &group.replica, &mut self.requests, id, &confirmed)?;
                if is_free && let Some(body) = self.body_of_read(context, group, id, &confirmed)? {
                    self.answer_read(context, group, id, body, &confirmed);
                }
            }
        }
        Ok(())
    }

    /// The answer to a confirmed read. `None` if the read has ended, or continues elsewhere.
    fn body_of_read(
        &mut self,
        context: &mut EngineContext<'_>,
        group: &mut Group,
        id: u64,
        confirmed: &ConfirmedReads,
    ) -> Result<Option<ReplyBody>, StoreError> {
        let Some(ActiveRequest { request, .. }) = self.requests.get(id) else { return Ok(None) };
        let Op::Query(query) = &request.op else {
            return self.body_of_program(context, group, id, confirmed);
        };
        if let Some(problem) = refuse_records(context.store, group.id(), request)? {
            self.requests.refuse(context, id, problem);
            return Ok(None);
        }
        // A follower's ReadIndex waits too, so the follower then has the right clock of deadlines.
        if group.awaits_lost_time() {
            group.programs.await_entries(ConfirmedReads { ids: vec![id], ..*confirmed });
            return Ok(None);
        }
        if let Some(step) = request.options.cut_step() {
            let reply = group.answer_cut(context, &mut self.forks, query, step)?;
            let shows = |answer| group.shows_due_key(context.store, query, answer, confirmed.asked_ms);
            let shows_due_key = match &reply.finding {
                Finding::Answer(answer) => shows(Some(answer))?,
                Finding::Vote(_) => shows(None)?,
                _ => false,
            };
            if shows_due_key {
                self.await_expiry(context, group, id, confirmed);
                return Ok(None);
            }
            return Ok(Some(ReplyBody::Cut(CutReply::Shard(Box::new(reply)))));
        }
        if let Some(answer) = group.holds.answer_without_held(context.store, group.id(), request)? {
            return Ok(Some(ReplyBody::Answer(answer)));
        }
        types::planted!(let query = &crate::raft::planted::query(context.config, query));
        let mut answer = group.answer(context.store, context.now, query)?;
        if group.shows_due_key(context.store, query, Some(&answer), confirmed.asked_ms)? {
            self.await_expiry(context, group, id, confirmed);
            return Ok(None);
        }
        let leads = group.leases.counts_in(confirmed.term) && group.raft.role() == Role::Leader;
        if needs_leader(query) && !leads {
            self.requests.retry(context, id);
            return Ok(None);
        }
        if !ends_wait(query, &answer) {
            group.reads.block(context, &group.replica, &mut self.requests, id)?;
            return Ok(None);
        }
        match group.leases.complete_answer(
            context,
            &group.replica,
            confirmed.asked_ms,
            (request, query),
            &mut answer,
        )? {
            None => return Ok(Some(ReplyBody::Answer(answer))),
            Some(LeaseWait::Expiry(lease)) => group.leases.hold(lease, id),
            Some(LeaseWait::Log) if context.room() < SpaceLevel::Freeing => {
                self.requests.refuse(context, id, problems::no_space_left(context.config.node));
            }
            Some(LeaseWait::Log) => group.leases.hold_for_log(ConfirmedReads { ids: vec![id], ..*confirmed }),
        }
        Ok(None)
    }

    /// Lets a read that has met a due key wait for the leader's next entry.
    fn await_expiry(
        &mut self,
        context: &mut EngineContext<'_>,
        group: &mut Group,
        id: u64,
        confirmed: &ConfirmedReads,
    ) {
        if group.raft.role() != Role::Leader {
            self.requests.retry(context, id);
        } else if context.room() < SpaceLevel::Freeing {
            self.requests.refuse(context, id, problems::no_space_left(context.config.node));
        } else {
            let index = context.store.state(group.id()).applied_index + 1;
            group.programs.await_expiry(ConfirmedReads { index, ids: vec![id], ..*confirmed });
        }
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

    /// Answers the blocked reads whose condition now holds. Only a leader has any.
    pub(in crate::raft) fn answer_blocked(
        &mut self,
        context: &mut EngineContext<'_>,
        group: &mut Group,
    ) -> Result<(), StoreError> {
        for id in group.reads.take_blocked(context.store, group.replica.id())? {
            let Some(request) = self.requests.get(id).map(|waiting| &waiting.request) else { continue };
            let Op::Query(query) = &request.op else { unreachable!("only questions wait so") };
            let answer = keyspace::answer(context.store, group.id(), query)?;
            if ends_wait(query, &answer) && group.meets_hold(context.store, request)? {
                self.requests.place(id, Stage::Reading);
                group.reads.await_round([id]);
            } else if ends_wait(query, &answer) {
                let term = group.raft.term();
                let acks = members::confirmed_by(group.committers(group.raft.applied_index(), term));
                self.answer_confirmed(context, id, group, ReplyBody::Answer(answer), acks);
            } else {
                group.reads.keep_blocked(id);
            }
        }
        Ok(())
    }

    /// Asks the leaders on behalf of the reads that wait here.
    pub fn send_read_index(&mut self, context: &mut EngineContext<'_>) {
        let ready = |group: &Group| {
            let leader = group.raft.leader().filter(|leader| context.peers.seems_there(context.now, *leader));
            group.reads.needs_read_index().then_some((group.id(), leader?))
        };
        for (id, leader) in Vec::from_iter(self.groups.active().filter_map(ready)) {
            let group = self.groups.get_mut(id).expect("it was just listed");
            group.reads.request_read_index(context, &group.replica, leader);
        }
    }

    /// Keeps the outcome of a ReadIndex request until its group's turn.
    pub fn on_read_index_answer(&mut self, group: GroupId, number: u64, result: Result<Reply, Problem>) {
        if self.groups.activate(group) {
            self.read_index_answers.push(ReadIndexAnswer::new(group, number, result));
        }
    }
}
