//! The newest revisions of a group, of which all watches near the end share one copy.

use std::collections::VecDeque;

use keyspace::{
    KeyRange,
    history::{self, Events, PageRequest, Revision},
};
use storage::{ReadRows, StoreError};
use types::{GroupId, limits::WATCH_RECENT_BYTES_MAX};

use super::PAGE_EVENTS_MAX;

/// Invariant: every change of a revision from `from` up to, not including, `next` is here. Values with journals are
/// heads, since most of them have no watch.
#[derive(Debug, Default)]
pub(super) struct RecentRevisions {
    revisions: VecDeque<Revision>,
    from: u64,
    next: u64,
    bytes: usize,
}

impl RecentRevisions {
    /// An empty cache that begins after this revision.
    pub(super) fn after(revision: u64) -> RecentRevisions {
        RecentRevisions { from: revision + 1, next: revision + 1, ..RecentRevisions::default() }
    }

    /// The first revision that is here; those before must be read from the store.
    pub(super) fn from(&self) -> u64 {
        self.from
    }

    /// The first revision that is not cached yet.
    pub(super) fn next(&self) -> u64 {
        self.next
    }

    /// Reads the newly applied revisions. If they do not fit, the cache restarts empty after `revision`.
    pub(super) fn fill(
        &mut self,
        rows: &dyn ReadRows,
        group: GroupId,
        revision: u64,
    ) -> Result<(), StoreError> {
        // While a snapshot is installed, the state briefly goes back to an older revision.
        if revision < self.next {
            return Ok(());
        }
        if revision - self.next > PAGE_EVENTS_MAX as u64 {
            *self = RecentRevisions::after(revision);
            return Ok(());
        }
        let all = KeyRange::default();
        let wanted = PageRequest {
            range: &all,
            prev: true,
            events_max: PAGE_EVENTS_MAX,
            bytes_max: WATCH_RECENT_BYTES_MAX,
        };
        // A revision beyond the limit of previous versions is not shared, since a watch of fewer keys gets more of them.
        let is_whole =
            |one: &Revision| one.events.iter().all(|event| event.prev.is_some() || event.prev_revision == 0);
        match history::events_with_heads(rows, group, self.next, wanted)? {
            Events::Page { revisions, next } if next > revision && revisions.iter().all(is_whole) => {
                self.next = next;
                for revision in revisions {
                    self.bytes += revision.bytes;
                    self.revisions.push_back(revision);
                }
            }
            Events::Page { .. } | Events::Compacted(_) => *self = RecentRevisions::after(revision),
        }
        while self.bytes > WATCH_RECENT_BYTES_MAX
            && let Some(oldest) = self.revisions.pop_front()
        {
            self.bytes -= oldest.bytes;
            self.from = oldest.revision + 1;
        }
        self.check_invariants();
        Ok(())
    }

    /// The revisions from this one on, which is not before [`RecentRevisions::from`].
    pub(super) fn since(&self, revision: u64) -> impl Iterator<Item = &Revision> {
        assert!(revision >= self.from, "revision {revision} is not among the recent ones");
        let start = self.revisions.partition_point(|one| one.revision < revision);
        self.revisions.range(start..)
    }

    fn check_invariants(&self) {
        assert!(self.from <= self.next);
        assert!(self.revisions.front().is_none_or(|one| one.revision >= self.from));
        assert!(self.revisions.back().is_none_or(|one| one.revision < self.next));
    }
}
