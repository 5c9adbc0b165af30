//! The restore of partitions with their segments and aborted transactions.

use backup::stream_records::{self as records, AbortedRecord, GapRecord, OpenTransaction, PartitionRecord};
use storage::segments::{Block, SegmentChange};

use super::{IDS_SKIPPED, NUMBER_MAX, check};
use crate::{
    BlockRun, Partition, Producer, Refusal, RestoredBlock, Stream,
    batch::{self, Header},
    machine::{
        Machine, Step,
        catalog::place_of,
        log::segments_from,
        require,
        rows::Rows,
        schema::{
            AbortedTxn, BlockRow, Gap, HiddenPartition, HiddenStream, LAST_BLOCK, Log, RestorePhase, Segment,
            Span, key,
        },
    },
};

/// Leader epoch of restored batches. A client that saw an epoch above the group's term would distrust the leader.
const RESTORED_EPOCH: i32 = 0;

/// The header of the first batch, which must be intact.
pub(in crate::machine) fn intact_header(batches: &[u8]) -> Step<Header> {
    let header = Header::parse(batches).map_err(Refusal::inconsistent)?;
    check(batch::is_sealed(&batches[..header.bytes]), "the checksum of a batch does not match")?;
    header.codec().map_err(Refusal::inconsistent)?;
    Ok(header)
}

impl Rows<'_> {
    /// A partition of a hidden stream.
    pub(super) fn hidden_log(&self, name: &str, partition: u32) -> Step<(HiddenStream, Log)> {
        let hidden = self.hidden(name)?;
        let log = self.log(place_of(&hidden.stream, partition)?)?;
        Ok((hidden, log))
    }

    /// The answer to [`crate::Query::Restored`].
    pub(in crate::machine) fn restored_bytes(&self, at: &Partition, segment_end: u64) -> Step<Option<u64>> {
        if self.get(&key::restore())?.ok_or(Refusal::NoRestore)?.phase != RestorePhase::Receiving {
            return Ok(Some(u64::MAX));
        }
        let (_, log) = self.hidden_log(&at.stream, at.partition)?;
        Ok(self.get(&key::segment(log.place, segment_end))?.map(|segment| segment.bytes))
    }
}

