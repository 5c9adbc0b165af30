//! The programs of a leader's queue: each runs on the changes of those before it, and all become one proposal.

use std::sync::Arc;

use bytes::Bytes;
use keyspace::{
    Command, Pending, PendingEffect, Terms,
    commit::Footprint,
    entry::encode_entry,
    program::{Change, Origin, ProgramEntry, ReplacedRows},
};
use raft_group::{ProposalPosition, ProposeError};
use redis::{Context, Program, ProgramLimits, ProgramOutcome, ProgramResult};
use storage::{ReadRows, StoreError};
use types::{
    ClusterVersion, Feature, LeaseId, LogPosition, Problem, SessionToken,
    limits::{PROGRAM_BYTES_MAX, PROGRAM_CHANGES_MAX, REDIS_VALUE_BYTES_MAX},
};

use super::{
    Programs, Round, budget::TRIAL_US_MAX, reads::ShardContext, runtime::ProgramRuntime,
    scripts::run_counted, used_keys::UsedKeys, waiters::Waiter,
};
use crate::{
    api::{
        Fatal, Op, Request,
        redis::{PLACE_KEPT_MS, ProgramRun, RedisAnswer, RedisOp, Ticket},
    },
    engine::EngineContext,
    problems,
    raft::{
        replica::{LocalReplica, PROPOSE_BYTES_MAX, fatal},
        requests::{HeldAnswer, Requests},
    },
    request::{ForwardId, value_kinds::refuse_command},
};

/// Longest result that an entry holds: enough for the longest element of a queue.
const LOGGED_RESULT_BYTES_MAX: usize = REDIS_VALUE_BYTES_MAX + 64 * 1024;
/// Estimated work of applying one change to the pending rows, and later to the store.
const CHANGE_US: u64 = 8;

/// Most work that is charged for a trial, in microseconds. A trial ends near its limit, so a far higher estimate is for
/// work that was not done.
const TRIAL_CHARGE_US_MAX: u64 = 2 * TRIAL_US_MAX;

/// The programs that have run in one turn.
#[derive(Default)]
pub(crate) struct ProgramBatch {
    entries: Vec<Bytes>,
    bytes: usize,
    /// The request of each entry.
    changed: Vec<u64>,
    /// Requests without an entry. They may have seen the entries.
    unchanged: Vec<u64>,
    /// Whether an entry has a time mark.
    is_marked: bool,
    /// The positions in other shards that the entries name.
    seen: SessionToken,
    /// Whether the last entry is too large for the pending rows. No program follows it in this batch.
    is_large: bool,
}

/// The requests of a batch that has entered the log, or needed no entry.
#[derive(Default)]
pub(crate) struct ProposedBatch {
    /// The position of the entries, if there are any.
    pub position: Option<ProposalPosition>,
    /// The request of each entry.
    pub changed: Vec<u64>,
    /// The requests that need a confirmation of this leader instead.
    pub unchanged: Vec<u64>,
}

/// A request whose program has begun to run.
#[derive(Clone, Debug)]
pub(crate) struct StartedProgram {
    pub id: u64,
    request: Arc<Request>,
    peer: Option<ForwardId>,
    ticket: Ticket,
    pub(super) shard: ShardContext,
}

impl StartedProgram {
    pub fn program(&self) -> &Program {
        program_of(&self.request).0
    }
}

/// The program of a queued request, and the ticket of its earlier wait.
pub(crate) fn program_of(request: &Request) -> (&Program, Option<Ticket>) {
    let Op::Redis(RedisOp::Run { program, ticket }) = &request.op else {
        unreachable!("only programs are queued")
    };
    (program, *ticket)
}

impl Programs {
    /// The context of this round's programs, if any can run.
    pub fn prepare(
        &mut self,
        context: &EngineContext<'_>,
        replica: &LocalReplica,
        round: Round,
    ) -> Result<Option<ShardContext>, Fatal> {
        let can_run = !self.queue.is_empty()
            && !self.awaits_job
            && context.now.mono_ms >= self.resumes_ms
            && self.reach_log_end(context, replica)?;
        Ok(can_run.then(|| ShardContext::new(context.directory, context.now, replica, round.clock_ms)))
    }

