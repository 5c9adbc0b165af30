//! The members of the cluster, and the replacement of a lost disk.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The members of the cluster, as one node knows them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Nodes {
    /// All members of the cluster.
    pub nodes: Vec<Node>,
}

/// A member, with its disk and its release.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Node {
    /// Number of the node.
    pub node: u64,
    /// State of the node. An `active` node participates in the cluster. A `waiting` node is new, and waits for the
    /// other members. A `refused` node is excluded from the cluster, and the field `reason` says why. A `down` node is
    /// not connected.
    pub state: NodeState,
    /// Reason why the node does not participate in the cluster; null if no reason is known.
    pub reason: Option<String>,
    /// ID of the node's data directory.
    pub disk: Option<String>,
    /// Number of times that the node has started on this disk; null if it is unknown.
    pub starts: Option<u64>,
    /// Release that the node runs.
    pub release: Option<String>,
    /// The cluster's version.
    pub cluster_version: Option<u32>,
    /// Address at which other nodes reach this member; null if the address is not known.
    pub peer: Option<String>,
    /// Address of the HTTP API.
    pub http: Option<String>,
    /// Zone of the node; null if none is configured.
    pub zone: Option<String>,
}

/// Whether a member participates in the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(inline)]
pub enum NodeState {
    /// The node participates.
    Active,
    /// The node is new, and waits for the other members.
    Waiting,
    /// The node has a different disk than before, an old copy of its disk, or different members.
    Refused,
    /// The node is not connected.
    Down,
    /// A state that this release does not know.
    #[serde(other)]
    #[schemars(skip)]
    Other,
}

impl fmt::Display for NodeState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

/// A request to let a node rejoin with an empty disk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Replacement {
    /// Confirms that the node's empty data directory replaces the lost disk.
    #[schemars(extend("const" = true))]
    pub new_disk: bool,
}

/// A node that may vote with its new disk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Replaced")]
pub struct ReplacedDisk {
    /// Number of the node.
    pub node: u64,
    /// ID of the node's data directory.
    pub disk: String,
}
