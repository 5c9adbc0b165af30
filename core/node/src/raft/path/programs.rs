//! The way of a [program](crate::raft::parts::programs) past the holds, the leases and the pace, into the log or to a
//! confirmation.

use std::{cell::Cell, sync::Arc};

use keyspace::{commit::Footprint, program};
use redis::{Context, Program, ProgramLimits};
use storage::{ReadRows, StoreError};
use types::{LogPosition, Now, Phase, Role};

use super::reads::{LocalRead, Replicas};
use crate::{
    api::{
        Fatal, Op, ReplyBody,
        redis::{ProgramRun, RedisAnswer, RedisOp, TimeSource},
    },
    engine::EngineContext,
    raft::{
        group::Group,
        groups::RaftGroups,
        parts::programs::{
            Round,
            budget::TRIAL_US_MAX,
            reads::{READ_US_MAX, ShardContext},
            run::{ProgramBatch, ProposedBatch, StartedProgram, program_of},
        },
        requests::{ActiveRequest, ConfirmedReads, Stage},
    },
};

impl RaftGroups {
    /// Does a leader's work at the end of its log: it deletes due keys, runs programs, and wakes blocked clients.
    pub(in crate::raft) fn serve_programs(
        &mut self,
        context: &mut EngineContext<'_>,
        group: &mut Group,
    ) -> Result<(), Fatal> {
        let is_closed = group.freeze.is_closed();
        let Some(round) = group.programs.begin_round(context, &group.replica, &mut self.requests, is_closed)
        else {
            return Ok(());
        };
        // A renewed deadline enters the log before anything that could find its key due.
        if group.leases.renews_deadlines() {
            group.record_clock(context)?;
        }
        if group.programs.may_change_keys(&group.replica, group.leases.renews_deadlines()) {
            group.programs.clean_up(context, &mut group.replica, round.clock_ms, |key| {
                group.holds.delays_expiry(key)
            })?;
            self.run_programs(context, group, round)?;
        }
        group.programs.wake_waiters(context, &group.replica, &mut self.requests, round.clock_ms)
    }

    /// Runs queued programs as one batch, which ends before a program that needs a job.
    fn run_programs(
        &mut self,
        context: &mut EngineContext<'_>,
        group: &mut Group,
        mut round: Round,
    ) -> Result<(), Fatal> {
        let Some(shard) = group.programs.prepare(context, &group.replica, round)? else { return Ok(()) };
        let (mut batch, mut long) = (ProgramBatch::default(), None);
        while long.is_none()
            && group.pace.has_room_for_keys(batch.bytes())
            && let Some(id) =
                group.programs.next_queued(context, &group.replica, &mut self.runtime, &mut round, &batch)
        {
            long = self.run_program(context, group, shard, id, &mut batch)?;
        }
        self.propose_programs(context, group, batch);
        if let Some(started) = long
            && group.programs.begin_long(context, &group.replica, &mut self.requests, &started)?
        {
            let (leases, used) =
                (group.leases.all_remaining_ms(context.now.mono_ms), group.footprint_for(started.program()));
            group.programs.start_job(context, &group.replica, &self.runtime, started, leases, used);
        }
        Ok(())
    }

    /// Tries a request's program, and adds it to the batch. Returns the program instead if it needs a job.
    fn run_program(
        &mut self,
        context: &mut EngineContext<'_>,
        group: &mut Group,
        shard: ShardContext,
        id: u64,
        batch: &mut ProgramBatch,
    ) -> Result<Option<StartedProgram>, Fatal> {
        // The holds judge a program before its trial if it names its keys, and otherwise by the keys that it has used.
        let names_keys = |taken: &ActiveRequest| program_of(&taken.request).0.names_all_keys();
        if group.holds.is_busy()
            && self.requests.get(id).is_some_and(names_keys)
            && !group.holds.admit_program(context, &group.replica, &mut self.requests, id, None)?
        {
            return Ok(None);
        }
        let Some(started) = group.programs.start(context, &group.replica, &mut self.requests, shard, id)
        else {
            return Ok(None);
        };
        let mut used = group.footprint_for(started.program());
        let lease_left_ms = |lease| group.leases.remaining_ms(lease, context.now.mono_ms);
        let run = group.programs.run_trial(
            context,
            &group.replica,
            &mut self.runtime,
            &started,
            used.as_mut(),
            &lease_left_ms,
        )?;
        if used.is_some()
            && !group.holds.admit_program(context, &group.replica, &mut self.requests, id, used)?
        {
            return Ok(None);
        }
        if run.outcome.needs_more_time {
            return Ok(Some(started));
        }
        self.add_to_batch(context, group, &started, run, batch).map(|()| None)
    }

    /// Proposes the changes of a program whose job has ended.
    pub(in crate::raft) fn finish_long_program(
        &mut self,
        context: &mut EngineContext<'_>,
        group: &mut Group,
    ) -> Result<(), Fatal> {
        let Some((started, mut run)) =
            group.programs.take_finished(context, &group.replica, &mut self.requests)?
        else {
            return Ok(());
        };
        if run.used.is_some()
            && !group.holds.admit_program(
                context,
                &group.replica,
                &mut self.requests,
                started.id,
                run.used.take(),
            )?
        {
            return Ok(());
        }
        types::mark!("long_program_ended");
        let mut batch = ProgramBatch::default();
        self.add_to_batch(context, group, &started, *run, &mut batch)?;
        self.propose_programs(context, group, batch);
        Ok(())
    }

