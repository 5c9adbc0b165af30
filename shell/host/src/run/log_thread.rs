//! The thread that owns the write-ahead log: combines all waiting batches into one append and one sync, then
//! reports them durable. With nothing else to write, it may also run the node's next round.
//!
//! Guarantee G-LOG-DURABLE, towards the node: `Input::Written` is sent for a batch only after the sync that covers it.
//! While the disk is full batches are kept, in order; a failing disk stops the process.

#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{Arc, mpsc},
    thread,
    time::{Duration, Instant},
};

use node::Input;
use storage::{
    DiskError, Files,
    reserve::{self, RESERVE_BYTES},
    wal::{AppendError, Wal},
};
use types::{GroupId, WriteBatch};

use super::{
    node_thread::Runner,
    stop::{EXIT_BROKEN_INVARIANT, EXIT_DISK, guard, stop_process},
};
use crate::{liveness::Progress, metrics::Metrics};

/// Interval for checking free space, and for retrying on a full disk.
const SPACE_CHECK: Duration = Duration::from_millis(200);
/// Number of written bytes after which free space is checked too. A fast writer could otherwise fill the disk
/// between two checks.
const SPACE_CHECK_BYTES: u64 = 8 * 1024 * 1024;

/// A job for the log thread.
#[derive(Debug)]
pub(crate) enum LogJob {
    Write(WriteBatch),
    Retain(BTreeMap<GroupId, u64>),
}

/// Parts that the log thread works with.
pub(crate) struct LogThread {
    pub(crate) wal: Wal,
    pub(crate) files: Arc<dyn Files>,
    pub(crate) node: Runner,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) progress: Progress,
}

struct Work {
    parts: LogThread,
    jobs: mpsc::Receiver<LogJob>,
    /// A job that was taken from the channel only to see whether the thread is idle.
    next_job: Option<LogJob>,
    pending: VecDeque<WriteBatch>,
    /// First needed index of each group. No segment is freed before the earlier batches are written.
    retain: Option<BTreeMap<GroupId, u64>>,
    /// Free space at the last check.
    free_bytes: u64,
    log_is_full: bool,
    checked_at: Instant,
    bytes_since_check: u64,
}

/// Starts the thread. It ends when the sender is dropped and everything is written.
pub(crate) fn start(parts: LogThread) -> (mpsc::Sender<LogJob>, thread::JoinHandle<()>) {
    let (sender, jobs) = mpsc::channel();
    let body = move || guard("log", || Work::new(parts, jobs).run());
    let thread = thread::Builder::new().name("quorate-log".to_owned()).spawn(body);
    (sender, thread.expect("the operating system gives the node its threads"))
}

impl Work {
    fn new(parts: LogThread, jobs: mpsc::Receiver<LogJob>) -> Work {
        Work {
            parts,
            jobs,
            next_job: None,
            pending: VecDeque::new(),
            retain: None,
            free_bytes: u64::MAX,
            log_is_full: false,
            checked_at: Instant::now(),
            bytes_since_check: 0,
        }
    }

    fn run(&mut self) {
        self.check_space();
        loop {
            self.parts.progress.record();
            match self.next_job.take().map_or_else(|| self.jobs.recv_timeout(SPACE_CHECK), Ok) {
                Ok(job) => self.take(job),
                Err(mpsc::RecvTimeoutError::Timeout) => {}
                // Batches that found no space were never reported durable, so they may be dropped.
                Err(mpsc::RecvTimeoutError::Disconnected) => return,
            }
            while let Ok(job) = self.jobs.try_recv() {
                self.take(job);
            }
            self.free_segments();
            while !self.pending.is_empty() && self.append() {
                self.parts.progress.record();
            }
            self.parts.wal.fill_ahead().unwrap_or_else(|error| disk_failed(&error));
            if self.checked_at.elapsed() >= SPACE_CHECK || self.bytes_since_check >= SPACE_CHECK_BYTES {
                self.check_space();
            }
        }
    }

    fn take(&mut self, job: LogJob) {
        match job {
            LogJob::Write(batch) => self.pending.push_back(batch),
            LogJob::Retain(first_needed) => {
                // A deleted group is listed only once, so its entry is carried over from the list that this one
                // replaces.
                let earlier = self.retain.replace(first_needed).into_iter().flatten();
                let waiting = self.retain.get_or_insert_default();
                waiting.extend(earlier.filter(|(_, needed)| *needed == u64::MAX));
            }
        }
    }

