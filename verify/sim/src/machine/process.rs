//! One process: a node, with the work of the server's log and store threads, in the same order.

use std::{
    collections::{BTreeMap, VecDeque},
    fmt,
};

use node::{Input, LongJob, Node};
use storage::{
    CheckpointDone, CheckpointJob, DiskError, Files, InstallDone, InstallJob, MemFiles, ReclaimDone,
    ReclaimJob, ShrinkDone, ShrinkJob, StoreError,
    wal::{AppendError, Wal},
};
use types::{GroupId, WriteBatch};

use crate::world::failure::Violation;

/// A running process: a node, its log and its state store.
#[derive(Debug)]
pub struct Process {
    /// The node.
    pub node: Node,
    wal: Wal,
    unwritten: VecDeque<WriteBatch>,
    in_flight: usize,
    jobs: VecDeque<StoreJob>,
    retain: Option<BTreeMap<GroupId, u64>>,
    /// Free bytes of the disk and whether the log is full, as last reported to the node.
    space_reported: Option<(u64, bool)>,
    /// The running long jobs. They end in any order.
    pub long_jobs: Vec<LongJob>,
    /// The monotonic time at which each unanswered request arrived, by its token.
    pub arrivals_ms: BTreeMap<u64, u64>,
    /// Whether a poll is scheduled.
    pub poll_due: bool,
}

/// A job for the store's thread.
#[derive(Debug)]
pub enum StoreJob {
    /// Write a checkpoint.
    Checkpoint(CheckpointJob),
    /// Install a snapshot.
    Install(Box<InstallJob>),
    /// Remove rows of a deleted keyspace.
    Reclaim(ReclaimJob),
    /// Shorten the state file.
    Shrink(ShrinkJob),
}

/// The result of a store job.
#[derive(Debug)]
pub enum JobDone {
    /// A checkpoint; `None` if the disk had no space.
    Checkpoint(Option<CheckpointDone>),
    /// An installed snapshot.
    Install(InstallDone),
    /// Removed rows; `None` if the disk had no space.
    Reclaim(Option<ReclaimDone>),
    /// The size of the state file.
    Shrink(ShrinkDone),
}

/// Result of a round of the log's thread.
#[derive(Debug, PartialEq, Eq)]
pub enum LogResult {
    /// These batches and all earlier ones are durable.
    Written(Vec<WriteBatch>),
    /// The disk has no space; the thread tries again later.
    NoSpace,
}

/// Reason why a process did not start, or must stop. The content of the disk is unchanged.
#[derive(Debug)]
pub enum StopReason {
    /// A fault has made the disk fail or fill up.
    Disk(String),
    /// The log is damaged.
    Corrupt {
        /// The damaged file, as the error names it.
        file: String,
        /// The offset, as the error names it.
        offset: u64,
    },
    /// The state store is damaged.
    Damaged {
        /// The damaged file, as the error names it.
        file: String,
        /// Description of the damage.
        reason: String,
    },
    /// The content of the disk contradicts itself.
    Refused(String),
    /// The cluster was upgraded to a version that this release does not know.
    TooOld(String),
    /// A reason for which no process may stop: an invariant is broken.
    Broken(Violation),
}

impl fmt::Display for StopReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            StopReason::Disk(reason) | StopReason::Refused(reason) | StopReason::TooOld(reason) => {
                f.write_str(reason)
            }
            StopReason::Corrupt { file, offset } => write!(f, "{file} is corrupt at byte {offset}"),
            StopReason::Damaged { file, reason } => write!(f, "{file} is corrupt: {reason}"),
            StopReason::Broken(broken) => write!(f, "{}: {}", broken.invariant, broken.message),
        }
    }
}

impl Process {
    /// Creates a process without waiting work.
    pub fn new(node: Node, wal: Wal) -> Process {
        Process {
            node,
            wal,
            unwritten: VecDeque::new(),
            in_flight: 0,
            jobs: VecDeque::new(),
            retain: None,
            space_reported: None,
            long_jobs: Vec::new(),
            arrivals_ms: BTreeMap::new(),
            poll_due: false,
        }
    }

    /// Queues a batch for the log's thread.
    pub fn write(&mut self, batch: WriteBatch) {
        self.unwritten.push_back(batch);
    }

    /// Starts a round with as many batches as fit in one append, unless a round is in progress. Returns whether it
    /// started one.
    pub fn begin_write(&mut self) -> bool {
        if self.in_flight > 0 || self.unwritten.is_empty() {
            return false;
        }
        let batches = self.unwritten.make_contiguous();
        let most = self.wal.frame_bytes_max();
        let fitting = (1..=batches.len()).take_while(|count| Wal::frame_bytes(&batches[..*count]) <= most);
        self.in_flight = fitting.last().unwrap_or(1);
        true
    }

