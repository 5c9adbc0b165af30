//! Requests for keys that transactions across shards hold (`core/node/ACROSS-SHARDS.md`).
//!
//! Such a transaction takes effect at its home, before a held key changes here. No read with a guarantee may therefore
//! pass an exclusive hold. A follower leaves such a read to its leader, where reads and writes wait in one `queue`.

mod queue;
mod stalled;

use keyspace::{
    Command, KeyRange, LeaseCommand,
    commit::{self, Access, Age, AttemptId, CommitState, Footprint, Step},
};
use storage::{ReadRows, Store, StoreError};
use types::{GroupId, LeaseId, Phase, Problem, Role};

use self::{
    queue::{HoldQueue, Rank, ShardState, Verdict, Waiter, WaiterKind},
    stalled::StalledParts,
};
use crate::{
    api::{Op, Request, redis::RedisOp},
    engine::{Effect, EngineContext},
    problems,
    raft::{
        replica::LocalReplica,
        requests::{ConfirmedReads, NextStep, Requests, Stage},
    },
    request::steps,
};

/// Longest pause, in milliseconds, whatever its sender says.
const PAUSE_MS_MAX: u32 = 10_000;

/// A replica's holds. Only a leader has a queue.
#[derive(Debug, Default)]
pub(crate) struct Holds {
    /// Invariant: it matches the replica's applied rows.
    commits: CommitState,
    queue: HoldQueue,
    stalled: StalledParts,
}

/// Requests whose wait for held keys has ended, oldest first.
#[derive(Default)]
pub(crate) struct Woken {
    pub reads: Vec<ConfirmedReads>,
    pub writes: Vec<u64>,
    pub programs: Vec<u64>,
}

/// A hold or a pause that delays a write of the leader itself.
pub(crate) struct Delay {
    /// The home of the oldest holder in the applied rows.
    pub home: Option<GroupId>,
}

/// The holds of a Prepare that may enter the log.
pub(crate) struct NewHolds((Age, AttemptId), Footprint);

impl Holds {
    /// Whether any request may have to wait.
    #[inline]
    pub fn is_busy(&self) -> bool {
        self.commits.has_holds() || !self.queue.is_empty()
    }

    /// Whether the shard may sleep.
    pub fn is_idle(&self) -> bool {
        self.commits.is_idle() && self.queue.is_empty()
    }

    /// Whether a write of the leader itself, such as an expiry, should wait.
    fn delay(&self, footprint: &Footprint) -> bool {
        !self.commits.holders(footprint).is_empty() || self.queue.delays(footprint)
    }

    pub fn propose(&mut self, index: u64, NewHolds(holder, footprint): NewHolds) {
        self.queue.propose(index, holder, footprint);
    }

    pub fn tick(&mut self, context: &EngineContext<'_>) {
        let now_ms = context.now.mono_ms;
        // By then, the requests for a home without a leader are refused too.
        self.stalled.follow(&self.commits, now_ms, context.config.timing.no_quorum_after_ms);
        self.queue.follow_time(now_ms);
    }

    /// Forgets the queue of a leadership that has ended. Returns its requests, none of which has had an effect.
    pub fn take_unstarted(&mut self) -> impl Iterator<Item = u64> + use<> {
        std::mem::take(&mut self.queue).into_requests()
    }
}

/// The keys that a request needs.
fn footprint_of(store: &Store, group: GroupId, request: &Request) -> Result<Footprint, StoreError> {
    let (fence, mut found) = (request.options.fence.as_ref(), Footprint::default());
    match &request.op {
        Op::Command(command) => return Footprint::of_command(store, group, command, fence, None),
        Op::Once(key, command) => return Footprint::of_command(store, group, command, fence, Some(key)),
        Op::Query(query) => return Footprint::of_query(store, group, query),
        Op::Redis(RedisOp::Run { program, .. }) => {
            let access = if program.may_write() { Access::Write } else { Access::Read };
            if program.names_all_keys() {
                program.keys().for_each(|key| found.key(key, access));
            } else {
                found.range(&KeyRange::default(), access);
            }
        }
        _ => {}
    }
    Ok(found)
}

impl Holds {
    /// The parts and decisions in this replica's applied rows.
    pub(crate) fn commits(&self) -> &CommitState {
        &self.commits
    }

    /// Number of requests that wait for held keys.
    pub(crate) fn waiters(&self) -> usize {
        self.queue.len()
    }

