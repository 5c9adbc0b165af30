//! A machine's disk as its process sees it: [`MemFiles`], which keeps the contract, with faults on top that break
//! it. Reads and writes fail, a write lands at a wrong place, and syncs report success without being done.

use std::{
    fmt,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use storage::{DiskError, File, Files, MemFiles};

/// A simulated disk with faults. All handles to a file share the faults.
pub struct Disk {
    files: MemFiles,
    troubles: DiskFaults,
}

/// Omits the files: the response to a fetch refers to its disk, and traces show responses.
impl fmt::Debug for Disk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Disk").finish_non_exhaustive()
    }
}

/// The faults of a disk. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct DiskFaults(Arc<Mutex<DiskFaultState>>);

#[derive(Debug, Default)]
struct DiskFaultState {
    /// Number of reads until a read fails.
    reads_until_error: Option<u64>,
    /// Number of writes until a write fails.
    writes_until_error: Option<u64>,
    /// Whether the simulator is reading the disk itself. Its reads do not count, and none of them fails.
    looked_at: bool,
    /// Whether a fault made an operation fail in this boot.
    failed: bool,
    /// Whether syncs do nothing but report success.
    lies: bool,
    /// If set, the next write to the log goes to a wrong place in the same file. The number determines the place.
    misdirect: Option<u64>,
    /// Whether a write has gone to a wrong place.
    misdirected: bool,
}

impl DiskFaults {
    fn lock(&self) -> MutexGuard<'_, DiskFaultState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Lets a read fail after this number of further reads.
    pub fn fail_read_after(&self, reads: u64) {
        self.lock().reads_until_error = Some(reads);
    }

    /// Lets a write fail after this number of further writes. The failed write changes nothing.
    pub fn fail_write_after(&self, writes: u64) {
        self.lock().writes_until_error = Some(writes);
    }

    /// Sends the next write to the log to a wrong place in the same file. `luck` determines the place.
    pub fn misdirect_write(&self, luck: u64) {
        self.lock().misdirect = Some(luck);
    }

    /// Whether a write has gone to a wrong place.
    pub fn misdirected(&self) -> bool {
        self.lock().misdirected
    }

    /// Whether the disk may hold other data than was written and synced, now or after the next write.
    pub fn may_forget(&self) -> bool {
        let wrong = self.lock();
        wrong.lies || wrong.misdirect.is_some() || wrong.misdirected
    }

    /// Makes syncs do nothing but report success, or work again.
    pub fn lie(&self, lies: bool) {
        self.lock().lies = lies;
    }

    /// Whether syncs do nothing but report success.
    pub fn lies(&self) -> bool {
        self.lock().lies
    }

    /// Marks the start or end of the simulator's own reads.
    pub fn look(&self, looks: bool) {
        self.lock().looked_at = looks;
    }

    /// Whether a read or write has failed since the process started.
    pub fn failed(&self) -> bool {
        self.lock().failed
    }

    /// Ends the faults that were to hit the process that has just ended.
    pub fn on_stop(&self) {
        let wrong = &mut *self.lock();
        *wrong =
            DiskFaultState { lies: wrong.lies, misdirected: wrong.misdirected, ..DiskFaultState::default() };
    }

    /// Ends all faults: the disk is repaired or replaced. A process that has met a failure may still stop for it, since
    /// redb refuses all later calls.
    pub fn clear(&self) {
        let wrong = &mut *self.lock();
        *wrong = DiskFaultState { failed: wrong.failed, ..DiskFaultState::default() };
    }

    fn on_read(&self) -> Result<(), DiskError> {
        let wrong = &mut *self.lock();
        let due = !wrong.looked_at && due(&mut wrong.reads_until_error);
        wrong.failed |= due;
        if due { Err(DiskError::Io("the medium could not be read (EIO)".into())) } else { Ok(()) }
    }

    fn on_write(&self) -> Result<(), DiskError> {
        let wrong = &mut *self.lock();
        let due = due(&mut wrong.writes_until_error);
        wrong.failed |= due;
        if due { Err(DiskError::Io("the medium could not be written (EIO)".into())) } else { Ok(()) }
    }

    /// Returns the offset at which a write to the log takes place.
    fn place(&self, offset: u64, bytes: u64, file_bytes: u64) -> u64 {
        let wrong = &mut *self.lock();
        let Some(luck) = wrong.misdirect.take() else { return offset };
        wrong.misdirected = true;
        let elsewhere = luck % file_bytes.saturating_sub(bytes).max(1);
        if elsewhere == offset { 0 } else { elsewhere }
    }
}

