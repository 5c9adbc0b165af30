//! Kafka's record batches of format 2, in which partitions store their records.
//!
//! The state machine calls [`encode`], [`marker`], [`partition_of`], [`set_position`] and [`set_append_time`], so
//! their results must never change. It never compresses or unpacks a batch.

mod codec;
mod encode;
mod header;
mod message_sets;
mod partitioner;
mod records;
#[cfg(test)]
mod tests;
mod verify;

pub use codec::Codec;
pub use encode::{emptied, encode, encode_from, marker};
pub(crate) use header::is_sealed;
pub use header::{HEADER_BYTES, Header, set_append_time, set_position};
pub use message_sets::{MessageFormat, from_message_set};
pub use partitioner::partition_of;
pub use records::{Record, RecordReader, RecordRef, aborts, repack, repack_within};
pub use verify::{BatchRules, InvalidRecord, RecordFault, TimestampLimit, verify};

/// Largest size of a batch's records after decompression, in bytes. It bounds the time to read a batch.
pub const RECORDS_BYTES_MAX: usize = 1024 * 1024 * 1024;
/// Most decompressed bytes that a reader holds at a time: one record, or all records of a Snappy batch. Releases before
/// cluster version 7 hold all records of any batch.
pub const UNPACKED_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Most headers of a record. A decoded header is up to 32 times as large as its encoding.
pub const HEADERS_MAX: usize = 32_768;

/// A reason why bytes are not an acceptable batch.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BatchError {
    /// The length or the checksum does not fit the bytes.
    #[error("the batch is damaged: {0}")]
    Corrupt(&'static str),
    /// The magic byte is not 2.
    #[error("message format {0} is not supported; use format 2")]
    Format(u8),
    /// The codec's number is unknown.
    #[error("compression type {0} is unknown; use none, gzip, snappy, lz4 or zstd")]
    Codec(u8),
    /// The records exceed this limit.
    #[error("the batch has more than {0} bytes after decompression; send smaller batches")]
    TooLarge(usize),
    /// The record at this index exceeds [`UNPACKED_BYTES_MAX`].
    #[error(
        "the record at index {0} of the batch has more than {UNPACKED_BYTES_MAX} bytes; send smaller records"
    )]
    LongRecord(u32),
    /// The producer built a batch that breaks a rule.
    #[error("the batch is invalid: {0}")]
    Invalid(&'static str),
    /// The first records that break a rule of the stream. There is at least one.
    #[error("{}; no record of the batch was appended", .0[0])]
    Records(Vec<InvalidRecord>),
}

impl BatchError {
    /// The error code of Kafka's protocol. Clients retry only after `Corrupt`.
    pub fn kafka_code(&self) -> i16 {
        let is_mistimed = |record: &InvalidRecord| matches!(record.fault, RecordFault::Timestamp(..));
        match self {
            BatchError::Corrupt(_) => 2,                               // CORRUPT_MESSAGE
            BatchError::TooLarge(_) | BatchError::LongRecord(_) => 10, // MESSAGE_TOO_LARGE
            BatchError::Records(records) if records.iter().any(is_mistimed) => 32, // INVALID_TIMESTAMP
            BatchError::Format(_) => 43,                               // UNSUPPORTED_FOR_MESSAGE_FORMAT
            BatchError::Codec(_) => 76,                                // UNSUPPORTED_COMPRESSION_TYPE
            BatchError::Invalid(_) | BatchError::Records(_) => 87,     // INVALID_RECORD
        }
    }
}