    /// Whether a request conflicts with a hold in the applied rows.
    #[inline]
    pub fn meets_hold(&self, store: &Store, group: GroupId, request: &Request) -> Result<bool, StoreError> {
        let commits = &self.commits;
        Ok(commits.has_holds() && !commits.holders(&footprint_of(store, group, request)?).is_empty())
    }

    /// Whether the next entry cannot meet a hold, so that its write may be acknowledged early.
    pub fn is_free(&self, context: &EngineContext<'_>, replica: &LocalReplica) -> bool {
        // The queue knows only the Prepares of this term.
        let knows_log = context.store.state(replica.id()).applied_term == replica.raft.term()
            || context.directory.get(replica.name()).is_some_and(|keyspace| keyspace.contract.shards == 1);
        let mut unapplied = (replica.raft.applied_index() + 1..=replica.raft.last_index())
            .filter_map(|index| replica.raft.data_at(index));
        !self.is_busy() && (knows_log || !unapplied.any(commit::is_prepare))
    }

    /// Follows applied entries, or a proposal that has failed.
    pub fn follow_log(&mut self, replica: &LocalReplica) {
        if !self.queue.is_empty() {
            self.queue.follow_log(replica.raft.applied_index(), replica.raft.last_index());
        }
    }

    /// Begins or ends the pause of a query that reaches this leader.
    pub fn take_pause(
        &mut self,
        context: &EngineContext<'_>,
        replica: &LocalReplica,
        request: &Request,
    ) -> Result<(), StoreError> {
        let Some(pause) = request.options.pause else { return Ok(()) };
        let footprint = footprint_of(context.store, replica.id(), request)?;
        let until_ms = context.now.mono_ms + u64::from(pause.ms.min(PAUSE_MS_MAX));
        self.queue.pause(pause.age, footprint, until_ms, replica.raft.last_index());
        self.queue.follow_time(context.now.mono_ms);
        Ok(())
    }

    /// Handles a request that only the leader of a home can carry out. `None` if it takes the usual path.
    pub fn take_at_home(
        &self,
        context: &mut EngineContext<'_>,
        replica: &LocalReplica,
        id: u64,
        request: &Request,
    ) -> Result<Option<NextStep>, StoreError> {
        let step = request.op.step();
        if let Some(Step::Decide(decide)) = step
            && !replica.leads_in(decide.attempt.term)
            && !types::has_bug!(context.has_bug(types::Planted::DecideInLaterTerm))
        {
            context.refuse(id, commit::StepRefusal::Outdated.problem());
            return Ok(Some(NextStep::Done));
        }
        let needs_task = request.options.may_cross || matches!(step, Some(Step::Ask { .. }));
        if !needs_task || replica.raft.role() != Role::Leader {
            return Ok(None);
        }
        let is_contended = self.is_busy() && self.delay(&footprint_of(context.store, replica.id(), request)?);
        context.effects.push(Effect::AtHome {
            id,
            group: replica.id(),
            term: replica.raft.term(),
            is_contended,
        });
        Ok(Some(NextStep::AtHome))
    }

    /// The error of a request that has waited in the queue until its deadline.
    pub fn why_held(&self, replica: &LocalReplica, id: u64, op: &Op) -> Problem {
        match self.queue.holder_for(id) {
            Some(holder) if holder.group != replica.id() => steps::held(replica.name(), holder.group),
            // A home holds only the idempotency keys of its decisions.
            Some(_) if matches!(op, Op::Once(..)) => steps::first_try_unfinished(),
            _ => problems::deadline_not_applied(),
        }
    }

    /// Whether a command may enter the log now. Otherwise it waits in the queue, or was refused. For a Prepare, `holds` gets
    /// the holds that it will take.
    pub fn admit_command(
        &mut self,
        context: &mut EngineContext<'_>,
        replica: &LocalReplica,
        requests: &mut Requests,
        id: u64,
        holds: &mut Option<NewHolds>,
    ) -> Result<bool, StoreError> {
        let Some(request) = requests.get(id).map(|taken| taken.request.clone()) else {
            return Ok(false);
        };

        let (kind, rank) = match request.op.step() {
            Some(step) if let Some((age, attempt)) = step.holder() => {
                (WaiterKind::Prepare(attempt), Rank::of_step(age, attempt))
            }
            Some(Step::Decide(decide)) => {
                let restarts = !decide.is_complete && !request.options.gives_way;
                (
                    if restarts { WaiterKind::Restart } else { WaiterKind::Write },
                    Rank::of_step(decide.age, decide.attempt),
                )
            }
            Some(Step::Release { attempts }) => {
                for prepare in self.queue.prepares_of(attempts) {
                    self.queue.remove(prepare);
                    requests.refuse(context, prepare, steps::restart());
                }
                return Ok(true);
            }
            Some(_) => return Ok(true),
            None => (WaiterKind::Write, self.queue.rank_of(id, None)),
        };
        let footprint = footprint_of(context.store, replica.id(), &request)?;
        if let Some(holder) = request.op.step().and_then(Step::holder) {
            *holds = Some(NewHolds(holder, footprint.clone()));
        }
        let mut waiter = Waiter::new(id, kind, footprint, request.options.gives_way);
        waiter.avoids_stalled = request.options.allows_partial;
        Ok(self.admit_waiter(context, replica, requests, rank, waiter))
    }

