//! The cluster's list of keyspaces: the meta group records it, and each node follows it.
//!
//! Guarantee G-KEYSPACE: a keyspace's name maps to the same group and the same contract on every node, until its
//! contract is altered as a compare-and-set on its version, or it is deleted. A keyspace that is created again under
//! the same name is empty.

mod checks;
pub mod cluster_version;
mod configured;
pub mod deleted_terms;
pub mod facts;
pub mod first_revisions;
mod fixed_replicas;
pub mod lost_positions;
mod meta_link;
mod pins;
pub(crate) mod placements;
mod placing;
pub mod records;
mod refusals;
pub(crate) mod renewals;
pub(crate) mod requests;
pub mod reshard;
pub mod reshard_job;
pub(crate) mod reshard_steps;
pub(crate) mod scripts;
pub mod standby;
mod standby_copy;
pub mod topology;
mod view;

use std::collections::{BTreeMap, BTreeSet};

use storage::{ReadRows, Store};
use types::{GroupId, Topology};

use crate::{
    api::{Fatal, NodeConfig},
    directory::{Directory, Keyspace},
};

pub use crate::api::{
    catalog::{
        CatalogAnswer, CatalogOp, ClusterTotals, ContractChange, KeyspaceInfo, ReshardFacts, ReshardOp,
        RunningReshard, ShardSize, TopologyAnswer, TopologyOp,
    },
    reshard::{DataKind, Pace, ReshardJob, ReshardProgress, ReshardSettings, ReshardStage, SenderReport},
};

/// The cluster's list of keyspaces, as this node follows it.
#[derive(Debug, Default)]
pub(crate) struct Catalog {
    upgrade: cluster_version::Upgrade,
    /// The meta group's list of keyspaces changed, and this node does not follow the change yet.
    changed: bool,
    /// Keyspaces of the configuration that this node proposed to create, with the meta term.
    proposed: BTreeSet<(u64, String)>,
    pending: fixed_replicas::PendingBounds,
    renewals: renewals::RenewalDeadlines,
}

impl Catalog {
    /// Notes that the meta group's list of keyspaces changed.
    pub fn on_changed(&mut self) {
        self.changed = true;
    }

    /// Whether the list changed since the last call. If so, the caller must follow the change.
    pub fn take_changed(&mut self) -> bool {
        std::mem::take(&mut self.changed)
    }

    /// The meta group's revision, if the directory reflects it. A snapshot's keyspaces, for example, enter the
    /// directory only in the poll after its installation.
    pub fn followed_revision(&self, store: &Store) -> Option<u64> {
        (!self.changed).then(|| store.state(GroupId::META).revision)
    }
}

/// Reads every keyspace from this node's replica of the meta group.
pub(crate) fn keyspaces(topology: &Topology, store: &Store) -> Result<Vec<KeyspaceInfo>, Fatal> {
    let range = records::all_keyspaces();
    let mut found = Vec::new();
    store.scan(GroupId::META, &range.start, range.end.as_deref(), &mut |key, row| {
        if key == records::version_key() {
            return true;
        }
        found.push(records::info(key, &row, topology));
        true
    })?;
    let understood = found.into_iter().collect::<Result<_, _>>();
    understood.map_err(|reason| Fatal::Recover { group: GroupId::META, reason })
}

/// Names of the keyspaces in the directory that were deleted. A keyspace may have been created again under such a name.
pub(crate) fn deleted_names(
    _config: &NodeConfig,
    directory: &Directory,
    recorded: &[KeyspaceInfo],
) -> Vec<String> {
    let living: BTreeMap<&str, GroupId> =
        recorded.iter().map(|found| (found.name.as_str(), found.group)).collect();
    let by_name = types::has_bug!(matches!(
        _config.planted,
        Some(types::Planted::DeletionMissed | types::Planted::GroupByCount)
    ));
    let stays =
        |name: &str, own: &Keyspace| living.get(name).is_some_and(|group| *group == own.group || by_name);
    directory.iter().filter(|(name, own)| !stays(name, own)).map(|(name, _)| name.to_owned()).collect()
}
