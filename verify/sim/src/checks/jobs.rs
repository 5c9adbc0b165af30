//! The checks of G-JOBS, on the requests and responses that concern each job of a shared group.
//!
//! A response is evidence only if no [era](crate::swarm::eras) may have lost or renumbered its entry. Any request that
//! may have taken effect can excuse another response.

use std::{collections::BTreeMap, ops::Range};

use stream::{
    Contract, JobAction, JobOutcome, JobToken, KeyState, Partition, RuleSet, consume::jobs::BACKLOG_MS_MAX,
    limits::JOB_ATTEMPTS_DEFAULT,
};

use super::flow_control::{self, FlowHistory, Key};
use crate::{
    swarm::eras::KeptState,
    world::{failure::Violation, plan::MS},
};

/// The part of a lease or a wait that must pass, in a thousand. A leader's clock may be fast.
const ELAPSED_PER_MILLE: u64 = 980;

/// The virtual times of a request and its response, in microseconds. A request with an unknown effect never ends.
pub(crate) type Times = Range<u64>;

/// A job in the response to a take.
#[derive(Clone, Debug)]
pub(crate) struct Attempt {
    pub job: JobToken,
    pub number: u32,
    /// Whether the take was a repetition, so that an earlier request may have chosen the job.
    pub is_repeated: bool,
    /// The time before the first of these requests.
    pub asked_us: u64,
    pub times_us: Times,
}

/// A worker's result, unless it is known to have failed without an effect.
#[derive(Clone, Debug)]
pub(crate) struct Report {
    pub token: u64,
    pub action: JobAction,
    /// Whether it is an `ack` in a transaction that increments the job's counter.
    pub is_counted: bool,
    /// `None` without a response.
    pub outcome: Option<JobOutcome>,
    pub times_us: Times,
}

impl Report {
    pub(super) fn may_have_applied(&self) -> bool {
        matches!(self.outcome, None | Some(JobOutcome::Applied))
    }

    /// Whether the result uses up no attempt.
    fn takes_back(&self) -> bool {
        matches!(self.action, JobAction::Release | JobAction::Snooze { .. } | JobAction::SnoozeKey { .. })
    }
}

/// The requests about one record.
#[derive(Debug, Default)]
pub(crate) struct JobHistory {
    pub stream: &'static str,
    pub key: Key,
    pub appended_us: Times,
    pub attempts: Vec<Attempt>,
    pub reports: Vec<Report>,
    /// The cancellations that may have finished the job.
    pub cancels_us: Vec<Times>,
    /// The returns of this job alone that may have found it dead.
    pub returns_us: Vec<Times>,
}

impl JobHistory {
    /// The last attempt that a worker has seen before another.
    fn previous(&self, attempt: &Attempt) -> Option<&Attempt> {
        self.attempts.iter().filter(|it| it.job.token < attempt.job.token).max_by_key(|it| it.job.token)
    }
}

