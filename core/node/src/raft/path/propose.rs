//! Commands on their way into the log: all that wait become one proposal.

use std::ops::ControlFlow;

use bytes::Bytes;
use keyspace::{
    Command, LeaseCommand, Terms, Txn, codec::encode_command, entry::encode_entry, restore::Restore,
};
use raft_group::{ProposalPosition, ProposeError};
use storage::StoreError;
use stream::RuleSet;
use types::{GroupId, Phase, SessionToken, Sharding};

use super::admit::{BatchSize, Candidate, Clocks, Objection};
use crate::{
    api::Request,
    engine::EngineContext,
    problems,
    raft::{
        group::Group,
        groups::RaftGroups,
        parts::{early_acks, freeze, streams::appends},
        replica::PROPOSE_BYTES_MAX,
    },
    request::value_kinds::typed_contract,
};

/// The commands of one proposal, and those that it has passed.
#[derive(Default)]
struct Batch {
    entries: Vec<Bytes>,
    /// The request of each entry, and whether it is acknowledged early.
    requests: Vec<(u64, bool)>,
    size: BatchSize,
    /// The positions in other shards that the entries name.
    seen: SessionToken,
    /// Whether an entry advances the clock of idempotency keys.
    counts_time: bool,
    /// Whether an entry has a time mark.
    is_marked: bool,
    /// Whether the last entry closes the shard. No command may follow it.
    freezes: bool,
    /// Appends that wait for room, and commands that wait for a pause.
    passed: Vec<u64>,
    paused: Vec<u64>,
    /// Whether the batch has ended at a command that needs the shard's clock.
    awaits_clock: bool,
    /// Whether a paused command waits for the deletion of a due key.
    awaits_expiry: bool,
}

impl Batch {
    /// Adds a command's entry, unless the batch would become too large.
    fn add(&mut self, id: u64, candidate: &Candidate<'_>, terms: &Terms) -> Result<(), Objection> {
        let Candidate { command, is_bulk, .. } = *candidate;
        // Restored keys must not age by the time before their restore.
        self.counts_time |= terms.once.is_some()
            || matches!(
                command,
                Command::Restore {
                    restore: Restore::Once(_) | Restore::MergedOnce(_) | Restore::Pass(_),
                    ..
                }
            );
        self.freezes = freeze::freezes(command);
        let (entry, bytes) = (encode_entry(terms, command), self.size.key_bytes + self.size.bulk_bytes);
        if !is_bulk && bytes > 0 && bytes + entry.len() > PROPOSE_BYTES_MAX {
            return Err(Objection::EndBatch);
        }
        self.seen.join(&terms.seen);
        self.is_marked |= terms.mark_ms.is_some();
        *(if is_bulk { &mut self.size.bulk_bytes } else { &mut self.size.key_bytes }) += entry.len();
        self.size.commands += 1;
        // The log cache counts only the length of an entry, and a clone has no spare capacity.
        self.entries.push(if entry.capacity() > entry.len() { entry.clone() } else { entry }.into());
        self.requests.push((id, terms.early.is_some()));
        Ok(())
    }
}

impl RaftGroups {
    /// Puts waiting commands into the log, as one proposal. Returns whether commands wait: appends to streams for room,
    /// or other commands for the shard's clock or an expiry.
    pub(in crate::raft) fn propose(
        &mut self,
        context: &mut EngineContext<'_>,
        group: &mut Group,
    ) -> Result<bool, StoreError> {
        group.pace.charge(context.now.mono_ms, &group.replica.raft, self.key_use.paces(context));
        if group.programs.holds_commands()
            && !types::has_bug!(context.has_bug(types::Planted::WritesPassLongProgram))
        {
            return Ok(false);
        }
        let mut batch = Batch::default();
        while !batch.freezes
            && let Some(id) = group.proposals.first()
        {
            if self.offer(context, group, id, &mut batch)?.is_break() {
                break;
            }
            group.proposals.pop();
        }
        batch.passed.iter().chain(&batch.paused).rev().for_each(|id| group.proposals.resume(*id));
        let commands_wait = batch.awaits_clock || batch.awaits_expiry || !batch.passed.is_empty();
        if !batch.entries.is_empty() {
            match group.replica.raft.propose(std::mem::take(&mut batch.entries)) {
                Ok(proposed) => self.on_proposed(context, group, batch, proposed),
                Err(error) => self.on_rejected(context, group, batch, &error),
            }
        }
        Ok(commands_wait)
    }

