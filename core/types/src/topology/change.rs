//! Changes of the topology that operators and joining nodes request, and the rules that refuse them.
//!
//! Guarantee G-NO-QUORUM-LOST: no change is accepted after which the nodes that can be reached are not a majority, or
//! after which a keyspace has fewer nodes than its fixed number of replicas.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    Invitation, NodeAddresses, NodeRecord, NodeReport, NodeState, Promotion, ShardReplicas, Topology,
    WriteLoss,
};
use crate::{
    DiskId, ErrorCode, GroupId, Members, NodeId, Problem, Replica, ReplicaId,
    limits::{DISKS_MAX, INVITATION_MS, NODES_MAX},
    members::is_majority,
};

/// An operator's statements about a node that leaves.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Departure {
    /// The node's disk is lost, so the node hands over nothing.
    pub is_lost: bool,
    /// Writes that only lost disks had may be lost.
    pub accepts_data_loss: bool,
    /// Fewer than three voters may remain.
    pub allows_below_three: bool,
}

/// A change of the topology. Repeating a change has no further effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TopologyChange {
    /// Invites a node. If it finds no place among the voters, it is a data node until a place becomes free.
    Add {
        /// The node's number.
        node: NodeId,
        /// The node's addresses, of which the peer address is required.
        addresses: NodeAddresses,
        /// Whether the node stays a learner until an operator promotes it.
        is_learner: bool,
        /// A random number other than 0, for the invitation.
        invitation: u64,
    },
    /// Invites a data node, which only an operator makes a voter.
    AddData {
        /// The node's number.
        node: NodeId,
        /// The node's addresses, of which the peer address is required.
        addresses: NodeAddresses,
        /// A random number other than 0, for the invitation.
        invitation: u64,
    },
    /// Invites a standby node.
    AddStandby {
        /// The node's number.
        node: NodeId,
        /// The node's addresses, of which the peer address is required.
        addresses: NodeAddresses,
        /// Whether the node stands by as a data node, although a voter's place is free.
        is_data: bool,
        /// A random number other than 0, for the invitation.
        invitation: u64,
    },
    /// Makes this node's side the primary side, and the other side the standby side.
    Switch(NodeId),
    /// Invites a node under a number that no node has had.
    AddNext {
        /// The node's addresses, of which the peer address is required.
        addresses: NodeAddresses,
        /// Whether the node stays a learner until an operator promotes it.
        is_learner: bool,
        /// A random number other than 0, for the invitation.
        invitation: u64,
    },
    /// Admits an empty disk under an invitation.
    Bind {
        /// The invited node.
        node: NodeId,
        /// The node's disk.
        disk: DiskId,
        /// The invitation in the node's token; 0 without a token.
        invitation: u64,
    },
    /// Makes a voter of a learner that has caught up, or of a data node.
    Promote(NodeId),
    /// Lets a node leave, or withdraws its invitation.
    Remove(NodeId, Departure),
    /// Lets a leaving node stay.
    CancelRemoval(NodeId),
    /// Lets a node leave once another node, which is invited or a learner, is promoted. A lost node leaves at once.
    Replace {
        /// The node that leaves.
        node: NodeId,
        /// The node that takes its place.
        with: NodeId,
        /// Statements about the node that leaves.
        departure: Departure,
    },
    /// Removes a node whose disk is lost, and invites an empty disk under the same number.
    ReplaceDisk {
        /// The node.
        node: NodeId,
        /// The empty disk that the node already runs on. If that disk is bound, nothing changes. Without this disk, a
        /// repetition takes a new disk that cannot be reached for the lost disk.
        new_disk: Option<DiskId>,
        /// Writes that a quorum acknowledged may be lost. The change itself accepts the loss of single copies.
        accepts_data_loss: bool,
    },
    /// Sets those addresses of a node that are given.
    Update(NodeId, NodeAddresses),
}

