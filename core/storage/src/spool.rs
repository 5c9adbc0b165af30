//! Temporary files with log entries that a leader keeps for the receivers of its snapshots.
//!
//! A file is written once, and never synced: its index and checksums are in memory, and the next start removes it.

use std::ops::RangeInclusive;

use bytes::{Buf, BufMut, Bytes};
use types::Entry;
use xxhash_rust::xxh3::xxh3_64;

use crate::{DiskError, Files, StoreError};

/// Largest batch of several entries, in bytes: about one append message.
const BATCH_BYTES_MAX: usize = 1024 * 1024;
/// Length of the term and the size that precede an entry's data.
const ENTRY_HEAD_BYTES: usize = 16;

/// The place of consecutive entries that are read together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SpooledBatch {
    /// Number of the file.
    pub file: u64,
    /// Indexes of the entries.
    pub indexes: RangeInclusive<u64>,
    /// Size of the entries' data.
    pub data_bytes: u64,
    offset: u64,
    stored_bytes: usize,
    checksum: u64,
}

/// Every release removes such a file at its start, like a staged snapshot. No group's number has leading zeros.
fn file_name(file: u64) -> String {
    format!("snapshot-00{file}.tmp")
}

/// Writes consecutive entries to a new file.
///
/// # Errors
/// If the disk fails or is full. The caller then removes the file.
pub fn write(files: &dyn Files, file: u64, entries: &[Entry]) -> Result<Vec<SpooledBatch>, DiskError> {
    let handle = files.create(&file_name(file))?;
    let (mut batches, mut buffer, mut offset) = (Vec::new(), Vec::new(), 0);
    let mut entries = entries.iter().peekable();
    while let Some(first) = entries.peek().map(|entry| entry.index) {
        let (mut next, mut data_bytes) = (first, 0);
        buffer.clear();
        while let Some(entry) = entries.next_if(|entry| {
            buffer.is_empty() || buffer.len() + ENTRY_HEAD_BYTES + entry.data.len() <= BATCH_BYTES_MAX
        }) {
            assert_eq!(entry.index, next, "a batch stores only its first index");
            buffer.put_u64_le(entry.term);
            buffer.put_u64_le(entry.data.len() as u64);
            buffer.put_slice(&entry.data);
            next += 1;
            data_bytes += entry.data.len() as u64;
        }
        handle.write_at(offset, &buffer)?;
        let (indexes, stored_bytes, checksum) = (first..=next - 1, buffer.len(), xxh3_64(&buffer));
        batches.push(SpooledBatch { file, indexes, data_bytes, offset, stored_bytes, checksum });
        offset += stored_bytes as u64;
    }
    Ok(batches)
}

/// Reads a batch. Returns `None` if its file was removed.
///
/// # Errors
/// If the disk fails, or has changed the batch.
pub fn read(files: &dyn Files, batch: &SpooledBatch) -> Result<Option<Vec<Entry>>, StoreError> {
    let (file, mut buffer) = (file_name(batch.file), vec![0; batch.stored_bytes]);
    match files.open(&file) {
        Err(DiskError::NotFound(_)) => return Ok(None),
        opened => opened?.read_at(batch.offset, &mut buffer)?,
    }
    if xxh3_64(&buffer) != batch.checksum {
        let reason = format!("the checksum of the entries at byte {} does not match", batch.offset);
        return Err(StoreError::Corrupt { file, reason });
    }
    let mut rest = Bytes::from(buffer);
    let decode = |index| {
        let (term, bytes) = (rest.get_u64_le(), rest.get_u64_le());
        Entry { index, term, data: rest.split_to(bytes as usize) }
    };
    Ok(Some(batch.indexes.clone().map(decode).collect()))
}

/// Removes a file, if it exists. A disk that is too full for that keeps the file until the next start.
///
/// # Errors
/// If the disk fails.
pub fn remove(files: &dyn Files, file: u64) -> Result<(), StoreError> {
    match files.remove(&file_name(file)) {
        Ok(()) | Err(DiskError::NotFound(_) | DiskError::NoSpace) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MemFiles;

    #[test]
    fn batches_are_bounded_and_checked() {
        let (files, sizes) = (MemFiles::new(), [0, 600_000, 600_000, 2_000_000, 1]);
        let entry = |(index, bytes)| Entry { index, term: index / 2, data: vec![index as u8; bytes].into() };
        let entries: Vec<Entry> = (7..).zip(sizes).map(entry).collect();
        let batches = write(&files, 1, &entries).unwrap();
        let found: Vec<_> = batches.iter().map(|batch| read(&files, batch).unwrap().unwrap()).collect();
        assert_eq!(found.iter().map(Vec::len).collect::<Vec<_>>(), [2, 1, 1, 1]);
        assert!(found.concat() == entries);
        files.open(&file_name(1)).unwrap().write_at(100, &[0]).unwrap();
        assert!(matches!(read(&files, &batches[0]), Err(StoreError::Corrupt { .. })));
        remove(&files, 1).unwrap();
        assert_eq!(read(&files, &batches[0]), Ok(None));
    }
}
