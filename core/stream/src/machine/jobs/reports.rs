//! The end of an attempt: by a worker's report, or by the end of its lease.

use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::{
    Contract, JobAction, JobOutcome, JobReport, JobSpan, JobState, JobToken, Refusal, RuleSet, Worked,
    machine::{
        Machine, Step,
        schema::{Place, Queue, Timer, key},
    },
};

/// Jobs whose leases one timer ends. Each gets its own rows.
const EXPIRED_PER_STEP: usize = 256;
/// Interval at which the queue of a stream that is being restored checks for its end, in milliseconds.
const HIDDEN_PAUSE_MS: u64 = 1_000;
/// The error of an attempt without a report.
const LEASE_ENDED: &str = "the lease ended without a result from the worker";
/// The error of a job that cannot die, since a letter would replace it.
const NO_LETTER: &str =
    "the job has failed, but its record is too large for a dead letter; finish or cancel it";

impl JobSpan {
    /// Half to all of a time, as the first job's offset and token decide.
    pub(super) fn jittered(&self, ms: u64) -> u64 {
        ms - xxh3_64_with_seed(&self.offsets.start.to_be_bytes(), self.token) % (ms / 2 + 1)
    }
}

impl Machine<'_> {
    /// Applies the reports for one partition.
    pub(super) fn report(
        &mut self,
        group: &str,
        reports: &[JobReport],
        lease_ms: u64,
        worked: &mut Worked,
    ) -> Step {
        let at = &reports[0].at;
        let Some(stream) = self.stream_with_queue(group, at)? else {
            let offsets = reports.iter().flat_map(|report| report.offsets.clone());
            worked.outcomes.extend(offsets.map(|_| JobOutcome::Fenced));
            return Ok(());
        };
        self.in_queue(group, &stream, at.partition, |machine, queue| {
            let front_ms = machine.front_ms(queue);
            for report in reports {
                let mut offset = report.offsets.start;
                while offset < report.offsets.end {
                    let (outcome, end) = match machine.rows.span_at(queue, offset)? {
                        Some(span) => {
                            machine.apply(&stream.contract, queue, span, (report, offset), lease_ms, front_ms)
                        }
                        None if offset < queue.next && machine.has_issued(queue, report.token) => {
                            (JobOutcome::Finished, offset + 1)
                        }
                        None => (JobOutcome::Fenced, offset + 1),
                    };
                    worked.outcomes.extend((offset..end).map(|_| outcome));
                    offset = end;
                }
            }
            machine.offer_dying(&stream, queue, worked)
        })
    }

    /// A turn before all others: for jobs that have reached no worker, and for those that an operator runs.
    pub(super) fn front_ms(&self, queue: &Queue) -> u64 {
        if self.rules < RuleSet::Sixth {
            return self.head.clock_ms;
        }
        let arrived = queue.tail.arrivals.iter().map(|arrival| arrival.due_ms);
        let turns = arrived.chain([queue.due_ms[JobState::Waiting], queue.due_ms[JobState::Retrying]]);
        turns.fold(self.head.clock_ms, u64::min).saturating_sub(1)
    }

    fn has_issued(&self, queue: &Queue, token: u64) -> bool {
        (queue.first_token..=self.head.last_id).contains(&token)
    }

    /// Applies a report to a span's jobs from an offset on. Returns the outcome, and the end of the jobs that have it.
    fn apply(
        &mut self,
        contract: &Contract,
        queue: &mut Queue,
        span: JobSpan,
        (report, offset): (&JobReport, u64),
        lease_ms: u64,
        front_ms: u64,
    ) -> (JobOutcome, u64) {
        let end = match report.action {
            // Each job has its own jitter.
            JobAction::Fail { .. } => offset + 1,
            _ => span.offsets.end.min(report.offsets.end),
        };
        match (&report.action, &span.holder) {
            _ if !span.accepts(report.token) => return (JobOutcome::Fenced, end),
            (JobAction::Ack, _) => {}
            (JobAction::Undo { due_ms }, _) if *due_ms != span.due_ms => return (JobOutcome::Fenced, end),
            // The worker is too late to take the attempt back.
            (JobAction::Release | JobAction::Snooze { .. }, _) if span.state == JobState::Dead => {
                return (JobOutcome::Fenced, end);
            }
            (JobAction::Renew, None) => return (JobOutcome::Fenced, end),
            // The report is a repetition.
            (_, None) => return (JobOutcome::Applied, end),
            (JobAction::Reject { .. }, _)
                if contract.dead_letter.is_none() && self.rules < RuleSet::Sixth =>
            {
                return (JobOutcome::NoDeadLetter, end);
            }
            _ => {}
        }
        let (mut jobs, now_ms) = (self.cut(queue, span, offset..end), self.head.clock_ms);
        let holder = jobs.holder.take();
        let uncounted = jobs.attempts.saturating_sub(1);
        types::planted!(let uncounted = match report.action {
            JobAction::Undo { .. } if has_bug!(UndoUsesAttempt) => jobs.attempts,
            _ => uncounted,
        });
        let jobs = match report.action.clone() {
            JobAction::Ack => return (JobOutcome::Applied, end),
            JobAction::Renew => {
                JobSpan { state: JobState::Running, due_ms: now_ms + lease_ms, holder, ..jobs }
            }
            JobAction::Release => {
                JobSpan { state: JobState::Waiting, due_ms: now_ms, attempts: uncounted, ..jobs }
            }
            JobAction::Undo { .. } => {
                JobSpan { state: JobState::Waiting, due_ms: front_ms, attempts: uncounted, ..jobs }
            }
            JobAction::Snooze { delay_ms } => {
                JobSpan { state: JobState::Retrying, due_ms: now_ms + delay_ms, attempts: uncounted, ..jobs }
            }
            JobAction::Fail { error, delay_ms } => self.failed(contract, jobs, error, delay_ms),
            JobAction::Reject { error } => self.died(contract, JobSpan { error: Some(error), ..jobs }),
        };
        self.add_span(queue, &jobs);
        (JobOutcome::Applied, end)
    }

    /// A job after a failed attempt.
    fn failed(&self, contract: &Contract, job: JobSpan, error: String, delay_ms: Option<u64>) -> JobSpan {
        let (now_ms, error) = (self.head.clock_ms, Some(error));
        if self.is_exhausted(contract, job.attempts) {
            return self.died(contract, JobSpan { error, ..job });
        }
        let due_ms = now_ms
            .saturating_add(delay_ms.unwrap_or_else(|| job.jittered(contract.backoff_ms(job.attempts))));
        JobSpan { state: JobState::Retrying, due_ms, error, ..job }
    }

    /// Lets a dying job wait for another attempt.
    pub(super) fn reprieve(&mut self, group: &str, JobToken { at, offset, token }: &JobToken) -> Step {
        let stream = self.stream_with_queue(group, at)?.ok_or(Refusal::Taken)?;
        self.in_queue(group, &stream, at.partition, |machine, queue| {
            let is_same = |span: &JobSpan| span.state == JobState::Dying && span.token == *token;
            let span = machine.rows.span_at(queue, *offset)?.filter(is_same).ok_or(Refusal::Taken)?;
            let job = machine.cut(queue, span, *offset..offset + 1);
            let backoff_ms = job.jittered(stream.contract.backoff_ms(job.attempts));
            let (due_ms, error) =
                (machine.head.clock_ms.saturating_add(backoff_ms), Some(NO_LETTER.to_owned()));
            machine.add_span(queue, &JobSpan { state: JobState::Retrying, due_ms, error, ..job });
            Ok(())
        })
    }

    /// Ends the leases that are due. The jitter separates the jobs of one take, of which one may have killed the worker.
    /// Their tokens stay valid.
    pub(in crate::machine) fn expire_jobs(&mut self, group: u64, place: Place) -> Step {
        let Some(mut queue) = self.rows.get(&key::queue(group, place))? else { return Ok(()) };
        queue.timer = None;
        match self.rows.stream_by_id(place.0)? {
            Some(stream) => {
                for _ in 0..EXPIRED_PER_STEP {
                    let Some(job) = self.cut_due(&mut queue, JobState::Running, 1)? else { break };
                    types::mark!("job_lease_ended");
                    types::planted!(let job = JobSpan { attempts: job.attempts - u32::from(has_bug!(ExpiryIsFree)), ..job });
                    let job = self.failed(&stream.contract, job, LEASE_ENDED.to_owned(), None);
                    self.add_span(&mut queue, &job);
                }
                self.save_queue(queue)
            }
            None => {
                queue.timer = Some(self.arm(HIDDEN_PAUSE_MS, Timer::Jobs(group, place)));
                self.rows.put(key::queue(group, place), &queue);
                Ok(())
            }
        }
    }
}
