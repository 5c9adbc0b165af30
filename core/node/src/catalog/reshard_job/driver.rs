//! The decisions of the meta group's leader about the running reshards. It remembers only times, and its running steps.

use std::collections::{BTreeMap, BTreeSet};

use storage::{ReadRows, StoreError};
use types::{Applied, ErrorCode, GroupId, NodeId, Now, Problem};

use super::{
    pace,
    steps::{Setback, Step},
};
use crate::{
    api::reshard::{ReshardJob, ReshardStage, SenderReport, is_temporary},
    catalog::{
        records,
        reshard_steps::{STANDBY_NEXT_STEP, record_has_changed},
    },
    tasks::Shared,
};

/// Most attempts of a reshard. Each lost sender ends one, so they outlast a rolling restart of a usual cluster.
const RESHARD_ATTEMPTS_MAX: u32 = 10;
/// Interval between two looks at the jobs while the meta group does not change, in milliseconds.
const LOOK_EVERY_MS: u64 = 50;
/// Time for which a sender may be unreachable, in milliseconds. A restart would lose the sender anyway.
const UNREACHABLE_MS_MAX: u64 = 3_000;
/// Time without a report or a successful step after which an attempt ends, in milliseconds.
const STALL_MS_MAX: u64 = 60_000;
/// The same in the pause, where clients wait. It spans an election.
const PAUSED_STALL_MS_MAX: u64 = 10_000;
/// Time for which the standby side may have an obstacle, in milliseconds. A restart of its nodes takes less.
const OBSTACLE_MS_MAX: u64 = 10_000;
/// Least limit of a wait for the standby side without a known obstacle, in milliseconds.
const STANDBY_WAIT_MS_MIN: u64 = 5 * 60_000;
/// Ratio of that limit to the time of the copy, since the link between the regions may be much slower.
const STANDBY_WAIT_PER_COPY: u64 = 10;

/// The place for the result of a step.
pub(crate) type StepResult = Shared<Option<Result<(), Setback>>>;

/// A leader's memory of one job. Times are monotonic.
#[derive(Debug, Default)]
struct JobWatch {
    /// The revision of the job's row, and the reports, as they were last seen.
    seen: (u64, Vec<SenderReport>),
    /// The time at which either has last changed.
    changed_ms: u64,
    /// The beginnings of a sender's silence, of the failures of a step, and of the standby side's obstacle.
    unreachable_ms: Option<u64>,
    failing_ms: Option<u64>,
    obstacle_ms: Option<u64>,
    /// The result of the step that works on this revision, and whether it ends the attempt.
    running: Option<(StepResult, bool)>,
    /// The end of the attempt, once it is decided. It is repeated until the row has it.
    end: Option<ReshardJob>,
}

/// The memory of one term.
#[derive(Debug, Default)]
pub(crate) struct ReshardDriver {
    /// The term, and the revision of the meta group at the last look.
    looked: (u64, u64),
    next_ms: u64,
    watches: BTreeMap<String, JobWatch>,
}

impl ReshardDriver {
    /// Whether the leader of this term has to look at the jobs.
    pub fn is_due(&mut self, now: Now, term: u64, revision: u64) -> bool {
        if term != self.looked.0 {
            self.watches.clear();
        }
        std::mem::replace(&mut self.looked, (term, revision)) != (term, revision)
            || !self.watches.is_empty() && now.mono_ms >= self.next_ms
    }

    /// The steps that begin now. The caller runs each, and stores its result.
    pub fn steps(
        &mut self,
        now: Now,
        rows: &dyn ReadRows,
        reachable: &BTreeSet<NodeId>,
    ) -> Result<Vec<(ReshardJob, Step, StepResult)>, StoreError> {
        self.next_ms = now.mono_ms + LOOK_EVERY_MS;
        let (mut earlier, mut steps) = (std::mem::take(&mut self.watches), Vec::new());
        for job in super::all(rows)? {
            let record = rows.get(GroupId::META, &records::keyspace_key(&job.keyspace))?;
            if !job.stage.is_running() && record.as_ref().is_some_and(|it| records::group_of(it) == job.group)
            {
                continue;
            }
            let watch = earlier.remove(&job.keyspace);
            if watch.is_none() && job.stage.is_running() && job.stage != ReshardStage::Waiting {
                types::mark!("reshard_taken_over");
                types::planted!(if types::Planted::NewLeaderDropsReshard.is_planted() {
                    continue;
                });
            }
            let mut watch = watch.unwrap_or_default();
            watch.follow(now, &job, super::reports(rows, &job)?);
            let is_altered = record.is_none_or(|it| it.mod_revision != job.record_revision);
            if let Some(step) = watch.decide(now, &job, is_altered, reachable) {
                let result = StepResult::default();
                watch.running = Some((result.clone(), matches!(step, Step::Abandon(_))));
                steps.push((job.clone(), step, result));
            }
            self.watches.insert(job.keyspace, watch);
        }
        Ok(steps)
    }
}

