//! Entries that have left the cache, and that the owner keeps in a *spool* on disk for followers that catch up.
//!
//! The engine sees one log that begins with the spool, and replicates it by its usual rules. This is safe because only
//! applied entries are spooled, which never change. The spool counts for no quorum and no recovery reads it, so its
//! loss costs only another snapshot.

use std::collections::VecDeque;

use raft::{INVALID_INDEX, Progress, ProgressState, StateRole};
use types::{Entry, LogPosition, NodeId};

use crate::group::{APPENDS_IN_FLIGHT_MAX, RaftGroup};

/// Most appends in flight to a follower that catches up. Each is full, and all must fit into the peer's queue.
const FULL_APPENDS_IN_FLIGHT_MAX: usize = 16;

/// The cache's knowledge of the spool.
#[derive(Debug, Default)]
pub(crate) struct SpoolIndex {
    /// The entries after this index enter the spool when they leave the cache.
    keeps_after: Option<u64>,
    /// The position before the spool's first entry, and the first position of each later term. The spool ends where the
    /// cache begins. Empty if the spool is empty.
    terms: VecDeque<LogPosition>,
    /// Empty outside [`RaftGroup::send_spooled`].
    pub loaded: Vec<Entry>,
}

impl SpoolIndex {
    pub fn start(&self) -> Option<u64> {
        self.terms.front().map(|start| start.index)
    }

    /// The term at an index that is not beyond the spool's end.
    pub fn term_at(&self, index: u64) -> Option<u64> {
        self.terms.iter().rfind(|first| first.index <= index).map(|first| first.term)
    }

    /// Handles an entry that leaves the cache. Returns whether it enters the spool.
    pub fn admit(&mut self, before: LogPosition, entry: LogPosition) -> bool {
        if self.keeps_after.is_none_or(|index| entry.index <= index) {
            assert!(self.terms.is_empty(), "the spool has no gap");
            return false;
        }
        if self.terms.is_empty() {
            self.terms.push_back(before);
        }
        if entry.term != before.term {
            self.terms.push_back(entry);
        }
        true
    }

    fn keep_after(&mut self, index: Option<u64>, cache_start: u64) {
        self.keeps_after = index;
        let Some(index) = index.filter(|index| *index < cache_start) else { return self.terms.clear() };
        if let Some(term) = self.term_at(index) {
            self.terms.retain(|first| first.index > index);
            self.terms.push_front(LogPosition { index, term });
        }
    }
}

impl RaftGroup {
    /// Drops the spooled entries up to `index`, and makes [`RaftGroup::compact`] return later entries for the spool.
    /// `None` empties the spool.
    pub fn spool_after(&mut self, index: Option<u64>) {
        let cache_start = self.cache_start();
        self.engine.mut_store().spool.keep_after(index, cache_start);
    }

    /// The index before the first entry that a follower can get, from the spool or the cache.
    pub fn log_start(&self) -> u64 {
        self.engine.store().log_start()
    }

    /// The index before the first entry in memory.
    pub fn cache_start(&self) -> u64 {
        self.engine.store().start().index
    }

    /// Size of the data of the cached entries after an index. The time grows with their number.
    pub fn cached_bytes_after(&self, index: u64) -> u64 {
        let entries = (index.max(self.cache_start()) + 1..).map_while(|index| self.entry(index));
        entries.map(|entry| entry.data.len() as u64).sum()
    }

    /// Size of the data of all entries that were appended since the start.
    pub fn appended_bytes(&self) -> u64 {
        self.engine.store().appended_bytes()
    }

    fn follower(&self, node: NodeId) -> Option<&Progress> {
        let raft = &self.engine.raft;
        raft.prs().get(self.peer_id(node)?).filter(|_| raft.state == StateRole::Leader)
    }

    /// Records the index of the snapshot that a follower gets, which may be newer than the announced one. The index
    /// only decides where the leader probes afterwards: it acknowledges nothing.
    pub fn snapshot_begun(&mut self, to: NodeId, index: u64) {
        if let Some(id) = self.peer_id(to)
            && let Some(progress) = self.engine.raft.mut_prs().get_mut(id)
            && progress.state == ProgressState::Snapshot
        {
            progress.pending_snapshot = index;
        }
    }

    /// The index after which a follower needs this leader's entries. `None` if some of these are gone.
    pub fn needed_after(&self, node: NodeId) -> Option<u64> {
        let progress = self.follower(node)?;
        let index = match progress.state {
            ProgressState::Snapshot => progress.pending_snapshot,
            ProgressState::Probe => progress.next_idx - 1,
            ProgressState::Replicate => progress.matched,
        };
        (index >= self.log_start()).then_some(index)
    }

    /// The index of the spooled entry that a follower can be sent now.
    pub fn next_spooled(&self, to: NodeId) -> Option<u64> {
        let progress = self.follower(to)?;
        let takes_entries = !progress.is_paused() && progress.pending_request_snapshot == INVALID_INDEX;
        let is_spooled = (self.log_start() + 1..=self.cache_start()).contains(&progress.next_idx);
        (takes_entries && is_spooled).then_some(progress.next_idx)
    }

    /// Sends a follower those of these consecutive entries that it can be sent now.
    ///
    /// # Panics
    ///
    /// If such an entry has another term than it had in the cache.
    pub fn send_spooled(&mut self, to: NodeId, entries: Vec<Entry>) {
        let (Some(id), Some(first)) = (self.peer_id(to), entries.first()) else { return };
        let mut unsent = first.index..first.index + entries.len() as u64;
        self.engine.mut_store().spool.loaded = entries;
        while let Some(next) = self.next_spooled(to).filter(|next| unsent.contains(next)) {
            unsent.start = next + 1;
            self.engine.raft.send_append(id);
        }
        self.engine.mut_store().spool.loaded = Vec::new();
        self.settle();
    }

    /// Sets whether a follower is so far behind that fewer appends may be in flight to it.
    pub fn limit_appends(&mut self, to: NodeId, is_limited: bool) {
        if let Some(id) = self.peer_id(to) {
            let limit = if is_limited { FULL_APPENDS_IN_FLIGHT_MAX } else { APPENDS_IN_FLIGHT_MAX };
            self.engine.raft.adjust_max_inflight_msgs(id, limit);
        }
    }
}
