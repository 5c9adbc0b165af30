//! The entries of a Raft group that follow its checkpoint, and their application without a running group.

use keyspace::{ApplyError, Effect, history};
use storage::{ReadRows, RecoveredWal, Store};
use types::{Entry, GroupId, LogPosition, Members};

use crate::api::Fatal;

/// A Raft group's log after its checkpoint.
pub(super) struct LogTail<'a> {
    /// Entries that this node knows to be committed.
    pub committed: &'a [Entry],
    /// The entries that follow them.
    pub unconfirmed: &'a [Entry],
    /// Both kinds together.
    pub entries: &'a [Entry],
    /// Position of the last entry, or of the checkpoint.
    pub last: LogPosition,
    /// Highest term that the node has recorded.
    pub term: u64,
}

impl<'a> LogTail<'a> {
    /// Connects the log with the checkpoint. A log that lacks the checkpoint's position was replaced by a snapshot.
    pub fn of(store: &Store, log: &'a RecoveredWal, group: GroupId) -> Result<LogTail<'a>, Fatal> {
        let state = store.checkpointed(group);
        let applied = LogPosition { index: state.applied_index, term: state.applied_term };
        let Some(log) = log.groups.get(&group) else {
            return Ok(LogTail {
                committed: &[],
                unconfirmed: &[],
                entries: &[],
                last: applied,
                term: applied.term,
            });
        };
        let Some(covered) = applied.index.checked_sub(log.start.index) else {
            return Err(Fatal::Recover { group, reason: "the log begins after the checkpoint".to_owned() });
        };
        let entries: &[Entry] = match log.entries.split_at_checked(covered as usize) {
            Some((before, after)) if before.last().map_or(log.start, position) == applied => after,
            _ => &[],
        };
        // A members entry is committed if another follows it. A starting node applies it for that reason too.
        let mut changes = entries.iter().rev().filter(|entry| Members::from_entry(&entry.data).is_some());
        let commit_index = log.hard_state.commit.max(changes.nth(1).map_or(0, |entry| entry.index));
        let known = entries.partition_point(|entry| entry.index <= commit_index);
        let (committed, unconfirmed) = entries.split_at(known);
        let last = entries.last().map_or(applied, position);
        Ok(LogTail { committed, unconfirmed, entries, last, term: log.hard_state.term.max(last.term) })
    }

    /// Drops the entries after a committed index.
    pub fn end_at(&mut self, index: u64) {
        self.entries = &self.entries[..self.entries.partition_point(|entry| entry.index <= index)];
        (self.committed, self.unconfirmed) = (self.entries, &[]);
    }
}

fn position(entry: &Entry) -> LogPosition {
    LogPosition { index: entry.index, term: entry.term }
}

/// Gives a group without a state its first revision, as a running node does before the first entry.
pub(super) fn begin(store: &mut Store, group: GroupId, revisions_from: u64) -> Result<(), Fatal> {
    let state = store.state(group);
    if revisions_from > 0 && state.applied_index == 0 && state.revision == 0 {
        history::begin_above(store, group, revisions_from)?;
    }
    Ok(())
}

/// Applies an entry in memory.
pub(super) fn apply_entry(store: &mut Store, group: GroupId, entry: &Entry) -> Result<Option<Effect>, Fatal> {
    keyspace::apply(store, group, position(entry), &entry.data)
        .map_err(|error| fatal(group, entry.index, error))
}

/// The failure of the entry at an index.
pub(super) fn fatal(group: GroupId, index: u64, error: ApplyError) -> Fatal {
    match error {
        ApplyError::Store(error) => Fatal::Store(error),
        other => Fatal::Entry { group, index, reason: other.to_string() },
    }
}
