//! One group's turn in a poll, in this order: commands enter the log ([`propose`](super::propose)), the consensus
//! engine says what to send, write and apply ([`apply`](super::apply)), and requests are answered.

use std::collections::{BTreeMap, BTreeSet};

use raft_group::GroupOutput;
use storage::ReadRows;
use types::GroupId;
use wire::PeerBody;

use super::{
    RaftGroups,
    group::{Confirmed, Group, ReadEvidence},
};
use crate::{
    api::Fatal,
    engine::{Host, SPARE_ITEMS_MAX},
    lanes::{Applied, ApplyJob, Lanes},
};

/// A turn whose consensus engine has given its first output.
#[derive(Debug, Default)]
pub(crate) struct Turn {
    output: GroupOutput,
    /// Whether appends to streams wait for room.
    appends_wait: bool,
    /// Results of the first committed entries, which a lane has applied.
    applied: Vec<Applied>,
    /// Partitions of streams that these entries touched.
    touched: BTreeSet<(u64, u32)>,
}

impl RaftGroups {
    /// Gives a group its turn: everything that has become possible is done. With `may_pause`, a turn that has
    /// committed entries is returned instead, and must be [resumed](RaftGroups::resume) in the same poll.
    pub fn poll(
        &mut self,
        host: &mut Host<'_>,
        id: GroupId,
        may_pause: bool,
    ) -> Result<Option<Box<Turn>>, Fatal> {
        self.request_blocks(host, id)?;
        self.with_group(id, |engine, group| {
            let mut turn = engine.spare_turn.take().unwrap_or_default();
            engine.begin_turn(host, group, &mut turn)?;
            if may_pause && !turn.output.committed.is_empty() {
                return Ok(Some(turn));
            }
            engine.finish_turn(host, group, turn).map(|()| None)
        })
    }

    /// Applies the committed entries of paused turns on the lanes.
    pub fn apply_on(
        &self,
        host: &mut Host<'_>,
        lanes: &mut dyn Lanes,
        turns: &mut BTreeMap<GroupId, Box<Turn>>,
    ) {
        types::mark!("entries_applied_on_lanes");
        let job = |(id, turn): (&GroupId, &mut Box<Turn>)| {
            let last_index = self.groups[*id].comparing.wanted_index().unwrap_or(u64::MAX);
            types::planted!(let last_index = super::planted::last_on_lane(host, last_index));
            ApplyJob::new(*id, host.store.lend(*id), std::mem::take(&mut turn.output.committed), last_index)
        };
        let jobs = lanes.run(turns.iter_mut().map(job).collect());
        assert_eq!(jobs.len(), turns.len(), "the lanes return every job");
        for (id, rows, entries, applied) in jobs.into_iter().map(ApplyJob::into_parts) {
            let turn = turns.get_mut(&id).expect("each job belongs to a turn");
            (turn.touched, turn.output.committed, turn.applied) =
                (host.store.take_back(rows), entries, applied);
        }
    }

    /// Finishes a paused turn.
    pub fn resume(&mut self, host: &mut Host<'_>, id: GroupId, turn: Box<Turn>) -> Result<(), Fatal> {
        self.with_group(id, |engine, group| engine.finish_turn(host, group, turn))
    }

    fn with_group<T>(&mut self, id: GroupId, work: impl FnOnce(&mut RaftGroups, &mut Group) -> T) -> T {
        let mut group = self.groups.take(id).expect("the caller found it");
        let done = work(self, &mut group);
        self.groups.insert(group);
        done
    }

    fn begin_turn(&mut self, host: &mut Host<'_>, group: &mut Group, turn: &mut Turn) -> Result<(), Fatal> {
        self.take_read_index_answers(host, group);
        turn.appends_wait = self.propose(host, group);
        self.keep_time(host, group)?;
        self.keep_history(host, group)?;
        self.ask_reads(host, group);
        group.raft.poll(&mut turn.output);
        Ok(())
    }

    fn finish_turn(
        &mut self,
        host: &mut Host<'_>,
        group: &mut Group,
        mut turn: Box<Turn>,
    ) -> Result<(), Fatal> {
        let Turn { output, appends_wait, applied, touched } = &mut *turn;
        while self.carry_out(host, group, output, std::mem::take(applied))? {
            *appends_wait = *appends_wait && self.propose(host, group);
            group.raft.poll(output);
        }
        let mut touched = std::mem::take(touched);
        output.committed.shrink_to(SPARE_ITEMS_MAX);
        self.spare_turn = Some(turn);
        self.answer_early(host, group);
        self.count_leases(host, group)?;
        self.answer_pending(host, group);
        group.appended.note(group.raft.role(), group.raft.last_index(), host.now.mono_ms);
        if group.comparing.differs().is_some() {
            self.leave_to_others(host, group);
        }
        self.answer_reads(host, group)?;
        touched.append(&mut host.store.take_touched());
        self.answer_fetches(host, group, touched)?;
        Ok(self.answer_blocked(host, group)?)
    }

    /// Carries out the engine's output, whose first committed entries are `applied` already. Returns whether there
    /// was any output.
    fn carry_out(
        &mut self,
        host: &mut Host<'_>,
        group: &mut Group,
        output: &mut GroupOutput,
        applied: Vec<Applied>,
    ) -> Result<bool, Fatal> {
        let mut progressed = false;
        for (to, message) in output.messages.drain(..) {
            if !host.keeps_back((group.id, &group.raft), to, &message) {
                host.send(group.id, to, PeerBody::Raft(message));
            }
        }
        // Entries come before a snapshot in the same round, never after it.
        if !output.committed.is_empty() {
            progressed = true;
            self.apply(host, group, &output.committed, applied)?;
            output.committed.clear();
        }
        if let Some((ready, position)) = output.install.take() {
            self.begin_install(host, group, position)?;
            for write in output.writes.drain(..) {
                if write.ready < ready {
                    host.log.push(write);
                } else {
                    group.installing.as_mut().expect("it was just begun").held.push(write);
                }
            }
        }
        for write in output.writes.drain(..) {
            match &mut group.installing {
                Some(installing) => {
                    types::mark!("write_held_for_snapshot");
                    installing.held.push(write);
                }
                None => host.log.push(write),
            }
        }
        let next_round_is_due = !output.reads.is_empty() && !group.reads.waiting.is_empty();
        for (read, index) in output.reads.drain(..) {
            if let Some((asked_ms, ids)) = group.reads.asked.remove(&read) {
                let applied = host.store.state(group.id).applied_index;
                group.staleness.prove(index, asked_ms, applied);
                group.reads.last_round_ms = host.now.mono_ms.saturating_sub(asked_ms);
                let term = group.raft.term();
                group.reads.confirmed.push_back(Confirmed {
                    index,
                    term,
                    asked_ms,
                    ids,
                    backing: ReadEvidence::Majority,
                });
            }
        }
        if next_round_is_due {
            self.begin_read_round(host, group);
            progressed = true;
        }
        for (to, announce) in output.send_snapshot.drain(..) {
            if group.comparing.differs().is_some() {
                group.raft.report_snapshot(to, false);
                continue;
            }
            self.start_sending(host, group, to, announce)?;
        }
        group.wants_checkpoint |= std::mem::take(&mut output.wants_checkpoint);
        Ok(progressed)
    }
}
