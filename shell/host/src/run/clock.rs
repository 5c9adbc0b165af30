//! The process's clocks, read here and passed to the core as arguments.
//!
//! The monotonic clock includes the time while the machine sleeps, if the operating system has such a clock: a
//! leader that slept must not believe that its lease is still valid. On Linux, `Instant` stops meanwhile.

use std::{
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use node::TimeSource;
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
        self.precise_now().0
    }

    /// The readings of both clocks, and the same monotonic reading in microseconds.
    pub(crate) fn precise_now(&self) -> (Now, u64) {
        let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let mono_us = self.mono_us();
        (Now { mono_ms: mono_us / 1_000, wall_ms: since_epoch.as_millis() as u64 }, mono_us)
    }

    pub(crate) fn mono_us(&self) -> u64 {
        monotonic().saturating_sub(self.start).as_micros() as u64
    }

    /// Milliseconds since the start.
    pub fn mono_ms(&self) -> u64 {
        monotonic().saturating_sub(self.start).as_millis() as u64
    }
}

/// The wall clock that the node uses, for the client APIs. It differs from the process's wall clock while a majority of
/// the members disagree with that clock. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct AgreedClock {
    clock: Clock,
    /// The node's wall time minus its monotonic time, in its last round.
    origin_ms: Arc<AtomicU64>,
    /// The same for the time that a majority of the clocks has reached.
    reached_origin_ms: Arc<AtomicU64>,
    /// The last reading in microseconds.
    last_us: Arc<Mutex<u64>>,
}

impl AgreedClock {
    /// Smaller differences come from reading the two clocks at different moments.
    const DIFFERENCE_MS_MIN: u64 = 1_000;

    pub(crate) fn new(clock: Clock) -> AgreedClock {
        let agreed = AgreedClock {
            clock,
            origin_ms: Arc::default(),
            reached_origin_ms: Arc::default(),
            last_us: Arc::default(),
        };
        agreed.set(clock.now(), None);
        agreed
    }

    pub(crate) fn set(&self, now: Now, reached_ms: Option<u64>) {
        self.origin_ms.store(now.wall_ms.wrapping_sub(now.mono_ms), Ordering::Relaxed);
        let reached_ms = reached_ms.unwrap_or(now.wall_ms);
        self.reached_origin_ms.store(reached_ms.wrapping_sub(now.mono_ms), Ordering::Relaxed);
    }

    pub(crate) fn reached_wall_ms(&self) -> u64 {
        self.reached_origin_ms.load(Ordering::Relaxed).wrapping_add(self.clock.mono_ms())
    }

    pub(crate) fn wall_ms(&self) -> u64 {
        let own = self.clock.now();
        let agreed_ms = self.origin_ms.load(Ordering::Relaxed).wrapping_add(own.mono_ms);
        if agreed_ms.abs_diff(own.wall_ms) < Self::DIFFERENCE_MS_MIN { own.wall_ms } else { agreed_ms }
    }
}

impl TimeSource for AgreedClock {
    /// Readings rise, unless the wall clock is set back by a second or more.
    fn unique_us(&self) -> u64 {
        const DIFFERENCE_US_MIN: u64 = AgreedClock::DIFFERENCE_MS_MIN * 1_000;
        let mut last_us = self.last_us.lock().unwrap_or_else(PoisonError::into_inner);
        let own_us = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_micros() as u64;
        let agreed_us = self.wall_ms().saturating_mul(1_000);
        let now_us = if own_us.abs_diff(agreed_us) < DIFFERENCE_US_MIN { own_us } else { agreed_us };
        let is_taken = last_us.checked_sub(now_us).is_some_and(|ahead_us| ahead_us < DIFFERENCE_US_MIN);
        *last_us = if is_taken { last_us.saturating_add(1) } else { now_us };
        *last_us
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
