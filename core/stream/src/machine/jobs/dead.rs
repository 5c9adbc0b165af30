//! Dead jobs. A dead job keeps its span, and so its record, until an operator returns or cancels it. A dead letter only
//! tells of it. Before the sixth set of rules, the letter replaces the job.
//!
//! A letter needs the job's record, which no entry reads. So a job is first *dying*: the next request gets it, reads the
//! record, and sends the letter in a further entry.

use std::collections::BTreeMap;

use super::schema::{Queue, Span};
use super::{SharedGroup, queues};
use crate::machine::base::{Entry, Read, Rows, Step, invalid, require};
use crate::machine::groups::{self, Group};
use crate::machine::{catalog, partitions};
use crate::{
    ChangeResult, Contract, JobSpan, JobState, JobToken, NewRecord, Partition, Refusal, RuleSet, Stream,
    Worked,
};

/// Most dead spans that one entry or query passes on its way to the lowest living job.
pub const PASSED_PER_STEP: usize = 256;
/// Most dying jobs that one request gets. Each letter costs the request's node a further entry.
pub const LETTERS_PER_REQUEST: u64 = 128;
/// Time after which a dying job is offered again, because the sender of its letter has failed, in milliseconds.
pub const LETTER_RETRY_MS: u64 = 5_000;
/// The error of a job that cannot die, since a letter would replace it.
pub const NO_LETTER: &str =
    "the job has failed, but its record is too large for a dead letter; finish or cancel it";

/// Whether a job that has failed this number of attempts gets no other.
pub fn is_exhausted(entry: &Entry<'_>, contract: &Contract, attempts: u32) -> bool {
    contract.attempts_max.or(entry.rules.limits().job_attempts).is_some_and(|max| attempts >= max)
}

impl Span {
    /// The jobs after their last attempt. They are dying while their letters are due.
    pub(super) fn died(self, entry: &Entry<'_>, contract: &Contract) -> Span {
        if contract.dead_letter.is_none() && entry.rules >= RuleSet::Sixth {
            return self.dead(entry);
        }
        Span { state: JobState::Dying, due_ms: entry.head.clock_ms, ..self }
    }

    fn dead(self, entry: &Entry<'_>) -> Span {
        Span { state: JobState::Dead, due_ms: entry.head.clock_ms, holder: None, ..self }
    }

    fn returned(self, entry: &Entry<'_>) -> Span {
        Span { state: JobState::Waiting, due_ms: entry.head.clock_ms, attempts: 0, ..self }
    }
}

impl Queue {
    /// Passes dying jobs to the request's sender, which reads their records. Without a `dead_letter`, they are dead at
    /// once, or wait again under earlier rules.
    pub(super) fn offer_dying(
        &mut self,
        entry: &mut Entry<'_>,
        stream: &Stream,
        worked: &mut Worked,
    ) -> Read {
        let offered: u64 = worked.dying.iter().flat_map(|jobs| &jobs.spans).map(JobSpan::count).sum();
        let mut left = LETTERS_PER_REQUEST - offered;
        let mut spans = Vec::new();
        while left > 0
            && let Some(span) = self.cut_due(entry, JobState::Dying, left)?
        {
            left -= span.count();
            if self.is_skipped(&span) {
                continue;
            }
            let span = match stream.contract.dead_letter {
                Some(_) => Span { due_ms: entry.head.clock_ms + LETTER_RETRY_MS, ..span },
                None if entry.rules >= RuleSet::Sixth => span.dead(entry),
                None => Span { state: JobState::Waiting, ..span },
            };
            self.add(entry, &span)?;
            spans.extend(Some(span).filter(|span| span.state == JobState::Dying));
        }
        worked.dying.extend(self.jobs_of(stream, spans));
        Ok(())
    }

    /// The lowest offset from `from` on that is neither finished nor dead. Behind many dead jobs, it is a lower bound.
    pub(super) fn first_living(&self, rows: &Rows<'_>, from: u64) -> Read<u64> {
        let mut from = from.max(self.tail.living_from);
        for _ in 0..PASSED_PER_STEP {
            match self.span_from(rows, from)? {
                Some(span) if span.state == JobState::Dead => from = span.offsets.end,
                span => return Ok(span.map_or(self.next, |span| span.offsets.start).max(from)),
            }
        }
        Ok(from)
    }

    /// Raises the queue's bound for its living jobs. Dead jobs hold back the committed offset, which then says nothing
    /// about the age of the others.
    pub(super) fn pass_dead(&mut self, rows: &Rows<'_>) -> Read {
        self.tail.living_from = match (self.counts[JobState::Dead], self.tail.living_from) {
            (0, _) => 0,
            _ if self.counts.living() == 0 => self.next,
            (_, 0) => self.first_living(rows, self.committed(rows)?)?,
            (_, from) => self.first_living(rows, from)?,
        };
        Ok(())
    }

