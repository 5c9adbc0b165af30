//! Reads that a node without a replica sends to a replica on its own behalf. No client can make them.

use std::sync::Arc;

use keyspace::{
    KeyRange,
    history::{KeyEvent, Revision},
};
use serde::{Deserialize, Serialize};
use types::NodeId;

/// A read of a Raft shard's replica. Only the node can construct it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReplicaOp {
    /// Reads the next changes for a watch.
    Changes(ChangeRead),
    /// Finds the outcome of a forwarded program. A program with an entry gets its usual answer, or the outcome with
    /// which the entry was refused.
    Search(ProgramSearch),
}

/// A read that waits for changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChangeRead {
    pub(crate) range: KeyRange,
    /// The first revision; `None`: the replica's next revision.
    pub(crate) from: Option<u64>,
    pub(crate) prev: bool,
    pub(crate) outline: bool,
    /// The page ends with the revision that reaches this size.
    pub(crate) bytes_max: u64,
    /// Longest wait for a change.
    pub(crate) wait_ms: u64,
    pub(crate) paging: Paging,
}

/// How a [`ChangeRead`] gets a revision that is too long for one answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Paging {
    /// The page includes it, or fails. Only a node of 0.7.0 asks so, until it has learned the version.
    Whole,
    /// The page ends before it.
    BeforeLong,
    /// The read is for the first changes that revision `from` made to the range.
    Part,
}

/// Consecutive changes of a long revision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RevisionPart {
    pub(crate) revision: u64,
    /// Start of the requested range.
    pub(crate) start: Vec<u8>,
    pub(crate) events: Vec<KeyEvent>,
    /// The key with which the next part begins, if there is one.
    pub(crate) rest: Option<Vec<u8>>,
}

/// The forward of a program whose term has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProgramSearch {
    /// The sender, its boot number, and the number of the forward.
    pub(crate) forward: (NodeId, u64, u64),
    /// The only term in which the program can have run.
    pub(crate) term: u64,
    /// The program's entry, if there is one, has a higher index.
    pub(crate) after: u64,
}

/// The answer to a [`ReplicaOp`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReplicaAnswer {
    /// All changes of the keys in a range of revisions.
    Changes {
        /// The first revision of the range.
        from: u64,
        /// The first revision after the range.
        next: u64,
        /// The revisions with such changes.
        revisions: Vec<Arc<Revision>>,
        /// Whether revision `next` has to be read in parts.
        is_next_long: bool,
    },
    /// Some changes of one revision.
    Part(Box<RevisionPart>),
    /// The program has no entry, and will never have one.
    NotRun,
    /// The program is applied, but the log lacks its result.
    ResultLost,
    /// The replica no longer knows the entries in question.
    Forgotten,
}
