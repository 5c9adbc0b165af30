//! The checks of G-JOBS-FLOW, on the history of a shared group whose jobs have keys.
//!
//! Only starts and leases that a worker has seen count against a limit. A setting counts only while no other value is
//! possible, or else the loosest of the possible values does. A change without a response may apply at any later time.

use std::{collections::BTreeSet, iter::once};

use stream::{FlowChange, JobAction, JobOutcome, JobRate, JobState, Partition, RuleSet};

use super::jobs::{Attempt, JobChecker, JobEffects, JobHistory, Report, Times};
use crate::world::failure::Violation;

/// The number that is a job's key. For a setting, `None` stands for the whole queue.
pub(crate) type Key = Option<u64>;

/// The change of a setting, unless it is known to have failed.
#[derive(Debug)]
pub(crate) struct Setting {
    pub stream: &'static str,
    pub key: Key,
    pub change: FlowChange,
    pub times_us: Times,
}

/// The operator's requests about flow control.
#[derive(Debug, Default)]
pub(crate) struct FlowHistory {
    pub settings: Vec<Setting>,
    /// The cancellations of a key's backlog that may have finished any job.
    pub cancels: Vec<(&'static str, Key, Times)>,
    /// The oldest offset of each key that a list has shown as ready, with waiting jobs only.
    pub ready: Vec<(Partition, u64, Times)>,
}

impl FlowHistory {
    /// The cancellations of a key's backlog that may have met a job.
    pub(super) fn cancels_of<'a>(&'a self, job: &'a JobHistory) -> impl Iterator<Item = &'a Times> {
        let own = self.cancels.iter().filter(|(stream, key, _)| (*stream, *key) == (job.stream, job.key));
        own.map(|(.., times_us)| times_us).filter(|times_us| job.appended_us.start <= times_us.end)
    }
}

/// Returns the value of a change, if it is a change of one certain setting.
type Field<T> = fn(FlowChange) -> Option<T>;

macro_rules! field {
    ($name:ident) => {
        |change| if let FlowChange::$name(value) = change { Some(value) } else { None }
    };
}

fn overlap(one: &Times, other: &Times) -> bool {
    one.start <= other.end && other.start <= one.end
}

/// An attempt that has certainly begun within these times.
#[derive(Debug)]
struct Start<'a> {
    number: i64,
    key: Key,
    attempt: &'a Attempt,
    times_us: Times,
}

/// A time in which a job has certainly run, unless an era has begun since the request for its lease.
#[derive(Debug)]
struct Lease {
    number: i64,
    /// The earliest beginning of the attempt.
    asked_us: u64,
    /// The time at which the take or the renewal was sent.
    sent_us: u64,
    times_us: Times,
}

/// A result that has certainly ended a running attempt, within these times.
struct Ending<'a> {
    job: &'a JobHistory,
    attempt: &'a Attempt,
    action: &'a JobAction,
    times_us: Times,
}

/// The jobs of one key, or of a whole stream.
struct Scope<'a> {
    checker: &'a JobChecker<'a>,
    stream: &'static str,
    key: Key,
    /// By their numbers, which rise from append to append.
    jobs: Vec<(i64, &'a JobHistory)>,
    starts: Vec<Start<'a>>,
    leases: Vec<Lease>,
    endings: Vec<Ending<'a>>,
}

