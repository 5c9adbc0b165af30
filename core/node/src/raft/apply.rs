//! Committed entries on their way into the state, and answers to the requests that proposed them.

use std::task::Poll;

use keyspace::{Effect, Outcome, provisional::ProvisionalOutcome, restore::FreezeStep};
use storage::ReadRows;
use types::{Acks, Entry, GroupId, Guarantee, LogPosition, ReadLease, Role, members::is_members_entry};

use super::{RaftGroups, group::Group, pending_acks::PendingAck, requests::Stage, streams::appends};
use crate::{
    api::{Fatal, NodeEvent, ReplyBody},
    directory::PLACER_CHANGES,
    engine::{EngineContext, ReceiptFacts},
    problems,
};

/// Acknowledgements behind an answer.
pub(crate) struct AckSummary {
    pub acks: Acks,
    pub deduplicated: bool,
    pub read_lease: Option<ReadLease>,
}

impl RaftGroups {
    /// Applies committed entries, in order. The backlog gets those from the first [large entry](super::large_entries) on.
    pub(super) fn apply(
        &mut self,
        context: &mut EngineContext<'_>,
        group: &mut Group,
        mut entries: &[Entry],
    ) -> Result<(), Fatal> {
        let role = group.raft.role();
        let mut applied_term = context.store.state(group.id()).applied_term;
        for (at, entry) in entries.iter().enumerate() {
            if std::mem::replace(&mut applied_term, entry.term) < entry.term {
                self.follow_term(context, group, entry.term);
            }
            let position = LogPosition { index: entry.index, term: entry.term };
            types::planted!(let entry = &super::planted::damage(context.config.planted, group, entry));
            types::planted!(let entry = &crate::degrade::planted::entry(context, group.id(), entry)?);
            let Poll::Ready(effect) = group.apply_entry(context, entry)? else {
                group.backlog.hold(&entries[at..]);
                entries = &entries[..at];
                break;
            };
            self.applied_bytes += entry.data.len() as u64;
            let leads = role == Role::Leader && entry.term == group.raft.term();
            group.clock.applied(entry, leads, context.now.mono_ms);
            if keyspace::clock::is_clock_entry(&entry.data) {
                group.leases.take_logged().into_iter().rev().for_each(|reads| group.reads.resume(reads));
            }
            if is_members_entry(&entry.data) {
                group.apply_members(context, entry)?;
            }
            if group.comparing.wanted_index() == Some(entry.index) {
                self.tell_hash(context, group)?;
            }
            if let Some(seen) = keyspace::entry::seen(&entry.data) {
                group.frontier.join(&seen, context.directory);
            }
            if group.id() == GroupId::META && !entry.data.is_empty() {
                self.lost.dirty = true;
            }
            if group.id() == GroupId::META
                && let Some(Effect::Done { outcome, .. }) = &effect
                && changes_directory(&*context.store, outcome)?
            {
                context.keyspaces_changed();
            }
            if let Some(effect) = &effect {
                group.follow_leases(context, entry, effect, leads)?;
            }
            if let Some(Effect::Done { outcome: Outcome::Provisional { outcome, .. }, deduplicated: false }) =
                &effect
                && let ProvisionalOutcome::Decided(decision) = *outcome
            {
                context.event(NodeEvent::Reconciled {
                    group: group.id(),
                    keyspace: group.name().to_owned(),
                    decision,
                });
            }
            if let Some(Effect::Done { outcome, .. }) = &effect {
                group.follow_outcome(context, entry, outcome);
            }
            // A freeze that waits for decisions has a conflict as its outcome.
            if let Some(Effect::Done { outcome, .. }) = &effect
                && (matches!(outcome, Outcome::Restored { .. })
                    || matches!(outcome, Outcome::Conflict { .. }) && FreezeStep::is_freeze(&entry.data))
            {
                group.load_freeze(context)?;
            }
            if matches!(effect, Some(Effect::Held)) {
                group.programs.cleanup.rescan();
            }
            let mut own = None;
            for (term, id) in group.proposals.take_at(entry.index) {
                if term == entry.term {
                    own = Some(id);
                } else {
                    types::mark!("proposal_replaced");
                    // Another leader's entry replaced this node's entry, which therefore never takes effect.
                    self.retry(context, id);
                }
            }
            let (Some(id), Some(effect)) = (own, effect) else { continue };
            if matches!(effect, Effect::Held) {
                self.on_entry_held(context, group, id, &entry.data)?;
                continue;
            }
            if matches!(effect, Effect::AwaitsRestore) {
                self.refuse(context, id, problems::key_awaits_restore());
                continue;
            }
            if matches!(effect, Effect::PartlyUndone) {
                self.refuse(context, id, problems::key_partly_undone());
                continue;
            }
            let Effect::Done { outcome, deduplicated } = effect else {
                types::mark!("key_reused");
                self.refuse(context, id, problems::idempotency_key_reused());
                continue;
            };
            let needs_all = match self.requests.get(id) {
                Some(taken) if !matches!(outcome, Outcome::Stream { result: Err(_), .. }) => {
                    appends::needs_all_replicas(context, group.id(), &taken.request.op)?
                }
                _ => false,
            };
            let LogPosition { index, term } = position;
            match self.body_of_applied(id, outcome) {
                Ok(body) => {
                    let pending = PendingAck { id, index, term, body, deduplicated, needs_all };
                    self.answer_applied(context, group, role, pending);
                }
                Err(problem) => self.refuse(context, id, problem),
            }
        }
        group.early.follow(entries);
        if group.snapshot.is_idle() {
            context.store.segments().release(group.id());
        }
        if let Some(last) = entries.last() {
            group.raft.applied(last.index);
            group.follow_holds();
        }
        Ok(())
    }

    /// Answers a request from a group's state at an index, in a term that was confirmed.
    pub(crate) fn answer_from(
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
}

/// Whether the meta group's last outcome may have changed the keyspaces, the nodes or the placements.
fn changes_directory(rows: &dyn ReadRows, outcome: &Outcome) -> Result<bool, Fatal> {
    Ok(match outcome {
        Outcome::Put { .. } | Outcome::Deleted { .. } => true,
        Outcome::Txn(_) => rows
            .meta(GroupId::META, PLACER_CHANGES)?
            .is_some_and(|row| row.mod_revision == outcome.revision()),
        _ => false,
    })
}

/// The revision of an answer. A program's answer is from these rows.
pub(super) fn revision_of(rows: &dyn ReadRows, group: GroupId, body: &ReplyBody) -> u64 {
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

pub(super) fn fatal(group: GroupId, index: u64, error: keyspace::ApplyError) -> Fatal {
    match error {
        keyspace::ApplyError::Store(error) => Fatal::Store(error),
        other => Fatal::Entry { group, index, reason: other.to_string() },
    }
}
