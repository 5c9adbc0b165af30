//! Commands on their way into the log: all that wait become one proposal.

use std::collections::{BTreeMap, VecDeque};

use keyspace::{Command, LeaseCommand, Terms, entry::encode_entry, restore::Restore};
use raft_group::{ProposeError, RaftGroup};
use storage::StoreError;
use stream::RuleSet;
use types::{ClusterVersion, Feature, Phase, SessionToken, Sharding};

use super::{
    RaftGroups, early_acks, freeze,
    group::Group,
    requests::{ActiveRequest, Requests, Stage},
    streams::appends,
};
use crate::{
    api::Op,
    disk::pacing::{COMMAND_BYTES_MIN, PACED_WRITES_MAX, PacedBacklog},
    engine::EngineContext,
    problems,
    request::value_kinds::typed_contract,
};

/// Command bytes proposed per group and poll: bounds a batch, and so the time until the next poll.
pub(super) const PROPOSE_BYTES_MAX: usize = 2 * 1024 * 1024;

/// A group's writes, from their arrival at the leader until their index is applied.
///
/// Invariants: only a leader has a queue. Each write in the log has an index that is not applied yet, and a term that
/// this node has reached.
#[derive(Debug, Default)]
pub(super) struct Proposals {
    /// Commands that wait to enter the log.
    queue: VecDeque<u64>,
    /// Writes in the log here, by index and the term in which they entered. If another term's entry is applied at the
    /// index, the write was replaced and never happens. Until then several terms can claim an index.
    in_log: BTreeMap<(u64, u64), u64>,
    paced: PacedBacklog,
}

impl Proposals {
    pub fn enqueue(&mut self, id: u64) {
        self.queue.push_back(id);
    }

    /// Takes back a command that has waited for a hold. It enters the log next.
    pub fn resume(&mut self, id: u64) {
        self.queue.push_front(id);
    }

    /// Number of commands that wait to enter the log.
    pub fn queued(&self) -> usize {
        self.queue.len()
    }

    /// Notes that a write has entered the log, and so may take effect.
    pub fn entered_log(&mut self, requests: &mut Requests, id: u64, index: u64, term: u64) {
        self.in_log.insert((index, term), id);
        requests.place(id, Stage::Proposed(index));
    }

    /// The writes in the log after one index, and up to another.
    pub fn between(&self, after: u64, last: u64) -> impl Iterator<Item = u64> {
        self.in_log
            .range((after + 1, 0)..)
            .take_while(move |((index, _), _)| *index <= last)
            .map(|(_, id)| *id)
    }

    /// Removes the commands that have not entered the log.
    pub fn take_queued(&mut self) -> impl Iterator<Item = u64> {
        self.queue.drain(..)
    }

    /// Removes the writes that claim an index. Returns the term and the request of each.
    pub fn take_at(&mut self, index: u64) -> impl Iterator<Item = (u64, u64)> {
        self.in_log.extract_if((index, 0)..=(index, u64::MAX), |_, _| true).map(|((_, term), id)| (term, id))
    }

    /// Removes the chosen writes of the terms before `term`.
    pub fn take_before(&mut self, term: u64, is_chosen: impl Fn(u64) -> bool) -> Vec<u64> {
        self.in_log.extract_if(.., |(_, of), id| *of < term && is_chosen(*id)).map(|(_, id)| id).collect()
    }

    /// Removes all writes in the log. Their outcome is unknown.
    pub fn give_up(&mut self) -> impl Iterator<Item = u64> + use<> {
        std::mem::take(&mut self.in_log).into_values()
    }

    pub fn check_invariants(&self, raft: &RaftGroup, may_lead: bool) {
        assert!(may_lead || self.queue.is_empty(), "commands wait at a follower");
        if let Some(&(index, term)) = self.in_log.keys().next() {
            assert!(index > raft.applied_index(), "the write at the applied index {index} still waits");
            assert!(term <= raft.term());
        }
    }
}

