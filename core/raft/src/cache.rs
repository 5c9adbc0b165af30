//! The entries of the log that are in memory, and the engine's view of them.
//!
//! Entries are added when they are passed to the write-ahead log, before they are durable: the engine must be able
//! to read every entry that it has output. They leave from the front, by [`LogCache::compact`], and from the back
//! when a newer leader overwrites them.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};

use raft::eraftpb::{self, Snapshot};
use raft::{Error, GetEntriesContext, RaftState, Storage, StorageError};
use types::members::is_members_entry;
use types::{Entry, HardState, LogPosition, Members};

use crate::config::CheckedLog;
use crate::convert::{conf_state, engine_entry, engine_snapshot, own_entry};
use crate::spool::SpoolIndex;

/// Counted size of an entry besides its data: its place in the cache, and its allocation.
pub const ENTRY_OVERHEAD_BYTES: u64 = 48;

pub(crate) fn entry_bytes(data_bytes: usize) -> u64 {
    data_bytes as u64 + ENTRY_OVERHEAD_BYTES
}

fn changes_among(entries: &[Entry]) -> impl Iterator<Item = u64> {
    entries.iter().filter(|entry| is_members_entry(&entry.data)).map(|entry| entry.index)
}

/// Invariants: `entries` are consecutive from `start.index + 1`; `start.index <= applied`; `bytes` is
/// the sum over `entries`, `unapplied_bytes` over those above `applied`.
pub(crate) struct LogCache {
    initial: HardState,
    start: LogPosition,
    entries: VecDeque<Entry>,
    bytes: u64,
    appended_bytes: u64,
    pub spool: SpoolIndex,
    applied: u64,
    unapplied_bytes: u64,
    /// Indexes of the members entries above `applied`, ascending.
    pending_changes: Vec<u64>,
    snapshot: LogPosition,
    /// The members at `snapshot`.
    snapshot_members: Members,
    wants_checkpoint: AtomicBool,
    #[cfg(feature = "planted")]
    planted: Option<types::Planted>,
}

impl LogCache {
    /// A cache of a recovered log. `members` are those at its applied position.
    pub fn new(members: Members, log: CheckedLog) -> LogCache {
        let bytes = log.entries.iter().map(|entry| entry_bytes(entry.data.len())).sum();
        let mut cache = LogCache {
            pending_changes: changes_among(&log.entries).collect(),
            initial: log.hard_state,
            start: log.start,
            entries: log.entries.into(),
            bytes,
            appended_bytes: 0,
            spool: SpoolIndex::default(),
            applied: log.start.index,
            unapplied_bytes: bytes,
            snapshot: log.applied,
            snapshot_members: members,
            wants_checkpoint: AtomicBool::new(false),
            #[cfg(feature = "planted")]
            planted: None,
        };
        cache.set_applied(log.applied.index);
        cache
    }

    /// The same cache with a planted bug.
    #[cfg(feature = "planted")]
    pub fn with(self, planted: Option<types::Planted>) -> LogCache {
        LogCache { planted, ..self }
    }

    /// Position before the first entry.
    pub fn start(&self) -> LogPosition {
        self.start
    }

    /// Index before the first entry of the spool or the cache.
    pub fn log_start(&self) -> u64 {
        self.spool.start().unwrap_or(self.start.index)
    }

    pub fn appended_bytes(&self) -> u64 {
        self.appended_bytes
    }

    pub fn last_index(&self) -> u64 {
        self.start.index + self.entries.len() as u64
    }

    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    pub fn get(&self, index: u64) -> Option<&Entry> {
        let offset = index.checked_sub(self.start.index + 1)?;
        self.entries.get(usize::try_from(offset).ok()?)
    }

    pub fn term_at(&self, index: u64) -> Option<u64> {
        if index == self.start.index {
            return Some(self.start.term);
        }
        self.get(index).map(|entry| entry.term)
    }

    /// Size of the entries above the applied index, in bytes.
    pub fn unapplied_bytes(&self) -> u64 {
        self.unapplied_bytes
    }

    /// Highest applied index.
    pub fn applied(&self) -> u64 {
        self.applied
    }

    /// Sets the applied index, which never decreases.
    pub fn set_applied(&mut self, index: u64) {
        assert!(self.applied <= index && index <= self.last_index());
        self.unapplied_bytes -= self.bytes_between(self.applied, index);
        self.applied = index;
        self.pending_changes.retain(|change| *change > index);
    }

