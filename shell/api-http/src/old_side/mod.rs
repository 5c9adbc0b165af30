//! The alarm and the warnings about nodes that a recovery has removed, and that still respond.

pub(crate) mod metrics;

use std::collections::BTreeMap;

use quorate_api::status::{Split, Status};
use tokio::sync::watch;
use types::NodeId;

/// A response at the HTTP address of a removed node.
#[derive(Clone, Debug)]
pub enum Sighting {
    /// The status of the process.
    Status(Box<Status>),
    /// The process at this address shows no status without a credential.
    Denied(String),
}

/// The present sightings, by the number of the removed node. The server keeps them current.
#[derive(Clone, Debug, Default)]
pub struct OldSide(watch::Sender<BTreeMap<NodeId, Sighting>>);

impl OldSide {
    /// Replaces the sighting of a node.
    pub fn set(&self, node: NodeId, sighting: Option<Sighting>) {
        self.0.send_modify(|all| match sighting {
            Some(sighting) => drop(all.insert(node, sighting)),
            None => drop(all.remove(&node)),
        });
    }

    /// The split between the sighted nodes and the node with this status.
    pub(crate) fn split(&self, own: &Status) -> Option<Split> {
        let sightings = self.0.borrow();
        let sighted = sightings.values().filter_map(|sighting| match sighting {
            Sighting::Status(status) => Some(&**status),
            Sighting::Denied(_) => None,
        });
        survey::split::find(&Vec::from_iter(sighted.chain([own])))
    }

    /// The alarm, and a warning for each process that this node cannot judge.
    pub(crate) fn warnings(&self, own: &Status) -> Vec<String> {
        let mut warnings = Vec::from_iter(self.split(own).map(|split| split.message));
        for (node, sighting) in &*self.0.borrow() {
            if let Sighting::Denied(address) = sighting {
                warnings.push(format!(
                    "a process responds at {address}, the address of the removed node {node}, and may accept writes; \
                     stop it, or check it by adding that address to the endpoints of `quorate status`"
                ));
            }
        }
        warnings
    }
}
