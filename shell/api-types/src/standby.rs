//! The switch, which swaps the primary side and the standby side of a cluster.

use std::ops::Not;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{nodes::Nodes, strict::whole};

/// A request to swap the primary side and the standby side.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct SwitchRequest {
    /// Any node of the side that becomes the primary side. Nothing changes if that side is the primary side already,
    /// so the request is safe to repeat.
    #[serde(deserialize_with = "whole")]
    #[schemars(range(max = u64::MAX))]
    pub to: u64,
    /// Checks the switch and describes its result, but does not make it.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub dry_run: bool,
}

impl SwitchRequest {
    /// A switch to the side of the node `to`, or only its dry run.
    pub fn new(to: u64, dry_run: bool) -> SwitchRequest {
        SwitchRequest { to, dry_run }
    }
}

/// The result of a switch. The switch is recorded, and the cluster carries it out in the background.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct SwitchResult {
    /// The node that the request has named.
    pub to: u64,
    /// Whether the request began a switch, or would have in a dry run. The field is false for a repeated request.
    pub changed: bool,
    /// Whether the switch was only checked.
    pub dry_run: bool,
    /// The voters once the switch has ended.
    pub voters: Vec<u64>,
    /// The data nodes of the primary side once the switch has ended.
    pub primary_data_nodes: Vec<u64>,
    /// The standby nodes once the switch has ended.
    pub standby_nodes: Vec<u64>,
    /// The Paxos and leaderless keyspaces. Standby nodes have no copy of them, so a switch copies all their data.
    pub uncopied_keyspaces: Vec<String>,
    /// A sentence for each zone whose loss would stop shards once the switch has ended.
    pub warnings: Vec<String>,
    /// The nodes after the request.
    pub cluster: Nodes,
}
