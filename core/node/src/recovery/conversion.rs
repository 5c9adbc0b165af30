//! What the conversion of an [old store](OldStore) has to know of its cluster.

use std::collections::{BTreeMap, BTreeSet};

use storage::{OldStore, ReadRows, RecoveredWal, StoreError};
use types::{GroupId, NodeId, topology::ReplicaState, versions};

use super::{
    inspect, placed,
    replay::{self, LogTail},
};
use crate::{
    api::Fatal,
    catalog::{cluster_version::held_version, topology},
};

/// The old store of a stopped node, with the facts in its meta group.
#[derive(Debug)]
pub struct Conversion {
    /// Whether the cluster may still run releases that cannot read the converted store.
    pub is_below_floor: bool,
    /// Whether an operator holds an upgrade, to keep the way back to an earlier release.
    pub is_held: bool,
    /// The other nodes, with their recorded addresses for peers.
    pub peers: BTreeMap<NodeId, Option<String>>,
    store: OldStore,
    /// The revision of the meta group's checkpoint.
    revision: u64,
    /// The groups that this checkpoint lets the node keep.
    kept: BTreeSet<GroupId>,
}

impl Conversion {
    /// Reads the meta group, and applies its log in memory. No data is changed.
    ///
    /// # Errors
    /// If the meta group is damaged.
    pub fn of(
        store: OldStore,
        log: &RecoveredWal,
        node: NodeId,
        founders: &[NodeId],
    ) -> Result<Conversion, Fatal> {
        let mut meta = store.meta()?;
        // A node removes rows only by its checkpoint of the meta group.
        let (revision, topology) = (meta.state(GroupId::META).revision, topology::read(&meta, founders)?);
        let placements = placed::read(&meta, &topology)?.shards;
        let is_erasing = |group: &GroupId| {
            let own = placements.get(group).and_then(|shard| shard.on(node));
            own.is_some_and(|replica| replica.state == ReplicaState::Erasing)
        };
        let keyspaces = inspect::keyspaces(&meta, &topology)?;
        let shards = keyspaces.iter().flat_map(|keyspace| keyspace.groups()).filter(|it| !is_erasing(it));
        let kept = shards.flat_map(|group| [group, group.provisional_log()]).chain([GroupId::META]).collect();

        for entry in LogTail::of(&meta, log, GroupId::META)?.entries {
            replay::apply_entry(&mut meta, GroupId::META, entry)?;
        }
        let version = inspect::cluster_version(&meta)?;
        let nodes = topology::read(&meta, founders)?.nodes.into_iter();
        Ok(Conversion {
            is_below_floor: version < versions::FLOOR,
            is_held: held_version(&meta)? > version,
            peers: nodes
                .filter(|(peer, _)| *peer != node)
                .map(|(peer, it)| (peer, it.addresses.peer))
                .collect(),
            store,
            revision,
            kept,
        })
    }

    /// Converts the store. `progress` gets each further percent.
    ///
    /// # Errors
    /// As for [`OldStore::convert`].
    pub fn run(self, progress: &mut dyn FnMut(u64)) -> Result<(), StoreError> {
        let Conversion { store, revision, kept, .. } = self;
        store.convert(&|group| !kept.contains(&group) && group.create_revision() <= revision, progress)
    }
}
