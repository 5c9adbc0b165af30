//! Encoding of a block: consecutive rows of a run, each relative to the row before it, and a crc32.
//!
//! The checksum also covers the block's key in the table. Malformed bytes are errors.

use std::ops::Range;

use prost::encoding::encode_varint;
use xxhash_rust::xxh3::xxh3_64;

use crate::{
    RowMeta, StoreError,
    rows::{lease_number, lease_of_number},
    store::{
        engine::corrupt,
        format::{Head, Place, checksum},
        key::shared_bytes,
        varint::{length, number},
    },
};

/// Most bytes of a block and its key, unless the block has only one row. Such a block fits into one page of redb.
const BLOCK_BYTES: usize = 4_064;
/// Most bytes of the two lengths before a key.
const LENGTHS_BYTES: usize = 4;
const CHECKSUM_BYTES: usize = 4;

/// Bytes of a [`RunId`].
pub(super) const RUN_BYTES: usize = 16;

/// The start of the keys of a run's blocks.
pub(super) type RunId = [u8; RUN_BYTES];

/// The key in its table of a block that ends with `last`.
pub(super) fn key_of_block(run: RunId, last: &[u8]) -> Vec<u8> {
    [&run[..], last].concat()
}

/// A finished block: its key in the table, and its bytes.
pub(super) type Block = (Vec<u8>, Vec<u8>);

/// Collects rows with ascending keys into blocks.
#[derive(Debug)]
pub(super) struct Builder {
    run: RunId,
    /// The first key is encoded at the end, relative to the last key.
    first: Vec<u8>,
    last: Vec<u8>,
    /// Modification revision of the last row.
    revision: u64,
    /// Everything after the first key; empty while there is no row.
    body: Vec<u8>,
}

impl Builder {
    pub fn new(run: RunId) -> Builder {
        Builder { run, first: Vec::new(), last: Vec::new(), revision: 0, body: Vec::new() }
    }

    /// Adds a row. Returns the previous rows as a block if the row does not fit beside them.
    pub fn push(&mut self, key: &[u8], head: &Head, inline: &[u8]) -> Option<Block> {
        let mut full = None;
        if !self.body.is_empty() {
            let before = self.body.len();
            encode_key(&mut self.body, &self.last, key);
            encode_fields(&mut self.body, self.revision, head, inline);
            let keys_bytes = RUN_BYTES + key.len() + LENGTHS_BYTES + self.first.len();
            if keys_bytes + self.body.len() + CHECKSUM_BYTES > BLOCK_BYTES {
                self.body.truncate(before);
                full = self.finish();
            }
        }
        if self.body.is_empty() {
            key.clone_into(&mut self.first);
            encode_fields(&mut self.body, 0, head, inline);
        }
        key.clone_into(&mut self.last);
        self.revision = head.meta.mod_revision;
        full
    }

    /// The last key of the current block, if it has rows.
    pub fn last(&self) -> Option<&[u8]> {
        (!self.body.is_empty()).then_some(&self.last)
    }

    /// Approximate room for further rows in the current block, in bytes.
    pub fn free_bytes(&self) -> usize {
        BLOCK_BYTES.saturating_sub(RUN_BYTES + self.first.len() + self.last.len() + self.body.len())
    }

    /// Ends the current block, if it has rows.
    pub fn finish(&mut self) -> Option<Block> {
        if self.body.is_empty() {
            return None;
        }
        let (key, mut bytes) = (key_of_block(self.run, &self.last), Vec::with_capacity(BLOCK_BYTES));
        encode_key(&mut bytes, &self.last, &self.first);
        bytes.append(&mut self.body);
        bytes.extend_from_slice(&checksum(&key, &bytes).to_le_bytes());
        Some((key, bytes))
    }
}

fn encode_key(bytes: &mut Vec<u8>, previous: &[u8], key: &[u8]) {
    let shared = shared_bytes(previous, key);
    encode_varint(shared as u64, bytes);
    encode_varint((key.len() - shared) as u64, bytes);
    bytes.extend_from_slice(&key[shared..]);
}

