//! Records that a Raft group stores in its log: entries, hard state, and the beginning of the log. Terms are from
//! Ongaro's thesis, chapter 3.

use bytes::Bytes;

use crate::GroupId;

/// An entry of a group's log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// Position in the log, from 1, without gaps.
    pub index: u64,
    /// The leader's term when it created the entry.
    pub term: u64,
    /// The encoded command. Empty for the entry with which a new leader begins its term.
    pub data: Bytes,
}

/// State that must be durable before the node sends a vote or an acknowledgement.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HardState {
    /// Latest term seen.
    pub term: u64,
    /// The [replica ID](crate::ReplicaId) voted for in `term`; 0 for none.
    pub vote: u64,
    /// Highest index known to be committed. After a crash it may be lower than the actual commit index.
    pub commit: u64,
}

/// An index with its term, which is enough to match one log with another.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogPosition {
    /// Position in the log; 0 before the first entry.
    pub index: u64,
    /// Term of the entry at `index`; 0 at index 0.
    pub term: u64,
}

/// Additions of one group to the write-ahead log in one batch.
///
/// They apply in this order: `reset`, then `entries` (an entry at index `i` replaces everything from `i` on), then
/// `hard_state`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupWrite {
    /// The group that writes.
    pub group: GroupId,
    /// Position after which the emptied log begins, after a snapshot was installed.
    pub reset: Option<LogPosition>,
    /// Entries to append, consecutive in index.
    pub entries: Vec<Entry>,
    /// The new hard state, if it changed.
    pub hard_state: Option<HardState>,
}

/// Number of a batch that a node sends to its write-ahead log, from 1, without gaps.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct WriteSeq(pub u64);

/// Writes of many groups that become durable together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WriteBatch {
    /// Number by which the completed batch is reported; batches complete in order.
    pub seq: WriteSeq,
    /// At most one element per group.
    pub groups: Vec<GroupWrite>,
}

impl WriteBatch {
    /// Size of the entry data in the batch. Limits and the size of segments refer to it.
    pub fn entry_bytes(&self) -> u64 {
        let entries = self.groups.iter().flat_map(|group| &group.entries);
        entries.map(|entry| entry.data.len() as u64).sum()
    }
}
