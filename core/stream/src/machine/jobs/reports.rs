//! The end of an attempt: by a worker's report, by an ack in a transaction, or by the end of its lease.

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::schema::{Queue, Span, key};
use super::{SharedGroup, dead::is_exhausted};
use crate::machine::base::{Entry, Place, Read, Step, Timer, require};
use crate::machine::catalog;
use crate::{Contract, JobAction, JobOutcome, JobReport, JobState, JobToken, Refusal, RuleSet, Worked};

/// Jobs whose leases one timer ends. Each gets its own rows.
pub const EXPIRED_PER_STEP: usize = 256;
/// Interval at which the queue of a stream that is being restored checks for its end, in milliseconds.
pub const HIDDEN_PAUSE_MS: u64 = 1_000;
/// The error of an attempt without a report.
pub const LEASE_ENDED: &str = "the lease ended without a result from the worker";

/// The times that a request's reports give to their jobs.
#[derive(Clone, Copy)]
struct Times {
    lease_ms: u64,
    /// All jobs that the request returns to the front get the same turn, and so keep the order of their offsets.
    front_ms: u64,
}

impl Span {
    /// Half to all of a time, as the first job's offset and token decide. Replicas share no other randomness.
    pub(super) fn jittered(&self, ms: u64) -> u64 {
        ms - xxh3_64_with_seed(&self.offsets.start.to_be_bytes(), self.token) % (ms / 2 + 1)
    }

    /// The job while it waits for its next attempt: for `delay_ms`, or else for its backoff.
    pub(super) fn retrying(self, entry: &Entry<'_>, contract: &Contract, delay_ms: Option<u64>) -> Span {
        let backoff_ms = || self.jittered(contract.backoff_ms(self.attempts, &entry.rules.limits()));
        let due_ms = entry.head.clock_ms.saturating_add(delay_ms.unwrap_or_else(backoff_ms));
        Span { state: JobState::Retrying, due_ms, ..self }
    }

    /// The job after a failed attempt.
    fn failed(self, entry: &Entry<'_>, contract: &Contract, error: String, delay_ms: Option<u64>) -> Span {
        let job = Span { error: Some(error), ..self };
        match is_exhausted(entry, contract, job.attempts) {
            true => job.died(entry, contract),
            false => job.retrying(entry, contract, delay_ms),
        }
    }
}

impl SharedGroup<'_, '_> {
    /// Applies the reports for one partition. Each offset gets its own outcome, and none fails the request.
    pub(super) fn report(&mut self, reports: &[JobReport], lease_ms: u64, worked: &mut Worked) -> Step {
        // The caller splits a request into runs of one partition, and no run is empty.
        let at = &reports[0].at;
        let Some(stream) = self.stream_with_queue(at)? else {
            let offsets = reports.iter().flat_map(|report| report.offsets.clone());
            worked.outcomes.extend(offsets.map(|_| JobOutcome::Fenced));
            return Ok(());
        };
        self.in_queue(&stream, at.partition, |entry, queue| {
            let times = Times { lease_ms, front_ms: queue.front_ms(entry) };
            for report in reports {
                // A finished job has no row with its token, so any token of this queue counts as a repetition.
                let is_issued = (queue.first_token..=entry.head.last_id).contains(&report.token);
                let mut offset = report.offsets.start;
                while offset < report.offsets.end {
                    let (outcome, end) = match queue.span_at(entry, offset)? {
                        Some(span) => queue.apply(entry, &stream.contract, span, report, offset, times)?,
                        None if offset < queue.next && is_issued => (JobOutcome::Finished, offset + 1),
                        None => (JobOutcome::Fenced, offset + 1),
                    };
                    worked.outcomes.extend((offset..end).map(|_| outcome));
                    offset = end;
                }
            }
            Ok(queue.offer_dying(entry, &stream, worked)?)
        })
    }

    /// Finishes a job as a step of a transaction. A finished job fails it too, so that its effects happen once.
    pub fn ack_in_transaction(mut self, job: &JobToken) -> Step {
        let ack = |entry: &mut Entry<'_>, queue: &mut Queue| {
            let acked = queue.cut_one(entry, job.offset, |span| span.accepts(job.token))?;
            acked.iter().try_for_each(|job| queue.note_ack(entry, job))?;
            Step::Ok(acked.is_some())
        };
        let stream = self.stream_with_queue(&job.at)?;
        let is_acked = stream.map_or(Ok(false), |stream| self.in_queue(&stream, job.at.partition, ack))?;
        require(is_acked || has_bug!(AckOutsideDecision), Refusal::JobFenced)
    }
}

