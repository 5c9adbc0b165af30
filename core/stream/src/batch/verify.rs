//! Checks a producer's batch, so that every stored batch can be read.

use bytes::Bytes;

use super::encode::NO_TIMESTAMP;
use super::header::{APPEND_TIME, is_sealed};
use super::{BatchError, HEADER_BYTES, HEADERS_MAX, Header, UnpackedBatch};

/// Checks that `batch` is exactly one valid batch of a producer, and returns the batch to append. `needs_keys` is
/// for compacted streams.
///
/// The result shares the bytes of `batch`, unless the header's highest timestamp has to be corrected: some clients
/// leave it unset, and searches by time depend on it.
pub fn verify(batch: &Bytes, needs_keys: bool) -> Result<Bytes, BatchError> {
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

    let (mut records, mut max_timestamp) = (0, NO_TIMESTAMP);
    for record in UnpackedBatch::new(batch)?.records() {
        let record = record?;
        require(record.offset_delta == records, "the offsets of its records are not consecutive")?;
        require(record.key.is_some() || !needs_keys, "each record of a compacted stream needs a key")?;
        require(record.header_count <= HEADERS_MAX, "a record has more than 32,768 headers")?;
        records += 1;
        max_timestamp = max_timestamp.max(record.timestamp_ms);
    }
    require(
        records == header.records && records == header.last_offset_delta + 1,
        "its count or last offset does not fit its records",
    )?;
    if max_timestamp == header.max_timestamp {
        return Ok(batch.clone());
    }
    Ok(Header { max_timestamp, ..header }.with_body(&batch[HEADER_BYTES..]).into())
}
