//! Repositories of incremental backups, in a directory or in S3. See `shell/repository/FORMAT.md`.
//!
//! A backup consists of *pieces*, which are runs of encoded sections, and of one *manifest*, which is written last.
//! Later backups refer to the pieces of a closed segment instead of storing the segment again.
//!
//! Guarantee: no object is ever changed, and a piece is deleted only when no backup refers to it. An interrupted or
//! concurrent backup or prune therefore leaves all other backups whole.

mod catalog;
mod check;
mod encryption;
mod error;
mod manifest;
mod markers;
mod names;
mod order;
mod pieces;
mod prune;
mod reader;
mod retention;
mod selection;
mod store;
#[cfg(test)]
mod tests;
mod writer;

use std::{fmt, sync::Arc};

pub use catalog::{BackupInfo, Listing, UnreadableBackup};
pub use check::{CheckOptions, CheckReport, DamagedObject};
pub use encryption::{
    DecryptingReader, ENCRYPTED_PREFIX_BYTES, EncryptingWriter, Identities, Recipients, is_encrypted,
};
pub use error::{Error, ErrorKind};
pub use manifest::{Scope, Summary};
pub use names::BackupId;
pub use prune::{PruneOptions, PruneReport};
pub use reader::{Reader, StoredBackup};
pub use retention::{ExtraCopy, SoleCopy};
pub use selection::{Filter, Origins, Selection, Selector};
pub use writer::{Committed, Mark, Writer};

/// Size at which a piece is complete.
const PIECE_BYTES: usize = 8 << 20;
/// Number of pieces or manifests that are transferred at once. Together with the size of a piece, it bounds memory.
const TRANSFERS_MAX: usize = 4;

/// How a repository is opened.
#[derive(Clone, Copy, Debug, Default)]
pub struct Options {
    /// Whether a missing directory is created. A bucket is never created.
    pub create: bool,
    /// Whether the cloud's metadata or token service is asked for credentials if the environment has no keys.
    pub instance_credentials: bool,
}

/// One piece that a check or a prune has finished.
#[derive(Clone, Copy, Debug)]
pub struct Step {
    /// Number of pieces of the whole operation.
    pub pieces_total: u64,
    /// Size of this piece.
    pub bytes: u64,
}

/// A repository of backups.
#[derive(Clone)]
pub struct Repository {
    store: Arc<dyn store::Store>,
    location: Arc<str>,
    piece_bytes: usize,
}

impl Repository {
    /// Opens a directory or `s3://bucket/path`. Makes no connection.
    ///
    /// # Errors
    /// If the location is invalid, the directory is missing, or the `AWS_*` variables are incomplete.
    pub fn open(location: &str, options: Options) -> Result<Repository, Error> {
        let store = store::open(location, options)?;
        Ok(Repository { store, location: location.into(), piece_bytes: PIECE_BYTES })
    }
}

impl fmt::Display for Repository {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&self.location)
    }
}
