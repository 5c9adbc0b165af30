//! Logs that a node keeps for itself: of the promises and registers of Paxos acceptors, and of provisional writes.
//!
//! A Raft group has one log, which a leader orders. Without a leader, each replica keeps its own log of the state that
//! it must not forget. The entries are in the write-ahead log that all groups share, so that one sync serves them all,
//! and in the same checkpoints.
//!
//! Once [`OwnLog::durable_index`] has reached the index of an entry, its changes survive any crash. A crash keeps or
//! loses an entry as a whole. An entry that was not durable may survive too. That is not observable, since nothing that
//! depends on the entry left the node before the crash.
//!
//! An entry contains the new rows, not how they were decided. Replay therefore needs no state machine, and gives the
//! same rows in every version.
//!
//! A state machine reads rows from the store, decides, and calls [`OwnLogs::append`] with its changes. These
//! change the rows at once. It hands the write on to the log, and keeps back every message and answer that depends on
//! the write until [`OwnLog::durable_index`] has reached the returned index. A message that depends on a row read
//! earlier waits for the row's `mod_revision`, the index of the entry that last changed it.

mod entry;

use std::collections::BTreeMap;

use raft_group::GroupReady;
use storage::{
    GroupState, ReadRows, Row, RowMeta, Store, StoreError, WriteRows, rows::row_hash, wal::RecoveredGroup,
};
use types::{
    Entry, GroupId, GroupWrite, LogPosition,
    limits::{RESERVED_KEY_PREFIX, is_reserved_key},
};

use crate::api::Fatal;
pub use entry::{EntryError, RowChange};

/// The term of every entry and position: there are no elections.
const TERM: u64 = 1;

/// Why a group's own log cannot be used. Nothing on disk was changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OwnLogError {
    /// The state store failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// An entry is damaged, or was written by a newer version. In the latter case, start that version.
    #[error("entry {index} cannot be replayed: {source}")]
    Entry {
        /// Index of the entry.
        index: u64,
        /// The reason.
        source: EntryError,
    },
    /// Entries between the checkpoint and the log are missing.
    #[error("the log begins after entry {log_start}, and the checkpoint ends with {checkpointed}")]
    Gap {
        /// Index after which the log begins.
        log_start: u64,
        /// Last index in the checkpoint.
        checkpointed: u64,
    },
}

impl OwnLogError {
    pub(crate) fn fatal(self, group: GroupId) -> Fatal {
        match self {
            OwnLogError::Store(error) => Fatal::Store(error),
            error => Fatal::Recover { group, reason: error.to_string() },
        }
    }
}

/// One group's own log.
///
/// Invariant: the rows in the store are as of `last_index`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OwnLog {
    last_index: u64,
    durable_index: u64,
    /// Position after which the log on disk must restart. Set if the checkpoint has entries that never reached the log.
    reset: Option<LogPosition>,
    /// Entry bytes since the last checkpoint began.
    bytes: u64,
    content: Content,
}

/// A digest of keys and values alone: equal rows have the same digest on every node, whatever its log was.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Content(u128);

impl Content {
    /// Digest of the rows in the store, without the group's internal records.
    fn of(store: &Store, group: GroupId) -> Result<Content, StoreError> {
        let mut content = Content::default();
        store.scan_meta(group, &[], Some(&RESERVED_KEY_PREFIX), &mut |key, row| {
            content.change(key, None, Some(&row));
            true
        })?;
        Ok(content)
    }

    fn change(&mut self, key: &[u8], old: Option<&RowMeta>, new: Option<&RowMeta>) {
        if is_reserved_key(key) {
            return;
        }
        let print = |row: &RowMeta| {
            let plain = RowMeta { create_revision: 0, mod_revision: 0, version: 0, lease: None, ..*row };
            row_hash(key, &plain)
        };
        self.0 = self.0.wrapping_sub(old.map_or(0, print)).wrapping_add(new.map_or(0, print));
    }
}

impl OwnLog {
    /// Opens a group's log, and applies the entries that the checkpoint lacks.
    pub(crate) fn open(
        store: &mut Store,
        group: GroupId,
        log: Option<RecoveredGroup>,
    ) -> Result<OwnLog, OwnLogError> {
        let RecoveredGroup { start, entries, .. } = log.unwrap_or_default();
        let checkpointed = store.checkpointed(group).applied_index;
        if start.index > checkpointed {
            return Err(OwnLogError::Gap { log_start: start.index, checkpointed });
        }
        let log_end = start.index + entries.len() as u64;
        let mut content = Content::of(store, group)?;
        for Entry { index, data, .. } in entries.into_iter().filter(|entry| entry.index > checkpointed) {
            let changes = entry::decode(&data).map_err(|source| OwnLogError::Entry { index, source })?;
            apply(store, group, index, changes, &mut content)?;
        }
        let last_index = log_end.max(checkpointed);
        let reset = (log_end < checkpointed).then_some(LogPosition { index: checkpointed, term: TERM });
        Ok(OwnLog { last_index, durable_index: last_index, reset, bytes: 0, content })
    }

