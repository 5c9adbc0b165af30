//! Finds the stored batches of taken jobs, for a client that unpacks batches itself. Only a batch from which compaction
//! has removed records is unpacked here.

use std::ops::Range;

use bytes::Bytes;

use super::{give_back, places::BatchSizes, records::ResponseBudget, skip, undo};
use crate::{
    JobSpan, Partition, PartitionJobs, Refusal,
    batch::{BatchError, RecordReader},
    consume::{
        Streams,
        scan::{StoredBatch, unreadable},
    },
};

/// Bytes that a fetch reads beyond its estimate, so that records of varying sizes seldom need another fetch.
const SPARE_BYTES: u64 = 16 * 1024;

/// The jobs of one partition that a response delivers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JobBatches {
    /// Whole batches in the order of their offsets. They may have further records.
    pub batches: Vec<Bytes>,
    /// The jobs in ascending order. Each offset has a record.
    pub spans: Vec<JobSpan>,
}

/// The room of a response. Its first batch may exceed the room.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchBudget {
    /// Most bytes of all batches.
    pub max_bytes: u64,
    /// Bytes of the batches so far.
    pub used_bytes: u64,
    /// Mean size of a record in the last batch, in bytes. It sizes the next fetch.
    pub record_bytes: u64,
}

/// Reads the batches of each partition's jobs. Offsets without a record are finished. Jobs that are unreadable or do not
/// fit are given back, and lose no attempt.
pub async fn read_batches<S: Streams>(
    streams: &S,
    group: &str,
    taken: Vec<PartitionJobs>,
    budget: &mut BatchBudget,
) -> Result<Vec<(Partition, Result<JobBatches, S::Error>)>, S::Error> {
    let (mut results, mut unread) = (Vec::new(), Vec::new());
    for mut jobs in taken {
        jobs.spans.sort_unstable_by_key(|span| span.offsets.start);
        let mut reader = BatchReader { jobs: &jobs, next: 0, batches: Vec::new(), holes: Vec::new() };
        let read = reader.read(streams, budget).await;
        let (BatchReader { next, batches, mut holes, .. }, mut spans) = (reader, Vec::new());
        holes.retain(|hole| overlaps(&jobs.spans, hole));
        for span in &jobs.spans {
            let end = next.clamp(span.offsets.start, span.offsets.end);
            let with_records = without(span.offsets.start..end, &holes);
            spans.extend(with_records.into_iter().map(|offsets| JobSpan { offsets, ..span.clone() }));
            unread.extend((end < span.offsets.end).then(|| undo(&jobs.at, span, end)));
        }
        skip(streams, group, &jobs, holes).await?;
        let read = if spans.is_empty() { read } else { Ok(()) };
        results.push((jobs.at, read.map(|()| JobBatches { batches, spans })));
    }
    give_back(streams, group, unread).await.map(|()| results)
}

struct BatchReader<'a> {
    jobs: &'a PartitionJobs,
    /// The jobs below this offset are in `batches` or in `holes`.
    next: u64,
    batches: Vec<Bytes>,
    /// Offsets that will never have a record. A hole may reach beyond its span, so one step closes a whole gap.
    holes: Vec<Range<u64>>,
}

