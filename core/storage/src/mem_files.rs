//! A simulated disk in memory with the faults of real ones: a crash loses, keeps or tears unsynced data, space runs
//! out, a sync fails, bytes rot. Deterministic: equal calls and equal random numbers give equal disks. The
//! simulator and the tests of this crate run on it.
//!
//! It follows the contract of [`Files`]: creating, renaming and removing survive a crash; writes and length changes
//! survive only once synced. A file that was removed, or replaced by a rename, stays usable through its open
//! handles until the crash, and no longer counts against the capacity.

use std::{
    collections::BTreeMap,
    ops::Range,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use crate::{DiskError, File, Files};

/// Size of the units in which unsynced writes can tear, in bytes.
pub const SECTOR_BYTES: usize = 512;

/// A handle to one simulated disk; clones share it.
#[derive(Clone, Debug, Default)]
pub struct MemFiles {
    disk: Arc<Mutex<Disk>>,
}

/// A change of length or content that is not durable yet.
#[derive(Clone, Debug)]
enum Change {
    Write { offset: u64, bytes: Vec<u8> },
    SetLen(u64),
}

impl Change {
    fn apply(&self, to: &mut Vec<u8>) {
        match self {
            Change::Write { offset, bytes } => write_into(to, *offset as usize, bytes),
            Change::SetLen(len) => set_len(to, *len as usize),
        }
    }
}

#[derive(Clone, Debug)]
struct UnsyncedChange {
    change: Change,
    /// Whether a sync of this change failed. Then no later sync makes it durable, as on Linux, although it may have
    /// reached the disk.
    given_up: bool,
}

#[derive(Clone, Debug, Default)]
struct Inode {
    /// Content after a crash that loses everything unsynced.
    durable: Vec<u8>,
    /// Content that reads return.
    current: Vec<u8>,
    /// Changes from `durable` towards `current`, oldest first.
    pending: Vec<UnsyncedChange>,
    linked: bool,
    handles: u64,
    /// Number of reads since [`MemFiles::fail_reads`], and the numbers of those that fail.
    reads: u64,
    failing_reads: Range<u64>,
}

#[derive(Clone, Debug, Default)]
struct Disk {
    /// Number of crashes so far. Handles of earlier generations are invalid.
    generation: u64,
    names: BTreeMap<String, u64>,
    inodes: BTreeMap<u64, Inode>,
    inodes_made: u64,
    capacity_bytes: Option<u64>,
    syncs: u64,
    written_bytes: u64,
    fail_sync_at: Option<u64>,
    operations_left: Option<u64>,
    lacks_handles: bool,
}

impl MemFiles {
    /// An empty disk without a capacity limit.
    pub fn new() -> MemFiles {
        MemFiles::default()
    }

    /// Simulates a power loss and restart. Every existing handle fails from now on.
    ///
    /// `random` decides about the unsynced changes of each file: all are lost, all are kept, or each is kept, lost
    /// or torn in sectors, in any combination. `&mut || 0` loses all of them, `&mut || 1` keeps all. A pending
    /// [`MemFiles::halt_after`] or [`MemFiles::fail_sync`] is cleared.
    pub fn crash(&self, random: &mut dyn FnMut() -> u64) {
        let disk = &mut *self.lock();
        disk.generation += 1;
        disk.operations_left = None;
        disk.fail_sync_at = None;
        disk.inodes.retain(|_, inode| inode.linked);
        disk.inodes.values_mut().for_each(|inode| inode.crash(random));
    }

    /// Number of crashes so far.
    pub fn generation(&self) -> u64 {
        self.lock().generation
    }

    /// Sets the capacity, in bytes of file contents; `None` is unlimited. Existing data stays, even beyond the
    /// capacity.
    pub fn set_capacity(&self, capacity_bytes: Option<u64>) {
        self.lock().capacity_bytes = capacity_bytes;
    }

    /// Lets each opening of an existing file fail with [`DiskError::NoHandle`], or ends that.
    pub fn set_lacks_handles(&self, lacks_handles: bool) {
        self.lock().lacks_handles = lacks_handles;
    }

    /// Makes the `nth` sync from now, counted from 1, fail with [`DiskError::Io`]. The changes that it covered may
    /// or may not survive a crash, and no later sync affects that.
    ///
    /// # Panics
    /// If `nth` is 0.
    pub fn fail_sync(&self, nth: u64) {
        assert!(nth > 0, "syncs are counted from 1");
        let disk = &mut *self.lock();
        disk.fail_sync_at = Some(disk.syncs + nth);
    }

    /// Makes these reads of a file, counted from 0 from now, fail with [`DiskError::Io`].
    ///
    /// # Panics
    /// If the file does not exist.
    pub fn fail_reads(&self, name: &str, reads: Range<u64>) {
        let disk = &mut *self.lock();
        let inode = disk.inode_named(name).expect("failing the reads of a file that exists");
        (inode.reads, inode.failing_reads) = (0, reads);
    }

    /// Number of a file's reads since [`MemFiles::fail_reads`], including failed ones.
    pub fn reads(&self, name: &str) -> u64 {
        self.lock().inode_named(name).map_or(0, |inode| inode.reads)
    }

    /// Makes the disk stop after this many more changing operations (create, rename, remove, write, length change,
    /// sync). After them everything fails with [`DiskError::Io`] until [`MemFiles::crash`].
    pub fn halt_after(&self, operations: u64) {
        self.lock().operations_left = Some(operations);
    }

    /// Flips the bits of `mask` in one byte, permanently, as decay of the medium does.
    ///
    /// # Panics
    /// If the file does not exist, or is too short.
    pub fn flip(&self, name: &str, offset: u64, mask: u8) {
        let disk = &mut *self.lock();
        let inode = disk.inode_named(name).expect("flipping a byte of a file that exists");
        inode.current[offset as usize] ^= mask;
        if let Some(byte) = inode.durable.get_mut(offset as usize) {
            *byte ^= mask;
        }
    }

    /// Current content of a file; `None` if it does not exist.
    pub fn contents(&self, name: &str) -> Option<Vec<u8>> {
        self.lock().inode_named(name).ok().map(|inode| inode.current.clone())
    }

    /// Replaces or creates a file with this content, which is durable immediately.
    pub fn set_contents(&self, name: &str, bytes: Vec<u8>) {
        let disk = &mut *self.lock();
        let id = disk.create(name);
        let inode = disk.inodes.get_mut(&id).expect("just created");
        inode.durable.clone_from(&bytes);
        inode.current = bytes;
    }

    /// Sum of the lengths of all files, in bytes.
    pub fn used_bytes(&self) -> u64 {
        self.lock().used_bytes()
    }

    /// Length of all writes so far, in bytes.
    pub fn written_bytes(&self) -> u64 {
        self.lock().written_bytes
    }

    /// Number of syncs so far, including failed ones.
    pub fn syncs(&self) -> u64 {
        self.lock().syncs
    }

    /// A copy of the disk with its unsynced changes, without open handles.
    pub fn copy(&self) -> MemFiles {
        let mut disk = self.lock().clone();
        disk.inodes.retain(|_, inode| inode.linked);
        disk.inodes.values_mut().for_each(|inode| inode.handles = 0);
        MemFiles { disk: Arc::new(Mutex::new(disk)) }
    }

    fn lock(&self) -> MutexGuard<'_, Disk> {
        self.disk.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn handle(&self, disk: &mut Disk, id: u64) -> Arc<dyn File> {
        disk.inodes.get_mut(&id).expect("a linked file has an inode").handles += 1;
        Arc::new(MemFile { files: self.clone(), id, generation: disk.generation })
    }
}

impl Files for MemFiles {
    fn list(&self) -> Result<Vec<String>, DiskError> {
        let disk = self.lock();
        disk.check_running()?;
        Ok(disk.names.keys().cloned().collect())
    }

    fn open(&self, name: &str) -> Result<Arc<dyn File>, DiskError> {
        let disk = &mut *self.lock();
        disk.check_running()?;
        if disk.lacks_handles {
            return Err(DiskError::NoHandle(format!("no handle is free for {name}")));
        }
        let id = disk.id_named(name)?;
        Ok(self.handle(disk, id))
    }

    fn create(&self, name: &str) -> Result<Arc<dyn File>, DiskError> {
        let disk = &mut *self.lock();
        disk.count_operation()?;
        let id = disk.create(name);
        Ok(self.handle(disk, id))
    }

    fn rename(&self, from: &str, to: &str) -> Result<(), DiskError> {
        let disk = &mut *self.lock();
        disk.count_operation()?;
        let id = disk.id_named(from)?;
        if from != to {
            disk.unlink(to);
            disk.names.remove(from);
            disk.names.insert(to.to_owned(), id);
        }
        Ok(())
    }

    fn remove(&self, name: &str) -> Result<(), DiskError> {
        let disk = &mut *self.lock();
        disk.count_operation()?;
        disk.id_named(name)?;
        disk.unlink(name);
        Ok(())
    }

    fn free_bytes(&self) -> Result<u64, DiskError> {
        let disk = self.lock();
        disk.check_running()?;
        Ok(disk.free_bytes())
    }

    fn capacity_bytes(&self) -> Result<u64, DiskError> {
        Ok(self.lock().capacity_bytes.unwrap_or(0))
    }
}

/// An open file of a [`MemFiles`].
#[derive(Debug)]
struct MemFile {
    files: MemFiles,
    id: u64,
    generation: u64,
}

impl MemFile {
    /// The disk, if this handle belongs to its current generation.
    fn disk(&self) -> Result<MutexGuard<'_, Disk>, DiskError> {
        let disk = self.files.lock();
        disk.check_running()?;
        if disk.generation != self.generation {
            return Err(DiskError::Io("the handle is of before the crash".into()));
        }
        Ok(disk)
    }

    fn change(&self, change: Change, end: u64) -> Result<(), DiskError> {
        let disk = &mut *self.disk()?;
        let inode = disk.inode(self.id);
        let (linked, growth) = (inode.linked, end.saturating_sub(inode.current.len() as u64));
        if linked && growth > disk.free_bytes() {
            return Err(DiskError::NoSpace);
        }
        disk.count_operation()?;
        let inode = disk.inode(self.id);
        change.apply(&mut inode.current);
        inode.pending.push(UnsyncedChange { change, given_up: false });
        Ok(())
    }
}

