//! An output buffer that refers to long values instead of copying them. Frames of the log and of peers are built in it.

use bytes::Bytes;

/// Shortest value that is shared, in bytes. A shorter copy costs less than a write of its own.
pub const SHARED_BYTES_MIN: usize = 64 * 1024;

/// A sequence of own bytes and shared values.
#[derive(Clone, Debug, Default)]
pub struct Rope {
    own: Vec<u8>,
    /// Each value, with the number of own bytes before it.
    shared: Vec<(usize, Bytes)>,
    shared_bytes: usize,
}

impl From<Vec<u8>> for Rope {
    fn from(own: Vec<u8>) -> Rope {
        Rope { own, ..Rope::default() }
    }
}

impl Rope {
    /// The own bytes, which may be appended to and overwritten, but not shortened.
    #[inline]
    pub fn own(&mut self) -> &mut Vec<u8> {
        &mut self.own
    }

    /// Appends a value.
    #[inline]
    pub fn push(&mut self, value: &Bytes) {
        if value.len() < SHARED_BYTES_MIN {
            return self.own.extend_from_slice(value);
        }
        self.shared.push((self.own.len(), value.clone()));
        self.shared_bytes += value.len();
    }

    /// The length of the sequence.
    #[inline]
    pub fn total_bytes(&self) -> usize {
        self.own.len() + self.shared_bytes
    }

    /// The sequence after its first `skipped` bytes, in pieces that are not empty.
    pub fn pieces(&self, mut skipped: usize) -> impl Iterator<Item = &[u8]> {
        let (mut from, rest) = (0, &self.own[self.shared.last().map_or(0, |(at, _)| *at)..]);
        let pairs = self
            .shared
            .iter()
            .flat_map(move |(at, value)| [&self.own[std::mem::replace(&mut from, *at)..*at], &value[..]]);
        pairs.chain([rest]).filter_map(move |piece| {
            let (before, after) = piece.split_at(skipped.min(piece.len()));
            skipped -= before.len();
            (!after.is_empty()).then_some(after)
        })
    }

    /// The sequence in one piece.
    pub fn into_vec(self) -> Vec<u8> {
        if self.shared.is_empty() { self.own } else { Vec::from_iter(self.pieces(0)).concat() }
    }

    /// Empties the sequence, and keeps the memory of the own bytes.
    pub fn clear(&mut self) {
        self.own.clear();
        self.shared.clear();
        self.shared_bytes = 0;
    }
}