    /// Whether a program may run now. Otherwise it waits in the queue. `used` has its keys, if a run has shown them.
    pub fn admit_program(
        &mut self,
        context: &mut EngineContext<'_>,
        replica: &LocalReplica,
        requests: &mut Requests,
        id: u64,
        used: Option<Footprint>,
    ) -> Result<bool, StoreError> {
        let Some(taken) = requests.get(id) else { return Ok(false) };
        let footprint = used.map_or_else(|| footprint_of(context.store, replica.id(), &taken.request), Ok)?;
        let rank = self.queue.rank_of(id, None);
        Ok(self.admit_waiter(
            context,
            replica,
            requests,
            rank,
            Waiter::new(id, WaiterKind::Program, footprint, false),
        ))
    }

    /// Whether a confirmed read may be answered now. Otherwise it waits in the queue, or goes to the leader.
    pub fn admit_read(
        &mut self,
        context: &mut EngineContext<'_>,
        replica: &LocalReplica,
        requests: &mut Requests,
        id: u64,
        confirmed: &ConfirmedReads,
    ) -> Result<bool, StoreError> {
        // A program that has run was admitted then.
        let Some(taken) = requests.get(id).filter(|taken| taken.held.is_none()) else { return Ok(true) };
        let request = &taken.request;
        types::planted!(if context.has_bug(match request.options.cut {
            Some(_) => types::Planted::CutIgnoresHold,
            None => types::Planted::ReadPassesHold,
        }) {
            return Ok(true);
        });
        if replica.raft.role() != Role::Leader {
            let is_held = self.meets_hold(context.store, replica.id(), request)?;
            if is_held {
                requests.retry(context, id);
            }
            return Ok(!is_held);
        }
        let footprint = footprint_of(context.store, replica.id(), request)?;
        let rank = self.queue.rank_of(id, request.options.pause.map(|pause| pause.age));
        let kind = WaiterKind::Read(ConfirmedReads { ids: Vec::new(), ..*confirmed });
        let mut waiter = Waiter::new(id, kind, footprint, false);
        waiter.is_program = matches!(request.op, Op::Redis(_));
        waiter.avoids_stalled = stalled::passing_query(request).is_some();
        Ok(self.admit_waiter(context, replica, requests, rank, waiter))
    }

    fn admit_waiter(
        &mut self,
        context: &mut EngineContext<'_>,
        replica: &LocalReplica,
        requests: &mut Requests,
        rank: Rank,
        mut waiter: Waiter,
    ) -> bool {
        let Holds { commits, queue, stalled } = self;
        let shard = ShardState {
            commits,
            stalled,
            applied_index: replica.raft.applied_index(),
            now_ms: context.now.mono_ms,
        };
        queue.remove(waiter.id);
        // The other half of the node's limit stays free for the requests that can be served.
        let limit = context.config.limits.pending_requests_max / 2;
        match queue.judge(shard, rank, &mut waiter) {
            Verdict::Run => return true,
            Verdict::Wait if context.pending_requests > limit && queue.is_hopeless(&waiter, shard.now_ms) => {
                requests.refuse(
                    context,
                    waiter.id,
                    problems::overloaded("requests waiting beside a held key", limit),
                )
            }
            Verdict::Wait => self.enqueue_waiter(context, requests, rank, waiter),
            Verdict::Restart => requests.refuse(context, waiter.id, steps::restart()),
            Verdict::Held(home) => requests.refuse(context, waiter.id, steps::held(replica.name(), home)),
        }
        false
    }

