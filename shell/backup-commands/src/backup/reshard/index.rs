//! A sorted table of numbers in a temporary file, since a backup can have more collections than fit into memory.

use std::{cmp::Ordering, fs::File, io, os::unix::fs::FileExt};

use cli_support::failure::Failure;

/// A source, and a number that is unique within it.
type IndexKey = (u64, u64);

/// An entry has its key and its value.
const ENTRY_BYTES: u64 = 3 * size_of::<u64>() as u64;

/// A map whose keys are added in ascending order.
pub struct FileIndex {
    file: File,
    entries: u64,
}

#[derive(Clone, Copy)]
pub struct IndexEntry {
    /// Number of the entries before this entry.
    pub position: u64,
    pub key: IndexKey,
    pub value: u64,
}

impl FileIndex {
    pub fn new() -> Result<FileIndex, Failure> {
        Ok(FileIndex { file: tempfile::tempfile().map_err(unusable)?, entries: 0 })
    }

    pub fn entries(&self) -> u64 {
        self.entries
    }

    /// Adds a key above all earlier keys.
    pub fn push(&mut self, key: IndexKey, value: u64) -> Result<(), Failure> {
        self.write(IndexEntry { position: self.entries, key, value })?;
        self.entries += 1;
        Ok(())
    }

    /// Stores an entry at its position.
    pub fn write(&mut self, IndexEntry { position, key, value }: IndexEntry) -> Result<(), Failure> {
        let bytes = [key.0, key.1, value].map(u64::to_le_bytes);
        self.file.write_all_at(bytes.as_flattened(), position * ENTRY_BYTES).map_err(unusable)
    }

    pub fn find(&self, key: IndexKey) -> Result<Option<IndexEntry>, Failure> {
        let (mut start, mut end) = (0, self.entries);
        while start < end {
            let (position, mut bytes) = (u64::midpoint(start, end), [[0; 8]; 3]);
            self.file.read_exact_at(bytes.as_flattened_mut(), position * ENTRY_BYTES).map_err(unusable)?;
            let [source, number, value] = bytes.map(u64::from_le_bytes);
            match (source, number).cmp(&key) {
                Ordering::Less => start = position + 1,
                Ordering::Greater => end = position,
                Ordering::Equal => return Ok(Some(IndexEntry { position, key, value })),
            }
        }
        Ok(None)
    }
}

fn unusable(error: io::Error) -> Failure {
    Failure::error(format!("cannot use a temporary file in {}: {error}", std::env::temp_dir().display()))
        .next("set TMPDIR to a writable directory with free space")
}
