//! Kafka's message sets of the formats 0 and 1, which the oldest versions of Produce and Fetch carry. Partitions store
//! only batches, so message sets are converted in both directions.
//!
//! A message has its offset, its size, a CRC-32 of the rest, the format, attributes, a timestamp in format 1, a key and
//! a value. The value of a compressed message is a message set.

use bytes::{Buf, BufMut, Bytes};

use super::codec::Unpacker;
use super::header::{APPEND_TIME, CODEC, MAGIC, MAGIC_AT};
use super::{
    BatchError, Codec, HEADER_BYTES, Header, RecordReader, RecordRef, UNPACKED_BYTES_MAX, encode, repack,
    repack_within,
};
use crate::NewRecord;

/// Most messages of a set. A decoded message takes five times the memory of the shortest encoding.
const MESSAGES_MAX: usize = 262_144;
/// Position of a message's checksum, which follows its offset and size.
const CHECKSUM_AT: usize = 12;
const TRUNCATED: BatchError = BatchError::Corrupt("the length of a message does not fit its bytes");

/// The format of messages. Neither format has headers or transactions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MessageFormat {
    /// Format 0.
    WithoutTimestamps = 0,
    /// Format 1.
    WithTimestamps = 1,
}

/// Converts a producer's message set to a batch with the same codec. Messages without a timestamp get `now_ms`. A batch
/// is returned as it is. The result still has to be [verified](super::verify).
///
/// The producer may have compressed better than the server usually does. A stronger compressor then keeps a set of at
/// most `bytes_max` bytes within that limit.
pub fn from_message_set(set: &Bytes, now_ms: u64, bytes_max: usize) -> Result<Bytes, BatchError> {
    if set.get(MAGIC_AT).is_none_or(|format| *format >= MAGIC) {
        return Ok(set.clone());
    }
    let (mut records, mut codec, mut unpacked_bytes) = (Vec::new(), Codec::None, 0);
    let mut add = |record: NewRecord| {
        records.push(record);
        if records.len() > MESSAGES_MAX {
            Err(BatchError::Invalid("it has more than 262,144 messages"))
        } else {
            Ok(())
        }
    };
    let mut rest = set.clone();
    while !rest.is_empty() {
        let message = Message::read(&mut rest)?;
        if message.codec == Codec::None {
            add(message.record)?;
            continue;
        }
        codec = message.codec;
        let mut inner = message.unpack()?;
        unpacked_bytes += inner.len();
        if unpacked_bytes > UNPACKED_BYTES_MAX {
            return Err(BatchError::TooLarge(UNPACKED_BYTES_MAX));
        }
        while !inner.is_empty() {
            let message = Message::read(&mut inner)?;
            if message.codec != Codec::None {
                return Err(BatchError::Invalid("a compressed message contains another"));
            }
            add(message.record)?;
        }
    }
    let plain = Bytes::from(encode(&Vec::from_iter(&records), now_ms));
    let batch = repack(&plain, codec, |_| true)?;
    // The memory for a request is reserved by its size. Records are shorter than messages, so batches rarely grow.
    let reserved = 2 * set.len() + HEADER_BYTES;
    let wanted =
        if set.len() <= bytes_max && codec != Codec::None { reserved.min(bytes_max) } else { reserved };
    if batch.len() <= wanted {
        return Ok(batch.into());
    }
    match repack_within(&batch, wanted, |_| true) {
        Ok(smaller) => Ok(smaller.into()),
        Err(_) if batch.len() <= reserved => Ok(batch.into()),
        Err(_) => Err(BatchError::Invalid("its size would more than double in format 2")),
    }
}

struct Message {
    codec: Codec,
    record: NewRecord,
}

