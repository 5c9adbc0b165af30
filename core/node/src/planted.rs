//! Bugs of the node itself, to prove that a checker catches them.

use types::{GroupId, Planted};

use crate::{api::NodeConfig, directory::Directory, request::RequestIds, router::Router};

/// The first revision of a watch at a node with a bug, which neither waits for a revision nor refuses a compacted one.
pub(crate) fn watch_from(config: &NodeConfig, from: u64, revision: u64, floor: u64) -> u64 {
    match config.planted {
        Some(Planted::WatchFromOwnRevision) => from.min(revision + 1),
        Some(Planted::WatchSkipsCompacted) => from.max(floor + 1),
        _ => from,
    }
}

/// The position that a node with a bug gives a watch that fell behind the recent revisions, or the floor.
pub(crate) fn watch_position(config: &NodeConfig, position: u64, recent: u64, floor: u64) -> u64 {
    match config.planted {
        Some(Planted::WatchSkipsHistory) => position.max(recent),
        Some(Planted::WatchSkipsCompacted) => position.max(floor + 1),
        _ => position,
    }
}

/// The group that a node with a bug gives a keyspace: by local count, as if all nodes started keyspaces in one order.
pub(crate) fn group(config: &NodeConfig, directory: &Directory, id: GroupId) -> GroupId {
    if config.has_bug(Planted::GroupByCount) { GroupId::of_keyspace(1 + directory.len() as u64) } else { id }
}

/// A lane's router. With the bug, every lane counts from the same number.
pub(crate) fn share_numbers(config: &NodeConfig, mut router: Router, first: &RequestIds) -> Router {
    if config.has_bug(Planted::LanesShareNumbers) {
        *router.lend_ids() = first.clone();
    }
    router
}
