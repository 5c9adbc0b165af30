//! One group's turn in a poll: commands enter the log, the consensus engine says what to send, write and apply, and
//! requests are answered. These three steps are a round, which repeats while its answers release more work.

use raft_group::GroupOutput;
use types::{Entry, GroupId, Phase};

use super::{group::Group, groups::RaftGroups, parts::holds::Woken, replica::members, requests::Requests};
use crate::{
    api::Fatal,
    engine::{EngineContext, SPARE_ITEMS_MAX},
};

/// Rounds of one turn. A usual turn has one, and a queue for held keys adds a few. The bound keeps a long queue from
/// delaying the other groups, and the work that is left keeps the group active for the next poll.
const ROUNDS_MAX: usize = 16;

impl RaftGroups {
    /// Gives a group its turn: everything that has become possible is done.
    pub fn poll(&mut self, context: &mut EngineContext<'_>, id: GroupId) -> Result<(), Fatal> {
        self.request_blocks(context, id)?;
        self.with_group(id, |engine, group| engine.turn(context, group))?;
        self.groups.put_to_rest(id);
        Ok(())
    }

    fn turn(&mut self, context: &mut EngineContext<'_>, group: &mut Group) -> Result<(), Fatal> {
        self.begin_turn(context, group)?;
        for _ in 0..ROUNDS_MAX {
            let commands_wait = self.propose_all(context, group)?;
            let programs_left = group.programs.queued();
            self.run_engine(context, group, commands_wait)?;
            self.follow_engine(context, group)?;
            if !self.release(context, group, programs_left)? {
                break;
            }
        }
        // These requests wait for changes of the state, so they follow the last entry of the turn.
        let touched = context.store.take_touched();
        group.streams.answer_fetches(context, &group.replica, &mut self.requests, touched)?;
        self.answer_blocked(context, group)?;
        // A planted bug has to reach the checker that it proves.
        if cfg!(debug_assertions) && !types::has_bug!(context.config.planted.is_some()) {
            group.check_invariants(context.store);
        }
        Ok(())
    }

    /// Takes in what has happened since the last turn.
    fn begin_turn(&mut self, context: &mut EngineContext<'_>, group: &mut Group) -> Result<(), Fatal> {
        // The freeze comes first, since it decides what may enter the log.
        group.freeze.begin_turn(context, &mut group.replica);
        group.freeze.open_lost_copy(context, &mut group.replica)?;
        let answers = &mut self.read_index_answers;
        group.reads.take_read_index_answers(context, &group.replica, &mut self.requests, answers);
        // A long program has held the writes, so its entry precedes them.
        self.finish_long_program(context, group)
    }

    /// Gives the engine all entries and reads that wait. Returns whether commands still wait.
    fn propose_all(&mut self, context: &mut EngineContext<'_>, group: &mut Group) -> Result<bool, Fatal> {
        group.follow_wall_clocks(context)?;
        let commands_wait = self.propose(context, group)?;
        self.serve_programs(context, group)?;
        group.propose_chores(context)?;
        // The confirmation follows the programs, since those without changes need it too.
        group.reads.confirm(context, &mut group.replica, &mut self.requests);
        Ok(commands_wait)
    }

    /// Answers the requests that the engine's progress has completed.
    fn follow_engine(&mut self, context: &mut EngineContext<'_>, group: &mut Group) -> Result<(), Fatal> {
        group.early.answer(context, &group.replica, &mut self.requests);
        // A new leader starts its timers before it answers keep-alives.
        group.count_leases(context, &mut self.requests)?;
        self.answer_pending(context, group);
        group.replica.note_log_end(context.now);
        if group.differs().is_some() {
            group.leave_to_others(context, &mut self.requests);
        }
        self.answer_reads(context, group)
    }

    /// Asks each part for work that the round's answers have released. Returns whether there is any for another round.
    /// `programs_left` programs were queued before those answers.
    fn release(
        &mut self,
        context: &mut EngineContext<'_>,
        group: &mut Group,
        programs_left: usize,
    ) -> Result<bool, Fatal> {
        // Each request that runs may end the wait of a Prepare behind it.
        if group.hold_waiters() > 0
            && group.differs().is_none()
            && group.wake_at_holds(context, &mut self.requests)
        {
            // Reads and programs precede the Prepares that have woken with them, or they would wait again.
            self.answer_reads(context, group)?;
            self.serve_programs(context, group)?;
            return Ok(true);
        }
        // A read has ended a pause, or has met due keys. The clock is last, so that one entry has the renewals of all
        // keep-alives that the turn has answered.
        Ok(group.dependent_pause.take_release(context.now.mono_ms)
            || group.programs.queued() > programs_left
            || group.programs.take_new_reader()
            || group.follow_wall_clocks(context)?
            || group.record_clock(context)?)
    }

