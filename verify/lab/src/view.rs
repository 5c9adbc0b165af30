//! The statuses of all nodes at one moment, and what follows from them: leaders, and whether the cluster has settled.
//! An `Err` in this module says in words what is still missing.

use std::collections::{BTreeMap, BTreeSet};

use quorate_api::{replicas::GroupStatus, status::Status};

/// The cluster as the supervisor sees it, past all faults of the links.
#[derive(Clone, Debug, Default)]
pub struct ClusterView {
    /// The status of each node; `None` if the node did not respond.
    pub statuses: Vec<Option<Status>>,
    /// The directions of links that are cut.
    pub cuts: BTreeSet<(usize, usize)>,
}

impl ClusterView {
    /// The nodes that responded.
    pub fn running(&self) -> impl Iterator<Item = (usize, &Status)> {
        self.statuses.iter().enumerate().filter_map(|(node, status)| Some((node, status.as_ref()?)))
    }

    /// The Raft replicas of all running nodes.
    fn replicas(&self) -> impl Iterator<Item = (usize, &GroupStatus)> {
        self.running().flat_map(|(node, status)| status.groups.iter().map(move |replica| (node, replica)))
    }

    /// Whether a keyspace uses Raft; `None` if no running node has the keyspace.
    pub fn uses_raft(&self, keyspace: &str) -> Option<bool> {
        if self.replicas().any(|(_, replica)| replica.keyspace == keyspace) {
            return Some(true);
        }
        let has_replica = |status: &Status| {
            status.leaderless.iter().any(|replica| replica.keyspace == keyspace)
                || status.paxos.iter().any(|replica| replica.keyspace == keyspace)
        };
        self.running().any(|(_, status)| has_replica(status)).then_some(false)
    }

    /// The leader of a keyspace's first shard, with its term.
    pub fn leader(&self, keyspace: &str) -> Result<(usize, u64), String> {
        let shard = self.replicas().find(|(_, replica)| replica.keyspace == keyspace && replica.shard == 0);
        let leader = shard.and_then(|(_, replica)| self.leader_of(replica.group));
        leader.map(|(node, replica)| (node, replica.term)).ok_or_else(|| format!("{keyspace} has no leader"))
    }

    /// The [leader](Self::leader) of each Raft keyspace.
    pub fn leaders(&self) -> BTreeMap<String, Option<usize>> {
        let names: BTreeSet<&String> = self.replicas().map(|(_, replica)| &replica.keyspace).collect();
        names.into_iter().map(|name| (name.clone(), self.leader(name).ok().map(|(node, _)| node))).collect()
    }

    /// The leader that a majority follows. A follower behind a cut link does not count, although it names its old
    /// leader until its election timeout.
    fn leader_of(&self, group: u64) -> Option<(usize, &GroupStatus)> {
        let replicas = || self.replicas().filter(move |(_, replica)| replica.group == group);
        replicas().filter(|(_, replica)| replica.role == "leader").find(|&(leader, leading)| {
            let followers = replicas().filter(|&(node, replica)| {
                let is_cut = self.cuts.contains(&(leader, node)) || self.cuts.contains(&(node, leader));
                !is_cut && replica.term == leading.term && replica.leader == Some(leader as u64)
            });
            followers.count() > self.statuses.len() / 2
        })
    }

    /// Whether a node serves a keyspace without a majority.
    pub fn is_degraded(&self, node: usize, keyspace: &str) -> bool {
        self.replicas().any(|(holder, replica)| {
            let is_degraded = replica.provisional.as_ref().is_some_and(|state| state.degraded.is_some());
            holder == node && replica.keyspace == keyspace && is_degraded
        })
    }

    /// Checks that every node serves every keyspace under the same leader, and has no provisional writes left.
    pub fn serves(&self) -> Result<(), String> {
        if let Some(node) = self.statuses.iter().position(Option::is_none) {
            return Err(format!("node {node} does not respond"));
        }
        if let Some((from, to)) = self.cuts.first() {
            return Err(format!("the link from node {from} to node {to} is cut"));
        }
        if let Some((node, _)) = self.running().find(|(_, status)| !status.ready) {
            return Err(format!("node {node} is not ready"));
        }
        for (node, GroupStatus { group, keyspace, leader: followed, provisional, .. }) in self.replicas() {
            let (leader, _) = self.leader_of(*group).ok_or_else(|| format!("{keyspace} has no leader"))?;
            if *followed != Some(leader as u64) {
                return Err(format!("node {node} does not follow the leader of {keyspace}"));
            }
            if self.replicas().filter(|(_, replica)| replica.group == *group).count() < self.statuses.len() {
                return Err(format!("a node has no replica of {keyspace}"));
            }
            if provisional.as_ref().is_some_and(|state| state.degraded.is_some() || state.pending > 0) {
                return Err(format!("node {node} is degraded in {keyspace}, or has provisional writes"));
            }
        }
        Ok(())
    }

    /// Checks that the cluster [serves](Self::serves), and that every replica has the writes of an earlier view. The
    /// load never stops, so the replicas are never equal within one view.
    pub fn has_settled_since(&self, earlier: &ClusterView) -> Result<(), String> {
        self.serves()?;
        for (node, replica) in self.replicas() {
            let last_index =
                |view: &ClusterView| view.leader_of(replica.group).map(|(_, leader)| leader.last_index);
            // A new leader may lack uncommitted entries of the earlier leader.
            if Some(replica.applied_index) < last_index(earlier).min(last_index(self)) {
                return Err(format!("node {node} lags in {}", replica.keyspace));
            }
        }
        for (node, status) in self.running() {
            for replica in &status.leaderless {
                let others = earlier.running().flat_map(|(_, status)| &status.leaderless);
                let mut changes =
                    others.filter(|other| other.group == replica.group).flat_map(|other| &other.seen);
                if changes.any(|(origin, count)| replica.seen.get(origin).unwrap_or(&0) < count) {
                    return Err(format!("node {node} lags in {}", replica.keyspace));
                }
            }
        }
        Ok(())
    }
}