    /// Ends the current round of the log's thread.
    ///
    /// # Errors
    /// [`StopReason::Disk`]: the process must stop.
    pub fn finish_write(&mut self) -> Result<LogResult, StopReason> {
        let batches = self.unwritten.make_contiguous();
        let mut appended = self.wal.append(&batches[..self.in_flight]);
        if appended == Err(AppendError::NoSpace) && self.in_flight > 1 {
            // A single batch may fit, since the log reserves space for votes and commits.
            self.in_flight = 1;
            appended = self.wal.append(&batches[..1]);
        }
        let logged = match appended {
            Ok(()) => LogResult::Written(self.unwritten.drain(..self.in_flight).collect()),
            Err(AppendError::NoSpace) => LogResult::NoSpace,
            Err(AppendError::Disk(error)) => return Err(StopReason::Disk(error.to_string())),
            Err(error @ AppendError::TooLarge { .. }) => {
                return Err(StopReason::Broken(Violation::crash("batches_fit_the_log", error.to_string())));
            }
        };
        self.in_flight = 0;
        self.run_retain()?;
        Ok(logged)
    }

    /// Takes the batches of the current round. Only recovery can tell whether the disk has them.
    pub fn take_in_flight(&mut self) -> Vec<WriteBatch> {
        self.unwritten.drain(..self.in_flight).collect()
    }

    /// Queues a store job. Returns whether the store's thread was idle.
    pub fn push_job(&mut self, job: StoreJob) -> bool {
        self.jobs.push_back(job);
        self.jobs.len() == 1
    }

    /// Ends the present job of the store's thread. Returns the result, and whether another job waits.
    ///
    /// # Errors
    /// [`StopReason::Disk`]: the process must stop.
    pub fn finish_job(&mut self) -> Result<Option<(JobDone, bool)>, StopReason> {
        let Some(job) = self.jobs.pop_front() else { return Ok(None) };
        let done = match job {
            StoreJob::Checkpoint(job) => match job.run() {
                Ok(done) => JobDone::Checkpoint(Some(done)),
                Err(StoreError::Disk(DiskError::NoSpace)) => JobDone::Checkpoint(None),
                Err(error) => return Err(store_stop(error)),
            },
            StoreJob::Install(job) => JobDone::Install(job.run().map_err(store_stop)?),
            StoreJob::Reclaim(job) => match job.run() {
                Ok(done) => JobDone::Reclaim(Some(done)),
                Err(StoreError::Disk(DiskError::NoSpace)) => JobDone::Reclaim(None),
                Err(error) => return Err(store_stop(error)),
            },
            StoreJob::Shrink(job) => JobDone::Shrink(job.run().map_err(store_stop)?),
        };
        Ok(Some((done, !self.jobs.is_empty())))
    }

    /// Lets the log remove the entries before these indexes.
    ///
    /// # Errors
    /// [`StopReason::Disk`]: the process must stop.
    pub fn retain(&mut self, first_needed: BTreeMap<GroupId, u64>) -> Result<(), StopReason> {
        let earlier = self.retain.replace(first_needed).into_iter().flatten();
        let waiting = self.retain.get_or_insert_default();
        waiting.extend(earlier.filter(|(_, needed)| *needed == u64::MAX));
        if self.in_flight == 0 { self.run_retain() } else { Ok(()) }
    }

    fn run_retain(&mut self) -> Result<(), StopReason> {
        if let Some(first_needed) = self.retain.take() {
            self.wal.retain(&first_needed).map_err(|error| StopReason::Disk(error.to_string()))?;
        }
        Ok(())
    }

    /// Checks the free space of the disk. Returns the input for the node if the space has changed.
    ///
    /// # Errors
    /// [`StopReason::Disk`]: the process must stop.
    pub fn watch_space(&mut self, files: &MemFiles) -> Result<Option<Input>, StopReason> {
        if self.in_flight == 0 {
            self.wal.try_make_spare().map_err(|error| StopReason::Disk(error.to_string()))?;
        }
        let free_bytes = files.free_bytes().map_err(|error| StopReason::Disk(error.to_string()))?;
        let log_is_full = !self.wal.has_space_for_entries();
        let before = self.space_reported.replace((free_bytes, log_is_full));
        let changed = before != Some((free_bytes, log_is_full));
        let capacity_bytes = files.capacity_bytes().map_err(|error| StopReason::Disk(error.to_string()))?;
        Ok(changed.then_some(Input::Space { free_bytes, capacity_bytes, log_is_full }))
    }

    /// Lets both threads work until the disk has performed this number of operations, then ends the process.
    pub fn work_until_halt(
        &mut self,
        files: &MemFiles,
        in_flight: &[WriteBatch],
        operations: u64,
        log_first: bool,
    ) {
        files.halt_after(operations);
        let Process { wal, jobs, .. } = self;
        let store_work = || match jobs.front() {
            Some(StoreJob::Checkpoint(job)) => drop(job.run()),
            Some(StoreJob::Install(job)) => drop(job.run()),
            Some(StoreJob::Reclaim(job)) => drop(job.run()),
            Some(StoreJob::Shrink(job)) => drop(job.run()),
            None => {}
        };
        if !log_first {
            store_work();
        }
        if !in_flight.is_empty() {
            // Only recovery can tell whether the append succeeded.
            drop(wal.append(in_flight));
        }
        if log_first {
            store_work();
        }
    }
}

pub(crate) fn store_stop(error: StoreError) -> StopReason {
    match error {
        StoreError::Disk(error) => StopReason::Disk(error.to_string()),
        StoreError::Corrupt { file, reason } => StopReason::Damaged { file, reason },
        error => StopReason::Broken(Violation::crash("store_works", error.to_string())),
    }
}
