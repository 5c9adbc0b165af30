//! The export of a keyspace's streams as sections of a backup, from one state of the rows.
//!
//! Memory holds the streams' names, the index of one segment, and one section. Deleted and hidden streams are left out,
//! with everything that refers to them.

use std::collections::{BTreeMap, BTreeSet};

use backup::{
    Kind, RECORDS_MAX, Section, SectionBuilder,
    stream_records::{
        self as records, AbortedRecord, DIGEST_BYTES, DelayedRecord, DeliveryCount, GapRecord, GroupRecord,
        OffsetRecord, OpenTransaction, PartitionRecord, ProducerEpoch, ProducerRecord, QueueRecord,
        RecentBatch, SegmentBlock, SequenceRecord, StreamCounters, UsedStream,
    },
};
use bytes::Bytes;
use prost::Message;
use storage::{ReadRows, StoreError, segments::Block};
use types::GroupId;
use xxhash_rust::xxh3::Xxh3;

use super::{
    delayed::{
        backup_record,
        schema::{self as delayed, DelayedRow},
    },
    inspection::owner_of,
    jobs::job_record,
    log::segments_from,
    rows::{Range, Rows, Value},
    schema::{BlockRow, Log, Place, ProducedBatch, Queue, Segment, key},
};
use crate::Producer;

/// Size at which a section of batches is complete.
const BATCHES_BYTES: usize = 4 * 1024 * 1024;
/// Rows that are read at a time. A row has up to 1 MiB.
const PAGE_ROWS: usize = 32;
/// Most partitions in one record of a producer.
const SEQUENCES_PER_RECORD: usize = 512;
/// Most spans of jobs in one record of an offset. A span has up to 2 KiB.
const SPANS_PER_RECORD: usize = 32;

/// Passes the sections of a group's streams to `emit`. `read` returns the verified bytes of a block. The batches of
/// closed segments with a `known` digest are neither read nor sent.
///
/// # Errors
/// The first error of the rows, of `read` or of `emit`.
pub fn export<E: From<StoreError>>(
    rows: &dyn ReadRows,
    group: GroupId,
    known: &BTreeSet<[u8; DIGEST_BYTES]>,
    read: &dyn Fn(Block) -> Result<Vec<Bytes>, E>,
    emit: &mut dyn FnMut(Section) -> Result<(), E>,
) -> Result<(), E> {
    let rows = Rows::new(rows, group);
    let Some(head) = rows.get(&key::head())? else { return Ok(()) };
    let topic_defaults = rows
        .get(&key::defaults())?
        .map(|defaults| serde_json::to_string(&defaults).expect("texts have a JSON form"))
        .unwrap_or_default();
    let counters = StreamCounters {
        last_id: head.last_id,
        producer_base: head.producer_base,
        clock_ms: head.clock_ms,
        topic_defaults,
    };
    emit(Section::of(Kind::StreamCounters, &counters))?;
    let mut source = Source { rows, clock_ms: head.clock_ms, streams: BTreeMap::new() };
    Output::fill(Kind::Streams, emit, |out| source.streams(out))?;
    Output::fill(Kind::Partitions, emit, |out| {
        source.each_log(|name, log| source.partition(name, log, out))
    })?;
    source.each_log(|name, log| {
        let mut send = |segment: &Segment, is_closed: bool| -> Result<(), E> {
            let mut blocks = source.blocks(segment)?;
            let mut record = source.segment(name, log, segment, is_closed, &blocks, known);
            // Nobody can read the blocks below the start offset, so their damage must not fail the backup.
            let trimmed = blocks.partition_point(|row| row.span.end <= log.start);
            if !record.is_left_out && blocks[..trimmed].iter().any(|row| read(row.block).is_err()) {
                blocks.drain(..trimmed);
                record = source.segment(name, log, segment, is_closed, &blocks, known);
            }
            emit(Section::of(Kind::Segment, &record))?;
            if record.is_left_out { Ok(()) } else { send_blocks(&record, &blocks, read, emit) }
        };
        source.each(segments_from(log, log.start), |_, segment| send(&segment, true))?;
        exported_active(log).map_or(Ok(()), |active| send(&active, false))
    })?;
    Output::fill(Kind::Aborted, emit, |out| source.each_log(|name, log| source.aborted(name, log, out)))?;
    Output::fill(Kind::Delayed, emit, |out| source.delayed(delayed::key::delayed(0, 0).onwards(0), out))?;
    Output::fill(Kind::Delayed, emit, |out| source.unique_jobs(out))?;
    Output::fill(Kind::Named, emit, |out| source.delayed(delayed::key::named(0, 0, 0).onwards(0), out))?;
    Output::fill(Kind::Producers, emit, |out| source.producers(out))?;
    Output::fill(Kind::Groups, emit, |out| source.groups(out))?;
    Output::fill(Kind::Offsets, emit, |out| source.offsets(out))
}

