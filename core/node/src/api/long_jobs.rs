//! Work that would block the event loop for too long. A job has its own copy of its group's rows.

use std::fmt;

use storage::{LentRows, SnapshotPiece, SnapshotReader, spool::SpooledBatch};
use types::{Entry, GroupId, NodeId, ReplicaId};

use super::{Fatal, redis::ProgramRun};

/// The kinds of [`LongJob`]. The driver lets no job wait for jobs of another kind, which may take much longer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LongJobKind {
    /// Runs a Redis program.
    Program,
    /// Applies a committed entry.
    Entry,
    /// Reads the next chunk of a snapshot, or works on the spool of the entries after a snapshot.
    Snapshot,
    /// Runs a step of the scrub.
    Scrub,
}

/// A computation for another thread. It changes no replicated state.
pub struct LongJob {
    pub(crate) kind: LongJobKind,
    pub(crate) group: GroupId,
    pub(crate) work: Box<dyn FnOnce() -> Result<JobResult, Fatal> + Send + Sync>,
}

/// The result of a [`LongJob`]. The node ignores a result that it no longer waits for.
#[derive(Debug)]
pub struct LongJobDone {
    pub(crate) group: GroupId,
    pub(crate) result: Result<JobResult, Fatal>,
}

/// A result, with the member that started the job.
#[derive(Debug)]
pub(crate) enum JobResult {
    /// `None` if the program was abandoned before the job began.
    Program(ReplicaId, Option<Box<ProgramRun>>),
    Entry(ReplicaId, Box<ForkedEntry>),
    Snapshot(LoadedChunk),
    Scrub(Box<storage::scrub::ScrubStepDone>),
    Spool(SpoolResult),
}

/// The result of a job on the files of a spool.
#[derive(Debug)]
pub(crate) enum SpoolResult {
    /// `batches` is `None` if the disk is full.
    Written {
        file: u64,
        batches: Option<Vec<SpooledBatch>>,
    },
    /// `entries` is `None` if the file was removed.
    Read {
        to: NodeId,
        file: u64,
        entries: Option<Vec<Entry>>,
    },
    Removed,
}

/// The next chunk of an outgoing snapshot, and the reader for the rest.
#[derive(Debug)]
pub(crate) struct LoadedChunk {
    pub to: NodeId,
    pub transfer: u64,
    pub piece: SnapshotPiece,
    pub reader: Box<SnapshotReader>,
}

/// An entry that is applied to a fork of the store.
#[derive(Debug)]
pub(crate) struct ForkedEntry {
    pub index: u64,
    pub fork: LentRows,
    pub effect: Option<keyspace::Effect>,
}

impl LongJob {
    /// The kind of the work.
    pub fn kind(&self) -> LongJobKind {
        self.kind
    }

    /// Does the work.
    pub fn run(self) -> LongJobDone {
        LongJobDone { group: self.group, result: (self.work)() }
    }
}

impl fmt::Debug for LongJob {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LongJob")
            .field("kind", &self.kind)
            .field("group", &self.group)
            .finish_non_exhaustive()
    }
}
