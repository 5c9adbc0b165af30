//! Notifications from the node's thread about the leaders of Raft keyspaces.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use node::NodeEvent;
use tokio::sync::watch;
use types::{GroupId, NodeId};

/// The term and leader of a group, as this node knows them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lead {
    /// The Raft group.
    pub group: GroupId,
    /// The current term.
    pub term: u64,
    /// The leader, if this node knows one.
    pub leader: Option<NodeId>,
}

/// The leaders of all groups. Clones share the state.
#[derive(Clone, Debug, Default)]
pub struct Leadership(watch::Sender<GroupLeads>);

#[derive(Debug, Default)]
struct GroupLeads {
    first_shards: BTreeMap<String, GroupId>,
    leads: BTreeMap<GroupId, Lead>,
    /// The time at which each former leader of a group lost the lead.
    deposed: BTreeMap<GroupId, BTreeMap<NodeId, Instant>>,
}

impl Leadership {
    /// Follows the node's events.
    pub(super) fn note(&self, event: &NodeEvent) {
        match *event {
            NodeEvent::GroupStarted { group, ref keyspace } => self.0.send_modify(|known| {
                known.first_shards.entry(keyspace.clone()).or_insert(group);
            }),
            NodeEvent::GroupStopped { group, .. } => self.0.send_modify(|known| {
                known.first_shards.retain(|_, first| *first != group);
                known.leads.remove(&group);
                known.deposed.remove(&group);
            }),
            NodeEvent::Role { group, term, leader, .. } => self.0.send_modify(|known| {
                let before = known.leads.insert(group, Lead { group, term, leader });
                if let Some(former) =
                    before.and_then(|lead| lead.leader).filter(|former| Some(*former) != leader)
                {
                    known.deposed.entry(group).or_default().insert(former, Instant::now());
                }
            }),
            _ => {}
        }
    }

    /// The term and leader of a keyspace's first shard; `None` if this node has no such replica.
    pub fn of(&self, keyspace: &str) -> Option<Lead> {
        self.of_shard(keyspace, 0)
    }

    /// The leader of one of a keyspace's shards, if this node knows it. The APIs direct their clients by it.
    pub fn leader(&self, keyspace: &str, shard: u32) -> Option<NodeId> {
        self.of_shard(keyspace, shard)?.leader
    }

    /// Whether this node has seen `node` lose the lead of a shard within this time.
    pub fn was_deposed(&self, node: NodeId, keyspace: &str, shard: u32, within: Duration) -> bool {
        let deposed = |lead: Lead| self.0.borrow().deposed.get(&lead.group)?.get(&node).copied();
        self.of_shard(keyspace, shard).and_then(deposed).is_some_and(|at| at.elapsed() < within)
    }

    fn of_shard(&self, keyspace: &str, shard: u32) -> Option<Lead> {
        let known = self.0.borrow();
        let group = known.first_shards.get(keyspace)?.shard(shard);
        Some(known.leads.get(&group).copied().unwrap_or(Lead { group, term: 0, leader: None }))
    }

    /// Completes once the group has another term or leader.
    pub async fn ended(&self, lead: Lead) {
        // Waiting cannot fail, since this side has a sender.
        let _ = self.0.subscribe().wait_for(|known| known.leads.get(&lead.group) != Some(&lead)).await;
    }
}
