//! The decoded records of spans that are not read yet. Spans are read in the order of their turns, and retries lie
//! anywhere in a batch, so one pass over the batch keeps the records of all spans.

use std::{collections::BTreeMap, ops::Range};

use super::records::ResponseBudget;
use crate::{
    FetchedBatches, JobSpan,
    batch::{BatchError, Record, RecordReader},
    consume::scan::StoredBatch,
};

/// A place in the order of reading: the number of a span, and one of its offsets.
type Position = (usize, u64);

/// The content of an offset.
pub(super) enum Found {
    Record(Record),
    /// No record will ever be below this offset, which may lie beyond the span.
    Hole(u64),
}

/// A cache: an offset that it lacks needs a fetch.
#[derive(Default)]
pub(super) struct Lookahead {
    /// The offsets of the spans in ascending order, each with the span's number.
    spans: Vec<(Range<u64>, usize)>,
    /// For each span, the highest end among the spans that are read before it.
    earlier_ends: Vec<u64>,
    found: BTreeMap<Position, Found>,
    /// Number and decoded size of the records in `found`.
    records: u64,
    bytes: usize,
}

impl Lookahead {
    /// `spans` do not overlap.
    pub fn new(spans: &[JobSpan]) -> Lookahead {
        let highest =
            |end: &mut u64, span: &JobSpan| Some(std::mem::replace(end, span.offsets.end.max(*end)));
        let earlier_ends = spans.iter().scan(0, highest).collect();
        let mut spans = Vec::from_iter(spans.iter().map(|span| span.offsets.clone()).zip(0..));
        spans.retain(|(offsets, _)| !offsets.is_empty());
        spans.sort_unstable_by_key(|(offsets, _)| offsets.start);
        Lookahead { spans, earlier_ends, ..Lookahead::default() }
    }

    /// Removes the content of an offset, and forgets all that precedes it in the order of reading.
    pub fn take(&mut self, offset: u64) -> Option<Found> {
        let position = self.position(offset)?;
        loop {
            let (first, found) =
                self.found.first_entry().filter(|first| *first.key() <= position)?.remove_entry();
            self.count_out(&found);
            if first == position {
                return Some(found);
            }
        }
    }

    /// The spans that are read after the span of an offset, and whose beginnings need a fetch, in the order of reading.
    pub fn missing_after(&self, offset: u64) -> Vec<Range<u64>> {
        let Some((current, _)) = self.position(offset) else { return Vec::new() };
        let mut later = self.spans.clone();
        later.retain(|(offsets, number)| {
            *number > current && !self.found.contains_key(&(*number, offsets.start))
        });
        later.sort_unstable_by_key(|(_, number)| *number);
        later.into_iter().map(|(offsets, _)| offsets).collect()
    }

    /// The end of the spans that follow an offset without a gap. Jobs of different keys have a span each.
    pub fn end_of_adjacent(&self, end: u64) -> u64 {
        let later = self.overlapping(&(end..u64::MAX));
        later.iter().fold(end, |end, (own, _)| if own.start <= end { own.end } else { end })
    }

    /// Decodes the batches that were fetched for the offset `from`. Keeps the content of the offset `current`, if they
    /// have it, and as much of the later reads as the budget can use.
    pub fn decode(
        &mut self,
        fetched: FetchedBatches,
        (from, current): (u64, u64),
        budget: ResponseBudget,
    ) -> Result<(), BatchError> {
        let (Some(current), start) = (self.position(current), fetched.bounds.start) else { return Ok(()) };
        let mut batches = StoredBatch::all(fetched)?;
        batches.retain(|batch| batch.header.end() > from);
        let Some((first, last)) = batches.first().zip(batches.last()) else { return Ok(()) };
        let (mut next, end) = (first.header.base_offset.clamp(start.min(from), from), last.header.end());
        let mut wanted_end = self.spans.last().map_or(0, |(offsets, _)| offsets.end);
        for batch in batches.iter().filter(|batch| batch.is_visible()) {
            let offsets = batch.header.base_offset..batch.header.end();
            let is_wanted =
                |(own, number): &(Range<u64>, usize)| own.start < wanted_end && *number >= current.0;
            let last_wanted = self.overlapping(&offsets).iter().rev().find(|&span| is_wanted(span));
            let Some(own_end) = last_wanted.map(|(own, _)| own.end) else {
                self.keep_hole(next..offsets.start, current);
                next = offsets.end;
                continue;
            };
            let mut reader = RecordReader::new(&batch.bytes)?;
            while let Some(record) = reader.read()? {
                if record.offset < next {
                    continue;
                }
                self.keep_hole(next..record.offset, current);
                if record.offset >= wanted_end {
                    return Ok(());
                }
                if record.offset >= own_end {
                    next = offsets.end;
                    break;
                }
                next = record.offset + 1;
                if let Some(position) = self.position(record.offset).filter(|position| *position >= current) {
                    self.keep(position, Found::Record(record.to_record()));
                    wanted_end = self.shrink_to(budget).unwrap_or(wanted_end);
                }
            }
        }
        self.keep_hole(next..end, current);
        Ok(())
    }

    fn overlapping(&self, offsets: &Range<u64>) -> &[(Range<u64>, usize)] {
        let later = &self.spans[self.spans.partition_point(|(own, _)| own.end <= offsets.start)..];
        &later[..later.partition_point(|(own, _)| own.start < offsets.end)]
    }

    fn position(&self, offset: u64) -> Option<Position> {
        self.overlapping(&(offset..offset.saturating_add(1))).first().map(|(_, number)| (*number, offset))
    }

    fn keep_hole(&mut self, hole: Range<u64>, current: Position) {
        if hole.is_empty() {
            return;
        }
        for (offsets, number) in self.overlapping(&hole).to_vec() {
            let position = (number, offsets.start.max(hole.start)).max(current);
            if position.0 == number && position.1 < hole.end {
                self.keep(position, Found::Hole(hole.end));
            }
        }
    }

    fn keep(&mut self, position: Position, found: Found) {
        if let Found::Record(record) = &found {
            (self.records, self.bytes) = (self.records + 1, self.bytes + record.decoded_bytes());
        }
        if let Some(earlier) = self.found.insert(position, found) {
            self.count_out(&earlier);
        }
    }

    fn count_out(&mut self, found: &Found) {
        if let Found::Record(record) = found {
            (self.records, self.bytes) = (self.records - 1, self.bytes - record.decoded_bytes());
        }
    }

    /// If the records use up the budget: forgets all behind them, and returns the offset from which nothing is needed.
    fn shrink_to(&mut self, budget: ResponseBudget) -> Option<u64> {
        let mut wanted_end = None;
        while (self.records >= budget.records || self.bytes >= budget.bytes)
            && let Some((position @ (number, offset), found)) = self.found.pop_last()
        {
            self.count_out(&found);
            wanted_end = Some(self.earlier_ends[number].max(offset + 1));
            if self.records < budget.records && self.bytes < budget.bytes {
                self.keep(position, found);
                break;
            }
        }
        wanted_end
    }
}
