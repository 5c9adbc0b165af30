//! Blocks: the units in which segments are indexed, verified and copied between replicas.

use std::sync::Arc;

use bytes::Bytes;
use types::{
    GroupId,
    rows::{RaftRow, StreamRow},
};

use super::{Pin, SegmentFiles, file_name};
use crate::store::format::{array, u64_at};

/// Prefix of all rows of streams: the reserved prefix and a letter.
pub const KEY_PREFIX: [u8; 9] = [0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, RaftRow::Stream as u8];
/// Length of a block's description, with which the value of its row begins.
const HEAD_BYTES: usize = 16;

/// Whether a row belongs to streams. Its value is stored in the row at any length.
pub fn is_stream_key(key: &[u8]) -> bool {
    key.starts_with(&KEY_PREFIX)
}

/// The key of a block's row. `rank` orders the blocks of a file.
pub fn block_key(file: u64, rank: u64) -> Vec<u8> {
    [&KEY_PREFIX[..], &[StreamRow::Block as u8], &file.to_be_bytes(), &rank.to_be_bytes()].concat()
}

/// Consecutive whole batches of a segment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Block {
    /// Number of the file in its group.
    pub file: u64,
    /// Position of the first byte.
    pub position: u64,
    /// Length.
    pub bytes: u32,
    /// CRC-32 of the bytes.
    pub checksum: u32,
}

impl Block {
    /// Adds a batch to length and checksum.
    pub fn extend(&mut self, batch: &[u8]) {
        let mut hasher = crc32fast::Hasher::new_with_initial(self.checksum);
        hasher.update(batch);
        self.checksum = hasher.finalize();
        self.bytes += batch.len() as u32;
    }

    /// Whether the block consists of these pieces.
    pub fn matches(&self, pieces: &[impl AsRef<[u8]>]) -> bool {
        let mut found = Block { bytes: 0, checksum: 0, ..*self };
        pieces.iter().for_each(|piece| found.extend(piece.as_ref()));
        found == *self
    }

    /// The beginning of the value of its row.
    pub fn encode(&self) -> Vec<u8> {
        [&self.position.to_le_bytes()[..], &self.bytes.to_le_bytes(), &self.checksum.to_le_bytes()].concat()
    }

    /// The block that a row describes, and the rest of the value; `None` for other rows.
    pub fn of_row<'a>(key: &[u8], value: &'a [u8]) -> Option<(Block, &'a [u8])> {
        let file = key.strip_prefix(&KEY_PREFIX)?.strip_prefix(&[StreamRow::Block as u8])?.first_chunk()?;
        let (head, rest) = value.split_at_checked(HEAD_BYTES)?;
        let block = Block {
            file: u64::from_be_bytes(*file),
            position: u64_at(head, 0),
            bytes: u32::from_le_bytes(array(head, 8)),
            checksum: u32::from_le_bytes(array(head, 12)),
        };
        Some((block, rest))
    }
}

/// A position among a group's blocks, for [`crate::Store::next_blocks`]. It pins no checkpoint.
#[derive(Clone, Debug)]
pub struct BlockCursor {
    pub(crate) group: GroupId,
    /// Key from which the remaining rows begin; `None` at the end.
    pub(crate) next: Option<Vec<u8>>,
    /// The number after the last file that existed at the beginning.
    pub(crate) end_file: u64,
}

impl BlockCursor {
    /// Whether all blocks were listed.
    pub fn is_at_end(&self) -> bool {
        self.next.is_none()
    }
}

/// The segment files that a group has in one checkpoint. They are not removed while a clone of this value exists.
#[derive(Clone, Debug)]
pub struct PinnedSegments {
    pub(crate) files: Arc<SegmentFiles>,
    pub(crate) group: GroupId,
    pub(crate) _pin: Arc<Pin>,
}

impl PinnedSegments {
    /// Prepares the read of a block that the checkpoint describes.
    pub fn block(&self, block: Block) -> BlockRead {
        BlockRead { files: self.files.clone(), group: self.group, block, tail: Vec::new() }
    }
}

/// A block that any thread can read: a part in its file, followed by batches in memory.
#[derive(Clone, Debug)]
pub struct BlockRead {
    pub(crate) files: Arc<SegmentFiles>,
    pub(crate) group: GroupId,
    pub(crate) block: Block,
    pub(crate) tail: Vec<Bytes>,
}

impl PartialEq for BlockRead {
    fn eq(&self, other: &BlockRead) -> bool {
        (self.group, self.block) == (other.group, other.block)
    }
}

impl Eq for BlockRead {}

impl BlockRead {
    /// The block's last batches, which are in memory.
    pub fn tail(&self) -> &[Bytes] {
        &self.tail
    }

    /// Whether the block's file has a peer's bytes that a power cut may still lose.
    pub fn awaits_sync(&self) -> bool {
        self.files.awaits_sync(self.group, self.block.file)
    }

    /// Reads and verifies the block; `None` if this replica does not have it intact.
    pub fn try_load(&self) -> Option<Vec<Bytes>> {
        let stored = (self.block.bytes as usize).checked_sub(self.tail.iter().map(Bytes::len).sum())?;
        let mut pieces = Vec::with_capacity(1 + self.tail.len());
        if stored > 0 {
            // One failed read is no damage.
            let read = || self.files.read(self.group, self.block, stored).ok();
            pieces.push(read().or_else(read)?.into());
        }
        pieces.extend_from_slice(&self.tail);
        self.block.matches(&pieces).then_some(pieces)
    }

    /// Like [`BlockRead::try_load`], but a failure starts a repair.
    ///
    /// # Errors
    /// The file and position of the block, for a message.
    pub fn load(&self) -> Result<Vec<Bytes>, String> {
        self.try_load().ok_or_else(|| {
            self.files.report_damaged(self.group, self.block);
            format!("{} at byte {}", file_name(self.group, self.block.file), self.block.position)
        })
    }

    /// The verified block, if [`BlockRead::load_and_keep`] has recently read it.
    pub fn kept(&self) -> Option<Bytes> {
        self.files.recent().get(self.group, self.block)
    }

    /// Like [`BlockRead::load`], for a block that readers are likely to want again.
    ///
    /// # Errors
    /// As for [`BlockRead::load`].
    pub fn load_and_keep(&self) -> Result<Vec<Bytes>, String> {
        if let Some(whole) = self.kept() {
            return Ok(vec![whole]);
        }
        let pieces = self.load()?;
        // A batch of the tail would keep the larger buffer in which it has arrived.
        if self.tail.is_empty()
            && let [whole] = &pieces[..]
        {
            self.files.recent().add(self.group, self.block, whole);
        }
        Ok(pieces)
    }
}
