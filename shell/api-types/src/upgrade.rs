//! The cluster's version, and the members' releases.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::receipt::Receipt;

/// The state of an upgrade, as one node knows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Upgrade")]
pub struct UpgradeStatus {
    /// The cluster's version.
    pub cluster_version: u32,
    /// Newest cluster version that this node supports.
    pub newest_version: u32,
    /// Whether automatic finalization of the upgrade is suspended.
    pub held: bool,
    /// Seconds until the upgrade is finalized automatically. The field is null if no upgrade is pending, or if
    /// automatic finalization is suspended. It is also null while any member reports an older version than this node
    /// supports.
    pub finalizes_in_s: Option<u64>,
    /// All members of the cluster.
    pub members: Vec<MemberRelease>,
}

/// A member's release, as one node knows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct MemberRelease {
    /// Number of the node.
    pub node: u64,
    /// Newest cluster version that the member supports.
    pub newest_version: Option<u32>,
    /// Release that the node runs.
    pub release: Option<String>,
    /// Time since the last message from the node, in milliseconds; null if no message has arrived yet.
    pub silent_ms: Option<u64>,
}

/// The state of an upgrade after a request changed it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UpgradeChanged {
    /// The new state.
    #[serde(flatten)]
    pub upgrade: UpgradeStatus,
    /// The consistency and durability guarantees that apply to this response.
    pub receipt: Receipt,
}
