//! Programs that need more time than the event loop has. A job runs such a program again, on a fork of the rows at the
//! end of the log.
//!
//! Guarantee G-PROGRAM holds because the leader proposes no change of keys until the job has ended, and drops the result
//! if its term ends first. Entries that change no key continue, among them the renewals of leases.

use std::{collections::BTreeMap, sync::Arc};

use keyspace::commit::Footprint;
use redis::Context;
use storage::ReadRows;
use types::{LeaseId, Phase};

use super::{
    Programs,
    run::{StartedProgram, limits_of},
    runtime::ProgramRuntime,
    scripts::run_counted,
    used_keys::UsedKeys,
};
use crate::{
    api::{
        Fatal, Output,
        long_jobs::{JobResult, LongJob, LongJobKind},
        redis::ProgramRun,
    },
    engine::{Effect, EngineContext},
    raft::{replica::LocalReplica, requests::Requests},
};

/// Estimated work for each millisecond of a script's CPU time. A script's commands count twice: measured, and estimated.
const WORK_US_PER_CPU_MS: u64 = 2_000;
/// Work that a program gets besides that of scripts, in microseconds.
const BASE_WORK_US: u64 = 1_000_000;

/// A program whose job has started.
#[derive(Debug)]
pub(super) struct LongProgram {
    started: StartedProgram,
    /// The job begins its work only while this exists.
    wanted: Arc<()>,
    /// The term and the revision in which the program runs.
    basis: (u64, u64),
    run: Option<Box<ProgramRun>>,
}

impl LongProgram {
    pub fn id(&self) -> u64 {
        self.started.id
    }
}

impl Programs {
    /// Whether changes of keys must wait for a long program.
    pub fn holds_writes(&self) -> bool {
        self.long.is_some()
    }

    /// Lets the renewals of deadlines that have waited for a job precede all that could find their keys due.
    pub fn await_renewals(&mut self) {
        self.awaits_renewals = true;
    }

    pub fn on_job_done(&mut self, run: Option<Box<ProgramRun>>) {
        (self.has_job, self.awaits_job) = (false, false);
        if let Some(long) = &mut self.long {
            long.run = run;
        } else {
            types::mark!("long_program_dropped");
        }
    }

    /// The term, and the revision at the end of the log. `None` behind an entry that the store must apply first.
    fn basis(
        &mut self,
        context: &EngineContext<'_>,
        replica: &LocalReplica,
    ) -> Result<Option<(u64, u64)>, Fatal> {
        let (id, term, is_at_end) =
            (replica.id(), replica.raft.term(), self.reach_log_end(context, replica)?);
        Ok(is_at_end.then(|| (term, self.pending.over(context.store).state(id).revision)))
    }

    /// Holds writes for a program whose trial has just ended. Returns whether its job must start now. Otherwise the
    /// program is queued behind an abandoned job, or routed again.
    pub fn begin_long(
        &mut self,
        context: &mut EngineContext<'_>,
        replica: &LocalReplica,
        requests: &mut Requests,
        started: &StartedProgram,
    ) -> Result<bool, Fatal> {
        if self.has_job {
            self.queue.push_front(started.id);
            self.awaits_job = true;
            return Ok(false);
        }
        let Some(basis) = self.basis(context, replica)? else {
            requests.retry(context, started.id);
            return Ok(false);
        };
        self.has_job = true;
        context.enter(started.id, Phase::Apply);
        self.counts.long_programs += 1;
        self.long =
            Some(Box::new(LongProgram { started: started.clone(), wanted: Arc::new(()), basis, run: None }));
        Ok(true)
    }

    /// Starts that job. `leases` has the remaining time of each lease, and `used` notes the keys that the program
    /// reads.
    pub fn start_job(
        &mut self,
        context: &mut EngineContext<'_>,
        replica: &LocalReplica,
        runtime: &ProgramRuntime,
        started: StartedProgram,
        leases: BTreeMap<LeaseId, u64>,
        mut used: Option<Footprint>,
    ) {
        let token = Arc::downgrade(&self.long.as_ref().expect("a long program has begun").wanted);
        let (fork, mut pending) = (context.store.fork(replica.id()), std::mem::take(&mut self.pending));
        let scripts = context.config.scripts.clone();
        let (member, time, cpu_ms) =
            (replica.own().id, runtime.time.clone(), context.config.limits.script_cpu_ms);
        let limits = limits_of(BASE_WORK_US + WORK_US_PER_CPU_MS * cpu_ms);
        let work = Box::new(move || {
            if token.upgrade().is_none() {
                return Ok(JobResult::Program(member, None));
            }
            let (rows, lease_left_ms) = (pending.over(fork.store()), |lease| leases.get(&lease).copied());
            let noting = used.as_mut().map(|used| UsedKeys::new(&rows, started.program(), used));
            let rows = noting.as_ref().map_or(&rows as &dyn ReadRows, |noting| noting);
            let context = Context {
                limits,
                time: time.as_deref(),
                ..started.shard.with(rows, started.id, &lease_left_ms)
            };
            let mut engine = scripts.as_ref().map(|factory| factory.create(cpu_ms));
            let run = run_counted(started.program(), context, engine.as_mut())?;
            Ok(JobResult::Program(member, Some(Box::new(ProgramRun { used, ..run }))))
        });
        let job = LongJob { kind: LongJobKind::Program, group: replica.id(), work };
        context.effects.push(Effect::Output(Output::LongJob(job)));
    }

    /// Returns the program whose job has ended, if its run is still valid. Gives up a program whose request has ended.
    pub fn take_finished(
        &mut self,
        context: &mut EngineContext<'_>,
        replica: &LocalReplica,
        requests: &mut Requests,
    ) -> Result<Option<(StartedProgram, Box<ProgramRun>)>, Fatal> {
        let Some(long) = &self.long else { return Ok(None) };
        let is_late = requests.get(long.id()).is_none_or(|taken| taken.deadline_ms <= context.late_ms());
        let may_propose = replica.clock_ms(context).is_some() && !replica.raft.is_transferring();
        let Some(long) = self.long.take_if(|long| is_late || may_propose && long.run.is_some()) else {
            return Ok(None);
        };
        self.resumes_ms = context.now.mono_ms + context.config.timing.tick_ms;
        self.await_renewals();
        let LongProgram { started, basis, run, .. } = *long;
        let Some(run) = run.filter(|_| !is_late) else { return Ok(None) };
        let present = self.basis(context, replica)?;
        types::planted!(let present = present.map(|present| super::planted::basis(context, present, basis)));
        if present != Some(basis) {
            requests.retry(context, started.id);
            return Ok(None);
        }
        Ok(Some((started, run)))
    }
}
