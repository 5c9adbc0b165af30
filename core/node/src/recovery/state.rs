//! The state of a stopped node with all its logs applied, as the source of a backup or of a list of losses.
//!
//! The commit index on disk lags behind the acknowledged writes. A Raft group therefore applies its whole log, as the
//! source of a recovery does, and counts the entries that are not known to be committed.

use std::collections::BTreeMap;

use leaderless::{Config, Limits};
use storage::{Checkpoint, ReadRows, RecoveredWal, Store, StoreError};
use types::{Contract, GroupId, NodeId, contract::Replication, topology::ShardPlacement};

use super::{
    StoppedNode, inspect, placed,
    replay::{self, LogTail},
};
use crate::{
    api::Fatal,
    backup::ShardView,
    catalog::{self, KeyspaceInfo, first_revisions, topology},
    disk::own_log::OwnLog,
    leaderless::log::Replicas,
};

/// A function that applies all entries after a Raft group's checkpoint.
type ApplyTail<'a> = dyn FnMut(&mut Store, &LogTail<'_>, GroupId) -> Result<(), Fatal> + 'a;

/// All keyspaces of a stopped node, in one checkpoint.
#[derive(Debug)]
pub struct StoppedState {
    node: NodeId,
    nodes: u32,
    /// Number of the recoveries that the node knows.
    pub(super) recoveries: usize,
    keyspaces: Vec<KeyspaceInfo>,
    /// The number above which each keyspace's revisions begin, by its first group.
    pub(super) revisions_from: BTreeMap<GroupId, u64>,
    /// The groups of which the node has a usable copy, each with its number of unconfirmed entries.
    copies: BTreeMap<GroupId, u64>,
    pub(super) store: Store,
}

/// A shard of a stopped node.
#[derive(Clone, Debug)]
pub struct StoppedShard {
    /// The shard's data.
    pub view: ShardView,
    /// Number of applied entries that the node did not know to be committed.
    pub unconfirmed_entries: u64,
}

impl StoppedState {
    /// Applies all logs, and writes a checkpoint. With [`storage::OverlayFiles`], the node's disk stays unchanged.
    ///
    /// # Errors
    /// If the disk is damaged, is from a newer release, or has no usable list of keyspaces.
    pub fn of(node: StoppedNode) -> Result<StoppedState, Fatal> {
        StoppedState::replayed_by(node, &mut |store, tail, group| {
            tail.entries.iter().try_for_each(|entry| replay::apply_entry(store, group, entry).map(drop))
        })
    }

