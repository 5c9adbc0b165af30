//! Reads the records of a batch.

use bytes::Bytes;

use super::encode::NO_TIMESTAMP;
use super::header::{APPEND_TIME, CODEC};
use super::{BatchError, Codec, HEADER_BYTES, Header};

/// A record that owns its bytes, so that it keeps no batch in memory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// Position in the partition.
    pub offset: u64,
    /// Milliseconds since 1970. A Kafka producer may send -1 for none.
    pub timestamp_ms: i64,
    /// The key, which may be empty or absent.
    pub key: Option<Bytes>,
    /// `None` is a tombstone.
    pub value: Option<Bytes>,
    /// Names and values. A name may repeat.
    pub headers: Vec<(Bytes, Option<Bytes>)>,
}

/// A record inside an [`UnpackedBatch`] batch.
#[derive(Clone, Copy, Debug)]
pub struct RecordRef<'a> {
    /// Position in the partition.
    pub offset: u64,
    /// Milliseconds since 1970.
    pub timestamp_ms: i64,
    /// The key, which may be empty or absent.
    pub key: Option<&'a [u8]>,
    /// `None` is a tombstone.
    pub value: Option<&'a [u8]>,
    pub(super) offset_delta: u32,
    pub(super) header_count: usize,
    headers: &'a [u8],
    encoded: &'a [u8],
}

impl RecordRef<'_> {
    /// Copies the record.
    pub fn to_record(self) -> Record {
        let copy = Bytes::copy_from_slice;
        let mut rest = Reader(self.headers);
        let headers = std::iter::from_fn(|| rest.header()).map(|(name, value)| (copy(name), value.map(copy)));
        Record {
            offset: self.offset,
            timestamp_ms: self.timestamp_ms,
            key: self.key.map(copy),
            value: self.value.map(copy),
            headers: headers.collect(),
        }
    }

    /// Memory that the copy needs, in bytes.
    pub fn decoded_bytes(&self) -> usize {
        size_of::<Record>() + self.encoded.len() + self.header_count * size_of::<(Bytes, Option<Bytes>)>()
    }
}

/// A decompressed batch.
#[derive(Clone, Debug)]
pub struct UnpackedBatch {
    header: Header,
    body: Bytes,
}

impl UnpackedBatch {
    /// Decompresses the first batch of `batch`. Uncompressed records are not copied.
    pub fn new(batch: &Bytes) -> Result<UnpackedBatch, BatchError> {
        let header = Header::parse(batch)?;
        Ok(UnpackedBatch { header, body: header.codec()?.unpack(batch.slice(HEADER_BYTES..header.bytes))? })
    }

    /// The records in order, up to the first error.
    pub fn records(&self) -> impl Iterator<Item = Result<RecordRef<'_>, BatchError>> {
        let mut rest = Reader(&self.body);
        std::iter::from_fn(move || {
            (!rest.0.is_empty()).then(|| {
                rest.record(&self.header).ok_or_else(|| {
                    rest.0 = &[];
                    BatchError::Invalid("the fields of a record do not fit its length")
                })
            })
        })
    }

    /// Whether the batch is the marker of an aborted transaction.
    pub fn aborts(&self) -> bool {
        self.header.is_control() && self.records().flatten().any(|record| record.key == Some(&[0; 4]))
    }

    /// Builds a batch of the records that `keep` selects. Offsets, producer and sequence stay as they are.
    pub fn repack(
        &self,
        codec: Codec,
        mut keep: impl FnMut(&RecordRef<'_>) -> bool,
    ) -> Result<Vec<u8>, BatchError> {
        let attributes = (self.header.attributes & !CODEC) | codec as u16;
        let mut header = Header { attributes, records: 0, max_timestamp: NO_TIMESTAMP, ..self.header };
        let mut body = Vec::new();
        for record in self.records() {
            let record = record?;
            if keep(&record) {
                header.records += 1;
                header.max_timestamp = header.max_timestamp.max(record.timestamp_ms);
                body.extend_from_slice(record.encoded);
            }
        }
        let body = codec.pack(body).map_err(|_| BatchError::Invalid("its records cannot be compressed"))?;
        Ok(header.with_body(&body))
    }
}

/// The unread bytes. Each method returns `None` if they are malformed.
struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn record(&mut self, batch: &Header) -> Option<RecordRef<'a>> {
        let start = self.0;
        let (_attributes, fields) = self.field()??.split_first()?;
        let mut fields = Reader(fields);
        let created = batch.base_timestamp.wrapping_add(fields.varint(10)?);
        let offset_delta = u32::try_from(fields.int()?).ok()?;
        let record = RecordRef {
            offset: batch.base_offset.saturating_add(offset_delta.into()),
            timestamp_ms: if batch.attributes & APPEND_TIME == 0 { created } else { batch.max_timestamp },
            offset_delta,
            key: fields.field()?,
            value: fields.field()?,
            header_count: usize::try_from(fields.int()?).ok()?,
            headers: fields.0,
            encoded: &start[..start.len() - self.0.len()],
        };
        for _ in 0..record.header_count {
            fields.header()?;
        }
        fields.0.is_empty().then_some(record)
    }

    fn header(&mut self) -> Option<(&'a [u8], Option<&'a [u8]>)> {
        Some((self.field()??, self.field()?))
    }

    fn field(&mut self) -> Option<Option<&'a [u8]>> {
        match self.int()? {
            -1 => Some(None),
            length => self.0.split_off(..usize::try_from(length).ok()?).map(Some),
        }
    }

    fn int(&mut self) -> Option<i32> {
        self.varint(5)?.try_into().ok()
    }

    fn varint(&mut self, bytes_max: u32) -> Option<i64> {
        let mut zigzag = 0;
        for at in 0..bytes_max {
            let byte = *self.0.split_off_first()?;
            zigzag |= u64::from(byte & 0x7f) << (7 * at);
            if byte < 0x80 {
                return Some((zigzag >> 1) as i64 ^ -((zigzag & 1) as i64));
            }
        }
        None
    }
}
