//! Finds the records of spans. A span knows only offsets, of which some may be markers, aborted records or gaps.

use std::ops::Range;

use super::{
    lookahead::{Found, Lookahead},
    places::BatchSizes,
};
use crate::{
    JobSpan, Partition, Refusal,
    batch::Record,
    consume::{PageLimits, Streams, mismatch, scan::unreadable},
};

/// Most bytes that are fetched on a guess, before a batch has shown the size of the records. That is one block, which the
/// node keeps in memory for the next take.
pub(super) const GUESSED_BYTES_MAX: u64 = 128 * 1024;

/// A job with its record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Job {
    /// The partition.
    pub at: Partition,
    /// ID of the stream.
    pub stream_id: u64,
    /// The record.
    pub record: Record,
    /// The span that has the job.
    pub span: JobSpan,
}

/// The room that a response has left. Its last record may exceed the bytes.
#[derive(Clone, Copy, Debug)]
pub(super) struct ResponseBudget {
    pub records: u64,
    pub bytes: usize,
}

impl ResponseBudget {
    pub fn is_left(&self) -> bool {
        self.records > 0 && self.bytes > 0
    }

    fn spend(&mut self, record: &Record) {
        (self.records, self.bytes) = (self.records - 1, self.bytes.saturating_sub(record.decoded_bytes()));
    }
}

/// Reads the records of one partition's spans.
pub(super) struct SpanReader<'a> {
    at: &'a Partition,
    stream_id: u64,
    ahead: Lookahead,
    sizes: BatchSizes,
    /// Whether only the records that are decoded already are read.
    pub is_late: bool,
    /// Offsets that will never have a record. The last may reach beyond its span, so one step closes a whole gap.
    pub holes: Vec<Range<u64>>,
}

impl<'a> SpanReader<'a> {
    /// A reader of these spans or their parts. In this order, it decodes each batch once.
    pub fn new(at: &'a Partition, stream_id: u64, spans: &[JobSpan]) -> SpanReader<'a> {
        SpanReader {
            at,
            stream_id,
            ahead: Lookahead::new(spans),
            sizes: BatchSizes::default(),
            is_late: false,
            holes: Vec::new(),
        }
    }

    /// Adds a span's jobs while there is room. Returns the offset from which the span is unread, also after a failure.
    /// Offsets below the partition's start are refused with `OutOfRange`.
    pub async fn read<S: Streams>(
        &mut self,
        streams: &S,
        span: &JobSpan,
        budget: &mut ResponseBudget,
        jobs: &mut Vec<Job>,
    ) -> (u64, Result<Result<(), Refusal>, S::Error>) {
        let (Range { start: mut next, end }, mut fetched_at) = (span.offsets.clone(), None);
        while next < end && budget.is_left() {
            match self.ahead.take(next) {
                Some(Found::Record(record)) => {
                    next += 1;
                    budget.spend(&record);
                    jobs.push(Job {
                        at: self.at.clone(),
                        stream_id: self.stream_id,
                        record,
                        span: span.clone(),
                    });
                }
                Some(Found::Hole(hole_end)) => {
                    self.note_hole(next..hole_end);
                    next = hole_end;
                }
                None if self.is_late || fetched_at == Some(next) => break,
                None => match self.fetch(streams, next..end, *budget).await {
                    Ok(Ok(())) => fetched_at = Some(next),
                    failed => return (next, failed),
                },
            }
        }
        (next, Ok(Ok(())))
    }

    /// The bytes to fetch for some offsets, and for the spans that directly follow them.
    fn bytes_for(&self, offsets: &Range<u64>, budget: ResponseBudget) -> u64 {
        let records = (self.ahead.end_of_adjacent(offsets.end) - offsets.start).min(budget.records);
        // The records vary in size, and the first batch may begin before them.
        let estimate = records.saturating_mul(2 * self.sizes.record_bytes());
        let limits = PageLimits { records: records as usize, bytes: budget.bytes, wait_ms: 0 };
        limits.fetch_bytes().min(estimate.max(GUESSED_BYTES_MAX))
    }

    async fn fetch<S: Streams>(
        &mut self,
        streams: &S,
        offsets: Range<u64>,
        budget: ResponseBudget,
    ) -> Result<Result<(), Refusal>, S::Error> {
        let (current, max_bytes) = (offsets.start, self.bytes_for(&offsets, budget));
        let fetch =
            self.sizes.fetch(self.at, (current, max_bytes), || self.ahead.missing_after(current), budget);
        let starts = Vec::from_iter(fetch.parts.iter().map(|part| part.offset));
        let results = streams.fetch(fetch).await?;
        match results.first() {
            Some(Ok(first)) if first.id == self.stream_id => self.sizes.note(&results),
            Some(Ok(_)) => return Ok(Err(Refusal::Recreated(self.at.stream.clone()))),
            Some(Err(refusal)) => return Ok(Err(refusal.clone())),
            None => return Err(mismatch()),
        }
        let mut ahead = std::mem::take(&mut self.ahead);
        let decode = move || {
            // The failure of a later part shows again when its span is read.
            let mut decoded = Ok(());
            for (from, result) in starts.into_iter().zip(results) {
                if let Ok(fetched) = result {
                    let result = ahead.decode(fetched, (from, current), budget);
                    decoded = if from == current { result } else { decoded };
                }
            }
            (decoded, ahead)
        };
        let (decoded, ahead) = streams.compute(decode).await;
        self.ahead = ahead;
        Ok(decoded.map_err(unreadable))
    }

    /// Adds the job of a span with one offset, if the budget is not spent. Returns whether the job has a record.
    pub async fn read_one<S: Streams>(
        &mut self,
        streams: &S,
        span: &JobSpan,
        budget: &mut ResponseBudget,
        jobs: &mut Vec<Job>,
    ) -> Result<bool, S::Error> {
        let count = jobs.len();
        match self.read(streams, span, budget, jobs).await.1? {
            Ok(()) | Err(Refusal::OutOfRange { .. }) => Ok(jobs.len() > count),
            Err(refusal) => Err(refusal.into()),
        }
    }

    /// Like [`SpanReader::read`], for jobs that count even if their records are gone.
    pub async fn read_each<S: Streams>(
        &mut self,
        streams: &S,
        span: &JobSpan,
        budget: &mut ResponseBudget,
        jobs: &mut Vec<Job>,
    ) -> Result<u64, S::Error> {
        for offset in span.offsets.clone() {
            if !budget.is_left() {
                return Ok(offset);
            }
            let one = JobSpan { offsets: offset..offset + 1, ..span.clone() };
            if !self.read_one(streams, &one, budget, jobs).await? {
                let job = self.without_record(one);
                budget.spend(&job.record);
                jobs.push(job);
            }
        }
        Ok(span.offsets.end)
    }

    pub fn without_record(&self, span: JobSpan) -> Job {
        let record = Record {
            offset: span.offsets.start,
            timestamp_ms: -1,
            key: None,
            value: None,
            headers: Vec::new(),
        };
        Job { at: self.at.clone(), stream_id: self.stream_id, record, span }
    }

    fn note_hole(&mut self, offsets: Range<u64>) {
        match self.holes.last_mut() {
            _ if offsets.is_empty() => {}
            Some(last) if last.end == offsets.start => last.end = offsets.end,
            _ => self.holes.push(offsets),
        }
    }
}
