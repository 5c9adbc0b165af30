//! The planner's inputs for a whole cluster, and its plans for all keyspaces.

use std::collections::{BTreeMap, BTreeSet};

use planner::{Case, FaultError, Faults, Plan};
use quorate_api::{
    nodes::{Membership, NodesInDetail, ShardPlacement},
    status::{self as api, Status},
};
use types::{
    Contract, GroupId, NodeId, Timing,
    contract::{OnPartition, Replication},
    topology::ShardReplicas,
};

use crate::{newest_meta, suspects};

/// The cluster that the faults are applied to, running or described.
#[derive(Debug, Default)]
pub struct Cluster {
    /// The voters.
    pub nodes: BTreeSet<NodeId>,
    /// The other members, which count for no quorum.
    pub learners: BTreeSet<NodeId>,
    /// The contract of each keyspace.
    pub contracts: BTreeMap<String, Contract>,
    /// The leader of each keyspace. A keyspace is missing if its leader is unknown or its shards have several
    /// leaders.
    pub leaders: BTreeMap<String, NodeId>,
    /// The nodes' timing.
    pub timing: Timing,
    /// Nodes that their leaders do not hear. If there is no leader, the nodes that no responding node hears.
    pub silent: BTreeSet<NodeId>,
    /// The replicas of each shard; empty if they are unknown.
    pub shards: Vec<ShardReplicas>,
}

/// The plans for the keyspaces of a cluster, sorted by name.
#[derive(Debug, Default)]
pub struct Plans {
    /// Each supported keyspace with its plan.
    pub planned: Vec<(String, Plan)>,
    /// The leaderless keyspaces that have replicas on only some nodes, or `on_partition = reject`.
    pub not_planned: Vec<String>,
}

impl Cluster {
    /// Describes a running cluster by the current statuses of its nodes. Without a status, the cluster has no nodes.
    pub fn running(statuses: &[&Status], contracts: BTreeMap<String, Contract>) -> Cluster {
        let Some(any) = statuses.first() else { return Cluster { contracts, ..Cluster::default() } };
        let members = any.members.iter().map(|member| NodeId(member.node));
        let voters = newest_meta(statuses.iter().copied())
            .map(|meta| &meta.voters)
            .filter(|voters| !voters.is_empty());
        let nodes: BTreeSet<NodeId> = match voters {
            Some(voters) => voters.iter().copied().map(NodeId).collect(),
            None => members.clone().collect(),
        };
        let learners = members.filter(|node| !nodes.contains(node)).collect();
        let api::Timing { tick_ms, heartbeat_ticks, election_ticks, no_quorum_after_ms } = any.timing;
        let timing = Timing { tick_ms, heartbeat_ticks, election_ticks, no_quorum_after_ms };
        let led = led_groups(statuses);
        let leaders = led.values().fold(BTreeMap::<String, BTreeSet<NodeId>>::new(), |mut leaders, group| {
            leaders.entry(group.keyspace.clone()).or_default().insert(group.leader);
            leaders
        });
        // Different nodes may lead the shards of a keyspace; then its leader counts as unknown.
        let one = |(name, leaders): (String, BTreeSet<NodeId>)| match leaders.len() {
            1 => leaders.first().map(|leader| (name, *leader)),
            _ => None,
        };
        // A new leader has not yet heard from every follower, so a node that leads another group is not silent.
        let leads = |node: &NodeId| led.values().any(|group| group.leader == *node);
        let silent = led.values().flat_map(|group| group.silent.iter().copied());
        let silent = match led.is_empty() {
            true => nodes
                .iter()
                .copied()
                .filter(|node| statuses.iter().all(|status| suspects(status, node.0)))
                .collect(),
            false => silent.filter(|node| nodes.contains(node) && !leads(node)).collect(),
        };
        let leaders =
            leaders.into_iter().filter_map(one).filter(|(_, leader)| nodes.contains(leader)).collect();
        Cluster { nodes, learners, contracts, leaders, timing, silent, shards: Vec::new() }
    }

