//! Checks a producer's batch, so that every stored batch can be read.

use std::fmt;

use bytes::Bytes;

use super::encode::NO_TIMESTAMP;
use super::header::{APPEND_TIME, is_sealed};
use super::{BatchError, HEADER_BYTES, HEADERS_MAX, Header, RECORDS_BYTES_MAX, RecordReader, RecordRef};

/// Most invalid records of a batch that an error names.
const NAMED_MAX: usize = 1_024;

/// A stream's rules for the records of a producer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchRules {
    /// Whether each record needs a key, as in a compacted stream.
    pub needs_keys: bool,
    /// The earliest timestamp that a record may have.
    pub earliest: Option<TimestampLimit>,
    /// The latest timestamp that a record may have.
    pub latest: Option<TimestampLimit>,
    /// Largest size of all records after decompression.
    pub records_bytes_max: usize,
}

/// A bound of timestamps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimestampLimit {
    /// The topic setting that causes the bound.
    pub setting: &'static str,
    /// The last timestamp that is allowed, in milliseconds since 1970.
    pub timestamp_ms: i64,
}

impl fmt::Display for TimestampLimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the bound of {} that {} sets", self.timestamp_ms, self.setting)
    }
}

/// A record that breaks a rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the record at index {index} of the batch {fault}")]
pub struct InvalidRecord {
    /// Position in the batch, from 0.
    pub index: u32,
    /// The first rule that the record breaks.
    pub fault: RecordFault,
}

/// The rule that a record breaks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecordFault {
    /// The stream is compacted.
    #[error("needs a key, because the topic has cleanup.policy = compact")]
    NoKey,
    /// The record's timestamp, and the bound that it exceeds.
    #[error("has timestamp {0}, which is beyond {1}")]
    Timestamp(i64, TimestampLimit),
    /// The number of the record's headers.
    #[error("has {0} headers, and the limit is {HEADERS_MAX}")]
    Headers(usize),
}

impl Default for BatchRules {
    fn default() -> BatchRules {
        BatchRules { needs_keys: false, earliest: None, latest: None, records_bytes_max: RECORDS_BYTES_MAX }
    }
}

impl BatchRules {
    fn fault_of(&self, record: &RecordRef<'_>) -> Option<RecordFault> {
        if self.needs_keys && record.key.is_none() {
            return Some(RecordFault::NoKey);
        }
        if record.header_count > HEADERS_MAX {
            return Some(RecordFault::Headers(record.header_count));
        }
        let time_ms = Some(record.timestamp_ms).filter(|time_ms| *time_ms != NO_TIMESTAMP)?;
        let too_early = self.earliest.filter(|limit| time_ms < limit.timestamp_ms);
        let too_late = self.latest.filter(|limit| time_ms > limit.timestamp_ms);
        too_early.or(too_late).map(|limit| RecordFault::Timestamp(time_ms, limit))
    }
}

/// Checks that `batch` is exactly one valid batch of a producer, and returns the batch to append.
///
/// The result shares the bytes of `batch`, unless the header's highest timestamp has to be corrected: some clients
/// leave it unset, and searches by time depend on it.
pub fn verify(batch: &Bytes, rules: &BatchRules) -> Result<Bytes, BatchError> {
    let require = |holds: bool, otherwise| if holds { Ok(()) } else { Err(BatchError::Invalid(otherwise)) };
    let header = Header::parse(batch)?;
    if !is_sealed(&batch[..header.bytes]) {
        return Err(BatchError::Corrupt("its checksum does not match"));
    }
    require(header.bytes == batch.len(), "a request may have only one batch for each partition")?;
    require(!header.is_control(), "only the server writes control batches")?;
    require(header.attributes & APPEND_TIME == 0, "only the server sets the time of the append")?;
    if header.producer_id >= 0 {
        require(
            header.producer_epoch >= 0 && header.base_sequence >= 0,
            "its epoch or sequence is negative",
        )?;
    } else {
        require(!header.is_transactional(), "it is transactional, but has no producer ID")?;
    }

    let (mut records, mut bytes, mut max_timestamp) = (0, 0, NO_TIMESTAMP);
    let (mut reader, mut invalid) = (RecordReader::new(batch)?, Vec::new());
    while let Some(record) = reader.read()? {
        require(record.offset_delta == records, "the offsets of its records are not consecutive")?;
        bytes += record.encoded.len();
        if bytes > rules.records_bytes_max {
            return Err(BatchError::TooLarge(rules.records_bytes_max));
        }
        if let Some(fault) = rules.fault_of(&record)
            && invalid.len() < NAMED_MAX
        {
            invalid.push(InvalidRecord { index: records, fault });
        }
        records += 1;
        max_timestamp = max_timestamp.max(record.timestamp_ms);
    }
    require(
        records == header.records && records == header.last_offset_delta + 1,
        "its count or last offset does not fit its records",
    )?;
    if !invalid.is_empty() {
        return Err(BatchError::Records(invalid));
    }
    if max_timestamp == header.max_timestamp {
        return Ok(batch.clone());
    }
    Ok(Header { max_timestamp, ..header }.with_body(&batch[HEADER_BYTES..]).into())
}
