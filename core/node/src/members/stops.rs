//! The exchange between a node that is about to stop and its peers (guarantee G-PROMPT).
//!
//! A forwarded write has an unknown outcome if the connection ends before its response arrives. A peer can learn of the
//! next leader later than the stopping node does, and forwards writes to the old leader until then. The stopping node
//! therefore announces its stop, and keeps answering until each peer has released it.
//!
//! Both signals are fields of every heartbeat, so a lost message only delays the stop.

use std::collections::{BTreeMap, BTreeSet};

use types::NodeId;
use wire::message::NodeHeartbeat;

/// Planned stops of this node and of its peers.
#[derive(Debug, Default)]
pub(super) struct Stops {
    /// Peers that have released this node. `None` unless this node is stopping.
    released_by: Option<BTreeSet<NodeId>>,
    /// Peers that are stopping, and whether this node has released each.
    stopping: BTreeMap<NodeId, bool>,
}

impl Stops {
    /// Announces this node's stop in all further heartbeats.
    pub fn begin(&mut self) {
        self.released_by.get_or_insert_default();
    }

    pub fn on_heartbeat(&mut self, from: NodeId, heartbeat: &NodeHeartbeat) {
        if heartbeat.is_stopping {
            self.stopping.entry(from).or_default();
        } else {
            self.stopping.remove(&from);
        }
        let Some(released_by) = &mut self.released_by else { return };
        if heartbeat.releases_receiver {
            released_by.insert(from);
        } else {
            released_by.remove(&from);
        }
    }

    /// Forgets a peer's stop, because its process may have ended.
    pub fn on_down(&mut self, peer: NodeId) {
        self.stopping.remove(&peer);
    }

    /// Releases the stopping peers that this node does not need. Returns the peers for which that has changed.
    pub fn release(&mut self, needs: impl Fn(NodeId) -> bool) -> Vec<NodeId> {
        let mut changed = Vec::new();
        for (peer, is_released) in &mut self.stopping {
            if *is_released == needs(*peer) {
                *is_released = !*is_released;
                changed.push(*peer);
            }
        }
        changed
    }

    /// Adds both signals to a heartbeat for a peer.
    pub fn add_to(&self, heartbeat: NodeHeartbeat, to: NodeId) -> NodeHeartbeat {
        let releases_receiver = self.stopping.get(&to) == Some(&true);
        NodeHeartbeat { is_stopping: self.has_begun(), releases_receiver, ..heartbeat }
    }

    /// Whether this node is stopping.
    pub fn has_begun(&self) -> bool {
        self.released_by.is_some()
    }

    pub fn is_stopping(&self, peer: NodeId) -> bool {
        self.stopping.contains_key(&peer)
    }

    pub fn is_released_by(&self, peer: NodeId) -> bool {
        self.released_by.as_ref().is_some_and(|released_by| released_by.contains(&peer))
    }
}