/// Counts down. Returns whether this operation is the failing one.
fn due(left: &mut Option<u64>) -> bool {
    match left {
        Some(0) => {
            *left = None;
            true
        }
        Some(more) => {
            *more -= 1;
            false
        }
        None => false,
    }
}

impl Disk {
    /// Creates a disk with these files and faults.
    pub fn new(files: MemFiles, troubles: DiskFaults) -> Disk {
        Disk { files, troubles }
    }

    fn handle(&self, name: &str, file: Arc<dyn File>) -> Arc<dyn File> {
        let log = name.starts_with("wal-");
        Arc::new(Handle { file, log, troubles: self.troubles.clone() })
    }
}

impl Files for Disk {
    fn list(&self) -> Result<Vec<String>, DiskError> {
        self.files.list()
    }

    fn open(&self, name: &str) -> Result<Arc<dyn File>, DiskError> {
        Ok(self.handle(name, self.files.open(name)?))
    }

    fn create(&self, name: &str) -> Result<Arc<dyn File>, DiskError> {
        Ok(self.handle(name, self.files.create(name)?))
    }

    fn rename(&self, from: &str, to: &str) -> Result<(), DiskError> {
        self.files.rename(from, to)
    }

    fn remove(&self, name: &str) -> Result<(), DiskError> {
        self.files.remove(name)
    }

    fn free_bytes(&self) -> Result<u64, DiskError> {
        self.files.free_bytes()
    }
}

/// An open file of a [`Disk`].
#[derive(Debug)]
struct Handle {
    file: Arc<dyn File>,
    /// Whether the file belongs to the log.
    log: bool,
    troubles: DiskFaults,
}

impl File for Handle {
    fn len(&self) -> Result<u64, DiskError> {
        self.file.len()
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> Result<(), DiskError> {
        self.troubles.on_read()?;
        self.file.read_at(offset, buffer)
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> Result<(), DiskError> {
        self.troubles.on_write()?;
        if !self.log {
            return self.file.write_at(offset, bytes);
        }
        let offset = self.troubles.place(offset, bytes.len() as u64, self.file.len()?);
        self.file.write_at(offset, bytes)
    }

    fn set_len(&self, len: u64) -> Result<(), DiskError> {
        self.file.set_len(len)
    }

    fn sync(&self) -> Result<(), DiskError> {
        if self.troubles.lies() { Ok(()) } else { self.file.sync() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn disk() -> (MemFiles, Disk, Arc<dyn File>) {
        let (files, troubles) = (MemFiles::new(), DiskFaults::default());
        let disk = Disk::new(files.clone(), troubles);
        let file = disk.create("wal-1.log").expect("there is room");
        file.write_at(0, &[7; 100]).expect("there is room");
        file.sync().expect("it is honest");
        (files, disk, file)
    }

    #[test]
    fn one_read_and_one_write_fail_and_change_nothing() {
        let (files, disk, file) = disk();
        disk.troubles.fail_read_after(1);
        disk.troubles.fail_write_after(0);
        assert_eq!(file.read_at(0, &mut [0]), Ok(()));
        assert!(file.read_at(0, &mut [0]).is_err() && disk.troubles.failed());
        assert_eq!(file.read_at(0, &mut [0]), Ok(()));
        assert!(file.write_at(0, &[9]).is_err());
        assert_eq!(files.contents("wal-1.log"), Some(vec![7; 100]));
    }

    #[test]
    fn writes_under_a_lying_sync_are_lost_with_the_power() {
        let (files, disk, file) = disk();
        disk.troubles.lie(true);
        file.write_at(0, &[9; 100]).expect("there is room");
        assert_eq!(file.sync(), Ok(()));
        files.crash(&mut || 0);
        assert_eq!(files.contents("wal-1.log"), Some(vec![7; 100]));
    }

    #[test]
    fn one_write_to_the_log_lands_elsewhere() {
        let (files, disk, file) = disk();
        disk.troubles.misdirect_write(40);
        assert!(
            disk.troubles.may_forget() && !disk.troubles.misdirected(),
            "its next write may come at any time"
        );
        file.write_at(10, &[9; 5]).expect("there is room");
        assert!(disk.troubles.may_forget() && disk.troubles.misdirected());
        file.write_at(90, &[8; 5]).expect("there is room");
        let bytes = files.contents("wal-1.log").expect("it is there");
        assert_eq!((&bytes[10..15], &bytes[40..45], &bytes[90..95]), (&[7; 5][..], &[9; 5][..], &[8; 5][..]));
    }
}
