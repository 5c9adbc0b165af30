//! Loads parts of a file into Linux's page cache. Errors are left to the reads that need those parts.

use std::{
    fs::File,
    num::NonZero,
    ops::Range,
    os::unix::fs::{FileExt, MetadataExt},
    sync::LazyLock,
};

use rustix::fs::{Advice, fadvise};
use sysinfo::{Pid, ProcessRefreshKind, ProcessesToUpdate, System};

/// Linux shortens a request to the device's read-ahead, and this is its default.
const REQUEST_BYTES: usize = 128 * 1024;

/// Memory of the machine, or the lower limit of the process's cgroup; 0 if unknown.
static MEMORY_BYTES: LazyLock<u64> = LazyLock::new(|| {
    let Ok(mut system) = System::new() else { return 0 };
    let own = Pid::from_u32(std::process::id());
    system.refresh_memory();
    system.refresh_processes_specifics(ProcessesToUpdate::Some(&[own]), true, ProcessRefreshKind::nothing());
    let limits = system.process(own).and_then(sysinfo::Process::cgroup_limits);
    limits.map_or(u64::MAX, |limits| limits.total_memory).min(system.total_memory())
});

/// Does nothing if the file does not fit into memory, since its parts would only evict other pages.
pub(super) fn load(file: &File, part: Range<u64>) {
    if file.metadata().map_or(u64::MAX, |metadata| metadata.blocks() * 512) > *MEMORY_BYTES {
        return;
    }
    for offset in part.clone().step_by(REQUEST_BYTES) {
        let _ = fadvise(file, offset, NonZero::new(REQUEST_BYTES as u64), Advice::WillNeed);
    }
    // Waiting for the last byte keeps the disk's queue short, which the log's syncs share.
    let _ = file.read_at(&mut [0], part.end.saturating_sub(1));
}
