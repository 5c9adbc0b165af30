//! The index of a backup's collections in a temporary file.

use std::{fs::File, io, os::unix::fs::FileExt};

use cli_support::failure::Failure;
use keyspace::reshard::IndexStorage;

const ENTRY_BYTES: u64 = size_of::<[u64; 3]>() as u64;

#[derive(Debug)]
pub struct FileIndex(pub File);

impl IndexStorage for FileIndex {
    fn read(&self, position: u64) -> Result<[u64; 3], String> {
        let mut bytes = [[0; 8]; 3];
        self.0
            .read_exact_at(bytes.as_flattened_mut(), position * ENTRY_BYTES)
            .map_err(|error| error.to_string())?;
        Ok(bytes.map(u64::from_le_bytes))
    }

    fn write(&mut self, position: u64, entry: [u64; 3]) -> Result<(), String> {
        let bytes = entry.map(u64::to_le_bytes);
        self.0.write_all_at(bytes.as_flattened(), position * ENTRY_BYTES).map_err(|error| error.to_string())
    }
}

/// The failure of a temporary file.
pub fn unusable(error: io::Error) -> Failure {
    Failure::error(format!("cannot use a temporary file in {}: {error}", std::env::temp_dir().display()))
        .next("set TMPDIR to a writable directory with free space")
}