/// The requests about all records.
#[derive(Debug, Default)]
pub(crate) struct QueueHistory {
    /// By the unique number that is the record's value.
    pub jobs: BTreeMap<i64, JobHistory>,
    /// The requests that may have ended the wait of an offset.
    pub runs: Vec<(Partition, u64, Times)>,
    /// The returns of all of a stream's dead jobs that may have found any.
    pub returns: Vec<(&'static str, Times)>,
    /// The offsets that a node has taken, and may have given back without a delivery.
    pub undone: Vec<(Partition, Range<u64>)>,
    /// The committed offsets that the operator has read.
    pub committed: Vec<(Partition, u64, Times)>,
    /// The unfinished offsets that the operator has seen in lists.
    pub listed: Vec<(Partition, u64, Times)>,
    /// The virtual time and the length of each leap of all clocks, in order.
    pub leaps_us: Vec<(u64, u64)>,
    pub flow: FlowHistory,
}

/// The traces that finished and dead jobs have left, by their numbers.
#[derive(Debug, Default)]
pub(crate) struct JobEffects {
    pub counters: BTreeMap<i64, i64>,
    /// The counter that each transaction increments together with that of its job.
    pub total: i64,
    /// The number of attempts that each dead letter names.
    pub letters: BTreeMap<i64, Vec<u32>>,
    /// The number of attempts of each job that is still dead.
    pub dead: BTreeMap<i64, u32>,
    /// The keys that the queues still know.
    pub keys: Vec<KeyState>,
}

/// A history with the circumstances of its world.
pub(crate) struct JobChecker<'a> {
    pub history: &'a QueueHistory,
    pub contracts: &'a BTreeMap<&'static str, Contract>,
    pub lease_ms: u64,
    pub eras: &'a [KeptState],
    pub may_have_shards: bool,
    /// Whether the cluster begins with rules under which retries come first, and a letter replaces its job.
    pub has_earlier_rules: bool,
    /// Whether a reshard may copy the jobs, which forgets their order.
    pub may_reshard: bool,
    /// Whether the jobs have keys, which take turns and have limits.
    pub has_keys: bool,
}

fn lost(message: String) -> Violation {
    Violation::safety("jobs_stay_until_finished", message)
}

fn repeated(message: String) -> Violation {
    Violation::safety("jobs_finish_once", message)
}

fn shared(message: String) -> Violation {
    Violation::safety("jobs_have_one_token", message)
}

fn miscounted(message: String) -> Violation {
    Violation::safety("job_effects_once", message)
}

fn early(message: String) -> Violation {
    Violation::safety("jobs_keep_their_waits", message)
}

fn forgotten(message: String) -> Violation {
    Violation::safety("jobs_keep_their_attempts", message)
}

fn overtaken(message: String) -> Violation {
    Violation::safety("jobs_get_their_turns", message)
}

/// The shortest length of a wait. The nodes' clocks count whole milliseconds.
fn shortest_us(wait_ms: u64) -> u64 {
    wait_ms.saturating_sub(2) * MS * ELAPSED_PER_MILLE / 1_000
}

/// A kind of violation, with its description.
type Finding = (fn(String) -> Violation, String);

