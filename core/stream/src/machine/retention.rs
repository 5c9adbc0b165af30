//! Removal of records from the start of a partition: by age, by size, once consumed, or on request.
//!
//! The log start offset never passes the last stable offset, and offsets never change.
//!
//! Guarantee G-STREAM-KEPT: a record is removed only by a trim, or as its contract says.

use super::{
    Machine, Step,
    log::segments_from,
    require,
    rows::Rows,
    schema::{Log, Place, Segment, Timer, key},
};
use crate::{Cleanup, Contract, Partition, Refusal, RuleSet};

/// Most segments, and most leader epochs, that one review removes.
const REMOVED_PER_REVIEW: usize = 64;
/// Delay of a review that waits for a transaction, or collects commits.
pub(super) const REVIEW_PAUSE_MS: u64 = 1_000;

impl Rows<'_> {
    /// The offset that all of the contract's groups have committed. It is 0 outside shard 0, which has the groups.
    pub fn consumed(&self, contract: &Contract, place: Place) -> Step<u64> {
        if !contract.cleanup.contains(&Cleanup::Consumed) {
            return Ok(0);
        }
        contract.groups.iter().try_fold(u64::MAX, |least, name| Ok(least.min(self.committed(name, place)?)))
    }
}

impl Machine<'_> {
    /// Schedules a review of the partition in at most `after_ms`. The caller saves the log.
    pub(super) fn review_in(&mut self, log: &mut Log, after_ms: u64) {
        if log.review.is_none_or(|timer| timer.due_ms > self.head.clock_ms.saturating_add(after_ms)) {
            self.cancel(log.review);
            log.review = Some(self.arm(after_ms, Timer::Review(log.place)));
        }
    }

    pub(super) fn trim(&mut self, at: &Partition, before: Option<u64>) -> Step<u64> {
        let (_, mut log) = self.rows.partition(at)?;
        let (start, end) = (log.start, log.stable());
        let offset = before.unwrap_or(end);
        require(offset <= end, Refusal::OutOfRange { offset, start, end })?;
        // A reader before a gap has missed nothing, so the start passes the gap only with a later record.
        let offset =
            if self.rules >= RuleSet::Sixth { self.rows.before_gaps(log.place, offset)? } else { offset };
        self.raise_start(&mut log, offset)?;
        if log.start == log.end {
            self.close_segment(&mut log);
        }
        self.review_in(&mut log, 0);
        self.save_log(&log);
        Ok(log.start)
    }

    /// The time until the active segment is closed. Retention and compaction work on closed segments, so their
    /// deadlines close it too.
    pub(super) fn closes_in_ms(&self, contract: &Contract, active: &Segment) -> u64 {
        let left_ms =
            |age_ms: u64, since_ms: u64| age_ms.saturating_sub(self.head.clock_ms.saturating_sub(since_ms));
        let by_age = left_ms(contract.segment_ms(), active.opened_ms);
        if self.rules == RuleSet::First {
            return by_age;
        }
        let by_retention = contract.retention_ms().map(|ms| left_ms(ms, active.appended_ms));
        let by_compaction = contract.compaction_segment_ms().map(|ms| left_ms(ms, active.opened_ms));
        by_retention.into_iter().chain(by_compaction).fold(by_age, u64::min)
    }

    /// Closes an old active segment, removes the records that the contract no longer keeps, and plans the next review.
    pub(super) fn review(&mut self, place: Place) -> Step {
        let Some(stream) = self.rows.stream_by_id(place.0)? else { return Ok(()) };
        let (contract, now_ms) = (&stream.contract, self.head.clock_ms);
        let mut log = Log { review: None, ..self.rows.log(place)? };
        if let Some(active) = log.active {
            match self.closes_in_ms(contract, &active) {
                0 => self.close_segment(&mut log),
                left_ms => self.review_in(&mut log, left_ms),
            }
        }
        let mut start = log.start.max(self.rows.consumed(contract, place)?.min(log.stable()));
        // The expired segments of a queue wait for the compactor, which knows its unfinished jobs.
        let deletes = contract.cleanup.contains(&Cleanup::Delete)
            && (!contract.keeps_unfinished() || has_bug!(AgeIgnoresJobs));
        let retention_ms = contract.retention_ms().filter(|_| deletes);
        let mut gap_ends = Vec::new();
        for (number, (_, segment)) in (1..).zip(self.rows.take(segments_from(&log, 0), REMOVED_PER_REVIEW)?) {
            let left_ms = retention_ms
                .map(|retention_ms| retention_ms.saturating_sub(now_ms.saturating_sub(segment.appended_ms)));
            types::planted!(let left_ms = match has_bug!(AgeByProducer) {
                true => retention_ms.map(|ms| ms.saturating_add_signed(segment.max_timestamp - self.wall_ms as i64)),
                false => left_ms,
            });
            let is_surplus =
                deletes && contract.retention_bytes.is_some_and(|kept| log.bytes - segment.bytes >= kept);
            if segment.end > start && left_ms != Some(0) && !is_surplus {
                if let Some(left_ms) = left_ms {
                    self.review_in(&mut log, left_ms);
                }
                break;
            }
            if segment.end > log.stable() {
                self.review_in(&mut log, REVIEW_PAUSE_MS);
                break;
            }
            // A reader before a gap has missed nothing, so the start passes the gap only with a later record.
            if self.rules >= RuleSet::Sixth
                && segment.end > start
                && number < REMOVED_PER_REVIEW
                && self.rows.is_end_of_gap(place, segment.end)?
            {
                gap_ends.push(segment);
                continue;
            }
            types::mark!("segment_expired");
            for gap_end in gap_ends.drain(..) {
                self.remove_segment(&mut log, &gap_end);
            }
            self.remove_segment(&mut log, &segment);
            start = start.max(segment.end);
            if number == REMOVED_PER_REVIEW {
                self.review_in(&mut log, 0);
            }
        }
        self.raise_start(&mut log, start)?;
        self.save_log(&log);
        Ok(())
    }

    pub(super) fn raise_start(&mut self, log: &mut Log, start: u64) -> Step {
        if start <= log.start {
            return Ok(());
        }
        self.purge(key::aborted(log.place, log.start).until(key::aborted(log.place, start)))?;
        let epochs = self.rows.take(key::epoch(log.place, 0).onwards(2), REMOVED_PER_REVIEW)?;
        for ended in epochs.windows(2).take_while(|pair| pair[1].1 <= start) {
            self.rows.delete(ended[0].0.clone());
        }
        log.start = start;
        self.touched.insert(log.place);
        Ok(())
    }
}
