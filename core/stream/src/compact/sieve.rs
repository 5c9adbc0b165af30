//! Decides which records and markers stay. It must see all batches in order from the log's start.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;

use super::keys::Keys;
use super::output::reduced;
use crate::batch::{self, BatchError, RecordReader, RecordRef};
use crate::consume::scan::StoredBatch;

/// The effect that a rewrite would have on a segment.
#[derive(Clone, Copy, Default)]
pub(super) struct Survey {
    /// Whether it removes a record or a marker.
    pub(super) changes: bool,
    /// Whether it leaves tombstones or markers that only wait for their expiry.
    pub(super) expires: bool,
    /// Whether it removes the marker of an aborted transaction.
    pub(super) ends_abort: bool,
    /// Estimate of the remaining bytes.
    pub(super) bytes: u64,
}

#[derive(Clone)]
pub(super) struct Sieve {
    keys: Arc<Keys>,
    /// Producers that have a kept record whose transaction marker was not reached yet. There are at most as many as a
    /// partition has open transactions.
    unmarked: BTreeSet<i64>,
    /// Whether the retention of the current segment's tombstones and markers has ended.
    expired: bool,
    survey: Survey,
}

impl Sieve {
    pub(super) fn new(keys: Arc<Keys>) -> Sieve {
        Sieve { keys, unmarked: BTreeSet::new(), expired: false, survey: Survey::default() }
    }

    pub(super) fn begin_segment(&mut self, expired: bool) {
        (self.expired, self.survey) = (expired, Survey::default());
    }

    /// The survey of the current segment so far.
    pub(super) fn survey(&self) -> Survey {
        self.survey
    }

    /// Adds batches to the survey.
    pub(super) fn examine(mut self, batches: &[StoredBatch]) -> Result<Sieve, BatchError> {
        for batch in batches {
            self.count(batch)?;
        }
        Ok(self)
    }

    /// The batches without their removed records, for a segment that ends at `end`.
    pub(super) fn sift(
        mut self,
        batches: &[StoredBatch],
        end: u64,
    ) -> Result<(Sieve, Vec<Bytes>), BatchError> {
        let mut sifted = Vec::new();
        for batch in batches {
            let kept = self.count(batch)?;
            sifted.extend(reduced(batch, kept, end, |record| self.keeps(record))?);
        }
        Ok((self, sifted))
    }

    /// Counts the records that stay.
    fn count(&mut self, batch: &StoredBatch) -> Result<u32, BatchError> {
        let (header, mut kept) = (&batch.header, 0);
        if header.is_control() {
            let is_needed = self.unmarked.remove(&header.producer_id) && !has_bug!(MarkersFirst);
            self.survey.expires |= !is_needed && !self.expired;
            kept = u32::from(is_needed || !self.expired);
            self.survey.ends_abort |= kept == 0 && batch::aborts(&batch.bytes)?;
        } else if !batch.aborted || has_bug!(MarkersFirst) {
            let mut reader = RecordReader::new(&batch.bytes)?;
            while let Some(record) = reader.read()? {
                if self.keeps(&record) {
                    kept += 1;
                    self.survey.expires |= record.value.is_none();
                }
            }
            if kept > 0 && header.is_transactional() {
                self.unmarked.insert(header.producer_id);
            }
        }
        self.survey.changes |= kept < header.records;
        self.survey.bytes += header.bytes as u64 * u64::from(kept) / u64::from(header.records.max(1));
        Ok(kept)
    }

    fn keeps(&self, record: &RecordRef<'_>) -> bool {
        (record.value.is_some() || !self.expired) && !self.keys.supersedes(record)
    }
}