    /// Adds a program's run to the batch and holds its answer, or refuses the program.
    fn add_to_batch(
        &mut self,
        context: &mut EngineContext<'_>,
        group: &mut Group,
        started: &StartedProgram,
        run: ProgramRun,
        batch: &mut ProgramBatch,
    ) -> Result<(), Fatal> {
        match group.programs.add_run(context, &group.replica, &mut self.runtime, started, run, batch)? {
            Ok(held) => {
                if let Some(taken) = self.requests.get_mut(started.id) {
                    taken.held = Some(Box::new(held));
                }
            }
            Err(problem) => self.requests.refuse(context, started.id, problem),
        }
        Ok(())
    }

    /// Proposes a batch's entries, and requests a confirmation of this leader for its other programs.
    fn propose_programs(&mut self, context: &mut EngineContext<'_>, group: &mut Group, batch: ProgramBatch) {
        let bytes = batch.bytes();
        let ProposedBatch { position, changed, unchanged } =
            group.programs.propose(context, &mut group.replica, &mut self.requests, batch);
        if let Some(proposed) = position {
            group.pace.proposed_keys(bytes);
            for (index, id) in (proposed.first_index..).zip(changed) {
                group.proposals.entered_log(&mut self.requests, id, index, proposed.term);
                context.enter(id, Phase::Sync);
            }
        }
        for id in unchanged {
            types::planted!(super::planted::answer_early(self, context, group, id));
            if let Some(ActiveRequest { request, from_peer, stage, .. }) = self.requests.get_mut(id) {
                *stage = Stage::Reading;
                context.enter(id, Phase::Quorum);
                group.reads.take(context, &group.replica, id, *from_peer, request);
            }
        }
    }

    /// The answer to a program for which the leader is confirmed. `None` if the program continues elsewhere.
    pub(super) fn body_of_program(
        &mut self,
        context: &mut EngineContext<'_>,
        group: &mut Group,
        id: u64,
        confirmed: &ConfirmedReads,
    ) -> Result<Option<ReplyBody>, StoreError> {
        let Some(taken) = self.requests.get(id) else { return Ok(None) };
        let leads = group.raft.role() == Role::Leader;
        match (taken.held.as_ref().map(|held| held.position), &taken.request.op) {
            (Some(LogPosition { index, term }), _) if leads && group.raft.term() == term => {
                if index <= context.store.state(group.id()).applied_index {
                    return Ok(self.requests.release_answer(id));
                }

                group.programs.await_entries(ConfirmedReads { index, ids: vec![id], ..*confirmed });
            }
            (None, Op::Redis(op)) => {
                let replicas = Replicas {
                    config: context.config,
                    directory: context.directory,
                    store: context.store,
                    raft: self,
                };
                let read = replicas.read_program(context.now, group, id, op)?;
                self.runtime.spend(read.work_us);
                match read.body {
                    Some(body) => return Ok(Some(body)),
                    None if leads => {
                        group.programs.enqueue(id);
                        self.requests.place(id, Stage::Queued);
                        context.enter(id, Phase::Admission);
                    }
                    None => self.requests.retry(context, id),
                }
            }
            _ => self.requests.retry(context, id),
        }
        Ok(None)
    }

    pub fn set_time_source(&mut self, source: Arc<dyn TimeSource>) {
        self.runtime.set_time_source(source);
    }
}

impl Group {
    /// An empty footprint, if a run of this program must note its keys.
    fn footprint_for(&self, program: &Program) -> Option<Footprint> {
        (self.holds.is_busy() && !program.names_all_keys()).then(Footprint::default)
    }
}

impl Replicas<'_> {
    /// Runs the program of the request with this number on a replica's applied rows, if it is a read.
    pub(super) fn read_program(
        &self,
        now: Now,
        group: &Group,
        id: u64,
        op: &RedisOp,
    ) -> Result<LocalRead, StoreError> {
        let has_time = self.raft.runtime.allows_read(self.config) || op.key_of_get().is_some();
        let Some(program) = op.as_read().filter(|_| has_time) else { return Ok(LocalRead::default()) };
        let lacks_lease = Cell::new(false);
        let lease_left_ms = |lease| {
            let left_ms = group.leases.remaining_ms(lease, now.mono_ms);
            lacks_lease.set(lacks_lease.get() || left_ms.is_none());
            left_ms
        };
        // A leader that has not counted an outage yet would show the keys that have expired in it.
        if group.awaits_lost_time() || group.raft.leader().is_some() && program.has_many_keys() {
            return Ok(LocalRead::default());
        }
        let leads = group.raft.role() == Role::Leader;
        let limits = ProgramLimits::with_work_us(if leads { TRIAL_US_MAX } else { READ_US_MAX });
        let time = self.raft.runtime.time();
        let run_at = |clock_ms| {
            let shard = ShardContext::new(self.directory, now, group, clock_ms);
            redis::run(program, Context { limits, time, ..shard.with(self.store, id, &lease_left_ms) }, None)
        };
        let mut ran = run_at(group.clock.of_deadlines(group.clock.at(now.mono_ms)))?;
        types::planted!(if self.config.has_bug(types::Planted::ReaderExpiresKey) {
            ran.changes.clear();
        });
        // A weak read needs no leader. No entry can delete the key then, so the read sees the time before its expiry.
        if !ran.changes.is_empty() && group.raft.leader().is_none() {
            let first_ms = program::first_deadline(self.store, group.id(), None)?;
            ran = run_at(first_ms.unwrap_or(0).saturating_sub(1))?;
        }
        let result = ran.result.ok().filter(|_| ran.changes.is_empty() && !lacks_lease.get());
        Ok(LocalRead {
            body: result.map(|result| ReplyBody::Redis(RedisAnswer::Ran(result))),
            work_us: ran.work.min(limits.work_us),
        })
    }
}