/// Returns the first violation of each rule for each key and each stream.
pub(super) fn violations(checker: &JobChecker<'_>, effects: Option<&JobEffects>) -> Vec<Violation> {
    let mut violations = Vec::new();
    let places = checker.history.jobs.values().flat_map(|job| [(job.stream, None), (job.stream, job.key)]);
    for (stream, key) in BTreeSet::from_iter(places) {
        let scope = Scope::new(checker, stream, key);
        let told = |problem: String| {
            let (settings, eras) = (&checker.history.flow.settings, checker.eras);
            format!("{stream}, key {key:?}: {problem}; settings: {settings:?}; eras: {eras:?}")
        };
        let mut note = |problem: Option<String>, violation: fn(String) -> Violation| {
            violations.extend(problem.map(&told).map(violation));
        };
        note(scope.excess_of_leases(), |it| Violation::safety("running_jobs_keep_limits", it));
        note(scope.excess_of_starts(), |it| Violation::safety("job_starts_keep_rates", it));
        note(scope.start_in_pause(), stopped);
        if key.is_some() {
            note(scope.start_in_snooze(), stopped);
            note(scope.start_past_breaker(), stopped);
            note(scope.start_out_of_order(), |it| Violation::safety("keys_keep_their_order", it));
        } else {
            note(scope.missed_turn(), |it| Violation::safety("keys_get_their_turns", it));
        }
    }
    let keys = effects.into_iter().flat_map(|effects| &effects.keys);
    violations.extend(keys.filter(|key| key.counts[JobState::Running] > 0).map(|key| {
        Violation::safety("keys_free_their_slots", format!("no job runs, but the queue lists {key:?}"))
    }));
    violations
}

fn stopped(message: String) -> Violation {
    Violation::safety("stopped_keys_start_nothing", message)
}

