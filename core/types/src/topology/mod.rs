//! The nodes of a cluster, as one row of the meta group records them.
//!
//! A node is invited, becomes a learner when its disk is bound, is promoted, leaves and is removed. Each step replaces
//! the row by a compare-and-set ([`TopologyChange`]). A cluster without the row consists of its founders.
//!
//! The row states the goal. A Raft group's log decides its members, and its leader moves them towards that goal. Groups
//! without a log take their [`Holders`] from the row's [stages](Stage).

mod addresses;
mod cancellation;
mod change;
mod health;
mod holders;
mod placed;
mod promotion;
mod report;
mod retirement;
mod review;
mod shard;
mod standby;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

pub use self::{
    change::{ChangeFacts, Departure, TopologyChange},
    health::{Conditions, Impairment, LAGGING_FROM_MS, Service, ShardHealth},
    holders::Holders,
    placed::{
        MoveReason, PlacedReplica, ReplicaReport, ReplicaState, ShardMove, ShardPlacement, StorageReport,
    },
    report::NodeReport,
    review::{KeyspaceLoss, name_keyspaces},
    shard::{ShardReplicas, ShardVerdict, WriteLoss},
    standby::StandbyRole,
};
use crate::{Contract, DiskId, GroupId, Members, NodeId, Replica, ReplicaId};

/// The state of a node whose disk is bound.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NodeState {
    /// The node copies the data, and counts for no quorum.
    Learner,
    /// The node is a learner of the meta group. It keeps only shards of balanced keyspaces, or is a standby node.
    Data,
    /// The node votes in every group, or will once it has caught up in that group.
    Active,
    /// The node gives up its votes, and hands over the data that only it has.
    Leaving,
    /// The node leaves without handing over anything, because its disk is lost.
    Lost,
}

impl NodeState {
    /// Whether the node stays in the cluster, and is no voter.
    pub fn may_become_voter(self) -> bool {
        matches!(self, NodeState::Learner | NodeState::Data)
    }
}

/// Where a node is reached, and where it stands. An absent address is unknown, or its API is off.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeAddresses {
    /// Address for peers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub peer: Option<String>,
    /// The scheme with which an etcd client has named `peer`. It is only listed, since peers always use TLS.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub peer_scheme: Option<String>,
    /// Address of the HTTP API.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub http: Option<String>,
    /// Address of the etcd API.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub etcd: Option<String>,
    /// Address of the Kafka API.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kafka: Option<String>,
    /// The node's zone.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
}

/// Conditions and effect of a learner's promotion.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Promotion {
    /// Whether the node waits for an operator before it becomes a voter.
    pub is_manual: bool,
    /// The replica whose place the learner takes. That replica leaves with the promotion, unless it has left before.
    pub replaces: Option<Replica>,
    /// Whether the node is a [data node](Topology::is_data).
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_data: bool,
    /// The role of a [standby node](Topology::is_standby). A voter has it while a switch demotes that voter.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub standby: Option<StandbyRole>,
}

/// A node whose disk is bound.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeRecord {
    /// The ID of the node's replicas.
    pub replica: ReplicaId,
    /// The node's state.
    pub state: NodeState,
    /// The disk that was admitted; `None` for a founder, whose disk its peers record.
    pub disk: Option<DiskId>,
    /// The node's addresses.
    pub addresses: NodeAddresses,
    /// How a learner is promoted.
    pub promotion: Promotion,
}

/// Permission for one empty disk to join under a node number.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Invitation {
    /// Random number that the node's join token repeats; 0 if the node needs no token, because it replaces its own
    /// disk.
    pub id: u64,
    /// Time at which the invitation ends, in milliseconds since the Unix epoch.
    pub ends_ms: u64,
    /// The node's addresses.
    pub addresses: NodeAddresses,
    /// How the node is promoted.
    pub promotion: Promotion,
}

/// The active nodes from one revision of the meta group on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stage {
    /// Revision that began the stage. A writer cannot know its revision, so `None` stands for the row's revision.
    pub from_revision: Option<u64>,
    /// The nodes, sorted.
    pub replicas: Vec<Replica>,
    /// Whether the stage began with the recovery from a lost majority.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_recovery: bool,
}