/// The active segment, unless it lies below the start offset.
fn exported_active(log: &Log) -> Option<Segment> {
    log.active.filter(|active| active.end > log.start)
}

/// The destination of the records of one kind.
struct Output<'a, E> {
    builder: SectionBuilder,
    emit: &'a mut dyn FnMut(Section) -> Result<(), E>,
}

impl<E> Output<'_, E> {
    fn fill(
        kind: Kind,
        emit: &mut dyn FnMut(Section) -> Result<(), E>,
        fill: impl FnOnce(&mut Output<'_, E>) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut out = Output { builder: SectionBuilder::new(kind), emit };
        fill(&mut out)?;
        out.builder.finish().map_or(Ok(()), out.emit)
    }

    fn push(&mut self, record: &impl Message) -> Result<(), E> {
        self.builder.push(record).map_or(Ok(()), &mut *self.emit)
    }
}

struct Source<'a> {
    rows: Rows<'a>,
    clock_ms: u64,
    /// Name and number of partitions of each exported stream, by ID.
    streams: BTreeMap<u64, (String, u32)>,
}

impl Source<'_> {
    /// Visits the rows of a range. No scan is open during a visit.
    fn each<T: Value + Clone, E: From<StoreError>>(
        &self,
        Range { mut start, end }: Range<T>,
        mut visit: impl FnMut(&[u8], T) -> Result<(), E>,
    ) -> Result<(), E> {
        loop {
            let page = self.rows.take(start.until(end.clone()), PAGE_ROWS)?;
            let next = page.get(PAGE_ROWS - 1).map(|(last, _)| last.clone().next());
            page.into_iter().try_for_each(|(key, value)| visit(&key.into_bytes(), value))?;
            match next {
                Some(next) => start = next,
                None => return Ok(()),
            }
        }
    }

    fn each_log<E: From<StoreError>>(
        &self,
        mut visit: impl FnMut(&str, &Log) -> Result<(), E>,
    ) -> Result<(), E> {
        for (id, (name, partitions)) in &self.streams {
            for place in (0..*partitions).map(|partition| (*id, partition)) {
                visit(name, &self.rows.get(&key::log(place))?.unwrap_or(Log { place, ..Log::default() }))?;
            }
        }
        Ok(())
    }

    /// The name of a partition's stream, if the stream is exported.
    fn name(&self, (id, _): Place) -> Option<String> {
        self.streams.get(&id).map(|(name, _)| name.clone())
    }

    fn streams<E: From<StoreError>>(&mut self, out: &mut Output<'_, E>) -> Result<(), E> {
        for (_, name) in self.rows.take(key::stream_name(0).onwards(0), usize::MAX)? {
            let Some(stream) = self.rows.get(&key::stream(&name))? else { continue };
            out.push(&stream.record())?;
            self.streams.insert(stream.id, (stream.name, stream.contract.partitions));
        }
        Ok(())
    }

    fn partition<E: From<StoreError>>(
        &self,
        name: &str,
        log: &Log,
        out: &mut Output<'_, E>,
    ) -> Result<(), E> {
        let mut segments = u64::from(exported_active(log).is_some());
        self.rows.scan(segments_from(log, log.start), |_, _| {
            segments += 1;
            true
        })?;
        let mut open = Vec::new();
        for &(producer, first) in &log.open {
            let epoch = match self.rows.get(&key::guest(producer))? {
                Some(guest) => guest.open.map_or(guest.epoch, |open| open.producer.epoch),
                None => self.rows.get(&key::producer(producer))?.map_or(0, |row| row.producer.epoch),
            };
            open.push(OpenTransaction { producer, epoch: epoch.into(), first });
        }
        let mut gaps = Vec::new();
        self.rows.scan(key::gap(log.place, 0).onwards(2), |_, gap| {
            gaps.push(GapRecord { start: gap.start, end: gap.end, marker: gap.marker });
            true
        })?;
        let Log { place: (_, partition), start, end, records_end, .. } = *log;
        out.push(&PartitionRecord {
            stream: name.to_owned(),
            partition,
            start,
            end,
            records_end,
            segments,
            open,
            gaps,
        })
    }

    /// The index of a segment.
    fn blocks(&self, segment: &Segment) -> Result<Vec<BlockRow>, StoreError> {
        let blocks = self.rows.take(key::block(segment.file, 0).onwards(1), usize::MAX)?;
        Ok(blocks.into_iter().map(|(_, row)| row).collect())
    }

    /// The record of a segment with these blocks.
    fn segment(
        &self,
        name: &str,
        log: &Log,
        segment: &Segment,
        is_closed: bool,
        blocks: &[BlockRow],
        known: &BTreeSet<[u8; DIGEST_BYTES]>,
    ) -> records::Segment {
        // The digest covers every field of the blocks' records, and the batches through their checksums.
        let mut hasher = Xxh3::new();
        hasher.update(&crate::encode(&(name, log.place.1, segment.end), Vec::new()));
        for BlockRow { block, span } in blocks {
            let fields =
                (block.bytes, block.checksum, span.start, span.end, span.first_wall_ms, span.last_wall_ms);
            hasher.update(&crate::encode(&fields, Vec::new()));
        }
        let digest = hasher.digest128().to_le_bytes();
        let age_ms = |at_ms: u64| self.clock_ms.saturating_sub(at_ms);
        records::Segment {
            stream: name.to_owned(),
            partition: log.place.1,
            start: segment.start,
            end: segment.end,
            bytes: blocks.iter().map(|row| u64::from(row.block.bytes)).sum(),
            digest: digest.to_vec(),
            is_closed,
            is_left_out: is_closed && known.contains(&digest),
            opened_age_ms: age_ms(segment.opened_ms),
            appended_age_ms: age_ms(segment.appended_ms),
            compacted_age_ms: segment.compacted_ms.map(age_ms),
            is_purged: segment.purged,
            last_block_age_ms: blocks.last().map_or(0, |last| age_ms(last.span.opened_ms)),
        }
    }

    fn aborted<E: From<StoreError>>(&self, name: &str, log: &Log, out: &mut Output<'_, E>) -> Result<(), E> {
        self.each(key::aborted(log.place, log.start).onwards(2), |key, aborted| {
            out.push(&AbortedRecord {
                stream: name.to_owned(),
                partition: log.place.1,
                producer: aborted.producer,
                first: aborted.first,
                marker: last_number(key),
                stable: aborted.stable,
            })
        })
    }

    fn delayed<E: From<StoreError>>(
        &self,
        rows: Range<DelayedRow>,
        out: &mut Output<'_, E>,
    ) -> Result<(), E> {
        self.each(rows, |key, row| match self.name(row.place) {
            Some(stream) => out.push(&backup_record(stream, last_number(key), row)),
            None => Ok(()),
        })
    }

    /// Shard 0 also knows jobs of other shards, but a restore may lack their records.
    fn unique_jobs<E: From<StoreError>>(&self, out: &mut Output<'_, E>) -> Result<(), E> {
        let first = || delayed::key::unique_job(0, "");
        let name_from = first().into_bytes().len();
        self.each(first().onwards(1), |key, job| -> Result<(), E> {
            let Some(stream) = self.name(job.place) else { return Ok(()) };
            if !self.rows.has_appended(job)? {
                return Ok(());
            }
            out.push(&DelayedRecord {
                stream,
                partition: job.place.1,
                id: String::from_utf8_lossy(&key[name_from..]).into_owned(),
                job_offset: Some(job.offset),
                ..DelayedRecord::default()
            })
        })
    }

    fn producers<E: From<StoreError>>(&self, out: &mut Output<'_, E>) -> Result<(), E> {
        let epoch_of = |Producer { id, epoch }| ProducerEpoch { id, epoch: epoch.into() };
        let recent_of =
            |ProducedBatch { first, next, offset, append_ms }| RecentBatch { first, next, offset, append_ms };
        self.each(key::producer(0).onwards(0), |_, row| {
            let ended = row.ended.filter(|_| row.transactional_id.is_some());
            let mut record = ProducerRecord {
                id: row.producer.id,
                epoch: row.producer.epoch.into(),
                has_returned: row.returned,
                transactional_id: row.transactional_id,
                timeout_ms: row.timeout_ms,
                is_open: row.open.is_some(),
                ended_by: ended.map(|(by, _)| epoch_of(by)),
                has_committed: ended.is_some_and(|(_, commit)| commit),
                previous: row.previous.map(epoch_of),
                has_timed_out: row.timed_out,
                sequences: Vec::new(),
            };
            self.each(key::sequence(record.id, (0, 0)).onwards(1), |key, sequence| -> Result<(), E> {
                let (_, place) = owner_of(key);
                let Some(stream) = self.name(place) else { return Ok(()) };
                if record.sequences.len() == SEQUENCES_PER_RECORD {
                    out.push(&record)?;
                    record.sequences.clear();
                }
                let recent = sequence.recent.into_iter().map(recent_of).collect();
                let epoch = sequence.epoch.into();
                record.sequences.push(SequenceRecord { stream, partition: place.1, epoch, recent });
                Ok(())
            })?;
            out.push(&record)
        })
    }

    fn groups<E: From<StoreError>>(&self, out: &mut Output<'_, E>) -> Result<(), E> {
        let used =
            |(id, partitions): (u64, u32)| Some(UsedStream { stream: self.name((id, 0))?, partitions });
        self.each(key::group("").onwards(0), |_, group| {
            out.push(&GroupRecord {
                name: group.name,
                kind: group.summary.kind,
                protocol_type: group.summary.protocol_type,
                generation: group.summary.generation,
                streams: group.streams.into_iter().filter_map(used).collect(),
                settings: self.rows.get(&key::settings(group.id))?.unwrap_or_default(),
            })
        })
    }

    /// Staged offsets, and the leases and tokens of ordered groups, are left out. So is the leader epoch, which means
    /// nothing in another group.
    fn offsets<E: From<StoreError>>(&self, out: &mut Output<'_, E>) -> Result<(), E> {
        self.each(key::group("").onwards(0), |_, group| {
            self.each(key::progress(group.id, (0, 0)).onwards(1), |_, progress| {
                let Some(stream) = self.name(progress.place) else { return Ok(()) };
                let deliveries = progress.deliveries.iter();
                let record = OffsetRecord {
                    group: group.name.clone(),
                    stream,
                    partition: progress.place.1,
                    next: progress.committed.as_ref().map(|committed| committed.next),
                    committed_wall_ms: progress.committed_wall_ms,
                    claimed_until: progress.claim.map(|(_, until)| until),
                    deliveries: deliveries.map(|&(end, attempts)| DeliveryCount { end, attempts }).collect(),
                    metadata: progress.committed.map(|committed| committed.metadata).unwrap_or_default(),
                    queue: None,
                };
                match self.rows.get(&key::queue(group.id, progress.place))? {
                    Some(queue) => self.jobs(&record, &queue, out),
                    None if group.summary.is_shared() => {
                        self.jobs(&record, &Queue { next: record.next.unwrap_or(0), ..Queue::default() }, out)
                    }
                    None => out.push(&record),
                }
            })
        })
    }

    /// Writes an offset once for each portion of its queue's jobs.
    fn jobs<E: From<StoreError>>(
        &self,
        offset: &OffsetRecord,
        queue: &Queue,
        out: &mut Output<'_, E>,
    ) -> Result<(), E> {
        let Queue { id, next, removed, has_workers, .. } = *queue;
        let record = |jobs| OffsetRecord {
            queue: Some(QueueRecord { next, removed, has_workers, jobs }),
            ..offset.clone()
        };
        let mut jobs = Vec::new();
        self.each(key::span(id, offset.next.unwrap_or(0)).onwards(1), |_, span| -> Result<(), E> {
            if jobs.len() == SPANS_PER_RECORD {
                out.push(&record(std::mem::take(&mut jobs)))?;
            }
            jobs.push(job_record(span, self.clock_ms));
            Ok(())
        })?;
        out.push(&record(jobs))
    }
}

