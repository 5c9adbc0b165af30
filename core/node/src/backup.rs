//! Sources of backups: shards as of a durable checkpoint, or of the fork of a [cut](crate::cuts). Neither changes while
//! any thread reads it.
//!
//! A checkpoint consists of whole log entries. A Raft shard in it is therefore at a single revision. A leaderless
//! replica in it includes all changes on which its values depend, unless the replica was taking values from another one
//! at that moment.

use std::sync::Arc;

use leaderless::{ReplicaFailure, beside};
use paxos::Register;
use storage::{
    Checkpoint, GroupState, ReadRows, Row, RowMeta, Store, StoreError,
    segments::{Block, BlockRead, PinnedSegments},
};
use types::{
    Contract, ErrorCode, GroupId, NodeId, Now, Problem, SessionToken, contract::Replication,
    limits::RESERVED_KEY_PREFIX,
};

use crate::{
    api::NodeConfig,
    directory::{Directory, Keyspace},
    engines::Engines,
    leaderless::ReadOnlyRows,
    problems,
    raft::cuts::{ShardFork, backed_up_groups},
};

/// A shard as of a checkpoint or a fork.
#[derive(Clone, Debug)]
pub struct ShardView {
    /// Group of the shard.
    pub group: GroupId,
    /// Contract of the keyspace.
    pub contract: Contract,
    /// Number of nodes in the cluster.
    pub nodes: u32,
    /// The node that took the checkpoint.
    pub node: NodeId,
    /// The rows.
    pub rows: ViewRows,
    /// The shard's clock on a running node, when the view was taken.
    running_clock_ms: Option<u64>,
}

/// The rows of a view. It has only the groups of `backed_up_groups`. In a fork, the other groups are as of the
/// checkpoint below the fork.
#[derive(Clone, Debug)]
pub struct ViewRows {
    checkpoint: Checkpoint,
    segments: PinnedSegments,
    fork: Option<(GroupId, Arc<ShardFork>)>,
}

impl ViewRows {
    fn of(&self, group: GroupId) -> &dyn ReadRows {
        match &self.fork {
            Some((forked, fork)) if *forked == group => fork.rows.store(),
            _ => &self.checkpoint,
        }
    }
}

impl ReadRows for ViewRows {
    fn state(&self, group: GroupId) -> GroupState {
        self.of(group).state(group)
    }

    fn meta(&self, group: GroupId, key: &[u8]) -> Result<Option<RowMeta>, StoreError> {
        self.of(group).meta(group, key)
    }

    fn get(&self, group: GroupId, key: &[u8]) -> Result<Option<Row>, StoreError> {
        self.of(group).get(group, key)
    }

    fn scan(
        &self,
        group: GroupId,
        start: &[u8],
        end: Option<&[u8]>,
        visit: &mut dyn FnMut(&[u8], Row) -> bool,
    ) -> Result<(), StoreError> {
        self.of(group).scan(group, start, end, visit)
    }

    fn scan_meta(
        &self,
        group: GroupId,
        start: &[u8],
        end: Option<&[u8]>,
        visit: &mut dyn FnMut(&[u8], RowMeta) -> bool,
    ) -> Result<(), StoreError> {
        self.of(group).scan_meta(group, start, end, visit)
    }
}

/// Whether a recent enough checkpoint exists.
#[derive(Clone, Debug)]
pub enum ViewOutcome {
    /// The checkpoint is new enough.
    Now(Box<ShardView>),
    /// A checkpoint was requested, or is running. Call again later with this index: the sum of the applied indexes of
    /// the shard's log and its provisional log.
    Later(u64),
}

/// The nodes with a replica of a shard, for every kind of replication.
pub(crate) fn holders(directory: &Directory, keyspace: &Keyspace, group: GroupId) -> Vec<NodeId> {
    match keyspace.contract.replication {
        Replication::Raft => directory.replica_nodes(group),
        Replication::Paxos | Replication::Leaderless => directory.holders(group).current.clone(),
    }
}

/// Fails unless this node has a replica of a shard. A placed shard that is still being copied here does not count.
pub(crate) fn check_copy(
    config: &NodeConfig,
    directory: &Directory,
    engines: &Engines,
    keyspace: &Keyspace,
    shard: u32,
) -> Result<(), Problem> {
    let group = keyspace.group.shard(shard);
    let has_copy = match keyspace.contract.is_placed() {
        true => engines.raft.get(group).is_some_and(|group| !group.is_new()),
        false if keyspace.contract.replication == Replication::Raft => engines.runs(group),
        false => engines.runs(group) && !directory.topology().is_data(config.node),
    };
    if has_copy {
        return Ok(());
    }
    let mut others = holders(directory, keyspace, group);
    others.retain(|node| *node != config.node);
    Err(keyspace::no_copy_here(shard, &others))
}