/// The nodes of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Topology {
    /// Revision of the row in the meta group; 0 while there is no row.
    #[serde(skip)]
    pub revision: u64,
    /// The ID for the next disk that is bound.
    pub next_replica: ReplicaId,
    /// A number above those of the nodes that have left, and of withdrawn invitations. A row that release 0.3.0 wrote
    /// has none.
    #[serde(default)]
    pub next_node: u64,
    /// The nodes whose disks are bound, and that are not removed.
    pub nodes: BTreeMap<NodeId, NodeRecord>,
    /// Invitations that no disk has used.
    pub invitations: BTreeMap<NodeId, Invitation>,
    /// All stages, the founders first. They decide where each keyspace began, so none is ever dropped.
    pub stages: Vec<Stage>,
    /// Whether the data of groups without a log still moves from the previous stage to the last stage.
    pub is_moving: bool,
    /// Replicas that were removed without handing over their data.
    pub lost: Vec<Replica>,
    /// The numbers that no node gets again, because a removed machine has a certificate for them. Written from cluster
    /// version 13 on.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub retired: BTreeSet<NodeId>,
}

impl Default for Topology {
    /// The topology of a node that waits to be admitted, and knows no founders yet.
    fn default() -> Topology {
        Topology::founding(&[])
    }
}

impl Topology {
    /// The topology of a cluster whose nodes have never changed.
    pub fn founding(founders: &[NodeId]) -> Topology {
        let replicas = Members::of_founders(founders).voters;
        let record = |replica: &Replica| {
            let (addresses, promotion) = Default::default();
            (
                replica.node,
                NodeRecord {
                    replica: replica.id,
                    state: NodeState::Active,
                    disk: None,
                    addresses,
                    promotion,
                },
            )
        };
        Topology {
            revision: 0,
            next_replica: ReplicaId(replicas.last().map_or(0, |replica| replica.id.0).saturating_add(1)),
            next_node: 0,
            nodes: replicas.iter().map(record).collect(),
            invitations: BTreeMap::new(),
            stages: vec![Stage { from_revision: Some(0), replicas, is_recovery: false }],
            is_moving: false,
            lost: Vec::new(),
            retired: BTreeSet::new(),
        }
    }