/// What the node that checks a change knows beside the topology.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ChangeFacts {
    /// The time, in milliseconds since the Unix epoch.
    pub wall_ms: u64,
    /// The nodes that can be reached, including the checking node.
    pub reachable: BTreeSet<NodeId>,
    /// The last report of each of these nodes.
    pub reports: BTreeMap<NodeId, NodeReport>,
    /// The reachable nodes whose disks have no room for puts.
    pub full: BTreeSet<NodeId>,
    /// Those of these nodes whose disks have no room for their leaders' entries.
    pub exhausted: BTreeSet<NodeId>,
    /// The placer's obstacle for each departing node that it cannot empty, as a sentence.
    pub obstacles: BTreeMap<NodeId, String>,
    /// Addresses from the configuration and from the peers' hellos. They complete the founders' records.
    pub addresses: BTreeMap<NodeId, NodeAddresses>,
    /// The members of the Raft groups, as far as the checking node knows them.
    pub members: BTreeMap<GroupId, Members>,
    /// The replicas of all shards before the change, including the meta group.
    pub shards: Vec<ShardReplicas>,
    /// The first replica ID whose binding the checking node has not applied. The facts say nothing about such a disk.
    pub unknown_from: Option<ReplicaId>,
    /// Whether a removed node's number is never given again.
    pub retires_numbers: bool,
    /// Age of the time before which the standby side has every write; `None` without such a time.
    pub standby_lag_ms: Option<u64>,
}

pub(super) fn refused(message: String, next_step: impl Into<String>) -> Problem {
    Problem::not_applied(ErrorCode::InvalidArgument, message, next_step)
}

pub(super) fn unknown_node(node: NodeId) -> Problem {
    refused(
        format!("node {node} is not a member of this cluster"),
        "use a node that `quorate node list` shows",
    )
}

impl ChangeFacts {
    /// Whether a node has a replica of a balanced keyspace.
    pub(super) fn keeps_placed_shards(&self, node: NodeId) -> bool {
        let mut placed = self.shards.iter().filter(|shard| shard.contract.is_placed());
        placed.any(|shard| shard.all().any(|holder| holder == node) || shard.former.contains(&node))
    }

    /// Refuses a decision about a disk that would seem unreachable only because the checking node lags.
    pub(super) fn refuse_unknown_disk(&self, node: NodeId, replica: ReplicaId) -> Result<(), Problem> {
        if self.unknown_from.is_none_or(|unknown| replica < unknown) {
            return Ok(());
        }
        let message = format!("node {node} has just joined, and this node does not know its state yet");
        Err(Problem::not_applied(ErrorCode::Unavailable, message, "repeat this command"))
    }
}

impl Topology {
    /// The topology after a change. It equals this topology if the change was made before.
    ///
    /// # Errors
    /// The reason why the change is refused.
    pub fn changed(&self, change: &TopologyChange, facts: &ChangeFacts) -> Result<Topology, Problem> {
        let mut next = self.clone();
        next.retire(change, facts)?;
        match change {
            TopologyChange::Add { node, addresses, invitation, .. }
            | TopologyChange::AddData { node, addresses, invitation }
            | TopologyChange::AddStandby { node, addresses, invitation, .. } => {
                let promotion = match *change {
                    TopologyChange::Add { is_learner, .. } => {
                        Promotion { is_manual: is_learner, ..Promotion::default() }
                    }
                    TopologyChange::AddStandby { is_data, .. } => {
                        Promotion::of_standby(self.next_standby_role(*node, is_data))
                    }
                    _ => Promotion { is_manual: true, is_data: true, ..Promotion::default() },
                };
                let ends_ms = facts.wall_ms.saturating_add(INVITATION_MS);
                let invitation =
                    Invitation { id: *invitation, ends_ms, addresses: addresses.clone(), promotion };
                next.invite(*node, invitation, facts)?;
            }
            TopologyChange::AddNext { addresses, is_learner, invitation } => {
                let invited =
                    self.invitations.iter().find(|(_, open)| open.id == *invitation).map(|(node, _)| *node);
                let node = invited.unwrap_or_else(|| self.unused_node());
                let (addresses, is_learner, invitation) = (addresses.clone(), *is_learner, *invitation);
                return self.changed(&TopologyChange::Add { node, addresses, is_learner, invitation }, facts);
            }
            TopologyChange::Bind { node, disk, invitation } => next.bind(*node, *disk, *invitation, facts)?,
            TopologyChange::Promote(node) => next.promote_on_request(*node, facts)?,
            TopologyChange::Switch(to) => next.switch(*to, facts)?,
            TopologyChange::Remove(node, departure) => {
                next.invitations.remove(node);
                next.let_leave(*node, *departure, false, facts)?;
            }
            TopologyChange::CancelRemoval(node) => next.cancel_removal(*node, facts)?,
            TopologyChange::Replace { node, with, departure } => {
                next.replace(*node, *with, *departure, facts)?
            }
            TopologyChange::ReplaceDisk { node, new_disk, accepts_data_loss } => {
                next.replace_disk(*node, *new_disk, *accepts_data_loss, facts)?
            }
            TopologyChange::Update(node, addresses) => {
                addresses.check()?;
                next.refuse_shared_address(*node, addresses, facts)?;
                let invited = next.invitations.get_mut(node).map(|invitation| &mut invitation.addresses);
                let bound = next.nodes.get_mut(node).map(|record| &mut record.addresses);
                let recorded = invited.or(bound).ok_or_else(|| unknown_node(*node))?;
                *recorded = addresses.clone().or(recorded.clone());
            }
        }
        if next == *self {
            return Ok(next);
        }
        for (node, record) in next.nodes.iter_mut().filter(|(_, record)| record.disk.is_none()) {
            record.addresses =
                record.addresses.clone().or(facts.addresses.get(node).cloned().unwrap_or_default());
        }
        next.next_node = self.unused_node().0;
        next.begin_stage();
        Ok(next)
    }