    /// Removes the next request from the queue, if the batch, the memory and the budget have room for its program.
    pub fn next_queued(
        &mut self,
        context: &EngineContext<'_>,
        replica: &LocalReplica,
        runtime: &mut ProgramRuntime,
        round: &mut Round,
        batch: &ProgramBatch,
    ) -> Option<u64> {
        if self.queue.is_empty()
            || batch.bytes >= PROPOSE_BYTES_MAX
            || batch.is_large
            || !has_memory(context, replica)
        {
            return None;
        }
        let postponed_ms = round.postponed_ms.take();
        if !runtime.budget.admit(context.config, replica.id()) {
            types::mark!("program_postponed");
            self.postponed_ms = postponed_ms.or(Some(context.now.mono_ms));
            return None;
        }
        self.queue.pop_front()
    }

    /// Gives a request's program its ticket. `None` if the program must not run.
    pub fn start(
        &mut self,
        context: &mut EngineContext<'_>,
        replica: &LocalReplica,
        requests: &mut Requests,
        shard: ShardContext,
        id: u64,
    ) -> Option<StartedProgram> {
        // A request that was answered meanwhile, or is about to be refused, must no longer take effect.
        let taken = requests.get(id).filter(|taken| taken.deadline_ms > context.late_ms())?;
        let (request, peer, term) = (taken.request.clone(), taken.from_peer, replica.raft.term());
        // The peer sends the program again once the term of its forward has ended.
        if peer.is_some_and(|peer| peer.term != term) {
            requests.refuse(context, id, problems::not_leader(replica.raft.leader()));
            return None;
        }
        self.counts.programs += 1;
        let ticket = program_of(&request).1.unwrap_or(Ticket { term, number: self.counts.programs });
        Some(StartedProgram { id, request, peer, ticket, shard })
    }

    /// Tries a program on the pending rows, unless it is a blocking command that queues behind older tickets.
    pub fn run_trial(
        &mut self,
        context: &EngineContext<'_>,
        replica: &LocalReplica,
        runtime: &mut ProgramRuntime,
        started: &StartedProgram,
        used: Option<&mut Footprint>,
        lease_left_ms: &dyn Fn(LeaseId) -> Option<u64>,
    ) -> Result<ProgramRun, StoreError> {
        let StartedProgram { ticket, shard, .. } = *started;
        let (group, program) = (replica.id(), started.program());
        if self.transient.fail_watch(group, program) {
            return Ok(without_running(ProgramResult { watch_failed: true, ..ProgramResult::default() }));
        }

        let rows: &dyn ReadRows = &self.pending.over(context.store);
        types::planted!(self.has_run = context.has_bug(types::Planted::PendingSurvivesTerm));
        types::planted!(let base = super::planted::NothingApplied(rows));
        types::planted!(let stale = self.earlier_pending.as_mut().map(|pending| pending.over(&base)));
        types::planted!(let rows = stale.as_ref().map_or(rows, |stale| stale));
        if self.waiters.len() > 0
            && let Some(wait) = program.as_wait()
            && self.waiters.must_queue(&wait, ticket, &|wait, key| shard.supply(rows, wait, key))?
        {
            types::mark!("pop_queued_behind_waiters");
            return Ok(without_running(ProgramResult { wait: Some(wait), ..ProgramResult::default() }));
        }
        let noting = used.map(|used| UsedKeys::new(rows, program, used));
        let rows = noting.as_ref().map_or(rows, |noting| noting);

        let limits = ProgramLimits { is_trial: true, ..limits_of(TRIAL_US_MAX) };
        let trial =
            Context { limits, time: runtime.time.as_deref(), ..shard.with(rows, started.id, lease_left_ms) };
        let run = run_counted(program, trial, runtime.scripts.of(context.config, group))?;
        runtime.budget.spend(run.outcome.work.min(TRIAL_CHARGE_US_MAX));
        Ok(run)
    }