fn encode_fields(bytes: &mut Vec<u8>, previous_revision: u64, Head { meta, place }: &Head, inline: &[u8]) {
    let length = meta.value_bytes << 1 | u64::from(place.is_some());
    let revision = difference(previous_revision, meta.mod_revision);
    for number in [revision, meta.create_revision, meta.version, lease_number(meta.lease), length] {
        encode_varint(number, bytes);
    }
    match place {
        None => bytes.extend_from_slice(inline),
        Some(place) => {
            encode_varint(difference(meta.mod_revision, place.revision), bytes);
            encode_varint(place.number, bytes);
            bytes.extend_from_slice(&meta.value_hash.to_le_bytes());
        }
    }
}

/// The signed difference of two numbers, in zigzag encoding.
fn difference(from: u64, to: u64) -> u64 {
    let signed = to.wrapping_sub(from).cast_signed();
    (signed << 1 ^ signed >> 63).cast_unsigned()
}

/// The reverse of [`difference`].
fn add_difference(from: u64, difference: u64) -> u64 {
    from.wrapping_add(difference >> 1 ^ (difference & 1).wrapping_neg())
}

/// A position in a verified block. It starts before the first row.
#[derive(Debug)]
pub(super) struct Reader {
    bytes: Vec<u8>,
    /// Start of the next row.
    at: usize,
    key: Vec<u8>,
    /// The current row. The hash of an inline value is not filled in.
    head: Head,
    inline: Range<usize>,
}

impl Reader {
    /// Verifies the block that has this key in the table.
    pub fn new(block_key: &[u8], block: &[u8]) -> Result<Reader, StoreError> {
        let bytes = block.split_last_chunk::<CHECKSUM_BYTES>();
        let bytes = bytes.filter(|(bytes, stored)| checksum(block_key, bytes).to_le_bytes() == **stored);
        let (Some((bytes, _)), Some(last)) = (bytes, block_key.get(RUN_BYTES..)) else {
            return Err(damaged(block_key, "its checksum does not match"));
        };
        let meta = RowMeta {
            create_revision: 0,
            mod_revision: 0,
            version: 0,
            lease: None,
            value_bytes: 0,
            value_hash: 0,
        };
        Ok(Reader {
            bytes: bytes.to_vec(),
            at: 0,
            key: last.to_vec(),
            head: Head { meta, place: None },
            inline: 0..0,
        })
    }

    /// Moves to the next row. Returns false after the last.
    pub fn advance(&mut self) -> Result<bool, StoreError> {
        if self.at == self.bytes.len() {
            return Ok(false);
        }
        self.decode().map(|()| true).ok_or_else(|| damaged(&self.key, "a row is malformed"))
    }

    /// Moves on to the first row whose key is not below `start`. Returns false if the block has no such row.
    pub fn seek(&mut self, start: &[u8]) -> Result<bool, StoreError> {
        if !self.advance()? {
            return Ok(false);
        }
        if self.key() >= start {
            return Ok(true);
        }
        self.skip_below(start).ok_or_else(|| damaged(start, "a row is malformed"))?;
        self.advance()
    }

    /// Returns the head and the inline value of the row with this key.
    pub fn find(mut self, key: &[u8]) -> Result<Option<(Head, Vec<u8>)>, StoreError> {
        let is_found = self.seek(key)? && self.key() == key;
        Ok(is_found.then(|| self.row()).map(|(head, inline)| (head, inline.to_vec())))
    }

    /// Skips the rows below `start`, without building their keys. The current row is such a row. Afterwards, the reader
    /// holds only what [`Reader::decode`] needs for the next row.
    fn skip_below(&mut self, start: &[u8]) -> Option<()> {
        // The number of bytes that the last skipped key shares with `start`.
        let mut matched = shared_bytes(&self.key, start);
        let mut rest = &self.bytes[self.at..];
        while !rest.is_empty() {
            let shared = length(&mut rest)?;
            let own = length(&mut rest).and_then(|own| rest.split_off(..own))?;
            // A key that shares more with the last key has the same lower byte at `matched`.
            if shared <= matched {
                let same = shared_bytes(own, &start[shared..]);
                if own.get(same) >= start.get(shared + same) {
                    break;
                }
                matched = shared + same;
            }
            self.head.meta.mod_revision = add_difference(self.head.meta.mod_revision, number(&mut rest)?);
            skip_numbers(&mut rest, 3)?;
            let value = length(&mut rest)?;
            if value & 1 == 1 {
                skip_numbers(&mut rest, 2)?;
            }
            rest.split_off(..if value & 1 == 1 { 8 } else { value >> 1 })?;
            self.at = self.bytes.len() - rest.len();
        }
        start[..matched].clone_into(&mut self.key);
        Some(())
    }