    fn invite(&mut self, node: NodeId, invitation: Invitation, facts: &ChangeFacts) -> Result<(), Problem> {
        invitation.addresses.check()?;
        if invitation.addresses.peer.is_none() || node.0 >= u64::from(u32::MAX) {
            let message = format!("a new node needs a peer address, and a number below {}", u32::MAX);
            return Err(refused(message, "run quorate node add N --peer HOST:PORT"));
        }
        if let Some(record) = self.nodes.get(&node) {
            let stays = matches!(record.state, NodeState::Learner | NodeState::Data | NodeState::Active);
            let is_same_side = record.promotion.standby.is_some() == invitation.promotion.standby.is_some();
            if stays
                && is_same_side
                && record.disk.is_some()
                && record.addresses.peer == invitation.addresses.peer
            {
                return Ok(());
            }
            let next_step =
                format!("use another number, or wait for `quorate node remove {node} --wait` first");
            return Err(Problem::not_applied(
                ErrorCode::Conflict,
                format!("node {node} is a member already"),
                next_step,
            ));
        }
        self.refuse_shared_address(node, &invitation.addresses, facts)?;
        let replaces = self.invitations.get(&node).and_then(|open| open.promotion.replaces);
        if let Some(replaced) = replaces.filter(|_| invitation.promotion.standby.is_some()) {
            let message = format!("node {node} is invited as the successor of node {}", replaced.node);
            return Err(refused(message, "use another number for the standby node"));
        }
        if let Some(open) =
            self.invitations.get_mut(&node).filter(|open| open.id != 0 && open.ends_ms > facts.wall_ms)
        {
            let peer_scheme = invitation.addresses.peer_scheme.or(open.addresses.peer_scheme.take());
            open.addresses = NodeAddresses { peer_scheme, ..invitation.addresses };
            open.promotion = Promotion { replaces, ..invitation.promotion };
            return Ok(());
        }
        let others = self.invitations.keys().filter(|invited| **invited != node).count();
        if self.nodes.len() + others >= NODES_MAX {
            let message = format!("the cluster has {NODES_MAX} nodes and invitations, which is the limit");
            return Err(refused(message, "remove a node or an invitation first: quorate node remove N"));
        }
        self.refuse_further_disk()?;
        self.invitations.insert(
            node,
            Invitation { promotion: Promotion { replaces, ..invitation.promotion }, ..invitation },
        );
        Ok(())
    }

