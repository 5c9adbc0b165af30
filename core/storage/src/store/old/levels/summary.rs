//! The part of a block that stays in memory: its last key, its size, and a Bloom filter of its keys.

use std::sync::Arc;

use crate::store::format::checksum;

/// Bits of the filter for each key, and the number of bits that a key sets. About 1 % of absent keys then pass.
const BITS_PER_KEY: usize = 10;
const PROBES: u32 = 6;

/// Description of one block of a level.
#[derive(Clone, Debug)]
pub(super) struct BlockSummary {
    /// The filter, and then the last key.
    bytes: Arc<[u8]>,
    /// At least 1.
    rows: u16,
    block_bytes: u16,
}

impl BlockSummary {
    /// Describes a block whose keys have these hashes.
    pub fn new(last: &[u8], hashes: &[u64], block_bytes: usize) -> BlockSummary {
        let [rows, block_bytes] =
            [hashes.len(), block_bytes].map(|size| u16::try_from(size).expect("a level's rows are short"));
        let mut bytes = vec![0; filter_bytes(rows)];
        for bit in hashes.iter().flat_map(|hash| bits(*hash, rows)) {
            bytes[bit / 8] |= 1 << (bit % 8);
        }
        bytes.extend_from_slice(last);
        BlockSummary { bytes: bytes.into(), rows, block_bytes }
    }

    pub fn last(&self) -> &[u8] {
        &self.bytes[filter_bytes(self.rows)..]
    }

    pub fn rows(&self) -> u64 {
        self.rows.into()
    }

    pub fn block_bytes(&self) -> usize {
        self.block_bytes.into()
    }

    /// False only if the block has no key with this hash.
    pub fn may_have(&self, hash: u64) -> bool {
        bits(hash, self.rows).all(|bit| self.bytes[bit / 8] & 1 << (bit % 8) != 0)
    }

    pub fn encode(&self, block_key: &[u8]) -> Vec<u8> {
        let filter = &self.bytes[..filter_bytes(self.rows)];
        let mut bytes = [&self.rows.to_le_bytes()[..], &self.block_bytes.to_le_bytes(), filter].concat();
        bytes.extend_from_slice(&checksum(block_key, &bytes).to_le_bytes());
        bytes
    }

    /// Returns the block's level and its summary; `None` if the bytes are damaged.
    pub fn decode(block_key: &[u8], stored: &[u8]) -> Option<(usize, BlockSummary)> {
        let (run, last) = block_key.split_first_chunk()?;
        let level = u8::try_from(u128::from_be_bytes(*run)).ok()?;
        let (fields, sum) = stored.split_last_chunk()?;
        let (rows, rest) = fields.split_first_chunk()?;
        let (block_bytes, filter) = rest.split_first_chunk()?;
        let [rows, block_bytes] = [*rows, *block_bytes].map(u16::from_le_bytes);
        let is_intact = checksum(block_key, fields).to_le_bytes() == *sum
            && rows > 0
            && filter.len() == filter_bytes(rows)
            && last.len() >= 8;
        is_intact.then(|| {
            (level.into(), BlockSummary { bytes: [filter, last].concat().into(), rows, block_bytes })
        })
    }
}

fn filter_bytes(rows: u16) -> usize {
    (usize::from(rows) * BITS_PER_KEY).div_ceil(8)
}

/// The bits that a key sets, by double hashing.
fn bits(hash: u64, rows: u16) -> impl Iterator<Item = usize> {
    let (first, step, count) = (hash as u32, (hash >> 32) as u32, 8 * filter_bytes(rows) as u64);
    (0..PROBES)
        .map(move |probe| ((u64::from(first.wrapping_add(step.wrapping_mul(probe))) * count) >> 32) as usize)
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};
    use xxhash_rust::xxh3::xxh3_64;

    use super::*;

    const KEY: &[u8] = b"\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\x02group 07last";

    #[test]
    fn a_stored_filter_passes_its_keys_and_few_others() {
        let hashes: Vec<_> = (0..10_080_u32).map(|number| xxh3_64(&number.to_le_bytes())).collect();
        let (own, others) = hashes.split_at(80);
        let stored = BlockSummary::new(&KEY[16..], own, 4_000).encode(KEY);
        let (level, summary) = BlockSummary::decode(KEY, &stored).unwrap();
        assert_eq!(
            (level, summary.last(), summary.rows(), summary.block_bytes()),
            (2, &KEY[16..], 80, 4_000)
        );
        assert!(own.iter().all(|hash| summary.may_have(*hash)));
        assert!(others.iter().filter(|hash| summary.may_have(**hash)).count() < 200);
        for bit in 0..8 * stored.len() {
            let mut damaged = stored.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert!(BlockSummary::decode(KEY, &damaged).is_none());
        }
    }

    #[test]
    fn the_bytes_of_format_3_stay_the_same() {
        let stored = BlockSummary::new(&KEY[16..], &[0x2000_0000_1000_0000], 300).encode(KEY);
        assert_eq!(stored[..6], [1, 0, 44, 1, 0b1010_1010, 0b0000_1010]);
    }

    proptest! {
        #[test]
        fn any_bytes_with_a_valid_checksum_are_a_summary_or_nothing(
            mut stored in vec(0..3_u8, 0..9),
            key_bytes in 0..=KEY.len(),
            hash: u64,
        ) {
            let key = &KEY[..key_bytes];
            stored.extend_from_slice(&checksum(key, &stored).to_le_bytes());
            if let Some((_, summary)) = BlockSummary::decode(key, &stored) {
                summary.may_have(hash);
                prop_assert_eq!(summary.encode(key), stored);
            }
        }
    }
}