    /// Polls the consensus engine until it has no output. Proposes waiting commands in between.
    fn run_engine(
        &mut self,
        context: &mut EngineContext<'_>,
        group: &mut Group,
        mut commands_wait: bool,
    ) -> Result<(), Fatal> {
        let mut output = self.spare_output.take().unwrap_or_default();
        group.replica.raft.poll(&mut output);
        while self.carry_out(context, group, &mut output)? {
            if commands_wait {
                group.follow_wall_clocks(context)?;
                commands_wait = self.propose(context, group)?;
            }
            group.replica.raft.poll(&mut output);
        }
        output.committed.shrink_to(SPARE_ITEMS_MAX);
        self.spare_output = Some(output);
        Ok(())
    }

    /// Carries out the engine's output. Returns whether there was any.
    fn carry_out(
        &mut self,
        context: &mut EngineContext<'_>,
        group: &mut Group,
        output: &mut GroupOutput,
    ) -> Result<bool, Fatal> {
        output.messages.drain(..).for_each(|(to, message)| group.send(context, to, message));
        // The rounds were confirmed before the entries below can change the members.
        let confirmed = (!output.reads.is_empty()).then(|| members::confirmed_by(group.raft.members()));
        // Entries come before a snapshot in the same round, never after it.
        let mut progressed = self.apply_committed(context, group, &mut output.committed)?;
        let install = output.install.take();
        if let Some((_, position)) = install {
            self.begin_install(context, group, position)?;
        }
        for write in output.writes.drain(..) {
            match install {
                Some((ready, _)) if write.ready < ready => context.log.push(write),
                Some(_) => group.replica.snapshot.hold(write),
                None if group.snapshot.is_installing() => {
                    types::mark!("write_held_for_snapshot");
                    group.replica.snapshot.hold(write);
                }
                None => context.log.push(write),
            }
        }
        if let Some(acks) = confirmed {
            let rounds = output.reads.drain(..);
            progressed |=
                group.reads.confirm_rounds(context, &mut group.replica, &mut self.requests, rounds, acks);
        }
        for (to, announce) in output.send_snapshot.drain(..) {
            match &mut self.postponed_snapshots {
                _ if group.differs().is_some() => group.replica.raft.report_snapshot(to, false),
                Some(postponed) => postponed.push((group.id(), to, announce)),
                None => self.sending.begin(context, &mut group.replica, to, announce, &mut self.catch_ups)?,
            }
        }
        if std::mem::take(&mut output.wants_checkpoint) {
            group.replica.request_checkpoint();
        }
        Ok(progressed)
    }

    /// Applies the committed entries that wait for no job. Returns whether there were any.
    fn apply_committed(
        &mut self,
        context: &mut EngineContext<'_>,
        group: &mut Group,
        committed: &mut Vec<Entry>,
    ) -> Result<bool, Fatal> {
        let first_index = committed.first().map(|entry| entry.index);
        group.backlog.exchange(committed);
        let has_entries = !committed.is_empty();
        if has_entries {
            self.apply(context, group, committed)?;
            committed.clear();
        }
        if let Some(first) = first_index.filter(|_| !group.backlog.is_empty()) {
            group
                .proposals
                .between(first - 1, group.raft.commit_index())
                .for_each(|id| context.enter(id, Phase::Apply));
        }
        Ok(has_entries)
    }
}

impl Group {
    /// Proposes the leader's own entries that are due. They follow the clients' commands, which wait for an answer.
    fn propose_chores(&mut self, context: &mut EngineContext<'_>) -> Result<(), Fatal> {
        self.streams.propose_tick(context, &mut self.replica, self.freeze.is_closed())?;
        self.retention.propose_step(context, &mut self.replica)?;
        Ok(self.idempotency.propose_expiry(context, &mut self.replica)?)
    }

    /// Returns the requests whose wait for held keys has ended to the front of their queues. Returns whether there were
    /// any.
    fn wake_at_holds(&mut self, context: &mut EngineContext<'_>, requests: &mut Requests) -> bool {
        let Woken { reads, writes, programs } = self.holds.wake(context, &self.replica, requests);
        let has_woken = reads.len() + writes.len() + programs.len() > 0;
        reads.into_iter().for_each(|reads| self.reads.resume(reads));
        writes.into_iter().rev().for_each(|id| self.proposals.resume(id));
        programs.into_iter().rev().for_each(|id| self.programs.resume(id));
        has_woken
    }
}
