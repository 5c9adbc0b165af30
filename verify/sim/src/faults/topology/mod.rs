//! Changes of the cluster's nodes, as faults. Each fault gives an operator an order, which `orders` carries out.
//!
//! A disk is destroyed only while every set of voters survives its loss. No product could protect a cluster that loses
//! one of two voters. All other decisions are left to the cluster, which must refuse an unsafe change.

mod orders;

use scenario::Fault;
use storage::Files;
use types::{
    GroupId, NodeId, Replica,
    topology::{Departure, NodeAddresses, NodeRecord, NodeState, TopologyChange},
};
use wire::joining::InvitationClaim;

pub(crate) use orders::{Attempt, Operators};

use super::End;
use crate::{
    checks::placement::staying_nodes,
    world::{
        World,
        plan::{MS, SECOND},
    },
};

/// Largest number of orders that are open at once, apart from those of `two_operators`.
const ORDERS_MAX: usize = 2;
/// Time after which every node knows that a destroyed node is silent.
const SILENCE_KNOWN_US: u64 = 4 * SECOND;
/// The statements about a node whose disk is destroyed.
pub(super) const LOST: Departure =
    Departure { is_lost: true, accepts_data_loss: true, allows_below_three: true };
/// The claim of a machine that is configured to join, and has no token.
const NO_TOKEN: InvitationClaim = InvitationClaim { id: 0, revision: 0 };

impl World {
    /// Starts a change of the cluster's nodes. Returns whether the change was possible.
    pub(super) fn change_nodes(&mut self, kind: Fault) -> bool {
        let steps = match kind {
            Fault::RestartRemoved => return self.restart_removed(),
            Fault::MajorityLoss | Fault::TwoDisksLost
                if self.plan.swarm.as_ref().is_some_and(|swarm| swarm.dice("straggler").chance(300)) =>
            {
                return self.stop_straggler();
            }
            Fault::MajorityLoss | Fault::TwoDisksLost => {
                // The clients of a swarm continue, and need time after the loss.
                let is_late = match self.plan.swarm {
                    Some(_) => self.now_us >= 3 * SECOND && !self.operators.has_lost_disks,
                    None => self.now_us >= SECOND + self.plan.chaos_us / 2,
                };
                self.operators.doom = (is_late && self.may_destroy()).then_some(kind);
                return self.operators.doom.is_some();
            }
            _ if self.operators.count() >= ORDERS_MAX => None,
            Fault::AddNode => self.addition(false).map(|(_, add)| vec![add]),
            Fault::AddDataNode => self.data_addition().map(|(node, add)| {
                let promotion = self.dice.chance(200).then_some(TopologyChange::Promote(node));
                [add].into_iter().chain(promotion).collect()
            }),
            Fault::AddLearner => {
                self.addition(true).map(|(node, add)| vec![add, TopologyChange::Promote(node)])
            }
            Fault::RemoveLostNode if !self.can_spare_machine() => None,
            Fault::RemoveFullNode => {
                return self
                    .any_of(self.unclaimed_staying())
                    .is_some_and(|node| self.begin_shortage(node, true));
            }
            Fault::CancelRemoval => self.any_of(self.unclaimed_staying()).map(|node| {
                // Each repetition gives the removal more time.
                let mut steps =
                    vec![TopologyChange::Remove(node, Departure::default()); self.dice.pick(&[1, 1, 2, 4])];
                steps.push(TopologyChange::CancelRemoval(node));
                steps
            }),
            Fault::RemoveNode => self.removal().map(|remove| vec![remove]),
            Fault::RemoveLostNode => self.destroy(false).map(|node| vec![TopologyChange::Remove(node, LOST)]),
            Fault::ReplaceNode => self.replacement(),
            Fault::ReplaceDisk => self.destroy(true).map(|node| vec![self.disk_replacement(node)]),
            Fault::TwoOperators => {
                let before = self.operators.count();
                for _ in 0..2 {
                    let adds = self.dice.chance(500);
                    let step = if adds { self.addition(false).map(|(_, add)| add) } else { self.removal() };
                    self.order(step.into_iter().collect());
                }
                return self.operators.count() > before;
            }
            kind => unreachable!("{kind} changes no nodes"),
        };
        steps.map(|steps| self.order(steps)).is_some()
    }

