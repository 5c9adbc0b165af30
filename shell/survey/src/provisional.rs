//! Degraded nodes, pending writes and differences of each keyspace, from the status of the nodes.

use std::collections::BTreeMap;

use quorate_api::{receipt::Degraded, status::Status};
use serde::Serialize;

use crate::words;

/// The state of one keyspace on the nodes that answered.
#[derive(Debug, Default, Serialize)]
pub struct KeyspaceState {
    /// The nodes on which a shard is degraded.
    pub(crate) degraded: BTreeMap<u64, Degraded>,
    /// Number of pending writes on each node that has any. Nodes of one side count the same writes.
    pub(crate) pending: BTreeMap<u64, u64>,
    pub(crate) differences: u64,
    pub(crate) held: u64,
}

/// The state of every keyspace that can have provisional writes.
pub fn of<'a>(statuses: impl IntoIterator<Item = &'a Status>) -> BTreeMap<String, KeyspaceState> {
    let mut states = BTreeMap::<String, KeyspaceState>::new();
    // Differences are replicated, so the most advanced replica of each shard counts.
    let mut newest = BTreeMap::new();
    for status in statuses {
        for group in &status.groups {
            let Some(own) = &group.provisional else { continue };
            let state = states.entry(group.keyspace.clone()).or_default();
            state.degraded.extend(own.degraded.clone().map(|degraded| (status.node, degraded)));
            if own.pending > 0 {
                *state.pending.entry(status.node).or_default() += own.pending;
            }
            let counts = [group.applied_index, own.differences, own.held];
            let known = newest.entry((&group.keyspace, group.shard)).or_insert(counts);
            *known = counts.max(*known);
        }
    }
    for ((name, _), [_, differences, held]) in newest {
        let state = states.entry(name.to_owned()).or_default();
        (state.differences, state.held) = (state.differences + differences, state.held + held);
    }
    states
}

impl KeyspaceState {
    /// One line for each fact that needs attention.
    pub fn lines(&self, keyspace: &str) -> Vec<String> {
        let degraded = self
            .degraded
            .iter()
            .map(|(node, degraded)| format!("node {node} is {}", words::of_degraded(degraded)));
        let pending = self.pending.iter().map(|(node, count)| {
            let list = words::command(keyspace, "provisional list");
            format!("node {node} has {}; see {list}", words::counted(*count, "pending write"))
        });
        let differences = (self.differences > 0).then(|| {
            let list = words::command(keyspace, "differences");
            format!(
                "{}, {} held; see {list} to undo or acknowledge each",
                words::counted(self.differences, "difference"),
                self.held
            )
        });
        let held = (self.held > 0).then(|| {
            let [apply, refuse] =
                ["provisional apply ID", "provisional refuse ID"].map(|verb| words::command(keyspace, verb));
            format!("{} to decide with {apply} or {refuse}", words::counted(self.held, "held write"))
        });
        degraded.chain(pending).chain(differences).chain(held).collect()
    }
}
