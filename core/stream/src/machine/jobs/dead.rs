//! Dead jobs. A dead job keeps its span, and so its record, until an operator returns or cancels it. A dead letter only
//! tells of it. Before the sixth set of rules, the letter replaces the job.

use std::collections::BTreeMap;

use crate::{
    ChangeResult, Contract, JobSpan, JobState, JobToken, Partition, Refusal, RuleSet, Stream,
    limits::{JOB_ATTEMPTS_DEFAULT, JOBS_MAX},
    machine::{
        Machine, Step,
        rows::Rows,
        schema::{Group, Queue, key},
    },
};

/// Most dead spans that one entry or query passes on its way to the lowest living job.
const PASSED_PER_STEP: usize = 256;

impl Rows<'_> {
    /// The lowest offset from `from` on that is neither finished nor dead. Behind many dead jobs, it is a lower bound.
    pub(super) fn first_living(&self, queue: &Queue, from: u64) -> Step<u64> {
        let mut from = from.max(queue.tail.living_from);
        for _ in 0..PASSED_PER_STEP {
            match self.span_from(queue, from)? {
                Some(span) if span.state == JobState::Dead => from = span.offsets.end,
                span => return Ok(span.map_or(queue.next, |span| span.offsets.start).max(from)),
            }
        }
        Ok(from)
    }

    /// Refuses a stream that only gets the dead letters of a group's jobs.
    fn check_origin(&self, group: &Group, letters: &Stream) -> Step {
        for (id, _) in &group.streams {
            let origin = self.stream_by_id(*id)?;
            if let Some(origin) = origin.filter(|it| it.contract.dead_letter.as_ref() == Some(&letters.name))
            {
                return Err(Refusal::Invalid(format!(
                    "stream {:?} has only copies of dead jobs; name the jobs' own stream, {:?}",
                    letters.name, origin.name
                ))
                .into());
            }
        }
        Ok(())
    }
}

impl Machine<'_> {
    /// Whether a job that has failed this number of attempts gets no other.
    pub(super) fn is_exhausted(&self, contract: &Contract, attempts: u32) -> bool {
        let default = (self.rules >= RuleSet::Sixth).then_some(JOB_ATTEMPTS_DEFAULT);
        contract.attempts_max.or(default).is_some_and(|max| attempts >= max)
    }

    /// Jobs after their last attempt. They are dying while their letters are due.
    pub(super) fn died(&self, contract: &Contract, jobs: JobSpan) -> JobSpan {
        if contract.dead_letter.is_none() && self.rules >= RuleSet::Sixth {
            return self.dead(jobs);
        }
        JobSpan { state: JobState::Dying, due_ms: self.head.clock_ms, ..jobs }
    }

    pub(super) fn dead(&self, jobs: JobSpan) -> JobSpan {
        JobSpan { state: JobState::Dead, due_ms: self.head.clock_ms, holder: None, ..jobs }
    }

    /// Ends the dying of a job whose letter the entry appends.
    pub(in crate::machine) fn finish_dying(&mut self, group: &str, job: &JobToken) -> Step {
        let stream = self.stream_with_queue(group, &job.at)?.ok_or(Refusal::Taken)?;
        self.in_queue(group, &stream, job.at.partition, |machine, queue| {
            let span = machine.rows.span_at(queue, job.offset)?;
            let span = span.filter(|span| span.accepts(job.token) && span.state == JobState::Dying);
            let job = machine.cut(queue, span.ok_or(Refusal::Taken)?, job.offset..job.offset + 1);
            if machine.rules >= RuleSet::Sixth {
                machine.add_span(queue, &machine.dead(job));
            }
            Ok(())
        })
    }

    /// Raises the queue's bound for its living jobs.
    pub(super) fn pass_dead(&self, queue: &mut Queue) -> Step {
        queue.tail.living_from = match (queue.counts[JobState::Dead], queue.tail.living_from) {
            (0, _) => 0,
            _ if queue.counts.living() == 0 => queue.next,
            (_, 0) => self.rows.first_living(queue, self.rows.progress(queue.group, queue.place)?.next())?,
            (_, from) => self.rows.first_living(queue, from)?,
        };
        Ok(())
    }

    /// Makes one dead job of a stream waiting, or those that have died first.
    pub(super) fn return_jobs(
        &mut self,
        group: &str,
        name: &str,
        job: Option<(u32, u64)>,
    ) -> Step<ChangeResult> {
        let (row, stream) = (self.rows.shared_group(group)?, self.rows.stream(name)?);
        let queues = self.rows.take(key::queue(row.id, (stream.id, 0)).onwards(2), usize::MAX)?;
        if queues.iter().all(|(_, queue)| !queue.has_workers) {
            self.rows.check_origin(&row, &stream)?;
        }
        if let Some((partition, offset)) = job {
            self.rows.any_partition(&Partition::new(name, partition))?;
            let has_queue = queues.iter().any(|(_, queue)| queue.place.1 == partition);
            let is_returned = has_queue
                && self.in_queue(group, &stream, partition, |machine, queue| {
                    machine.return_one(queue, offset)
                })?;
            return Ok(ChangeResult::JobsReturned { count: is_returned.into(), more: false });
        }
        // Jobs that die again thus follow all others, and a series of returns reaches every job.
        let (mut firsts, mut count) = (BTreeMap::new(), 0);
        for (_, queue) in &queues {
            let first = self.rows.first_turn(queue, JobState::Dead)?;
            firsts.extend(first.map(|turn| ((turn.due_ms, queue.place.1), turn)));
        }
        while count < JOBS_MAX
            && let Some(((_, partition), turn)) = firsts.pop_first()
        {
            let following = self.in_queue(group, &stream, partition, |machine, queue| {
                queue.due_ms[JobState::Dead] = turn.due_ms;
                let jobs = machine.cut_turn(queue, &turn, JOBS_MAX - count)?;
                count += jobs.count();
                machine.revive(queue, jobs);
                machine.rows.first_turn(queue, JobState::Dead)
            })?;
            firsts.extend(following.map(|turn| ((turn.due_ms, partition), turn)));
        }
        Ok(ChangeResult::JobsReturned { count, more: !firsts.is_empty() })
    }

    fn return_one(&mut self, queue: &mut Queue, offset: u64) -> Step<bool> {
        types::planted!(if has_bug!(ReturnRevivesFinished) && self.rows.is_finished(queue, offset)? {
            self.revive(queue, JobSpan::untaken(offset..offset + 1, 0));
            return Ok(true);
        });
        let span = self.rows.span_at(queue, offset)?;
        let Some(span) = span.filter(|span| span.state == JobState::Dead) else { return Ok(false) };
        let job = self.cut(queue, span, offset..offset + 1);
        self.revive(queue, job);
        Ok(true)
    }

    fn revive(&mut self, queue: &mut Queue, jobs: JobSpan) {
        self.add_span(
            queue,
            &JobSpan { state: JobState::Waiting, due_ms: self.head.clock_ms, attempts: 0, ..jobs },
        );
    }
}
