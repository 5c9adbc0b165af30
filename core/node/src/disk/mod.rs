//! This node's disk: the write-ahead log, the state store with its checkpoints, and space.
//!
//! Engines see it through [`Host`](crate::engine::Host): they change rows at once, and log what makes the changes durable.
//! [`log_writes`] gathers the entries of all groups into batches, each of which takes one sync. [`checkpoints`] writes rows to
//! the state file, so that the log before them may go.

pub mod checkpoints;
pub mod log_writes;
pub mod own_log;
pub mod shrink;
pub mod space;

use std::collections::BTreeMap;

use storage::{Store, wal::RecoveredGroup};
use types::GroupId;

use crate::raft::slow_log::LogSpeed;

/// Log, store and space of a node.
#[derive(Debug)]
pub(crate) struct Disk {
    pub store: Store,
    pub log: log_writes::LogWrites,
    /// Time that the log's syncs take.
    pub log_speed: LogSpeed,
    pub space: space::Space,
    pub shrinking: shrink::Shrinking,
    /// The next checkpoint begins no earlier: the last one found no space.
    pub checkpoint_not_before_ms: u64,
    /// Time of the next check for segment files that a checkpoint would remove.
    pub sweep_at_ms: u64,
    /// Logs of groups that have not started yet, since the meta group has not told of them.
    pub unclaimed: BTreeMap<GroupId, RecoveredGroup>,
}

impl Disk {
    /// `batch_bytes_max` bounds the entry bytes of one batch of the log.
    pub fn new(store: Store, logs: BTreeMap<GroupId, RecoveredGroup>, batch_bytes_max: u64) -> Disk {
        Disk {
            store,
            log: log_writes::LogWrites::new(batch_bytes_max),
            log_speed: LogSpeed::default(),
            space: space::Space::default(),
            shrinking: shrink::Shrinking::default(),
            checkpoint_not_before_ms: 0,
            sweep_at_ms: 0,
            unclaimed: logs,
        }
    }
}