impl BatchReader<'_> {
    async fn read<S: Streams>(&mut self, streams: &S, budget: &mut BatchBudget) -> Result<(), S::Error> {
        let PartitionJobs { at, stream_id, spans } = self.jobs;
        let mut sizes = BatchSizes::default();
        while let Some(first) = self.unread() {
            let room = budget.max_bytes.saturating_sub(budget.used_bytes);
            let max_bytes = room.min((first.end - first.start) * budget.record_bytes + SPARE_BYTES);
            if room == 0 && budget.used_bytes > 0 {
                break;
            }
            let later = spans.iter().map(|span| span.offsets.clone()).filter(|it| it.start >= first.end);
            let limits = ResponseBudget { records: u64::MAX, bytes: room as usize };
            let fetch = sizes.fetch(at, (first.start, max_bytes), || later, limits);
            let starts = Vec::from_iter(fetch.parts.iter().map(|part| part.offset));
            let results = streams.fetch(fetch).await?;
            sizes.note(&results);
            for (start, result) in starts.into_iter().zip(results) {
                // A part may have ended before its jobs. The batches must stay in order, so the next fetch begins there.
                let Some(unread) = self.unread().filter(|unread| unread.start >= start) else { break };
                let fetched = match result {
                    // The next take finds the jobs removed.
                    Err(Refusal::OutOfRange { .. }) => return Ok(()),
                    Ok(fetched) if fetched.id != *stream_id => Err(Refusal::Recreated(at.stream.clone())),
                    fetched => fetched,
                };
                self.next = unread.start;
                for batch in StoredBatch::all(fetched?).map_err(unreadable)? {
                    if batch.header.end() > self.next && !self.add(streams, batch, budget).await? {
                        return Ok(());
                    }
                }
            }
            if self.next <= first.start {
                break;
            }
        }
        Ok(())
    }

    /// The rest of the first span that is not read to its end.
    fn unread(&self) -> Option<Range<u64>> {
        let spans = &self.jobs.spans;
        let span = spans.get(spans.partition_point(|span| span.offsets.end <= self.next))?;
        Some(self.next.max(span.offsets.start)..span.offsets.end)
    }

    /// Moves past a batch, unless the response needs it and has no room.
    async fn add<S: Streams>(
        &mut self,
        streams: &S,
        batch: StoredBatch,
        budget: &mut BatchBudget,
    ) -> Result<bool, S::Error> {
        let (header, bytes) = (batch.header, batch.bytes.len() as u64);
        let offsets = header.base_offset..header.end();
        if !batch.is_visible() {
            self.pass_hole(offsets.end);
            return Ok(true);
        }
        self.pass_hole(offsets.start);
        if overlaps(&self.jobs.spans, &(self.next..offsets.end)) {
            if budget.used_bytes > 0 && budget.used_bytes + bytes > budget.max_bytes {
                return Ok(false);
            }
            if header.records <= header.last_offset_delta {
                let compacted = batch.bytes.clone();
                for offset in streams.compute(move || offsets_in(&compacted)).await.map_err(unreadable)? {
                    self.pass_hole(offset);
                    self.next = self.next.max(offset + 1);
                }
                self.pass_hole(offsets.end);
            }
            (budget.used_bytes, budget.record_bytes) =
                (budget.used_bytes + bytes, bytes.div_ceil(header.records.into()));
            self.batches.push(batch.bytes);
        }
        self.next = self.next.max(offsets.end);
        Ok(true)
    }

    fn pass_hole(&mut self, end: u64) {
        match self.holes.last_mut() {
            _ if end <= self.next => return,
            Some(last) if last.end == self.next => last.end = end,
            _ => self.holes.push(self.next..end),
        }
        self.next = end;
    }
}

fn offsets_in(batch: &[u8]) -> Result<Vec<u64>, BatchError> {
    let (mut reader, mut offsets) = (RecordReader::new(batch)?, Vec::new());
    while let Some(record) = reader.read()? {
        offsets.push(record.offset);
    }
    Ok(offsets)
}

/// Whether one of some ascending spans has any of the offsets.
fn overlaps(spans: &[JobSpan], offsets: &Range<u64>) -> bool {
    let first = spans.partition_point(|span| span.offsets.end <= offsets.start);
    spans.get(first).is_some_and(|span| span.offsets.start < offsets.end)
}

/// The parts of a range outside some ascending holes.
fn without(mut offsets: Range<u64>, holes: &[Range<u64>]) -> Vec<Range<u64>> {
    let (first, mut parts) = (holes.partition_point(|hole| hole.end <= offsets.start), Vec::new());
    for hole in holes[first..].iter().take_while(|hole| hole.start < offsets.end) {
        parts.push(offsets.start..hole.start);
        offsets.start = hole.end;
    }
    parts.push(offsets);
    parts.retain(|part| !part.is_empty());
    parts
}
