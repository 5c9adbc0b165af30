//! Stale spans: those that a trim or a forward reset has passed. A queue with keys can have millions of them, so each
//! entry removes only some. They stay in the counts and in the indexes until then, but none of their jobs starts.

use std::ops::Range;

use super::schema::{Queue, Span, key};
use crate::machine::base::{Entry, Read, Rows, Step};
use crate::{JobState, RuleSet};

/// Most stale spans of each kind that one step removes, or one query counts.
pub const REMOVED_PER_STEP: usize = 512;

impl Queue {
    /// The jobs below this offset are finished, even if they still have spans.
    pub(super) fn skipped_until(&self) -> u64 {
        self.tail.skipped.as_ref().map_or(0, |skipped| skipped.end)
    }

    /// Whether a reset has finished a span's jobs. A search by turn still finds such a span, and must drop it.
    pub(super) fn is_skipped(&self, span: &Span) -> bool {
        span.offsets.end <= self.skipped_until()
    }

    /// Finishes the jobs from the committed offset up to a later offset, and leaves their spans to later entries.
    pub(super) fn skip(&mut self, entry: &mut Entry<'_>, offsets: Range<u64>) -> Step {
        // No span may lie on both sides of the end.
        self.finish(entry, offsets.end - 1..offsets.end)?;
        let start = self.tail.skipped.as_ref().map_or(offsets.start, |earlier| earlier.start);
        self.tail.skipped = Some(start..offsets.end);
        Ok(())
    }

    /// Removes some spans of the skipped jobs.
    pub(super) fn remove_skipped(&mut self, entry: &mut Entry<'_>) -> Read {
        let Some(Range { start, end }) = self.tail.skipped.take() else { return Ok(()) };
        let spans = entry
            .values(key::span(self.id, start + 1).until(key::span(self.id, end + 1)), REMOVED_PER_STEP)?;
        self.tail.skipped = spans.get(REMOVED_PER_STEP - 1).map(|last| last.offsets.end..end);
        for span in spans {
            self.cut(entry, span, 0..end)?;
        }
        Ok(())
    }

    /// The first spans with jobs below the partition's start. Running jobs do not count, since their workers
    /// have the records.
    pub(super) fn removed_spans(&self, rows: &Rows<'_>, start: u64) -> Read<Vec<Span>> {
        let mut spans = Vec::new();
        if self.counts.sum() == self.counts[JobState::Running] || start == 0 {
            return Ok(spans);
        }
        let committed = self.committed(rows)?;
        if committed < start {
            rows.scan(key::span(self.id, committed + 1).onwards(1), |_, span| {
                let is_below = span.offsets.start < start;
                spans.extend(Some(span).filter(|span| is_below && span.state != JobState::Running));
                is_below && spans.len() < REMOVED_PER_STEP
            })?;
        }
        Ok(spans)
    }

    /// Finishes some jobs that the partition no longer has. Returns their number, and the offset below which stale spans
    /// may remain, or 0. No span that could start lies on both sides of that offset.
    pub(super) fn pass_removed(&mut self, entry: &mut Entry<'_>, start: u64) -> Read<(u64, u64)> {
        self.remove_skipped(entry)?;
        let (before, mut stale_until) = (self.removed, self.skipped_until());
        let spans = self.removed_spans(entry, start)?;
        let has_more = spans.len() == REMOVED_PER_STEP && entry.rules >= RuleSet::Sixth;
        for span in spans {
            let jobs = self.cut(entry, span, 0..start)?;
            self.removed += jobs.count();
        }
        if has_more {
            stale_until = stale_until.max(start);
            let last = self.cut_one(entry, start - 1, |span| span.state != JobState::Running)?;
            self.removed += u64::from(last.is_some());
        }
        self.pass_start(start);
        self.has_workers = true;
        Ok((self.removed - before, stale_until))
    }

    /// Finishes the new jobs below the partition's start. Records that were removed before the group's first offset do
    /// not count as removed jobs.
    pub(super) fn pass_start(&mut self, start: u64) {
        if self.has_workers || self.next > 0 {
            self.removed += start.saturating_sub(self.next);
        }
        self.next = self.next.max(start);
    }
}
