//! A partition's log: batches get their offsets, and go into segments and blocks.
//!
//! Guarantee G-STREAM-ORDER: an offset identifies the same record on every replica, permanently.

use bytes::Bytes;
use storage::segments::{Block, SegmentChange};

use super::{
    Machine, Step,
    rows::{Range, Rows},
    schema::{BLOCK_BYTES, BLOCK_MS, BlockRow, LAST_BLOCK, Log, SEGMENT_BLOCKS_MAX, Segment, Span, key},
};
use crate::{
    BatchPosition, Contract, Refusal, Timestamps,
    batch::{self, Header},
};

/// The header of bytes that are exactly one batch.
pub(super) fn header_of(batch: &[u8]) -> Result<Header, Refusal> {
    match Header::parse(batch) {
        Ok(header) if header.bytes == batch.len() => Ok(header),
        Ok(_) => Err(Refusal::Invalid("a request can have only one batch for each partition".to_owned())),
        Err(error) => Err(Refusal::Invalid(error.to_string())),
    }
}

pub(super) fn check_size(bytes: usize, limit: u64) -> Step {
    super::require(bytes as u64 <= limit, Refusal::TooLarge { bytes: bytes as u64, limit })
}

/// The closed segments that end above an offset.
pub(super) fn segments_from(log: &Log, offset: u64) -> Range<Segment> {
    key::segment(log.place, offset.saturating_add(1)).onwards(2)
}

/// The blocks of a segment that end above one of its offsets.
pub(super) fn blocks_from(segment: &Segment, offset: u64) -> Range<BlockRow> {
    key::block(segment.file, offset + 1).onwards(1)
}

impl Rows<'_> {
    /// The first segment that ends above an offset.
    pub fn segment_at(&self, log: &Log, offset: u64) -> Step<Option<Segment>> {
        if offset >= log.end {
            return Ok(None);
        }
        if log.active.is_some_and(|active| active.start <= offset) {
            return Ok(log.active);
        }
        Ok(self.first(segments_from(log, offset))?.or(log.active))
    }

    /// Wall time at which an offset was appended.
    pub fn appended_ms(&self, log: &Log, offset: u64) -> Step<Option<u64>> {
        let Some(segment) = self.segment_at(log, offset)? else { return Ok(None) };
        Ok(self.first(blocks_from(&segment, offset))?.map(|row| row.span.wall_ms_at(offset)))
    }
}

impl Machine<'_> {
    pub(super) fn save_log(&mut self, log: &Log) {
        self.rows.put(key::log(log.place), log);
    }

    /// Appends one valid batch, and saves the log.
    pub(super) fn append_batch(
        &mut self,
        contract: &Contract,
        log: &mut Log,
        mut batch: Vec<u8>,
    ) -> Step<BatchPosition> {
        if has_bug!(OffsetOutlivesData) && log.term != self.head.term && log.open.is_empty() {
            log.end =
                log.active.take_if(|active| active.start >= log.start).map_or(log.end, |lost| lost.start);
        }
        let (offset, term) = (log.end, self.head.term);
        let append_ms = (contract.timestamps == Timestamps::Append).then_some(self.wall_ms);
        if let Some(append_ms) = append_ms {
            batch::set_append_time(&mut batch, append_ms);
        }
        batch::set_position(&mut batch, offset, i32::try_from(term).unwrap_or(i32::MAX));
        let header = header_of(&batch)?;
        if std::mem::replace(&mut log.term, term) != term {
            self.rows.put(key::epoch(log.place, term), &offset);
        }
        let is_full = |active: Segment| {
            active.bytes + batch.len() as u64 > contract.segment_bytes || active.blocks >= SEGMENT_BLOCKS_MAX
        };
        if log.active.is_some_and(is_full) {
            self.close_segment(log);
            self.review_in(log, 0);
        }
        let mut active = log.active.unwrap_or_else(|| self.new_segment(offset));
        if active.bytes == 0 {
            self.review_in(log, self.closes_in_ms(contract, &active));
        }
        (log.end, log.bytes) = (header.end(), log.bytes + batch.len() as u64);
        self.write_batch(&mut active, &header, batch.into(), self.wall_ms)?;
        log.active = Some(active);
        if !header.is_control() {
            log.records_end = log.end;
        }
        self.save_log(log);
        self.touched.insert(log.place);
        Ok(BatchPosition { offset, start: log.start, append_ms, duplicate: false })
    }

    pub(super) fn new_segment(&mut self, start: u64) -> Segment {
        Segment {
            file: self.next_id(),
            start,
            end: start,
            bytes: 0,
            blocks: 0,
            opened_ms: self.head.clock_ms,
            appended_ms: self.head.clock_ms,
            max_timestamp: -1,
            compacted_ms: None,
            purged: false,
        }
    }

    pub(super) fn close_segment(&mut self, log: &mut Log) {
        if let Some(active) = log.active.take() {
            types::mark!("segment_closed");
            self.rows.put(key::segment(log.place, active.end), &active);
        }
    }

    /// Removes a closed segment.
    pub(super) fn remove_segment(&mut self, log: &mut Log, segment: &Segment) {
        self.rows.delete(key::segment(log.place, segment.end));
        self.purge_file(segment.file);
        log.bytes -= segment.bytes;
    }

    /// Adds a batch to a segment's file and index.
    pub(super) fn write_batch(
        &mut self,
        segment: &mut Segment,
        header: &Header,
        bytes: Bytes,
        wall_ms: u64,
    ) -> Step {
        let (file, position, now_ms) = (segment.file, segment.bytes, self.head.clock_ms);
        let mut last = self.rows.get(&key::block(file, LAST_BLOCK))?;
        let is_full =
            |row: &mut BlockRow| row.block.bytes >= BLOCK_BYTES || now_ms >= row.span.opened_ms + BLOCK_MS;
        if let Some(full) = last.take_if(is_full) {
            self.rows.put(key::block(file, full.span.end), &full);
        }
        segment.blocks += u32::from(last.is_none());
        let mut row = last.unwrap_or(BlockRow {
            block: Block { file, position, ..Block::default() },
            span: Span {
                start: header.base_offset,
                end: header.base_offset,
                opened_ms: now_ms,
                first_wall_ms: wall_ms,
                last_wall_ms: wall_ms,
                max_timestamp: -1,
            },
        });
        row.block.extend(&bytes);
        (row.span.end, row.span.last_wall_ms) = (header.end(), wall_ms);
        if !header.is_control() && header.records > 0 {
            row.span.max_timestamp = row.span.max_timestamp.max(header.max_timestamp);
        }
        self.rows.put(key::block(file, LAST_BLOCK), &row);
        (segment.end, segment.appended_ms) = (header.end(), now_ms);
        segment.bytes += bytes.len() as u64;
        segment.max_timestamp = segment.max_timestamp.max(row.span.max_timestamp);
        self.segments.push(SegmentChange::Append { file, position, bytes });
        Ok(())
    }
}