    /// Adds the outcome of a program to the batch. Returns the answer to hold until its commit, or its refusal.
    pub fn add_run(
        &mut self,
        context: &EngineContext<'_>,
        replica: &LocalReplica,
        runtime: &mut ProgramRuntime,
        started: &StartedProgram,
        run: ProgramRun,
        batch: &mut ProgramBatch,
    ) -> Result<Result<HeldAnswer, Problem>, Fatal> {
        let StartedProgram { id, ref request, peer, ticket, .. } = *started;
        self.count_run(ticket, &run);
        let ProgramOutcome { result, mut changes, transient_keys, .. } = run.outcome;
        let result = match result {
            Ok(result) => result,
            Err(problem) => return Ok(Err(problem)),
        };
        if changes.is_empty() {
            // Only an entry tells an earlier `WATCH` of such a key from a later one.
            changes.extend(transient_keys.first().map(|key| Change::Delete { key: key.clone() }));
        }
        if changes.is_empty() {
            batch.unchanged.push(id);
            return Ok(Ok(self.hold_answer(context, replica, started, result)));
        }
        self.waiters.note_changes(&changes);
        self.cleanup.note_changes(&changes);
        // A read, or a command that still waits, is safe to repeat.
        let peer = peer.filter(|_| result.wait.is_none() && started.program().may_write());
        let index = replica.raft.last_index() + batch.entries.len() as u64 + 1;
        let is_large = changes.len() > context.config.limits.loop_changes_max;
        if !is_large {
            runtime.budget.spend(CHANGE_US * changes.len() as u64);
        }
        let mut room = PROGRAM_BYTES_MAX.saturating_sub(changes.iter().map(redis::encoded_bytes).sum());
        let command = origin(context, peer, &result, room).and_then(|origin| {
            room -= origin.as_ref().map_or(0, |origin| origin.result.len());
            let mut entry = ProgramEntry { origin, ..ProgramEntry::new(index, changes) };
            // A large entry is applied outside the loop, and the leader should not walk its keys here either.
            if context.cluster_version.has(Feature::CarriedRows)
                && !is_large
                && room >= ReplacedRows::BYTES_MAX
            {
                entry.replaced = self.pending.replaced_rows(context.store, replica.id(), &entry.changes);
            }
            checked(context, replica, request, entry)
        });
        let command = match command {
            Ok(command) => command,
            Err(problem) => return Ok(Err(problem)),
        };
        batch.is_large = is_large;
        self.transient.note(&transient_keys, index);
        let position = LogPosition { index, term: replica.raft.term() };
        batch.add(context, replica, &mut self.pending, (id, request), position, &command)?;
        Ok(Ok(self.hold_answer(context, replica, started, result)))
    }

    /// Counts a run for the status, and frees the place of its ticket.
    fn count_run(&mut self, ticket: Ticket, run: &ProgramRun) {
        self.counts.scripts += run.scripts;
        self.counts.scripts_stopped += run.scripts_stopped;
        self.counts.whole_bytes_written += run.outcome.whole_bytes;
        // A deferred command comes again at once, and keeps its place meanwhile.
        if !run.outcome.result.as_ref().is_ok_and(|result| result.deferred_bytes.is_some()) {
            self.waiters.remove(ticket);
        }
    }

    /// The answer with a result at the end of the pending rows. A blocked client gets the place of its ticket.
    fn hold_answer(
        &mut self,
        context: &EngineContext<'_>,
        replica: &LocalReplica,
        started: &StartedProgram,
        mut result: ProgramResult,
    ) -> HeldAnswer {
        let answer = match result.wait.take() {
            Some(wait) => {
                let (node, until_ms) =
                    (started.peer.map(|peer| peer.from), context.now.mono_ms + PLACE_KEPT_MS);
                self.waiters
                    .insert(started.ticket, Waiter { wait: wait.clone(), node, request: None, until_ms });
                RedisAnswer::Blocked { wait, ticket: started.ticket }
            }
            None => RedisAnswer::Ran(result),
        };
        let state = self.pending.over(context.store).state(replica.id());
        let position = LogPosition { index: state.applied_index, term: replica.raft.term() };
        HeldAnswer { answer: Some(answer), position, revision: state.revision }
    }

    /// Proposes a batch's entries. If the engine rejects them, all requests of the batch end here.
    pub fn propose(
        &mut self,
        context: &mut EngineContext<'_>,
        replica: &mut LocalReplica,
        requests: &mut Requests,
        batch: ProgramBatch,
    ) -> ProposedBatch {
        let ProgramBatch { entries, changed, unchanged, is_marked, seen, is_large, .. } = batch;
        if entries.is_empty() {
            return ProposedBatch { position: None, changed, unchanged };
        }
        let error = match replica.raft.propose(entries) {
            Ok(proposed) => {
                replica.note_logged(context, &seen);
                if is_marked {
                    replica.last_mark.proposed(proposed.term, context.now);
                }
                if is_large {
                    self.awaited_index = replica.raft.last_index();
                }
                return ProposedBatch { position: Some(proposed), changed, unchanged };
            }
            Err(error) => error,
        };
        self.pending = Pending::default();
        let limit = context.config.limits.unapplied_bytes_max;
        for id in changed {
            match error {
                ProposeError::Overloaded => {
                    requests.refuse(context, id, problems::overloaded("writes not applied yet", limit))
                }
                _ => requests.retry(context, id),
            }
        }
        unchanged.into_iter().for_each(|id| requests.retry(context, id));
        ProposedBatch::default()
    }
}

