//! Machines that join and leave. This file stands in for the hellos, in which a server admits and refuses disks.

use std::collections::BTreeMap;

use node::{CatalogAnswer, CatalogOp, Input, Op, Participation, ReplyBody, TopologyAnswer, TopologyOp};
use storage::MemFiles;
use types::{
    DiskId, NodeId, Problem, Replica, ReplicaId, Topology,
    topology::{NodeAddresses, TopologyChange},
};

use super::Cluster;

/// A machine on an empty disk that waits for its admission.
#[derive(Clone, Copy)]
pub struct Applicant {
    disk: DiskId,
    invitation: u64,
}

/// The operation that changes the topology.
pub fn change_op(change: TopologyChange) -> Op {
    let op =
        TopologyOp::Change { change, is_dry_run: false, addresses: BTreeMap::new(), retires_numbers: false };
    Op::Catalog(CatalogOp::Topology(Box::new(op)))
}

/// The number in the invitation of [`invitation_of`].
pub const INVITATION: u64 = 77;

/// The change that invites a node.
pub fn invitation_of(node: NodeId, is_learner: bool) -> TopologyChange {
    let addresses = NodeAddresses { peer: Some(format!("node{node}:7500")), ..NodeAddresses::default() };
    TopologyChange::Add { node, addresses, is_learner, invitation: INVITATION }
}

impl Cluster {
    /// The newest topology that any node knows.
    pub fn topology(&self) -> Topology {
        let known = self.machines.values().map(|machine| machine.node.topology());
        Topology::clone(
            known.max_by_key(|topology| (topology.revision, topology.nodes.len())).expect("a node runs"),
        )
    }

    /// Changes the topology through a node, as an operator does.
    pub fn change_nodes(&mut self, at: NodeId, change: TopologyChange) -> Result<TopologyAnswer, Problem> {
        match self.call(at, change_op(change))?.body {
            ReplyBody::Catalog(CatalogAnswer::Topology(answer)) => Ok(*answer),
            other => panic!("not the answer to a change of the topology: {other:?}"),
        }
    }

    /// Invites a node through `at`, and starts its machine. The node joins while time passes.
    pub fn add_node(&mut self, at: NodeId, node: NodeId, is_learner: bool) {
        self.change_nodes(at, invitation_of(node, is_learner)).expect("the node is invited");
        self.boot_applicant(node, INVITATION);
    }

    /// Starts a machine on an empty disk. `invitation` is 0 for a founder that has lost its disk.
    pub fn boot_applicant(&mut self, node: NodeId, invitation: u64) {
        if !self.members.contains(&node) {
            self.members.push(node);
        }
        if invitation != 0 {
            self.replicas.insert(node, ReplicaId::UNADMITTED);
        }
        let disk = DiskId((u128::from(self.boots) + 1).to_le_bytes());
        self.applicants.insert(node, Applicant { disk, invitation });
        self.boot(node, MemFiles::new());
    }

    /// Admits the applicants whose disks are bound, and stops the machines of removed nodes.
    pub(super) fn exchange_hellos(&mut self) {
        if self.machines.values().all(|machine| machine.node.topology().revision == 0) {
            return;
        }
        let topology = self.topology();
        for (node, Applicant { disk, invitation }) in self.applicants.clone() {
            if let Some(record) = topology.nodes.get(&node).filter(|record| record.disk == Some(disk)) {
                self.applicants.remove(&node);
                self.replicas.insert(node, record.replica);
                self.hand_input(
                    node,
                    Input::Admitted { replica: record.replica, founders: topology.founders() },
                );
                self.hand_input(node, Input::Standing(Participation::Member));
            } else {
                // Every member dials an invited node, and some members may lag.
                for member in self.admitted() {
                    self.hand_input(member.node, Input::Applicant { node, disk, invitation });
                }
            }
        }
        for removed in self.admitted().into_iter().filter(|replica| topology.is_removed(*replica)) {
            self.kill(removed.node);
        }
    }

    /// The running nodes that do not wait for their admission.
    fn admitted(&self) -> Vec<Replica> {
        let running = self.machines.values().map(|machine| machine.node.own_replica());
        running.filter(|replica| !self.applicants.contains_key(&replica.node)).collect()
    }

    pub(super) fn hand_input(&mut self, node: NodeId, input: Input) {
        let now = self.now_at(node);
        self.machines.get_mut(&node).expect("it runs").node.handle(now, input).expect("no node fails");
    }

    /// Whether every running node has the members of the goal in all its Raft groups, and no node joins or leaves.
    pub fn is_settled(&self) -> bool {
        let topology = self.topology();
        let goal = topology.goal_voters();
        let has_goal = |node: &node::Node| {
            let mut members = node.groups().into_iter().filter_map(|group| Some(node.raft(group)?.members()));
            !node.is_joining()
                && members.all(|members| members.voters == goal && members.all().count() == goal.len())
        };
        self.applicants.is_empty()
            && !topology.is_moving
            && topology.last_stage() == goal
            && topology.nodes.len() == goal.len()
            && self.machines.values().all(|machine| has_goal(&machine.node))
    }

    /// Lets time pass until a condition holds.
    pub fn run_until(&mut self, what: &str, holds: impl Fn(&Cluster) -> bool) {
        for _ in 0..600 {
            if holds(self) {
                return;
            }
            self.run_ms(100);
        }
        panic!("not within 60 s: {what}; the topology is {:?}", self.topology());
    }
}
