//! The frame and the fields of a payload.
//!
//! A payload is `QDMP`, the byte 1 for this format, its fields, and the XXH3-64 of all earlier bytes (little-endian). A
//! number is LEB128, a text is its length and its bytes, and a list is its length and its items.

use bytes::Bytes;
use prost::encoding::{decode_varint, encode_varint};
use xxhash_rust::xxh3::xxh3_64;

use crate::{ARGUMENT_BYTES_MAX, Failure};

const START: &[u8] = b"QDMP\x01";

/// The checksum is right, but no `DUMP` has such fields.
pub(crate) const MALFORMED: Failure = Failure::known("ERR Bad data format");
const WRONG_CHECKSUM: Failure = Failure::known("ERR DUMP payload version or checksum are wrong");
const FOREIGN: Failure = Failure::known(
    "ERR DUMP payload version or checksum are wrong: not carried out: RESTORE reads only the payloads of Quorate's DUMP; \
     copy keys from Redis with `quorate migrate --from-redis`",
);

/// The payload with these encoded fields.
pub fn seal_payload(fields: &[u8]) -> Bytes {
    let mut payload = [START, fields].concat();
    payload.extend(xxh3_64(&payload).to_le_bytes());
    payload.into()
}

/// The fields of a new payload.
#[derive(Default)]
pub(crate) struct PayloadWriter(Vec<u8>);

impl PayloadWriter {
    pub fn number(&mut self, number: u64) {
        encode_varint(number, &mut self.0);
    }

    pub fn text(&mut self, text: &[u8]) {
        self.number(text.len() as u64);
        self.0.extend_from_slice(text);
    }

    /// Refuses a payload that no client could send back. A client that moves a key would otherwise lose it.
    pub(super) fn finish(self) -> Result<Bytes, Failure> {
        let payload = seal_payload(&self.0);
        if payload.len() > ARGUMENT_BYTES_MAX {
            return Err(Failure::new(format!(
                "ERR quorate: the payload has {} bytes, and RESTORE takes at most {ARGUMENT_BYTES_MAX}; \
                 copy the members in parts",
                payload.len()
            )));
        }
        Ok(payload)
    }
}

/// The remaining fields of a payload. Each field takes at least one byte, which bounds every list.
pub(crate) struct PayloadReader(Bytes);

impl PayloadReader {
    pub(super) fn open(payload: &Bytes) -> Result<PayloadReader, Failure> {
        let (fields, checksum) =
            payload.strip_prefix(START).ok_or(FOREIGN)?.split_last_chunk().ok_or(WRONG_CHECKSUM)?;
        let end = START.len() + fields.len();
        if xxh3_64(&payload[..end]) != u64::from_le_bytes(*checksum) {
            return Err(WRONG_CHECKSUM);
        }
        Ok(PayloadReader(payload.slice(START.len()..end)))
    }

    pub fn number(&mut self) -> Result<u64, Failure> {
        decode_varint(&mut self.0).map_err(|_| MALFORMED)
    }

    /// A number that fits into an integer reply.
    pub fn signed(&mut self) -> Result<i64, Failure> {
        i64::try_from(self.number()?).map_err(|_| MALFORMED)
    }

    pub fn text(&mut self) -> Result<Bytes, Failure> {
        let length = self.number()?;
        require(length <= self.0.len() as u64)?;
        Ok(self.0.split_to(length as usize))
    }

    pub(super) fn finish(self) -> Result<(), Failure> {
        require(self.0.is_empty())
    }
}

/// Refuses the payload unless it keeps a rule of its type.
pub(crate) fn require(is_kept: bool) -> Result<(), Failure> {
    if is_kept { Ok(()) } else { Err(MALFORMED) }
}