    fn refuse_further_disk(&self) -> Result<(), Problem> {
        let disks: BTreeSet<&Replica> = self.stages.iter().flat_map(|stage| &stage.replicas).collect();
        // The IDs of added replicas can be read only while those of all disks are short.
        let end =
            if self.can_place() { u64::from(u32::MAX) - NODES_MAX as u64 } else { ReplicaId::UNADMITTED.0 };
        if disks.len() < DISKS_MAX && self.next_replica.0 < end {
            return Ok(());
        }
        let message = format!("{DISKS_MAX} disks have voted in this cluster, or all replica IDs are used");
        Err(refused(message, "restore a backup into a new cluster"))
    }

    fn refuse_shared_address(
        &self,
        node: NodeId,
        addresses: &NodeAddresses,
        facts: &ChangeFacts,
    ) -> Result<(), Problem> {
        let Some(peer) = &addresses.peer else { return Ok(()) };
        let configured = |other: &NodeId| facts.addresses.get(other).and_then(|known| known.peer.as_ref());
        let staying = self.nodes.iter().filter(|(_, record)| record.state != NodeState::Lost);
        let bound =
            staying.map(|(other, record)| (other, record.addresses.peer.as_ref().or(configured(other))));
        let invited =
            self.invitations.iter().map(|(other, invitation)| (other, invitation.addresses.peer.as_ref()));
        match bound.chain(invited).find(|(other, address)| **other != node && *address == Some(peer)) {
            Some((other, _)) => {
                Err(refused(format!("node {other} has the peer address {peer}"), "use another address"))
            }
            None => Ok(()),
        }
    }

    fn bind(
        &mut self,
        node: NodeId,
        disk: DiskId,
        invitation: u64,
        facts: &ChangeFacts,
    ) -> Result<(), Problem> {
        let invite_again = format!("run `quorate node add {node} --peer HOST:PORT`, and use its token");
        match self.nodes.get(&node) {
            Some(record) if record.disk == Some(disk) => return Ok(()),
            Some(_) => {
                return Err(refused(
                    format!("node {node} has another disk"),
                    "wait until that disk is removed",
                ));
            }
            None => {}
        }
        let Some(open) = self.invitations.remove(&node).filter(|open| open.id == invitation || open.id == 0)
        else {
            return Err(refused(format!("node {node} has no such invitation"), invite_again));
        };
        if open.ends_ms <= facts.wall_ms {
            return Err(refused(format!("the invitation of node {node} has expired"), invite_again));
        }
        let Invitation { addresses, mut promotion, .. } = open;
        promotion.is_data |= promotion == Promotion::default() && !self.has_unclaimed_place();
        let replica = self.next_replica;
        self.next_replica.0 += 1;
        self.nodes.insert(
            node,
            NodeRecord { replica, state: NodeState::Learner, disk: Some(disk), addresses, promotion },
        );
        Ok(())
    }