/// The contract and the group of a shard. Fails unless this node's replica has the shard's data.
pub(crate) fn readable_replica(
    config: &NodeConfig,
    directory: &Directory,
    engines: &Engines,
    (name, shard): (&str, u32),
) -> Result<(Contract, GroupId), Problem> {
    let keyspace = directory.get(name).ok_or_else(|| problems::keyspace_not_found(name))?;
    let contract = keyspace.contract;
    let group = keyspace.group.shard(keyspace::checked_shard(Some(shard), contract.shards)?);
    check_copy(config, directory, engines, keyspace, shard)?;
    if engines.raft.get(group).is_some_and(|group| group.differs().is_some()) {
        return Err(problems::replica_differs(name, config.node));
    }
    if engines.raft.get(group).is_some_and(|group| group.is_new()) {
        return Err(problems::joining(config.node));
    }
    if engines.raft.get(group).is_some_and(|group| group.is_partial_copy()) {
        return Err(problems::keyspace_paused(name));
    }
    Ok((contract, group))
}

/// A shard as of the last checkpoint. Requests a new checkpoint if the last lacks `index` or the session's state.
pub(crate) fn view(
    config: &NodeConfig,
    directory: &Directory,
    store: &Store,
    engines: &mut Engines,
    (name, shard): (&str, u32),
    (session, index): (&SessionToken, Option<u64>),
    now: Now,
) -> Result<ViewOutcome, Problem> {
    let (contract, group) = readable_replica(config, directory, engines, (name, shard))?;
    // A checkpoint has both logs as of one moment, so the sum of their indexes identifies that moment.
    let logs = [group, group.provisional_log()];
    let applied: u64 = logs.iter().map(|log| store.state(*log).applied_index).sum();
    let checkpointed: u64 = logs.iter().map(|log| store.checkpointed(*log).applied_index).sum();
    let index = index.map_or(applied, |index| index.min(applied));
    if checkpointed < index || store.checkpointed(group).applied_index < session.seen(group) {
        engines.raft.request_checkpoint();
        return Ok(ViewOutcome::Later(index));
    }
    if store.may_remove_segments(group) {
        return Ok(ViewOutcome::Later(index));
    }
    let view = ShardView::of(store, group, contract, directory.topology().size(), config.node);
    let running_clock_ms = engines.raft.get(group).map(|group| group.replica_clock_ms(now.mono_ms));
    Ok(ViewOutcome::Now(Box::new(ShardView { running_clock_ms, ..view })))
}

/// A shard as of the fork that this node keeps for a cut.
pub(crate) fn view_of_fork(
    config: &NodeConfig,
    directory: &Directory,
    engines: &Engines,
    (name, shard): (&str, u32),
    (cut, index): (u64, u64),
) -> Result<ShardView, Problem> {
    let keyspace = directory.get(name).ok_or_else(|| problems::keyspace_not_found(name))?;
    let group = keyspace.group.shard(keyspace::checked_shard(Some(shard), keyspace.contract.shards)?);
    if engines.raft.get(group).is_some_and(|group| group.differs().is_some()) {
        return Err(problems::replica_differs(name, config.node));
    }
    let fork = engines.raft.forks.get(cut, group, index).ok_or_else(|| {
        Problem::not_applied(
            ErrorCode::Compacted,
            format!("node {} does not have shard {shard} as of this cut", config.node),
            "use the node that the cut names; if that node has restarted or dropped the cut, take a new cut",
        )
    })?;
    let mut view =
        ShardView::of(fork.rows.store(), group, keyspace.contract, directory.topology().size(), config.node);
    view.running_clock_ms = Some(fork.clock_ms);
    view.rows.fork = Some((group, fork));
    Ok(view)
}

impl ShardView {
    /// A shard in the store's last checkpoint.
    pub(crate) fn of(
        store: &Store,
        group: GroupId,
        contract: Contract,
        nodes: u32,
        node: NodeId,
    ) -> ShardView {
        let checkpoint = store.checkpoint_of(&backed_up_groups(group));
        ShardView {
            group,
            contract,
            nodes,
            node,
            rows: ViewRows { segments: store.pin_segments(&checkpoint, group), checkpoint, fork: None },
            running_clock_ms: None,
        }
    }

    /// The clock of deadlines, against which their remaining times are measured.
    ///
    /// # Errors
    /// When the clock cannot be read.
    pub fn clock_ms(&self) -> Result<u64, StoreError> {
        keyspace::clock::of_deadlines(&self.rows, self.group, self.shard_clock_ms()?)
    }

