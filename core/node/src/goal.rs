//! The members that a Raft group moves towards. A placed shard has them from its placement, and any other group from the
//! topology. The Raft engine asks only the goal about a replica's state.

use types::{
    GroupId, Members, NodeId, Replica, Topology,
    topology::{NodeState, ReplicaState, ShardPlacement},
};

/// The goal of one Raft group, as this node's replica of the meta group has it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Goal<'a> {
    group: GroupId,
    topology: &'a Topology,
    placement: Option<&'a ShardPlacement>,
}

impl<'a> Goal<'a> {
    pub fn new(group: GroupId, topology: &'a Topology, placement: Option<&'a ShardPlacement>) -> Goal<'a> {
        Goal { group, topology, placement }
    }

    /// Revision of the meta group that last changed the goal; 0 if none has. It also grows across a conversion.
    pub fn revision(self) -> u64 {
        self.topology.revision.max(self.placement.map_or(0, |placement| placement.revision))
    }

    pub fn is_placed(self) -> bool {
        self.placement.is_some()
    }

    /// The replicas that belong to the group, sorted. A replica's state has the meaning that it has for a whole node.
    pub fn replicas(self) -> impl Iterator<Item = (Replica, NodeState)> + use<'a> {
        let placed = self.placement.into_iter().flat_map(|placement| &placement.replicas);
        let bound = self.topology.node_ids().take_while(move |_| !self.is_placed());
        placed.map(|replica| replica.member.node).chain(bound).filter_map(move |node| self.on(node))
    }

    /// The replica that belongs on a node, with its state.
    fn on(self, node: NodeId) -> Option<(Replica, NodeState)> {
        let Some(placement) = self.placement else {
            let record = self.topology.nodes.get(&node)?;
            let belongs = self.group == GroupId::META || self.topology.keeps_unplaced(node);
            return belongs.then_some((Replica { node, id: record.replica }, record.state));
        };
        let replica = placement.on(node)?;
        let state = match (replica.state, self.topology.state_of(replica.member)?) {
            (ReplicaState::Erasing, _) => return None,
            (_, NodeState::Lost) => NodeState::Lost,
            (ReplicaState::Voter, _) => NodeState::Active,
            (ReplicaState::Leaving, _) => NodeState::Leaving,
            (ReplicaState::Standby, _) => NodeState::Data,
        };
        Some((replica.member, state))
    }

    /// The state of a member; `None` if it does not belong to the group.
    pub fn state_of(self, member: Replica) -> Option<NodeState> {
        self.on(member.node).filter(|(found, _)| *found == member).map(|(_, state)| state)
    }

    /// Whether a node's replica is only a copy on the standby side, for which no write waits.
    pub fn is_standby(self, node: NodeId) -> bool {
        match self.placement.and_then(|placement| placement.on(node)) {
            Some(replica) => replica.state == ReplicaState::Standby,
            None => self.topology.is_standby(node),
        }
    }

    /// The nodes of the [standby side](Topology::standby_side) that have a replica.
    pub fn standby_nodes(self) -> impl Iterator<Item = NodeId> + use<'a> {
        self.topology.standby_side().map(|disk| disk.node).filter(move |node| self.has_node(*node))
    }

    /// Number of standby replicas that the placer gives a placed shard; 0 for any other group.
    pub fn standby_nodes_wanted(self) -> usize {
        self.placement.map_or(0, |_| self.voters().count().min(self.topology.standby_side().count()))
    }

    /// Number of standby nodes whose loss leaves a copy of everything that a majority of the standby replicas has
    /// stored. The surplus replica of a move does not count, since older cuts were stored without it.
    pub fn spare_standby_nodes(self) -> usize {
        (if self.is_placed() { self.standby_nodes_wanted() } else { self.standby_nodes().count() }) / 2
    }

    /// Whether a replica belongs on a node.
    pub fn has_node(self, node: NodeId) -> bool {
        self.on(node).is_some()
    }

    /// Whether a node's replica is meant to vote.
    pub fn stays(self, node: NodeId) -> bool {
        self.on(node).is_some_and(|(_, state)| state == NodeState::Active)
    }

    /// The voters, sorted. A placement's voter counts even if its disk is lost, so that the replica which it was to
    /// replace keeps its vote.
    pub fn voters(self) -> impl Iterator<Item = Replica> + use<'a> {
        let placed = self.placement.into_iter().flat_map(|placement| placement.in_state(ReplicaState::Voter));
        placed.chain(self.topology.in_state(NodeState::Active).take_while(move |_| !self.is_placed()))
    }

    /// Whether a member's disk was declared lost.
    pub fn is_lost(self, member: Replica) -> bool {
        self.topology.is_lost(member)
    }

    /// Whether a member has to leave the group. The goal must be as recent as the members.
    pub fn is_removed(self, member: Replica) -> bool {
        if self.is_placed() { self.state_of(member).is_none() } else { self.topology.is_removed(member) }
    }

    /// Whether a learner may have led, and may still have writes that it acknowledged early.
    pub fn may_have_led(self, learner: Replica) -> bool {
        // A voter lists such writes before it becomes a standby replica.
        if self.is_standby(learner.node) {
            return false;
        }
        if self.is_placed() {
            // A placement does not record who has voted. A replica is erased only after it has listed such writes.
            return self.state_of(learner).is_some() || self.is_lost(learner);
        }
        // An active learner awaits its first vote, unless its removal was cancelled.
        let is_active = self.state_of(learner) == Some(NodeState::Active);
        self.topology
            .stages
            .iter()
            .rev()
            .skip(is_active.into())
            .any(|stage| stage.replicas.contains(&learner))
    }

    /// Whether these members rule out every change by a leader with an earlier placement.
    pub fn is_confirmed_by(self, members: &Members) -> bool {
        self.placement.is_none_or(|placement| placement.revision <= members.topology_revision)
    }

    /// Whether these members have the final voters.
    pub fn has_voters_of(self, members: &Members) -> bool {
        !members.is_joint()
            && members.voters.iter().copied().eq(self.voters())
            && self.is_confirmed_by(members)
    }

    /// Whether these members need no change.
    pub fn is_reached_by(self, members: &Members) -> bool {
        let is_absent = |(replica, state): (Replica, NodeState)| {
            state != NodeState::Lost && members.replica_of(replica.node).is_none()
        };
        self.has_voters_of(members)
            && members.learners.iter().all(|learner| self.state_of(*learner).is_some())
            && !self.replicas().any(is_absent)
    }
}
