//! The state that a node publishes after its rounds. Reading it needs no request, and it has no data of clients.

use std::{collections::BTreeMap, sync::Arc, time::Instant};

use node::NodeStatus;
use tokio::sync::watch;
use types::{Contract, GroupId, Topology};

use super::{
    clock::AgreedClock,
    degradation::Degradation,
    leadership::Leadership,
    rounds::{Contracts, Facts, Leaderless, RESHARD_OPENS_WITHIN, ReshardPhase},
};
use crate::{liveness::Liveness, replica::ReplicaView, timeline::Timeline};

/// The contracts, leaders and records that a running node knows. Clones share them.
#[derive(Clone, Debug)]
pub struct NodeView {
    pub(super) facts: watch::Receiver<Facts>,
    pub(super) contracts: watch::Receiver<Contracts>,
    pub(super) topology: watch::Receiver<Arc<Topology>>,
    pub(super) leaderless: watch::Receiver<Leaderless>,
    pub(super) is_slowing: watch::Receiver<bool>,
    pub(super) degradation: Degradation,
    pub(super) leadership: Leadership,
    pub(super) liveness: Liveness,
    pub(super) timeline: Timeline,
    pub(super) clock: AgreedClock,
}

impl NodeView {
    /// A keyspace's contract in this node's replica of the catalog.
    pub fn contract(&self, keyspace: &str) -> Option<Contract> {
        self.contracts.borrow().contracts.get(keyspace).copied()
    }

    /// The contracts of all keyspaces in this node's replica of the catalog.
    pub fn contracts(&self) -> BTreeMap<String, Contract> {
        self.contracts.borrow().contracts.clone()
    }

    /// The number above which a keyspace's revisions begin.
    pub fn revisions_from(&self, keyspace: &str) -> u64 {
        self.contracts.borrow().revisions_from.get(keyspace).copied().unwrap_or(0)
    }

    /// The group that identifies a keyspace's data across reshards, given the group of its first shard.
    pub fn origin(&self, first: GroupId) -> GroupId {
        self.contracts.borrow().origins.get(&first).copied().unwrap_or(first)
    }

    /// The group of a keyspace's first shard. It changes with the number of shards.
    pub fn first_group(&self, keyspace: &str) -> Option<types::GroupId> {
        self.contracts.borrow().first_groups.get(keyspace).copied()
    }

    fn reshard_phase(&self, keyspace: &str) -> Option<ReshardPhase> {
        let phase = self.contracts.borrow().reshards.get(keyspace).copied();
        phase
            .filter(|phase| !matches!(phase, ReshardPhase::Ended(at) if at.elapsed() >= RESHARD_OPENS_WITHIN))
    }

    /// Whether a keyspace has a successor that needs its pause.
    pub fn is_pausing(&self, keyspace: &str) -> bool {
        self.reshard_phase(keyspace) == Some(ReshardPhase::Pausing)
    }

    /// Whether a keyspace is pausing, or had a successor a moment ago.
    pub fn is_probably_paused(&self, keyspace: &str) -> bool {
        self.reshard_phase(keyspace).is_some_and(|phase| phase != ReshardPhase::Copying)
    }

    /// Whether a keyspace has a successor, or had one a moment ago. This node may learn late that the pause has begun.
    pub fn may_be_paused(&self, keyspace: &str) -> bool {
        self.reshard_phase(keyspace).is_some()
    }

    /// The part of each period in which a reshard lets a keyspace's writes wait, in milliseconds.
    pub fn write_delay_ms(&self, keyspace: &str) -> Option<u64> {
        self.contracts.borrow().slowing.get(keyspace).copied().filter(|_| *self.is_slowing.borrow())
    }

    /// Waits until the contracts may have changed. Returns false once the node has stopped.
    pub async fn contracts_changed(&mut self) -> bool {
        self.contracts.changed().await.is_ok()
    }

    /// The cluster's version in this node's replica of the catalog. Requests may use formats up to it.
    pub fn cluster_version(&self) -> u32 {
        self.contracts.borrow().cluster_version
    }

    /// The cluster's nodes in this node's replica of the catalog. A node that joins may be missing from them.
    pub fn topology(&self) -> &watch::Receiver<Arc<Topology>> {
        &self.topology
    }

    /// Whether a keyspace has had no leader for so long that clients should stop waiting for events at this node.
    pub fn is_leaderless(&self, keyspace: &str) -> bool {
        self.lacks_leader(keyspace, None)
    }

    /// Like [`NodeView::is_leaderless`], for the only shard that a client needs; `None` stands for all.
    pub fn lacks_leader(&self, keyspace: &str, shard: Option<u32>) -> bool {
        has_shard(&self.leaderless.borrow(), keyspace, shard)
    }

    /// This node's replicas of a keyspace by their shards, except those that a move adds or removes.
    pub fn own_replicas(&self, status: &NodeStatus, keyspace: &str) -> BTreeMap<u32, ReplicaView> {
        let is_data = self.topology.borrow().is_data(status.node);
        let contract = self.contract(keyspace).filter(|contract| contract.is_placed() || !is_data);
        (0..contract.map_or(0, |contract| contract.shards))
            .filter(|shard| status.remote_shard(keyspace, *shard).is_none())
            .filter_map(|shard| Some((shard, ReplicaView::of(status, keyspace, shard)?)))
            .collect()
    }

    /// Completes once [`NodeView::lacks_leader`] holds.
    pub fn leader_lost(&self, keyspace: &str, shard: Option<u32>) -> impl Future<Output = ()> + Send + use<> {
        let (mut leaderless, keyspace) = (self.leaderless.clone(), keyspace.to_owned());
        async move {
            let lost =
                leaderless.wait_for(|leaderless| has_shard(leaderless, &keyspace, shard)).await.is_ok();
            if !lost {
                // The node has stopped, which clients notice in another way.
                std::future::pending::<()>().await;
            }
        }
    }

    /// A sentence for each of the node's threads that has stopped; empty if the node is alive.
    pub fn stalls(&self) -> Vec<String> {
        self.liveness.stalls(Instant::now())
    }

    /// Milliseconds since the Unix epoch, corrected if a majority of the members disagree with this machine's clock.
    pub fn wall_ms(&self) -> u64 {
        self.clock.wall_ms()
    }

    /// A time of day that a majority of the members' clocks has reached, or the same clock until they are measured.
    pub fn reached_wall_ms(&self) -> u64 {
        self.clock.reached_wall_ms()
    }

    /// The same clock in microseconds. Each reading differs from the others, and from those of Redis programs.
    pub fn unique_wall_us(&self) -> u64 {
        node::TimeSource::unique_us(&self.clock)
    }

    /// The degraded replicas of this node.
    pub fn degradation(&self) -> &Degradation {
        &self.degradation
    }

    /// The terms and leaders that this node knows.
    pub fn leadership(&self) -> &Leadership {
        &self.leadership
    }

    /// Records of the client APIs in the meta group, as this node's replica has them.
    pub fn facts(&self) -> &watch::Receiver<Facts> {
        &self.facts
    }
}

fn has_shard(leaderless: &Leaderless, keyspace: &str, shard: Option<u32>) -> bool {
    leaderless.get(keyspace).is_some_and(|shards| shard.is_none_or(|shard| shards.contains(&shard)))
}
