//! Predictions for balanced keyspaces, whose shards have different replicas, and for nodes without a replica.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use types::{
    NodeId,
    topology::{Conditions, ShardReplicas},
};

use crate::{
    Case, FaultError, Faults, Operation, Plan,
    words::{capital, named},
};

/// The effect of stopped shards on the other shards of their keyspace.
const DEPENDENT_SHARDS: &str = "The other shards depend on a stopped shard: transactions and lists that include it \
    fail, the keys of open transactions that it decides stay unavailable, and leases with keys in it do not end.";

/// The replicas of the least lucky shard that the placer may create: they are in as many zones as possible, and
/// otherwise on the nodes that fail. A node without a zone is its own zone.
pub(crate) fn assumed_replicas(
    count: u32,
    nodes: &BTreeSet<NodeId>,
    zones: &BTreeMap<NodeId, String>,
    faults: &Faults,
) -> Vec<NodeId> {
    let mut chosen: Vec<NodeId> = Vec::new();
    for _ in 0..count {
        let rank = |node: &NodeId| {
            let zone = zones.get(node);
            let neighbours = chosen.iter().filter(|other| zone.is_some() && zones.get(other) == zone).count();
            let cuts = faults.cut.iter().filter(|(one, other)| one == node || other == node).count();
            let links = chosen.iter().filter(|other| faults.links(**other, *node)).count();
            let harm = (faults.destroyed.contains(node), faults.is_down(*node), faults.full.contains(node));
            (neighbours, Reverse(harm), links, Reverse((cuts, faults.slow.get(node).copied())))
        };
        let Some(next) = nodes.iter().copied().filter(|node| !chosen.contains(node)).min_by_key(rank) else {
            break;
        };
        chosen.push(next);
    }
    chosen.sort_unstable();
    chosen
}

impl Case<'_> {
    /// Predicts a balanced keyspace by its weakest shard. The case's replicas are all nodes of the cluster. `shards`
    /// are the keyspace's shards in order, or the one shard that `is_assumed`.
    ///
    /// # Errors
    /// If there is no shard.
    pub fn plan_placed(
        &self,
        shards: &[&ShardReplicas],
        conditions: &Conditions,
        is_assumed: bool,
    ) -> Result<Plan, FaultError> {
        let mut plans = Vec::new();
        for (number, shard) in shards.iter().enumerate() {
            // During a move, each of the two sets needs its majority.
            for set in [&shard.current, &shard.outgoing].into_iter().filter(|set| !set.is_empty()) {
                let replicas: BTreeSet<NodeId> = set.iter().copied().collect();
                let delay_ms: u64 = set.iter().filter_map(|node| self.faults.slow.get(node)).sum();
                let plan = Case { replicas: &replicas, ..self.clone() }.plan_shard(shard, conditions)?;
                plans.push((number, (conditions.health(shard).service, Reverse(delay_ms)), plan));
            }
        }
        let weakest = plans.into_iter().min_by_key(|(_, (service, delay), Plan { budget, led, .. })| {
            (budget.majority, *led, *service, budget.disks, budget.eventual, *delay)
        });
        let (number, _, mut plan) = weakest.ok_or_else(|| {
            FaultError::new("the shards of a balanced keyspace are unknown", "use another node")
        })?;
        // The list of keyspaces has other replicas than the shard.
        plan.nodes
            .iter_mut()
            .for_each(|node| node.answers.retain(|answer| answer.asked != Operation::Keyspaces));
        let nodes = named(&Vec::from_iter(plan.nodes.iter().map(|node| node.node)));
        let scope = match is_assumed {
            true => format!("The plan assumes the least lucky shard that the placer may create, on {nodes}."),
            false => {
                format!(
                    "{} The plan shows the weakest shard, {number}, on {nodes}.",
                    tally(shards, conditions)
                )
            }
        };
        if let Some(verdict) = plan.says.first_mut().filter(|_| is_assumed || shards.len() > 1) {
            verdict.insert_str(0, "For that shard: ");
        }
        plan.says.insert(0, scope);
        let stopped = shards.iter().filter(|shard| conditions.health(shard).service.is_stopped()).count();
        if stopped > 0 && (stopped < shards.len() || is_assumed && self.contract.shards > 1) {
            plan.says.push(DEPENDENT_SHARDS.to_owned());
        }
        plan.add_forwarders(self.replicas, self.faults);
        Ok(plan)
    }
}

