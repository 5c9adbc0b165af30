//! The offsets of a queue's partition that must stay, and the batches that hold them.

use std::ops::Range;

use bytes::Bytes;

use super::output::reduced;
use crate::batch::{self, BatchError, RecordReader};
use crate::consume::scan::StoredBatch;
use crate::consume::{Streams, mismatch};
use crate::{Answer, FinishedProof, Query, QueuePartition, UnfinishedPage};

/// The offsets that any of a contract's groups has not finished.
#[derive(Debug, Default)]
pub(super) struct Unfinished {
    /// Ascending and apart. The last range has no end.
    ranges: Vec<Range<u64>>,
    /// The proof of the first page. Later pages can only have found more jobs finished, or else the proof fails.
    pub proof: FinishedProof,
    pub pages: u32,
}

impl Unfinished {
    /// Asks shard 0 for the unfinished jobs among some offsets. All later offsets count as unfinished.
    pub async fn read<S: Streams>(
        streams: &S,
        of: &QueuePartition,
        offsets: Range<u64>,
    ) -> Result<Unfinished, S::Error> {
        let (mut all, mut end, mut next) = (Unfinished::default(), offsets.end, Some(offsets.start));
        while let Some(from) = next.filter(|from| all.pages == 0 || *from < end) {
            let Answer::Unfinished(UnfinishedPage { ranges, next: following, proof }) =
                streams.query(Query::Unfinished { of: of.clone(), from }).await?
            else {
                return Err(mismatch());
            };
            if all.pages == 0 {
                (end, all.proof) = (end.min(proof.untaken()), proof);
            }
            let within = ranges.into_iter().map(|range| range.start.max(from)..range.end.min(end));
            within.for_each(|range| all.add(range));
            (next, all.pages) = (following, all.pages + 1);
        }
        all.add(end..u64::MAX);
        Ok(all)
    }

    fn add(&mut self, range: Range<u64>) {
        match self.ranges.last_mut() {
            _ if range.is_empty() => {}
            Some(last) if range.start <= last.end => {
                assert!(last.start <= range.start, "the ranges arrive by their starts");
                last.end = last.end.max(range.end);
            }
            _ => self.ranges.push(range),
        }
    }

    fn ending_above(&self, offset: u64) -> &[Range<u64>] {
        &self.ranges[self.ranges.partition_point(|range| range.end <= offset)..]
    }

    /// The first unfinished offset from an offset on.
    pub fn first_from(&self, offset: u64) -> u64 {
        self.ending_above(offset).first().map_or(u64::MAX, |range| range.start.max(offset))
    }

    pub fn count(&self, offsets: Range<u64>) -> u64 {
        let overlapping = self.ending_above(offsets.start).iter().take_while(|it| it.start < offsets.end);
        overlapping.map(|range| range.end.min(offsets.end) - range.start.max(offsets.start)).sum()
    }

    /// The batches without their finished records, for a segment that ends at `end`.
    ///
    /// The marker of an abort stays, since readers drop its producer's records until they find it. So does the record
    /// before `log_end`: kafka-go reads a partition again and again if it ends with a batch without records.
    pub fn sift(&self, batches: &[StoredBatch], end: u64, log_end: u64) -> Result<Vec<Bytes>, BatchError> {
        let keeps = |offset: u64| self.first_from(offset) == offset || offset + 1 == log_end;
        let mut sifted = Vec::new();
        for stored @ StoredBatch { header, bytes, .. } in batches {
            let (is_last, mut kept) = (header.end() == log_end, 0);
            if header.is_control() {
                kept = if is_last || batch::aborts(bytes)? { header.records } else { 0 };
            } else if !stored.aborted && (is_last || self.first_from(header.base_offset) < header.end()) {
                let mut reader = RecordReader::new(bytes)?;
                while let Some(record) = reader.read()? {
                    kept += u32::from(keeps(record.offset));
                }
            }
            sifted.extend(reduced(stored, kept, end, |record| keeps(record.offset))?);
        }
        Ok(sifted)
    }
}
