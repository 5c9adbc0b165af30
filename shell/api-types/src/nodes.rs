//! The nodes of the cluster, and changes of them.

use std::{fmt, ops::Not};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{binary::Text, strict::whole_or_null};

/// The nodes of the cluster, as one node knows them. `waits` and `shards` need the permission `monitor` or `operate`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct Nodes {
    /// All members and invited nodes, in the order of their numbers.
    pub nodes: Vec<Node>,
    /// Revision of the last change of nodes; 0 if the nodes have never changed.
    #[serde(default)]
    pub revision: u64,
    /// Whether a change is still under way. An invitation that no node has used does not count.
    #[serde(default)]
    pub changing: bool,
    /// Estimate of the completed part of the changes, from 0 to 1. The value is 1 if no change is under way.
    #[serde(default = "complete")]
    pub progress: f64,
    /// The conditions that the changes under way wait for; absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub waits: Vec<ChangeWait>,
    /// The replicas of each shard; absent without the parameter `shards`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub shards: Vec<ShardPlacement>,
    /// The members and invited nodes that are data nodes; absent if there are none. A data node keeps only shards of
    /// balanced keyspaces, and its membership stays `learner`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub data_nodes: Vec<u64>,
    /// Those data nodes that are standby nodes; absent if there are none. A standby node copies the Raft keyspaces
    /// without a vote.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub standby_nodes: Vec<u64>,
    /// Those standby nodes that become data nodes in a switch or a promotion; absent if there are none. The other
    /// standby nodes become voters.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub standby_data_nodes: Vec<u64>,
    /// The voters that a switch is turning into standby nodes; absent if there are none. Their membership is `leaving`
    /// meanwhile, but they stay in the cluster.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub demoted_nodes: Vec<u64>,
}

impl Default for Nodes {
    fn default() -> Nodes {
        Nodes {
            nodes: Vec::new(),
            revision: 0,
            changing: false,
            progress: complete(),
            waits: Vec::new(),
            shards: Vec::new(),
            data_nodes: Vec::new(),
            standby_nodes: Vec::new(),
            standby_data_nodes: Vec::new(),
            demoted_nodes: Vec::new(),
        }
    }
}

impl Nodes {
    /// The member or invited node with this number.
    pub fn get(&self, node: u64) -> Option<&Node> {
        self.nodes.iter().find(|listed| listed.node == node)
    }

    /// The completed part of a node's change; `None` once the change is complete, or the node is removed.
    pub fn progress_of(&self, node: u64) -> Option<f64> {
        self.get(node).filter(|listed| listed.changing).map(|listed| listed.progress)
    }

    /// The members and invited nodes that neither are standby nodes, nor become standby nodes.
    pub fn primary_side(&self) -> impl Iterator<Item = &Node> + Clone {
        let stands_by = |node: &u64| self.standby_nodes.contains(node) || self.demoted_nodes.contains(node);
        self.nodes.iter().filter(move |listed| !stands_by(&listed.node))
    }
}

fn complete() -> f64 {
    1.0
}

/// One condition that a change of nodes waits for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct ChangeWait {
    /// The awaited node.
    pub node: u64,
    /// The reason in one word, such as `unreachable`.
    pub reason: String,
    /// Whether the running nodes cannot end the wait.
    pub stalled: bool,
    /// A sentence with the affected keyspaces and the next step.
    pub message: String,
}

/// The nodes on which a shard's writes and quorums depend.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct ShardPlacement {
    /// Name of the keyspace.
    pub keyspace: String,
    /// Number of the shard's group.
    pub group: u64,
    /// The number of replicas; null if it follows the cluster's size.
    pub fixed_replicas: Option<u32>,
    /// The replicas that count for quorums. During a move, these are the replicas after the move.
    pub current: Vec<u64>,
    /// During a move, all replicas from before the move; otherwise empty.
    pub outgoing: Vec<u64>,
    /// Further nodes that may have accepted writes alone, and have not handed them over.
    pub former: Vec<u64>,
    /// Whether the move follows a recovery from a lost majority.
    pub recovering: bool,
}

