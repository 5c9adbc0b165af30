//! Compaction: removes records from closed segments once a newer record has the same key. The [`Reclaimer`]
//! removes a queue's finished jobs by the same rewrites.
//!
//! A pass maps the keys of the segments that were never compacted, and then cleans all segments in order from the
//! log's start. It may stop at any point, because of this invariant: **when a segment counts as compacted, the
//! records that it supersedes or aborts are deleted.** Its tombstones and markers can therefore expire by themselves.

mod keys;
mod output;
mod queue;
mod rewrite;
mod sieve;
mod unfinished;

use std::ops::Range;
use std::sync::Arc;

use crate::consume::scan::{Scan, fetch_one, unreadable};
use crate::consume::{Streams, mismatch};
use crate::{Answer, Cleanup, FetchPart, Partition, Query, SegmentInfo, Stream};
use keys::Keys;
pub use queue::Reclaimer;

/// Most keys in the map of a pass, which then has about 64 MiB.
pub const KEYS_MAX: usize = 1_600_000;
/// Number of segments at which a pass stops listing them.
const SEGMENTS_MAX: usize = 256 * 1024;

/// Runs one pass over a partition if enough of its bytes were never compacted, if a record has reached the maximum
/// lag, or if tombstones or markers have expired. Returns whether it did. The pass fails with `Taken` if its segments
/// change meanwhile.
pub async fn compact<S: Streams>(
    streams: &S,
    stream: &Stream,
    partition: u32,
    keys_max: usize,
) -> Result<bool, S::Error> {
    if !stream.contract.cleanup.contains(&Cleanup::Compact) {
        return Ok(false);
    }
    let mut pass = Pass { streams, stream, at: Partition::new(&stream.name, partition), tail: None };
    let segments = pass.segments(u64::MAX).await?;
    if let Some(last) = segments.last().filter(|last| !last.purged && pass.has_expired(last)) {
        let after = FetchPart { at: pass.at.clone(), offset: last.end, max_bytes: 1 };
        let fetched = fetch_one(streams, after, 0, true).await?;
        pass.tail = fetched.is_ok_and(|fetched| fetched.batches.is_empty()).then_some(last.end);
    }
    let (clean, dirty) =
        segments.split_at(segments.iter().take_while(|one| one.compacted_for_ms.is_some()).count());
    let bytes = |segments: &[SegmentInfo]| segments.iter().map(|segment| segment.bytes).sum::<u64>() as f64;
    if let (Some(first), Some(last)) = (dirty.first(), dirty.last())
        && (bytes(dirty) >= stream.contract.dirty_ratio() * bytes(&segments)
            || pass.is_overdue(first).await?)
    {
        pass.deduplicate(first, last.end, keys_max).await?;
    } else if let Some(last) = clean.iter().rfind(|segment| !segment.purged && pass.has_expired(segment)) {
        pass.clean(last.end, Arc::default()).await?;
    } else {
        return Ok(false);
    }
    Ok(true)
}

/// The compaction of one partition.
struct Pass<'a, S> {
    streams: &'a S,
    stream: &'a Stream,
    at: Partition,
    /// The end of the segment that no batch follows. Like Kafka's active segment, it keeps its tombstones and markers:
    /// kafka-go reads a partition again and again if it ends with a batch without records.
    tail: Option<u64>,
}

impl<S: Streams> Pass<'_, S> {
    /// Compacts the segment `first`, and those up to `end` whose keys also fit into the map.
    async fn deduplicate(&self, first: &SegmentInfo, end: u64, keys_max: usize) -> Result<(), S::Error> {
        let (mut keys, mut from) = (Keys::new(first.start, keys_max), first.start);
        loop {
            let mut scan = self.scan(from..end);
            while keys.full_at().is_none() {
                let Some((from, batches)) = scan.next().await? else { break };
                keys = self.streams.compute(move || keys.with(from, &batches)).await.map_err(unreadable)?;
            }
            from = keys.full_at().unwrap_or(end);
            let shared = Arc::new(keys);
            self.clean(from, shared.clone()).await?;
            if from >= first.end {
                return Ok(());
            }
            // The first segment alone has too many keys. It is rewritten only after the round with its last key.
            keys = Arc::unwrap_or_clone(shared);
            let mut scan = self.scan(first.start..from);
            while let Some((_, batches)) = scan.next().await? {
                keys = self.streams.compute(move || keys.marking(&batches)).await.map_err(unreadable)?;
            }
            keys.begin_round();
        }
    }

    /// Whether the first record of a segment has waited for the maximum lag.
    async fn is_overdue(&self, segment: &SegmentInfo) -> Result<bool, S::Error> {
        let Some(lag_ms) = self.stream.contract.max_compaction_lag_ms() else { return Ok(false) };
        match self.streams.query(Query::SegmentAge { at: self.at.clone(), offset: segment.start }).await? {
            Answer::SegmentAge(age_ms) => Ok(age_ms.is_some_and(|age_ms| age_ms >= lag_ms)),
            _ => Err(mismatch()),
        }
    }

    /// The segments that may be compacted, and that end at or below `end`.
    async fn segments(&self, end: u64) -> Result<Vec<SegmentInfo>, S::Error> {
        let mut all: Vec<SegmentInfo> = Vec::new();
        loop {
            let query = Query::Segments { at: self.at.clone(), after: all.last().map_or(0, |last| last.end) };
            let Answer::Segments { segments, more } = self.streams.query(query).await? else {
                return Err(mismatch());
            };
            all.extend(segments);
            if !more || all.len() >= SEGMENTS_MAX {
                all.retain(|segment| segment.end <= end);
                return Ok(all);
            }
        }
    }

    fn has_expired(&self, segment: &SegmentInfo) -> bool {
        self.tail != Some(segment.end)
            && segment
                .compacted_for_ms
                .is_some_and(|ms| ms / 1_000 >= self.stream.contract.tombstone_retention_s)
    }

    fn scan(&self, offsets: Range<u64>) -> Scan<'_, S> {
        Scan::within(self.streams, &self.at, self.stream.id, offsets)
    }
}
