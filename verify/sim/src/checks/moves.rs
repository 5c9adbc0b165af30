//! Checks of nodes that join and leave: the identities of their replicas, and the end of all moves.

use std::sync::Arc;

use node::{Participation, Roster};
use types::{
    GroupId, NodeId, Replica, ReplicaId, Topology,
    topology::{NodeState, StandbyRole},
};
use wire::{PeerBody, PeerMessage};

use crate::{
    checks::invariants::CheckOutcome,
    machine::summaries::{MembersSummary, TopologySummary},
    world::{World, failure::Violation},
};

/// Term, last index and leader of a replica.
type RaftState = (u64, u64, Option<NodeId>);

/// Returns the learners that a group without a placement has while nothing moves.
pub(super) fn lasting_learners(topology: &Topology, group: GroupId) -> Vec<Replica> {
    let copies = |disk: &Replica| {
        group == GroupId::META || topology.standby_role(disk.node) == Some(StandbyRole::Voter)
    };
    topology.in_state(NodeState::Data).filter(copies).collect()
}

impl World {
    /// Checks a node's identity after its poll, and records its topology if no node has followed it before.
    pub(crate) fn follow_topology(&mut self, node: NodeId) -> Result<(), Violation> {
        let host = &self.hosts[node.0 as usize];
        let Some(process) = host.process.as_ref().filter(|_| self.changes_nodes()) else { return Ok(()) };
        let topology = process.node.topology().clone();
        let is_member = host.roster.as_ref().map(Roster::standing) == Some(Participation::Member);
        if is_member && !self.oracle.membership.takes_part(host) {
            let message =
                format!("node {node} takes part as replica {}, which had another disk", host.replica);
            let broken = match topology.size() {
                1 => Violation::safety("one_cluster_per_id", message),
                _ => Violation::safety("replica_ids_are_used_once", message),
            };
            Err(broken).unless_left_out()?;
        }
        if topology.revision > self.oracle.membership.newest().revision {
            return self.on_newer_topology(topology);
        }
        Ok(())
    }

    /// Checks a topology that is newer than all before, and lets the clients follow it.
    pub(super) fn on_newer_topology(&mut self, topology: Arc<Topology>) -> Result<(), Violation> {
        self.note(format_args!("new {}", TopologySummary(&topology)));
        self.counts.add("topologies", 1);
        let has_switched = self.oracle.membership.newest().is_switching() && !topology.is_switching();
        self.counts.add("sides_switched", has_switched.into());
        let staying = topology.nodes.iter().filter(|(_, record)| record.state != NodeState::Lost);
        self.endpoints = staying.map(|(node, _)| *node).collect();
        let before = self.oracle.membership.newest().clone();
        let may_cancel = self.plan.faults.contains(&scenario::Fault::CancelRemoval);
        self.oracle.membership.on_topology(self.now_us, topology.clone(), may_cancel).unless_left_out()?;
        for replica in before.in_state(NodeState::Leaving) {
            let has_disk = !self.oracle.membership.destroyed_us.contains_key(&replica.id);
            // A recovery may continue from a topology that does not know the replica.
            let is_recovered =
                self.operators.rescue.is_some() || self.hosts.iter().all(|host| host.process.is_none());
            let is_demoted = topology.is_standby(replica.node) && !before.is_standby(replica.node);
            let is_removed = topology.is_removed(replica) && !topology.is_lost(replica);
            if (is_removed || is_demoted) && has_disk && !is_recovered {
                self.check_drained(replica, is_removed).unless_left_out()?;
            }
        }
        Ok(())
    }

    fn raft_state(&self, node: NodeId, group: GroupId) -> Option<RaftState> {
        let raft = self.hosts[node.0 as usize].process.as_ref()?.node.raft(group)?;
        Some((raft.term(), raft.last_index(), raft.leader()))
    }

    /// Returns the state of the replica that a Raft message reaches, if the message is meant for another replica.
    pub(crate) fn state_of_stranger(
        &self,
        to: NodeId,
        message: &PeerMessage,
    ) -> Option<(GroupId, RaftState)> {
        let Some(PeerBody::Raft(raft)) = &message.body else { return None };
        let group = GroupId(message.group);
        let own = self.hosts[to.0 as usize].process.as_ref()?.node.raft(group)?.own();
        if ReplicaId::from_field(raft.to_replica, to) == own.id {
            return None;
        }
        Some((group, self.raft_state(to, group)?))
    }

    /// Checks that such a message has not changed the replica.
    pub(crate) fn check_unaffected(
        &mut self,
        node: NodeId,
        group: GroupId,
        before: RaftState,
    ) -> Result<(), Violation> {
        self.counts.add("messages_for_other_replicas", 1);
        let Some(after) = self.raft_state(node, group).filter(|after| *after != before) else {
            return Ok(());
        };
        let message = format!(
            "node {node} group {group}: a message for another replica changes {before:?} to {after:?}"
        );
        Err(Violation::safety("replica_ids_are_used_once", message))
    }

    /// Checks that no change of the cluster's nodes is under way. Returns a text about the first that is.
    pub(crate) fn moves_have_ended(&self) -> Result<(), String> {
        if let Some(step) = self.operators.open_steps().next() {
            return Err(format!("{step:?} does not succeed"));
        }
        if let Some(shortage) = self.operators.shortage {
            return Err(format!("the disk of node {} is full", shortage.node));
        }
        let topology = self.oracle.membership.newest();
        let goal = topology.goal_voters();
        let data: Vec<_> = topology.in_state(NodeState::Data).collect();
        let is_final = topology.nodes.len() == goal.len() + data.len() && topology.last_stage() == goal;
        if !is_final || topology.is_moving || !topology.invitations.is_empty() {
            return Err(format!("the last is {}", TopologySummary(topology)));
        }
        for host in &self.hosts {
            let id = host.id;
            let node = match (&host.process, topology.nodes.contains_key(&id)) {
                (_, false) if host.gone => continue,
                (_, false) => return Err(format!("node {id} is removed, and has not exited")),
                (None, true) => return Err(format!("node {id} is down")),
                (Some(process), true) => &process.node,
            };
            if node.topology().revision != topology.revision {
                return Err(format!("node {id} follows {}", TopologySummary(node.topology())));
            }
            for group in node.groups().into_iter().filter(|group| node.placement(*group).is_none()) {
                let learners = lasting_learners(topology, group);
                let members = node.raft(group).expect("a group that is listed runs").members();
                if members.voters != goal || members.learners != learners || members.is_joint() {
                    return Err(format!("node {id} group {group} has {}", MembersSummary(members)));
                }
            }
        }
        Ok(())
    }
}
