//! The programs of a leader's queue: each runs on the changes of those before it, and all become one proposal.

use bytes::Bytes;
use keyspace::{
    Command, Terms,
    entry::encode_entry,
    program::{Change, Origin, ProgramEntry},
};
use raft_group::ProposeError;
use redis::{Program, ProgramResult, ScriptContext};
use storage::{ReadRows, StoreError};
use types::{LogPosition, Problem};

use super::{HeldAnswer, reads::ShardContext, waiters::Waiter};
use crate::{
    api::{
        Fatal, Op, Request,
        redis::{FORWARDED_RESULT_BYTES_MAX, PLACE_KEPT_MS, RedisAnswer, RedisOp, Ticket},
    },
    engine::EngineContext,
    problems,
    raft::{
        RaftGroups,
        apply::fatal,
        group::Group,
        propose::{PROPOSE_BYTES_MAX, quota_of, seen_elsewhere},
        requests::{ActiveRequest, Stage},
    },
    request::{ForwardId, value_kinds::refuse_command},
};

/// Longest result that an entry holds: enough for the longest element of a queue.
const LOGGED_RESULT_BYTES_MAX: usize = 2 * 1024 * 1024;
/// Estimated work of applying one change to the pending rows, and later to the store.
const CHANGE_US: u64 = 8;
/// Most changes of an entry that is applied to the pending rows. Applying more twice would delay heartbeats, so later
/// programs wait for the store instead.
const PENDING_CHANGES_MAX: usize = 4_096;

/// The programs that have run in one turn.
#[derive(Default)]
struct Batch {
    entries: Vec<Bytes>,
    bytes: usize,
    /// The request of each entry.
    changed: Vec<u64>,
    /// Requests without an entry. They may have seen the entries.
    unchanged: Vec<u64>,
    /// Whether an entry has a time mark.
    is_marked: bool,
    /// Whether the last entry is too large for the pending rows.
    is_large: bool,
}

/// The result and the changes of a program, or its refusal.
type RunResult = Result<(ProgramResult, Vec<Change>), Problem>;

impl RaftGroups {
    /// Runs queued programs within the budget. The first of them has been postponed since `postponed_ms`, if at all.
    pub(super) fn run_programs(
        &mut self,
        context: &mut EngineContext<'_>,
        group: &mut Group,
        clock_ms: u64,
        mut postponed_ms: Option<u64>,
    ) -> Result<(), Fatal> {
        if group.programs.queue.is_empty() {
            return Ok(());
        }
        let (shard, mut batch) =
            (ShardContext::new(context.directory, context.now, group, clock_ms), Batch::default());
        while let Some(&id) = group.programs.queue.front()
            && batch.bytes < PROPOSE_BYTES_MAX
            && !batch.is_large
            && group.pace.has_room_for_keys(batch.bytes)
            && has_memory(context, group)
        {
            if !self.budget.admit(context.config, group.id()) {
                types::mark!("program_postponed");
                group.programs.postponed_ms = postponed_ms.or(Some(context.now.mono_ms));
                break;
            }
            postponed_ms = None;
            group.programs.queue.pop_front();
            if let Err(problem) = self.run_request(context, group, shard, id, &mut batch)? {
                self.refuse(context, id, problem);
            }
        }
        self.propose_batch(context, group, batch);
        Ok(())
    }

