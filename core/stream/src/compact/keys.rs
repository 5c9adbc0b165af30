//! The bounded map from keys to their newest offsets.

use std::collections::BTreeMap;

use xxhash_rust::xxh3::xxh3_128;

use crate::batch::{BatchError, RecordReader, RecordRef};
use crate::consume::scan::StoredBatch;

/// Most bytes of marks: two billion offsets in one segment. Only forged offsets in a backup reach it.
const MARK_BYTES_MAX: usize = 256 * 1024 * 1024;

/// The records that are known to be superseded.
#[derive(Clone, Default)]
pub(super) struct Keys {
    /// Newest committed offset by the key's hash.
    newest: BTreeMap<u128, u64>,
    keys_max: usize,
    full_at: Option<u64>,
    /// One bit for each offset from `marks_from`, within one segment. A set bit means that an earlier round found a
    /// newer record with the same key.
    marks: Vec<u8>,
    marks_from: u64,
}

impl Keys {
    pub(super) fn new(from: u64, keys_max: usize) -> Keys {
        Keys { keys_max: keys_max.max(1), marks_from: from, ..Keys::default() }
    }

    /// The first offset whose key did not fit.
    pub(super) fn full_at(&self) -> Option<u64> {
        self.full_at
    }

    /// Adds the records from offset `from`, until the map is full.
    pub(super) fn with(mut self, from: u64, batches: &[StoredBatch]) -> Result<Keys, BatchError> {
        for batch in batches.iter().filter(|batch| batch.is_visible()) {
            let mut reader = RecordReader::new(&batch.bytes)?;
            while let Some(record) = reader.read()? {
                let Some(hash) = record.key.filter(|_| record.offset >= from).map(xxh3_128) else { continue };
                if self.newest.len() == self.keys_max && !self.newest.contains_key(&hash) {
                    // Another round from the same offset would end here again. Restored records are not verified.
                    if self.newest.values().all(|offset| *offset >= record.offset) {
                        return Err(BatchError::Invalid("the offsets of its records do not ascend"));
                    }
                    return Ok(Keys { full_at: Some(record.offset), ..self });
                }
                self.newest.insert(hash, record.offset);
            }
        }
        Ok(self)
    }

    /// Marks the superseded records of these batches for later rounds.
    pub(super) fn marking(mut self, batches: &[StoredBatch]) -> Result<Keys, BatchError> {
        for batch in batches.iter().filter(|batch| batch.is_visible()) {
            let mut reader = RecordReader::new(&batch.bytes)?;
            while let Some(record) = reader.read()? {
                if let Some((byte, bit)) = self.mark_of(&record).filter(|_| self.supersedes(&record)) {
                    if byte >= MARK_BYTES_MAX {
                        return Err(BatchError::Invalid("its offsets are too far from its segment's start"));
                    }
                    self.marks.resize(self.marks.len().max(byte + 1), 0);
                    self.marks[byte] |= bit;
                }
            }
        }
        Ok(self)
    }

    /// Empties the map, and keeps the marks.
    pub(super) fn begin_round(&mut self) {
        (self.newest, self.full_at) = Default::default();
    }

    /// Whether a newer record has the same key. A record without a key predates the contract's `compact`, and stays.
    pub(super) fn supersedes(&self, record: &RecordRef<'_>) -> bool {
        let is_marked = |(byte, bit): (usize, u8)| self.marks.get(byte).is_some_and(|marks| marks & bit != 0);
        let newest = record.key.and_then(|key| self.newest.get(&xxh3_128(key)));
        newest.is_some_and(|newest| *newest > record.offset) || self.mark_of(record).is_some_and(is_marked)
    }

    fn mark_of(&self, record: &RecordRef<'_>) -> Option<(usize, u8)> {
        let number = record.offset.checked_sub(self.marks_from)?;
        Some(((number / 8) as usize, 1 << (number % 8)))
    }
}