/// The time since a state has begun, which is now unless it is known.
fn lasted_ms(since_ms: &mut Option<u64>, now: Now) -> u64 {
    now.mono_ms - *since_ms.get_or_insert(now.mono_ms)
}

fn stall_ms_max(job: &ReshardJob) -> u64 {
    if job.stage.is_paused() { PAUSED_STALL_MS_MAX } else { STALL_MS_MAX }
}

/// The job after a failure that a further attempt would meet again.
fn failed(job: &ReshardJob, problem: Problem, now: Now) -> ReshardJob {
    let error = Some(Problem { applied: Applied::NotApplied, ..problem });
    ReshardJob { stage: ReshardStage::Failed, error, ended_ms: Some(now.wall_ms), ..job.clone() }
}

/// The job after a failure that ends its attempt.
fn after_failure(job: &ReshardJob, problem: Problem, now: Now) -> ReshardJob {
    let (attempt, cause) = (job.attempt, problem.message.clone());
    if problem.code != ErrorCode::Conflict && !is_temporary(&problem) {
        return failed(job, problem, now);
    } else if attempt >= RESHARD_ATTEMPTS_MAX {
        let message = format!("{attempt} attempts have failed, the last one with this cause: {cause}");
        let next_step = "repair the nodes, which `quorate status` shows, and begin the reshard again";
        return failed(job, Problem::not_applied(ErrorCode::Unavailable, message, next_step), now);
    }
    types::mark!("reshard_attempt_lost");
    let mut next = ReshardJob {
        stage: ReshardStage::Waiting,
        attempt: attempt + 1,
        number: 0,
        senders: Vec::new(),
        passes: 0,
        pace: pace::after_loss(job.pace),
        frozen: Vec::new(),
        paused_ms: None,
        ..job.clone()
    };
    next.changes
        .push(format!("attempt {attempt} has failed, and lost no data: {cause}; the copy begins again"));
    next
}

fn lost(message: String) -> Problem {
    Problem::not_applied(ErrorCode::Unavailable, message, "`quorate status` shows the nodes")
}

impl JobWatch {
    fn follow(&mut self, now: Now, job: &ReshardJob, reports: Vec<SenderReport>) {
        if self.seen.0 != job.revision {
            // The running step has had its effect, or can no longer have one.
            let unreachable_ms = self.unreachable_ms.filter(|_| job.stage != ReshardStage::Waiting);
            *self = JobWatch { unreachable_ms, changed_ms: now.mono_ms, ..JobWatch::default() };
        } else if self.seen.1 != reports {
            self.changed_ms = now.mono_ms;
        }
        self.seen = (job.revision, reports);
    }