    /// Runs a request's program, and adds it to the batch unless it is refused.
    fn run_request(
        &mut self,
        context: &EngineContext<'_>,
        group: &mut Group,
        shard: ShardContext,
        id: u64,
        batch: &mut Batch,
    ) -> Result<Result<(), Problem>, Fatal> {
        let group_id = group.id();
        // A request that was answered meanwhile, or is about to be refused, must no longer take effect.
        let Some(taken) = self.requests.get(id).filter(|taken| taken.deadline_ms > context.late_ms()) else {
            return Ok(Ok(()));
        };
        let (request, peer, term) = (taken.request.clone(), taken.from_peer, group.raft.term());
        // The peer sends the program again once the term of its forward has ended.
        if peer.is_some_and(|peer| peer.term != term) {
            return Ok(Err(problems::not_leader(group.raft.leader())));
        }
        let Op::Redis(RedisOp::Run { program, ticket }) = &request.op else {
            unreachable!("only programs are queued")
        };
        group.programs.counts.programs += 1;
        let ticket = ticket.unwrap_or(Ticket { term, number: group.programs.counts.programs });
        group.reach_log_end(context)?;
        let ran = self.execute(context, group, shard, id, program, ticket)?;
        group.programs.waiters.remove(ticket);
        let (mut result, changes) = match ran {
            Ok(ran) => ran,
            Err(problem) => return Ok(Err(problem)),
        };
        if changes.is_empty() {
            batch.unchanged.push(id);
        } else {
            group.programs.waiters.note_changes(&changes);
            // A read, or a command that still waits, is safe to repeat.
            let peer = peer.filter(|_| result.wait.is_none() && program.may_write());
            let index = group.raft.last_index() + batch.entries.len() as u64 + 1;
            let is_large = changes.len() > PENDING_CHANGES_MAX;
            let command = origin(context, peer, &result).and_then(|origin| {
                checked(context, group, &request, ProgramEntry { index, changes, origin })
            });
            match command {
                Ok(command) => {
                    batch.is_large = is_large;
                    batch.add(context, group, (id, &request), LogPosition { index, term }, &command)?
                }
                Err(problem) => return Ok(Err(problem)),
            }
        }
        let answer = match result.wait.take() {
            Some(wait) => {
                let (node, until_ms) = (peer.map(|peer| peer.from), context.now.mono_ms + PLACE_KEPT_MS);
                group
                    .programs
                    .waiters
                    .insert(ticket, Waiter { wait: wait.clone(), node, request: None, until_ms });
                RedisAnswer::Blocked { wait, ticket }
            }
            None => RedisAnswer::Ran(result),
        };
        let state = group.programs.pending.over(context.store).state(group_id);
        let position = LogPosition { index: state.applied_index, term };
        if let Some(taken) = self.requests.get_mut(id) {
            taken.held =
                Some(Box::new(HeldAnswer { answer: Some(answer), position, revision: state.revision }));
        }
        Ok(Ok(()))
    }

    /// Runs a program on the pending rows, unless it is a blocking command that queues behind older tickets.
    fn execute(
        &mut self,
        context: &EngineContext<'_>,
        group: &mut Group,
        shard: ShardContext,
        id: u64,
        program: &Program,
        ticket: Ticket,
    ) -> Result<RunResult, StoreError> {
        let group_id = group.id();
        let (programs, leases, group) = (&mut group.programs, &group.leases, group_id);
        let rows: &dyn ReadRows = &programs.pending.over(context.store);
        types::planted!(programs.has_run = context.has_bug(types::Planted::PendingSurvivesTerm));
        types::planted!(let base = super::planted::NothingApplied(rows));
        types::planted!(let stale = programs.earlier_pending.as_mut().map(|pending| pending.over(&base)));
        types::planted!(let rows = stale.as_ref().map_or(rows, |stale| stale));
        if programs.waiters.len() > 0
            && let Some(wait) = program.as_wait()
            && programs.waiters.must_queue(&wait, ticket, &|wait, key| shard.supply(rows, wait, key))?
        {
            types::mark!("pop_queued_behind_waiters");
            return Ok(Ok((ProgramResult { wait: Some(wait), ..ProgramResult::default() }, Vec::new())));
        }
        let lease_left_ms = |lease| leases.remaining_ms(lease, context.now.mono_ms);
        let mut scripts = self.scripts.of(context.config, group, &mut programs.counts);
        let scripts =
            scripts.as_mut().map(|engine| ScriptContext { engine, cluster_version: context.cluster_version });
        let ran = redis::run(program, shard.with(rows, id, &lease_left_ms), scripts)?;
        programs.counts.whole_bytes_written += ran.whole_bytes;
        self.budget.spend(ran.work + CHANGE_US * ran.changes.len() as u64);
        Ok(ran.result.map(|result| (result, ran.changes)))
    }