    /// Frees segments. This may wait behind writes, except on a full disk, where it creates space for them. A batch
    /// that resets a group's log is always written first: until then the old segments are the group's log.
    fn free_segments(&mut self) {
        let resets = |batch: &WriteBatch| batch.groups.iter().any(|group| group.reset.is_some());
        let may_free =
            if self.log_is_full { !self.pending.iter().any(resets) } else { self.pending.is_empty() };
        if !may_free {
            return;
        }
        if let Some(first_needed) = self.retain.take() {
            let freed = self.parts.wal.retain(&first_needed).unwrap_or_else(|error| disk_failed(&error));
            self.parts.metrics.log_segments_freed.inc_by(freed as u64);
        }
    }

    /// Appends as many pending batches as fit into one frame. Returns false if there was no space for any.
    fn append(&mut self) -> bool {
        let count = self.frame_batches();
        let batches = &self.pending.make_contiguous()[..count];
        let begun = Instant::now();
        match self.parts.wal.append(batches) {
            Ok(()) => {}
            Err(AppendError::NoSpace) => return self.on_full(),
            Err(error @ AppendError::TooLarge { .. }) => {
                stop_process(EXIT_BROKEN_INVARIANT, &error.to_string())
            }
            Err(AppendError::Disk(error)) => disk_failed(&error),
        }
        let last = batches.last().expect("at least one batch is appended").seq;
        let bytes = Wal::frame_bytes(batches);
        let metrics = &self.parts.metrics;
        metrics.log_syncs.inc();
        metrics.log_batches.inc_by(count as u64);
        metrics.log_bytes.inc_by(bytes);
        let took = begun.elapsed();
        metrics.log_append_seconds.observe(took.as_secs_f64());
        let written = Input::Written { seq: last, took_us: took.as_micros() as u64 };
        self.next_job = self.next_job.take().or_else(|| self.jobs.try_recv().ok());
        if self.next_job.is_none() && count == self.pending.len() {
            self.parts.node.report_and_run(written);
        } else {
            self.parts.node.report(written);
        }
        self.pending.drain(..count);
        self.bytes_since_check += bytes;
        self.log_is_full = false;
        if self.pending.is_empty() {
            self.free_segments();
        }
        true
    }

    /// The largest number of pending batches that fit into one frame, at least one. On a full disk it is one, since
    /// a vote before the first entry still fits into the reserved space.
    fn frame_batches(&mut self) -> usize {
        if self.log_is_full {
            return 1;
        }
        let frame_bytes_max = self.parts.wal.frame_bytes_max();
        let batches = self.pending.make_contiguous();
        if Wal::frame_bytes(batches) <= frame_bytes_max {
            return batches.len();
        }
        let mut bytes = 0;
        // The sum of the batches' separate frame sizes is an upper bound for the combined frame.
        let fitting = batches.iter().take_while(|batch| {
            bytes += Wal::frame_bytes(std::slice::from_ref(*batch));
            bytes <= frame_bytes_max
        });
        fitting.count().max(1)
    }

    /// Handles a full disk. Returns whether to retry immediately.
    fn on_full(&mut self) -> bool {
        self.report(true);
        if !std::mem::replace(&mut self.log_is_full, true) {
            tracing::error!("the log has no disk space: writes are rejected until space is freed");
            return true;
        }
        self.free_segments();
        // The pause limits the number of attempts on a full disk.
        thread::sleep(SPACE_CHECK);
        self.parts.wal.try_make_spare().unwrap_or_else(|error| disk_failed(&error));
        false
    }

    fn check_space(&mut self) {
        self.checked_at = Instant::now();
        self.bytes_since_check = 0;
        let free_bytes = self.parts.files.free_bytes().unwrap_or_else(|error| disk_failed(&error));
        self.parts.metrics.disk_free_bytes.set(free_bytes as i64);
        let stats = self.parts.wal.stats();
        self.parts.metrics.log_disk_bytes.set(stats.disk_bytes as i64);
        if stats.spares == 0 {
            self.parts.wal.try_make_spare().unwrap_or_else(|error| disk_failed(&error));
        }
        if self.free_bytes < RESERVE_BYTES && free_bytes >= RESERVE_BYTES {
            reserve::fill(&*self.parts.files).unwrap_or_else(|error| disk_failed(&error));
        }
        self.free_bytes = free_bytes;
        self.report(self.log_is_full || !self.parts.wal.has_space_for_entries());
    }

    /// Reports free space to the node, which decides what it rejects.
    fn report(&self, log_is_full: bool) {
        let free_bytes = self.free_bytes;
        let capacity_bytes = self.parts.files.capacity_bytes().unwrap_or_else(|error| disk_failed(&error));
        self.parts.node.report(Input::Space { free_bytes, capacity_bytes, log_is_full });
    }
}

fn disk_failed(error: &DiskError) -> ! {
    stop_process(
        EXIT_DISK,
        &format!("write-ahead log: {error}; the log is recovered when the node starts again"),
    )
}