    /// Stops a voter for so long that it can miss a whole reshard or restore. Returns whether that was possible.
    fn stop_straggler(&mut self) -> bool {
        if self.operators.straggler.is_some() || self.operators.has_lost_disks || !self.may_destroy() {
            return false;
        }
        let Some(node) = self.any_of(self.unclaimed_members(true)) else { return false };
        self.operators.straggler = Some((node, self.now_us + self.dice.between(2 * SECOND, 5 * SECOND)));
        self.end_and_restart(node, End::Power);
        true
    }

    /// Returns the machines that are no part of the cluster, and of no order.
    pub(super) fn spares(&self) -> Vec<NodeId> {
        let topology = self.oracle.membership.newest();
        let is_free = |node: &NodeId| !topology.nodes.contains_key(node) && !self.operators.names(*node);
        self.hosts.iter().filter(|host| host.gone).map(|host| host.id).filter(is_free).collect()
    }

    /// Returns the nodes that run on their bound disks, and that no order names.
    pub(crate) fn unclaimed_members(&self, only_active: bool) -> Vec<NodeId> {
        let membership = &self.oracle.membership;
        let stays = |replica: Replica| match membership.newest().state_of(replica) {
            Some(NodeState::Active) => true,
            Some(NodeState::Learner | NodeState::Data | NodeState::Leaving) => !only_active,
            Some(NodeState::Lost) | None => false,
        };
        let replicas = self.hosts.iter().filter(|host| !host.gone).map(|host| host.own());
        let intact =
            replicas.filter(|replica| stays(*replica) && !membership.destroyed_us.contains_key(&replica.id));
        intact.map(|replica| replica.node).filter(|node| !self.operators.names(*node)).collect()
    }

    /// Returns the number of intact nodes that do not leave, including those that are about to join.
    pub(super) fn lasting_nodes(&self) -> usize {
        let membership = &self.oracle.membership;
        let lasts = |record: &NodeRecord| {
            !matches!(record.state, NodeState::Leaving | NodeState::Lost)
                && record.promotion.standby.is_none()
                && !membership.is_destroyed(record.replica)
        };
        let joins = |step: &&TopologyChange| {
            matches!(
                step,
                TopologyChange::Add { .. }
                    | TopologyChange::AddData { .. }
                    | TopologyChange::ReplaceDisk { .. }
            )
        };
        membership.newest().nodes.values().filter(|record| lasts(record)).count()
            + self.operators.open_steps().filter(joins).count()
    }

    /// Returns the voters, data nodes and standby nodes that no order names.
    fn unclaimed_staying(&self) -> Vec<NodeId> {
        let topology = self.oracle.membership.newest();
        let mut staying = staying_nodes(topology);
        staying.extend(self.standby_nodes().into_iter().filter(|node| topology.is_standby(*node)));
        self.unclaimed_members(false).into_iter().filter(|node| staying.contains(node)).collect()
    }

    pub(super) fn any_of(&mut self, nodes: Vec<NodeId>) -> Option<NodeId> {
        (!nodes.is_empty()).then(|| self.dice.pick(&nodes))
    }

    /// Gives a spare machine an empty disk. Returns the machine with the change that invites it.
    pub(crate) fn addition(&mut self, is_learner: bool) -> Option<(NodeId, TopologyChange)> {
        let node = self.any_of(self.spares())?;
        Some((node, self.invitation(node, is_learner, false)))
    }

    /// The same for a data node.
    pub(super) fn data_addition(&mut self) -> Option<(NodeId, TopologyChange)> {
        let node = self.any_of(self.spares())?;
        Some((node, self.invitation(node, false, true)))
    }

