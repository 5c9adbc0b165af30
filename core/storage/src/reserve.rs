//! The file `RESERVE`: disk space that a node holds for itself, because other programs can take all free space.
//!
//! A node that starts, or meets a peer that has restarted, must write a few small files. On a full disk it shortens the
//! reserve first, and afterwards takes back the space that is left. A replica that leaves a full disk borrows
//! from the reserve in the same way. The file's content has no meaning.

use xxhash_rust::xxh3::xxh3_64;

use crate::{DiskError, Files};

/// Name of the file.
pub const RESERVE_FILE: &str = "RESERVE";
/// Full length of the file.
pub const RESERVE_BYTES: u64 = 4 * 1024 * 1024;
/// Part of the file that is kept for the next start.
const START_BYTES: u64 = 1024 * 1024;
/// Length of one write.
const STEP_BYTES: u64 = 64 * 1024;

/// Runs `work`. If the disk has less than `bytes` free, the reserve gives up that much meanwhile.
///
/// # Errors
/// If the disk fails. The result of `work` is passed on as it is.
pub fn with_room<T>(files: &dyn Files, bytes: u64, work: impl FnOnce() -> T) -> Result<T, DiskError> {
    if files.free_bytes()? >= bytes {
        return Ok(work());
    }
    let file = match files.open(RESERVE_FILE) {
        Err(DiskError::NotFound(_)) => return Ok(work()),
        opened => opened?,
    };
    file.set_len(file.len()?.saturating_sub(bytes))?;
    // Some file systems return the space only with their next commit.
    file.sync()?;
    let result = work();
    fill(files).map(|()| result)
}

/// Like [`with_room`], for work that must not use up the space for the next start.
///
/// # Errors
/// Also [`DiskError::NoSpace`], before `work` has run.
pub(crate) fn borrow<T>(files: &dyn Files, bytes: u64, work: impl FnOnce() -> T) -> Result<T, DiskError> {
    if available_bytes(files)? < bytes {
        return Err(DiskError::NoSpace);
    }
    with_room(files, bytes, work)
}

/// The most that [`borrow`] provides now.
pub(crate) fn available_bytes(files: &dyn Files) -> Result<u64, DiskError> {
    let spare_bytes = match files.open(RESERVE_FILE) {
        Err(DiskError::NotFound(_)) => 0,
        opened => opened?.len()?.saturating_sub(START_BYTES),
    };
    Ok(files.free_bytes()?.saturating_add(spare_bytes))
}

/// Creates the reserve, or extends it to its full length, as far as the disk has room.
///
/// # Errors
/// If the disk fails. A full disk is no error.
pub fn fill(files: &dyn Files) -> Result<(), DiskError> {
    let file = match files.open(RESERVE_FILE) {
        Err(DiskError::NotFound(_)) => files.create(RESERVE_FILE),
        opened => opened,
    };
    let filled = file.and_then(|file| {
        for at in (file.len()? / STEP_BYTES * STEP_BYTES..RESERVE_BYTES).step_by(STEP_BYTES as usize) {
            // Zeros would take no space on a file system that compresses.
            let words = (at..at + STEP_BYTES).step_by(8);
            let noise: Vec<u8> = words.flat_map(|word| xxh3_64(&word.to_le_bytes()).to_le_bytes()).collect();
            file.write_at(at, &noise)?;
        }
        Ok(())
    });
    if filled == Err(DiskError::NoSpace) { Ok(()) } else { filled }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{MemFiles, PeerRecords};

    #[test]
    fn a_loan_leaves_room_for_a_start() {
        let files = MemFiles::new();
        fill(&files).expect("there is room");
        files.set_capacity(Some(files.used_bytes()));
        let most = RESERVE_BYTES - START_BYTES;
        assert_eq!(borrow(&files, most, || files.free_bytes()), Ok(Ok(most)));
        assert_eq!(borrow(&files, most + 1, || ()), Err(DiskError::NoSpace));
    }

    #[test]
    fn the_reserve_lets_a_full_disk_take_records() {
        let files = MemFiles::new();
        fill(&files).expect("there is room");
        for formed in [true, false] {
            files.set_capacity(Some(files.used_bytes()));
            let records = PeerRecords { formed, ..PeerRecords::default() };
            assert_eq!(records.save(&files), Err(DiskError::NoSpace));
            assert_eq!(with_room(&files, STEP_BYTES, || records.save(&files)), Ok(Ok(())));
            assert_eq!(PeerRecords::load(&files), Ok(Some(records)));
            files.set_capacity(None);
            fill(&files).expect("there is room");
        }
        assert_eq!(files.open(RESERVE_FILE).and_then(|file| file.len()), Ok(RESERVE_BYTES));
    }
}