    fn enqueue_waiter(
        &mut self,
        context: &mut EngineContext<'_>,
        requests: &mut Requests,
        rank: Rank,
        waiter: Waiter,
    ) {
        types::mark!("request_met_hold");
        requests.place(waiter.id, Stage::AtHold);
        context.enter(waiter.id, Phase::Hold);
        if let Some(copy) = self.queue.insert(rank, waiter) {
            requests.refuse(context, copy, steps::restart());
        }
    }

    /// Continues a request whose entry has met a hold that the queue did not foresee, and so had no effect.
    pub fn on_entry_held(
        &mut self,
        context: &mut EngineContext<'_>,
        replica: &LocalReplica,
        requests: &mut Requests,
        id: u64,
        data: &[u8],
    ) -> Result<(), StoreError> {
        let Some(taken) = requests.get_mut(id).filter(|_| replica.raft.role() == Role::Leader) else {
            requests.retry(context, id);
            return Ok(());
        };
        let (mut kind, mut footprint) = (WaiterKind::Write, Footprint::default());
        // A command is judged again when it wakes. A program would pass again, so it waits for the keys of its entry.
        if taken.held.take().is_some()
            && let Ok(entry) = keyspace::entry::decode_entry(data)
        {
            debug_assert!(matches!(entry.command, Command::Program(_)));
            kind = WaiterKind::Program;
            footprint = Footprint::of_command(
                context.store,
                replica.id(),
                &entry.command,
                entry.terms.fence.as_ref(),
                None,
            )?;
        }
        let rank = self.queue.rank_of(id, None);
        self.enqueue_waiter(context, requests, rank, Waiter::new(id, kind, footprint, false));
        Ok(())
    }

    /// Returns the requests whose turn has come, for the queues that they came from.
    pub fn wake(
        &mut self,
        context: &mut EngineContext<'_>,
        replica: &LocalReplica,
        requests: &mut Requests,
    ) -> Woken {
        let Holds { commits, queue, stalled } = self;
        let shard = ShardState {
            commits,
            stalled,
            applied_index: replica.raft.applied_index(),
            now_ms: context.now.mono_ms,
        };
        let (mut woken, mut prepares, mut restarts) = (Woken::default(), Vec::new(), Vec::new());
        let is_open = |id| requests.get(id).is_some();
        let mut held = Vec::new();
        queue.wake(shard, is_open, |waiter, verdict| match (verdict, &waiter.kind) {
            (Verdict::Restart, _) => restarts.push(waiter.id),
            (Verdict::Held(home), _) => held.push((waiter.id, home)),
            (_, WaiterKind::Read(confirmed)) => {
                woken.reads.push(ConfirmedReads { ids: vec![waiter.id], ..*confirmed })
            }
            (_, WaiterKind::Program) => woken.programs.push(waiter.id),
            (_, WaiterKind::Prepare(_)) => prepares.push(waiter.id),
            (_, WaiterKind::Write | WaiterKind::Restart) => woken.writes.push(waiter.id),
        });
        held.into_iter()
            .for_each(|(id, home)| requests.refuse(context, id, steps::held(replica.name(), home)));
        restarts.into_iter().for_each(|id| requests.refuse(context, id, steps::restart()));
        // Writes go first: they delay no Prepare, but would wait for it.
        woken.writes.append(&mut prepares);
        woken.reads.iter().flat_map(|reads| &reads.ids).for_each(|id| requests.place(*id, Stage::Reading));
        woken.writes.iter().chain(&woken.programs).for_each(|id| requests.place(*id, Stage::Queued));
        woken
    }

    /// The same state, for the entry that is being applied.
    pub fn commits_mut(&mut self) -> &mut CommitState {
        &mut self.commits
    }

    /// Whether the leader's deletion of a due key should wait.
    pub fn delays_expiry(&self, key: &[u8]) -> bool {
        self.is_busy() && {
            let mut footprint = Footprint::default();
            footprint.key(key, Access::Write);
            self.delay(&footprint)
        }
    }

    /// The reason for which the end of a lease should wait, if there is one.
    pub fn delay_of_end(
        &self,
        store: &Store,
        group: GroupId,
        id: LeaseId,
    ) -> Result<Option<Delay>, StoreError> {
        let footprint =
            Footprint::of_command(store, group, &Command::Lease(LeaseCommand::Revoke { id }), None, None)?;
        let home = || self.commits.holders(&footprint).first().map(|(_, attempt)| attempt.group);
        Ok(self.delay(&footprint).then(|| Delay { home: home() }))
    }
}