    /// Takes the shards from a node's list. The cluster's own groups use Raft, as the default contract does.
    pub fn set_shards(&mut self, listed: &NodesInDetail) {
        let nodes = |numbers: &[u64]| numbers.iter().copied().map(NodeId).collect();
        let lost = listed.cluster.nodes.iter().filter(|node| node.membership == Membership::Lost);
        let replicas = |shard: &ShardPlacement| ShardReplicas {
            keyspace: shard.keyspace.clone(),
            group: GroupId(shard.group),
            contract: self.contracts.get(&shard.keyspace).copied().unwrap_or_default(),
            fixed_replicas: shard.fixed_replicas,
            current: nodes(&shard.current),
            outgoing: nodes(&shard.outgoing),
            former: nodes(&shard.former),
            lost: lost.clone().map(|node| NodeId(node.node)).collect(),
            is_recovering: shard.recovering,
        };
        self.shards = listed.shards.iter().map(replicas).collect();
    }

    /// The [exceptions](planner::shard_risks) to the plans of the keyspaces.
    pub fn shard_risks(&self, faults: &Faults) -> Vec<String> {
        let planned = self.shards.iter().filter(|shard| self.contracts.contains_key(&shard.keyspace));
        planner::shard_risks(&Vec::from_iter(planned.cloned()), &self.nodes, faults)
    }

    /// Adds the nodes that are silent already to the lost nodes.
    pub fn add_silent(&self, faults: &mut Faults) {
        let silent: Vec<NodeId> = self.silent.iter().copied().filter(|node| !faults.is_down(*node)).collect();
        faults.lost.extend(silent);
        faults.slow.retain(|node, _| !self.silent.contains(node));
    }

    /// Predicts each keyspace under faults of the voters.
    ///
    /// # Errors
    /// If the faults or a contract do not match the voters.
    pub fn plans(&self, faults: &Faults) -> Result<Plans, FaultError> {
        let mut plans = Plans::default();
        for (name, contract) in &self.contracts {
            match self.is_planned(contract) {
                true => plans.planned.push((name.clone(), self.plan(name, contract, faults)?)),
                false => plans.not_planned.push(name.clone()),
            }
        }
        Ok(plans)
    }

    fn is_planned(&self, contract: &Contract) -> bool {
        let everywhere = contract.replicas.is_none_or(|replicas| replicas as usize >= self.nodes.len());
        everywhere
            && (contract.replication != Replication::Leaderless
                || contract.on_partition == OnPartition::Accept)
    }

    fn plan(&self, name: &str, contract: &Contract, faults: &Faults) -> Result<Plan, FaultError> {
        let count = self.nodes.len() as u32;
        contract.check(count).map_err(|refusal| FaultError {
            message: format!("keyspace {name}: {}", refusal.reason),
            next_step: format!("nearest valid contract: {}", refusal.changes.join(", ")),
        })?;
        if let Some(unsupported) = contract.unsupported(count) {
            let message = format!("keyspace {name}: {unsupported}");
            return Err(FaultError { message, next_step: "use a supported contract".to_owned() });
        }
        let case = Case {
            replicas: &self.nodes,
            contract: contract.resolved(count),
            leader: self.leaders.get(name).copied(),
            timing: self.timing,
            faults,
        };
        case.plan()
    }
}

/// A group, as its leader describes it.
#[derive(Debug)]
struct LedGroup {
    keyspace: String,
    term: u64,
    leader: NodeId,
    silent: Vec<NodeId>,
}

/// Returns each group with an answering leader; of several leaders, the one of the highest term.
fn led_groups(statuses: &[&Status]) -> BTreeMap<u64, LedGroup> {
    let mut led: BTreeMap<u64, LedGroup> = BTreeMap::new();
    for status in statuses {
        let leader = NodeId(status.node);
        for group in &status.groups {
            if group.role != "leader" || led.get(&group.group).is_some_and(|known| known.term > group.term) {
                continue;
            }
            let silent = group.replicas.iter().filter(|replica| !replica.recent_active);
            let silent = silent.map(|replica| NodeId(replica.node)).filter(|node| *node != leader).collect();
            led.insert(
                group.group,
                LedGroup { keyspace: group.keyspace.clone(), term: group.term, leader, silent },
            );
        }
    }
    led
}
