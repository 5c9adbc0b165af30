//! The rows of unfinished jobs. Each span has a row under its end offset, and a [`Turn`] under its state and time.

use std::ops::Range;

use crate::{
    JobSpan, JobState,
    machine::{
        Machine, Step,
        rows::Rows,
        schema::{Queue, Timer, Turn, key},
    },
};

impl Queue {
    /// Number of finished offsets.
    pub fn finished(&self) -> u64 {
        self.next - self.counts.sum()
    }
}

impl JobSpan {
    pub(super) fn accepts(&self, token: u64) -> bool {
        token != 0 && (token == self.token || has_bug!(ExpiredTokenAcks))
    }
}

impl Rows<'_> {
    /// The first span that ends after an offset.
    pub(super) fn span_from(&self, queue: &Queue, offset: u64) -> Step<Option<JobSpan>> {
        if offset >= queue.next || queue.counts.sum() == 0 {
            return Ok(None);
        }
        // A single job needs no scan.
        let key = key::span(queue.id, offset + 1);
        Ok(match self.get(&key)? {
            None => self.first(key.onwards(1))?,
            span => span,
        })
    }

    pub fn span_at(&self, queue: &Queue, offset: u64) -> Step<Option<JobSpan>> {
        Ok(self.span_from(queue, offset)?.filter(|span| span.offsets.start <= offset))
    }

    pub(super) fn is_finished(&self, queue: &Queue, offset: u64) -> Step<bool> {
        Ok(offset < queue.next && self.span_at(queue, offset)?.is_none())
    }

    pub(super) fn span_of(&self, queue: &Queue, turn: &Turn) -> Step<JobSpan> {
        Ok(self.get(&key::span(queue.id, turn.end))?.expect("a turn is written and removed with its span"))
    }

    /// The earliest turn in a state.
    pub(super) fn first_turn(&self, queue: &Queue, state: JobState) -> Step<Option<Turn>> {
        if queue.counts[state] == 0 {
            return Ok(None);
        }
        Ok(self.first(key::turn(queue.id, state, queue.due_ms[state], 0).onwards(2))?)
    }
}

impl Machine<'_> {
    pub(super) fn add_span(&mut self, queue: &mut Queue, span: &JobSpan) {
        let JobSpan { offsets: Range { start, end }, state, due_ms, .. } = *span;
        if span.count() == 0 {
            return;
        }
        queue.counts[state] += span.count();
        queue.due_ms[state] = queue.due_ms[state].min(due_ms);
        if state != JobState::Dead {
            queue.tail.living_from = queue.tail.living_from.min(start);
        }
        let take_id = span.holder.as_ref().and_then(|holder| holder.take_id);
        self.rows.put(key::turn(queue.id, state, due_ms, end), &Turn { due_ms, end, take_id });
        self.rows.put(key::span(queue.id, end), span);
    }

    /// Removes those of a span's jobs that are among some offsets, and returns them. They count as finished unless the
    /// caller adds them again.
    pub(super) fn cut(&mut self, queue: &mut Queue, mut span: JobSpan, offsets: Range<u64>) -> JobSpan {
        let Range { start, end } = span.offsets;
        let middle = offsets.start.max(start)..offsets.end.min(end);
        assert!(!middle.is_empty(), "the offsets overlap the span");
        self.rows.delete(key::turn(queue.id, span.state, span.due_ms, end));
        self.rows.delete(key::span(queue.id, end));
        queue.counts[span.state] -= span.count();
        if queue.counts[span.state] == 0 {
            queue.due_ms[span.state] = u64::MAX;
        }
        types::planted!(let start = if has_bug!(MergeSwallowsWaiting) { middle.start } else { start });
        for rest in [start..middle.start, middle.end..end] {
            span.offsets = rest;
            self.add_span(queue, &span);
        }
        JobSpan { offsets: middle, ..span }
    }

    /// Removes and returns up to `max` jobs of the earliest span in a state, if its time has come.
    pub(super) fn cut_due(&mut self, queue: &mut Queue, state: JobState, max: u64) -> Step<Option<JobSpan>> {
        let Some(turn) = self.due_turn(queue, state)? else { return Ok(None) };
        self.cut_turn(queue, &turn, max).map(Some)
    }

    /// Removes and returns up to `max` jobs of a turn's span.
    pub(super) fn cut_turn(&mut self, queue: &mut Queue, turn: &Turn, max: u64) -> Step<JobSpan> {
        let span = self.rows.span_of(queue, turn)?;
        let first = span.offsets.start;
        Ok(self.cut(queue, span, first..first.saturating_add(max)))
    }

    /// The earliest turn in a state, if its time has come. Raises the queue's lower bound.
    pub(super) fn due_turn(&self, queue: &mut Queue, state: JobState) -> Step<Option<Turn>> {
        if queue.due_ms[state] > self.head.clock_ms {
            return Ok(None);
        }
        let first = self.rows.first_turn(queue, state)?;
        queue.due_ms[state] = first.map_or(u64::MAX, |turn| turn.due_ms);
        Ok(first.filter(|turn| turn.due_ms <= self.head.clock_ms))
    }

    /// Finishes all jobs among some offsets, which the partition has.
    pub(super) fn finish_jobs(&mut self, queue: &mut Queue, offsets: Range<u64>) -> Step {
        if offsets.is_empty() {
            return Ok(());
        }
        while let Some(span) = self.rows.span_from(queue, offsets.start)?
            && span.offsets.start < offsets.end
        {
            self.cut(queue, span, offsets.clone());
        }
        if queue.next < offsets.start {
            // The new jobs before these offsets keep the turn of the first of them.
            let due_ms = self.first_arrival(queue)?.map_or(self.head.clock_ms, |arrival| arrival.due_ms);
            self.add_span(queue, &JobSpan::untaken(queue.next..offsets.start, due_ms));
        }
        queue.next = queue.next.max(offsets.end);
        Ok(())
    }

    /// Finishes the jobs among some offsets without records. With a token, the running jobs of other takes remain.
    pub(super) fn finish_hole(
        &mut self,
        queue: &mut Queue,
        mut offsets: Range<u64>,
        token: Option<u64>,
    ) -> Step {
        while let Some(token) = token
            && !offsets.is_empty()
            && let Some(span) = self.rows.span_from(queue, offsets.start)?
            && span.offsets.start < offsets.end
        {
            let end = span.offsets.end.min(offsets.end);
            if span.state != JobState::Running || span.token == token {
                self.finish_jobs(queue, offsets.start..end)?;
            }
            offsets.start = end;
        }
        self.finish_jobs(queue, offsets)
    }

    /// Saves a queue, with a timer for the end of its first lease or wait. Waiting workers read the streams' clock, which
    /// only entries advance.
    pub(super) fn save_queue(&mut self, mut queue: Queue) -> Step {
        self.pass_dead(&mut queue)?;
        let mut due_ms = queue.due_ms[JobState::Running];
        for state in [JobState::Retrying, JobState::Dying] {
            if self.due_turn(&mut queue, state)?.is_none() {
                due_ms = due_ms.min(queue.due_ms[state]);
            }
        }
        let due_ms = due_ms.max(self.head.clock_ms);
        if due_ms < queue.timer.map_or(u64::MAX, |timer| timer.due_ms) {
            self.cancel(queue.timer);
            queue.timer = Some(self.arm(due_ms - self.head.clock_ms, Timer::Jobs(queue.group, queue.place)));
        }
        self.rows.put(key::queue(queue.group, queue.place), &queue);
        Ok(())
    }
}