impl<'a> Scope<'a> {
    fn new(checker: &'a JobChecker<'a>, stream: &'static str, key: Key) -> Scope<'a> {
        let (jobs, starts, leases, endings) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
        let mut scope = Scope { checker, stream, key, jobs, starts, leases, endings };
        for (number, job) in &checker.history.jobs {
            if job.stream == stream && (key.is_none() || job.key == key) {
                scope.jobs.push((*number, job));
                for attempt in &job.attempts {
                    scope.add_attempt(*number, job, attempt);
                }
            }
        }
        scope
    }

    fn add_attempt(&mut self, number: i64, job: &'a JobHistory, attempt: &'a Attempt) {
        let (checker, asked_us) = (self.checker, attempt.asked_us);
        let times_us = asked_us..attempt.times_us.end;
        if !checker.is_certain(&times_us) {
            return;
        }
        self.starts.push(Start { number, key: job.key, attempt, times_us });

        let own = job.reports.iter().filter(|it| it.token == attempt.job.token && it.may_have_applied());
        let (renewals, results): (Vec<&Report>, Vec<&Report>) =
            own.partition(|it| it.action == JobAction::Renew);
        let is_applied = |report: &Report| {
            report.outcome == Some(JobOutcome::Applied) && checker.is_certain(&report.times_us)
        };
        let renewed = renewals.iter().filter(|it| is_applied(it)).map(|it| &it.times_us);
        for granted_us in once(&attempt.times_us).chain(renewed) {
            let ends = results.iter().map(|it| &it.times_us).chain(&job.cancels_us);
            let ends_us = ends.filter(|it| it.end >= granted_us.start).map(|it| it.start);
            let until_us = ends_us.fold(checker.end_us(granted_us.start, checker.lease_ms), u64::min);
            let times_us = granted_us.end..until_us;
            self.leases.push(Lease { number, asked_us, sent_us: granted_us.start, times_us });
        }

        // A result also counts as applied if it follows another result, or the job's death.
        let lease_end_us = checker.end_us(attempt.times_us.start, checker.lease_ms);
        if let Some(result) = results.iter().copied().find(|it| is_applied(it))
            && result.times_us.end < lease_end_us
            && results.iter().all(|it| it.action == result.action)
        {
            let sent_us = results.iter().map(|it| it.times_us.start).fold(u64::MAX, u64::min);
            let times_us = sent_us..result.times_us.end;
            self.endings.push(Ending { job, attempt, action: &result.action, times_us });
        }
    }

    fn settings(&self, key: Key) -> impl Iterator<Item = &Setting> {
        let all = self.checker.history.flow.settings.iter();
        all.filter(move |it| (it.stream, it.key) == (self.stream, key))
    }

    /// The values that a setting of the queue, or of an override, may have had within some times.
    fn values<T>(&self, key: Key, times_us: &Times, default: T, field: Field<T>) -> Vec<T> {
        let own = Vec::from_iter(self.settings(key).filter(|it| field(it.change).is_some()));
        let earlier = own
            .iter()
            .filter(|it| it.times_us.end <= times_us.start && self.checker.is_certain(&it.times_us));
        let since_us = earlier.map(|it| it.times_us.start).max();
        let possible = own.iter().filter(|it| overlap(&it.times_us, &(since_us.unwrap_or(0)..times_us.end)));
        possible.filter_map(|it| field(it.change)).chain(since_us.is_none().then_some(default)).collect()
    }

    /// The values that a limit may have had within some times; `None` if it may have been absent.
    fn limits<T: Copy>(&self, times_us: &Times, field: Field<Option<T>>) -> Option<Vec<T>> {
        let mut values = self.values(self.key, times_us, None, field);
        if values.iter().any(Option::is_none) {
            values.retain(Option::is_some);
            values.extend(self.values(None, times_us, None, field));
        }
        values.into_iter().collect()
    }

    fn loosest(&self, times_us: &Times, field: Field<Option<u32>>) -> Option<usize> {
        self.limits(times_us, field)?.into_iter().max().map(|limit| limit as usize)
    }

    fn is_ordered(&self, times_us: &Times) -> bool {
        self.limits::<bool>(times_us, field!(KeyOrder)).is_some_and(|values| !values.contains(&false))
    }

    fn is_fair(&self, times_us: &Times) -> bool {
        !self.values(None, times_us, true, field!(Fair)).contains(&false)
    }

    /// The rate, if only one is possible within some times. A change of the rate can refill the bucket.
    fn rate(&self, times_us: &Times) -> Option<JobRate> {
        let field: Field<Option<JobRate>> = if self.key.is_some() { field!(KeyRate) } else { field!(Rate) };
        let rates = self.limits(times_us, field)?;
        rates.first().copied().filter(|first| rates.iter().all(|rate| rate == first))
    }

    /// The requests that may have ended the key's snooze, and closed its breaker.
    fn resumes(&self) -> impl Iterator<Item = &Times> {
        self.settings(self.key).filter(|it| it.change == FlowChange::Paused(false)).map(|it| &it.times_us)
    }

    /// The requests that may have finished a job.
    fn finishes(&self, job: &'a JobHistory) -> Vec<&'a Times> {
        let acks = job.reports.iter().filter(|it| it.action == JobAction::Ack && it.may_have_applied());
        let of_key = self.checker.history.flow.cancels_of(job);
        acks.map(|it| &it.times_us).chain(&job.cancels_us).chain(of_key).collect()
    }

    /// The leases that have certainly lasted through some times.
    fn leases_through(&self, times_us: &Times) -> Vec<&Lease> {
        let lasts = |lease: &&Lease| {
            lease.times_us.start <= times_us.start
                && times_us.end < lease.times_us.end
                && self.checker.is_certain(&(lease.sent_us..times_us.end))
        };
        self.leases.iter().filter(lasts).collect()
    }

    /// Among the jobs that run at one time, the last to start or to be revived has needed a free slot.
    fn excess_of_leases(&self) -> Option<String> {
        self.leases.iter().find_map(|lease| {
            let now_us = lease.times_us.start;
            let running = self.leases_through(&(now_us..now_us));
            let times_us = running.iter().map(|it| it.asked_us).min()?..now_us;
            let limit = match self.key {
                None => self.loosest(&times_us, field!(Concurrency))?,
                Some(_) if self.is_ordered(&times_us) => 1,
                Some(_) => self.loosest(&times_us, field!(KeyConcurrency))?,
            };
            let count = BTreeSet::from_iter(running.iter().map(|it| it.number)).len();
            (count > limit).then(|| format!("{count} jobs run at {now_us} us, above {limit}: {running:?}"))
        })
    }

    fn excess_of_starts(&self) -> Option<String> {
        self.starts.iter().find_map(|first| {
            let (from_us, rate) = (first.times_us.start, self.rate(&first.times_us)?);
            let later = self.starts.iter().filter(|it| it.times_us.start >= from_us);
            let mut ends_us = Vec::from_iter(later.map(|it| it.times_us.end));
            ends_us.sort_unstable();
            let (jobs, per_s) = (u64::from(rate.jobs), u64::from(rate.per_s));
            let bucket = (jobs / per_s).max(1);
            ends_us.into_iter().zip(1u64..).find_map(|(end_us, count)| {
                let (refill_ms, times_us) =
                    (count.saturating_sub(bucket) * per_s * 1_000 / jobs, from_us..end_us);
                let is_early = end_us < self.checker.end_us(from_us, refill_ms)
                    && self.checker.is_certain(&times_us)
                    && self.rate(&times_us) == Some(rate);
                is_early.then(|| format!("{count} jobs start within {times_us:?}, under {rate:?}"))
            })
        })
    }

    fn start_in_pause(&self) -> Option<String> {
        let is_paused =
            |times_us: &Times| !self.values(self.key, times_us, false, field!(Paused)).contains(&false);
        self.starts.iter().find(|it| is_paused(&it.times_us)).map(|start| format!("{start:?} is in a pause"))
    }

    fn start_in_snooze(&self) -> Option<String> {
        self.endings.iter().find_map(|snooze| {
            let JobAction::SnoozeKey { delay_ms } = *snooze.action else { return None };
            let until_us = self.checker.end_us(snooze.times_us.start, delay_ms);
            // A job without a label takes its snooze with it.
            let mut excuses = self.finishes(snooze.job);
            excuses.extend(self.checker.runs(&snooze.attempt.job));
            let is_early = |start: &&Start<'_>| {
                let times_us = snooze.times_us.start..start.times_us.end;
                start.attempt.job.at == snooze.attempt.job.at
                    && snooze.times_us.end <= start.times_us.start
                    && start.times_us.end < until_us
                    && self.checker.is_certain(&times_us)
                    && self.is_fair(&times_us)
                    && !excuses.iter().any(|it| overlap(it, &times_us))
                    && !self.resumes().any(|it| overlap(it, &times_us))
            };
            let start = self.starts.iter().find(is_early)?;
            Some(format!("{start:?} is in the snooze of {:?} until {until_us} us", snooze.attempt))
        })
    }

    /// The times of the last failure before a start, if the breaker has certainly been open from there to the start.
    fn opening_before(&self, start: &Start<'_>) -> Option<Times> {
        // A key without jobs may forget its failures, so a cancellation counts like an `ack`.
        let finishes = self.jobs.iter().flat_map(|(_, job)| self.finishes(job)).cloned();
        let closings = finishes.chain(self.resumes().cloned()).filter(|it| it.start <= start.times_us.end);
        let closed_us = closings.map(|it| it.end).max().unwrap_or(0);
        let failures = Vec::from_iter(self.endings.iter().filter(|it| {
            matches!(it.action, JobAction::Fail { .. })
                && closed_us < it.times_us.start
                && it.times_us.end <= start.times_us.start
        }));
        // A job that has started before any limit of keys has no label, and its failure does not count.
        let times_us = failures.iter().map(|it| it.attempt.asked_us).min()?..start.times_us.end;
        let is_open = self.checker.is_certain(&times_us)
            && failures.len() >= self.loosest(&times_us, field!(KeyBreaker))?;
        let sent_us = failures.iter().map(|it| it.times_us.start).max()?;
        is_open.then_some(sent_us..failures.iter().map(|it| it.times_us.end).max()?)
    }

    /// A probe runs alone, and at least the first backoff after the last failure and the last probe.
    fn start_past_breaker(&self) -> Option<String> {
        let backoff_ms = self.checker.contracts[self.stream].backoff_ms(1, &RuleSet::Sixth.limits());
        self.starts.iter().find_map(|start| {
            let opening_us = self.opening_before(start)?;
            let other_probes = self.starts.iter().filter(|it| {
                !std::ptr::eq(*it, start)
                    && opening_us.end <= it.times_us.start
                    && it.times_us.end <= start.times_us.end
            });
            // Either of two probes may be the earlier one.
            let probes_us = other_probes.map(|it| it.times_us.start.min(start.times_us.start));
            let due_us = self.checker.end_us(probes_us.fold(opening_us.start, u64::max), backoff_ms);
            let running = self.leases_through(&start.times_us);
            (start.times_us.end < due_us || !running.is_empty()).then(|| {
                format!("{start:?} passes an open breaker, with a probe due at {due_us} us and {running:?}")
            })
        })
    }

    /// A job that was appended under order has had no start without it.
    fn start_out_of_order(&self) -> Option<String> {
        let checker = self.checker;
        // Earlier rules also finish a job by its dead letter, or by its age.
        let stays = |job: &JobHistory| {
            !checker.has_earlier_rules
                && checker.is_certain(&job.appended_us)
                && !checker.may_have_split(job.appended_us.start)
        };
        let kept = self.jobs.iter().filter(|(_, job)| stays(job));
        let earliest_ends = Vec::from_iter(kept.map(|(number, job)| {
            (*number, self.finishes(job).iter().map(|it| it.start).fold(u64::MAX, u64::min))
        }));
        self.starts.iter().find_map(|start| {
            let times_us = checker.history.jobs[&start.number].appended_us.start..start.times_us.end;
            let (earlier, _) = earliest_ends
                .iter()
                .find(|(number, end_us)| *number < start.number && *end_us > times_us.end)?;
            self.is_ordered(&times_us).then(|| {
                format!("{start:?} precedes the end of job {earlier}: {:?}", checker.history.jobs[earlier])
            })
        })
    }

    /// A key that has only untried jobs stays ready until its oldest job starts. The tokens tell the order of the takes.
    /// Jobs without a key may get a turn after each key, so their turns do not count against it.
    fn missed_turn(&self) -> Option<String> {
        let checker = self.checker;
        let firsts = self.jobs.iter().filter(|_| !checker.may_reshard);
        firsts.filter_map(|(_, job)| Some((*job, checker.first_start(job)?))).find_map(|(job, first)| {
            let precedes = |it: &Attempt| it.job.at == first.job.at && it.job.token < first.job.token;
            let of_key = self.jobs.iter().filter(|(_, other)| other.key == job.key);
            if of_key
                .flat_map(|(_, it)| &it.attempts)
                .any(|it| precedes(it) && it.job.offset > first.job.offset)
            {
                return None;
            }
            let mut lists = checker.history.flow.ready.iter();
            let (.., listed_us) = lists.find(|(at, offset, listed_us)| {
                let times_us = listed_us.start..first.times_us.end;
                (at, *offset) == (&first.job.at, first.job.offset)
                    && job.appended_us.start <= listed_us.start
                    && checker.is_certain(&times_us)
                    && self.is_fair(&times_us)
                    && !self
                        .settings(None)
                        .chain(self.settings(job.key))
                        .any(|it| overlap(&it.times_us, &times_us))
            })?;
            let served = self
                .starts
                .iter()
                .filter(|it| it.key.is_some() && it.key != job.key)
                .filter(|it| precedes(it.attempt) && listed_us.end <= it.times_us.start);
            let services =
                Vec::from_iter(BTreeSet::from_iter(served.map(|it| (it.key, it.attempt.job.token))));
            let twice = services.windows(2).find(|pair| pair[0].0 == pair[1].0)?;
            Some(format!("key {:?} was ready at {listed_us:?}, but {twice:?} precede {first:?}", job.key))
        })
    }
}
