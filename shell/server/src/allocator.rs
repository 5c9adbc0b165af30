//! The memory allocator of the process.

/// The threads of a node free each other's memory all the time, which is slow with glibc's allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Turns off transparent huge pages for this process. The allocator requests them, and the kernel then backs each
/// partly used 2 MiB of the heap completely. That adds a fifth or more to a node's peak memory.
pub(crate) fn avoid_huge_pages() {
    #[cfg(target_os = "linux")]
    if let Err(error) = rustix::thread::disable_transparent_huge_pages(true) {
        tracing::debug!(%error, "transparent huge pages stay enabled");
    }
}
