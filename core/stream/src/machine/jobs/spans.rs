//! The rows of unfinished jobs. Each span has a row under its end offset, and a [`Turn`] under its state and time.
//!
//! A job changes its state in two steps: [`Queue::cut`] takes it out of its span, and [`Queue::add`] stores it again.
//! Only these two change the counts, of the queue and of its [keys](super::keys).

use std::ops::Range;

use super::schema::{Label, Queue, Span, Turn, key, key_row, override_row};
use crate::machine::base::{Entry, Head, Place, Read, Rows, Step, Timer};
use crate::machine::groups::Progress;
use crate::{ByState, JobKey, JobState};

impl Span {
    /// Jobs that no worker has taken.
    pub(super) fn untaken(offsets: Range<u64>, due_ms: u64) -> Span {
        let (state, label) = (JobState::Waiting, Label::Unknown);
        Span { offsets, state, due_ms, attempts: 0, token: 0, holder: None, error: None, label }
    }

    pub(super) fn count(&self) -> u64 {
        self.offsets.end.saturating_sub(self.offsets.start)
    }

    /// A token stays valid after the end of its lease, until the next take.
    pub(super) fn accepts(&self, token: u64) -> bool {
        token != 0 && (token == self.token || has_bug!(ExpiredTokenAcks))
    }
}

impl Queue {
    /// A queue without spans. Its ID is above all earlier tokens, and so fences them.
    pub(super) fn new(entry: &mut Entry<'_>, of: &Progress, next: u64) -> Queue {
        let id = entry.next_id();
        let due_ms = ByState([u64::MAX; _]);
        Queue { id, group: of.group(), place: of.place(), next, first_token: id, due_ms, ..Queue::default() }
    }

    /// A queue that does not exist yet has no spans, and begins at the group's committed offset.
    pub(super) fn read(rows: &Rows<'_>, group: u64, place: Place) -> Read<Queue> {
        match rows.get(&key::queue(group, place))? {
            Some(queue) => Ok(queue),
            None => Ok(Queue {
                group,
                place,
                next: Progress::read(rows, group, place)?.next(),
                ..Queue::default()
            }),
        }
    }

    /// The group's committed offset. No span lies below it, so a scan from there passes no deleted rows.
    pub(super) fn committed(&self, rows: &Rows<'_>) -> Read<u64> {
        Ok(Progress::read(rows, self.group, self.place)?.next())
    }

    /// Number of finished offsets.
    pub(super) fn finished(&self) -> u64 {
        self.next - self.counts.sum()
    }

    /// The first span that ends after an offset, and that no reset has skipped.
    pub(super) fn span_from(&self, rows: &Rows<'_>, offset: u64) -> Read<Option<Span>> {
        let offset = offset.max(self.skipped_until());
        if offset >= self.next || self.counts.sum() == 0 {
            return Ok(None);
        }
        // A single job needs no scan.
        let key = key::span(self.id, offset + 1);
        rows.get(&key)?.map_or_else(|| rows.first(key.onwards(1)), |span| Ok(Some(span)))
    }

    pub(super) fn span_at(&self, rows: &Rows<'_>, offset: u64) -> Read<Option<Span>> {
        Ok(self.span_from(rows, offset)?.filter(|span| span.offsets.start <= offset))
    }

    pub(super) fn is_finished(&self, rows: &Rows<'_>, offset: u64) -> Read<bool> {
        Ok(offset < self.next && self.span_at(rows, offset)?.is_none())
    }

    pub(super) fn span_of(&self, rows: &Rows<'_>, turn: &Turn) -> Read<Span> {
        Ok(rows.get(&key::span(self.id, turn.end))?.expect("a turn is written and removed with its span"))
    }

    /// The earliest turn in a state.
    pub(super) fn first_turn(&self, rows: &Rows<'_>, state: JobState) -> Read<Option<Turn>> {
        if self.counts[state] == 0 {
            return Ok(None);
        }
        rows.first(key::turn(self.id, state, self.due_ms[state], 0).onwards(2))
    }

    /// The earliest turn in a state, if its time has come. Raises the queue's lower bound.
    pub(super) fn due_turn(&mut self, entry: &Entry<'_>, state: JobState) -> Read<Option<Turn>> {
        if self.due_ms[state] > entry.head.clock_ms {
            return Ok(None);
        }
        let first = self.first_turn(entry, state)?;
        self.due_ms[state] = first.map_or(u64::MAX, |turn| turn.due_ms);
        Ok(first.filter(|turn| turn.due_ms <= entry.head.clock_ms))
    }