impl Queue {
    /// Applies a report to a span's jobs from an offset on. Returns the outcome, and the end of the jobs that have it.
    fn apply(
        &mut self,
        entry: &mut Entry<'_>,
        contract: &Contract,
        span: Span,
        report: &JobReport,
        offset: u64,
        Times { lease_ms, front_ms }: Times,
    ) -> Read<(JobOutcome, u64)> {
        let end = match report.action {
            // Each job has its own jitter.
            JobAction::Fail { .. } => offset + 1,
            _ => span.offsets.end.min(report.offsets.end),
        };
        if let Some(outcome) = outcome_without_effect(entry, contract, &span, report) {
            return Ok((outcome, end));
        }
        let revives = report.action == JobAction::Renew && span.state != JobState::Running;
        if revives && !self.may_revive(entry, &span, end - offset)? {
            types::mark!("renewal_lacked_slot");
            return Ok((JobOutcome::Fenced, end));
        }
        let mut jobs = self.cut(entry, span, offset..end)?;
        let holder = jobs.holder.take();
        let now_ms = entry.head.clock_ms;
        // A worker that gives a job back has not tried it.
        let attempts = jobs.attempts.saturating_sub(1);
        types::planted!(let attempts = match report.action {
            JobAction::Undo { .. } if has_bug!(UndoUsesAttempt) => jobs.attempts,
            _ => attempts,
        });
        let jobs = match report.action.clone() {
            JobAction::Ack => return self.note_ack(entry, &jobs).map(|()| (JobOutcome::Applied, end)),
            JobAction::Renew => Span { state: JobState::Running, due_ms: now_ms + lease_ms, holder, ..jobs },
            JobAction::Release => Span { state: JobState::Waiting, due_ms: now_ms, attempts, ..jobs },
            JobAction::Undo { .. } => {
                // No worker has the token, so the jobs count as untried again: for their keys, and as unique jobs.
                let token = if attempts == 0 && entry.rules >= RuleSet::Sixth { 0 } else { jobs.token };
                Span { state: JobState::Waiting, due_ms: front_ms, attempts, token, ..jobs }
            }
            JobAction::Snooze { delay_ms } => {
                Span { attempts, ..jobs }.retrying(entry, contract, Some(delay_ms))
            }
            JobAction::SnoozeKey { delay_ms } => {
                self.snooze_key(entry, Span { attempts, ..jobs }.retrying(entry, contract, Some(delay_ms)))?
            }
            JobAction::Fail { error, delay_ms } => {
                self.note_failure(entry, contract, &jobs)?;
                jobs.failed(entry, contract, error, delay_ms)
            }
            JobAction::Reject { error } => Span { error: Some(error), ..jobs }.died(entry, contract),
        };
        self.add(entry, &jobs).map(|()| (JobOutcome::Applied, end))
    }
}

/// The outcome of a report that leaves its jobs as they are.
fn outcome_without_effect(
    entry: &Entry<'_>,
    contract: &Contract,
    span: &Span,
    report: &JobReport,
) -> Option<JobOutcome> {
    // Before the sixth rules, only its letter remains of a dead job. A rejection without a letter would lose the job.
    let keeps_no_dead = contract.dead_letter.is_none() && entry.rules < RuleSet::Sixth;
    match (&report.action, &span.holder) {
        _ if !span.accepts(report.token) => Some(JobOutcome::Fenced),
        // The work is done, so an ack counts in every state, until another take fences it.
        (JobAction::Ack, _) => None,
        (JobAction::Undo { due_ms }, _) if *due_ms != span.due_ms => Some(JobOutcome::Fenced),
        // The worker is too late to take the attempt back.
        (JobAction::Release | JobAction::Snooze { .. } | JobAction::SnoozeKey { .. }, _)
            if span.state == JobState::Dead =>
        {
            Some(JobOutcome::Fenced)
        }
        (JobAction::Renew, None) => Some(JobOutcome::Fenced),
        // The report is a repetition.
        (_, None) => Some(JobOutcome::Applied),
        (JobAction::Reject { .. }, _) if keeps_no_dead => Some(JobOutcome::NoDeadLetter),
        _ => None,
    }
}

/// Ends the leases that are due. The jitter separates the jobs of one take, of which one may have killed the worker.
/// Their tokens stay valid. The queue's keys and its skipped spans have the same timer.
pub fn run_timer(entry: &mut Entry<'_>, group: u64, place: Place) -> Step {
    let Some(mut queue) = entry.get(&key::queue(group, place))? else { return Ok(()) };
    let Some(stream) = catalog::by_id(entry, place.0)? else {
        queue.timer = Some(entry.arm(HIDDEN_PAUSE_MS, Timer::Jobs(group, place)));
        entry.rows.put(key::queue(group, place), &queue);
        return Ok(());
    };
    queue.timer = None;
    queue.remove_skipped(entry)?;
    for _ in 0..EXPIRED_PER_STEP {
        let Some(job) = queue.cut_due(entry, JobState::Running, 1)? else { break };
        if queue.is_skipped(&job) {
            continue;
        }
        types::mark!("job_lease_ended");
        types::planted!(let job = Span { attempts: job.attempts - u32::from(has_bug!(ExpiryIsFree)), ..job });
        queue.add(entry, &job.failed(entry, &stream.contract, LEASE_ENDED.to_owned(), None))?;
    }
    queue.wake_keys(entry)?;
    queue.review_keys(entry)?;
    Ok(queue.save(entry)?)
}