    fn decide(
        &mut self,
        now: Now,
        job: &ReshardJob,
        is_altered: bool,
        reachable: &BTreeSet<NodeId>,
    ) -> Option<Step> {
        let result = self.running.as_ref().and_then(|(result, _)| result.with(Option::take));
        // The next look repeats a step that has changed nothing, so a step that fails at once cannot spin.
        let rests = result.is_some();
        if rests {
            self.running = None;
        }
        let is_idle = self.running.is_none() && !rests;
        if !job.stage.is_running() {
            return is_idle.then_some(Step::Forget);
        }
        let reports = self.seen.1.clone();
        let senders = BTreeSet::from_iter(job.senders.iter().copied());
        let is_complete = reports.iter().filter(|it| it.took_ms.is_some()).count() == senders.len();
        let silent = senders.difference(reachable).next().copied();
        if self.end.is_none() {
            let setback = result.and_then(Result::err);
            self.end = self
                .limit(now, job, is_altered)
                .or_else(|| self.judge_setback(now, job, setback?))
                .or_else(|| self.judge_senders(now, job, is_complete, silent));
        }
        if self.end.is_none() && is_idle {
            let next = match job.stage {
                ReshardStage::Waiting => return Some(Step::Begin),
                ReshardStage::Preparing => return Some(Step::Prepare),
                ReshardStage::Freezing => return Some(Step::Freeze),
                ReshardStage::Closing if is_complete => return Some(Step::Switch),
                _ if is_complete => pace::after_round(job, &reports, now.wall_ms),
                _ => Ok(pace::during_round(job, &reports)?),
            };
            match next {
                Ok(next) => return Some(Step::Write(Box::new(next))),
                Err(problem) => self.end = Some(failed(job, problem, now)),
            }
        }
        // An end does not wait for another step, since only one of them can change the row.
        let is_ending = self.running.as_ref().is_some_and(|(_, is_ending)| *is_ending);
        self.end.clone().filter(|_| !is_ending && !rests).map(|end| Step::Abandon(Box::new(end)))
    }

    /// The failure of a job that the operator's settings or changes rule out.
    fn limit(&self, now: Now, job: &ReshardJob, is_altered: bool) -> Option<ReshardJob> {
        let name = &job.keyspace;
        let pause_ms = job.paused_ms.map_or(0, |since_ms| now.wall_ms.saturating_sub(since_ms));
        let problem = if is_altered {
            record_has_changed(name)
        } else if let Some(most_ms) = job.settings.pause_max_ms.filter(|most_ms| pause_ms > *most_ms) {
            pace::beyond_pause_max(name, "has lasted", most_ms)
        } else {
            pace::unmovable(job, &self.seen.1)?
        };
        Some(failed(job, problem, now))
    }

    /// The end of the attempt after a failed step, unless the step is repeated.
    fn judge_setback(&mut self, now: Now, job: &ReshardJob, setback: Setback) -> Option<ReshardJob> {
        let name = &job.keyspace;
        let message = match setback {
            Setback::Failure(problem) => {
                let repeats =
                    is_temporary(&problem) && lasted_ms(&mut self.failing_ms, now) < stall_ms_max(job);
                return (!repeats).then(|| after_failure(job, problem, now));
            }
            Setback::StandbyObstacle(obstacle) => (lasted_ms(&mut self.obstacle_ms, now) >= OBSTACLE_MS_MAX)
                .then(|| {
                    format!("the standby side cannot store the new shards of keyspace {name}: {obstacle}")
                }),
            Setback::StandbyLag => {
                (self.failing_ms, self.obstacle_ms) = (None, None);
                let waited_ms = now.mono_ms - self.changed_ms;
                let copy_ms = now.wall_ms.saturating_sub(job.started_ms).saturating_sub(waited_ms);
                (waited_ms >= STANDBY_WAIT_MS_MIN.max(copy_ms.saturating_mul(STANDBY_WAIT_PER_COPY))).then(
                    || format!("keyspace {name} has waited {} s for the standby side", waited_ms / 1_000),
                )
            }
        };
        Some(failed(job, Problem::not_applied(ErrorCode::Unavailable, message?, STANDBY_NEXT_STEP), now))
    }

    /// The end of an attempt that has lost a sender. `is_complete` is whether all have finished the round.
    fn judge_senders(
        &mut self,
        now: Now,
        job: &ReshardJob,
        is_complete: bool,
        silent: Option<NodeId>,
    ) -> Option<ReshardJob> {
        if job.stage == ReshardStage::Closing && is_complete {
            return None;
        }
        self.unreachable_ms.take_if(|_| silent.is_none());
        let stalled_ms = now.mono_ms - self.changed_ms;
        let problem = if let Some(problem) = self.seen.1.iter().find_map(|it| it.failure.clone()) {
            problem
        } else if let Some(node) = silent
            && lasted_ms(&mut self.unreachable_ms, now) >= UNREACHABLE_MS_MAX
        {
            lost(format!("node {node} cannot be reached"))
        } else if !is_complete && stalled_ms >= stall_ms_max(job) {
            lost(format!("a sending node has reported nothing for {} s", stalled_ms / 1_000))
        } else {
            return None;
        };
        Some(after_failure(job, problem, now))
    }
}
