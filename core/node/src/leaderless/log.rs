//! A leaderless replica with its log: how writes become durable.
//!
//! Records of a replica are entries of its group in the write-ahead log that all groups share. They take effect once
//! they are on disk ([`Replicas::written`]), as entries of a Raft group do once they are committed, and are in the same
//! checkpoints. After a crash the log is applied from the checkpoint on. How long a client waits for the disk is
//! decided in the crate `leaderless` (`replica.rs`, and `replica/answering.rs` for several copies).

use std::collections::BTreeMap;

use leaderless::{Conditions, Config, Input, Output, Replica, ReplicaFailure};
use raft_group::GroupReady;
use storage::{Store, StoreError, wal::RecoveredGroup};
use types::{Entry, GroupId, GroupWrite, LogPosition, Now};

use super::rows::StoreRows;

/// The term of every entry and position: there are no elections.
const TERM: u64 = 1;

/// Why a replica cannot continue. Nothing on disk was changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReplicaError {
    /// The state store failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// A row or entry is damaged, or was written by a newer version. In the latter case, start that version.
    #[error("{0}")]
    Corrupt(String),
    /// Entries between the checkpoint and the log are missing.
    #[error("the log begins after entry {log_start}, and the checkpoint ends with {checkpointed}")]
    Gap {
        /// Index after which the log begins.
        log_start: u64,
        /// Last index in the checkpoint.
        checkpointed: u64,
    },
}

impl From<ReplicaFailure<StoreError>> for ReplicaError {
    fn from(failed: ReplicaFailure<StoreError>) -> ReplicaError {
        match failed {
            ReplicaFailure::Rows(error) => ReplicaError::Store(error),
            corrupt @ ReplicaFailure::Corrupt { .. } => ReplicaError::Corrupt(corrupt.to_string()),
        }
    }
}

/// One group's replica with its log.
///
/// Invariant: the rows in the store are as of `written`.
#[derive(Debug)]
struct LoggedReplica {
    replica: Replica,
    last_index: u64,
    /// Entries up to this one are on disk, and applied.
    written: u64,
    /// Position after which the log on disk must restart. Set if the checkpoint has entries that never reached the log.
    reset: Option<LogPosition>,
    /// Entry bytes since the last checkpoint began.
    bytes: u64,
}

/// Work that a replica wants done.
#[derive(Debug, Default)]
pub struct Work {
    /// Must reach the write-ahead log after everything given before; then [`Replicas::written`].
    pub writes: Vec<GroupReady>,
    /// Messages, answers, and reports of rejected messages.
    pub outputs: Vec<Output>,
}

/// The replicas of all groups of a node that have no leader.
#[derive(Debug, Default)]
pub struct Replicas {
    groups: BTreeMap<GroupId, Box<LoggedReplica>>,
    conditions: Conditions,
}

impl Replicas {
    /// Starts a group from its recovered log, unless the group is new. Applies the entries that the checkpoint lacks.
    ///
    /// # Errors
    /// When log and checkpoint do not fit together, or something cannot be understood: the node must stop.
    pub fn start(
        &mut self,
        store: &mut Store,
        group: GroupId,
        config: &Config,
        log: Option<RecoveredGroup>,
    ) -> Result<Work, ReplicaError> {
        let RecoveredGroup { start, entries, .. } = log.unwrap_or_default();
        let checkpointed = store.checkpointed(group).applied_index;
        if start.index > checkpointed {
            return Err(ReplicaError::Gap { log_start: start.index, checkpointed });
        }
        let log_end = start.index + entries.len() as u64;
        let mut replica = Replica::open(config, &StoreRows::new(store, group))?;
        for entry in entries.into_iter().filter(|entry| entry.index > checkpointed) {
            let mut rows = StoreRows::new(store, group);
            replica.replay(&mut rows, &entry.data)?;
            rows.end(TERM, 1)?;
        }
        replica.follow(&self.conditions);
        replica.start(config);
        let last_index = log_end.max(checkpointed);
        let reset = (log_end < checkpointed).then_some(LogPosition { index: checkpointed, term: TERM });
        let mut logged = LoggedReplica { replica, last_index, written: last_index, reset, bytes: 0 };
        let work = logged.take_work(group);
        self.groups.insert(group, Box::new(logged));
        Ok(work)
    }