    /// Proposes a batch's entries, and requests a confirmation of this leader for its other programs.
    fn propose_batch(&mut self, context: &mut EngineContext<'_>, group: &mut Group, batch: Batch) {
        match (!batch.entries.is_empty()).then(|| group.raft.propose(batch.entries)) {
            None => {}
            Some(Ok(proposed)) => {
                group.pace.proposed_keys(batch.bytes);
                if batch.is_marked {
                    group.last_mark.proposed(proposed.term, context.now);
                }
                if batch.is_large {
                    group.programs.large_index = group.raft.last_index();
                }
                for (index, id) in (proposed.first_index..).zip(batch.changed) {
                    group.proposals.entered_log(&mut self.requests, id, index, proposed.term);
                }
            }
            Some(Err(error)) => {
                group.programs.pending = keyspace::Pending::default();
                let limit = context.config.limits.unapplied_bytes_max;
                for id in batch.changed {
                    match error {
                        ProposeError::Overloaded => {
                            self.refuse(context, id, problems::overloaded("writes not applied yet", limit))
                        }
                        _ => self.retry(context, id),
                    }
                }
                return batch.unchanged.into_iter().for_each(|id| self.retry(context, id));
            }
        }
        for id in batch.unchanged {
            types::planted!(super::planted::answer_early(self, context, group, id));
            if let Some(ActiveRequest { request, from_peer, stage, .. }) = self.requests.get_mut(id) {
                *stage = Stage::Reading;
                group.take_read(context, id, from_peer.map(|peer| peer.from), request);
            }
        }
    }
}

impl Batch {
    /// Adds a request's entry, and applies it to the pending rows unless it is large.
    fn add(
        &mut self,
        context: &EngineContext<'_>,
        group: &mut Group,
        (id, request): (u64, &Request),
        position: LogPosition,
        command: &Command,
    ) -> Result<(), Fatal> {
        let group_id = group.id();
        let terms = Terms {
            seen: if request.op.is_query() { Default::default() } else { seen_elsewhere(group, request) },
            quota_bytes: quota_of(context, group),
            fence: request.options.fence.clone(),
            clock_ms: group.stamp_ms(context),
            mark_ms: group.due_mark_ms(context).filter(|_| !self.is_marked),
            ..Terms::default()
        };
        // The log cache counts only the length of an entry, and a copy has no spare capacity.
        let entry = Bytes::copy_from_slice(&encode_entry(&terms, command));
        if !self.is_large {
            keyspace::apply(&mut group.programs.pending.over(context.store), group_id, position, &entry)
                .map_err(|error| fatal(group_id, position.index, error))?;
        }
        self.is_marked |= terms.mark_ms.is_some();
        self.bytes += entry.len();
        self.entries.push(entry);
        self.changed.push(id);
        Ok(())
    }
}

/// The origin for the entry of a forwarded program. A result that cannot reach the peer prevents the entry.
fn origin(
    context: &EngineContext<'_>,
    peer: Option<ForwardId>,
    result: &ProgramResult,
) -> Result<Option<Origin>, Problem> {
    let Some(peer) = peer else { return Ok(None) };
    let encoded = result.encode();
    if encoded.len() > FORWARDED_RESULT_BYTES_MAX {
        return Err(problems::too_long_to_forward(
            encoded.len(),
            FORWARDED_RESULT_BYTES_MAX,
            context.config.node,
        ));
    }
    let result = if encoded.len() <= LOGGED_RESULT_BYTES_MAX { encoded.into() } else { Bytes::new() };
    Ok(Some(Origin { node: peer.from, boot: peer.boot, number: peer.id, result }))
}

/// Whether memory has room for another batch. A short command can rewrite a long value, and Redis' clients do not retry.
/// Programs therefore wait below the limits at which writes are refused.
fn has_memory(context: &EngineContext<'_>, group: &Group) -> bool {
    let (limits, unapplied) = (&context.config.limits, group.raft.unapplied_bytes());
    unapplied <= limits.unapplied_bytes_max / 2
        && context.store.memtable_bytes() + unapplied < 2 * limits.overlay_bytes - limits.overlay_bytes / 4
}

/// The command of an entry, if the keyspace and the disks accept it.
fn checked(
    context: &EngineContext<'_>,
    group: &Group,
    request: &Request,
    entry: ProgramEntry,
) -> Result<Command, Problem> {
    let command = Command::Program(entry);
    refuse_command(context.directory.contract_of(request).values, &command)
        .or_else(|| context.refuse_for_space(group.id(), group.raft.members(), &command))
        .map_or(Ok(command), Err)
}