    /// Lets a node leave. `has_successor` is whether the topology records a node that takes its place.
    fn let_leave(
        &mut self,
        node: NodeId,
        departure: Departure,
        has_successor: bool,
        facts: &ChangeFacts,
    ) -> Result<(), Problem> {
        let Some(&NodeRecord { replica, state: before, .. }) = self.nodes.get(&node) else { return Ok(()) };
        facts.refuse_unknown_disk(node, replica)?;
        let is_reachable = facts.reachable.contains(&node);
        let keeps_shards = facts.keeps_placed_shards(node);
        let state = match before {
            NodeState::Lost => return Ok(()),
            NodeState::Leaving if !departure.is_lost => {
                // A demoted voter no longer stays as a standby node.
                self.nodes.entry(node).and_modify(|record| {
                    record.promotion.standby = record.promotion.standby.filter(|_| record.promotion.is_data)
                });
                return Ok(());
            }
            // A learner has no data of its own.
            NodeState::Learner if !is_reachable => NodeState::Lost,
            NodeState::Data if !is_reachable && !keeps_shards => NodeState::Lost,
            _ if departure.is_lost && is_reachable => {
                let next_step = "leave out --lost, so that the node hands over its data";
                return Err(refused(format!("node {node} is running, and its disk is not lost"), next_step));
            }
            _ if departure.is_lost => NodeState::Lost,
            _ if is_reachable => NodeState::Leaving,
            _ => {
                let message = format!("node {node} cannot be reached, so it cannot hand over its data");
                return Err(refused(
                    message,
                    format!("start it, or run `quorate node remove {node} --lost`"),
                ));
            }
        };
        if state == NodeState::Lost {
            self.refuse_loss(node, departure.accepts_data_loss.then_some(WriteLoss::Quorum), facts)?;
        }
        self.nodes.entry(node).and_modify(|record| record.state = state);
        if matches!(before, NodeState::Active | NodeState::Data) && !self.is_standby(node) {
            let hosts = if has_successor { self.expected_hosts() } else { self.hosts().count() };
            facts.refuse_too_few_nodes(true, hosts)?;
            if state == NodeState::Leaving {
                facts.refuse_stopped_shards(node)?;
            }
        }
        if before != NodeState::Active {
            return Ok(());
        }
        let voters = self.goal_voters().len();
        if voters == 0 {
            return Err(refused(
                format!("node {node} is the last voter"),
                "add another node first: quorate node add",
            ));
        }
        self.refuse_lost_quorum(departure.is_lost, facts)?;
        // The successors of other lost nodes count too, since each replacement may wait for the other.
        let voters = if has_successor { self.lasting_size() as usize } else { voters };
        facts.refuse_too_few_nodes(false, voters)?;
        if voters < 3 && !has_successor && !departure.allows_below_three {
            let message = format!(
                "without node {node}, the cluster has fewer than three voters, and survives no failure"
            );
            return Err(refused(
                message,
                "add another node first, or repeat this command with --below-three",
            ));
        }
        Ok(())
    }

    fn refuse_loss(
        &self,
        node: NodeId,
        accepted: Option<WriteLoss>,
        facts: &ChangeFacts,
    ) -> Result<(), Problem> {
        let earlier = self.in_state(NodeState::Lost).map(|replica| replica.node);
        facts.refuse_loss(node, &Vec::from_iter(earlier.chain([node])), accepted)
    }

    /// A lost node's shards must move in any case, so only the cluster's own quorum can refuse its removal.
    pub(super) fn refuse_lost_quorum(&self, is_lost: bool, facts: &ChangeFacts) -> Result<(), Problem> {
        let voters: Vec<NodeId> = self.goal_voters().iter().map(|replica| replica.node).collect();
        if is_majority(voters.iter().copied(), |node| facts.reachable.contains(&node)) {
            return if is_lost { Ok(()) } else { facts.refuse_move(&voters) };
        }
        let list = |nodes: &mut dyn Iterator<Item = &NodeId>| {
            nodes.map(NodeId::to_string).collect::<Vec<_>>().join(", ")
        };
        let (all, silent) = (
            list(&mut voters.iter()),
            list(&mut voters.iter().filter(|node| !facts.reachable.contains(node))),
        );
        let message = format!(
            "the voters would be the nodes {all}, which have no majority while node {silent} cannot be reached"
        );
        let next_step = match is_lost {
            true => "start the silent nodes; if their disks are lost too, use `quorate recover`",
            false => "start the silent nodes, or remove them first with --lost",
        };
        Err(Problem::not_applied(ErrorCode::NoQuorum, message, next_step))
    }