    /// Gives this spare machine an empty disk. Returns the change that invites it.
    pub(super) fn invitation(&mut self, node: NodeId, is_learner: bool, is_data: bool) -> TopologyChange {
        self.install_new_disk(node);
        // A sole founder is prepared for peers, and restarts once.
        if self.plan.nodes == 1 && self.hosts[0].join.is_none() {
            self.hosts[0].join = Some(NO_TOKEN);
            self.end_and_restart(NodeId(0), End::Kill);
        }
        let addresses = NodeAddresses {
            peer: Some(format!("machine{node}:7500")),
            zone: self.plan.zone_of(node),
            ..NodeAddresses::default()
        };
        let invitation = self.dice.next().max(1);
        match is_data {
            true => TopologyChange::AddData { node, addresses, invitation },
            false => TopologyChange::Add { node, addresses, is_learner, invitation },
        }
    }

    /// Starts a destroyed node on an empty disk. Returns the change that admits that disk.
    pub(crate) fn disk_replacement(&mut self, node: NodeId) -> TopologyChange {
        self.install_new_disk(node);
        let host = &mut self.hosts[node.0 as usize];
        (host.gone, host.join) = (false, host.join.and(Some(NO_TOKEN)));
        self.start_later(node, 100 * MS);
        TopologyChange::ReplaceDisk { node, new_disk: None, accepts_data_loss: false }
    }

    /// Whether enough machines remain for a placed shard without one more. Otherwise the operator could not add the node
    /// that a refused removal asks for.
    fn can_spare_machine(&self) -> bool {
        self.plan
            .replicas()
            .is_none_or(|replicas| self.lasting_nodes() + self.spares().len() > replicas as usize)
    }

    fn removal(&mut self) -> Option<TopologyChange> {
        let node = self.any_of(self.unclaimed_members(false)).filter(|_| self.can_spare_machine())?;
        // The cluster can protect its quorum only against a loss that it has noticed.
        let mut losses_us = self.oracle.membership.destroyed_us.values();
        let are_losses_known = losses_us.all(|at_us| at_us + SILENCE_KNOWN_US <= self.now_us);
        let allows_below_three = are_losses_known && self.plan.copies.is_none() && self.dice.chance(200);
        Some(TopologyChange::Remove(node, Departure { allows_below_three, ..Departure::default() }))
    }

    fn replacement(&mut self) -> Option<Vec<TopologyChange>> {
        if self.spares().is_empty() {
            return None;
        }
        let is_lost = self.plan.faults.contains(&Fault::RemoveLostNode) && self.dice.chance(300);
        let (node, departure) = match is_lost {
            true => (self.destroy(true)?, LOST),
            false => (self.any_of(self.unclaimed_staying())?, Departure::default()),
        };
        if self.oracle.membership.newest().is_standby(node) {
            return Some(vec![TopologyChange::Remove(node, departure)]);
        }
        let (with, add) = self.addition(true)?;
        Some(vec![add, TopologyChange::Replace { node, with, departure }])
    }

    /// Whether every set of voters has at least three nodes with intact disks that have room, and no order may change that.
    pub(crate) fn may_destroy(&self) -> bool {
        let membership = &self.oracle.membership;
        let topology = membership.newest();
        let is_intact = |replica: &Replica| !membership.is_destroyed(replica.id);
        let is_robust = |set: &[Replica]| set.len() >= 3 && set.iter().all(is_intact);
        let running = self.hosts.iter().filter_map(|host| host.process.as_ref());
        let groups: Vec<_> = running.flat_map(|process| process.node.groups()).collect();
        let mut members = groups.iter().filter_map(|group| membership.last(*group));
        let mut stages = topology.stages.iter().rev().take(1 + usize::from(topology.is_moving));
        // Founders that have not met yet would wait for a destroyed founder forever.
        let has_formed = |replica: &Replica| {
            self.hosts[replica.node.0 as usize].labels.records.as_ref().is_some_and(|records| records.formed)
        };
        let shrinks = |step: &TopologyChange| match step {
            TopologyChange::Remove(_, departure) => departure.allows_below_three,
            step => matches!(step, TopologyChange::Switch(_)),
        };
        let goal = topology.goal_voters();
        self.operators.shortage.is_none()
            && is_robust(&goal)
            && goal.iter().all(has_formed)
            && !groups.is_empty()
            && members.all(|members| {
                is_robust(&members.voters) && (!members.is_joint() || is_robust(&members.outgoing))
            })
            && stages.all(|stage| is_robust(&stage.replicas))
            && topology.nodes.values().all(|record| !membership.destroyed_us.contains_key(&record.replica))
            && !self.operators.open_steps().any(shrinks)
    }

