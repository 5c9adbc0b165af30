//! The meta leader's check that the cluster keeps enough nodes for each keyspace's fixed number of replicas.
//!
//! A creation and a removal write different rows, so no compare-and-set orders them. Both pass through the leader,
//! which checks each against the applied rows and against the changes that it has accepted since.

use keyspace::Command;
use types::{ErrorCode, Problem, Reason};

use super::{records, topology};
use crate::directory::Directory;

/// The bounds that follow from accepted changes which the directory may not reflect yet.
#[derive(Debug, Default)]
pub(super) struct PendingBounds {
    /// The highest fixed number of replicas in a creation.
    replicas_max: u32,
    /// The lowest number of nodes after a removal.
    nodes_min: Option<u32>,
    /// Whether entries of an earlier leader may be unapplied. The bounds do not cover these entries.
    pub is_incomplete: bool,
}

fn new_leader() -> Problem {
    let message = "the meta group has a new leader, which has not applied all earlier changes yet";
    Problem::not_applied(ErrorCode::Unavailable, message, "repeat this command")
}

impl PendingBounds {
    /// Refuses a creation with more fixed replicas than nodes will remain, or else records it.
    pub fn check_creation(&mut self, directory: &Directory, creation: &Command) -> Option<Problem> {
        let replicas = records::fixed_replicas(creation)?;
        let nodes = directory.topology().lasting_size().min(self.nodes_min.unwrap_or(u32::MAX));
        if replicas > nodes {
            let message =
                format!("replicas = {replicas} needs {replicas} nodes, and only {nodes} nodes will remain");
            let next_step = "use fewer replicas, or add a node first: quorate node add";
            return Some(Problem::not_applied(ErrorCode::InvalidArgument, message, next_step));
        }
        if self.is_incomplete && directory.topology().revision > 0 {
            return Some(new_leader());
        }
        self.replicas_max = self.replicas_max.max(replicas);
        None
    }

    /// Refuses a write of the topology that removes a node which a keyspace needs, or else records it.
    pub fn check_removal(&mut self, directory: &Directory, write: &Command) -> Option<Problem> {
        let (known, written) = (directory.topology(), topology::written_by(write)?);
        // A write that is based on an earlier row ends in a conflict.
        if written.revision < known.revision || written.goal_voters().len() >= known.goal_voters().len() {
            return None;
        }
        let on_voters = directory.values().filter(|keyspace| !keyspace.contract.is_placed());
        let fixed = on_voters.filter_map(|keyspace| keyspace.fixed_replicas);
        let (replicas, nodes) = (fixed.fold(self.replicas_max, u32::max), written.lasting_size());
        if replicas > nodes {
            let message =
                format!("a new keyspace has {replicas} replicas, and only {nodes} nodes would remain");
            let next_step = "add another node first: quorate node add";
            return Some(
                Problem::not_applied(ErrorCode::InvalidArgument, message, next_step)
                    .because(Reason::TooFewNodes),
            );
        }
        if self.is_incomplete {
            return Some(new_leader());
        }
        self.nodes_min = Some(nodes.min(self.nodes_min.unwrap_or(u32::MAX)));
        None
    }
}
