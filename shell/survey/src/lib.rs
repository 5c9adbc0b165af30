//! Conclusions from the statuses of several nodes: warnings, summaries of keyspaces, and the planner's view of a
//! running cluster. The command line requests the statuses over HTTP, and a node gathers them from its peers.

pub mod conditions;
pub mod disks;
pub mod keyspaces;
pub mod plan;
pub mod provisional;
pub mod reshards;
pub mod split;
pub mod standby;
#[cfg(test)]
mod tests;
pub mod timeline;
mod tolerance;
pub mod warnings;
pub mod words;

use quorate_api::{replicas::GroupStatus, status::Status};
use types::GroupId;

pub use tolerance::{keyspace_tolerances, tolerance};

/// Whether the node with this status believes that another node has failed.
pub fn suspects(status: &Status, other: u64) -> bool {
    status.peers.iter().any(|peer| peer.node == other && peer.suspected)
}

/// Whether the node with this status has heard from another node, and does not suspect it.
pub fn hears(status: &Status, other: u64) -> bool {
    status.peers.iter().any(|peer| peer.node == other && peer.silent_ms.is_some() && !peer.suspected)
}

/// The meta group, as the node that has applied most of it sees it. Its voters stand for those of the cluster.
pub fn newest_meta<'a>(statuses: impl Iterator<Item = &'a Status>) -> Option<&'a GroupStatus> {
    let metas = statuses.flat_map(|status| &status.groups).filter(|group| group.group == GroupId::META.0);
    metas.max_by_key(|group| group.applied_index)
}
