//! Finds a record by its timestamp.

use super::scan::{Scan, StoredBatch, unreadable};
use super::{Streams, mismatch};
use crate::batch::{BatchError, RecordReader};
use crate::{Answer, Partition, Query};

/// The record that [`seek`] found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SeekResult {
    /// Offset of the record.
    pub offset: u64,
    /// Timestamp of the record.
    pub timestamp_ms: i64,
    /// Raft term of its append.
    pub leader_epoch: i32,
}

/// Finds the first record whose timestamp is at least `time_ms`, or with `None` the first with the highest
/// timestamp. With `committed`, the search ends at the last stable offset. Aborted records count, as in Kafka.
pub async fn seek<S: Streams>(
    streams: &S,
    at: &Partition,
    time_ms: Option<i64>,
    committed: bool,
) -> Result<Option<SeekResult>, S::Error> {
    let Answer::Seek(block) = streams.query(Query::Seek { at: at.clone(), time_ms }).await? else {
        return Err(mismatch());
    };
    let Some((from, highest)) = block else { return Ok(None) };
    // The record with the block's highest timestamp may be trimmed. The highest of the others then counts.
    let mut search =
        Search { least: time_ms.unwrap_or(i64::MIN), enough: time_ms.unwrap_or(highest), best: None };
    let mut scan = Scan::to_end(streams, at, from, committed);
    while !search.is_done() {
        let Some((from, batches)) = scan.next().await? else { break };
        search = streams.compute(move || search.through(from, &batches)).await.map_err(unreadable)?;
    }
    Ok(search.best)
}

struct Search {
    /// Lowest timestamp that improves on `best`.
    least: i64,
    /// Lowest timestamp that ends the search.
    enough: i64,
    best: Option<SeekResult>,
}

impl Search {
    fn is_done(&self) -> bool {
        self.best.is_some_and(|best| best.timestamp_ms >= self.enough)
    }

    fn through(mut self, from: u64, batches: &[StoredBatch]) -> Result<Search, BatchError> {
        for StoredBatch { header, bytes, .. } in batches {
            if header.is_control() || header.max_timestamp < self.least {
                continue;
            }
            let mut reader = RecordReader::new(bytes)?;
            while let Some(record) = reader.read()? {
                let (offset, timestamp_ms) = (record.offset, record.timestamp_ms);
                if offset >= from && timestamp_ms >= self.least {
                    self.best = Some(SeekResult { offset, timestamp_ms, leader_epoch: header.leader_epoch });
                    if self.is_done() {
                        return Ok(self);
                    }
                    self.least = timestamp_ms + 1;
                }
            }
        }
        Ok(self)
    }
}