impl Message {
    fn read(set: &mut Bytes) -> Result<Message, BatchError> {
        set.try_get_i64().map_err(|_| TRUNCATED)?;
        let mut fields = field(set)?.ok_or(TRUNCATED)?;
        let checksum = fields.try_get_u32().map_err(|_| TRUNCATED)?;
        if checksum != crc32fast::hash(&fields) {
            return Err(BatchError::Corrupt("the checksum of a message does not match"));
        }
        let [format, attributes] = fields.try_get_u16().map_err(|_| TRUNCATED)?.to_be_bytes();
        let timestamp_ms = match format {
            0 => None,
            1 => fields.try_get_i64().map_err(|_| TRUNCATED)?.try_into().ok(),
            _ => return Err(BatchError::Invalid("it mixes messages and batches")),
        };
        let number = attributes & CODEC as u8;
        let codec = Codec::ALL.get(usize::from(number)).copied().ok_or(BatchError::Codec(number))?;
        let (key, value) = (field(&mut fields)?, field(&mut fields)?);
        if !fields.is_empty() {
            return Err(TRUNCATED);
        }
        Ok(Message { codec, record: NewRecord { key, value, timestamp_ms, ..NewRecord::default() } })
    }

    /// The message set inside a compressed message. It is cut off soon after [`UNPACKED_BYTES_MAX`].
    fn unpack(self) -> Result<Bytes, BatchError> {
        let packed = self.record.value.unwrap_or_default();
        let packed = if self.codec == Codec::Lz4 { with_lz4_checksum(&packed) } else { packed };
        let inner = Bytes::copy_from_slice(Unpacker::new(self.codec, &packed)?.peek(UNPACKED_BYTES_MAX + 1)?);
        if inner.is_empty() { Err(BatchError::Invalid("a compressed message is empty")) } else { Ok(inner) }
    }
}

/// Reads bytes that follow their length; `None` is null.
fn field(rest: &mut Bytes) -> Result<Option<Bytes>, BatchError> {
    match usize::try_from(rest.try_get_i32().map_err(|_| TRUNCATED)?) {
        Ok(length) if length > rest.len() => Err(TRUNCATED),
        Ok(length) => Ok(Some(rest.split_to(length))),
        Err(_) => Ok(None),
    }
}

/// Sets the checksum of an LZ4 frame's header. Clients of format 0 compute it over the wrong bytes, as Kafka 0.8 did.
/// The message's own checksum covers the header.
fn with_lz4_checksum(frame: &[u8]) -> Bytes {
    const FLAGS_AT: usize = 4;
    const HAS_CONTENT_SIZE: u8 = 0x08;
    let mut frame = frame.to_vec();
    let has_size = frame.get(FLAGS_AT).is_some_and(|flags| flags & HAS_CONTENT_SIZE != 0);
    let checksum_at = FLAGS_AT + 2 + if has_size { size_of::<u64>() } else { 0 };
    if checksum_at < frame.len() {
        frame[checksum_at] = (twox_hash::XxHash32::oneshot(0, &frame[FLAGS_AT..checksum_at]) >> 8) as u8;
    }
    frame.into()
}

impl MessageFormat {
    /// Converts the records of stored batches, from an offset on, to uncompressed messages. The set ends before the
    /// first message for which `fits`, given the set's size with that message, returns false. Markers of transactions
    /// are left out.
    pub fn message_set(
        self,
        batches: &[Bytes],
        from: u64,
        mut fits: impl FnMut(usize) -> bool,
    ) -> Result<Vec<u8>, BatchError> {
        let mut set = Vec::new();
        for batch in batches {
            let header = Header::parse(batch)?;
            if header.is_control() {
                continue;
            }
            let mut reader = RecordReader::new(batch)?;
            while let Some(record) = reader.read()? {
                if record.offset < from {
                    continue;
                }
                if !fits(set.len() + self.bytes(&record)) {
                    return Ok(set);
                }
                self.write(&header, &record, &mut set);
            }
        }
        Ok(set)
    }

    /// Size of a record's message.
    fn bytes(self, record: &RecordRef<'_>) -> usize {
        let fixed = if self == MessageFormat::WithTimestamps { 34 } else { 26 };
        fixed + record.key.map_or(0, <[u8]>::len) + record.value.map_or(0, <[u8]>::len)
    }

    fn write(self, header: &Header, record: &RecordRef<'_>, set: &mut Vec<u8>) {
        let start = set.len();
        set.put_u64(record.offset);
        set.put_u32((self.bytes(record) - CHECKSUM_AT) as u32);
        set.put_u32(0);
        set.put_u8(self as u8);
        if self == MessageFormat::WithTimestamps {
            set.put_u8((header.attributes & APPEND_TIME) as u8);
            set.put_i64(record.timestamp_ms);
        } else {
            set.put_u8(0);
        }
        for field in [record.key, record.value] {
            set.put_i32(field.map_or(-1, |bytes| bytes.len() as i32));
            set.put_slice(field.unwrap_or_default());
        }
        let checksum = crc32fast::hash(&set[start + MAGIC_AT..]);
        set[start + CHECKSUM_AT..start + MAGIC_AT].copy_from_slice(&checksum.to_be_bytes());
    }
}

