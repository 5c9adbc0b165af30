//! Answers to programs: after their entry is applied, or after a confirmation of the leader if they have no entry.

use keyspace::{Outcome, TxnOutcome, program};
use types::{Acks, Entry, ErrorCode, Problem};

use super::{
    Programs,
    search::{AppliedProgram, ForwardedPrograms, facts_of_program, logged_answer},
};
use crate::{
    engine::{Effect, EngineContext},
    raft::{
        replica::{LocalReplica, members},
        requests::ConfirmedReads,
    },
};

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

impl ForwardedPrograms {
    /// Follows an applied entry that has an outcome. If this node forwarded its program, the entry answers the request.
    pub fn follow_outcome(
        &mut self,
        context: &mut EngineContext<'_>,
        replica: &LocalReplica,
        entry: &Entry,
        outcome: &Outcome,
    ) {
        if !program::is_program_entry(&entry.data) {
            return;
        }
        let Some(origin) = program::origin_in(&entry.data) else { return };
        let (id, problem) = (origin.number, refusal(outcome));
        let acks = members::confirmed_by(replica.committers(entry.index, entry.term));
        let applied = AppliedProgram {
            forward: (origin.node, origin.boot, id),
            index: entry.index,
            revision: outcome.revision(),
            acks: Acks { durable: acks.got, ..acks },
            refused: problem.is_some().then(|| Box::new(outcome.clone())),
        };
        if (origin.node, origin.boot) == (context.config.node, context.boot) {
            context.effects.push(match problem {
                _ if replica.differs().is_some() => Effect::LogSkipped { group: replica.id() },
                Some(problem) => Effect::Refuse { id, problem },
                None => {
                    let facts = Box::new(facts_of_program(replica, &applied, entry.term));
                    Effect::ProgramApplied { id, answer: logged_answer(origin).map(|body| (body, facts)) }
                }
            });
        }
        self.push(applied);
    }
}

impl Programs {
    /// Keeps a confirmed program without changes until the entries which it saw are applied.
    pub fn await_entries(&mut self, confirmed: ConfirmedReads) {
        types::mark!("unchanged_program_awaits_entries");
        self.unchanged.push(confirmed);
    }

    /// Removes those programs whose entries are applied by now.
    pub fn take_unchanged(&mut self, applied_index: u64) -> impl Iterator<Item = ConfirmedReads> {
        self.unchanged.extract_if(.., move |confirmed| confirmed.index <= applied_index)
    }
}
