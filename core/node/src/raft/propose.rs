//! Commands on their way into the log: all that wait become one proposal.

use keyspace::{
    Command, IdempotencyKey, IdempotencyTerms, LeaseCommand, Terms, entry::encode_entry, restore::Restore,
};
use raft_group::ProposeError;
use stream::RuleSet;
use types::{ClusterVersion, Feature, GroupId, SessionToken};

use super::{
    RaftGroups, early_acks,
    group::Group,
    requests::{ActiveRequest, Stage},
    streams::appends,
};
use crate::{
    api::{Op, Request},
    engine::EngineContext,
    problems,
    request::value_kinds::typed_contract,
};

/// Command bytes proposed per group and poll: bounds a batch, and so the time until the next poll.
pub(super) const PROPOSE_BYTES_MAX: usize = 2 * 1024 * 1024;

impl RaftGroups {
    /// Puts waiting commands into the log, as one proposal. Returns whether commands wait: appends to streams for room,
    /// or commands on streams for the shard's clock.
    pub(super) fn propose(&mut self, context: &mut EngineContext<'_>, group: &mut Group) -> bool {
        group.pace.charge(context.now.mono_ms, &group.raft, self.key_use.paces(context));
        let late_ms = context.late_ms();
        let mut ids = Vec::new();
        let mut commands = Vec::new();
        let (mut bytes, mut bulk_bytes) = (0, 0);
        // Stream appends that have to wait, and that other commands overtake.
        let mut passed = Vec::new();
        // Whether a command of this proposal is stamped with the time.
        let mut stamped = false;
        // Whether a command of this proposal has a time mark.
        let mut is_marked = false;
        let memtable_full = context.is_memory_full();
        let mut awaits_clock = false;
        while let Some(&id) = group.proposing.front() {
            // A request that was answered meanwhile, or is about to be refused since its deadline passed, must no
            // longer take effect.
            let in_time = |waiting: &&ActiveRequest| waiting.deadline_ms > late_ms;
            let Some(ActiveRequest { request, .. }) = self.requests.get(id).filter(in_time) else {
                group.proposing.pop_front();
                continue;
            };
            let (command, key) = match &request.op {
                Op::Command(command) => (command, None),
                Op::Once(key, command) => (command, Some(key)),
                _ => unreachable!("only commands are proposed"),
            };
            // A grant need not wait, since the leader records the end of an unstamped lease afterwards.
            let is_of_streams = matches!(command, Command::Stream(_) | Command::StreamTxn { .. });
            let needs_clock =
                is_of_streams || matches!(command, Command::Restore { restore: Restore::Keys(_), .. });
            if needs_clock && group.awaits_clock(context) {
                awaits_clock = true;
                break;
            }
            let is_grant = matches!(
                command,
                Command::Lease(LeaseCommand::Grant { .. } | LeaseCommand::GrantToKeys { .. })
            );
            let is_bulk = appends::is_bulk(command);
            if is_bulk
                && (memtable_full || !group.pace.has_room(context, group.raft.unapplied_bytes(), bulk_bytes))
                || !passed.is_empty() && appends::follows_appends(command)
            {
                passed.extend(group.proposing.pop_front());
                continue;
            }
            if memtable_full {
                types::mark!("memtable_full");
                let problem =
                    problems::overloaded("applied writes in memory", 2 * context.config.limits.overlay_bytes);
                group.proposing.pop_front();
                self.refuse(context, id, problem);
                continue;
            }
            if let Some(problem) = crate::degrade::refuse_reservation(group.raft.members(), command) {
                group.proposing.pop_front();
                self.refuse(context, id, problem);
                continue;
            }
            if !is_bulk && !group.pace.has_room_for_keys(bytes - bulk_bytes) {
                break;
            }
            let own_key = if let Command::Provisional(own) = command { own.idempotency_key() } else { None };
            let key = key.or(own_key.as_ref());
            let typed = typed_contract(context.directory, &group.name, command);
            let terms = Terms {
                once: key.map(|key| once(context, group, key, stamped)),
                seen: seen_elsewhere(group, request),
                quota_bytes: quota_of(context, group),
                early: early_acks::early(context, request),
                fence: request.options.fence.clone(),
                shards: shards_of(context, group, command),
                values: typed.map(|contract| contract.values),
                at_least: typed.and_then(|contract| contract.at_least),
                now: is_of_streams.then_some(context.now),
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
            stamped |= key.is_some();
            let command = encode_entry(&terms, command);
            if !is_bulk && bytes > 0 && bytes + command.len() > PROPOSE_BYTES_MAX {
                break;
            }
            is_marked |= terms.mark_ms.is_some();
            bytes += command.len();
            bulk_bytes += if is_bulk { command.len() } else { 0 };
            // The log cache counts only the length of an entry, and a clone has no spare capacity.
            commands.push(if command.capacity() > command.len() { command.clone() } else { command }.into());
            ids.push((id, early));
            group.proposing.pop_front();
        }
        passed.iter().rev().for_each(|id| group.proposing.push_front(*id));
        if ids.is_empty() {
            return awaits_clock || !passed.is_empty();
        }
        match group.raft.propose(commands) {
            Ok(proposed) => {
                group.pace.proposed_keys(bytes - bulk_bytes);
                if bulk_bytes > 0 {
                    group.pace.proposed((proposed.term, group.raft.last_index()), bulk_bytes);
                }
                if stamped {
                    group.once_stamped = Some((proposed.term, context.now.mono_ms));
                }
                if is_marked {
                    group.marked = Some((proposed.term, context.now));
                }
                for (index, (id, early)) in (proposed.first_index..).zip(ids) {
                    if early {
                        group.early.proposed(index, proposed.term, id);
                    }
                    group.proposed.insert((index, proposed.term), id);
                    self.requests.place(id, Stage::Proposed(index));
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
                for id in ids.into_iter().map(|(id, _)| id).chain(group.proposing.drain(..passed.len())) {
                    if self.requests.get(id).is_some_and(|taken| appends::is_ordered(&taken.request.op)) {
                        self.refuse(context, id, problems::not_leader(None));
                    } else {
                        self.retry(context, id);
                    }
                }
            }
        }
        awaits_clock || !passed.is_empty()
    }
}

/// The positions in other shards that a write depends on.
pub(super) fn seen_elsewhere(group: &Group, request: &Request) -> SessionToken {
    request.options.session.iter().filter(|(seen, _)| ![group.id, GroupId::META].contains(seen)).collect()
}

/// The group's part of its keyspace's quota.
pub(super) fn quota_of(context: &EngineContext<'_>, group: &Group) -> Option<u64> {
    let contract = context.directory.get(&group.name)?.contract;
    types::planted!(let contract = super::planted::contract(context, contract, group.raft.term()));
    Some(contract.quota_bytes? / u64::from(contract.shards))
}

/// Number of shards of the keyspace, for a command that depends on it.
fn shards_of(context: &EngineContext<'_>, group: &Group, command: &Command) -> Option<u32> {
    let chooses = matches!(command, Command::Lease(LeaseCommand::Grant { id: None, .. }));
    let shards = context.directory.get(&group.name).filter(|_| chooses)?.contract.shards;
    (shards > 1).then_some(shards)
}

/// Number above which a command chooses IDs, so that a client of a deleted keyspace cannot act on those of its
/// successor. A group uses fewer than a million IDs per second, so the first revision is high enough.
fn ids_from_of(context: &EngineContext<'_>, group: &Group, command: &Command) -> Option<u64> {
    let chooses = matches!(
        command,
        Command::Lease(LeaseCommand::Grant { id: None, .. }) | Command::Stream(_) | Command::StreamTxn { .. }
    );
    if !chooses || !context.cluster_version.has(Feature::ContinuedIds) {
        return None;
    }
    context.directory.get(&group.name).map(|keyspace| keyspace.revisions_from).filter(|from| *from > 0)
}

/// Idempotency terms of an entry. The first such entry of a proposal carries the time since the last stamped proposal
/// of this leader's term. Proposals of one term are committed in order, and terms follow each other, so no time is ever
/// counted twice.
fn once(context: &EngineContext<'_>, group: &Group, key: &IdempotencyKey, stamped: bool) -> IdempotencyTerms {
    let elapsed_ms = match group.once_stamped {
        Some((term, at_ms)) if term == group.raft.term() && !stamped => {
            context.now.mono_ms.saturating_sub(at_ms)
        }
        _ => 0,
    };
    let limits = &context.config.limits;
    let contract = context.directory.get(&group.name).map(|keyspace| keyspace.contract).unwrap_or_default();
    let ttl_ms = contract.idempotency_ttl_s.saturating_mul(1_000);
    types::planted!(let key = &super::planted::remembered_key(context, group, key));
    IdempotencyTerms { key: key.clone(), elapsed_ms, ttl_ms, keys_max: limits.idempotency_keys_max }
}
