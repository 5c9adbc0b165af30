//! The gaps that recoveries have left in partitions, by which a shard recognizes the offsets and sequence numbers that
//! clients have from before. Only recoveries from cluster version 12 on record their gaps, so the entries of earlier
//! versions keep their effects.
//!
//! Guarantee G-RECOVERY: no transaction commits a delivery whose records a recovery has lost or moved. These records may be
//! delivered again behind the gap, and would take effect twice.

use super::{
    Step,
    rows::Rows,
    schema::{Log, Place, key},
};

impl Rows<'_> {
    /// Whether a recorded gap has the offset before `next`. No page of the present partition ends there.
    pub fn ends_in_gap(&self, place: Place, next: u64) -> Step<bool> {
        let gap = self.first(key::gap(place, next).onwards(2))?;
        Ok(gap.is_some_and(|gap| gap.start < next && next < gap.end) && !has_bug!(CommitIntoGap))
    }

    /// The answer to [`crate::Query::EndsInGap`]. The gap of a partition that the shard has lost wholly has no row, and
    /// shows as offsets without a segment.
    pub fn ends_in_any_gap(&self, log: &Log, next: u64) -> Step<bool> {
        let lacks_segment = next > log.start
            && self.segment_at(log, next - 1)?.is_some_and(|segment| segment.start > next)
            && !has_bug!(CommitIntoGap);
        Ok(lacks_segment || self.ends_in_gap(log.place, next)?)
    }

    /// Whether a recovery has followed the batch at an offset, and so may have lost its producer's next batches.
    pub fn precedes_recovery(&self, place: Place, offset: u64) -> Step<bool> {
        Ok(self.first(key::gap(place, offset).onwards(2))?.is_some())
    }
}
