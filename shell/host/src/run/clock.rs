//! The process's clocks, read here and passed to the core as arguments.
//!
//! The monotonic clock includes the time while the machine sleeps, if the operating system has such a clock: a
//! leader that slept must not believe that its lease is still valid. On Linux, `Instant` stops meanwhile.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use types::Now;

/// The process's clocks. Monotonic time counts from the creation of this value.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    /// Reading of the monotonic clock at the start.
    start: Duration,
}

impl Clock {
    /// Starts the monotonic clock at 0.
    pub fn start() -> Clock {
        Clock { start: monotonic() }
    }

    /// The readings of both clocks.
    pub fn now(&self) -> Now {
        let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        Now { mono_ms: self.mono_ms(), wall_ms: since_epoch.as_millis() as u64 }
    }

    /// Milliseconds since the start.
    pub fn mono_ms(&self) -> u64 {
        monotonic().saturating_sub(self.start).as_millis() as u64
    }
}

#[cfg(any(target_os = "linux", target_os = "android"))]
fn monotonic() -> Duration {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::Boottime);
    Duration::new(time.tv_sec.unsigned_abs(), time.tv_nsec.unsigned_abs() as u32)
}

/// Monotonic time since its first reading.
#[cfg(not(any(target_os = "linux", target_os = "android")))]
fn monotonic() -> Duration {
    static START: std::sync::OnceLock<std::time::Instant> = std::sync::OnceLock::new();
    START.get_or_init(std::time::Instant::now).elapsed()
}