fn tally(shards: &[&ShardReplicas], conditions: &Conditions) -> String {
    let stopped =
        shards.iter().enumerate().filter(|(_, shard)| conditions.health(shard).service.is_stopped());
    let stopped: Vec<String> = stopped.map(|(number, _)| number.to_string()).collect();
    match stopped.len() {
        0 => "Every shard keeps its majority.".to_owned(),
        count => format!("The faults stop {count} of {} shards: {}.", shards.len(), stopped.join(", ")),
    }
}

impl Plan {
    /// Describes those of these nodes that run, and have no replica.
    pub fn add_forwarders(&mut self, nodes: &BTreeSet<NodeId>, faults: &Faults) {
        let has_replica = |node: &NodeId| self.nodes.iter().any(|replica| replica.node == *node);
        let running = || self.sides.iter().flatten();
        let reach = |node: &NodeId| running().filter(|replica| faults.links(*node, **replica)).count();
        let others = nodes.iter().copied().filter(|node| !faults.is_down(*node) && !has_replica(node));
        let (cut_off, linked): (Vec<NodeId>, Vec<NodeId>) = others.partition(|node| reach(node) == 0);
        let (whole, partial): (Vec<NodeId>, Vec<NodeId>) =
            linked.into_iter().partition(|node| reach(node) == running().count());
        let outcomes = [
            (whole, "requests are forwarded to the replicas"),
            (
                partial,
                "only some replicas are in reach, and writes and strong reads need a link to the leader",
            ),
            (cut_off, "no replica is in reach, so even eventual reads fail"),
        ];
        for (nodes, outcome) in outcomes.into_iter().filter(|(nodes, _)| !nodes.is_empty()) {
            self.says.push(format!("{}, without a replica: {outcome}.", capital(&named(&nodes))));
        }
    }
}

#[cfg(test)]
mod tests {
    use types::{Contract, GroupId, Timing};

    use super::*;

    fn nodes<T: FromIterator<NodeId>>(numbers: impl IntoIterator<Item = u64>) -> T {
        numbers.into_iter().map(NodeId).collect()
    }

    fn without(lost: &[u64]) -> Plan {
        let contract = Contract::default().resolved(3);
        let shards = [[0, 1, 2], [3, 4, 5]]
            .map(|set| ShardReplicas::settled("orders", GroupId::of_keyspace(1), contract, nodes(set)));
        let faults = Faults { lost: nodes(lost.iter().copied()), ..Faults::default() };
        let case = Case {
            replicas: &nodes(0..6),
            contract,
            leader: None,
            timing: Timing::default(),
            faults: &faults,
        };
        case.plan_placed(&shards.each_ref(), &faults.conditions((0..6).map(NodeId)), false).unwrap()
    }

    #[test]
    fn two_failures_stop_only_the_shard_that_has_both() {
        assert_eq!(without(&[0, 3]).budget.majority, Some(0));
        let plan = without(&[3, 4]);
        assert_eq!(plan.budget.majority, None);
        assert!(plan.says[0].starts_with("The faults stop 1 of 2 shards: 1."), "{:?}", plan.says);
        assert!(plan.says[1].starts_with("For that shard: No node serves"), "{:?}", plan.says);
        let has_dependents = |lost: &[u64]| without(lost).says.iter().any(|line| line == DEPENDENT_SHARDS);
        assert!(has_dependents(&[3, 4]) && !has_dependents(&[0, 3]) && !has_dependents(&[0, 1, 3, 4]));
        assert!(without(&[3, 4, 5]).says.last().unwrap().contains("even eventual reads fail"));
    }

    #[test]
    fn an_assumed_shard_survives_the_loss_of_one_zone_of_three_but_not_of_two() {
        let lost_replicas = |zones: u64| {
            let faults = Faults { lost: nodes((0..6).filter(|node| node % zones == 1)), ..Faults::default() };
            let zones = (0..6).map(|node| (NodeId(node), (node % zones).to_string())).collect();
            let replicas = assumed_replicas(3, &nodes(0..6), &zones, &faults);
            replicas.into_iter().filter(|node| faults.is_down(*node)).count()
        };
        assert_eq!([3, 2].map(lost_replicas), [1, 2]);
    }
}