impl JobChecker<'_> {
    /// Returns all violations. The effects are known once all jobs are finished or dead.
    pub fn violations(&self, effects: Option<&JobEffects>) -> Vec<Violation> {
        let mut violations = Vec::new();
        for (number, job) in &self.history.jobs {
            let mut found = Vec::new();
            self.check_tokens(job, &mut found);
            self.check_attempts(job, &mut found);
            self.check_used_attempts(job, &mut found);
            self.check_turn(job, &mut found);
            self.check_finish(job, &mut found);
            if let Some(effects) = effects {
                self.check_end(*number, job, effects, &mut found);
            }
            violations.extend(found.into_iter().map(|(violation, problem)| {
                violation(format!("job {number} {problem}; its history is {job:?}; eras: {:?}", self.eras))
            }));
        }
        for (at, offset, times_us) in self.history.listed.iter().filter(|(.., it)| self.is_certain(it)) {
            violations.extend(self.commit_above(at, *offset, times_us).map(|passed| {
                lost(format!(
                    "{at:?} lists offset {offset} at {times_us:?}, below the committed offset {passed}"
                ))
            }));
        }
        if let Some(JobEffects { counters, total, .. }) = effects.filter(|_| !self.may_have_split(0)) {
            let sum: i64 = counters.values().sum();
            let problem =
                || format!("the jobs' counters add up to {sum}, but their common counter is {total}");
            violations.extend((sum != *total).then(problem).map(miscounted));
        }
        if self.has_keys {
            violations.extend(flow_control::violations(self, effects));
        }
        violations
    }

    /// Whether an era since a time may have kept only some shards' parts of a transaction.
    pub(super) fn may_have_split(&self, since_us: u64) -> bool {
        let splits = |era: &KeptState| {
            !era.keeps_transactions && era.certain_until_us != era.at_us && since_us <= era.at_us
        };
        self.may_have_shards && self.eras.iter().any(splits)
    }

    fn leaps_from(&self, start_us: u64) -> impl Iterator<Item = (u64, u64)> {
        self.history.leaps_us.iter().copied().filter(move |(at_us, _)| *at_us >= start_us)
    }

    /// The earliest end of a wait, in virtual time.
    pub(super) fn end_us(&self, start_us: u64, wait_ms: u64) -> u64 {
        self.leaps_from(start_us).fold(start_us + shortest_us(wait_ms), |end_us, (at_us, by_us)| {
            end_us.saturating_sub(by_us).max(at_us.min(end_us))
        })
    }

    /// Whether a request had a response, which all eras have kept true.
    pub(super) fn is_certain(&self, times_us: &Times) -> bool {
        let is_kept = |era: &KeptState| times_us.end < era.certain_until_us || era.at_us < times_us.start;
        times_us.end < u64::MAX && self.eras.iter().all(is_kept)
    }

    fn certain_attempts<'a>(&'a self, job: &'a JobHistory) -> impl Iterator<Item = &'a Attempt> {
        job.attempts.iter().filter(|attempt| self.is_certain(&attempt.times_us))
    }

    /// The token of an uncertain take may name an offset that its record has left.
    fn certain_reports<'a>(&'a self, job: &'a JobHistory) -> impl Iterator<Item = &'a Report> {
        job.reports.iter().filter(|report| {
            self.is_certain(&report.times_us)
                && self.certain_attempts(job).any(|attempt| attempt.job.token == report.token)
        })
    }

    /// The times of the requests that have certainly finished the job, each with whether it has incremented the counter.
    fn finishes<'a>(&'a self, job: &'a JobHistory) -> impl Iterator<Item = (&'a Times, bool)> {
        let acks = self
            .certain_reports(job)
            .filter(|it| it.action == JobAction::Ack && it.outcome == Some(JobOutcome::Applied));
        let cancels = job.cancels_us.iter().filter(|times_us| self.is_certain(times_us));
        acks.map(|ack| (&ack.times_us, ack.is_counted)).chain(cancels.map(|times_us| (times_us, false)))
    }

    pub(super) fn runs<'a>(&'a self, job: &'a JobToken) -> impl Iterator<Item = &'a Times> {
        let runs = self.history.runs.iter().filter(|(at, offset, _)| (at, *offset) == (&job.at, job.offset));
        runs.map(|(.., times_us)| times_us)
    }

    fn returns<'a>(&'a self, job: &'a JobHistory) -> impl Iterator<Item = &'a Times> {
        let of_stream = self.history.returns.iter().filter(|(stream, _)| *stream == job.stream);
        of_stream.map(|(_, times_us)| times_us).chain(&job.returns_us)
    }

    fn attempts_max(&self, job: &JobHistory) -> u32 {
        self.contracts[job.stream].attempts_max.unwrap_or(JOB_ATTEMPTS_DEFAULT)
    }

    /// A committed offset above an offset, which the operator has read before a request.
    fn commit_above(&self, at: &Partition, offset: u64, times_us: &Times) -> Option<u64> {
        let is_earlier = |read_us: &Times| read_us.end <= times_us.start && self.is_certain(read_us);
        let mut earlier =
            self.history.committed.iter().filter(|(own, _, read_us)| own == at && is_earlier(read_us));
        earlier.find_map(|(_, next, _)| (*next > offset).then_some(*next))
    }

    fn check_tokens(&self, job: &JobHistory, found: &mut Vec<Finding>) {
        for (place, attempt) in job.attempts.iter().enumerate() {
            if job.attempts[..place].iter().any(|earlier| earlier.job.token == attempt.job.token) {
                found.push((shared, format!("has token {} in two takes", attempt.job.token)));
            }
        }
        for attempt in self.certain_attempts(job) {
            let (token, lease_end_us) =
                (attempt.job.token, self.end_us(attempt.times_us.start, self.lease_ms));
            let may_have_ended = |by_us: u64| {
                let ends =
                    job.reports.iter().filter(|it| it.may_have_applied() && it.action != JobAction::Renew);
                let mut ends_us = ends.map(|report| &report.times_us).chain(&job.cancels_us);
                lease_end_us <= by_us
                    || ends_us
                        .any(|times_us| attempt.times_us.start <= times_us.end && times_us.start <= by_us)
            };
            for report in self.certain_reports(job) {
                let is_replaced = report.token < token && attempt.times_us.end <= report.times_us.start;
                match report.outcome {
                    Some(JobOutcome::Applied) if is_replaced => {
                        found.push((shared, format!("accepts token {} after token {token}", report.token)));
                    }
                    Some(outcome @ (JobOutcome::Fenced | JobOutcome::Finished))
                        if report.token == token && !may_have_ended(report.times_us.end) =>
                    {
                        found.push((lost, format!("is {outcome:?} within the lease of token {token}")));
                    }
                    _ => {}
                }
            }
        }
    }

    fn check_attempts(&self, job: &JobHistory, found: &mut Vec<Finding>) {
        for attempt in self.certain_attempts(job) {
            let (token, due_us) = (attempt.job.token, self.next_take_us(job, attempt));
            let is_taken_back =
                job.reports.iter().any(|it| it.token == token && it.may_have_applied() && it.takes_back());
            for later in self.certain_attempts(job).filter(|later| later.job.token > token) {
                if later.times_us.end < due_us {
                    found.push((early, format!("is not due before {due_us} us, but has {later:?}")));
                }
                let is_between =
                    |it: &Times| attempt.times_us.start <= it.end && it.start <= later.times_us.end;
                if later.number < attempt.number + u32::from(!is_taken_back)
                    && !self.returns(job).any(is_between)
                {
                    found.push((forgotten, format!("has attempt {} after {}", later.number, attempt.number)));
                }
            }
            if attempt.number > self.attempts_max(job)
                && self.is_certain(&job.appended_us)
                && self.runs(&attempt.job).next().is_none()
            {
                found.push((forgotten, format!("exceeds attempts_max with attempt {}", attempt.number)));
            }
        }
    }

    /// Only a failure and an ended lease use up an attempt. An attempt that no worker has seen lasts a whole lease.
    fn check_used_attempts(&self, job: &JobHistory, found: &mut Vec<Finding>) {
        for attempt in &job.attempts {
            let previous = job.previous(attempt);
            let since_us = previous.map_or(job.appended_us.start, |previous| previous.times_us.start);
            let used = previous.map_or(0, |previous| {
                let own = || job.reports.iter().filter(|report| report.token == previous.job.token);
                let fails =
                    |it: &Report| matches!(it.action, JobAction::Fail { .. } | JobAction::Reject { .. });
                let is_free = own().any(|it| it.takes_back() && it.outcome == Some(JobOutcome::Applied))
                    && !own().any(|it| fails(it) && it.may_have_applied());
                previous.number - u32::from(is_free)
            });
            let leaps = self.leaps_from(since_us).filter(|(at_us, _)| *at_us <= attempt.times_us.end).count();
            let unseen =
                attempt.times_us.end.saturating_sub(since_us) / shortest_us(self.lease_ms) + leaps as u64;
            if self.is_certain(&(since_us..attempt.times_us.end))
                && u64::from(attempt.number) > u64::from(used) + unseen + 1
            {
                found.push((forgotten, format!("has attempt {} after {used} used attempts", attempt.number)));
            }
        }
    }

    /// The first attempt that a worker has seen, if it is certain that no take has had the job before.
    pub(super) fn first_start<'a>(&self, job: &'a JobHistory) -> Option<&'a Attempt> {
        let first = job.attempts.iter().min_by_key(|attempt| attempt.job.token)?;
        let Attempt { job: taken, times_us, .. } = first;
        let is_undone = |(at, offsets): &(_, Range<u64>)| *at == taken.at && offsets.contains(&taken.offset);
        let is_first = first.number == 1
            && self.is_certain(&(job.appended_us.start..times_us.end))
            && !self.history.undone.iter().any(is_undone)
            && self.runs(taken).chain(self.returns(job)).all(|it| it.start > times_us.end);
        is_first.then_some(first)
    }

    /// Without keys, a new job that a take has passed over precedes the jobs of its partition that become ready later.
    fn check_turn(&self, job: &JobHistory, found: &mut Vec<Finding>) {
        if self.has_earlier_rules || self.may_reshard || self.has_keys {
            return;
        }
        let Some(Attempt { job: taken, times_us, .. }) = self.first_start(job) else { return };
        let earlier = || {
            let all =
                self.history.jobs.values().flat_map(|other| other.attempts.iter().map(move |it| (other, it)));
            all.filter(|(_, it)| {
                it.job.at == taken.at && it.job.token < taken.token && self.is_certain(&it.times_us)
            })
        };
        // A take uses ends of other shards' partitions that it or a recent round has read, so it may not see the job.
        let known_us =
            job.appended_us.end.saturating_add(if self.may_have_shards { BACKLOG_MS_MAX * MS } else { 0 });
        let passing = earlier().filter(|(_, it)| !it.is_repeated && it.times_us.start >= known_us);
        let Some(passed_us) = passing.map(|(_, it)| it.times_us.end).min() else { return };
        let sees_job = |it: &Attempt| !self.may_have_shards || it.times_us.start >= known_us;
        for (other, attempt) in
            earlier().filter(|(_, it)| sees_job(it) && self.runs(&it.job).next().is_none())
        {
            let previous =
                other.previous(attempt).filter(|it| self.is_certain(&(it.times_us.start..times_us.end)));
            if let Some(ready_us) =
                previous.map(|it| self.next_take_us(other, it)).filter(|us| *us > passed_us)
            {
                let problem = format!(
                    "was passed over at {passed_us} us, but {attempt:?} was not ready before {ready_us} us"
                );
                found.push((overtaken, problem));
            }
        }
    }

    /// The earliest time at which another take may follow an attempt.
    fn next_take_us(&self, job: &JobHistory, attempt: &Attempt) -> u64 {
        let backoff_ms = self.contracts[job.stream].backoff_ms(attempt.number, &RuleSet::Sixth.limits()) / 2;
        let is_own = |report: &&Report| report.token == attempt.job.token && report.may_have_applied();
        // The possible ends of the attempt, each with its time and its wait.
        let mut ends = Vec::from_iter(job.reports.iter().filter(is_own).filter_map(|report| {
            let wait_ms = match report.action {
                JobAction::Ack | JobAction::Renew => return None,
                JobAction::Release | JobAction::Undo { .. } => Some(0),
                JobAction::Snooze { delay_ms } | JobAction::SnoozeKey { delay_ms } => Some(delay_ms),
                JobAction::Fail { delay_ms, .. } => delay_ms.or(Some(backoff_ms)),
                JobAction::Reject { .. } => None,
            };
            Some((report.times_us.start, wait_ms))
        }));
        let applied = Vec::from_iter(self.certain_reports(job).filter(is_own));
        if applied.iter().all(|report| report.action == JobAction::Renew) {
            let leased_us = applied.iter().map(|it| it.times_us.start).fold(attempt.times_us.start, u64::max);
            ends.push((self.end_us(leased_us, self.lease_ms), Some(backoff_ms)));
        }
        let runs = self.runs(&attempt.job).chain(self.returns(job));
        let runs = runs.filter(|times_us| times_us.end >= attempt.times_us.start);
        let run_us = runs.map(|times_us| times_us.start).min().unwrap_or(u64::MAX);
        let due_us = |&(ended_us, wait_ms): &(u64, Option<u64>)| {
            wait_ms.map_or(u64::MAX, |wait_ms| self.end_us(ended_us, wait_ms)).min(run_us.max(ended_us))
        };
        ends.iter().map(due_us).min().unwrap_or(u64::MAX)
    }

    fn check_finish(&self, job: &JobHistory, found: &mut Vec<Finding>) {
        if self.finishes(job).count() > 1 {
            found.push((repeated, "is finished twice".to_owned()));
        }
        let seen = self.certain_reports(job).filter(|report| report.outcome == Some(JobOutcome::Finished));
        let finishes = self.finishes(job).map(|(times_us, _)| times_us).chain(seen.map(|it| &it.times_us));
        let finished_us = finishes.map(|times_us| times_us.end).min().unwrap_or(u64::MAX);
        for Attempt { job: taken, times_us, .. } in self.certain_attempts(job) {
            if finished_us < times_us.start {
                found.push((
                    repeated,
                    format!("gets token {} after its end at {finished_us} us", taken.token),
                ));
            }
            if let Some(passed) = self.commit_above(&taken.at, taken.offset, times_us) {
                found.push((lost, format!("was unfinished below the committed offset {passed}")));
            }
        }
    }

    fn check_end(&self, number: i64, job: &JobHistory, effects: &JobEffects, found: &mut Vec<Finding>) {
        let (counter, dead) =
            (effects.counters.get(&number).copied().unwrap_or(0), effects.dead.get(&number));
        let letters = effects.letters.get(&number).map_or(&[][..], Vec::as_slice);
        let possible = || job.reports.iter().filter(|report| report.may_have_applied());
        // A recovery may keep an increment, and lose its ack and idempotency key in another shard. A retry then runs again.
        let splits = |times_us: &Times| {
            let is_repeated = |era: &&KeptState| era.at_us < times_us.end && era.may_have_split(times_us);
            if self.may_have_shards { self.eras.iter().filter(is_repeated).count() as i64 } else { 0 }
        };
        let counted: i64 = possible().filter(|it| it.is_counted).map(|it| 1 + splits(&it.times_us)).sum();
        if counter > counted || counter == 0 && self.finishes(job).any(|(_, is_counted)| is_counted) {
            found.push((miscounted, format!("has the counter {counter}")));
        }
        // Without a cut, one shard can keep a job's end whose record, counter or letter another shard has lost or moved.
        if self.may_have_split(job.appended_us.start) {
            return;
        }
        let others =
            self.finishes(job).filter(|(_, is_counted)| !is_counted).count() + usize::from(dead.is_some());
        if counter > 1 || counter == 1 && others > 0 {
            found.push((miscounted, format!("has the counter {counter}, and {others} other ends")));
        } else if others > 1 {
            found.push((repeated, format!("has {others} ends")));
        }
        let lacks_letter =
            dead.is_some() && letters.is_empty() && self.contracts[job.stream].dead_letter.is_some();
        if lacks_letter || letters.len() > 1 + self.returns(job).count() {
            found.push((repeated, format!("has the letters {letters:?}, but needs one for each death")));
        }
        let is_rejected = possible().any(|report| matches!(report.action, JobAction::Reject { .. }));
        let (max, deaths) = (self.attempts_max(job), Vec::from_iter(letters.iter().chain(dead)));
        if !is_rejected && deaths.iter().any(|attempts| **attempts < max) {
            found.push((lost, format!("has died after {deaths:?} of {max} attempts")));
        }
        let is_acked = possible().any(|report| report.action == JobAction::Ack && !report.is_counted);
        let has_died = dead.is_some() || self.has_earlier_rules && !letters.is_empty();
        let is_cancelled = !job.cancels_us.is_empty() || self.history.flow.cancels_of(job).next().is_some();
        let has_end = is_acked || counter > 0 || has_died || is_cancelled;
        if !has_end && self.is_certain(&job.appended_us) {
            found
                .push((lost, "is not dead, and gone without an ack, a counter or a cancellation".to_owned()));
        }
    }
}
