//! The indexes of a file. The *top index* lists the indexes of its *chapters*, and each of these lists some blocks,
//! with a Bloom filter of their keys. A get in a file whose chapter is not in memory thus reads a few KiB.

use std::ops::Range;

use crate::store::{
    format::{array, u64_at},
    key::shared_bytes,
};

/// An index begins with the number of its entries.
const COUNT_BYTES: usize = 4;
/// The offsets of an entry's fields, and its length.
const KEY_END_AT: usize = 0;
const OFFSET_AT: usize = 4;
const LENGTH_AT: usize = 8;
const NEWEST_AT: usize = 12;
const ENTRY_BYTES: usize = 20;
/// Bits of the filter for each key, and the number of bits that a key sets. About 1 % of absent keys then pass.
const BITS_PER_KEY: usize = 10;
const PROBES: u32 = 6;
/// All bits of a key are within so many bytes, which the CPU loads together.
const LINE_BYTES: usize = 64;
/// Bits of the hash that choose one bit of a line.
const PROBE_BITS: u32 = (8 * LINE_BYTES).ilog2();

/// A block or an index within its file, with its checksum.
#[derive(Clone, Copy, Debug)]
pub(super) struct Extent {
    pub offset: u32,
    pub bytes: u32,
}

impl Extent {
    pub fn range(self) -> Range<usize> {
        self.offset as usize..self.offset as usize + self.bytes as usize
    }
}

/// A decoded index. Each entry has a key that is above all rows of earlier entries, and not above any of its own.
///
/// The first entry needs no key. It has the prefix of all other keys, which are stored without it.
#[derive(Debug)]
pub(super) struct Index {
    bytes: Vec<u8>,
    len: usize,
    filter_at: usize,
}

impl Index {
    pub fn decode(bytes: Vec<u8>) -> Option<Index> {
        let len = u32::from_le_bytes(*bytes.first_chunk()?) as usize;
        let keys_at = len
            .checked_mul(ENTRY_BYTES)?
            .checked_add(COUNT_BYTES)
            .filter(|end| len > 0 && *end <= bytes.len())?;
        let mut index = Index { bytes, len, filter_at: 0 };
        index.filter_at = keys_at + index.key_end(len - 1);
        ((0..len).map(|at| index.key_end(at)).is_sorted() && index.filter_at <= index.bytes.len())
            .then_some(index)
    }

    pub fn len(&self) -> usize {
        self.len
    }

    pub fn memory_bytes(&self) -> usize {
        self.bytes.len() + size_of::<Index>()
    }

    #[inline]
    fn field(&self, entry: usize, offset: usize) -> u32 {
        u32::from_le_bytes(array(&self.bytes, COUNT_BYTES + entry * ENTRY_BYTES + offset))
    }

    #[inline]
    fn key_end(&self, entry: usize) -> usize {
        self.field(entry, KEY_END_AT) as usize
    }

    pub fn extent(&self, entry: usize) -> Extent {
        Extent { offset: self.field(entry, OFFSET_AT), bytes: self.field(entry, LENGTH_AT) }
    }

    /// The highest modification revision among an entry's rows.
    pub fn newest(&self, entry: usize) -> u64 {
        u64_at(&self.bytes, COUNT_BYTES + entry * ENTRY_BYTES + NEWEST_AT)
    }

    /// The stored part of an entry's key.
    #[inline]
    fn stored_key(&self, entry: usize) -> &[u8] {
        let keys = &self.bytes[COUNT_BYTES + self.len * ENTRY_BYTES..];
        &keys[entry.checked_sub(1).map_or(0, |before| self.key_end(before))..self.key_end(entry)]
    }

    /// `None` for the first entry.
    pub fn key(&self, entry: usize) -> Option<Vec<u8>> {
        (entry > 0).then(|| [self.stored_key(0), self.stored_key(entry)].concat())
    }

