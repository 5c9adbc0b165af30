//! The links to the peers, which come and go with the [roster's contacts](node::Roster::contacts).

use std::{
    collections::BTreeMap,
    sync::{Arc, PoisonError, RwLock, RwLockReadGuard},
};

use tokio::sync::Notify;
use types::NodeId;

use super::{LinkMetrics, PeerMetrics, queue::SendQueue};

/// The state that the two connections of one peer share.
pub struct Link {
    pub queue: SendQueue,
    /// Notified when the peer connects to this node, since the peer is then probably reachable again.
    pub reached_us: Notify,
    pub metrics: Arc<LinkMetrics>,
}

/// The link of each peer. The metrics have counters for the same peers.
pub struct Links {
    by_peer: RwLock<BTreeMap<NodeId, Arc<Link>>>,
    metrics: Arc<PeerMetrics>,
}

impl Links {
    pub fn new(metrics: Arc<PeerMetrics>) -> Links {
        Links { by_peer: RwLock::default(), metrics }
    }

    /// All links. The guard must not be held across an `await`.
    pub fn all(&self) -> RwLockReadGuard<'_, BTreeMap<NodeId, Arc<Link>>> {
        self.by_peer.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// A peer's link, which is created if there is none.
    pub fn open(&self, peer: NodeId) -> Arc<Link> {
        let mut by_peer = self.by_peer.write().unwrap_or_else(PoisonError::into_inner);
        let link = by_peer.entry(peer).or_insert_with(|| {
            let metrics = self.metrics.add_link(peer);
            Arc::new(Link { queue: SendQueue::new(metrics.clone()), reached_us: Notify::new(), metrics })
        });
        link.clone()
    }

    /// Removes the links of all other peers.
    pub fn retain(&self, stays: impl Fn(NodeId) -> bool) {
        let mut by_peer = self.by_peer.write().unwrap_or_else(PoisonError::into_inner);
        by_peer.retain(|peer, _| stays(*peer));
        self.metrics.retain_links(|peer| by_peer.contains_key(&peer));
    }
}