    /// Index of the first members entry above the applied index.
    pub fn first_pending_change(&self) -> Option<u64> {
        self.pending_changes.first().copied()
    }

    /// Writes entries at their indexes, and drops the old ones there and after them. Returns the entries in this
    /// project's form.
    pub fn append(&mut self, new: &[eraftpb::Entry]) -> Vec<Entry> {
        let Some(first) = new.first() else { return Vec::new() };
        assert!(first.index > self.applied, "the engine rewrote applied entries");
        assert!(first.index <= self.last_index() + 1, "the engine left a gap in the log");
        let overwritten = self.bytes_between(first.index - 1, self.last_index());
        if overwritten > 0 {
            types::mark!("log_truncated_by_conflict");
        }
        self.entries.truncate((first.index - 1 - self.start.index) as usize);
        let entries: Vec<Entry> = new.iter().map(own_entry).collect();
        let added = entries.iter().map(|entry| entry_bytes(entry.data.len())).sum::<u64>();
        self.entries.extend(entries.iter().cloned());
        self.pending_changes.retain(|change| *change < first.index);
        self.pending_changes.extend(changes_among(&entries));
        self.appended_bytes += added - ENTRY_OVERHEAD_BYTES * entries.len() as u64;
        self.bytes = self.bytes - overwritten + added;
        self.unapplied_bytes = self.unapplied_bytes - overwritten + added;
        entries
    }

    /// Empties the log, which then begins after `position`. Everything up to there counts as applied.
    pub fn reset(&mut self, position: LogPosition) {
        types::mark!("log_replaced_by_snapshot");
        self.start = position;
        self.applied = position.index;
        self.entries.clear();
        self.spool = SpoolIndex::default();
        self.pending_changes.clear();
        (self.bytes, self.unapplied_bytes) = (0, 0);
    }

    fn bytes_between(&self, after: u64, to: u64) -> u64 {
        let skip = after.saturating_sub(self.start.index) as usize;
        let take = to.saturating_sub(after.max(self.start.index)) as usize;
        let entries = self.entries.range(skip..).take(take);
        entries.map(|entry| entry_bytes(entry.data.len())).sum()
    }

    /// Records that a checkpoint at `position`, with these members, can be streamed. An older one is ignored.
    pub fn set_snapshot(&mut self, position: LogPosition, members: &Members) {
        if position >= self.snapshot {
            self.snapshot = position;
            self.snapshot_members.clone_from(members);
        }
    }

    pub fn snapshot_position(&self) -> LogPosition {
        self.snapshot
    }

    /// Whether a snapshot was requested that is not available. Returns true once for each request.
    pub fn take_wants_checkpoint(&self) -> bool {
        self.wants_checkpoint.swap(false, Ordering::Relaxed)
    }

    /// Drops applied entries up to `index`, while the cache has more than `bytes_max`. Returns those for the spool.
    pub fn compact(&mut self, index: u64, bytes_max: u64) -> Vec<Entry> {
        let mut spooled = Vec::new();
        while self.bytes > bytes_max
            && let Some(entry) = self.entries.pop_front_if(|entry| entry.index <= index)
        {
            self.bytes -= entry_bytes(entry.data.len());
            let position = LogPosition { index: entry.index, term: entry.term };
            if self.spool.admit(std::mem::replace(&mut self.start, position), position) {
                spooled.push(entry);
            }
        }
        spooled
    }
}

/// The first entries that fit into `bytes_max`, or only the first entry.
fn limited<'a>(entries: impl Iterator<Item = &'a Entry>, bytes_max: u64) -> Vec<eraftpb::Entry> {
    let (mut bytes, mut out) = (0_u64, Vec::new());
    for entry in entries {
        bytes = bytes.saturating_add(entry_bytes(entry.data.len()));
        if bytes > bytes_max && !out.is_empty() {
            break;
        }
        out.push(engine_entry(entry));
    }
    out
}