    /// Like [`StoppedState::of`], for a caller that watches the entries of the Raft groups.
    pub(super) fn replayed_by(node: StoppedNode, apply: &mut ApplyTail<'_>) -> Result<StoppedState, Fatal> {
        inspect::cluster_version(&node.store)?;
        let (own, replicas) = (node.own(), placed::own_replicas(&node)?);
        let StoppedNode { founders, mut log, mut store, .. } = node;
        let differing = storage::differing::list(&*store.files()).map_err(StoreError::from)?;
        apply_raft_log(&mut store, &log, GroupId::META, apply)?;
        inspect::cluster_version(&store)?;
        if store.state(GroupId::META).applied_index == 0 || differing.contains_key(&GroupId::META) {
            let reason = "the node has no list of keyspaces, or its list differs from the others".to_owned();
            return Err(Fatal::Recover { group: GroupId::META, reason });
        }
        let topology = topology::read(&store, &founders)?;
        let keyspaces = catalog::keyspaces(&topology, &store)?;
        let placements = placed::read(&store, &topology)?;
        let (mut copies, mut beginnings) = (BTreeMap::new(), BTreeMap::new());
        for keyspace in &keyspaces {
            let revisions_from = first_revisions::revisions_from(&store, &keyspace.name)?;
            beginnings.insert(keyspace.group, revisions_from);
            for group in (0..keyspace.contract.shards).map(|shard| keyspace.group.shard(shard)) {
                let mut unconfirmed_entries = 0;
                match keyspace.contract.replication {
                    _ if differing.contains_key(&group) || placed::is_erasing(&replicas, group) => continue,
                    Replication::Raft => {
                        replay::begin(&mut store, group, revisions_from)?;
                        unconfirmed_entries = apply_raft_log(&mut store, &log, group, apply)?;
                        apply_own_log(&mut store, &mut log, group.provisional_log())?;
                    }
                    Replication::Paxos => apply_own_log(&mut store, &mut log, group)?,
                    Replication::Leaderless if !topology.has_copy(group, keyspace.fixed_replicas, own) => {
                        continue;
                    }
                    Replication::Leaderless => {
                        apply_leaderless_log(&mut store, &mut log, group, &keyspace.contract)?
                    }
                }
                // A node that joined later has nothing until the group's data is copied to it.
                let is_listed =
                    |shard: &ShardPlacement| shard.on(own.node).is_some_and(|listed| listed.member == own);
                let is_first = || {
                    placements.first_members(&topology, group).voters.contains(&own)
                        && placements.shards.get(&group).is_none_or(is_listed)
                };
                if store.state(group).applied_index > 0 || is_first() {
                    copies.insert(group, unconfirmed_entries);
                }
            }
        }
        drop(log);
        if let Some(job) = store.begin_checkpoint() {
            store.finish_checkpoint(job.run()?);
        }
        let (nodes, recoveries) = (topology.size(), super::plan::recoveries(&topology));
        let (node, revisions_from) = (own.node, beginnings);
        Ok(StoppedState { node, nodes, recoveries, keyspaces, revisions_from, copies, store })
    }

    /// The stopped node.
    pub fn node(&self) -> NodeId {
        self.node
    }

    /// The keyspaces at the end of the node's log.
    pub fn keyspaces(&self) -> &[KeyspaceInfo] {
        &self.keyspaces
    }

    /// The rows of all groups.
    pub fn rows(&self) -> Checkpoint {
        self.store.checkpoint()
    }

    /// A shard; `None` if it does not exist, if the node has no copy of it, or if that copy differs from the others.
    pub fn shard(&self, keyspace: &str, shard: u32) -> Option<StoppedShard> {
        let found =
            self.keyspaces.iter().find(|found| found.name == keyspace && shard < found.contract.shards)?;
        let group = found.group.shard(shard);
        let unconfirmed_entries = *self.copies.get(&group)?;
        let view = ShardView::of(&self.store, group, found.contract, self.nodes, self.node);
        Some(StoppedShard { view, unconfirmed_entries })
    }
}

/// Applies a Raft group's whole log, and returns the number of unconfirmed entries.
fn apply_raft_log(
    store: &mut Store,
    log: &RecoveredWal,
    group: GroupId,
    apply: &mut ApplyTail<'_>,
) -> Result<u64, Fatal> {
    let tail = LogTail::of(store, log, group)?;
    apply(store, &tail, group)?;
    Ok(tail.unconfirmed.len() as u64)
}

fn apply_own_log(store: &mut Store, log: &mut RecoveredWal, group: GroupId) -> Result<(), Fatal> {
    OwnLog::open(store, group, log.groups.remove(&group)).map(drop).map_err(|error| error.fatal(group))
}

fn apply_leaderless_log(
    store: &mut Store,
    log: &mut RecoveredWal,
    group: GroupId,
    contract: &Contract,
) -> Result<(), Fatal> {
    // The replica only replays, so its peers and its ID have no effect.
    let config = Config {
        peers: Vec::new(),
        kind: contract.values,
        limits: Limits::default(),
        new_actor: 1,
        #[cfg(feature = "planted")]
        planted: None,
    };
    let started = Replicas::default().start(store, group, &config, log.groups.remove(&group));
    started.map(drop).map_err(|error| Fatal::Recover { group, reason: error.to_string() })
}