    /// Destroys a member's machine, if the cluster survives that. Returns its node.
    fn destroy(&mut self, only_active: bool) -> Option<NodeId> {
        if !self.may_destroy() {
            return None;
        }
        let nodes = if only_active { self.unclaimed_staying() } else { self.unclaimed_members(false) };
        // A leader may have writes of its own, and a sole founder might found the cluster again.
        let preferred = if self.plan.nodes == 1 { Some(NodeId(0)) } else { self.any_leader() };
        let node = match preferred.filter(|node| nodes.contains(node) && self.dice.chance(500)) {
            Some(node) => node,
            None => self.any_of(nodes)?,
        };
        self.destroy_disk(node);
        Some(node)
    }

    /// Takes a machine away, and records that its disk is lost.
    pub(super) fn destroy_disk(&mut self, node: NodeId) {
        self.note(format_args!("the disk of node {node} is destroyed"));
        self.take_away(node);
        self.oracle.membership.destroyed_us.insert(self.hosts[node.0 as usize].replica, self.now_us);
    }

    /// Starts a removed node on its old disk. Returns whether there is such a node.
    pub(crate) fn restart_removed(&mut self) -> bool {
        let mut removed = self.spares();
        removed.retain(|node| {
            let host = &self.hosts[node.0 as usize];
            // An emptied disk was never a member, and rightly waits for an invitation.
            let is_emptied = host.durable.last_index(GroupId::META) == 0
                && !host.labels.records.as_ref().is_some_and(|own| own.formed);
            host.labels.own.is_some() && !is_emptied && self.oracle.membership.newest().is_removed(host.own())
        });
        let Some(node) = self.any_of(removed) else { return false };
        self.hosts[node.0 as usize].gone = false;
        self.start_later(node, 10 * MS);
        true
    }

    /// Damages a segment on all other nodes, and removes this node, which then has the last good copy of a block. This
    /// happens once in a world, and only if no disk can be destroyed. Returns whether it was possible.
    pub(super) fn remove_last_copy(&mut self, node: NodeId) -> bool {
        if self.damage_other_copies(node, self.remaining_nodes(), "seg-").is_none() {
            return false;
        }
        let departure = Departure { allows_below_three: true, ..Departure::default() };
        self.order(vec![TopologyChange::Remove(node, departure)]);
        true
    }

    /// Damages one byte of a file with this prefix, on all of these nodes but one. Returns the file and the offset.
    pub(super) fn damage_other_copies(
        &mut self,
        node: NodeId,
        members: Vec<NodeId>,
        prefix: &str,
    ) -> Option<(String, u64)> {
        let destroys = |kind: &Fault| {
            matches!(
                kind,
                Fault::RemoveLostNode | Fault::ReplaceDisk | Fault::MajorityLoss | Fault::TwoDisksLost
            )
        };
        if self.plan.faults.iter().any(destroys)
            || self.hosts.iter().any(|host| host.has_damaged_segments)
            || self.moves_have_ended().is_err()
        {
            return None;
        }
        let files = &self.hosts[node.0 as usize].files;
        let length_if_equal = |name: String| {
            let bytes =
                files.contents(&name).filter(|bytes| name.starts_with(prefix) && !bytes.is_empty())?;
            let has_copy =
                |other: &NodeId| self.hosts[other.0 as usize].files.contents(&name).as_ref() == Some(&bytes);
            members.iter().all(has_copy).then_some((name, bytes.len() as u64))
        };
        let segments: Vec<_> =
            files.list().unwrap_or_default().into_iter().filter_map(length_if_equal).collect();
        if segments.is_empty() || members.len() < 2 {
            return None;
        }
        let (name, length) = &segments[self.dice.below(segments.len() as u64) as usize];
        let offset = self.dice.below(*length);
        self.note(format_args!("only node {node} keeps byte {offset} of {name}"));
        for other in members.into_iter().filter(|other| *other != node) {
            self.hosts[other.0 as usize].files.flip(name, offset, 1);
            self.hosts[other.0 as usize].has_damaged_segments = true;
        }
        Some((name.clone(), offset))
    }
}
