//! Keeps the roster at the node's topology, and reports how far this node has joined.

use std::{sync::Arc, time::Duration};

use node::Mismatch;
use tokio::{task::spawn_blocking, time::timeout};
use types::{Replica, ReplicaId, topology::NodeState};

use super::Members;
use crate::run::NodeView;

/// Interval at which the roster's time advances while there are invitations, and at which a failed write is repeated.
const REFRESH_EVERY: Duration = Duration::from_secs(1);

impl Members {
    /// Passes each topology to the roster, until the node stops.
    pub(crate) async fn follow(self: Arc<Self>, view: NodeView) {
        let mut topologies = view.topology().clone();
        loop {
            let topology = topologies.borrow_and_update().clone();
            let has_invitations = !topology.invitations.is_empty();
            let (disks, version, wall_ms) = (self.disks.clone(), view.cluster_version(), view.wall_ms());
            let followed = spawn_blocking(move || {
                disks.change(|roster, _| {
                    roster.set_wall_ms(wall_ms);
                    roster.follow(&topology, version);
                })
            });
            let Ok(followed) = followed.await else { return };
            if let Err(error) = &followed {
                tracing::warn!(%error, "cannot record the cluster's nodes in the data directory; retrying");
            }
            let changed = match has_invitations || followed.is_err() {
                true => timeout(REFRESH_EVERY, topologies.changed()).await.unwrap_or(Ok(())),
                false => topologies.changed().await,
            };
            if changed.is_err() {
                return;
            }
        }
    }

    /// Completes when the process has to exit, because this node was removed or cannot join.
    pub async fn until_rejected(&self) -> Mismatch {
        let mut changes = self.disks.changes();
        loop {
            if let Some(reason) = self.disks.read(|roster| roster.exit_reason(self.disks.now_ms())) {
                return reason;
            }
            // A refused node keeps dialling, so each refusal is seen again.
            changes.changed().await.expect("the members keep the roster");
        }
    }

    /// The step that this node waits for before it serves clients; `None` once it has joined.
    pub fn joining(&self) -> Option<String> {
        self.disks.read(|roster| {
            let own = Replica { node: self.node, id: roster.replica() };
            if own.id == ReplicaId::UNADMITTED {
                return Some(format!("node {} waits until a member admits it", self.node));
            }
            let is_known = roster.topology().state_of(own).is_some() || roster.topology().is_removed(own);
            (!is_known).then(|| format!("node {} is admitted, and copies the cluster's catalog", self.node))
        })
    }

    /// Whether this node founded the cluster on its present disk.
    pub fn is_founder(&self) -> bool {
        self.disks.read(|roster| {
            let own = Replica { node: self.node, id: roster.replica() };
            roster.topology().stages[0].replicas.contains(&own)
        })
    }

    /// Whether this node's own topology shows that it was asked to leave, and was not declared lost.
    pub fn leaves_in_order(&self) -> bool {
        self.disks.read(|roster| {
            let (own, topology) = (Replica { node: self.node, id: roster.replica() }, roster.topology());
            topology.state_of(own) == Some(NodeState::Leaving)
                || (topology.is_removed(own) && !topology.is_lost(own))
        })
    }

    /// Whether this node has a port for peers.
    pub fn has_peer_port(&self) -> bool {
        self.reach.get().is_some_and(|reach| reach.peers.is_some())
    }
}