impl RaftGroups {
    /// Puts waiting commands into the log, as one proposal. Returns whether commands wait: appends to streams for room,
    /// or commands on streams for the shard's clock.
    pub(super) fn propose(
        &mut self,
        context: &mut EngineContext<'_>,
        group: &mut Group,
    ) -> Result<bool, StoreError> {
        group.pace.charge(context.now.mono_ms, &group.raft, self.key_use.paces(context));
        if group.programs.holds_commands()
            && !types::has_bug!(context.has_bug(types::Planted::WritesPassLongProgram))
        {
            return Ok(false);
        }
        let late_ms = context.late_ms();
        let mut ids = Vec::new();
        let mut commands = Vec::new();
        let (mut bytes, mut bulk_bytes) = (0, 0);
        // Stream appends that have to wait, and that other commands overtake.
        let mut passed = Vec::new();
        // Commands that wait for a cut, likewise.
        let mut paused = Vec::new();
        // Whether a command of this proposal is stamped with the time.
        let mut stamped = false;
        // Whether a command of this proposal has a time mark.
        let mut is_marked = false;
        let memtable_full = context.is_memory_full();
        let mut seen = SessionToken::default();
        let mut awaits_clock = false;
        // Whether the last command of this proposal closes the shard.
        let mut freezes = false;
        while !freezes && let Some(&id) = group.proposals.queue.front() {
            // A request that was answered meanwhile, or is about to be refused since its deadline passed, must no
            // longer take effect.
            let in_time = |waiting: &&ActiveRequest| waiting.deadline_ms > late_ms;
            let (mut taken, mut holds) = (self.requests.get(id).filter(in_time), None);
            if taken.is_some_and(|taken| group.holds.is_busy() || taken.request.op.step().is_some()) {
                let is_admitted = self.admit_command(context, group, id, &mut holds)?;
                taken = self.requests.get(id).filter(|_| is_admitted);
            }
            let Some(ActiveRequest { request, .. }) = taken else {
                group.proposals.queue.pop_front();
                continue;
            };
            if group.freeze.refuses(&request.op) {
                group.proposals.queue.pop_front();
                self.refuse(context, id, problems::keyspace_paused(group.name()));
                continue;
            }
            let (command, key) = match &request.op {
                Op::Command(command) => (command, None),
                Op::Once(key, command) => (command, Some(key)),
                _ => unreachable!("only commands are proposed"),
            };
            if group.decision_pauses.delay(context.now.mono_ms, command)
                || group.dependent_pause.delays(context.now.mono_ms, command)
            {
                paused.extend(group.proposals.queue.pop_front());
                continue;
            }
            // A grant need not wait, since the leader records the end of an unstamped lease afterwards.
            let is_of_streams = has_terms_of_streams(command);
            let needs_wall_clock = is_of_streams
                || matches!(command, Command::Txn(txn) if txn.sets_deadlines())
                || matches!(command, Command::Rewind(rewind) if rewind.restores_deadlines);
            let needs_clock =
                needs_wall_clock || matches!(command, Command::Restore { restore: Restore::Keys(_), .. });
            if needs_clock && group.awaits_clock(context) {
                awaits_clock = true;
                break;
            }
            let is_grant = matches!(
                command.inner(),
                Command::Lease(LeaseCommand::Grant { .. } | LeaseCommand::GrantToKeys { .. })
            );
            let is_bulk = appends::is_bulk(command);
            if is_bulk
                && (memtable_full || !group.pace.has_room(context, group.raft.unapplied_bytes(), bulk_bytes))
                || !passed.is_empty() && appends::follows_appends(command)
            {
                passed.extend(group.proposals.queue.pop_front());
                continue;
            }
            let paced_bytes = (bytes - bulk_bytes) as u64 + COMMAND_BYTES_MIN * ids.len() as u64;
            if !is_bulk && !context.may_write(group.id(), paced_bytes) {
                self.refuse_backlog(context, group);
                break;
            }
            let refusal = crate::degrade::refuse_reservation(group.raft.members(), command)
                .or_else(|| group.refuse_outdated_expiry(command));
            if let Some(problem) =
                refusal.or_else(|| group.refuse_key_for_space(context, key?, command.inner()))
            {
                group.proposals.queue.pop_front();
                self.refuse(context, id, problem);
                continue;
            }
            if !is_bulk && !group.pace.has_room_for_keys(bytes - bulk_bytes) {
                break;
            }
            let own_key = if let Command::Provisional(own) = command { own.idempotency_key() } else { None };
            let key = key.or(own_key.as_ref());
            let typed = typed_contract(context.directory, group.name(), command);
            let terms = Terms {
                once: key.map(|key| group.idempotency_terms(context, key, !stamped)),
                seen: group.positions_to_log(context, request, &seen),
                quota_bytes: quota_of(context, group),
                limits: context.entry_limits(group.id(), command),
                early: early_acks::early(context, request).filter(|_| {
                    group.is_free_of_holds(context)
                        || types::has_bug!(context.has_bug(types::Planted::EarlyAckMeetsHold))
                }),
                fence: request.options.fence.clone(),
                sharding: sharding_of(context, group, command),
                values: typed.map(|contract| contract.values),
                at_least: typed.and_then(|contract| contract.at_least),
                now: needs_wall_clock.then_some(context.now),
                ids_from: ids_from_of(context, group, command),
                clock_ms: group.stamp_ms(context).filter(|_| needs_clock || is_grant),
                stream_rules: if is_of_streams {
                    RuleSet::of_cluster(context.cluster_version)
                } else {
                    RuleSet::First
                },
                mark_ms: group
                    .due_mark_ms(context)
                    .filter(|_| !is_marked && !matches!(command, Command::Stream(_))),
            };
            let early = terms.early.is_some();
            // Restored keys must not age by the time before their restore.
            stamped |= key.is_some()
                || matches!(
                    command,
                    Command::Restore { restore: Restore::Once(_) | Restore::MergedOnce(_), .. }
                );
            freezes = freeze::freezes(command);
            let command = encode_entry(&terms, command);
            if !is_bulk && bytes > 0 && bytes + command.len() > PROPOSE_BYTES_MAX {
                break;
            }
            seen.join(&terms.seen);
            is_marked |= terms.mark_ms.is_some();
            bytes += command.len();
            bulk_bytes += if is_bulk { command.len() } else { 0 };
            // The log cache counts only the length of an entry, and a clone has no spare capacity.
            commands.push(if command.capacity() > command.len() { command.clone() } else { command }.into());
            ids.push((id, early));
            if let Some(holds) = holds {
                group.holds.propose(group.raft.last_index() + ids.len() as u64, holds);
            }
            group.proposals.queue.pop_front();
        }
        passed.iter().chain(&paused).rev().for_each(|id| group.proposals.queue.push_front(*id));
        if ids.is_empty() {
            return Ok(awaits_clock || !passed.is_empty());
        }
        match group.raft.propose(commands).inspect_err(|_| group.follow_holds()) {
            Ok(proposed) => {
                group.note_logged(context, &seen);
                if freezes {
                    group.freeze.proposed(group.raft.last_index());
                }
                group.pace.proposed_keys(bytes - bulk_bytes);
                if bulk_bytes > 0 {
                    group.pace.proposed((proposed.term, group.raft.last_index()), bulk_bytes);
                }
                if stamped {
                    group.idempotency.count_up_to(proposed.term, context.now.mono_ms);
                }
                if is_marked {
                    group.last_mark.proposed(proposed.term, context.now);
                }
                for (index, (id, early)) in (proposed.first_index..).zip(ids) {
                    if early {
                        group.early.proposed(index, proposed.term, id);
                    }
                    group.proposals.entered_log(&mut self.requests, id, index, proposed.term);
                    context.enter(id, Phase::Sync);
                }
            }
            Err(ProposeError::Overloaded) => {
                let limit = context.config.limits.unapplied_bytes_max;
                for (id, _) in ids {
                    self.refuse(context, id, problems::overloaded("writes not applied yet", limit));
                }
            }
            Err(ProposeError::ChangePending | ProposeError::InvalidMembers { .. }) => {
                unreachable!("only a change of the members has these errors")
            }
            Err(ProposeError::NotLeader { .. } | ProposeError::Transferring) => {
                // Return the waiting appends too, so that none overtakes an earlier append.
                for id in ids.into_iter().map(|(id, _)| id).chain(group.proposals.queue.drain(..passed.len()))
                {
                    if self.requests.get(id).is_some_and(|taken| appends::is_ordered(&taken.request.op)) {
                        self.refuse(context, id, problems::not_leader(None));
                    } else {
                        self.retry(context, id);
                    }
                }
            }
        }
        Ok(awaits_clock || !passed.is_empty())
    }

