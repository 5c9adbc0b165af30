//! The server's part in changes of the cluster's nodes: it follows the topology, dials invited nodes, and exits once
//! its node is removed.

use std::sync::Arc;

use node::Mismatch;
use storage::MemFiles;
use types::{NodeId, ReplicaId, Topology, versions};

use crate::{
    checks::invariants::CheckOutcome,
    faults::End,
    machine::{host::FormerDisk, releases::Release, rosters::Labels},
    world::{World, failure::Violation, plan::MS},
};

impl World {
    /// Lets a node's roster follow a topology, and closes its connections to removed peers.
    pub(super) fn on_topology(&mut self, node: NodeId, topology: &Arc<Topology>) {
        let host = &mut self.hosts[node.0 as usize];
        let (Some(process), Some(roster)) = (&host.process, &mut host.roster) else { return };
        let before = roster.standing();
        roster.follow(topology, process.node.cluster_version());
        host.heed(self.now_us, before);
        let Some(roster) = &self.hosts[node.0 as usize].roster else { return };
        for peer in self.hosts.iter().filter(|peer| peer.id != node) {
            if peer.hello(node).is_some_and(|hello| roster.is_outdated(&hello)) {
                self.met.remove(&(node.min(peer.id), node.max(peer.id)));
            }
        }
    }

    /// Whether a machine has a process that is not paused.
    pub(crate) fn is_awake(&self, node: NodeId) -> bool {
        let host = &self.hosts[node.0 as usize];
        host.process.is_some() && !host.paused
    }

    /// Returns the nodes that a machine's process dials.
    pub(crate) fn contacts(&self, node: NodeId) -> Vec<NodeId> {
        let Some(roster) = &self.hosts[node.0 as usize].roster else { return Vec::new() };
        let configured = self.endpoints.iter().copied().filter(|peer| *peer != node && roster.is_new());
        roster.contacts().into_keys().chain(configured).collect()
    }

    /// Lets a process dial the nodes to which it has no connection. Its node is notified of each applicant.
    pub(crate) fn dial(&mut self, node: NodeId) -> Result<(), Violation> {
        for peer in self.contacts(node) {
            let may_connect =
                self.is_awake(node) && self.is_awake(peer) && !self.network.separates(node, peer);
            if !may_connect || self.meet(node, peer)? {
                continue;
            }
            let hello = self.hosts[peer.0 as usize].hello(node);
            let roster = self.hosts[node.0 as usize].roster.as_ref();
            if let Some(applicant) = roster.zip(hello).and_then(|(roster, hello)| roster.applicant(&hello)) {
                self.input_or_stop(node, applicant)?;
            }
        }
        Ok(())
    }

    /// Ends a process whose roster says that it must exit. A removed node stays stopped.
    pub(crate) fn exit_if_due(&mut self, node: NodeId) -> Result<(), Violation> {
        let host = &self.hosts[node.0 as usize];
        let roster = host.roster.as_ref().filter(|_| self.is_awake(node));
        let Some(reason) = roster.and_then(|roster| roster.exit_reason(self.now_us / MS)) else {
            return Ok(());
        };
        let is_removed = self.oracle.membership.newest().is_removed(host.own());
        self.note(format_args!("node {node} exits: {reason:?}"));
        if is_removed {
            self.counts.add("removed_nodes_exited", 1);
            self.take_away(node);
            return Ok(());
        }
        // A wrong wall clock can let an invitation expire. The operator then renews it.
        if !matches!(reason, Mismatch::TokenExpired { .. }) {
            Err(Violation::crash("no_stop_without_cause", format!("node {node}: {reason}")))
                .unless_left_out()?;
        }
        self.end_and_restart(node, End::Kill);
        Ok(())
    }

    /// Gives a machine an empty disk that the cluster has to admit.
    pub(crate) fn install_new_disk(&mut self, node: NodeId) {
        self.end(node, End::Power);
        let host = &mut self.hosts[node.0 as usize];
        let log = std::mem::take(&mut host.durable);
        if host.labels.own.is_some() {
            host.former.push(FormerDisk { replica: host.replica, is_drained: host.is_drained });
            host.lost_disks.push(log);
        }
        (host.files, host.labels, host.roster, host.rot) = (MemFiles::new(), Labels::default(), None, None);
        (host.replica, host.is_drained) = (ReplicaId::UNADMITTED, false);
        host.release = Release::new(versions::NEWEST);
        host.interrupted.clear();
        host.troubles.clear();
    }
}