impl Storage for LogCache {
    fn initial_state(&self) -> raft::Result<RaftState> {
        let hard_state = eraftpb::HardState {
            term: self.initial.term,
            vote: self.initial.vote,
            commit: self.initial.commit,
            ..Default::default()
        };
        Ok(RaftState::new(hard_state, conf_state(&self.snapshot_members)))
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        _context: GetEntriesContext,
    ) -> raft::Result<Vec<eraftpb::Entry>> {
        if low <= self.log_start() {
            return Err(Error::Store(StorageError::Compacted));
        }
        assert!(high <= self.last_index() + 1, "the engine reads past the log's end");
        let bytes_max = max_size.into().unwrap_or(u64::MAX);
        if low <= self.start.index {
            // Only appends read applied entries. Without loaded entries, the engine sends an empty append, which still
            // finds the end of the follower's log, and reveals lost appends.
            let loaded = self.spool.loaded.iter().skip_while(|entry| entry.index != low);
            let entries = limited(loaded, bytes_max);
            assert!(entries.iter().all(|entry| self.spool.term_at(entry.index) == Some(entry.term)));
            return Ok(entries);
        }
        let range = (low - self.start.index - 1) as usize..(high - self.start.index - 1) as usize;
        Ok(limited(self.entries.range(range), bytes_max))
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        if index < self.start.index {
            return self.spool.term_at(index).ok_or(Error::Store(StorageError::Compacted));
        }
        self.term_at(index).ok_or(Error::Store(StorageError::Unavailable))
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.log_start() + 1)
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(LogCache::last_index(self))
    }

    fn snapshot(&self, request_index: u64, to: u64) -> raft::Result<Snapshot> {
        let index = self.snapshot.index;
        // The receiver's engine ignores a snapshot whose members lack the receiver.
        let has_receiver = self.snapshot_members.all().any(|member| member.id.0 == to)
            || types::has_bug!(self.planted == Some(types::Planted::SnapshotLacksReceiver));
        if index == 0 || index < request_index || index < self.start.index || !has_receiver {
            self.wants_checkpoint.store(true, Ordering::Relaxed);
            return Err(Error::Store(StorageError::SnapshotTemporarilyUnavailable));
        }
        Ok(engine_snapshot(self.snapshot, &self.snapshot_members))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn founders() -> Members {
        Members::of_founders(&[0, 1, 2].map(types::NodeId))
    }

    fn cache(start: u64, terms: &[u64], applied: u64) -> LogCache {
        let entries = terms.iter().zip(start + 1..).map(|(term, index)| Entry {
            index,
            term: *term,
            data: b"x".as_slice().into(),
        });
        let log = CheckedLog {
            hard_state: HardState::default(),
            start: LogPosition { index: start, term: 1 },
            entries: entries.collect(),
            applied: LogPosition { index: applied, term: 1 },
            reset: false,
        };
        LogCache::new(founders(), log)
    }

    /// The engine must not get a snapshot that leaves a gap before the log's first entry.
    #[test]
    fn a_snapshot_that_does_not_reach_the_log_is_not_available() {
        let mut cache = cache(2, &[1, 1], 3);
        cache.reset(LogPosition { index: 9, term: 2 });
        assert!(Storage::snapshot(&cache, 0, 2).is_err());
        assert!(cache.take_wants_checkpoint());
        assert!(!cache.take_wants_checkpoint());
        cache.set_snapshot(LogPosition { index: 9, term: 2 }, &founders());
        let snapshot = Storage::snapshot(&cache, 0, 2).unwrap();
        assert_eq!((snapshot.get_metadata().index, snapshot.get_metadata().term), (9, 2));
        assert!(Storage::snapshot(&cache, 10, 2).is_err());
    }

    #[test]
    fn bytes_follow_what_is_kept() {
        let one = entry_bytes(1);
        let mut cache = cache(0, &[1, 1, 1, 2], 2);
        assert_eq!((cache.bytes(), cache.unapplied_bytes()), (4 * one, 2 * one));
        let replacement = eraftpb::Entry { index: 3, term: 3, ..Default::default() };
        cache.append(&[replacement]);
        assert_eq!((cache.last_index(), cache.term_at(3), cache.term_at(4)), (3, Some(3), None));
        assert_eq!((cache.bytes(), cache.unapplied_bytes()), (3 * one - 1, one - 1));
        cache.compact(2, one);
        assert_eq!((cache.start().index, cache.bytes()), (2, one - 1));
        cache.set_applied(3);
        assert_eq!(cache.unapplied_bytes(), 0);
    }

    #[test]
    fn reads_are_bounded_in_bytes_and_never_empty() {
        let cache = cache(0, &[1, 1, 1], 0);
        let read = |bytes_max| {
            Storage::entries(&cache, 1, 4, bytes_max, GetEntriesContext::empty(false)).unwrap().len()
        };
        assert_eq!([read(0), read(2 * entry_bytes(1)), read(u64::MAX)], [1, 2, 3]);
        assert!(Storage::entries(&cache, 0, 2, None, GetEntriesContext::empty(false)).is_err());
    }
}