    /// Refuses the end of a queue that has waited too long for checkpoints. Appends to streams keep their order.
    fn refuse_backlog(&mut self, context: &mut EngineContext<'_>, group: &mut Group) {
        let Proposals { queue, paced, .. } = &mut group.proposals;
        let Some((&first, &last)) = queue.front().zip(queue.back()) else { return };
        if !paced.is_overloaded(context.now, first, last) || queue.len() <= PACED_WRITES_MAX {
            return;
        }
        for id in queue.split_off(PACED_WRITES_MAX) {
            match self.requests.get(id) {
                Some(waiting)
                    if appends::is_ordered(&waiting.request.op) || waiting.request.op.ends_holds() =>
                {
                    queue.push_back(id)
                }
                _ => self.refuse(context, id, problems::checkpoints_behind()),
            }
        }
    }
}

/// The group's part of its keyspace's quota.
pub(super) fn quota_of(context: &EngineContext<'_>, group: &Group) -> Option<u64> {
    let contract = context.directory.get(group.name())?.contract;
    types::planted!(let contract = super::planted::contract(context, contract, group.raft.term()));
    Some(contract.quota_bytes? / u64::from(contract.shards))
}

/// The keyspace's shards and hash, for a command that depends on them.
fn sharding_of(context: &EngineContext<'_>, group: &Group, command: &Command) -> Option<Sharding> {
    if matches!(command, Command::Put { lease: None, .. } | Command::Delete { .. }) {
        return None;
    }
    let sharding = context.directory.get(group.name())?.contract.sharding();
    let has_guests =
        || context.cluster_version.has(Feature::AcrossShards) && command.concerns_guests(sharding);
    (sharding.shards > 1 && (chooses_ids(command) || has_guests())).then_some(sharding)
}

/// Whether a command's entry needs the clocks, the shards and the rules of streams.
fn has_terms_of_streams(command: &Command) -> bool {
    match command {
        Command::Step { step, .. } => step.needs_clocks(),
        _ => matches!(command, Command::Stream(_) | Command::StreamTxn { .. }),
    }
}

fn chooses_ids(command: &Command) -> bool {
    has_terms_of_streams(command)
        || matches!(command.inner(), Command::Lease(LeaseCommand::Grant { id: None, .. }))
}

/// Number above which a command chooses IDs, so that a client of a deleted keyspace cannot act on those of its
/// successor. A group uses fewer than a million IDs per second, so the first revision is high enough.
fn ids_from_of(context: &EngineContext<'_>, group: &Group, command: &Command) -> Option<u64> {
    if !chooses_ids(command) || !context.cluster_version.has(Feature::ContinuedIds) {
        return None;
    }
    context.directory.get(group.name()).map(|keyspace| keyspace.revisions_from).filter(|from| *from > 0)
}