impl Machine<'_> {
    pub(super) fn restore_partition(&mut self, record: PartitionRecord) -> Step {
        let PartitionRecord { stream, partition, start, end, records_end, segments, open, gaps } = record;
        let (mut hidden, Log { place, .. }) = self.rows.hidden_log(&stream, partition)?;
        if self.rows.get(&key::hidden_partition(place))?.is_some() {
            return Ok(());
        }
        check(start.max(records_end) <= end && end <= NUMBER_MAX, "a partition's offsets are out of range")?;
        check(
            end == 0 || self.rows.owns(&hidden.stream, partition)?,
            "a partition belongs to another shard",
        )?;
        check(segments <= end.min(u32::MAX.into()), "a partition has too many segments")?;
        check(
            open.len() as u64 <= self.rules.limits().open_transactions
                && open.is_sorted_by(|one, next| one.first < next.first),
            "a partition's open transactions are too many, or out of order",
        )?;
        let transaction = |OpenTransaction { producer: id, epoch, first }| -> Step<(Producer, u64)> {
            check((start..end).contains(&first), "an open transaction is outside its partition")?;
            Ok((Producer { id, epoch: i16::try_from(epoch).map_err(Refusal::inconsistent)? }, first))
        };
        let open = open.into_iter().map(transaction).collect::<Step<_>>()?;
        let is_within = |gap: &GapRecord| gap.start <= gap.end && gap.end <= gap.marker && gap.marker < end;
        check(gaps.iter().all(is_within), "a recovery's gap is outside its partition")?;
        for GapRecord { start, end, marker } in gaps {
            self.rows.put(key::gap(place, marker), &Gap { start, end, marker });
        }
        let partition = HiddenPartition { place, segments_left: segments, active_block_ms: None, open };
        self.rows.put(key::hidden_partition(place), &partition);
        if end > 0 {
            self.save_log(&Log { place, start, end, records_end, ..Log::default() });
        }
        hidden.missing = hidden.missing - 1 + segments + u64::from(start < end);
        self.save_hidden(&hidden);
        Ok(())
    }

    /// Adds a segment without batches. Its ages count back from `clock_ms`.
    pub(super) fn restore_segment(&mut self, clock_ms: u64, record: records::Segment) -> Step {
        let (start, end) = (record.start, record.end);
        let (mut hidden, log) = self.rows.hidden_log(&record.stream, record.partition)?;
        if self.rows.get(&key::segment(log.place, end))?.is_some() {
            return Ok(());
        }
        let partition = self.rows.get(&key::hidden_partition(log.place))?;
        let Some(mut partition) = partition.filter(|partition| partition.segments_left > 0) else {
            return check(false, "a partition has more segments than its record says");
        };
        check(start < end && end <= log.end, "a segment is outside its partition")?;
        check(record.is_closed || end == log.end, "an active segment is not the last of its partition")?;
        let next = self.rows.first(segments_from(&log, start))?;
        check(next.is_none_or(|next| next.start >= end), "two segments overlap")?;
        let time_ms = |age_ms: u64| clock_ms.saturating_sub(age_ms);
        let segment = Segment {
            end,
            opened_ms: time_ms(record.opened_age_ms),
            appended_ms: time_ms(record.appended_age_ms),
            compacted_ms: record.compacted_age_ms.map(time_ms),
            purged: record.is_purged,
            ..self.new_segment(start)
        };
        self.rows.put(key::segment(log.place, end), &segment);
        partition.segments_left -= 1;
        if !record.is_closed {
            partition.active_block_ms = Some(time_ms(record.last_block_age_ms));
        }
        self.rows.put(key::hidden_partition(log.place), &partition);
        hidden.missing -= u64::from(log.start < end && end == log.end);
        self.save_hidden(&hidden);
        Ok(())
    }

    pub(super) fn restore_blocks(&mut self, run: BlockRun) -> Step {
        let (mut hidden, mut log) = self.rows.hidden_log(&run.at.stream, run.at.partition)?;
        let mut segment = self.rows.get(&key::segment(log.place, run.segment_end))?.ok_or(Refusal::Taken)?;
        require(run.position <= segment.bytes, Refusal::Taken)?;
        if run.end_position() <= segment.bytes {
            return Ok(());
        }
        let (mut last, mut position) = (self.rows.get(&key::block(segment.file, LAST_BLOCK))?, run.position);
        for block in run.blocks {
            let (begin, bytes) = (position, block.batches.len() as u64);
            position += bytes;
            if position <= segment.bytes {
                continue;
            }
            check(begin == segment.bytes, "two blocks overlap")?;
            if let Some(full) = &last {
                self.rows.put(key::block(segment.file, full.span.end), full);
            }
            let from = last.map_or(segment.start, |last| last.span.end);
            last = Some(self.write_block(&mut segment, from, block)?);
            log.bytes += bytes;
        }
        if let Some(last) = last {
            self.rows.put(key::block(segment.file, LAST_BLOCK), &last);
            if last.span.end == segment.end {
                hidden.missing -= 1;
                self.save_hidden(&hidden);
            }
        }
        self.rows.put(key::segment(log.place, segment.end), &segment);
        self.save_log(&log);
        Ok(())
    }

    /// Appends a block that is not empty to a segment's file, and returns its row. No batch may begin below `from`.
    fn write_block(&mut self, segment: &mut Segment, from: u64, block: RestoredBlock) -> Step<BlockRow> {
        let RestoredBlock { first_wall_ms, last_wall_ms, batches } = block;
        let opened_ms = segment.opened_ms;
        let mut span =
            Span { start: from, end: from, opened_ms, first_wall_ms, last_wall_ms, max_timestamp: -1 };
        let (mut bytes, mut at) = (Vec::from(batches), 0);
        while at < bytes.len() {
            let header = intact_header(&bytes[at..])?;
            check(
                span.end <= header.base_offset && header.end() <= segment.end,
                "a batch is out of order, or outside its segment",
            )?;
            if at == 0 {
                span.start = header.base_offset;
            }
            span.end = header.end();
            if !header.is_control() && header.records > 0 {
                span.max_timestamp = span.max_timestamp.max(header.max_timestamp);
            }
            batch::set_position(&mut bytes[at..], header.base_offset, RESTORED_EPOCH);
            at += header.bytes;
        }
        let (file, position) = (segment.file, segment.bytes);
        let mut block = Block { file, position, ..Block::default() };
        block.extend(&bytes);
        segment.bytes += bytes.len() as u64;
        segment.blocks = segment.blocks.saturating_add(1);
        segment.max_timestamp = segment.max_timestamp.max(span.max_timestamp);
        self.segments.push(SegmentChange::Append { file, position, bytes: bytes.into() });
        Ok(BlockRow { block, span })
    }

    pub(super) fn restore_aborted(&mut self, record: AbortedRecord) -> Step {
        let AbortedRecord { stream, partition, producer, first, marker, stable } = record;
        let (_, log) = self.rows.hidden_log(&stream, partition)?;
        check(
            first <= marker && (log.start..log.end).contains(&marker) && stable <= log.end,
            "an aborted transaction is outside its partition",
        )?;
        self.rows.put(key::aborted(log.place, marker), &AbortedTxn { producer, first, stable });
        Ok(())
    }

    /// Gives the partitions of a complete stream their active segments and timers, and aborts their transactions.
    pub(super) fn open_partitions(&mut self, stream: &Stream, has_gaps: bool) -> Step {
        let marker = has_gaps.then(|| self.gap_marker());
        for (key, partition) in
            self.rows.take(key::hidden_partition((stream.id, 0)).onwards(1), usize::MAX)?
        {
            self.rows.delete(key);
            let is_own = self.rows.owns(stream, partition.place.1)?;
            let marker = marker.clone().filter(|_| is_own);
            let mut log = self.rows.log(partition.place)?;
            if marker.is_none() && self.rows.get(&key::log(log.place))?.is_none() {
                continue;
            }
            if let Some(opened_ms) = partition.active_block_ms
                && let Some(active) = self.rows.get(&key::segment(log.place, log.end))?
                && let Some(mut last) = self.rows.get(&key::block(active.file, LAST_BLOCK))?
            {
                last.span.opened_ms = opened_ms;
                self.rows.put(key::block(active.file, LAST_BLOCK), &last);
                self.rows.delete(key::segment(log.place, log.end));
                log.active = Some(active);
            }
            log.open = partition.open.iter().map(|(producer, first)| (producer.id, *first)).collect();
            self.review_in(&mut log, 0);
            self.save_log(&log);
            if let Some(marker) = marker {
                self.leave_gap(stream, &mut log, marker)?;
            }
            for (producer, _) in partition.open {
                self.write_marker(&stream.contract, &mut log, producer, false)?;
            }
        }
        Ok(())
    }

    /// Moves a partition's end to the Unix time in microseconds. No state remains of earlier restores, which may have
    /// been into other clusters. The time is above their offsets too, unless a partition has averaged a million records
    /// a second.
    fn leave_gap(&mut self, stream: &Stream, log: &mut Log, marker: Vec<u8>) -> Step {
        let (start, now_us) = (log.end, self.wall_ms.saturating_mul(1_000).min(NUMBER_MAX / 2));
        let end = if start < now_us { now_us } else { start + IDS_SKIPPED };
        self.close_segment(log);
        self.rows.put(key::gap(log.place, end), &Gap { start, end, marker: end });
        log.end = end;
        self.append_batch(&stream.contract, log, marker).map(drop)
    }
}