/// A member or an invited node.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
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
    /// Number of the starts and of the marks on this disk; null if it is unknown. A running node adds a mark each minute.
    pub starts: Option<u64>,
    /// Release that the node runs.
    pub release: Option<String>,
    /// The newest cluster version that the node's release knows.
    pub cluster_version: Option<u32>,
    /// Address at which other nodes reach this member; null if the address is not known.
    pub peer: Option<String>,
    /// Address of the HTTP API.
    pub http: Option<String>,
    /// Zone of the node; null if none is configured.
    pub zone: Option<String>,
    /// Address of the etcd API; null if it is unknown.
    pub etcd: Option<String>,
    /// Address of the Kafka API; null if it is unknown.
    pub kafka: Option<String>,
    /// The node's part in the cluster. An `invited` node has not joined yet. A `learner` copies the data, and counts
    /// for no quorum. A `voter` counts for quorums. A `leaving` node hands over its data. A `lost` node leaves without
    /// handing over anything.
    #[serde(default)]
    pub membership: Membership,
    /// ID of the node's replicas, which no other disk ever gets; null until the node has joined.
    pub replica: Option<u64>,
    /// Whether the responding node has recently heard from this node.
    #[serde(default)]
    pub reachable: bool,
    /// Whether the node stays a learner until an operator promotes it.
    #[serde(default)]
    pub manual_promotion: bool,
    /// Number of the node whose place this node takes when it is promoted; null if there is none.
    pub replaces: Option<u64>,
    /// Time left for an empty disk to join under this number, in milliseconds. The value is 0 if the invitation has
    /// expired, and null if there is no invitation.
    pub invitation_left_ms: Option<u64>,
    /// Whether a change of this node is still under way. The field is false for a learner that has caught up, and
    /// waits for an operator or for a third node.
    #[serde(default)]
    pub changing: bool,
    /// Estimate of the completed part of this node's change, from 0 to 1. The value is 1 if no change is under way.
    #[serde(default = "complete")]
    pub progress: f64,
    /// The node's last report; null if the node cannot be reached, or the nodes have never changed.
    pub report: Option<NodeReport>,
}

/// A node's part in the cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(inline)]
pub enum Membership {
    /// The node has an invitation, and has not joined yet.
    Invited,
    /// The node copies the data, and counts for no quorum.
    Learner,
    /// The node counts for quorums.
    #[default]
    Voter,
    /// The node hands over its votes and its data.
    Leaving,
    /// The node leaves without handing over anything.
    Lost,
    /// A part that this release does not know.
    #[serde(other)]
    #[schemars(skip)]
    Other,
}

impl fmt::Display for Membership {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

/// How far a node has followed the changes of nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NodeReport {
    /// Number of the node's Raft groups.
    pub groups: u32,
    /// Number of groups in which the node has caught up with the leader.
    pub groups_caught_up: u32,
    /// Number of groups whose voters are the cluster's voters.
    pub groups_settled: u32,
    /// Bytes of streams that the node still has to copy.
    pub missing_bytes: u64,
    /// Whether the node slows down writes, so that a learner can catch up.
    pub pacing: bool,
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

/// A request to invite a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewNode {
    /// `HOST:PORT` at which the other nodes reach the node.
    pub peer: String,
    /// `HOST:PORT` at which clients reach the node's HTTP API.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("nullable" = true))]
    pub http: Option<String>,
    /// `HOST:PORT` at which clients reach the node's etcd API.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("nullable" = true))]
    pub etcd: Option<String>,
    /// `HOST:PORT` at which clients reach the node's Kafka API.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("nullable" = true))]
    pub kafka: Option<String>,
    /// Zone of the node.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("nullable" = true))]
    pub zone: Option<String>,
    /// Keeps the node a learner until an operator promotes it.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub learner: bool,
    /// Checks the change and describes its result, but does not make it.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub dry_run: bool,
    /// Makes the node a data node, which keeps only shards of balanced keyspaces.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub data: bool,
    /// Makes the node a standby node, which copies the Raft keyspaces without a vote. A switch or a promotion makes it
    /// a voter, or with `data` a data node.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub standby: bool,
}