    fn decode(&mut self) -> Option<()> {
        let rest = &mut &self.bytes[self.at..];
        let (shared, own) = (length(rest)?, length(rest)?);
        self.key.get(..shared)?;
        self.key.truncate(shared);
        self.key.extend_from_slice(rest.split_off(..own)?);
        let meta = &mut self.head.meta;
        meta.mod_revision = add_difference(meta.mod_revision, number(rest)?);
        (meta.create_revision, meta.version) = (number(rest)?, number(rest)?);
        meta.lease = lease_of_number(number(rest)?);
        let length = number(rest)?;
        meta.value_bytes = length >> 1;
        let mut inline_bytes = 0;
        self.head.place = if length & 1 == 0 {
            inline_bytes = rest.split_off(..usize::try_from(meta.value_bytes).ok()?)?.len();
            None
        } else {
            let place =
                Place { revision: add_difference(meta.mod_revision, number(rest)?), number: number(rest)? };
            meta.value_hash = u64::from_le_bytes(rest.split_off(..8)?.try_into().ok()?);
            Some(place)
        };
        self.at = self.bytes.len() - rest.len();
        self.inline = self.at - inline_bytes..self.at;
        Some(())
    }

    /// The key of the current row. Before the first row, it is the block's last key.
    pub fn key(&self) -> &[u8] {
        &self.key
    }

    /// The head of the current row, and its inline value.
    pub fn row(&self) -> (Head, &[u8]) {
        let (mut head, inline) = (self.head, &self.bytes[self.inline.clone()]);
        if head.place.is_none() {
            head.meta.value_hash = xxh3_64(inline);
        }
        (head, inline)
    }
}

/// Skips `count` varints.
#[inline(always)]
fn skip_numbers(rest: &mut &[u8], count: usize) -> Option<()> {
    // One bit for each of the next eight bytes that ends a varint.
    let ends = rest.first_chunk().map_or(0, |bytes| !u64::from_le_bytes(*bytes) & 0x8080_8080_8080_8080);
    let ends = (1..count).fold(ends, |ends, _| ends & ends.wrapping_sub(1));
    if ends == 0 {
        let mut ends = rest.iter().enumerate().filter(|(_, byte)| **byte < 0x80);
        return rest.split_off(..=ends.nth(count - 1)?.0).map(drop);
    }
    rest.split_off(..=ends.trailing_zeros() as usize / 8).map(drop)
}

