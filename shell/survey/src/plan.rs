//! The planner's inputs for a whole cluster, and its plans for all keyspaces.

use std::collections::{BTreeMap, BTreeSet};

use planner::{Case, FaultError, Faults, Plan};
use quorate_api::{
    nodes::{Membership, Node, Nodes, ShardPlacement},
    status::{self as api, StandbyStatus, Status},
};
use types::{
    Contract, GroupId, NodeId, Timing,
    contract::{Ack, OnPartition, Replication},
    limits::VOTERS_MAX,
    topology::{Conditions, ShardReplicas},
};

use crate::{conditions, disks, hears, newest_meta, standby, suspects, words};

/// The cluster that the faults are applied to, running or described.
#[derive(Debug, Default)]
pub struct Cluster {
    /// The voters.
    pub nodes: BTreeSet<NodeId>,
    /// The other members, which count only for the quorums of balanced keyspaces.
    pub learners: BTreeSet<NodeId>,
    /// The data nodes among the other members.
    pub data_nodes: BTreeSet<NodeId>,
    /// The standby side, whose nodes are among the other members, and count for no quorum.
    pub standby: Option<StandbyStatus>,
    /// The zone of each member that has one.
    pub zones: BTreeMap<NodeId, String>,
    /// Whether the shards of balanced keyspaces are [assumed](Cluster::assume_placement).
    pub is_assumed: bool,
    /// The contract of each keyspace.
    pub contracts: BTreeMap<String, Contract>,
    /// The leader of each keyspace. A keyspace is missing if its leader is unknown or its shards have several
    /// leaders.
    pub leaders: BTreeMap<String, NodeId>,
    /// The nodes' timing.
    pub timing: Timing,
    /// Nodes that their leaders do not hear. If there is no leader, the nodes that no responding node hears.
    pub silent: BTreeSet<NodeId>,
    /// Links between reachable nodes of which one end does not hear the other, the lower number first.
    pub cut: BTreeSet<(NodeId, NodeId)>,
    /// The replicas of each shard; empty if they are unknown.
    pub shards: Vec<ShardReplicas>,
    /// The voters in the log of each Raft group that has a leader. A placement names its voters before its log does.
    pub logged_voters: BTreeMap<GroupId, Vec<NodeId>>,
    /// Nodes whose disks are full already.
    pub full: BTreeSet<NodeId>,
    /// Nodes whose disks have no room for appends to streams.
    pub full_for_appends: BTreeSet<NodeId>,
    /// The voters that lag behind their leaders.
    pub lagging: BTreeSet<(GroupId, NodeId)>,
    /// The keyspaces that a reshard has paused.
    pub paused: BTreeSet<String>,
    /// Whether the cluster is known to have users.
    pub has_users: bool,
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
        let learners: BTreeSet<NodeId> = members.filter(|node| !nodes.contains(node)).collect();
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
        let mut silent: BTreeSet<NodeId> = match led.is_empty() {
            true => nodes
                .iter()
                .copied()
                .filter(|node| statuses.iter().all(|status| suspects(status, node.0)))
                .collect(),
            false => silent.filter(|node| nodes.contains(node) && !leads(node)).collect(),
        };
        let is_up =
            |node: &NodeId| statuses.iter().any(|status| status.node == node.0 || hears(status, node.0));
        if contracts.values().any(Contract::is_placed) {
            silent.extend(learners.iter().filter(|node| !is_up(node)));
        }
        // The responding nodes may lead only some shards of a balanced keyspace.
        let is_whole = |name: &String| contracts.get(name).is_none_or(|it| !it.is_placed() || it.shards == 1);
        let members = statuses.iter().flat_map(|status| &status.members);
        let zones = members.filter_map(|member| Some((NodeId(member.node), member.zone.clone()?))).collect();
        let leaders = leaders
            .into_iter()
            .filter_map(one)
            .filter(|(name, leader)| nodes.contains(leader) && is_whole(name))
            .collect();
        Cluster {
            nodes,
            learners,
            contracts,
            leaders,
            timing,
            silent,
            cut: conditions::gathered(Conditions::default(), statuses).cut,
            zones,
            logged_voters: conditions::voters(statuses),
            full: conditions::full(statuses),
            lagging: conditions::lagging(statuses),
            paused: crate::reshards::paused_keyspaces(statuses.iter().copied()),
            ..Cluster::default()
        }
    }

    /// Describes the cluster once the listed nodes have joined or left. Learners that wait for an operator do not count.
    pub fn after_changes(
        listed: &[Node],
        data_nodes: &[u64],
        contracts: BTreeMap<String, Contract>,
    ) -> Cluster {
        let mut cluster = Cluster { contracts, is_assumed: true, ..Cluster::default() };
        let mut staying = Vec::from_iter(listed.iter().filter(|node| {
            !matches!(node.membership, Membership::Leaving | Membership::Lost)
                && listed.iter().all(|other| other.node == node.node || other.replaces != Some(node.node))
        }));
        staying.sort_by_key(|node| (node.membership != Membership::Voter, node.replaces.is_none()));
        for node in staying {
            let is_data = data_nodes.contains(&node.replaces.unwrap_or(node.node));
            let takes_place = node.replaces.is_some() && !is_data;
            let is_promoted = !is_data && !node.manual_promotion && cluster.nodes.len() < VOTERS_MAX;
            if node.membership == Membership::Voter || takes_place || is_promoted {
                cluster.nodes.insert(NodeId(node.node));
            } else if is_data || !node.manual_promotion {
                cluster.data_nodes.insert(NodeId(node.node));
            }
            cluster.zones.extend(node.zone.clone().map(|zone| (NodeId(node.node), zone)));
        }
        cluster
    }

    /// Takes the data nodes from a list that may also have invited nodes.
    pub fn set_data_nodes(&mut self, listed: &[u64]) {
        self.data_nodes = self.learners.iter().copied().filter(|node| listed.contains(&node.0)).collect();
    }

    /// Takes the standby side, whose nodes the cluster also lists as data nodes. Call it after
    /// [`Cluster::set_data_nodes`].
    pub fn set_standby(&mut self, standby: Option<StandbyStatus>, statuses: &[&Status]) {
        self.standby = standby;
        let standby_nodes = self.standby_nodes();
        self.data_nodes = &self.data_nodes - &standby_nodes;
        // A standby node that has started after the loss of the primary side suspects no voter.
        let has_primary = statuses.iter().any(|status| !standby_nodes.contains(&NodeId(status.node)));
        let judged = if has_primary { standby_nodes } else { self.members() };
        self.silent.extend(judged.into_iter().filter(|node| !standby::is_heard(statuses, node.0)));
    }

    /// The standby nodes, without the voters that a switch has not demoted yet.
    pub fn standby_nodes(&self) -> BTreeSet<NodeId> {
        let listed = self.standby.iter().flat_map(|side| &side.nodes).copied().map(NodeId);
        listed.filter(|node| self.learners.contains(node)).collect()
    }

    /// The sentences about a promotion of the standby side; empty unless the faults take the voters' majority.
    pub fn promotion(&self, faults: &Faults) -> Vec<String> {
        let Some(side) = &self.standby else { return Vec::new() };
        let down = self.members().into_iter().filter(|node| faults.is_down(*node)).map(|node| node.0);
        standby::promotion(side, &self.nodes.iter().map(|node| node.0).collect(), &down.collect())
    }

    /// Takes the shards from a node's list. The cluster's own groups use Raft, as the default contract does.
    pub fn set_shards(&mut self, listed: &Nodes) {
        let nodes = |numbers: &[u64]| numbers.iter().copied().map(NodeId).collect();
        let lost = listed.nodes.iter().filter(|node| node.membership == Membership::Lost);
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

    /// All members.
    pub fn members(&self) -> BTreeSet<NodeId> {
        &self.nodes | &self.learners
    }

    /// Replaces the shards of each balanced keyspace with the [least lucky shard](planner::assumed_placement).
    pub fn assume_placement(&mut self, faults: &Faults) {
        let nodes = &self.nodes | &self.data_nodes;
        self.shards.retain(|shard| !shard.contract.is_placed());
        self.shards.extend(planner::assumed_placement(&self.contracts, &nodes, &self.zones, faults));
        self.is_assumed = true;
    }

    fn meta(&self) -> ShardReplicas {
        let listed = self.shards.iter().find(|shard| shard.group == GroupId::META);
        listed.cloned().unwrap_or_else(|| planner::assumed_meta(&self.nodes))
    }

    fn conditions(&self, faults: &Faults) -> Conditions {
        Conditions {
            lagging: self.lagging.clone(),
            users_in: self.has_users.then(|| self.meta()),
            ..faults.conditions(self.members())
        }
    }

    /// A warning for each zone whose loss would stop shards. An assumed shard is the least lucky one for that zone.
    pub fn zone_warnings(&self) -> Vec<String> {
        let (hosts, mut zones) = (&self.nodes | &self.data_nodes, self.zones.clone());
        zones.retain(|node, _| hosts.contains(node));
        let mut shards = vec![self.meta()];
        if self.is_assumed {
            for zone in BTreeSet::from_iter(zones.values()) {
                let lost = hosts.iter().copied().filter(|node| zones.get(node) == Some(zone)).collect();
                let faults = Faults { lost, ..Faults::default() };
                let on_voters = planner::assumed_shards(&self.contracts, &self.nodes, &faults);
                shards.extend(on_voters.into_iter().filter(|shard| !shard.contract.is_placed()));
                shards.extend(planner::assumed_placement(&self.contracts, &hosts, &zones, &faults));
            }
        } else {
            shards.extend(self.shards.iter().filter(|it| self.contracts.contains_key(&it.keyspace)).cloned());
        }
        Conditions { zones, ..self.conditions(&Faults::default()) }
            .zone_warnings(&shards)
            .into_values()
            .collect()
    }

    /// Adds the nodes of a zone to the lost nodes.
    ///
    /// # Errors
    /// If no node is in the zone.
    pub fn lose_zone(&self, zone: &str, faults: &mut Faults) -> Result<(), FaultError> {
        let known: BTreeSet<&str> = self.zones.values().map(String::as_str).collect();
        if !known.contains(zone) {
            let next_step = match known.is_empty() {
                true => "give the nodes zones, or describe a cluster with --nodes and --zones".to_owned(),
                false => format!("the zones are {}", Vec::from_iter(known).join(", ")),
            };
            return Err(FaultError { message: format!("no node is in zone {zone:?}"), next_step });
        }
        faults.lost.extend(self.zones.iter().filter(|(_, own)| *own == zone).map(|(node, _)| *node));
        Ok(())
    }

    /// The [exceptions](planner::shard_risks) to the plans of the keyspaces.
    pub fn shard_risks(&self, faults: &Faults) -> Vec<String> {
        let planned = self.shards.iter().filter(|shard| self.contracts.contains_key(&shard.keyspace));
        let mut risks = planner::shard_risks(
            &Vec::from_iter(planned.map(|shard| self.unfinished(shard).unwrap_or_else(|| shard.clone()))),
            &self.nodes,
            faults,
            self.has_users,
            self.is_assumed,
        );
        let leaders = &self.nodes | &self.data_nodes;
        let full = self.full_for_appends.intersection(&leaders).filter(|node| !faults.is_down(**node));
        risks.extend(words::refused_appends(&Vec::from_iter(full)));
        risks
    }

    /// The links that are cut already between the voters and data nodes that are not silent.
    pub fn silent_links(&self) -> impl Iterator<Item = (NodeId, NodeId)> {
        let serving = &(&self.nodes | &self.data_nodes) - &self.silent;
        self.cut.iter().copied().filter(move |(one, other)| serving.contains(one) && serving.contains(other))
    }

    /// Adds the nodes that are silent or full already, and the silent links, to the faults.
    pub fn add_present(&self, faults: &mut Faults) {
        faults.full.extend(&self.full & &self.members());
        let silent: Vec<NodeId> = self.silent.iter().copied().filter(|node| !faults.is_down(*node)).collect();
        faults.lost.extend(silent);
        faults.cut.extend(self.silent_links());
        faults.slow.retain(|node, _| !self.silent.contains(node));
    }

    /// Predicts each keyspace under faults of the members.
    ///
    /// # Errors
    /// If the faults or a contract do not match the members.
    pub fn plans(&self, faults: &Faults) -> Result<Plans, FaultError> {
        faults.check(&self.members())?;
        let mut plans = Plans::default();
        for (name, contract) in &self.contracts {
            if !self.is_planned(contract) {
                plans.not_planned.push(name.clone());
                continue;
            }
            let mut plan = self.plan(name, contract, faults)?;
            if self.paused.contains(name) {
                let pause = "A reshard has paused this keyspace, so every request gets UNAVAILABLE. The following \
                             holds for its present shards, if the reshard is cancelled.";
                plan.says.insert(0, pause.to_owned());
            }
            plans.planned.push((name.clone(), plan));
        }
        Ok(plans)
    }

    fn is_planned(&self, contract: &Contract) -> bool {
        let everywhere = contract.replicas.is_none_or(|replicas| replicas as usize >= self.nodes.len());
        (everywhere || contract.is_placed())
            && (contract.replication != Replication::Leaderless
                || contract.on_partition == OnPartition::Accept)
    }

    /// A Raft shard with the voters of its log, while these differ from its goal or from those of the meta group, as
    /// after a recovery.
    fn unfinished(&self, shard: &ShardReplicas) -> Option<ShardReplicas> {
        let logged = self.logged_voters.get(&shard.group).filter(|_| shard.outgoing.is_empty())?;
        let differs = match shard.contract.is_placed() {
            true => {
                logged.len() < shard.current.len() && logged.iter().all(|node| shard.current.contains(node))
            }
            false => {
                logged.len() != self.nodes.len()
                    && self.members().is_superset(&logged.iter().copied().collect())
            }
        };
        differs.then(|| ShardReplicas { current: logged.clone(), ..shard.clone() })
    }

    fn plan(&self, name: &str, contract: &Contract, faults: &Faults) -> Result<Plan, FaultError> {
        // The meta group of a running cluster may still lack voters that the contract counts.
        let is_short = |replicas: &u32| {
            !self.logged_voters.is_empty() && !contract.is_placed() && *replicas as usize > self.nodes.len()
        };
        let present = Contract { replicas: contract.replicas.filter(|it| !is_short(it)), ..*contract };
        let mut plan = self.plan_weakest(name, &present, faults)?;
        let logged = |shard: &ShardReplicas| {
            let voters = self.logged_voters.get(&shard.group).filter(|_| shard.keyspace == name)?;
            (voters.len() < contract.replicas? as usize).then(|| (shard.number(), voters))
        };
        if let Some((number, voters)) = self.shards.iter().filter_map(logged).min_by_key(|(_, it)| it.len()) {
            plan.says.push(format!(
                "Only {} can vote in shard {number} until the other nodes have copied it, so its quorum is {}.",
                words::nodes(voters),
                words::counted(disks::majority(voters.len()) as u64, "disk")
            ));
        }
        Ok(plan)
    }

    fn plan_weakest(&self, name: &str, contract: &Contract, faults: &Faults) -> Result<Plan, FaultError> {
        let serving = &self.nodes | &self.data_nodes;
        let count = if contract.is_placed() { serving.len() } else { self.nodes.len() } as u32;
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
        let conditions = self.conditions(faults);
        let shards = Vec::from_iter(self.shards.iter().filter(|shard| shard.keyspace == name));
        if contract.is_placed() {
            let logged =
                Vec::from_iter(shards.iter().map(|it| self.unfinished(it).unwrap_or_else(|| (*it).clone())));
            let case = Case { replicas: &serving, ..case };
            let mut plan = case.plan_placed(&Vec::from_iter(&logged), &conditions, self.is_assumed)?;
            if !self.has_users && conditions.health(&self.meta()).service.is_stopped() {
                plan.says.push(
                    "The voters have no majority, so no shard is repaired. The plan assumes that there are no users, \
                     not even etcd's: their writes and strong reads would stop (see --users)."
                        .to_owned(),
                );
            }
            return Ok(plan);
        }
        // The finished shards on all voters differ only in their lags. Moves are among the `shard_risks`.
        let on_voters =
            |group| ShardReplicas::settled(name, group, case.contract, self.nodes.iter().copied().collect());
        let shards =
            shards.iter().map(|shard| self.unfinished(shard).unwrap_or_else(|| on_voters(shard.group)));
        let weakest = shards.min_by_key(|shard| {
            let health = conditions.health(&shard.with_ack(Ack::Quorum));
            (health.spare_nodes, !health.awaits_catch_up)
        });
        let weakest = weakest.unwrap_or_else(|| on_voters(GroupId::META));
        let replicas = BTreeSet::from_iter(weakest.current.iter().copied());
        let mut plan = Case { replicas: &replicas, ..case }.plan_shard(&weakest, &conditions)?;
        plan.add_forwarders(&(&serving - &replicas), faults);
        Ok(plan)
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