    /// The only entry that may have a key.
    pub fn position(&self, key: &[u8]) -> usize {
        let (prefix, mut low, mut high) = (self.stored_key(0), 1, self.len);
        let Some(rest) = key.strip_prefix(prefix) else { return if key < prefix { 0 } else { self.len - 1 } };
        while low < high {
            let middle = low.midpoint(high);
            if self.stored_key(middle) <= rest {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        low - 1
    }

    /// The entries that may have keys of a range.
    pub fn within(&self, (start, end): (&[u8], &[u8])) -> Range<usize> {
        self.position(start)..self.position(end) + 1
    }

    /// False only if the chapter has no key with this `xxh3_64`.
    pub fn may_have(&self, hash: u64) -> bool {
        let (lines, _) = self.bytes[self.filter_at..].as_chunks::<LINE_BYTES>();
        let line = lines.get(line_of(hash, lines.len()));
        line.is_none_or(|line| bits(hash).all(|bit| line[bit / 8] & 1 << (bit % 8) != 0))
    }
}

/// Scales the hash's upper half to the number of lines, which needs no division.
fn line_of(hash: u64, lines: usize) -> usize {
    (((hash >> 32) * lines as u64) >> 32) as usize
}

fn bits(hash: u64) -> impl Iterator<Item = usize> {
    (0..PROBES).map(move |probe| (hash >> (PROBE_BITS * probe)) as usize % (8 * LINE_BYTES))
}

/// Collects the entries of an index.
#[derive(Debug, Default)]
pub(super) struct IndexBuilder {
    /// Each entry with the end of its key and its highest revision.
    entries: Vec<(usize, Extent, u64)>,
    keys: Vec<u8>,
    /// The hashes for the filter. Without any, the index has no filter.
    pub hashes: Vec<u64>,
}

impl IndexBuilder {
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Length of the prefix that all keys share with this one, which is not below them.
    fn prefix_bytes(&self, last: &[u8]) -> usize {
        self.entries.get(1).map_or(last.len(), |(end, ..)| shared_bytes(&self.keys[..*end], last))
    }

    /// Length of the keys without their prefix, if this key began the next entry.
    pub fn suffix_bytes_with(&self, next: &[u8]) -> usize {
        self.keys.len() + next.len() - self.len() * self.prefix_bytes(next)
    }

    /// Begins any entry but the first.
    pub fn begin_entry(&mut self, key: &[u8]) {
        self.keys.extend_from_slice(key);
    }

    pub fn end_entry(&mut self, extent: Extent, newest: u64) {
        self.entries.push((self.keys.len(), extent, newest));
    }

    /// Appends the index, and empties the builder. Returns the highest revision of all entries.
    pub fn finish(&mut self, bytes: &mut Vec<u8>) -> u64 {
        let keys = || self.entries.windows(2).map(|pair| &self.keys[pair[0].0..pair[1].0]);
        let prefix = keys().next_back().map_or(0, |last| self.prefix_bytes(last));
        bytes.extend_from_slice(&(self.len() as u32).to_le_bytes());
        for (number, (key_end, extent, newest)) in self.entries.iter().enumerate() {
            let key_end = key_end + prefix - number * prefix;
            let fields = [key_end as u32, extent.offset, extent.bytes].map(u32::to_le_bytes);
            bytes.extend_from_slice(fields.as_flattened());
            bytes.extend_from_slice(&newest.to_le_bytes());
        }
        bytes.extend_from_slice(&self.keys[..prefix]);
        keys().for_each(|key| bytes.extend_from_slice(&key[prefix..]));
        self.keys.clear();
        let (filter_at, lines) = (bytes.len(), (self.hashes.len() * BITS_PER_KEY).div_ceil(8 * LINE_BYTES));
        bytes.resize(filter_at + lines * LINE_BYTES, 0);
        let (filter, _) = bytes[filter_at..].as_chunks_mut::<LINE_BYTES>();
        for hash in self.hashes.drain(..) {
            let line = &mut filter[line_of(hash, lines)];
            bits(hash).for_each(|bit| line[bit / 8] |= 1 << (bit % 8));
        }
        self.entries.drain(..).map(|(.., newest)| newest).max().unwrap_or(0)
    }
}

pub(super) fn exercise(bytes: &[u8], key: &[u8]) {
    if let Some(index) = Index::decode(bytes.to_vec()) {
        let entry = index.position(key);
        assert!(entry < index.len());
        assert!(index.key(entry).is_none_or(|first| *first <= *key));
        index.may_have(index.newest(entry) ^ index.extent(entry).range().end as u64);
    }
}