    /// Offers the first command of the queue to the batch. The command leaves the queue unless the batch ends before
    /// it.
    fn offer(
        &mut self,
        context: &mut EngineContext<'_>,
        group: &mut Group,
        id: u64,
        batch: &mut Batch,
    ) -> Result<ControlFlow<()>, StoreError> {
        // A request that was answered meanwhile, or is about to be refused since its deadline passed, must no longer
        // take effect.
        let (mut taken, mut holds) =
            (self.requests.get(id).filter(|taken| taken.deadline_ms > context.late_ms()), None);
        if taken.is_some_and(|taken| group.may_meet_hold(context, &taken.request)) {
            let is_free =
                group.holds.admit_command(context, &group.replica, &mut self.requests, id, &mut holds)?;
            taken = self.requests.get(id).filter(|_| is_free);
        }
        let Some(taken) = taken else { return Ok(ControlFlow::Continue(())) };
        let candidate = Candidate::of(&taken.request);
        let since_ms = taken.met_due_key_ms.unwrap_or(context.now.mono_ms);
        if group.finds_due_key(context.store, candidate.command, since_ms)? {
            self.requests.get_mut(id).expect("it was just there").met_due_key_ms = Some(since_ms);
            group.programs.hasten_expiry();
            batch.awaits_expiry = true;
            batch.paused.push(id);
            return Ok(ControlFlow::Continue(()));
        }
        let admission = group.admit(context, batch.size, &candidate);
        match admission.and_then(|()| batch.add(id, &candidate, &group.terms_of(context, batch, &candidate)))
        {
            Ok(()) => {
                if let Some(holds) = holds {
                    group.holds.propose(group.replica.raft.last_index() + batch.size.commands as u64, holds);
                }
            }
            Err(Objection::Refuse(problem)) => self.requests.refuse(context, id, problem),
            Err(Objection::Pause) => batch.paused.push(id),
            Err(Objection::AwaitRoom) => {
                batch.passed.push(id);
                batch.size.has_passed_append = true;
            }
            Err(Objection::AwaitClock) => {
                batch.awaits_clock = true;
                return Ok(ControlFlow::Break(()));
            }
            Err(Objection::AwaitCheckpoint) => {
                // Appends to streams keep their order, and other requests wait for the end of a hold.
                group.proposals.refuse_backlog(context, &mut self.requests, |op| {
                    appends::is_ordered(op) || op.ends_holds()
                });
                return Ok(ControlFlow::Break(()));
            }
            Err(Objection::EndBatch) => return Ok(ControlFlow::Break(())),
        }
        Ok(ControlFlow::Continue(()))
    }

    /// Lets the parts follow a batch that has entered the log.
    fn on_proposed(
        &mut self,
        context: &mut EngineContext<'_>,
        group: &mut Group,
        batch: Batch,
        proposed: ProposalPosition,
    ) {
        let (term, last_index) = (proposed.term, group.raft.last_index());
        debug_assert_eq!(proposed.first_index + batch.size.commands as u64, last_index + 1);
        group.replica.note_logged(context, &batch.seen);
        if batch.freezes {
            group.freeze.proposed(last_index);
        }
        group.pace.proposed_keys(batch.size.key_bytes);
        if batch.size.bulk_bytes > 0 {
            group.pace.proposed((term, last_index), batch.size.bulk_bytes);
        }
        if batch.counts_time {
            group.idempotency.count_up_to(term, context.now.mono_ms);
        }
        if batch.is_marked {
            group.replica.last_mark.proposed(term, context.now);
        }
        for (index, (id, is_early)) in (proposed.first_index..).zip(batch.requests) {
            if is_early {
                group.early.proposed(index, term, id);
            }
            group.proposals.entered_log(&mut self.requests, id, index, term);
            context.enter(id, Phase::Sync);
        }
    }

