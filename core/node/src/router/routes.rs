//! The leaders of the Raft shards that this node may have to serve without a replica: placed shards, and all shards on
//! a data node (`core/node/PLACEMENT.md`).

use std::collections::{BTreeMap, BTreeSet};

use types::{GroupId, NodeId, Now};

use crate::request::{FORWARD_TIMEOUT_MS_MAX, forwards_seen::ReplicaForwards};

/// Interval at which all routes are checked, in milliseconds. A new leader does not wait for it.
const SWEEP_EVERY_MS: u64 = 250;

#[derive(Debug, Default)]
pub(crate) struct Routes {
    shards: BTreeMap<GroupId, Route>,
    /// The remote shards without a leader, each with the time at which it lost the leader.
    without_leader: BTreeMap<GroupId, u64>,
    /// Shards whose route may have changed.
    due: BTreeSet<GroupId>,
    sweep_at_ms: u64,
    /// The forwards to replicas that have left, and the time until which a sender may wait for their answers.
    left: BTreeMap<GroupId, (ReplicaForwards, u64)>,
}

/// This node's knowledge of one shard.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Route {
    /// Whether no replica serves the shard here.
    pub is_remote: bool,
    /// The leader, and its term.
    pub leader: Option<(NodeId, u64)>,
    /// Whether the driver's last event about the shard names this leader.
    pub is_reported: bool,
    /// Highest index in the answers that this node has relayed.
    pub relayed_index: u64,
}

impl Routes {
    pub fn get(&self, group: GroupId) -> Option<Route> {
        self.shards.get(&group).copied()
    }

    pub fn is_remote(&self, group: GroupId) -> bool {
        self.get(group).is_some_and(|route| route.is_remote)
    }

    /// Records a shard's present route, which the caller reports. Returns the route before.
    pub fn set(&mut self, now: Now, group: GroupId, is_remote: bool, leader: Option<(NodeId, u64)>) -> Route {
        if is_remote && leader.is_none() {
            self.without_leader.entry(group).or_insert(now.mono_ms);
        } else {
            self.without_leader.remove(&group);
        }
        let route = self.shards.entry(group).or_default();
        let before = *route;
        *route = Route { is_remote, leader, is_reported: true, ..before };
        before
    }

    /// Notes that a replica has reported its own view of the leader, or has stopped.
    pub fn on_replica_changed(&mut self, group: GroupId) {
        if let Some(route) = self.shards.get_mut(&group) {
            route.is_reported = false;
            self.due.insert(group);
        }
    }

    pub(super) fn on_relayed(&mut self, group: GroupId, index: u64) {
        if let Some(route) = self.shards.get_mut(&group) {
            route.relayed_index = route.relayed_index.max(index);
        }
    }

    pub fn take_due(&mut self) -> BTreeSet<GroupId> {
        std::mem::take(&mut self.due)
    }

    /// Makes the next sweep due, since the keyspaces or their placements have changed.
    pub fn hasten_sweep(&mut self) {
        self.sweep_at_ms = 0;
    }

    pub fn has_due(&self) -> bool {
        !self.due.is_empty()
    }

    pub fn is_sweep_due(&self, now: Now) -> bool {
        now.mono_ms >= self.sweep_at_ms
    }

    /// Keeps only the routes of these shards, and makes them due.
    pub fn sweep(&mut self, now: Now, shards: BTreeSet<GroupId>) {
        self.sweep_at_ms = now.mono_ms + SWEEP_EVERY_MS;
        self.shards.retain(|group, _| shards.contains(group));
        self.without_leader.retain(|group, _| shards.contains(group));
        self.left.retain(|_, (_, until_ms)| now.mono_ms < *until_ms);
        self.due = shards;
    }

    /// Time for which a remote shard has had no leader.
    pub fn no_leader_ms(&self, now: Now, group: GroupId) -> Option<u64> {
        self.without_leader.get(&group).map(|since_ms| now.mono_ms.saturating_sub(*since_ms))
    }

    /// The remote shards that have had no leader for `limit_ms`.
    pub fn without_leader(&self, now: Now, limit_ms: u64) -> BTreeSet<GroupId> {
        let lost = self.without_leader.iter().filter(|(_, since_ms)| now.mono_ms >= **since_ms + limit_ms);
        lost.map(|(group, _)| *group).collect()
    }

    /// Keeps the forwards that a leaving replica has seen.
    pub fn keep_forwards(&mut self, now: Now, group: GroupId, forwards: ReplicaForwards) {
        self.left.insert(group, (forwards, now.mono_ms + FORWARD_TIMEOUT_MS_MAX));
    }

    pub(super) fn forwards_of_left(&mut self, group: GroupId) -> Option<&mut ReplicaForwards> {
        self.left.get_mut(&group).map(|(forwards, _)| forwards)
    }
}
