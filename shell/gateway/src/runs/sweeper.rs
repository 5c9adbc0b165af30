//! The task that sweeps and counts the runs of the keyspaces whose shard 0 this node leads.

use std::{collections::HashMap, time::Duration};

use node::{BackgroundStep, GroupStatus, Options};
use runs::{Counts, Function, Search, SweepCursor};
use tokio::time::{Instant, sleep};
use types::{
    ClusterVersion, ErrorCode, Feature, Problem, Reason, Sharding,
    contract::{Ack, Read, Replication},
};

use super::{FunctionName, Runs, store::NodeStore};
use crate::{
    handle::NodeHandle,
    streams::{FetchBudget, NodeStreams, led},
};

/// Least pause between two rounds over all keyspaces.
const ROUND_PAUSE: Duration = Duration::from_secs(10);
/// That pause as a multiple of the time for counting, which grows with the number of runs.
const PAUSE_FACTOR: u32 = 10;
/// Pause after each keyspace and function, so that thousands of idle ones cost little.
const STEP_PAUSE: Duration = Duration::from_millis(10);
/// Time after which a function with further work lets the other functions have their turn.
const TURN: Duration = Duration::from_secs(10);
/// Time limit of one sweep or count.
const TIME_LIMIT: Duration = Duration::from_secs(30);

/// Runs until it is dropped.
pub(crate) async fn sweep_forever(node: &NodeHandle, budget: &FetchBudget, runs: &Runs) {
    let (node, mut pause) = (&node.unpaced(), ROUND_PAUSE);
    let mut progress = HashMap::new();
    loop {
        sleep(pause).await;
        let mut round = Round {
            node,
            budget,
            runs,
            earlier: progress,
            progress: HashMap::new(),
            counts: Vec::new(),
            counting: Duration::ZERO,
            has_more: false,
        };
        if node.cluster_version().has(Feature::Runs)
            && let Ok(status) = node.status().await
        {
            for group in led(node, &status) {
                round.visit_keyspace(group).await;
            }
        }
        pause = if round.has_more { STEP_PAUSE } else { ROUND_PAUSE.max(PAUSE_FACTOR * round.counting) };
        progress = round.progress;
        runs.metrics.set_counts(round.counts, |keyspace| node.contract(keyspace).is_some());
    }
}

/// One visit of all functions.
struct Round<'a> {
    node: &'a NodeHandle,
    budget: &'a FetchBudget,
    runs: &'a Runs,
    /// The progress after the last round, and after this one. That of a function without a visit is dropped.
    earlier: HashMap<FunctionName, (SweepCursor, Search)>,
    progress: HashMap<FunctionName, (SweepCursor, Search)>,
    counts: Vec<(FunctionName, Counts)>,
    /// The time that the counts have taken.
    counting: Duration,
    has_more: bool,
}

impl Round<'_> {
    async fn visit_keyspace(&mut self, group: &GroupStatus) {
        let contract = self.node.contract(&group.keyspace);
        let Some(contract) = contract.filter(|it| group.shard == 0 && it.replication == Replication::Raft)
        else {
            return;
        };
        let keyspace = (group.keyspace.as_str(), contract.sharding());
        // A strong read would wake the group of every idle keyspace.
        let functions = runs::functions(&self.store(keyspace, Read::Causal)).await;
        for function in self.noted(functions, keyspace.0).unwrap_or_default() {
            let name = (group.keyspace.clone(), function.name.clone());
            let (mut cursor, mut search) = self.earlier.remove(&name).unwrap_or_default();
            let swept = self.sweep(group, keyspace.1, &function, &mut cursor).await;
            self.has_more |= self.noted(swept, keyspace.0).unwrap_or(false);
            self.search(group, keyspace.1, &function.name, &mut search).await;
            self.progress.insert(name.clone(), (cursor, search));
            let began = Instant::now();
            let counts = runs::counts(&self.store(keyspace, Read::Causal), &function.name).await;
            if let Some(counts) = self.noted(counts, keyspace.0) {
                self.counting += began.elapsed();
                self.counts.push((name, counts));
            }
            sleep(STEP_PAUSE).await;
        }
        sleep(STEP_PAUSE).await;
    }

    /// Returns whether work is left after the function's turn.
    async fn sweep(
        &self,
        group: &GroupStatus,
        sharding: Sharding,
        function: &Function,
        cursor: &mut SweepCursor,
    ) -> Result<bool, Problem> {
        let end = Instant::now() + TURN;
        loop {
            let store = self.store((&group.keyspace, sharding), Read::Strong);
            let streams = NodeStreams::of_leader(self.node, self.budget, group);
            let swept = runs::sweep(&store, &streams, function, cursor).await?;
            if !swept.has_more || end <= Instant::now() {
                return Ok(swept.has_more);
            }
        }
    }

    /// Continues the search for lost wakeups.
    async fn search(&self, group: &GroupStatus, sharding: Sharding, function: &str, search: &mut Search) {
        let store = self.store((&group.keyspace, sharding), Read::Strong);
        let streams = NodeStreams::of_leader(self.node, self.budget, group);
        let woken = search.advance(&store, &streams, function).await;
        self.noted(woken, &group.keyspace);
    }

    fn store(&self, keyspace: (&str, Sharding), read: Read) -> NodeStore {
        let options = Options { read: Some(read), ack: Some(Ack::Quorum), ..Options::default() };
        NodeStore::new(self.node, self.runs, keyspace, options, Instant::now() + TIME_LIMIT)
    }

    /// Reports a failure. The next round tries again.
    fn noted<T>(&self, result: Result<T, Problem>, keyspace: &str) -> Option<T> {
        if let Err(problem) = &result
            && is_failure(problem)
        {
            self.node.background_failures().note(BackgroundStep::Runs, Some(keyspace), None, &problem.code);
        }
        result.ok()
    }
}

/// Whether an error has another cause than a client's change, an election or a reshard.
fn is_failure(problem: &Problem) -> bool {
    use ErrorCode::{Conflict, KeyspaceNotFound, NotLeader, StreamNotFound};
    !matches!(problem.code, Conflict | KeyspaceNotFound | NotLeader | StreamNotFound)
        && problem.reason != Reason::Reshard
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_paused_keyspace_is_no_failure() {
        let refusal = Problem::not_applied(ErrorCode::Unavailable, types::phrases::PAUSED, "retry");
        assert!(is_failure(&refusal));
        assert!(!is_failure(&refusal.because(Reason::Reshard)));
    }
}
