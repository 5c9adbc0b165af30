//! Detects that a thread of the node has stopped: each thread records its progress, and probes read the records.
//!
//! A thread that panics ends the process. This module finds threads that hang, in a lock or in a call to the disk.

use std::{
    cell::OnceCell,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

/// Longest round of the event loop, and longest append to the log, of a node that counts as alive.
const ROUND_MAX: Duration = Duration::from_secs(10);
/// Longest time between two disk accesses of the store's thread. One sync may write gigabytes.
const STORE_STEP_MAX: Duration = Duration::from_secs(120);
/// Time of the last progress of a thread that has not finished its start.
const STARTING: u64 = u64::MAX;

thread_local! {
    static OF_DISK_ACCESSES: OnceCell<Progress> = const { OnceCell::new() };
}

/// The progress of a node's threads. Lanes need no record, since a round waits for its lanes. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct Liveness {
    pub(crate) event_loop: Progress,
    pub(crate) log: Progress,
    pub(crate) store: Progress,
}

impl Liveness {
    /// Records for a node whose idle event loop runs one round in each `tick`.
    pub(crate) fn new(tick: Duration) -> Liveness {
        Liveness {
            event_loop: Progress::new("the event loop", ROUND_MAX + tick),
            log: Progress::new("the thread of the write-ahead log", ROUND_MAX),
            store: Progress::new("the thread of the state store", STORE_STEP_MAX),
        }
    }

    /// A sentence for each thread that has made no progress for too long.
    pub(crate) fn stalls(&self, now: Instant) -> Vec<String> {
        [&self.event_loop, &self.log, &self.store]
            .into_iter()
            .filter_map(|thread| thread.stall(now))
            .collect()
    }
}

/// The time of one thread's last progress. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct Progress {
    name: &'static str,
    silence_max: Duration,
    created: Instant,
    /// Milliseconds from `created`, or [`STARTING`].
    last_ms: Arc<AtomicU64>,
}

impl Progress {
    fn new(name: &'static str, silence_max: Duration) -> Progress {
        Progress { name, silence_max, created: Instant::now(), last_ms: Arc::new(AtomicU64::new(STARTING)) }
    }

    /// Records progress. The thread must call this while it is idle too.
    pub(crate) fn record(&self) {
        self.last_ms.store(self.created.elapsed().as_millis() as u64, Ordering::Relaxed);
    }

    /// Counts each disk access of the calling thread as progress, for a thread whose jobs may take any time.
    pub(crate) fn follow_disk_accesses(&self) {
        OF_DISK_ACCESSES.with(|own| {
            own.get_or_init(|| self.clone());
        });
    }

    fn stall(&self, now: Instant) -> Option<String> {
        let last_ms = Some(self.last_ms.load(Ordering::Relaxed)).filter(|last_ms| *last_ms != STARTING)?;
        let silence = now.saturating_duration_since(self.created + Duration::from_millis(last_ms));
        (silence > self.silence_max).then(|| {
            let (name, seconds) = (self.name, silence.as_secs());
            format!("{name} has made no progress for {seconds} s; check the disk, and restart the node")
        })
    }
}

/// Records progress of the calling thread, if it [follows its disk accesses](Progress::follow_disk_accesses).
pub(crate) fn record_disk_access() {
    OF_DISK_ACCESSES.with(|own| own.get().map(Progress::record));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_started_thread_is_named_once_it_is_silent_for_too_long() {
        let liveness = Liveness::new(Duration::from_secs(60));
        let stalls_after = |seconds| liveness.stalls(Instant::now() + Duration::from_secs(seconds));
        assert!(stalls_after(3_600).is_empty(), "a start may take any time");

        liveness.event_loop.record();
        liveness.log.record();
        liveness.store.follow_disk_accesses();
        record_disk_access();
        assert!(matches!(&stalls_after(11)[..], [log] if log.contains("write-ahead log")));
        assert_eq!([0, 71, 121].map(|seconds| stalls_after(seconds).len()), [0, 2, 3]);
    }
}