    /// Ends the requests of a batch that the engine has rejected. None of them has had an effect.
    fn on_rejected(
        &mut self,
        context: &mut EngineContext<'_>,
        group: &mut Group,
        batch: Batch,
        error: &ProposeError,
    ) {
        group.holds.follow_log(&group.replica);
        let ids = batch.requests.into_iter().map(|(id, _)| id);
        match error {
            ProposeError::Overloaded => {
                let limit = context.config.limits.unapplied_bytes_max;
                ids.for_each(|id| {
                    self.requests.refuse(context, id, problems::overloaded("writes not applied yet", limit))
                });
            }
            ProposeError::ChangePending | ProposeError::InvalidMembers { .. } => {
                unreachable!("only a change of the members has these errors")
            }
            ProposeError::NotLeader { .. } | ProposeError::Transferring => {
                // Return the waiting appends too, so that none overtakes an earlier append.
                for id in ids.chain(batch.passed.iter().filter_map(|_| group.proposals.pop())) {
                    if self.requests.get(id).is_some_and(|taken| appends::is_ordered(&taken.request.op)) {
                        self.requests.refuse(context, id, problems::not_leader(None));
                    } else {
                        self.requests.retry(context, id);
                    }
                }
            }
        }
    }

    /// Proposes a command of the node's own in a group that it leads. Returns whether it entered the log.
    pub fn propose_own(&mut self, group: GroupId, command: &Command) -> bool {
        let group = self.groups.get_mut(group);
        group.is_some_and(|group| group.replica.raft.propose(vec![encode_command(command).into()]).is_ok())
    }
}

impl Group {
    /// Whether the holds have to judge a command.
    fn may_meet_hold(&self, _context: &EngineContext<'_>, request: &Request) -> bool {
        types::planted!(if _context.has_bug(types::Planted::EarlyAckMeetsHold)
            && early_acks::early(_context, request).is_some()
        {
            return false;
        });
        self.holds.is_busy() || request.op.step().is_some()
    }

    /// The facts of this leader that a command's entry carries, so that all replicas apply it alike.
    fn terms_of(&self, context: &EngineContext<'_>, batch: &Batch, candidate: &Candidate<'_>) -> Terms {
        let Candidate { request, command, key, clocks, is_of_streams, .. } = *candidate;
        let own_key = if let Command::Provisional(own) = command { own.idempotency_key() } else { None };
        let typed = typed_contract(context.directory, self.name(), command);
        Terms {
            once: key
                .or(own_key.as_ref())
                .map(|key| self.idempotency.terms(context, self, key, !batch.counts_time)),
            seen: self.positions_to_log(context, &request.options.session, &batch.seen),
            quota_bytes: self.quota_bytes(context),
            limits: context.entry_limits(self.id(), command),
            sees_paged_values: command.inners().filter_map(Command::txn).any(Txn::may_read_paged_values),
            early: early_acks::early(context, request).filter(|_| {
                self.holds.is_free(context, self)
                    || types::has_bug!(context.has_bug(types::Planted::EarlyAckMeetsHold))
            }),
            fence: request.options.fence.clone(),
            sharding: sharding_of(context, self, candidate),
            values: typed.map(|contract| contract.values),
            at_least: typed.and_then(|contract| contract.at_least),
            now: (clocks == Clocks::ShardAndWall).then_some(context.now),
            ids_from: ids_from_of(context, self, candidate),
            clock_ms: self.clock_ms(context).filter(|_| clocks != Clocks::None),
            stream_rules: if is_of_streams {
                RuleSet::of_cluster(context.cluster_version)
            } else {
                RuleSet::First
            },
            mark_ms: self
                .due_mark_ms(context)
                .filter(|_| !batch.is_marked && !matches!(command, Command::Stream(_))),
        }
    }
}

/// The keyspace's shards and hash, for a command that depends on them.
fn sharding_of(context: &EngineContext<'_>, group: &Group, candidate: &Candidate<'_>) -> Option<Sharding> {
    let command = candidate.command;
    if matches!(command, Command::Put { lease: None, .. } | Command::Delete { .. }) {
        return None;
    }
    let sharding = context.directory.get(group.name())?.contract.sharding();
    (sharding.shards > 1 && (chooses_ids(candidate) || command.concerns_guests(sharding))).then_some(sharding)
}

fn chooses_ids(candidate: &Candidate<'_>) -> bool {
    candidate.is_of_streams
        || matches!(candidate.command.inner(), Command::Lease(LeaseCommand::Grant { id: None, .. }))
}

/// Number above which a command chooses IDs, so that a client of a deleted keyspace cannot act on those of its
/// successor. A group uses fewer than a million IDs per second, so the first revision is high enough.
fn ids_from_of(context: &EngineContext<'_>, group: &Group, candidate: &Candidate<'_>) -> Option<u64> {
    if !chooses_ids(candidate) {
        return None;
    }
    context.directory.get(group.name()).map(|keyspace| keyspace.revisions_from).filter(|from| *from > 0)
}