fn damaged(key: &[u8], reason: &str) -> StoreError {
    corrupt(format!("block at {}: {reason}", key[..key.len().min(64)].escape_ascii()))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::{collection::vec, prelude::*};

    use super::*;
    use crate::Row;

    const RUN: RunId = (7_u128 << 64 | 9).to_be_bytes();

    type Rows = BTreeMap<Vec<u8>, (Head, Vec<u8>)>;

    fn row() -> impl Strategy<Value = (Head, Vec<u8>)> {
        let number = || prop_oneof![0..300_u64, any::<u64>()];
        let place = proptest::option::of((number(), number()));
        let value = prop_oneof![9 => vec(any::<u8>(), 0..70), 1 => vec(Just(1), 4_000..4_200)];
        ([number(), number(), number(), number()], place, value).prop_map(|(numbers, place, value)| {
            let [create_revision, mod_revision, version, lease] = numbers;
            let row = Row { create_revision, mod_revision, version, lease: lease_of_number(lease), value };
            let place = place.map(|(revision, number)| Place { revision, number });
            (Head { meta: RowMeta::of(&row), place }, if place.is_some() { Vec::new() } else { row.value })
        })
    }

    fn read(key: &[u8], block: &[u8], rows: &mut Rows) -> Result<(), StoreError> {
        let mut reader = Reader::new(key, block)?;
        while reader.advance()? {
            let (head, inline) = reader.row();
            rows.insert(reader.key().to_vec(), (head, inline.to_vec()));
        }
        Ok(())
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn rows_are_read_as_they_were_written(
            rows in proptest::collection::btree_map(vec(0..3_u8, 0..9), row(), 1..200),
            damage: (prop::sample::Index, u8),
        ) {
            let mut builder = Builder::new(RUN);
            let mut blocks: Vec<_> =
                rows.iter().filter_map(|(key, (head, inline))| builder.push(key, head, inline)).collect();
            blocks.extend(builder.finish());
            let mut found = Rows::new();
            for (key, mut block) in blocks {
                let before = found.len();
                read(&key, &block, &mut found).unwrap();
                prop_assert_eq!(&key, &key_of_block(RUN, found.last_key_value().unwrap().0));
                prop_assert!(found.len() == before + 1 || key.len() + block.len() <= BLOCK_BYTES);
                let at = damage.0.index(block.len());
                block[at] ^= damage.1.max(1);
                prop_assert!(Reader::new(&key, &block).is_err());
            }
            prop_assert_eq!(found, rows);
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn a_seek_finds_the_rows_from_its_key_on(
            rows in proptest::collection::btree_map(vec(0..3_u8, 0..12), row(), 1..100),
            starts in vec(vec(0..3_u8, 0..12), 20),
        ) {
            let mut builder = Builder::new(RUN);
            let mut blocks: Vec<_> =
                rows.iter().filter_map(|(key, (head, inline))| builder.push(key, head, inline)).collect();
            blocks.extend(builder.finish());
            for start in starts.iter().chain(rows.keys()) {
                let mut found = Vec::new();
                for (key, block) in &blocks {
                    let mut reader = Reader::new(key, block).unwrap();
                    let mut has_row = reader.seek(start).unwrap();
                    while has_row {
                        found.push((reader.key().to_vec(), (reader.row().0, reader.row().1.to_vec())));
                        has_row = reader.advance().unwrap();
                    }
                }
                prop_assert!(found.iter().map(|(key, row)| (key, row)).eq(rows.range(start.clone()..)));
            }
        }
    }

    proptest! {
        #[test]
        fn any_bytes_with_a_valid_checksum_are_rows_or_an_error(
            mut block in vec(prop_oneof![3 => 0..4_u8, 1 => any::<u8>()], 0..80),
        ) {
            let (key, length) = (key_of_block(RUN, b"key"), block.len());
            block.extend_from_slice(&checksum(&key, &block).to_le_bytes());
            let mut rows = Rows::new();
            let result = read(&key, &block, &mut rows);
            prop_assert!(matches!(result, Ok(()) | Err(StoreError::Corrupt { .. })), "{:?}", result);
            let sought = Reader::new(&key, &block).and_then(|mut reader| reader.seek(b"kez"));
            prop_assert!(matches!(sought, Ok(_) | Err(StoreError::Corrupt { .. })), "{:?}", sought);
            prop_assert!(rows.len() * 7 <= length, "a row has at least 7 bytes");
        }
    }

    #[test]
    fn the_bytes_of_format_2_stay_the_same() {
        let row =
            Row { create_revision: 2, mod_revision: 300, version: 3, lease: None, value: b"x".to_vec() };
        let inline = Head { meta: RowMeta::of(&row), place: None };
        let meta = RowMeta { mod_revision: 299, value_bytes: 65, value_hash: 1, ..inline.meta };
        let placed = Head { meta, place: Some(Place { revision: 297, number: 5 }) };
        let mut builder = Builder::new(RUN);
        assert_eq!([builder.push(b"ab", &inline, b"x"), builder.push(b"ac", &placed, b"")], [None, None]);
        let (key, block) = builder.finish().unwrap();
        assert_eq!(key, b"\0\0\0\0\0\0\0\x07\0\0\0\0\0\0\0\x09ac");
        let rows =
            b"\x01\x01b\xd8\x04\x02\x03\0\x02x\x01\x01c\x01\x02\x03\0\x83\x01\x03\x05\x01\0\0\0\0\0\0\0";
        let checksum = crc32fast::hash(&[&key[..], rows].concat());
        assert_eq!(block, [&rows[..], &checksum.to_le_bytes()].concat());
    }
}