    /// Makes a job waiting if it is dead, and returns whether it was.
    fn return_one(&mut self, entry: &mut Entry<'_>, offset: u64) -> Step<bool> {
        let job = match has_bug!(ReturnRevivesFinished) && self.is_finished(entry, offset)? {
            true => Some(Span::untaken(offset..offset + 1, 0)),
            false => self.cut_one(entry, offset, |span| span.state == JobState::Dead)?,
        };
        let Some(job) = job else { return Ok(false) };
        self.add(entry, &job.returned(entry))?;
        Ok(true)
    }
}

impl SharedGroup<'_, '_> {
    /// Appends a dying job's letter to a stream of this shard. The letter of a spread stream needs a transaction.
    pub(super) fn append_letter(&mut self, job: &JobToken, letter: NewRecord) -> Step {
        let name = catalog::stream(self.entry, &job.at.stream)?.contract.dead_letter.ok_or(Refusal::Taken)?;
        let target = catalog::stream(self.entry, &name)?;
        require(!catalog::is_spread(self.entry, &target)?, Refusal::OtherShard)?;
        self.finish_dying(job)?;
        partitions::append_dead_letter(self.entry, &target, letter, None)
    }

    /// Ends the dying of a job whose letter the entry appends. A changed job refuses the entry, so it gets one letter.
    pub fn finish_dying(&mut self, job: &JobToken) -> Step {
        let stream = self.stream_with_queue(&job.at)?.ok_or(Refusal::Taken)?;
        self.in_queue(&stream, job.at.partition, |entry, queue| {
            let is_same = |span: &Span| span.state == JobState::Dying && span.accepts(job.token);
            let job = queue.cut_one(entry, job.offset, is_same)?.ok_or(Refusal::Taken)?;
            if entry.rules >= RuleSet::Sixth {
                queue.add(entry, &job.dead(entry))?;
            }
            Ok(())
        })
    }

    /// Lets a dying job wait for another attempt, under the rules in which it would be lost without a letter.
    pub(super) fn retry_without_letter(&mut self, job: &JobToken) -> Step {
        let stream = self.stream_with_queue(&job.at)?.ok_or(Refusal::Taken)?;
        self.in_queue(&stream, job.at.partition, |entry, queue| {
            let is_same = |span: &Span| span.state == JobState::Dying && span.token == job.token;
            let job = queue.cut_one(entry, job.offset, is_same)?.ok_or(Refusal::Taken)?;
            let job = Span { error: Some(NO_LETTER.to_owned()), ..job };
            queue.add(entry, &job.retrying(entry, &stream.contract, None))?;
            Ok(())
        })
    }

    /// Makes one dead job of a stream waiting, or those that have died first.
    pub(super) fn return_dead(&mut self, name: &str, job: Option<(u32, u64)>) -> Step<ChangeResult> {
        let group = groups::shared(self.entry, self.name)?;
        let stream = catalog::stream(self.entry, name)?;
        let queues = queues(self.entry, group.id(), stream.id)?;
        if queues.iter().all(|queue| !queue.has_workers) {
            check_origin(self.entry, &group, name)?;
        }
        if let Some((partition, offset)) = job {
            partitions::any(self.entry, &Partition::new(name, partition))?;
            let is_returned = queues.iter().any(|queue| queue.place.1 == partition)
                && self.in_queue(&stream, partition, |entry, queue| queue.return_one(entry, offset))?;
            return Ok(ChangeResult::JobsReturned { count: is_returned.into(), more: false });
        }
        // The queues are merged by the times of death. Jobs that die again thus follow all others, and a series of
        // returns reaches every job.
        let mut firsts = BTreeMap::new();
        for queue in &queues {
            firsts.extend(
                queue.first_turn(self.entry, JobState::Dead)?.map(|it| ((it.due_ms, queue.place.1), it)),
            );
        }
        let (mut count, mut left) = (0, self.entry.rules.limits().jobs);
        while left > 0
            && let Some(((_, partition), turn)) = firsts.pop_first()
        {
            let following = self.in_queue(&stream, partition, |entry, queue| {
                queue.due_ms[JobState::Dead] = turn.due_ms;
                let jobs = queue.cut_turn(entry, &turn, left)?;
                left -= jobs.count();
                if !queue.is_skipped(&jobs) {
                    count += jobs.count();
                    queue.add(entry, &jobs.returned(entry))?;
                }
                Ok(queue.first_turn(entry, JobState::Dead)?)
            })?;
            firsts.extend(following.map(|turn| ((turn.due_ms, partition), turn)));
        }
        Ok(ChangeResult::JobsReturned { count, more: !firsts.is_empty() })
    }
}

/// Refuses a stream that only gets the dead letters of a group's jobs. A return there would seem to succeed.
fn check_origin(rows: &Rows<'_>, group: &Group, letters: &str) -> Step {
    for id in group.stream_ids() {
        let origin =
            catalog::by_id(rows, id)?.filter(|it| it.contract.dead_letter.as_deref() == Some(letters));
        if let Some(Stream { name, .. }) = origin {
            return invalid(format!(
                "stream {letters:?} has only copies of dead jobs; name the jobs' own stream, {name:?}"
            ));
        }
    }
    Ok(())
}
