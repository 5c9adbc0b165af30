//! Each group's rows in sorted **runs** of immutable files, and its long [values] beside them. See
//! `core/storage/STORE.md`.
//!
//! A checkpoint adds a run, and merges join runs. A job syncs its files, and then commits the [catalog] to redb, which
//! remains the only commit. Short files are stored inside redb, with the same blocks.
//!
//! Guarantee G-ABSENCE: only the verified catalog, indexes, filters and blocks say that a row is missing. Whatever they
//! name must exist, so a miss in redb is damage. No job writes a row that it has not verified.

mod builder;
mod catalog;
mod commit;
mod cursor;
mod directory;
mod file;
mod flush;
mod group;
mod index;
mod merge;
mod plan;
mod read;
mod replace;
mod rewrite;
mod row;
mod values;
mod writer;

pub(crate) use self::directory::parse_name;
pub(super) use self::read::COPIED_BYTES_MAX;
pub(super) use self::{
    catalog::{CATALOG, CHUNKS, Catalog, OldTables},
    commit::commit,
    directory::RunDirectory,
    file::FileValue,
    flush::table_changes,
    group::LiveBytes,
    merge::MergeOrder,
    plan::{Sizes, Totals, WasteLimit},
    read::{RunReader, RunScan, SkippedDeletions},
    row::{Body, Location},
};

/// Longest value that is stored in its block. Merges do not copy longer values, which have a place.
pub(super) const INLINE_BYTES_MAX: u64 = 4_096;

/// Decodes any bytes as a block, an index and the records of the catalog, whose checksums are taken to be right.
/// A fuzzer calls it.
///
/// # Panics
/// If a decoder has a fault.
pub fn exercise_decoders(bytes: &[u8]) {
    let key = &bytes[bytes.len().saturating_sub(3)..];
    row::exercise(bytes, key);
    index::exercise(bytes, key);
    values::exercise(bytes, key);
    catalog::exercise(bytes);
}