fn send_blocks<E>(
    segment: &records::Segment,
    blocks: &[BlockRow],
    read: &dyn Fn(Block) -> Result<Vec<Bytes>, E>,
    emit: &mut dyn FnMut(Section) -> Result<(), E>,
) -> Result<(), E> {
    let (mut content, mut count, mut position) = (Vec::new(), 0, 0);
    for (number, BlockRow { block, span }) in (1..).zip(blocks) {
        let pieces = read(*block)?;
        let record = SegmentBlock {
            stream: segment.stream.clone(),
            partition: segment.partition,
            segment_end: segment.end,
            position,
            first_wall_ms: span.first_wall_ms,
            last_wall_ms: span.last_wall_ms,
            batches: if let [whole] = &pieces[..] { whole.clone() } else { pieces.concat().into() },
        };
        record.encode_length_delimited(&mut content).expect("a Vec takes all");
        count += 1;
        position += u64::from(block.bytes);
        if content.len() >= BATCHES_BYTES || count == RECORDS_MAX || number == blocks.len() {
            emit(Section::of_content(Kind::Batches, std::mem::take(&mut content)))?;
            count = 0;
        }
    }
    Ok(())
}

/// The number with which a key ends.
pub(super) fn last_number(key: &[u8]) -> u64 {
    u64::from_be_bytes(*key.last_chunk().expect("the key ends with a number"))
}
