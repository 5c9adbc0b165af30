//! Free memory, of the machine or of the process's limit. When it is short, requests are rejected before the kernel
//! kills or stalls the process.

use std::{
    fs,
    path::Path,
    process,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use sysinfo::{Pid, ProcessRefreshKind, ProcessesToUpdate, System};

/// Shortest and longest interval between checks, in milliseconds.
const LOOK_EVERY_MS: (u64, u64) = (200, 1_000);
/// The next check comes before this rate of allocation could reach the reserve.
const GROWTH_BYTES_PER_MS: u64 = 4 * 1024 * 1024;
/// Interval at which a process without a limit looks for a new limit. This search is most of the cost of a check.
const LOOK_FOR_LIMIT_EVERY: Duration = Duration::from_secs(2);

/// Whether free memory is short. Clones share the state.
#[derive(Clone, Debug, Default)]
pub(crate) struct FreeMemory(Arc<AtomicBool>);

impl FreeMemory {
    /// Checks free memory regularly, as long as a clone exists. Memory is short if fewer than `reserve_bytes` are
    /// free; 0 disables the check. It is never short if the system does not report it.
    pub(crate) fn watch(reserve_bytes: u64) -> FreeMemory {
        let memory = FreeMemory::default();
        let Some(mut gauge) = Gauge::new().filter(|_| reserve_bytes > 0) else { return memory };
        let watched = Arc::downgrade(&memory.0);
        let mut is_short = false;
        crate::tasks::spawn(async move {
            while let Some(shared) = watched.upgrade() {
                let left_bytes = gauge.left_bytes();
                let was_short = std::mem::replace(&mut is_short, left_bytes < reserve_bytes);
                shared.store(is_short, Ordering::Relaxed);
                drop(shared);
                match (was_short, is_short) {
                    (false, true) => {
                        tracing::warn!(left_bytes, reserve_bytes, "memory is low: requests are rejected")
                    }
                    (true, false) => {
                        tracing::info!(left_bytes, "memory is sufficient again: requests are accepted")
                    }
                    _ => {}
                }
                let safe_ms = left_bytes.saturating_sub(reserve_bytes) / GROWTH_BYTES_PER_MS;
                tokio::time::sleep(Duration::from_millis(safe_ms.clamp(LOOK_EVERY_MS.0, LOOK_EVERY_MS.1)))
                    .await;
            }
        });
        memory
    }

    /// Result of the last check.
    pub(crate) fn is_short(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

/// Reads the free memory from the operating system.
struct Gauge {
    system: System,
    /// Time of the next search for a limit of the process. `None` once a limit was found: a missing limit may then be a
    /// failed read, so every check reads the limit again.
    next_search: Option<Instant>,
}

impl Gauge {
    fn new() -> Option<Gauge> {
        Some(Gauge { system: System::new().ok()?, next_search: Some(Instant::now()) })
    }

    /// Memory that the kernel could provide without killing a process. File caches count as free.
    fn left_bytes(&mut self) -> u64 {
        self.system.refresh_memory();
        // A system that reports nothing reads as 0 free bytes, which would reject all requests.
        let free = Some(self.system.available_memory()).filter(|bytes| *bytes > 0);
        [free, self.allowed_bytes()].into_iter().flatten().min().unwrap_or(u64::MAX)
    }

    /// Memory that remains under the limits of the process's cgroup; `None` without a limit.
    fn allowed_bytes(&mut self) -> Option<u64> {
        match &mut self.next_search {
            Some(next) if Instant::now() < *next => return None,
            Some(next) => *next = Instant::now() + LOOK_FOR_LIMIT_EVERY,
            None => {}
        }
        let own = Pid::from_u32(process::id());
        if self.system.process(own).is_none() {
            let details = ProcessRefreshKind::nothing().without_tasks();
            self.system.refresh_processes_specifics(ProcessesToUpdate::Some(&[own]), true, details);
        }
        let limits = self.system.process(own).and_then(|process| process.cgroup_limits());
        let below_max = limits.map(|limits| limits.total_memory.saturating_sub(limits.rss));
        let allowed = below_max.into_iter().chain(below_high_bytes(self.system.free_swap())).min()?;
        self.next_search = None;
        Some(allowed)
    }
}

/// Memory that remains under `memory.high` of the process's cgroup and its ancestors, which `sysinfo` does not read. Above
/// that limit the kernel stalls every allocation, unless it can swap. So the usable swap counts as free.
fn below_high_bytes(free_swap_bytes: u64) -> Option<u64> {
    let memberships = fs::read_to_string("/proc/self/cgroup").ok()?;
    let own = Path::new(memberships.lines().find_map(|line| line.strip_prefix("0::/"))?);
    // A missing limit reads as `max`.
    let number = |group: &Path, file: &str, prefix: &str| -> Option<u64> {
        let text = fs::read_to_string(Path::new("/sys/fs/cgroup").join(group).join(file)).ok()?;
        text.lines().find_map(|line| line.strip_prefix(prefix))?.parse().ok()
    };
    let least_left = |limit: &str, usage: &str, prefix: &str| {
        let left =
            |group: &Path| Some(number(group, limit, "")?.saturating_sub(number(group, usage, prefix)?));
        own.ancestors().filter_map(left).min()
    };
    let memory = least_left("memory.high", "memory.stat", "anon ")?;
    let swap = least_left("memory.swap.max", "memory.swap.current", "").unwrap_or(u64::MAX);
    Some(memory.saturating_add(swap.min(free_swap_bytes)))
}
