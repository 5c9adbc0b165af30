//! The gaps that recoveries and restores have left in partitions, by which a shard recognizes the offsets and sequence
//! numbers that clients have from before. Only recoveries from cluster version 12 on record their gaps, so the
//! entries of earlier versions keep their effects.
//!
//! Guarantee G-RECOVERY: no transaction commits a delivery whose records a recovery has lost or moved. These records may be
//! delivered again behind the gap, and would take effect twice.

use super::{
    Step,
    rows::Rows,
    schema::{Log, Place, key},
};
use crate::Unread;

impl Rows<'_> {
    /// Whether a recorded gap has the offset before `next`. No page of the present partition ends there.
    pub fn ends_in_gap(&self, place: Place, next: u64) -> Step<bool> {
        let gap = self.first(key::gap(place, next).onwards(2))?;
        Ok(gap.is_some_and(|gap| gap.start < next && next < gap.end) && !has_bug!(CommitIntoGap))
    }

    /// Whether only a recorded gap and its marker precede this offset directly.
    pub fn is_end_of_gap(&self, place: Place, next: u64) -> Step<bool> {
        let gap = self.get(&key::gap(place, next.saturating_sub(1)))?;
        Ok(gap.is_some_and(|gap| gap.end == gap.marker))
    }

    /// The lowest offset from which only recorded gaps and their markers lead to `next`.
    pub fn before_gaps(&self, place: Place, mut next: u64) -> Step<u64> {
        while let Some(gap) = self.first(key::gap(place, next.saturating_sub(1)).onwards(2))?
            && gap.start < next
            && (next <= gap.end || gap.end == gap.marker)
        {
            next = gap.start;
        }
        Ok(next)
    }

    /// The answer to [`crate::Query::EndsInGap`]. The gap of a partition that the shard has lost wholly has no row, and
    /// shows as offsets without a segment.
    pub fn ends_in_any_gap(&self, log: &Log, next: u64) -> Step<bool> {
        let lacks_segment = next > log.start
            && self.segment_at(log, next - 1)?.is_some_and(|segment| segment.start > next)
            && !has_bug!(CommitIntoGap);
        Ok(lacks_segment || self.ends_in_gap(log.place, next)?)
    }

    /// The offset as the entries that a recovery applies behind its gap have known it, so that they take the same jobs.
    pub fn before_open_gap(&self, place: Place, offset: u64) -> Step<u64> {
        let gap = self.get(&key::open_gap(place))?.filter(|gap| offset >= gap.end);
        Ok(gap.map_or(offset, |gap| offset - (gap.end - gap.start)))
    }

    pub fn unread(&self, log: &Log, from: u64) -> Step<Unread> {
        let from = from.max(log.start);
        let first = self.segment_at(log, from)?.map_or(from, |segment| segment.start.max(from));
        let mut gaps = Vec::new();
        gaps.push(from..first);
        self.scan(key::gap(log.place, first).onwards(2), |_, gap| {
            gaps.extend([gap.start.max(first)..gap.end, gap.marker..gap.marker + 1]);
            true
        })?;
        gaps.retain(|gap| !gap.is_empty());
        let skipped: u64 =
            gaps.iter().map(|gap| gap.end.min(log.records_end).saturating_sub(gap.start)).sum();
        let offsets = log.records_end.saturating_sub(from).saturating_sub(skipped);
        let oldest = gaps.iter().fold(from, |offset, gap| if gap.start == offset { gap.end } else { offset });
        Ok(Unread {
            offsets,
            gaps,
            oldest_ms: if offsets > 0 { self.appended_ms(log, oldest)? } else { None },
        })
    }

    /// The number of offsets from `from` to the last record, without the recorded gaps and their markers.
    pub fn lag(&self, log: &Log, from: u64) -> Step<u64> {
        let mut lag = log.records_end.saturating_sub(from);
        if lag > 0 {
            self.scan(key::gap(log.place, from).onwards(2), |_, gap| {
                let skipped = gap.end.min(log.records_end).saturating_sub(gap.start.max(from));
                lag = lag.saturating_sub(skipped + u64::from(gap.marker < log.records_end));
                true
            })?;
        }
        Ok(lag)
    }

    /// Whether a recovery or restore has followed the batch at an offset, and so may have lost its producer's next batches.
    pub fn precedes_recovery(&self, place: Place, offset: u64) -> Step<bool> {
        Ok(self.first(key::gap(place, offset).onwards(2))?.is_some())
    }
}
