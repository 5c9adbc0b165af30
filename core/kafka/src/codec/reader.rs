//! Reads the primitives of Kafka's encoding.

use bytes::{Buf, Bytes};

use super::Wire;

/// Most items in all arrays of one message. An item of one byte can take a hundred in memory.
pub const ITEMS_MAX: usize = 131_072;

/// The reason why bytes are not a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("malformed message: {0}")]
pub struct DecodeError(pub &'static str);

const TRUNCATED: DecodeError = DecodeError("it ends inside a field");

/// The unread part of a message.
#[derive(Clone)]
pub struct Reader {
    bytes: Bytes,
    version: i16,
    flexible: bool,
    items_left: usize,
}

impl Reader {
    /// A reader for a version. Flexible versions have lengths of variable size, and tagged fields.
    pub fn new(bytes: Bytes, version: i16, flexible: bool) -> Reader {
        Reader { bytes, version, flexible, items_left: ITEMS_MAX }
    }

    /// The message's version.
    pub fn version(&self) -> i16 {
        self.version
    }

    /// The unread bytes.
    pub fn rest(self) -> Bytes {
        self.bytes
    }

    pub(super) fn fixed<const N: usize>(&mut self) -> Result<[u8; N], DecodeError> {
        let bytes = *self.bytes.first_chunk().ok_or(TRUNCATED)?;
        self.bytes.advance(N);
        Ok(bytes)
    }

    pub(super) fn take(&mut self, length: usize) -> Result<Bytes, DecodeError> {
        if length > self.bytes.len() { Err(TRUNCATED) } else { Ok(self.bytes.split_to(length)) }
    }

    fn varint(&mut self) -> Result<usize, DecodeError> {
        let mut value = 0;
        for shift in [0, 7, 14, 21, 28] {
            let [byte] = self.fixed()?;
            value |= usize::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok(value);
            }
        }
        Err(DecodeError("a varint has more than 5 bytes"))
    }

    /// A length or count, which is an `L` unless the version is flexible. `None` is null.
    pub(super) fn length<L: Wire + TryInto<usize>>(&mut self) -> Result<Option<usize>, DecodeError> {
        Ok(if self.flexible { self.varint()?.checked_sub(1) } else { L::read(self)?.try_into().ok() })
    }

    /// Counts items against the bytes left and against [`ITEMS_MAX`].
    pub(super) fn admit(&mut self, items: usize) -> Result<(), DecodeError> {
        if items > self.bytes.len() {
            return Err(TRUNCATED);
        }
        self.items_left =
            self.items_left.checked_sub(items).ok_or(DecodeError("it has over 65,536 items"))?;
        Ok(())
    }

    /// Passes each tagged field to `field`, which may ignore it.
    pub(crate) fn tagged(
        &mut self,
        field: &mut dyn FnMut(usize, &mut Reader) -> Result<(), DecodeError>,
    ) -> Result<(), DecodeError> {
        let count = if self.flexible { self.varint()? } else { 0 };
        self.admit(count)?;
        for _ in 0..count {
            let (tag, length) = (self.varint()?, self.varint()?);
            let mut inner = Reader { bytes: self.take(length)?, ..*self };
            field(tag, &mut inner)?;
            self.items_left = inner.items_left;
        }
        Ok(())
    }
}
