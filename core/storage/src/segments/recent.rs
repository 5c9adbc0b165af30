//! The verified blocks of which fetches have recently wanted only a part. Workers take a few jobs at a time, so without
//! these, each take would read and verify the same blocks again.
//!
//! A block's description has its checksum, so an entry is never outdated. Only fetches look here: scrubs, repairs and
//! backups read the disk, and so still find its damage.

use std::{
    collections::{BTreeMap, VecDeque},
    ops::RangeInclusive,
};

use bytes::Bytes;
use types::GroupId;

use super::Block;

/// Most bytes of all blocks on a node: about 250 full blocks, and so as many places from which workers take jobs.
const BYTES_MAX: usize = 32 * 1024 * 1024;
/// Sizes of the blocks that are kept. A smaller block is cheap to read, and a larger one would displace too many.
const BLOCK_BYTES: RangeInclusive<usize> = 32 * 1024..=BYTES_MAX / 8;

/// A cache from which the oldest block leaves first.
#[derive(Debug, Default)]
pub(super) struct RecentBlocks {
    blocks: BTreeMap<(GroupId, Block), Bytes>,
    order: VecDeque<(GroupId, Block)>,
    bytes: usize,
}

impl RecentBlocks {
    pub fn get(&self, group: GroupId, block: Block) -> Option<Bytes> {
        self.blocks.get(&(group, block)).cloned()
    }

    pub fn add(&mut self, group: GroupId, block: Block, verified: &Bytes) {
        if !BLOCK_BYTES.contains(&verified.len()) || self.blocks.contains_key(&(group, block)) {
            return;
        }
        self.blocks.insert((group, block), verified.clone());
        self.order.push_back((group, block));
        self.bytes += verified.len();
        while self.bytes > BYTES_MAX {
            let oldest = self.order.pop_front().and_then(|oldest| self.blocks.remove(&oldest));
            self.bytes -= oldest.expect("the counted bytes belong to blocks").len();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_blocks_make_room() {
        let (mut recent, bytes) = (RecentBlocks::default(), Bytes::from(vec![0; BYTES_MAX / 8]));
        let block = |file| Block { file, ..Block::default() };
        (0..10).chain([9]).for_each(|file| recent.add(GroupId(1), block(file), &bytes));
        let kept = (0..10).filter(|file| recent.get(GroupId(1), block(*file)).is_some());
        assert_eq!(Vec::from_iter(kept), Vec::from_iter(2..10));
        assert_eq!(recent.get(GroupId(2), block(9)), None);
    }
}
