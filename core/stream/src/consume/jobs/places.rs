//! The parts of a fetch for a take's jobs. Most takes need one fetch. Jobs that keys or retries have scattered need a
//! second, which has a part for each further place.

use std::ops::Range;

use super::records::ResponseBudget;
use crate::{
    Fetch, FetchPart, FetchResults, Partition, batch::Header, consume::read::BYTES_PER_RECORD,
    limits::FETCH_BYTES_MAX,
};

/// Most places of a partition that one fetch reads. Each may cost a whole block of memory.
const FETCH_PARTS_MAX: usize = 32;

/// The largest batch of a take so far, by which its next fetch sizes the parts.
#[derive(Clone, Copy, Default)]
pub(super) struct BatchSizes(Option<Header>);

impl BatchSizes {
    pub fn note(&mut self, results: &FetchResults) {
        let batches = results.iter().flatten().flat_map(|fetched| &fetched.batches);
        let headers = batches.filter_map(|batch| Header::parse(batch).ok());
        self.0 = headers.chain(self.0).max_by_key(|header| header.bytes);
    }

    /// The estimated bytes of an offset; 0 before the first batch.
    pub fn record_bytes(self) -> u64 {
        self.0.map_or(0, |largest| (largest.bytes as u64).div_ceil(u64::from(largest.last_offset_delta) + 1))
    }

    /// A fetch of `max_bytes` from an offset, and of as many later offsets as the budget can use.
    pub fn fetch<I: IntoIterator<Item = Range<u64>>>(
        self,
        at: &Partition,
        (offset, max_bytes): (u64, u64),
        later: impl FnOnce() -> I,
        budget: ResponseBudget,
    ) -> Fetch {
        let part = |offset, max_bytes| FetchPart { at: at.clone(), offset, max_bytes };
        let mut parts = vec![part(offset, max_bytes)];
        if let Some(largest) = self.0 {
            let (batch_bytes, record_bytes) = (largest.bytes as u64, self.record_bytes());
            let reaches = |part: &FetchPart, offset: u64| {
                offset
                    .checked_sub(part.offset)
                    .is_some_and(|gap| gap < part.max_bytes.max(batch_bytes) / record_bytes)
            };
            let mut bytes = max_bytes.max(batch_bytes);
            for offsets in later() {
                if parts.iter().any(|part| reaches(part, offsets.start)) {
                    continue;
                }
                // Only the first part of a fetch may exceed its limit, so the others need room for a batch.
                let own_bytes =
                    (offsets.end - offsets.start).min(budget.records).saturating_mul(record_bytes);
                let max_bytes = own_bytes.max(batch_bytes + batch_bytes / 4).max(BYTES_PER_RECORD as u64);
                bytes = bytes.saturating_add(max_bytes);
                let is_full = parts.len() == FETCH_PARTS_MAX || parts.len() as u64 >= budget.records;
                if is_full || bytes > budget.bytes as u64 {
                    break;
                }
                parts.push(part(offsets.start, max_bytes));
            }
        }
        Fetch { parts, min_bytes: 1, wait_ms: 0, max_bytes: FETCH_BYTES_MAX, committed: true }
    }
}