    fn replace(
        &mut self,
        node: NodeId,
        with: NodeId,
        departure: Departure,
        facts: &ChangeFacts,
    ) -> Result<(), Problem> {
        if node == with {
            return Err(refused(
                format!("node {node} cannot replace itself"),
                "use --new-disk for a lost disk",
            ));
        }
        let replica = self.replica_of(node).map(|id| Replica { node, id });
        if self.is_standby(node) && !departure.is_lost {
            // The node would leave before its successor has a copy.
            let next_step = format!(
                "run `quorate node add {with} --standby`, wait until `quorate status` states a time again, and run \
                 `quorate node remove {node}`"
            );
            return Err(refused(format!("node {node} is a standby node, and is not lost"), next_step));
        }
        if replica.is_some() && !self.is_standby(node) {
            self.refuse_standby(with)?;
        }
        if let Some(record) = self.nodes.get(&node).filter(|record| record.promotion.is_data) {
            // A data node has no vote to pass on, and stays until it is empty.
            let promotion = Promotion { replaces: None, ..record.promotion };
            if let Some(open) =
                self.invitations.get_mut(&with).filter(|open| open.promotion.replaces.is_none())
            {
                open.promotion = promotion;
                return self.let_leave(node, departure, true, facts);
            }
        }
        let is_data_successor = match self.invitations.get(&with) {
            Some(open) => open.promotion.is_data,
            None => self.is_data(with) && self.nodes[&with].state.may_become_voter(),
        };
        if is_data_successor && (replica.is_none() || self.is_data(node)) {
            return self.let_leave(node, departure, true, facts);
        }
        if self.is_standby(node) {
            let message = format!("node {node} is a standby node, and node {with} is not");
            return Err(refused(message, format!("invite it first: quorate node add {with} --standby")));
        }
        let is_data = self.is_data(with) && is_data_successor;
        let learner = self.nodes.get_mut(&with).filter(|record| record.state.may_become_voter());
        let invited = self.invitations.get_mut(&with).map(|invitation| &mut invitation.promotion);
        let Some(promotion) = learner.map(|record| &mut record.promotion).or(invited) else {
            if self.nodes.get(&with).is_some_and(|record| record.state == NodeState::Active) {
                return self.let_leave(node, departure, false, facts);
            }
            let next_step = format!("invite it first: quorate node add {with} --peer HOST:PORT --learner");
            return Err(refused(format!("node {with} is neither invited nor a learner"), next_step));
        };
        match (promotion.replaces, replica) {
            (Some(other), _) if other.node != node => {
                return Err(refused(
                    format!("node {with} replaces node {} already", other.node),
                    "use another new node",
                ));
            }
            (None, None) => return Err(unknown_node(node)),
            (recorded, found) => {
                *promotion =
                    Promotion { is_manual: false, replaces: found.or(recorded), is_data, standby: None }
            }
        }
        // A running voter stays until its successor is promoted. No promotion lets a learner leave.
        let is_learner =
            replica.is_some_and(|replica| self.state_of(replica).is_some_and(NodeState::may_become_voter));
        if departure.is_lost || is_learner || !facts.reachable.contains(&node) {
            self.let_leave(node, departure, true, facts)?;
        }
        Ok(())
    }

    fn replace_disk(
        &mut self,
        node: NodeId,
        new_disk: Option<DiskId>,
        accepts_data_loss: bool,
        facts: &ChangeFacts,
    ) -> Result<(), Problem> {
        let ends_ms = facts.wall_ms.saturating_add(INVITATION_MS);
        if let Some(invitation) = self.invitations.get_mut(&node).filter(|invitation| invitation.id == 0) {
            if invitation.ends_ms <= facts.wall_ms {
                invitation.ends_ms = ends_ms;
            }
            return Ok(());
        }
        let record = self.nodes.get(&node).ok_or_else(|| unknown_node(node))?;
        if new_disk.is_some() && record.disk == new_disk {
            return Ok(());
        }
        if facts.reachable.contains(&node) {
            let message = format!("the other members accept node {node}: nothing has to be replaced");
            return Err(refused(message, "check the node's number with `quorate node list`"));
        }
        self.refuse_further_disk()?;
        let addresses = record.addresses.clone().or(facts.addresses.get(&node).cloned().unwrap_or_default());
        let promotion = match record.state {
            NodeState::Learner => record.promotion,
            _ if record.promotion.is_data => record.promotion,
            _ if let Some(role) = record.promotion.standby => Promotion::of_standby(role),
            _ => Promotion { replaces: Some(Replica { node, id: record.replica }), ..Promotion::default() },
        };
        if !accepts_data_loss {
            self.refuse_loss(node, Some(WriteLoss::SingleCopy), facts)?;
        }
        self.invitations.insert(node, Invitation { id: 0, ends_ms, addresses, promotion });
        let departure = Departure { is_lost: true, accepts_data_loss: true, allows_below_three: true };
        self.let_leave(node, departure, true, facts)
    }
}
