//! Notifications from the node's thread about the leaders and replicas of all shards, also those on other nodes.

use std::{
    collections::{BTreeMap, BTreeSet},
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
    /// The group and the holders of each keyspace's shards.
    shards: BTreeMap<String, Vec<(GroupId, Vec<NodeId>)>>,
    leads: BTreeMap<GroupId, Lead>,
    /// The time at which each former leader of a group lost the lead.
    deposed: BTreeMap<GroupId, BTreeMap<NodeId, Instant>>,
}

impl GroupLeads {
    /// After a reshard, each new shard can have keys of every old shard, and so takes over their former leaders.
    fn inherit_former_leaders(&mut self, keyspace: &str, new: &[(GroupId, Vec<NodeId>)]) {
        let first = |shards: &[(GroupId, _)]| shards.first().map(|(group, _)| *group);
        let Some(old) = self.shards.get(keyspace).filter(|old| first(old) != first(new)) else { return };
        let mut former = BTreeMap::new();
        for (group, _) in old {
            let leader =
                self.leads.get(group).and_then(|lead| lead.leader).map(|node| (node, Instant::now()));
            for (node, at) in self.deposed.remove(group).into_iter().flatten().chain(leader) {
                former.entry(node).and_modify(|latest: &mut Instant| *latest = at.max(*latest)).or_insert(at);
            }
        }
        for (group, _) in new {
            self.deposed.entry(*group).or_default().extend(former.clone());
        }
    }
}

impl Leadership {
    /// Follows the node's list of shards.
    pub(super) fn follow(&self, shards: BTreeMap<String, Vec<(GroupId, Vec<NodeId>)>>) {
        let groups: BTreeSet<GroupId> = shards.values().flatten().map(|(group, _)| *group).collect();
        self.0.send_modify(|known| {
            for (keyspace, new) in &shards {
                known.inherit_former_leaders(keyspace, new);
            }
            known.leads.retain(|group, _| groups.contains(group));
            known.deposed.retain(|group, _| groups.contains(group));
            known.shards = shards;
        });
    }

    /// Follows the node's events.
    pub(super) fn note(&self, event: &NodeEvent) {
        let lead = match *event {
            NodeEvent::Role { group, term, leader, .. } | NodeEvent::RemoteLeader { group, term, leader } => {
                Lead { group, term, leader }
            }
            _ => return,
        };
        self.0.send_modify(|known| {
            let former = known.leads.insert(lead.group, lead).and_then(|before| before.leader);
            if let Some(former) = former.filter(|former| Some(*former) != lead.leader) {
                known.deposed.entry(lead.group).or_default().insert(former, Instant::now());
            }
        });
    }

    /// The nodes with a replica of a shard. During a move, these include the old and the new node.
    pub fn replicas(&self, keyspace: &str, shard: u32) -> Vec<NodeId> {
        let known = self.0.borrow();
        let found = known.shards.get(keyspace).and_then(|shards| shards.get(shard as usize));
        found.map(|(_, nodes)| nodes.clone()).unwrap_or_default()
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

    /// The term and leader of a shard; `None` if this node knows no such shard.
    pub fn of_shard(&self, keyspace: &str, shard: u32) -> Option<Lead> {
        let known = self.0.borrow();
        let group = known.shards.get(keyspace)?.get(shard as usize)?.0;
        Some(known.leads.get(&group).copied().unwrap_or(Lead { group, term: 0, leader: None }))
    }

    /// Completes once the group has another term or leader.
    pub async fn ended(&self, lead: Lead) {
        // Waiting cannot fail, since this side has a sender.
        let _ = self.0.subscribe().wait_for(|known| known.leads.get(&lead.group) != Some(&lead)).await;
    }
}
