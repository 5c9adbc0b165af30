//! Errors of the write-ahead log.

use crate::{DiskError, Identity, identity::REPLACE_THE_DISK};

/// Reasons why the log cannot be opened. No file was changed, except perhaps after [`OpenError::Disk`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OpenError {
    /// The disk failed. Durable data is still durable. Fix the disk, and start again.
    #[error("write-ahead log: {0}")]
    Disk(#[from] DiskError),
    /// Durable bytes are damaged or missing. No file was changed. Restore the file, or replace the disk: an emptied
    /// node forgets its votes and acknowledgements.
    #[error(
        "write-ahead log: {file} is corrupt at offset {offset}: {reason}; nothing was changed; restore the file from \
         a copy, or {REPLACE_THE_DISK}"
    )]
    Corrupt {
        /// The damaged file.
        file: String,
        /// Offset of the damage in the file, in bytes.
        offset: u64,
        /// Description of the damage.
        reason: String,
    },
    /// The file belongs to another node. No file was changed. Start with the right data directory.
    #[error(
        "write-ahead log: {file} belongs to {found}, and this is {expected}; nothing was changed; start with this \
         node's own data directory"
    )]
    WrongOwner {
        /// The file.
        file: String,
        /// The file's node.
        found: Identity,
        /// This node.
        expected: Identity,
    },
    /// This build cannot read the file's version. No file was changed. Start the version that wrote it.
    #[error(
        "write-ahead log: {file} has format version {found}, and this build reads version {supported}; nothing was \
         changed; start the version of the program that wrote it"
    )]
    UnsupportedVersion {
        /// The file.
        file: String,
        /// The file's format version.
        found: u32,
        /// [`crate::wal::FORMAT_VERSION`].
        supported: u32,
    },
}

/// Reasons why batches were not appended.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AppendError {
    /// The disk is full. Nothing was written, and the log remains usable: free space, call
    /// [`crate::wal::Wal::try_make_spare`], and append again.
    #[error("write-ahead log: no space for another segment; nothing was written; free disk space")]
    NoSpace,
    /// The batches do not fit into one segment. Nothing was written. Append fewer at a time.
    #[error(
        "write-ahead log: {frame_bytes} bytes in one append, at most {frame_bytes_max} fit; nothing was written"
    )]
    TooLarge {
        /// Size of the batches in bytes.
        frame_bytes: u64,
        /// See [`crate::wal::Wal::frame_bytes_max`].
        frame_bytes_max: u64,
    },
    /// The disk failed, now or earlier. It is unknown whether the batches were written, and every further call
    /// returns the same error. Stop the process; opening the log again shows its content.
    #[error("write-ahead log: {0}; the log is unusable until it is opened again")]
    Disk(DiskError),
}