    /// Changes rows, and returns the entry that makes the change durable.
    pub(crate) fn append(
        &mut self,
        store: &mut Store,
        group: GroupId,
        changes: Vec<RowChange>,
    ) -> Result<GroupReady, StoreError> {
        assert!(!changes.is_empty(), "an entry changes something");
        let index = self.last_index + 1;
        let data = entry::encode(&changes);
        self.bytes += data.len() as u64;
        self.last_index = index;
        let reset = self.reset.take();
        apply(store, group, index, changes, &mut self.content)?;
        let entries = vec![Entry { index, term: TERM, data: data.into() }];
        Ok(GroupReady { ready: index, write: GroupWrite { group, reset, entries, hard_state: None } })
    }

    /// The write-ahead log has the entries up to this index on disk.
    pub(crate) fn written(&mut self, index: u64) {
        assert!(index <= self.last_index, "an entry is durable that was never appended");
        self.durable_index = self.durable_index.max(index);
    }

    /// Entry bytes since the last checkpoint began.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(crate) fn checkpoint_begins(&mut self) {
        self.bytes = 0;
    }

    /// Index of the last entry, which the rows reflect.
    pub fn last_index(&self) -> u64 {
        self.last_index
    }

    /// Index up to which entries survive a crash.
    pub fn durable_index(&self) -> u64 {
        self.durable_index
    }

    /// A digest over keys and values, equal on nodes that have the same ones.
    pub fn content_hash(&self) -> u128 {
        self.content.0
    }
}

/// The own logs of all groups of a node that have one.
#[derive(Debug, Default)]
pub struct OwnLogs {
    logs: BTreeMap<GroupId, OwnLog>,
}

impl OwnLogs {
    /// Starts a group from its recovered log, unless the group is new. Applies the entries that the checkpoint lacks.
    ///
    /// # Errors
    /// When log and checkpoint do not fit together, or an entry cannot be understood: the node must stop.
    pub fn start(
        &mut self,
        store: &mut Store,
        group: GroupId,
        log: Option<RecoveredGroup>,
    ) -> Result<(), OwnLogError> {
        self.logs.insert(group, OwnLog::open(store, group, log)?);
        Ok(())
    }

    /// Stops the group of a deleted keyspace. Returns whether it ran.
    pub fn stop(&mut self, group: GroupId) -> bool {
        self.logs.remove(&group).is_some()
    }

    /// A group's own log, if it runs here.
    pub fn get(&self, group: GroupId) -> Option<&OwnLog> {
        self.logs.get(&group)
    }

    /// Every group with its log.
    pub fn iter(&self) -> impl Iterator<Item = (GroupId, &OwnLog)> {
        self.logs.iter().map(|(group, log)| (*group, log))
    }

    /// Changes rows at once, and returns the entry that makes the change durable. The entry's `ready` is its index. It
    /// must reach the write-ahead log after all entries returned before.
    ///
    /// # Errors
    /// When the store fails.
    ///
    /// # Panics
    /// For a group that does not run here, and when nothing changes.
    pub fn append(
        &mut self,
        store: &mut Store,
        group: GroupId,
        changes: Vec<RowChange>,
    ) -> Result<GroupReady, StoreError> {
        self.logs.get_mut(&group).expect("only a group that runs appends").append(store, group, changes)
    }

    /// The write-ahead log has the entries up to this index on disk. Does nothing for a group that does not run here.
    ///
    /// # Panics
    /// When there is no such entry yet.
    pub fn written(&mut self, group: GroupId, index: u64) {
        if let Some(log) = self.logs.get_mut(&group) {
            log.written(index);
        }
    }

    /// Entry bytes of all groups since the last checkpoint began.
    pub(crate) fn bytes(&self) -> u64 {
        self.logs.values().map(OwnLog::bytes).sum()
    }

    /// A checkpoint begins.
    pub(crate) fn checkpoint_begins(&mut self) {
        self.logs.values_mut().for_each(OwnLog::checkpoint_begins);
    }
}

/// Applies an entry's changes to the rows.
fn apply(
    store: &mut Store,
    group: GroupId,
    index: u64,
    changes: Vec<RowChange>,
    content: &mut Content,
) -> Result<(), StoreError> {
    let mut state = store.state(group);
    assert_eq!(index, state.applied_index + 1, "group {group}: entries are applied in order");
    for RowChange { key, value } in changes {
        let old = store.meta(group, &key)?;
        if let Some(old) = &old {
            state.state_hash = state.state_hash.wrapping_sub(row_hash(&key, old));
            count(&mut state, &key, old, |sum, by| *sum -= by);
        }
        let Some(value) = value else {
            content.change(&key, old.as_ref(), None);
            store.delete(group, &key);
            continue;
        };
        let row = Row {
            create_revision: old.map_or(index, |old| old.create_revision),
            mod_revision: index,
            version: old.map_or(1, |old| old.version + 1),
            lease: None,
            value,
        };
        let new = RowMeta::of(&row);
        state.state_hash = state.state_hash.wrapping_add(row_hash(&key, &new));
        count(&mut state, &key, &new, |sum, by| *sum += by);
        content.change(&key, old.as_ref(), Some(&new));
        store.put(group, &key, row);
    }
    state.applied_index = index;
    state.applied_term = TERM;
    state.revision = index;
    store.set_state(group, state);
    Ok(())
}

/// Adds a row to the group's counts, or subtracts it. The group's internal records are not counted.
fn count(state: &mut GroupState, key: &[u8], row: &RowMeta, by: impl Fn(&mut u64, u64)) {
    if !is_reserved_key(key) {
        by(&mut state.keys, 1);
        by(&mut state.bytes, key.len() as u64 + row.value_bytes);
    }
}
