//! The conditions of this node's replicas: disk space, the cluster's version, the clock and the durable topology.

use leaderless::{Conditions, DiskAllowance};
use types::{ClusterVersion, Feature, GroupId, NodeId};

use super::long_messages::LongMessages;
use crate::{api::space_level::SpaceLevel, engine::EngineContext};

/// The conditions of all replicas now.
pub(super) fn conditions(context: &EngineContext<'_>, trusts_clock: bool) -> Conditions {
    let is_short = |peer: &NodeId| context.peer_room(*peer) < SpaceLevel::Everything;
    let topology = context.directory.topology();
    let is_topology_durable = context.store.checkpointed(GroupId::META).revision >= topology.revision;
    let peers = context.directory.full_peers(context.config.node);
    let room = match context.room() {
        SpaceLevel::Everything => DiskAllowance::Everything,
        // No node accepts puts any more. Deletes wait behind the last puts, so these are stored in the reserve.
        SpaceLevel::Following if peers.clone().all(|peer| is_short(&peer)) => DiskAllowance::Everything,
        // The node keeps the room to follow its Raft groups, and to shorten its state file.
        SpaceLevel::Following | SpaceLevel::Freeing => DiskAllowance::Removals,
        SpaceLevel::Nothing => DiskAllowance::Nothing,
    };
    Conditions {
        room,
        short_peers: peers.filter(is_short).collect(),
        bytes_max: LongMessages::bytes_max(&context.config.limits),
        reports_pending: context.cluster_version.has(Feature::PendingChanges),
        trusts_clock,
        durable_generation: if is_topology_durable { topology.generation() } else { 0 },
    }
}