#[cfg(test)]
mod tests {
    use super::{MessageFormat::*, *};
    use crate::{Producer, batch};

    fn records() -> [NewRecord; 2] {
        let first = NewRecord { key: Some("k".into()), timestamp_ms: Some(5), ..NewRecord::default() };
        [first, NewRecord { value: Some("v".into()), timestamp_ms: Some(3), ..NewRecord::default() }]
    }

    fn set_of(format: MessageFormat, records: &[NewRecord]) -> Bytes {
        format.message_set(&[encode(&Vec::from_iter(records), 0).into()], 0, |_| true).unwrap().into()
    }

    /// A message of format 0 with these attributes.
    fn wrapper(attributes: u8, value: Bytes) -> Bytes {
        let mut set =
            set_of(WithoutTimestamps, &[NewRecord { value: Some(value), ..NewRecord::default() }]).to_vec();
        set[MAGIC_AT + 1] = attributes;
        let checksum = crc32fast::hash(&set[MAGIC_AT..]);
        set[CHECKSUM_AT..MAGIC_AT].copy_from_slice(&checksum.to_be_bytes());
        set.into()
    }

    fn snappy(set: &[u8]) -> Bytes {
        wrapper(Codec::Snappy as u8, snap::raw::Encoder::new().compress_vec(set).unwrap().into())
    }

    #[test]
    fn records_survive_both_conversions() {
        let batch = encode(&records().each_ref(), 0);
        assert_eq!(from_message_set(&set_of(WithTimestamps, &records()), 9, usize::MAX).unwrap(), batch);
        assert_eq!(from_message_set(&batch.clone().into(), 9, usize::MAX).unwrap(), batch);
        let untimed = records().map(|record| NewRecord { timestamp_ms: None, ..record });
        assert_eq!(
            from_message_set(&set_of(WithoutTimestamps, &records()), 9, usize::MAX).unwrap(),
            encode(&untimed.each_ref(), 9)
        );
        let packed = from_message_set(&snappy(&set_of(WithTimestamps, &records())), 9, usize::MAX).unwrap();
        assert_eq!(Header::parse(&packed).unwrap().codec(), Ok(Codec::Snappy));
        assert_eq!(
            WithTimestamps.message_set(&[packed], 0, |_| true).unwrap(),
            set_of(WithTimestamps, &records())
        );
    }

    #[test]
    fn a_set_has_only_wanted_records_that_fit() {
        let marker = batch::marker(Producer { id: 1, epoch: 0 }, true, 0);
        let batches = [marker.into(), encode(&records().each_ref(), 0).into()];
        let whole = set_of(WithoutTimestamps, &records());
        let set =
            |from, max: usize| WithoutTimestamps.message_set(&batches, from, |bytes| bytes <= max).unwrap();
        assert_eq!(set(0, 54), whole);
        assert_eq!(set(0, 53), whole[..27]);
        assert_eq!(set(1, 27), whole[27..]);
    }

    #[test]
    fn damaged_and_oversized_sets_are_refused() {
        let valid = set_of(WithTimestamps, &records());
        let cases = [
            (valid.slice(..valid.len() - 1), 2),
            ([&valid[..valid.len() - 1], b"w".as_slice()].concat().into(), 2),
            (wrapper(7, valid.clone()), 76),
            (wrapper(Codec::Gzip as u8, valid.clone()), 87),
            (snappy(&[]), 87),
            (snappy(&snappy(&valid)), 87),
            (valid.repeat(MESSAGES_MAX / 2 + 1).into(), 87),
        ];
        for (number, (set, code)) in cases.into_iter().enumerate() {
            assert_eq!(
                from_message_set(&set, 0, usize::MAX).map_err(|error| error.kafka_code()),
                Err(code),
                "case {number}"
            );
        }
    }
}
