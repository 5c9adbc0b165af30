//! Outputs of a group: writes, messages, committed entries and snapshots that its owner has to handle.

use types::{Entry, GroupWrite, LogPosition, NodeId};
use wire::message::RaftMessage;

/// A write, with the number for reporting its durability to [`crate::RaftGroup::persisted`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupReady {
    /// Number of the write. Numbers grow, with gaps.
    pub ready: u64,
    /// The data to make durable.
    pub write: GroupWrite,
}

/// All pending outputs of a group. [`crate::RaftGroup::poll`] appends to it, and the caller drains every field each
/// time.
#[derive(Debug, Default)]
pub struct GroupOutput {
    /// Messages that can be sent now, in this order. Loss, duplication and reordering are allowed. A leader's
    /// appends are sent immediately (thesis 10.2.1); votes and acknowledgements were released by
    /// [`crate::RaftGroup::persisted`].
    pub messages: Vec<(NodeId, RaftMessage)>,
    /// Writes for the write-ahead log, in this order. Each must then be reported with `persisted(ready)`.
    ///
    /// A write whose number is also in [`GroupOutput::install`] waits, with every later write of the group, until
    /// the snapshot is installed. Any other write is sent to the log immediately. That includes a write with a
    /// `reset` after a recovery that found the log behind its checkpoint.
    pub writes: Vec<GroupReady>,
    /// Committed entries. Apply them in this order, with [`crate::RaftGroup::apply_members`] for each change of the
    /// members, then call [`crate::RaftGroup::applied`].
    pub committed: Vec<Entry>,
    /// Read id with its index: the read is linearizable once the state machine has applied up to
    /// the index (thesis 6.4).
    pub reads: Vec<(u64, u64)>,
    /// An accepted snapshot. First install the staged state at this position durably. Then write the entry of
    /// `writes` with this number, whose `reset` is the position, and the writes that waited for it. Then call
    /// `persisted(ready)`. Until then there are no committed entries. At most one installation is running.
    pub install: Option<(u64, LogPosition)>,
    /// Followers that need the checkpoint, each with the message that announces it. Report the end of each transfer
    /// with [`crate::RaftGroup::report_snapshot`]: until then the follower gets nothing else.
    pub send_snapshot: Vec<(NodeId, RaftMessage)>,
    /// Set if a follower needs a newer snapshot than the available one, or is not among its members. Make a checkpoint,
    /// then call [`crate::RaftGroup::snapshot_available`].
    pub wants_checkpoint: bool,
}
