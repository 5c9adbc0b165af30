//! The nodes' reports of how far they have followed the topology. Heartbeats carry them.

use std::collections::BTreeMap;

use types::{NodeId, topology::NodeReport};
use wire::message::WireReport;

/// The last report of each node, including this one.
#[derive(Debug, Default)]
pub(crate) struct Reports(BTreeMap<NodeId, NodeReport>);

impl Reports {
    /// Records this node's report. Returns whether it differs from the previous one.
    pub fn set_own(&mut self, node: NodeId, report: NodeReport) -> bool {
        // Copied bytes change all the time, and can wait for the next heartbeat.
        self.0
            .insert(node, report)
            .is_none_or(|before| NodeReport { missing_bytes: report.missing_bytes, ..before } != report)
    }

    /// Records the report in a peer's heartbeat.
    pub fn on_heartbeat(&mut self, from: NodeId, report: WireReport) {
        let WireReport {
            revision,
            groups,
            groups_caught_up,
            groups_settled,
            missing_bytes,
            is_pacing,
            has_handed_over,
            is_drained,
        } = report;
        let report = NodeReport {
            revision,
            groups,
            groups_caught_up,
            groups_settled,
            missing_bytes,
            is_pacing,
            has_handed_over,
            is_drained,
        };
        self.0.insert(from, report);
    }

    /// A node's report, for a heartbeat.
    pub fn for_heartbeat(&self, node: NodeId) -> Option<WireReport> {
        let NodeReport {
            revision,
            groups,
            groups_caught_up,
            groups_settled,
            missing_bytes,
            is_pacing,
            has_handed_over,
            is_drained,
        } = *self.0.get(&node)?;
        Some(WireReport {
            revision,
            groups,
            groups_caught_up,
            groups_settled,
            missing_bytes,
            is_pacing,
            has_handed_over,
            is_drained,
        })
    }

    pub fn forget(&mut self, node: NodeId) {
        self.0.remove(&node);
    }

    /// The reports of some nodes.
    pub fn of(&self, nodes: impl Iterator<Item = NodeId>) -> BTreeMap<NodeId, NodeReport> {
        nodes.filter_map(|node| Some((node, *self.0.get(&node)?))).collect()
    }
}
