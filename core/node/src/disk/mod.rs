//! This node's disk: the write-ahead log, the state store with its checkpoints, and space.
//!
//! Engines see it through [`EngineContext`](crate::engine::EngineContext): they change rows at once, and log the entries that make the
//! changes durable. [`log_writes`] gathers the entries of all groups into batches, each of which takes one sync.
//! [`checkpoints`] writes rows to the state file, so that the log before them can be freed.

mod activity;
mod checkpoints;
mod deleted;
mod erasure;
mod free_pages;
pub(crate) mod history_room;
pub mod log_speed;
pub mod log_writes;
pub mod own_log;
pub mod pacing;
pub mod quota;
mod shrink;
pub mod space;

use std::collections::{BTreeMap, BTreeSet};

use keyspace::provisional::Records;
use storage::{CheckpointJob, ReadRows, Store, StoreError, wal::RecoveredGroup};
use types::{GroupId, Limits, NodeId, Now, WriteBatch, WriteSeq};

use self::log_speed::LogSpeed;
use crate::api::{NodeConfig, space_level::SpaceLevel};

/// Log, store and space of a node.
#[derive(Debug)]
pub(crate) struct Disk {
    store: Store,
    log: log_writes::LogWrites,
    /// Time that the log's syncs take.
    log_speed: LogSpeed,
    space: space::Space,
    shrinking: shrink::ShrinkProgress,
    checkpoint_times: pacing::CheckpointTimes,
    /// Earliest start of the next checkpoint, after one that found no space.
    checkpoint_not_before_ms: u64,
    small_checkpoint: checkpoints::SmallCheckpoint,
    /// The job of the running checkpoint, until the driver gets it.
    held_checkpoint: Option<CheckpointJob>,
    /// Whether anything waits for the end of the running checkpoint, or soon will.
    awaits_checkpoint: bool,
    activity: activity::WriteActivity,
    /// Time of the next check for files or deletions that a checkpoint would remove.
    sweep_at_ms: u64,
    /// Logs of groups that do not run: the meta group does not list them yet, or they were erased.
    unclaimed: BTreeMap<GroupId, RecoveredGroup>,
    deleted: deleted::DeletedGroups,
    erasures: BTreeMap<GroupId, erasure::Erasure>,
    /// The shards and provisional logs of these erasures that may still have rows.
    erasing: BTreeSet<GroupId>,
}

impl Disk {
    pub fn new(mut store: Store, logs: BTreeMap<GroupId, RecoveredGroup>, limits: &Limits) -> Disk {
        let batch_bytes_max = (limits.segment_bytes / 4).clamp(1, 8 * 1024 * 1024);
        store.expect_memtables_of(limits.overlay_bytes);
        Disk {
            space: space::Space::new(&store),
            store,
            log: log_writes::LogWrites::new(batch_bytes_max),
            log_speed: LogSpeed::default(),
            shrinking: shrink::ShrinkProgress::default(),
            checkpoint_times: pacing::CheckpointTimes::default(),
            checkpoint_not_before_ms: 0,
            small_checkpoint: checkpoints::SmallCheckpoint::Needless,
            held_checkpoint: None,
            awaits_checkpoint: false,
            activity: activity::WriteActivity::default(),
            sweep_at_ms: 0,
            unclaimed: logs,
            deleted: deleted::DeletedGroups::default(),
            erasures: BTreeMap::new(),
            erasing: BTreeSet::new(),
        }
    }

    pub fn store(&self) -> &Store {
        &self.store
    }

    /// Lends the store, the log and the space to an engine for one call.
    pub fn lend(&mut self) -> (&mut Store, &mut log_writes::LogWrites, &mut space::Space) {
        (&mut self.store, &mut self.log, &mut self.space)
    }

    /// Writes that a peer has room for, by its last heartbeat.
    pub fn reported_room(&self, peer: NodeId) -> SpaceLevel {
        self.space.peer_room(peer)
    }

    /// Takes the recovered log of a group that starts.
    pub fn claim_log(&mut self, group: GroupId) -> Option<RecoveredGroup> {
        if self.erasures.remove(&group).is_some() {
            types::mark!("replica_returned");
        }
        self.unclaimed.remove(&group)
    }

    /// The recovered log of a group that does not run.
    pub fn unclaimed_log(&self, group: GroupId) -> Option<&RecoveredGroup> {
        self.unclaimed.get(&group)
    }

    /// Whether a group that does not run has anything in the log.
    pub fn has_log(&self, group: GroupId) -> bool {
        self.unclaimed.get(&group).is_some_and(|log| *log != RecoveredGroup::default())
    }

    /// Whether a Raft shard has a provisional log on this disk, or records of provisional writes.
    pub fn has_provisional_writes(&self, shard: GroupId) -> Result<bool, StoreError> {
        let log = shard.provisional_log();
        let has_log = self.has_log(log) || self.store.state(log).applied_index > 0;
        Ok(has_log || Records::of(&self.store, shard).is_open()?)
    }

    pub fn on_tick(&mut self) {
        self.log.on_tick();
    }

    /// Takes the batches that the driver must append to the log.
    pub fn take_batches(&mut self) -> Vec<WriteBatch> {
        self.log.drain()
    }

    /// Notes that the log is durable up to `seq`. Returns the last durable write of each group in those batches.
    pub fn on_written(&mut self, now: Now, seq: WriteSeq, took_us: u64) -> BTreeMap<GroupId, u64> {
        self.log_speed.on_synced(now, took_us);
        self.log.written(seq)
    }

    /// Typical time of a sync of the log, in microseconds. A write that has waited for a second or more counts as if
    /// it ended now.
    pub fn log_sync_us(&self, now: Now, config: &NodeConfig) -> Option<u64> {
        let waits_ms = self.log.waits_ticks() * config.timing.tick_ms;
        if waits_ms < 1_000 {
            return self.log_speed.typical_us(now);
        }
        let mut speed = self.log_speed.clone();
        speed.on_synced(now, waits_ms * 1_000);
        speed.typical_us(now)
    }
}
