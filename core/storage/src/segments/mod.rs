//! Segments: append-only files with the batches of streams, which have the same bytes on every replica.
//!
//! Appended bytes stay in the memtable until a checkpoint writes and syncs them, before it commits its rows. A row
//! describes each [`Block`] with its checksum. Bytes that no row describes mean nothing, so a crash needs no cleanup:
//! the log's entries write the same bytes to the same positions again. A file without rows is removed.
//!
//! Guarantee G-SEGMENT: checkpointed blocks survive a power cut, and a damaged block is never served.

mod block;
mod directory;
mod recent;
mod tails;

use bytes::Bytes;

pub use block::{Block, BlockCursor, BlockRead, KEY_PREFIX, PinnedSegments, block_key, is_stream_key};
pub(crate) use directory::Pin;
pub use directory::{SegmentFiles, file_name, parse_name};
pub(crate) use tails::Tails;

/// An entry's change of its group's segments.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SegmentChange {
    /// Appends one batch.
    Append {
        /// Number of the file in its group.
        file: u64,
        /// Length of the file before the batch.
        position: u64,
        /// The batch.
        bytes: Bytes,
    },
    /// Rows of blocks were removed, so a file may be unused.
    Release,
    /// The readable records of a partition changed, so waiting readers must check again. The fields are the stream's ID
    /// and the partition's number.
    Touch(u64, u32),
}
