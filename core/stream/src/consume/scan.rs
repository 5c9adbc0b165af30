//! Fetches the batches of a partition, and marks those of aborted transactions.

use std::collections::BTreeSet;
use std::ops::Range;

use bytes::Bytes;

use super::{Streams, mismatch};
use crate::batch::{BatchError, Header};
use crate::{Fetch, FetchPart, FetchedBatches, Partition, Refusal};

/// Bytes of one step of a [`Scan`].
const STEP_BYTES: u64 = 1024 * 1024;

/// A stored batch.
pub(crate) struct StoredBatch {
    pub(crate) header: Header,
    pub(crate) bytes: Bytes,
    /// Whether it has records of an aborted transaction.
    pub(crate) aborted: bool,
}

impl StoredBatch {
    /// The batches of a fetch.
    pub(super) fn all(fetched: FetchedBatches) -> Result<Vec<StoredBatch>, BatchError> {
        let mut ahead = fetched.aborted.into_iter().peekable();
        let (mut aborting, mut all) = (BTreeSet::new(), Vec::new());
        for mut rest in fetched.batches {
            while !rest.is_empty() {
                let header = Header::parse(&rest)?;
                while let Some((producer, _)) = ahead.next_if(|(_, first)| *first < header.end()) {
                    aborting.insert(producer);
                }
                if header.is_control() {
                    aborting.remove(&header.producer_id);
                }
                let aborted = header.is_transactional() && aborting.contains(&header.producer_id);
                all.push(StoredBatch { header, bytes: rest.split_to(header.bytes), aborted });
            }
        }
        Ok(all)
    }

    /// Whether consumers see its records.
    pub(crate) fn is_visible(&self) -> bool {
        !self.aborted && !self.header.is_control() && self.header.records > 0
    }
}

/// A pass over the batches that overlap a range of offsets. It skips offsets below the log's start.
pub(crate) struct Scan<'a, S> {
    streams: &'a S,
    at: &'a Partition,
    left: Range<u64>,
    committed: bool,
    /// ID of the stream, once it is known. A new stream with the same name ends the scan.
    id: Option<u64>,
}

impl<'a, S: Streams> Scan<'a, S> {
    /// A scan of committed batches of the stream with this ID.
    pub(crate) fn within(streams: &'a S, at: &'a Partition, id: u64, offsets: Range<u64>) -> Self {
        Scan { streams, at, left: offsets, committed: true, id: Some(id) }
    }

    /// A scan up to the last stable offset if `committed`, or else up to the high watermark.
    pub(super) fn to_end(streams: &'a S, at: &'a Partition, from: u64, committed: bool) -> Self {
        Scan { streams, at, left: from..u64::MAX, committed, id: None }
    }

    /// The first offset of the next batches, and those batches; `None` at the end.
    pub(crate) async fn next(&mut self) -> Result<Option<(u64, Vec<StoredBatch>)>, S::Error> {
        while !self.left.is_empty() {
            let from = self.left.start;
            let part = FetchPart { at: self.at.clone(), offset: from, max_bytes: STEP_BYTES };
            let fetched = match fetch_one(self.streams, part, 0, self.committed).await? {
                Err(Refusal::OutOfRange { start, .. }) if start > from => {
                    self.left.start = start;
                    continue;
                }
                fetched => fetched?,
            };
            if *self.id.get_or_insert(fetched.id) != fetched.id {
                return Err(Refusal::Taken.into());
            }
            self.left.end = self.left.end.min(fetched.bounds.end);
            let mut batches = StoredBatch::all(fetched).map_err(unreadable)?;
            batches.retain(|batch| batch.header.base_offset < self.left.end);
            let Some(last) = batches.last() else { break };
            self.left.start = last.header.end();
            return Ok(Some((from, batches)));
        }
        Ok(None)
    }
}

pub(crate) async fn fetch_one<S: Streams>(
    streams: &S,
    part: FetchPart,
    wait_ms: u64,
    committed: bool,
) -> Result<Result<FetchedBatches, Refusal>, S::Error> {
    let fetch = Fetch { max_bytes: part.max_bytes, parts: vec![part], min_bytes: 1, wait_ms, committed };
    streams.fetch(fetch).await?.pop().ok_or_else(mismatch)
}

/// Error for a stored batch that cannot be decoded, although it was verified before its append.
pub(crate) fn unreadable(error: BatchError) -> Refusal {
    Refusal::Invalid(format!("a stored batch cannot be decoded: {error}"))
}
