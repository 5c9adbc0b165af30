//! The survivors' records of each other's disks. They reveal old copies and undone recoveries, and would keep the
//! survivors from starting together.

use serde::{Deserialize, Serialize};
use storage::{PeerRecords, Store, StoreError};
use types::{GroupId, KnownStart, Replica, ReplicaId};

use super::Inspection;
use crate::api::Fatal;

/// The part of a survivor's [`PeerRecords`] that a plan needs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DiskRecords {
    /// The last accepted start of each peer.
    pub peers: Vec<(Replica, KnownStart)>,
    /// Whether a peer has refused this disk as empty, or as an old copy.
    pub is_refused: bool,
    /// Whether the node has learned that this disk was removed.
    pub is_removed: bool,
}

fn load(store: &Store) -> Result<Option<PeerRecords>, Fatal> {
    PeerRecords::load(&*store.files())
        .map_err(|error| Fatal::Recover { group: GroupId::META, reason: error.to_string() })
}

/// Reads the records in a store's directory.
pub(super) fn inspect(store: &Store) -> Result<DiskRecords, Fatal> {
    let PeerRecords { known, replicas, refused_by, is_removed, .. } = load(store)?.unwrap_or_default();
    let replica =
        |node| Replica { node, id: replicas.get(&node).copied().unwrap_or(ReplicaId::of_founder(node)) };
    let peers = known.into_iter().map(|(node, start)| (replica(node), start)).collect();
    Ok(DiskRecords { peers, is_refused: !refused_by.is_empty(), is_removed })
}

/// The starts of a survivor that the other survivors remember.
fn remembered(survivor: &Inspection, all: &[Inspection]) -> impl Iterator<Item = KnownStart> {
    let peers = all.iter().flat_map(|other| &other.disks.peers);
    peers.filter(|(replica, _)| *replica == survivor.replica).map(|(_, start)| *start)
}

/// Whether a survivor has no data, and another survivor knows its node by another disk.
pub(super) fn is_emptied(survivor: &Inspection, all: &[Inspection]) -> bool {
    survivor.raft_groups.values().all(|group| group.last_index == 0)
        && remembered(survivor, all).any(|known| known.disk != survivor.start.disk)
}

/// Whether a survivor may have forgotten writes that it acknowledged. It then counts for no quorum.
pub(super) fn is_old_copy(survivor: &Inspection, all: &[Inspection]) -> bool {
    let own = survivor.start;
    let is_unknown = |known: KnownStart| known.disk != own.disk || (known.count >= own.count && known != own);
    survivor.disks.is_refused || remembered(survivor, all).any(is_unknown)
}

/// Lets a survivor accept the other survivors as they were inspected, and forget that it was refused or removed. The
/// plan must be on its disk, so that no earlier vote or acknowledgement counts any more.
pub(super) fn reconcile(store: &Store, own: Replica, all: &[Inspection]) -> Result<(), Fatal> {
    // A node without records accepts each disk on first contact.
    let Some(before) = load(store)? else { return Ok(()) };
    let admission = before.admission;
    let mut records = PeerRecords { formed: true, has_changed: true, admission, ..PeerRecords::default() };
    for &Inspection { replica, start, .. } in all.iter().filter(|other| other.replica != own) {
        records.known.insert(replica.node, start);
        if replica != Replica::founder(replica.node) {
            records.replicas.insert(replica.node, replica.id);
        }
    }
    Ok(records.save(&*store.files()).map_err(StoreError::from)?)
}