    /// Stores jobs that no span has.
    pub(super) fn add(&mut self, entry: &mut Entry<'_>, span: &Span) -> Read {
        let Span { offsets: Range { start, end }, state, due_ms, .. } = *span;
        if span.count() == 0 {
            return Ok(());
        }
        assert!(end <= self.next, "a span has only offsets that the queue has passed");
        self.counts[state] += span.count();
        self.due_ms[state] = self.due_ms[state].min(due_ms);
        if state != JobState::Dead {
            self.tail.living_from = self.tail.living_from.min(start);
        }
        let take_id = span.holder.as_ref().and_then(|holder| holder.take_id);
        entry.rows.put(key::turn(self.id, state, due_ms, end), &Turn { due_ms, end, take_id });
        entry.rows.put(key::span(self.id, end), span);
        self.add_to_key(entry, span)
    }

    /// Removes those of a span's jobs that are among some offsets, and returns them. They count as finished unless the
    /// caller adds them again.
    pub(super) fn cut(&mut self, entry: &mut Entry<'_>, mut span: Span, offsets: Range<u64>) -> Read<Span> {
        let Range { start, end } = span.offsets;
        let middle = offsets.start.max(start)..offsets.end.min(end);
        assert!(!middle.is_empty(), "the offsets overlap the span");
        assert!(span.count() <= self.counts[span.state], "the queue counts the span's jobs");
        entry.rows.delete(key::turn(self.id, span.state, span.due_ms, end));
        entry.rows.delete(key::span(self.id, end));
        self.counts[span.state] -= span.count();
        if self.counts[span.state] == 0 {
            self.due_ms[span.state] = u64::MAX;
        }
        self.remove_from_key(entry, &span)?;
        types::planted!(let start = if has_bug!(MergeSwallowsWaiting) { middle.start } else { start });
        for rest in [start..middle.start, middle.end..end] {
            span.offsets = rest;
            self.add(entry, &span)?;
        }
        self.touch(&middle);
        Ok(Span { offsets: middle, ..span })
    }

    /// Removes and returns one job, if it is unfinished and its span is `wanted`.
    pub(super) fn cut_one(
        &mut self,
        entry: &mut Entry<'_>,
        offset: u64,
        wanted: impl FnOnce(&Span) -> bool,
    ) -> Read<Option<Span>> {
        let span = self.span_at(entry, offset)?.filter(wanted);
        span.map(|span| self.cut(entry, span, offset..offset + 1)).transpose()
    }

    /// Removes and returns up to `max` jobs of a turn's span.
    pub(super) fn cut_turn(&mut self, entry: &mut Entry<'_>, turn: &Turn, max: u64) -> Read<Span> {
        let span = self.span_of(entry, turn)?;
        let first = span.offsets.start;
        self.cut(entry, span, first..first.saturating_add(max))
    }

    /// Removes and returns up to `max` jobs of the earliest span in a state, if its time has come.
    pub(super) fn cut_due(&mut self, entry: &mut Entry<'_>, state: JobState, max: u64) -> Read<Option<Span>> {
        self.due_turn(entry, state)?.map(|turn| self.cut_turn(entry, &turn, max)).transpose()
    }

    /// Finishes all jobs among some offsets, which the partition has.
    pub(super) fn finish(&mut self, entry: &mut Entry<'_>, offsets: Range<u64>) -> Step {
        if offsets.is_empty() {
            return Ok(());
        }
        while let Some(span) = self.span_from(entry, offsets.start)?
            && span.offsets.start < offsets.end
        {
            self.cut(entry, span, offsets.clone())?;
        }
        // The new jobs before these offsets would count as finished without a span. They keep the turn of their first.
        let passed = self.next..offsets.start;
        let arrival = if passed.is_empty() { None } else { self.first_arrival(entry)? };
        self.next = self.next.max(offsets.end);
        let due_ms = arrival.map_or(entry.head.clock_ms, |it| it.due_ms);
        self.add(entry, &Span::untaken(passed, due_ms))?;
        self.touch(&offsets);
        Ok(())
    }

