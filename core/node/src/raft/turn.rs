//! One group's turn in a poll, in this order: commands enter the log ([`propose`](super::propose)), the consensus
//! engine says what to send, write and apply ([`apply`](super::apply)), and requests are answered.

use raft_group::GroupOutput;
use types::{GroupId, Phase};
use wire::{PeerBody, message::RaftKind};

use super::{RaftGroups, group::Group, members};
use crate::{
    api::Fatal,
    engine::{EngineContext, SPARE_ITEMS_MAX},
};

impl RaftGroups {
    /// Gives a group its turn: everything that has become possible is done.
    pub fn poll(&mut self, context: &mut EngineContext<'_>, id: GroupId) -> Result<(), Fatal> {
        self.request_blocks(context, id)?;
        self.with_group(id, |engine, group| engine.turn(context, group))?;
        self.groups.put_to_rest(id);
        Ok(())
    }

    pub(super) fn with_group<T>(
        &mut self,
        id: GroupId,
        work: impl FnOnce(&mut RaftGroups, &mut Group) -> T,
    ) -> T {
        let mut group = self.groups.take(id).expect("the caller found it");
        let done = work(self, &mut group);
        self.groups.insert(group);
        done
    }

    fn turn(&mut self, context: &mut EngineContext<'_>, group: &mut Group) -> Result<(), Fatal> {
        group.follow_freeze(context);
        if group.is_partial_copy() {
            group.open_lost_copy(context)?;
        }
        self.take_read_index_answers(context, group);
        self.finish_long_program(context, group)?;
        let commands_wait = self.propose(context, group)?;
        self.serve_programs(context, group)?;
        let queued = group.programs.queued();
        self.keep_time(context, group)?;
        self.keep_history(context, group)?;
        group.expire_idempotency_keys(context)?;
        self.ask_reads(context, group);
        self.run_engine(context, group, commands_wait)?;
        self.answer_early(context, group);
        self.count_leases(context, group)?;
        self.answer_pending(context, group);
        group.appended.note(group.raft.role(), group.raft.last_index(), context.now.mono_ms);
        if group.comparing.differs().is_some() {
            self.leave_to_others(context, group);
        }
        self.answer_reads(context, group)?;
        if group.dependent_pause.take_release(context.now.mono_ms) {
            let commands_wait = self.propose(context, group)?;
            self.run_engine(context, group, commands_wait)?;
        }
        // Each request that runs may end the wait of a Prepare behind it.
        while group.hold_waiters() > 0 && group.differs().is_none() && self.wake_at_holds(context, group) {
            self.answer_reads(context, group)?;
            self.serve_programs(context, group)?;
            let commands_wait = self.propose(context, group)?;
            self.ask_reads(context, group);
            self.run_engine(context, group, commands_wait)?;
            self.answer_reads(context, group)?;
        }
        // Reads have just met due keys, and should not wait for the next poll.
        if group.programs.queued() > queued {
            self.serve_programs(context, group)?;
            self.ask_reads(context, group);
            self.run_engine(context, group, false)?;
            self.answer_reads(context, group)?;
        }
        // Keep-alives have just requested their renewals, which should not wait for the next poll.
        if group.record_clock(context)? {
            self.run_engine(context, group, false)?;
        }
        let touched = context.store.take_touched();
        self.answer_fetches(context, group, touched)?;
        self.answer_blocked(context, group)?;
        // A planted bug has to reach the checker that it proves.
        if cfg!(debug_assertions) && !types::has_bug!(context.config.planted.is_some()) {
            group.check_invariants(context.store);
        }
        Ok(())
    }

    /// Polls the consensus engine until it has no output. Proposes waiting commands in between.
    fn run_engine(
        &mut self,
        context: &mut EngineContext<'_>,
        group: &mut Group,
        mut commands_wait: bool,
    ) -> Result<(), Fatal> {
        let mut output = self.spare_output.take().unwrap_or_default();
        group.raft.poll(&mut output);
        while self.carry_out(context, group, &mut output)? {
            commands_wait = commands_wait && self.propose(context, group)?;
            group.raft.poll(&mut output);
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
        let mut progressed = false;
        for (to, mut message) in output.messages.drain(..) {
            message.is_idle = group.signals_sleep(context, message.kind());
            message.is_manual =
                message.kind() == RaftKind::TimeoutNow && group.preference.is_chosen(to, message.term + 1);
            if !context.keeps_back((group.id(), &group.raft), to, &message) {
                context.send(group.id(), to, PeerBody::Raft(message));
            }
        }
        // The rounds were confirmed before the entries below can change the members.
        let confirmed = (!output.reads.is_empty()).then(|| members::confirmed_by(group.raft.members()));
        let first_committed = output.committed.first().map(|entry| entry.index);
        group.backlog.exchange(&mut output.committed);
        // Entries come before a snapshot in the same round, never after it.
        if !output.committed.is_empty() {
            progressed = true;
            self.apply(context, group, &output.committed)?;
            output.committed.clear();
        }
        if let Some(first) = first_committed.filter(|_| !group.backlog.is_empty()) {
            group
                .proposals
                .between(first - 1, group.raft.commit_index())
                .for_each(|id| context.enter(id, Phase::Apply));
        }
        if let Some((ready, position)) = output.install.take() {
            group.backlog.clear();
            self.begin_install(context, group, position)?;
            for write in output.writes.drain(..) {
                if write.ready < ready {
                    context.log.push(write);
                } else {
                    group.snapshot.hold(write);
                }
            }
        }
        for write in output.writes.drain(..) {
            if group.snapshot.is_installing() {
                types::mark!("write_held_for_snapshot");
                group.snapshot.hold(write);
            } else {
                context.log.push(write);
            }
        }
        if let Some(acks) = confirmed {
            progressed |= self.confirm_rounds(context, group, output.reads.drain(..), acks);
        }
        for (to, announce) in output.send_snapshot.drain(..) {
            if group.comparing.differs().is_some() {
                group.raft.report_snapshot(to, false);
                continue;
            }
            match &mut self.postponed_snapshots {
                Some(postponed) => postponed.push((group.id(), to, announce)),
                None => self.start_sending(context, group, to, announce)?,
            }
        }
        if std::mem::take(&mut output.wants_checkpoint) {
            group.request_checkpoint();
        }
        Ok(progressed)
    }
}