    /// Completes a topology that was read from a row with this revision.
    ///
    /// # Errors
    /// If the topology has too few stages.
    pub fn at_revision(mut self, revision: u64) -> Result<Topology, &'static str> {
        if self.stages.len() <= usize::from(self.is_moving) {
            return Err("the topology lacks a stage");
        }
        self.revision = revision;
        for stage in &mut self.stages {
            stage.from_revision.get_or_insert(revision);
        }
        Ok(self)
    }

    /// The nodes that founded the cluster, sorted.
    pub fn founders(&self) -> Vec<NodeId> {
        self.stages[0].replicas.iter().map(|replica| replica.node).collect()
    }

    /// All nodes whose disks are bound, in any state.
    pub fn node_ids(&self) -> impl Iterator<Item = NodeId> + Clone {
        self.nodes.keys().copied()
    }

    /// The lowest number above those of all nodes that were ever members or invited.
    pub fn unused_node(&self) -> NodeId {
        let earlier = self.stages.iter().flat_map(|stage| &stage.replicas).chain(&self.lost);
        let used = earlier
            .map(|replica| replica.node)
            .chain(self.node_ids())
            .chain(self.invitations.keys().copied());
        NodeId(used.map(|node| node.0.saturating_add(1)).fold(self.next_node, u64::max))
    }

    /// All bound nodes but one.
    pub fn peers_of(&self, node: NodeId) -> impl Iterator<Item = NodeId> + Clone {
        self.node_ids().filter(move |peer| *peer != node)
    }

    /// The ID of a node's replicas.
    pub fn replica_of(&self, node: NodeId) -> Option<ReplicaId> {
        self.nodes.get(&node).map(|record| record.replica)
    }

    /// Whether the IDs of all disks are short enough for [`ReplicaId::of_added`].
    pub fn can_place(&self) -> bool {
        self.next_replica.0 <= u64::from(u32::MAX)
    }

    /// The disk of a group's member. The other methods take a member in place of its disk.
    pub fn disk_of(&self, member: Replica) -> Replica {
        let id = if self.can_place() { ReplicaId(member.id.0 & u64::from(u32::MAX)) } else { member.id };
        Replica { id, ..member }
    }

    /// The state of a node on one disk; `None` before that disk is bound, and after it is removed.
    pub fn state_of(&self, replica: Replica) -> Option<NodeState> {
        let disk = self.disk_of(replica);
        self.nodes.get(&disk.node).filter(|record| record.replica == disk.id).map(|record| record.state)
    }

    /// Whether a replica was removed. A replica that is neither bound nor removed is newer than this topology.
    pub fn is_removed(&self, replica: Replica) -> bool {
        self.disk_of(replica).id < self.next_replica && self.state_of(replica).is_none()
    }

    /// Whether a node has left with its number, so that its certificate names no member, now or later.
    pub fn is_retired(&self, node: NodeId) -> bool {
        self.retired.contains(&node) && !self.nodes.contains_key(&node)
    }

    /// Whether a replica's disk was declared lost.
    pub fn is_lost(&self, replica: Replica) -> bool {
        self.state_of(replica) == Some(NodeState::Lost) || self.lost.contains(&self.disk_of(replica))
    }

    /// The nodes in one state, sorted.
    pub fn in_state(&self, state: NodeState) -> impl Iterator<Item = Replica> {
        let nodes = self.nodes.iter().filter(move |(_, record)| record.state == state);
        nodes.map(|(node, record)| Replica { node: *node, id: record.replica })
    }

    /// Whether a node votes only in shards of balanced keyspaces, or is a standby node. That holds from its binding until
    /// it is removed or becomes a voter. Only a switch makes a data node of a voter.
    pub fn is_data(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|record| record.promotion.is_data)
    }

    /// Whether a node has a replica of each Raft keyspace that is not balanced.
    pub fn keeps_unplaced(&self, node: NodeId) -> bool {
        !self.is_data(node) || self.standby_role(node) == Some(StandbyRole::Voter)
    }

    /// The nodes that may vote in balanced keyspaces, sorted: the voters, and the data nodes of the primary side.
    pub fn hosts(&self) -> impl Iterator<Item = Replica> + Clone {
        let nodes = self.nodes.iter().filter(|(_, record)| record.promotion.standby.is_none());
        let hosts = nodes.filter(|(_, record)| matches!(record.state, NodeState::Active | NodeState::Data));
        hosts.map(|(node, record)| Replica { node: *node, id: record.replica })
    }

    /// Number of nodes that can keep a keyspace with this contract.
    pub fn size_for(&self, contract: &Contract) -> u32 {
        if contract.is_placed() { self.hosts().count() as u32 } else { self.size() }
    }

    /// The recorded zone of a node.
    pub fn zone_of(&self, node: NodeId) -> Option<&str> {
        self.nodes.get(&node)?.addresses.zone.as_deref()
    }

    /// This topology, with these zones for the founders that have none.
    pub fn with_zones(&self, zones: &BTreeMap<NodeId, String>) -> Topology {
        let mut next = self.clone();
        for (node, record) in next
            .nodes
            .iter_mut()
            .filter(|(_, record)| record.disk.is_none() && record.addresses.zone.is_none())
        {
            record.addresses.zone = zones.get(node).cloned();
        }
        next
    }

    /// The voters that every Raft group moves towards, sorted. All other bound nodes are learners.
    pub fn goal_voters(&self) -> Vec<Replica> {
        self.in_state(NodeState::Active).collect()
    }

    /// Number of voters once all changes under way have ended: the active nodes, and the successors of departed nodes.
    pub fn lasting_size(&self) -> u32 {
        let learners = self.nodes.values().filter(|record| record.state.may_become_voter());
        let invited = self.invitations.values().map(|open| open.promotion);
        let replaced =
            learners.map(|record| record.promotion).chain(invited).filter_map(|promotion| promotion.replaces);
        let successors = replaced.filter(|replica| self.state_of(*replica) != Some(NodeState::Active));
        (self.in_state(NodeState::Active).count() + successors.count()) as u32
    }

    /// The nodes on which a keyspace begins if it is created now.
    pub fn last_stage(&self) -> &[Replica] {
        &self.stages[self.stages.len() - 1].replicas
    }

    /// Number of these nodes, which a contract's `replicas = all` stands for.
    pub fn size(&self) -> u32 {
        self.last_stage().len() as u32
    }

    /// Begins a stage if the active nodes have changed, and no data moves.
    pub fn begin_stage(&mut self) {
        let replicas = self.goal_voters();
        if !self.is_moving && self.last_stage() != replicas {
            self.stages.push(Stage { from_revision: None, replicas, is_recovery: false });
            self.is_moving = true;
        }
    }

    /// Position of the stage in which a group was created.
    fn first_stage_of(&self, group: GroupId) -> usize {
        let has_begun =
            |stage: &Stage| stage.from_revision.is_some_and(|from| from <= group.create_revision());
        self.stages.partition_point(has_begun).saturating_sub(1)
    }

    /// The members with which a group began. All nodes find the same members, at any later revision.
    pub fn first_members(&self, group: GroupId) -> Members {
        Members::first(self.stages[self.first_stage_of(group)].replicas.clone())
    }

    /// A number that grows whenever the holders of any group may change. It is odd while data moves.
    pub fn generation(&self) -> u64 {
        2 * (self.stages.len() as u64 - 1) - u64::from(self.is_moving)
    }
}
