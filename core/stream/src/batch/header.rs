//! The fixed part at the start of a batch.

use bytes::{Buf, BufMut};

use super::{BatchError, Codec};

/// Size of a batch without records.
pub const HEADER_BYTES: usize = 61;

// Positions of fields. The length counts from the epoch, and the checksum from the attributes.
const EPOCH_AT: usize = 12;
pub(super) const MAGIC_AT: usize = 16;
const CHECKSUM_AT: usize = 17;
const ATTRIBUTES_AT: usize = 21;
const MAX_TIMESTAMP_AT: usize = 35;

pub(super) const MAGIC: u8 = 2;

// Bits of the attributes.
pub(super) const CODEC: u16 = 0x07;
pub(super) const APPEND_TIME: u16 = 0x08;
pub(super) const TRANSACTIONAL: u16 = 0x10;
pub(super) const CONTROL: u16 = 0x20;

/// The header of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Header {
    /// First offset. Compaction may have removed its record.
    pub base_offset: u64,
    /// Size of the whole batch.
    pub bytes: usize,
    /// Raft term of the append.
    pub leader_epoch: i32,
    /// Last offset minus `base_offset`.
    pub last_offset_delta: u32,
    /// Highest timestamp, in milliseconds since 1970.
    pub max_timestamp: i64,
    /// -1 unless the producer is idempotent.
    pub producer_id: i64,
    /// -1 unless the producer is idempotent.
    pub producer_epoch: i16,
    /// The producer's sequence number of `base_offset`, or -1.
    pub base_sequence: i32,
    /// Number of records.
    pub records: u32,
    pub(super) attributes: u16,
    pub(super) base_timestamp: i64,
}

impl Header {
    /// Reads the header of the first batch, which must be complete. The checksum is not checked.
    pub fn parse(batches: &[u8]) -> Result<Header, BatchError> {
        if let Some(magic) = batches.get(MAGIC_AT).filter(|magic| **magic != MAGIC) {
            return Err(BatchError::Format(*magic));
        }
        let mut rest = batches.get(..HEADER_BYTES).ok_or(BatchError::Corrupt("its header is incomplete"))?;
        let base_offset = rest.get_u64();
        let bytes = (rest.get_u32() as usize).saturating_add(EPOCH_AT);
        if !(HEADER_BYTES..=batches.len()).contains(&bytes) {
            return Err(BatchError::Corrupt("its length does not fit its bytes"));
        }
        let leader_epoch = rest.get_i32();
        rest.advance(ATTRIBUTES_AT - MAGIC_AT);
        let count = |n: i32| u32::try_from(n).map_err(|_| BatchError::Invalid("a count is negative"));
        Ok(Header {
            base_offset,
            bytes,
            leader_epoch,
            attributes: rest.get_u16(),
            last_offset_delta: count(rest.get_i32())?,
            base_timestamp: rest.get_i64(),
            max_timestamp: rest.get_i64(),
            producer_id: rest.get_i64(),
            producer_epoch: rest.get_i16(),
            base_sequence: rest.get_i32(),
            records: count(rest.get_i32())?,
        })
    }

    /// The offset after the batch.
    pub fn end(&self) -> u64 {
        self.base_offset.saturating_add(u64::from(self.last_offset_delta) + 1)
    }

    /// Whether the batch is a part or the marker of a transaction.
    pub fn is_transactional(&self) -> bool {
        self.attributes & TRANSACTIONAL != 0
    }

    /// Whether the batch is the marker at the end of a transaction.
    pub fn is_control(&self) -> bool {
        self.attributes & CONTROL != 0
    }

    /// The compression of the records.
    pub fn codec(&self) -> Result<Codec, BatchError> {
        let number = (self.attributes & CODEC) as u8;
        Codec::ALL.get(usize::from(number)).copied().ok_or(BatchError::Codec(number))
    }

    /// Builds a batch with this header. Length and checksum follow from `body`.
    pub(super) fn with_body(&self, body: &[u8]) -> Vec<u8> {
        let mut batch = Vec::with_capacity(HEADER_BYTES + body.len());
        batch.put_u64(self.base_offset);
        batch.put_u32((HEADER_BYTES - EPOCH_AT + body.len()) as u32);
        batch.put_i32(self.leader_epoch);
        batch.put_u8(MAGIC);
        batch.put_u32(0);
        batch.put_u16(self.attributes);
        batch.put_u32(self.last_offset_delta);
        batch.put_i64(self.base_timestamp);
        batch.put_i64(self.max_timestamp);
        batch.put_i64(self.producer_id);
        batch.put_i16(self.producer_epoch);
        batch.put_i32(self.base_sequence);
        batch.put_u32(self.records);
        batch.put_slice(body);
        seal(&mut batch);
        batch
    }
}

/// Sets the two fields outside the checksum. `batch` must start with a header.
pub fn set_position(batch: &mut [u8], base_offset: u64, leader_epoch: i32) {
    (&mut batch[..]).put_u64(base_offset);
    (&mut batch[EPOCH_AT..]).put_i32(leader_epoch);
}

/// Makes `ms` the timestamp of all records. `batch` must be exactly one batch.
pub fn set_append_time(batch: &mut [u8], ms: u64) {
    batch[ATTRIBUTES_AT + 1] |= APPEND_TIME as u8;
    (&mut batch[MAX_TIMESTAMP_AT..]).put_i64(timestamp(ms));
    seal(batch);
}

pub(super) fn timestamp(ms: u64) -> i64 {
    i64::try_from(ms).unwrap_or(i64::MAX)
}

pub(crate) fn is_sealed(batch: &[u8]) -> bool {
    batch[CHECKSUM_AT..ATTRIBUTES_AT] == checksum(batch)
}

fn seal(batch: &mut [u8]) {
    let checksum = checksum(batch);
    batch[CHECKSUM_AT..ATTRIBUTES_AT].copy_from_slice(&checksum);
}

fn checksum(batch: &[u8]) -> [u8; 4] {
    crc32c::crc32c(&batch[ATTRIBUTES_AT..]).to_be_bytes()
}
