//! Degraded nodes, pending writes and differences of each keyspace, from the status of the nodes.

use std::collections::BTreeMap;

use quorate::Degraded;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{notices, words};

/// The state of one keyspace on the nodes that answered.
#[derive(Debug, Default, Serialize)]
pub struct KeyspaceState {
    /// The nodes on which a shard is degraded.
    degraded: BTreeMap<u64, Degraded>,
    /// Number of pending writes on each node that has any. Nodes of one side count the same writes.
    pending: BTreeMap<u64, u64>,
    differences: u64,
    held: u64,
}

/// The state of every keyspace that can have provisional writes.
pub fn of<'a>(statuses: impl IntoIterator<Item = &'a Value>) -> BTreeMap<String, KeyspaceState> {
    let mut states = BTreeMap::<String, KeyspaceState>::new();
    // Differences are replicated, so the most advanced replica of each shard counts.
    let mut newest = BTreeMap::new();
    let number = |value: &Value| value.as_u64().unwrap_or_default();
    for status in statuses {
        let groups = status["groups"].as_array().into_iter().flatten();
        for group in groups.filter(|group| group["provisional"].is_object()) {
            let (name, own) = (group["keyspace"].as_str().unwrap_or_default(), &group["provisional"]);
            let (state, node) = (states.entry(name.to_owned()).or_default(), number(&status["node"]));
            state.degraded.extend(Degraded::deserialize(&own["degraded"]).map(|degraded| (node, degraded)));
            if let pending @ 1.. = number(&own["pending"]) {
                *state.pending.entry(node).or_default() += pending;
            }
            let counts = [&group["applied_index"], &own["differences"], &own["held"]].map(number);
            let known = newest.entry((name, number(&group["shard"]))).or_insert(counts);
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
            .map(|(node, degraded)| format!("node {node} is {}", notices::of_degraded(degraded)));
        let pending = self.pending.iter().map(|(node, count)| {
            let list = words::command(keyspace, "provisional list");
            format!("node {node} has {}; see {list}", words::counted(*count, "pending write"))
        });
        let differences = (self.differences > 0).then(|| {
            let list = words::command(keyspace, "differences");
            format!("{}, {} held; see {list}", words::counted(self.differences, "difference"), self.held)
        });
        degraded.chain(pending).chain(differences).collect()
    }
}
