//! The numbers of removed nodes. A certificate names only a number, so a removed machine could pose as a later node with
//! its number. That number is therefore never given again, and peers refuse it.

use super::{ChangeFacts, Topology, TopologyChange, change::refused};
use crate::Problem;

impl Topology {
    /// Updates the retired numbers, before a change is made.
    pub(super) fn retire(&mut self, change: &TopologyChange, facts: &ChangeFacts) -> Result<(), Problem> {
        match *change {
            TopologyChange::Remove(node, _) | TopologyChange::Replace { node, .. } => {
                // A replacement of the node's disk keeps the number, and a removal withdraws that invitation.
                let is_kept =
                    self.invitations.contains_key(&node) && !matches!(change, TopologyChange::Remove(..));
                if facts.retires_numbers && self.nodes.contains_key(&node) && !is_kept {
                    self.retired.insert(node);
                }
            }
            TopologyChange::Add { node, .. }
            | TopologyChange::AddData { node, .. }
            | TopologyChange::AddStandby { node, .. }
                if self.is_retired(node) =>
            {
                if facts.retires_numbers {
                    return Err(refused(
                        format!(
                            "node {node} was removed, and its machine may still have a certificate for that number"
                        ),
                        format!(
                            "use a new number, such as {}, or set `reuse_node_numbers = true` in the nodes' configuration",
                            self.unused_node()
                        ),
                    ));
                }
                self.retired.remove(&node);
            }
            TopologyChange::CancelRemoval(node) | TopologyChange::ReplaceDisk { node, .. } => {
                self.retired.remove(&node);
            }
            _ => {}
        }
        Ok(())
    }
}