    /// Stops a group whose keyspace was deleted. Returns whether it ran here.
    pub fn stop(&mut self, group: GroupId) -> bool {
        self.groups.remove(&group).is_some()
    }

    /// Makes all replicas here store large values in parts, and merge increments exactly. A replica first reads its
    /// stored state, which may have the formats of an earlier release.
    pub fn use_newest_formats(&mut self) {
        for logged in self.groups.values_mut() {
            logged.replica.keep_parts();
            logged.replica.use_concurrent_rules();
        }
    }

    /// Sets the conditions of all replicas, including those that start later.
    pub fn follow(&mut self, conditions: Conditions) {
        if conditions != self.conditions {
            self.groups.values_mut().for_each(|logged| logged.replica.follow(&conditions));
            self.conditions = conditions;
        }
    }

    /// Every group that runs here.
    pub fn groups(&self) -> Vec<GroupId> {
        self.groups.keys().copied().collect()
    }

    /// A group's replica, if it runs here.
    pub fn get(&self, group: GroupId) -> Option<&Replica> {
        self.groups.get(&group).map(|logged| &logged.replica)
    }

    /// Every replica with its group, for calls that have no outputs.
    pub fn iter_mut(&mut self) -> impl Iterator<Item = (GroupId, &mut Replica)> {
        self.groups.iter_mut().map(|(group, logged)| (*group, &mut logged.replica))
    }

    /// Handles any input except [`Input::Written`]. Does nothing for a group that does not run here.
    ///
    /// # Errors
    /// The node must stop.
    pub fn handle(
        &mut self,
        store: &mut Store,
        now: Now,
        group: GroupId,
        input: Input<'_>,
    ) -> Result<Work, ReplicaError> {
        let Some(logged) = self.groups.get_mut(&group) else { return Ok(Work::default()) };
        logged.replica.handle(now, input, &mut StoreRows::new(store, group))?;
        Ok(logged.take_work(group))
    }

    /// The write-ahead log has the entries up to this index on disk: they are applied. Does nothing for a group that
    /// does not run here.
    ///
    /// # Errors
    /// The node must stop.
    ///
    /// # Panics
    /// When there is no such entry yet.
    pub fn written(
        &mut self,
        store: &mut Store,
        now: Now,
        group: GroupId,
        index: u64,
    ) -> Result<Work, ReplicaError> {
        let Some(logged) = self.groups.get_mut(&group) else { return Ok(Work::default()) };
        assert!(index <= logged.last_index, "group {group}: an entry is durable that was never appended");
        if logged.written < index {
            let records = index - logged.written;
            let mut rows = StoreRows::new(store, group);
            logged.replica.handle(now, Input::Written { records: records as usize }, &mut rows)?;
            rows.end(TERM, records)?;
            logged.written = index;
        }
        Ok(logged.take_work(group))
    }

    /// Entry bytes of all groups since the last checkpoint began.
    pub fn bytes(&self) -> u64 {
        self.groups.values().map(|logged| logged.bytes).sum()
    }

    /// A checkpoint begins.
    pub fn checkpoint_begins(&mut self) {
        self.groups.values_mut().for_each(|logged| logged.bytes = 0);
    }
}

impl LoggedReplica {
    /// Work that the replica wants done: its records become one write.
    fn take_work(&mut self, group: GroupId) -> Work {
        let mut work = Work::default();
        let mut entries = Vec::new();
        for output in self.replica.poll() {
            match output {
                Output::Log(record) => {
                    self.last_index += 1;
                    self.bytes += record.len() as u64;
                    entries.push(Entry { index: self.last_index, term: TERM, data: record.into() });
                }
                output => work.outputs.push(output),
            }
        }
        if !entries.is_empty() {
            let write = GroupWrite { group, reset: self.reset.take(), entries, hard_state: None };
            work.writes.push(GroupReady { ready: self.last_index, write });
        }
        work
    }
}