/// A request to change a node's addresses. An absent field keeps its value.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NodeUpdate {
    /// `HOST:PORT` at which the other nodes reach the node.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("nullable" = true))]
    pub peer: Option<String>,
    /// `HOST:PORT` at which clients reach the node's HTTP API.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("nullable" = true))]
    pub http: Option<String>,
    /// `HOST:PORT` at which clients reach the node's etcd API.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("nullable" = true))]
    pub etcd: Option<String>,
    /// `HOST:PORT` at which clients reach the node's Kafka API.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("nullable" = true))]
    pub kafka: Option<String>,
    /// Zone of the node.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("nullable" = true))]
    pub zone: Option<String>,
    /// Checks the change and describes its result, but does not make it.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub dry_run: bool,
}

/// A request to promote a learner.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Promotion {
    /// Checks the change and describes its result, but does not make it.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub dry_run: bool,
}

/// A request to let a leaving node stay.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct RemovalCancellation {
    /// Checks the change and describes its result, but does not make it.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub dry_run: bool,
}

impl RemovalCancellation {
    /// A cancellation, or only its dry run.
    pub fn new(dry_run: bool) -> RemovalCancellation {
        RemovalCancellation { dry_run }
    }
}

/// A request to remove a node, or to withdraw its invitation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Removal {
    /// States that the node's disk is lost. The node then hands over nothing.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub lost: bool,
    /// Accepts the loss of writes that only the lost disk had.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub accept_data_loss: bool,
    /// Allows fewer than three voters to remain. Such a cluster survives no failure.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub below_three: bool,
    /// Checks the change and describes its result, but does not make it.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub dry_run: bool,
}

/// A request to replace a node. It has either `new_disk` or `with`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Replacement {
    /// Confirms that the node's empty data directory replaces the lost disk.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub new_disk: bool,
    /// Number of the invited node or learner that takes the node's place.
    #[serde(default, deserialize_with = "whole_or_null", skip_serializing_if = "Option::is_none")]
    #[schemars(extend("nullable" = true))]
    pub with: Option<u64>,
    /// States that the node's disk is lost. The node then hands over nothing.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub lost: bool,
    /// Accepts the loss of writes that only the lost disk had.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub accept_data_loss: bool,
    /// Checks the change and describes its result, but does not make it.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub dry_run: bool,
}

/// The result of a change of nodes. The change is recorded, and the cluster carries it out in the background.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct NodeChange {
    /// Number of the node.
    pub node: u64,
    /// Whether the request changed anything, or would have in a dry run. The field is false for a repeated request.
    #[serde(default)]
    pub changed: bool,
    /// Whether the change was only checked.
    #[serde(default)]
    pub dry_run: bool,
    /// The token with which an invited node joins. A dry run has no token, and neither has a node that has joined.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token: Option<JoinToken>,
    /// ID of the node's new data directory, after a replacement with `new_disk`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk: Option<String>,
    /// The keyspaces that may have lost writes with the node's disk; empty unless the disk is lost.
    #[serde(default)]
    pub keyspaces_at_risk: Vec<String>,
    /// The first 1,000 reservations of the lost disk. They stay subtracted from their counters.
    #[serde(default)]
    pub reservations: Vec<LostReservation>,
    /// Number of all reservations of the lost disk.
    #[serde(default)]
    pub reservation_count: u64,
    /// The nodes after the change.
    #[serde(default)]
    pub cluster: Nodes,
    /// A sentence for each zone whose loss would stop shards once the change is complete, and for each node that
    /// lacks room for the replicas of a removed node. Further sentences name the stopped shards and the silent nodes
    /// that can delay a removal. Absent if there is none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// The text that admits one empty disk under a node's number.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(transparent)]
#[schemars(inline)]
pub struct JoinToken(pub String);

/// The text is omitted, so that no log has it.
impl fmt::Debug for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JoinToken(..)")
    }
}

/// A part of a counter that was reserved for a lost disk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LostReservation {
    /// Name of the keyspace.
    pub keyspace: String,
    /// Key of the counter.
    pub key: Text,
    /// The reserved amount. The node may have spent any part of it.
    pub remaining: u64,
}
