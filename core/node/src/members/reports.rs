//! The nodes' reports of how far they have followed the topology and the placements. Heartbeats carry them.

use std::collections::BTreeMap;

use types::{
    GroupId, NodeId,
    topology::{NodeReport, ReplicaReport, StorageReport},
};
use wire::reports::{WireReport, WireStorage, decode_replicas, encode_replicas};

/// Interval at which a node repeats the list of its replicas, in milliseconds.
pub(crate) const LIST_EVERY_MS: u64 = 1_000;

/// The last report of each node, including this one.
#[derive(Debug, Default)]
pub(crate) struct Reports {
    progress: BTreeMap<NodeId, NodeReport>,
    storage: BTreeMap<NodeId, StorageReport>,
    /// Whether the heartbeats of the next poll list this node's replicas.
    is_list_due: bool,
    next_list_ms: u64,
}

impl Reports {
    /// Records this node's report. Returns whether it differs from the previous one.
    pub fn set_own(&mut self, node: NodeId, report: NodeReport) -> bool {
        // Copied bytes change all the time, and can wait for the next heartbeat.
        self.progress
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
        self.progress.insert(from, report);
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
        } = *self.progress.get(&node)?;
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

    /// A node's disk and replicas, as it last reported them.
    pub fn storage(&self, node: NodeId) -> Option<&StorageReport> {
        self.storage.get(&node)
    }

    /// Records this node's disk and replicas. Returns whether all peers need a heartbeat in the next poll.
    pub fn set_own_storage(&mut self, now_ms: u64, node: NodeId, report: StorageReport) -> bool {
        let own = self.storage.entry(node).or_default();
        // Sizes change all the time, and can wait for the next repeat.
        let progress = |replica: &ReplicaReport| ReplicaReport { bytes: 0, ..*replica };
        let has_news = own.replicas.iter().map(progress).ne(report.replicas.iter().map(progress));
        *own = report;
        if has_news || (now_ms >= self.next_list_ms && !own.replicas.is_empty()) {
            (self.is_list_due, self.next_list_ms) = (true, now_ms + LIST_EVERY_MS);
        }
        self.is_list_due
    }

    /// This node's storage, for the heartbeats of one poll.
    pub fn storage_for_heartbeats(&mut self, node: NodeId) -> Option<WireStorage> {
        let StorageReport {
            capacity_bytes,
            free_bytes,
            required_bytes,
            refuses_appends,
            ref refused_snapshots,
            ref replicas,
        } = *self.storage.get(&node)?;
        let has_list = std::mem::take(&mut self.is_list_due) || replicas.is_empty();
        Some(WireStorage {
            capacity_bytes,
            free_bytes,
            required_bytes,
            refuses_appends,
            refused_snapshots: refused_snapshots.iter().map(|group| group.0).collect(),
            replicas: has_list.then(|| encode_replicas(replicas)),
        })
    }

    /// Records the storage in a peer's heartbeat. Returns whether it is valid.
    pub fn on_storage(&mut self, from: NodeId, storage: &WireStorage) -> bool {
        if let Some(list) = &storage.replicas {
            let Some(replicas) = decode_replicas(list) else { return false };
            self.storage.entry(from).or_default().replicas = replicas;
        }
        // A node that starts has not measured its disk yet.
        let is_measured = (storage.capacity_bytes, storage.free_bytes) != (0, 0);
        if let Some(report) = self.storage.get_mut(&from).filter(|_| is_measured) {
            report.required_bytes = storage.required_bytes;
            (report.capacity_bytes, report.free_bytes) = (storage.capacity_bytes, storage.free_bytes);
            report.refuses_appends = storage.refuses_appends;
            report.refused_snapshots = storage.refused_snapshots.iter().copied().map(GroupId).collect();
        }
        true
    }

    pub fn forget(&mut self, node: NodeId) {
        self.progress.remove(&node);
        self.storage.remove(&node);
    }

    /// The reports of some nodes.
    pub fn of(&self, nodes: impl Iterator<Item = NodeId>) -> BTreeMap<NodeId, NodeReport> {
        nodes.filter_map(|node| Some((node, *self.progress.get(&node)?))).collect()
    }
}