impl ProgramBatch {
    /// Size of the entries.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adds a request's entry, and applies it to the pending rows unless it is large.
    fn add(
        &mut self,
        context: &EngineContext<'_>,
        replica: &LocalReplica,
        pending: &mut Pending,
        (id, request): (u64, &Request),
        position: LogPosition,
        command: &Command,
    ) -> Result<(), Fatal> {
        let group_id = replica.id();
        let terms = Terms {
            seen: if request.op.is_query() {
                Default::default()
            } else {
                replica.positions_to_log(context, &request.options.session, &self.seen)
            },
            quota_bytes: replica.quota_bytes(context),
            limits: context.entry_limits(group_id, command),
            fence: request.options.fence.clone(),
            clock_ms: replica.clock_ms(context),
            mark_ms: replica.due_mark_ms(context).filter(|_| !self.is_marked),
            ..Terms::default()
        };
        // The log cache counts only the length of an entry, and a copy has no spare capacity.
        let entry = Bytes::copy_from_slice(&encode_entry(&terms, command));
        if !self.is_large {
            let effect = pending.apply(context.store, group_id, position, &entry);
            let effect = effect.map_err(|error| fatal(group_id, position.index, error))?;
            assert!(effect != PendingEffect::NeedsHistory, "a program's entry reads no history");
        }
        self.seen.join(&terms.seen);
        self.is_marked |= terms.mark_ms.is_some();
        self.bytes += entry.len();
        self.entries.push(entry);
        self.changed.push(id);
        Ok(())
    }
}

fn without_running(result: ProgramResult) -> ProgramRun {
    let (changes, transient_keys, needs_more_time, work, whole_bytes) = Default::default();
    let outcome =
        ProgramOutcome { result: Ok(result), changes, transient_keys, needs_more_time, work, whole_bytes };
    ProgramRun { outcome, scripts: 0, scripts_stopped: 0, used: None }
}

/// The limits of a program's final run at this leader.
pub(super) fn limits_of(work_us: u64) -> ProgramLimits {
    ProgramLimits { work_us, is_trial: false, changes: PROGRAM_CHANGES_MAX, entry_bytes: PROGRAM_BYTES_MAX }
}

/// The origin for the entry of a forwarded program, whose changes leave `room` bytes. A result that cannot reach the peer
/// prevents the entry.
fn origin(
    context: &EngineContext<'_>,
    peer: Option<ForwardId>,
    result: &ProgramResult,
    room: usize,
) -> Result<Option<Origin>, Problem> {
    let Some(peer) = peer else { return Ok(None) };
    let (encoded, limit) = (result.encode(), crate::request::result_bytes_max(context.cluster_version));
    if encoded.len() > limit {
        return Err(problems::too_long_to_forward(encoded.len(), limit, context.config.node));
    }
    let result =
        if encoded.len() <= room.min(LOGGED_RESULT_BYTES_MAX) { encoded.into() } else { Bytes::new() };
    Ok(Some(Origin { node: peer.from, boot: peer.boot, number: peer.id, result }))
}

/// Whether memory has room for another batch. A short command can rewrite a long value, and Redis' clients do not retry.
/// Programs therefore wait below the limits at which writes are refused.
fn has_memory(context: &EngineContext<'_>, replica: &LocalReplica) -> bool {
    let (limits, unapplied) = (&context.config.limits, replica.raft.unapplied_bytes());
    // The other half of the unapplied bytes, and the last quarter of the second memtable, stay free for commands.
    unapplied <= limits.unapplied_bytes_max / 2
        && context.store.memtable_bytes() + unapplied < 2 * limits.overlay_bytes - limits.overlay_bytes / 4
        && context.may_write(replica.id(), 0)
}

/// The command of an entry, if the keyspace and the disks accept it.
fn checked(
    context: &EngineContext<'_>,
    replica: &LocalReplica,
    request: &Request,
    entry: ProgramEntry,
) -> Result<Command, Problem> {
    let command = Command::Program(entry);
    refuse_command(context.directory.contract_of(request).values, &command)
        .or_else(|| context.refuse_for_space(replica.id(), replica.raft.members(), (&command, false)))
        .or_else(|| context.refuse_for_quota(replica.name(), replica.id(), (&command, false)))
        .or_else(|| {
            context
                .refuse_deletion(replica.id(), &command)
                .expect("a program names its keys, so no row is read")
        })
        .map_or(Ok(command), Err)
}
