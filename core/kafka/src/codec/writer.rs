//! Writes the primitives of Kafka's encoding.

use bytes::{Bytes, BytesMut};

use super::Wire;

/// Size from which sharing a byte string costs less than copying it.
const SHARED_BYTES_MIN: usize = 4_096;

/// An encoded message, in pieces for a vectored write.
pub struct Writer {
    pieces: Vec<Bytes>,
    open: BytesMut,
    version: i16,
    flexible: bool,
}

impl Writer {
    /// A writer for a version. Flexible versions have lengths of variable size, and tagged fields.
    pub fn new(version: i16, flexible: bool) -> Writer {
        Writer { pieces: Vec::new(), open: BytesMut::with_capacity(128), version, flexible }
    }

    /// The message's version.
    pub fn version(&self) -> i16 {
        self.version
    }

    /// The pieces, none of which is empty.
    pub fn finish(mut self) -> Vec<Bytes> {
        self.close_piece();
        self.pieces
    }

    fn close_piece(&mut self) {
        if !self.open.is_empty() {
            self.pieces.push(self.open.split().freeze());
        }
    }

    pub(super) fn put(&mut self, bytes: &[u8]) {
        self.open.extend_from_slice(bytes);
    }

    pub(super) fn share(&mut self, bytes: &Bytes) {
        if bytes.len() < SHARED_BYTES_MIN {
            return self.put(bytes);
        }
        self.close_piece();
        self.pieces.push(bytes.clone());
    }

    fn varint(&mut self, mut value: usize) {
        while value >= 0x80 {
            self.put(&[value as u8 | 0x80]);
            value >>= 7;
        }
        self.put(&[value as u8]);
    }

    /// A length or count, which is an `L` unless the version is flexible. `None` is null.
    pub(super) fn length<L>(&mut self, length: Option<usize>) {
        if self.flexible {
            self.varint(length.map_or(0, |length| length + 1));
        } else {
            self.put(&length.map_or(-1, |length| length as i32).to_be_bytes()[4 - size_of::<L>()..]);
        }
    }

    /// A value by itself, in this writer's version.
    pub fn nested(&self, value: &impl Wire) -> Vec<u8> {
        let mut inner = Writer::new(self.version, self.flexible);
        value.write(&mut inner);
        inner.finish().concat()
    }

    /// Writes the tagged fields that are present. Their tags must ascend.
    pub(crate) fn tagged(&mut self, fields: &[Option<(usize, Vec<u8>)>]) {
        if self.flexible {
            self.varint(fields.iter().flatten().count());
            for (tag, bytes) in fields.iter().flatten() {
                self.varint(*tag);
                self.varint(bytes.len());
                self.put(bytes);
            }
        }
    }
}