    /// Finishes the jobs among some offsets without records. With a token, the running jobs of other takes remain.
    pub(super) fn finish_hole(
        &mut self,
        entry: &mut Entry<'_>,
        mut offsets: Range<u64>,
        token: Option<u64>,
    ) -> Step {
        while let Some(token) = token
            && !offsets.is_empty()
            && let Some(span) = self.span_from(entry, offsets.start)?
            && span.offsets.start < offsets.end
        {
            let end = span.offsets.end.min(offsets.end);
            if span.state != JobState::Running || span.token == token {
                self.finish(entry, offsets.start..end)?;
            }
            offsets.start = end;
        }
        self.finish(entry, offsets)
    }

    /// Saves the queue, with a timer for the end of its first lease or wait. Waiting workers read the streams' clock,
    /// which only entries advance.
    pub(super) fn save(mut self, entry: &mut Entry<'_>) -> Read {
        assert!(self.counts.sum() <= self.next, "the spans do not overlap: {self:?}");
        self.pass_dead(entry)?;
        self.settle(entry)?;
        self.store_lines(entry);
        let mut due_ms = self.due_ms[JobState::Running].min(self.flow_due_ms(entry.head.clock_ms));
        for state in [JobState::Retrying, JobState::Dying] {
            // A wait that has ended needs no timer: the job only lacks a worker.
            if self.due_turn(entry, state)?.is_none() {
                due_ms = due_ms.min(self.due_ms[state]);
            }
        }
        if self.tail.skipped.is_some() {
            due_ms = 0;
        }
        // An earlier timer stays, so that most requests write none.
        let due_ms = due_ms.max(entry.head.clock_ms);
        if due_ms < self.timer.map_or(u64::MAX, |timer| timer.due_ms) {
            entry.cancel(self.timer);
            self.timer = Some(entry.arm(due_ms - entry.head.clock_ms, Timer::Jobs(self.group, self.place)));
        }
        entry.rows.put(key::queue(self.group, self.place), &self);
        Ok(())
    }

    /// Removes the queue at once, and its other rows in later entries.
    pub fn remove(&self, entry: &mut Entry<'_>) -> Step {
        entry.cancel(self.timer);
        entry.rows.delete(key::queue(self.group, self.place));
        if self.counts.sum() > 0 || !self.tail.arrivals.is_empty() {
            entry.purge(key::span(self.id, 0).onwards(1))?;
            entry.purge(key::turn(self.id, JobState::Waiting, 0, 0).onwards(1))?;
        }
        if self.keys().is_some() {
            entry.purge(key_row(self.id, &JobKey::default()).onwards(1))?;
        }
        self.flow().map_or(Ok(()), |flow| entry.purge(override_row(flow.id, &JobKey::default()).onwards(1)))
    }
}

/// Asserts the invariants that span rows.
pub fn check_rows(rows: &Rows<'_>, head: &Head) -> Read {
    for queue in rows.all(key::queue(0, (0, 0)).onwards(0))? {
        let spans = rows.all(key::span(queue.id, 0).onwards(1))?;
        let mut counts = ByState::default();
        let mut end = 0;
        for span in &spans {
            assert!(end <= span.offsets.start, "{span:?} overlaps another span of {queue:?}");
            assert!(queue.due_ms[span.state] <= span.due_ms, "no search finds {span:?} in {queue:?}");
            end = span.offsets.end;
            assert!(rows.has(&key::turn(queue.id, span.state, span.due_ms, end))?, "{span:?} has no turn");
            assert!(
                end > queue.skipped_until()
                    || queue.timer.is_some() && queue.tail.skipped.as_ref().is_some_and(|it| it.start < end),
                "nothing removes {span:?} from {queue:?}"
            );
            counts[span.state] += span.count();
        }
        assert!(end <= queue.next && counts == queue.counts, "{queue:?} has {counts:?} up to {end}");
        let turns =
            rows.all(key::turn(queue.id, JobState::Waiting, 0, 0).until(key::arrival(queue.id, 0)))?;
        assert_eq!(turns.len(), spans.len(), "the turns of {queue:?}");
        queue.check_keys(rows, &spans, head.clock_ms)?;
        if let Some(flow) = queue.flow() {
            let overrides = rows.all(override_row(flow.id, &JobKey::default()).onwards(1))?;
            assert!(queue.place.1 == 0 && flow.overrides == overrides.len() as u64, "the flow of {queue:?}");
        }
    }
    Ok(())
}
