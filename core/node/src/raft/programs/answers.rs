//! Answers to programs: after their entry is applied, or after a confirmation of the leader if they have no entry.

use keyspace::{Outcome, TxnOutcome, program};
use storage::{ReadRows, StoreError};
use types::{Acks, Entry, ErrorCode, LogPosition, Phase, Problem, Role};

use super::search::{AppliedProgram, logged_answer};
use crate::{
    api::{Op, ReplyBody, redis::RedisAnswer},
    engine::{Effect, EngineContext},
    raft::{
        RaftGroups, group::Group, members, reads::Replicas, requests::Stage, strong_reads::ConfirmedReads,
    },
};

/// The answer of a program that has run at the end of the log.
#[derive(Debug)]
pub(crate) struct HeldAnswer {
    /// `None` once it is released.
    pub answer: Option<RedisAnswer>,
    /// For a program without an entry, the last entry that it saw.
    pub position: LogPosition,
    /// The revision after that entry, or after the program's own entry once that is applied.
    pub revision: u64,
}

/// The error of a program whose entry has this outcome, if the entry has no effect.
pub(crate) fn refusal(outcome: &Outcome) -> Option<Problem> {
    let unfit = || {
        let message = "the command's changes do not fit the stored data";
        Problem::not_applied(
            ErrorCode::Conflict,
            message,
            "send it again; run quorate verify if this persists",
        )
    };
    (!matches!(outcome, Outcome::Txn(TxnOutcome::Done { .. })))
        .then(|| redis::refused(outcome).unwrap_or_else(unfit))
}

impl Group {
    /// Follows an applied entry that has an outcome. If this node forwarded its program, the entry answers the request.
    pub(in crate::raft) fn follow_outcome(
        &mut self,
        context: &mut EngineContext<'_>,
        entry: &Entry,
        outcome: &Outcome,
    ) {
        if !program::is_program_entry(&entry.data) {
            return self.programs.waiters.note_unknown_changes();
        }
        let Some(origin) = program::origin_in(&entry.data) else { return };
        let (id, problem) = (origin.number, refusal(outcome));
        let acks = members::confirmed_by(self.committers(entry.index, entry.term));
        let applied = AppliedProgram {
            forward: (origin.node, origin.boot, id),
            index: entry.index,
            revision: outcome.revision(),
            acks: Acks { durable: acks.got, ..acks },
            refused: problem.is_some().then(|| Box::new(outcome.clone())),
        };
        if (origin.node, origin.boot) == (context.config.node, context.boot) {
            context.effects.push(match problem {
                _ if self.differs().is_some() => Effect::LogSkipped { group: self.id() },
                Some(problem) => Effect::Refuse { id, problem },
                None => {
                    let facts = Box::new(self.facts_of_program(&applied, entry.term));
                    Effect::ProgramApplied { id, answer: logged_answer(origin).map(|body| (body, facts)) }
                }
            });
        }
        self.forwarded_programs.push(applied);
    }

    /// Returns the confirmed programs whose entries are applied by now to the confirmed reads.
    pub(in crate::raft) fn release_unchanged(&mut self) {
        let applied = self.raft.applied_index();
        for confirmed in self.programs.unchanged.extract_if(.., |confirmed| confirmed.index <= applied) {
            self.reads.resume(confirmed);
        }
    }
}

impl RaftGroups {
    /// Follows the first applied entry of a term: no program of an earlier term takes effect from here on.
    pub(in crate::raft) fn follow_term(
        &mut self,
        context: &mut EngineContext<'_>,
        group: &mut Group,
        term: u64,
    ) {
        let is_program = |id: u64| self.requests.get(id).is_some_and(|taken| taken.held.is_some());
        for id in group.proposals.take_before(term, is_program) {
            self.retry(context, id);
        }
        context.effects.push(Effect::TermApplied { group: group.id(), term });
    }

    /// The answer to a request whose entry is applied with this outcome.
    pub(in crate::raft) fn body_of_applied(
        &mut self,
        id: u64,
        outcome: Outcome,
    ) -> Result<ReplyBody, Problem> {
        if let Some(held) = self.requests.get_mut(id).and_then(|taken| taken.held.as_mut()) {
            held.revision = outcome.revision();
        }
        match self.release_answer(id) {
            Some(body) => refusal(&outcome).map_or(Ok(body), Err),
            None => Ok(ReplyBody::Outcome(outcome)),
        }
    }

    pub(super) fn release_answer(&mut self, id: u64) -> Option<ReplyBody> {
        self.requests.get_mut(id)?.held.as_mut()?.answer.take().map(ReplyBody::Redis)
    }

    /// The answer to a program for which the leader is confirmed. `None` if the program continues elsewhere.
    pub(in crate::raft) fn body_of_confirmed(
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
                    return Ok(self.release_answer(id));
                }
                types::mark!("unchanged_program_awaits_entries");
                group.programs.unchanged.push(ConfirmedReads { index, ids: vec![id], ..*confirmed });
            }
            (None, Op::Redis(op)) => {
                let replicas = Replicas {
                    config: context.config,
                    directory: context.directory,
                    store: context.store,
                    raft: self,
                };
                let read = replicas.read_program(context.now, group, id, op)?;
                self.budget.spend(read.work_us);
                match read.body {
                    Some(body) => return Ok(Some(body)),
                    None if leads => {
                        group.programs.queue.push_back(id);
                        self.requests.place(id, Stage::Queued);
                        context.enter(id, Phase::Admission);
                    }
                    None => self.retry(context, id),
                }
            }
            _ => self.retry(context, id),
        }
        Ok(None)
    }
}
