//! The configuration of a node.

use std::collections::BTreeMap;

use types::{ClusterId, Limits, NodeId, Now, Replica, ReplicaId, Timing, timing::REPAIR_AFTER_S};

use super::redis::ScriptsFactory;

/// Identity, limits and timing of a node.
#[derive(Clone, Debug)]
pub struct NodeConfig {
    /// The cluster it belongs to.
    pub cluster: ClusterId,
    /// Id of this node.
    pub node: NodeId,
    /// The ID of this node's replicas.
    pub replica: ReplicaId,
    /// The nodes that founded the cluster, sorted. The meta group records all later changes. The list is empty while a
    /// new node waits to be admitted.
    pub founders: Vec<NodeId>,
    /// Keyspaces that the first leader creates when the cluster is new.
    pub keyspaces: Vec<String>,
    /// Intervals and timeouts.
    pub timing: Timing,
    /// Limits on sizes and counts.
    pub limits: Limits,
    /// Number of [lanes](crate::lanes), at least 1.
    pub lanes: usize,
    /// The newest cluster version that this node knows, of [`types::versions`].
    pub newest_version: u32,
    /// Seconds for which all members have to run a newer version until the upgrade finalizes by itself.
    pub finalize_after_s: u64,
    /// Seconds for which a node has to be silent until the placer replaces its replicas.
    pub repair_after_s: u64,
    /// The configured zones of the founders. The topology records them once a keyspace is balanced.
    pub zones: BTreeMap<NodeId, String>,
    /// Seeds every random choice. Differs on every start of a real node.
    pub seed: u64,
    /// The engine for scripts of the Redis API. Without it, scripts are rejected.
    pub scripts: Option<ScriptsFactory>,
    /// A bug to run with, in builds made to prove that the checkers catch it.
    #[cfg(feature = "planted")]
    pub planted: Option<types::Planted>,
}

impl NodeConfig {
    /// Configuration of a founder with default timing and limits, no keyspaces and no planted bug. Sorts `founders`.
    pub fn new(cluster: ClusterId, node: NodeId, mut founders: Vec<NodeId>, seed: u64) -> NodeConfig {
        founders.sort();
        NodeConfig {
            cluster,
            node,
            replica: ReplicaId::of_founder(node),
            founders,
            keyspaces: Vec::new(),
            timing: Timing::default(),
            limits: Limits::default(),
            lanes: 1,
            newest_version: types::versions::NEWEST,
            finalize_after_s: types::versions::FINALIZE_AFTER_S,
            repair_after_s: REPAIR_AFTER_S,
            zones: BTreeMap::new(),
            seed,
            scripts: None,
            #[cfg(feature = "planted")]
            planted: None,
        }
    }

    /// Whether the node runs with this bug.
    #[cfg(feature = "planted")]
    pub(crate) fn has_bug(&self, bug: types::Planted) -> bool {
        self.planted == Some(bug)
    }

    /// This node on its disk.
    pub fn own(&self) -> Replica {
        Replica { node: self.node, id: self.replica }
    }

    /// Cutoff for deadlines: a request whose deadline is at or before this time must be answered now. The cutoff is two
    /// ticks ahead, so that the answer leaves before the deadline.
    pub(crate) fn late_ms(&self, now: Now) -> u64 {
        now.mono_ms + 2 * self.timing.tick_ms
    }
}