impl File for MemFile {
    /// Zeroes the rest of the last page, as the real disk does.
    fn append_at(&self, offset: u64, pieces: &[&[u8]]) -> Result<(), DiskError> {
        let bytes = pieces.concat();
        let end = offset + bytes.len() as u64;
        self.write_at(offset, &[bytes, vec![0; (end.next_multiple_of(4096) - end) as usize]].concat())
    }

    fn len(&self) -> Result<u64, DiskError> {
        Ok(self.disk()?.inode(self.id).current.len() as u64)
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> Result<(), DiskError> {
        let disk = &mut *self.disk()?;
        let end = offset.checked_add(buffer.len() as u64);
        let Inode { current: bytes, reads, failing_reads, .. } = disk.inode(self.id);
        *reads += 1;
        if failing_reads.contains(&(*reads - 1)) {
            return Err(DiskError::Io("the read failed".into()));
        }
        match end {
            Some(end) if end <= bytes.len() as u64 => {
                buffer.copy_from_slice(&bytes[offset as usize..end as usize]);
                Ok(())
            }
            _ => Err(DiskError::Io("read past the end of the file".into())),
        }
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> Result<(), DiskError> {
        let end = offset.checked_add(bytes.len() as u64);
        let end = end.ok_or_else(|| DiskError::Io("write past the largest offset".into()))?;
        self.disk()?.written_bytes += bytes.len() as u64;
        self.change(Change::Write { offset, bytes: bytes.to_vec() }, end)
    }

    fn set_len(&self, len: u64) -> Result<(), DiskError> {
        self.change(Change::SetLen(len), len)
    }

    fn sync(&self) -> Result<(), DiskError> {
        let disk = &mut *self.disk()?;
        disk.count_operation()?;
        disk.syncs += 1;
        if disk.fail_sync_at == Some(disk.syncs) {
            disk.fail_sync_at = None;
            disk.inode(self.id).pending.iter_mut().for_each(|pending| pending.given_up = true);
            return Err(DiskError::Io("the sync failed".into()));
        }
        disk.inode(self.id).sync();
        Ok(())
    }
}

impl Drop for MemFile {
    fn drop(&mut self) {
        let disk = &mut *self.files.lock();
        if disk.generation == self.generation {
            let inode = disk.inode(self.id);
            inode.handles -= 1;
            if inode.handles == 0 && !inode.linked {
                disk.inodes.remove(&self.id);
            }
        }
    }
}

impl Disk {
    fn check_running(&self) -> Result<(), DiskError> {
        match self.operations_left {
            Some(0) => Err(DiskError::Io("the machine is halting".into())),
            _ => Ok(()),
        }
    }

    fn count_operation(&mut self) -> Result<(), DiskError> {
        self.check_running()?;
        if let Some(left) = &mut self.operations_left {
            *left -= 1;
        }
        Ok(())
    }

    fn id_named(&self, name: &str) -> Result<u64, DiskError> {
        self.names.get(name).copied().ok_or_else(|| DiskError::NotFound(name.to_owned()))
    }

    fn inode_named(&mut self, name: &str) -> Result<&mut Inode, DiskError> {
        let id = self.id_named(name)?;
        Ok(self.inode(id))
    }

    fn inode(&mut self, id: u64) -> &mut Inode {
        self.inodes.get_mut(&id).expect("an open or linked file has an inode")
    }

    fn create(&mut self, name: &str) -> u64 {
        self.unlink(name);
        self.inodes_made += 1;
        self.inodes.insert(self.inodes_made, Inode { linked: true, ..Inode::default() });
        self.names.insert(name.to_owned(), self.inodes_made);
        self.inodes_made
    }

    fn unlink(&mut self, name: &str) {
        if let Some(id) = self.names.remove(name) {
            let inode = self.inode(id);
            inode.linked = false;
            if inode.handles == 0 {
                self.inodes.remove(&id);
            }
        }
    }

    fn used_bytes(&self) -> u64 {
        let linked = self.inodes.values().filter(|inode| inode.linked);
        linked.map(|inode| inode.current.len() as u64).sum()
    }

    fn free_bytes(&self) -> u64 {
        self.capacity_bytes.map_or(u64::MAX, |capacity| capacity.saturating_sub(self.used_bytes()))
    }
}

impl Inode {
    fn sync(&mut self) {
        for UnsyncedChange { change, given_up } in self.pending.drain(..) {
            if !given_up {
                change.apply(&mut self.durable);
            }
        }
    }

    fn crash(&mut self, random: &mut dyn FnMut() -> u64) {
        self.handles = 0;
        if self.pending.is_empty() {
            // This also drops changes whose sync failed.
            self.current.clone_from(&self.durable);
            return;
        }
        let choice = random() % 4;
        for UnsyncedChange { change, .. } in std::mem::take(&mut self.pending) {
            let kept = match choice {
                0 => false,
                1 => true,
                _ => random() % 2 == 1,
            };
            if kept {
                change.apply(&mut self.durable);
            } else if let (2.., Change::Write { offset, bytes }) = (choice, &change)
                && random() % 2 == 1
            {
                tear_into(&mut self.durable, *offset as usize, bytes, random);
            }
        }
        self.current.clone_from(&self.durable);
    }
}

/// Like `resize`, but fast without optimizations too. Files of a log have their final length from the start.
fn set_len(to: &mut Vec<u8>, len: usize) {
    const ZEROS: [u8; 4096] = [0; 4096];
    to.truncate(len);
    while to.len() < len {
        to.extend_from_slice(&ZEROS[..ZEROS.len().min(len - to.len())]);
    }
}

fn write_into(to: &mut Vec<u8>, offset: usize, bytes: &[u8]) {
    if to.len() < offset {
        set_len(to, offset);
    }
    let (over, behind) = bytes.split_at(bytes.len().min(to.len() - offset));
    to[offset..offset + over.len()].copy_from_slice(over);
    to.extend_from_slice(behind);
}

/// Writes some of the sectors that `bytes` touches.
fn tear_into(to: &mut Vec<u8>, offset: usize, bytes: &[u8], random: &mut dyn FnMut() -> u64) {
    let mut done = 0;
    while done < bytes.len() {
        let sector_end = (offset + done) / SECTOR_BYTES * SECTOR_BYTES + SECTOR_BYTES;
        let end = bytes.len().min(sector_end - offset);
        if random() % 2 == 1 {
            write_into(to, offset + done, &bytes[done..end]);
        }
        done = end;
    }
}