    /// The latest time of day of that reading, by a majority of the wall clocks; `None` if no leader has recorded it.
    ///
    /// # Errors
    /// When the clock cannot be read.
    pub fn wall_ms(&self) -> Result<Option<u64>, StoreError> {
        let clock_ms = self.shard_clock_ms()?;
        Ok(keyspace::clock::deadline_clock(&self.rows, self.group)?.and_then(|it| it.wall_ms_at(clock_ms)))
    }

    /// On a stopped node, the shard's clock is the last stamp.
    fn shard_clock_ms(&self) -> Result<u64, StoreError> {
        let stamp_ms = keyspace::clock::stamp(&self.rows, self.group)?.map(|stamp| stamp.now_ms);
        Ok(self.running_clock_ms.or(stamp_ms).unwrap_or(0))
    }

    /// Prepares the read of a block of the shard's streams. The segment files stay while the view exists.
    pub fn block(&self, block: Block) -> BlockRead {
        match &self.rows.fork {
            Some((group, fork)) => fork.rows.store().block(*group, block),
            None => self.rows.segments.block(block),
        }
    }

    /// The value that this node has accepted for a key of a Paxos keyspace. A majority may not have accepted it.
    ///
    /// # Errors
    /// When the row cannot be read.
    pub fn accepted(&self, key: &[u8]) -> Result<Option<Row>, StoreError> {
        Ok(self.register(key)?.row())
    }

    /// The register of a Paxos key that this node has accepted.
    ///
    /// # Errors
    /// When the row cannot be read.
    pub fn register(&self, key: &[u8]) -> Result<Register, StoreError> {
        let stored = self.rows.get(self.group, key)?.map(|stored| stored.value).unwrap_or_default();
        Register::decode(stored.into()).map_err(|error| self.corrupt(error.to_string()))
    }

    /// Whether the values of a leaderless keyspace depend on changes that are not here.
    ///
    /// # Errors
    /// When rows cannot be read.
    pub fn lacks_causes(&self) -> Result<bool, StoreError> {
        beside::missing(&self.replica())
            .map(|missing| !missing.is_empty())
            .map_err(|error| self.unread(error))
    }

    /// Visits the keys of a leaderless keyspace with their encoded values, starting at `from`, until `visit` returns
    /// false. Returns the position to continue at, or `None` after the last key.
    ///
    /// # Errors
    /// When rows cannot be read.
    pub fn values(
        &self,
        from: Option<&[u8]>,
        visit: &mut dyn FnMut(&[u8], &[u8]) -> bool,
    ) -> Result<Option<Vec<u8>>, StoreError> {
        beside::values(&self.replica(), from, visit).map_err(|error| self.unread(error))
    }

    /// The encoded items of a leaderless keyspace's list of superseded writes.
    ///
    /// # Errors
    /// When rows cannot be read.
    pub fn superseded(&self) -> Result<Vec<Vec<u8>>, StoreError> {
        let writes = beside::superseded(&self.replica()).map_err(|error| self.unread(error))?;
        Ok(writes.iter().map(leaderless::SupersededRecord::encode).collect())
    }

    /// Visits the keys of a Paxos keyspace for which this node has state, starting at `from`, until `visit` returns
    /// false. Returns the key to continue at, or `None` after the last key.
    ///
    /// # Errors
    /// When rows cannot be read.
    pub fn held_keys(
        &self,
        from: &[u8],
        visit: &mut dyn FnMut(&[u8]) -> bool,
    ) -> Result<Option<Vec<u8>>, StoreError> {
        let mut next = None;
        self.rows.scan_meta(self.group, from, Some(&RESERVED_KEY_PREFIX), &mut |key, _| {
            let proceed = visit(key);
            next = (!proceed).then(|| [key, &[0]].concat());
            proceed
        })?;
        Ok(next)
    }

    fn replica(&self) -> ReadOnlyRows<'_> {
        ReadOnlyRows { rows: &self.rows, group: self.group }
    }

    fn unread(&self, failed: ReplicaFailure<StoreError>) -> StoreError {
        match failed {
            ReplicaFailure::Rows(error) => error,
            corrupt @ ReplicaFailure::Corrupt { .. } => self.corrupt(corrupt.to_string()),
        }
    }

    /// The error for rows that contradict each other.
    pub fn corrupt(&self, reason: String) -> StoreError {
        StoreError::Corrupt { file: format!("the state of group {}", self.group), reason }
    }
}

/// The error for a checkpoint that did not complete in time.
pub fn no_checkpoint() -> Problem {
    Problem::not_applied(
        ErrorCode::Unavailable,
        "the node could not write a checkpoint in time: its disk is slow or full",
        "ask another node, or free disk space",
    )
}
