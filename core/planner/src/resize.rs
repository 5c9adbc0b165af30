//! Predicts whether a cluster accepts a change of its nodes under given faults. The prediction applies the cluster's
//! own rules, [`Topology::changed`], to each step.

use std::collections::BTreeSet;

use serde::Serialize;
use types::{
    DiskId, ErrorCode, NodeId, Problem, Topology,
    members::is_majority,
    topology::{
        ChangeFacts, Departure, KeyspaceLoss, NodeAddresses, NodeReport, NodeState, ShardReplicas,
        TopologyChange,
    },
};

use crate::{
    FaultError, Faults,
    faults::pair,
    shards::{describe_loss, removal_warnings},
    words::list,
};

/// A change of the nodes. Each added node replaces the removed node at its position. The other additions follow, and
/// then the other removals.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Resize {
    /// The nodes that join.
    pub add: Vec<NodeId>,
    /// The nodes that leave.
    pub remove: Vec<NodeId>,
    /// The present data nodes.
    pub data_nodes: BTreeSet<NodeId>,
}

/// Prediction for a change of the nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ResizePlan {
    /// Whether the cluster would make the whole change.
    pub accepted: bool,
    /// The error of the first step that would be refused.
    pub refusal: Option<Problem>,
    /// The voters after the change; the present voters if a step would be refused.
    pub voters: BTreeSet<NodeId>,
    /// The data nodes at that time.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub data_nodes: BTreeSet<NodeId>,
    /// The prediction as sentences.
    pub says: Vec<String>,
}

impl Resize {
    /// Predicts the change of these voters. `shards` are the shards of all keyspaces.
    ///
    /// # Errors
    /// If a removed node is neither a voter nor a data node, or an added node is.
    pub fn plan(
        &self,
        voters: &BTreeSet<NodeId>,
        faults: &Faults,
        shards: &[ShardReplicas],
    ) -> Result<ResizePlan, FaultError> {
        let data_nodes = self.data_nodes.clone();
        let known = || format!("the voters are {}", list(voters.iter()));
        if let Some(node) =
            self.remove.iter().find(|node| !voters.contains(node) && !data_nodes.contains(node))
        {
            return Err(FaultError::new(
                format!("node {node} is not a voter, and cannot be removed"),
                known(),
            ));
        }
        if let Some(node) = self.add.iter().find(|node| voters.contains(node)) {
            return Err(FaultError::new(format!("node {node} is a voter already"), known()));
        }
        if let Some(node) = self.add.iter().find(|node| data_nodes.contains(node)) {
            return Err(FaultError::new(
                format!("node {node} is a data node already"),
                "add an unused number",
            ));
        }
        let reachable = self.reachable(voters, faults);
        let caught_up = NodeReport { groups: 1, groups_caught_up: 1, ..NodeReport::default() };
        let reports = reachable.iter().map(|node| (*node, caught_up)).collect();
        let facts = ChangeFacts {
            reachable,
            reports,
            full: faults.full.clone(),
            shards: shards.to_vec(),
            ..ChangeFacts::default()
        };
        Ok(match self.topology_after(voters, faults, &facts) {
            Ok(topology) => {
                let [after, data_nodes] = [NodeState::Active, NodeState::Data]
                    .map(|state| BTreeSet::from_iter(topology.in_state(state).map(|replica| replica.node)));
                let mut says = self.describe(&after, &facts.reachable);
                if !data_nodes.is_empty() {
                    says.push(format!("The data nodes become {}.", list(data_nodes.iter())));
                    if after.len() < voters.len() {
                        says.push(
                            "A data node that was added without --data then takes a free vote.".to_owned(),
                        );
                    }
                }
                if !self.add.is_empty()
                    && !faults.full.is_empty()
                    && shards.iter().any(|shard| shard.contract.is_placed())
                {
                    says.push(FULL_DISKS_STAY.to_owned());
                }
                let lost = self.remove.iter().copied().filter(|node| faults.destroyed.contains(node));
                let losses = KeyspaceLoss::of(shards, &Vec::from_iter(lost));
                says.extend((!losses.is_empty()).then(|| "The change needs --accept-data-loss.".to_owned()));
                says.extend(losses.iter().map(describe_loss));
                says.extend(
                    removal_warnings(&topology, &facts).iter().map(|text| format!("Warning: {text}.")),
                );
                ResizePlan { accepted: true, refusal: None, voters: after, data_nodes, says }
            }
            Err(refusal) => {
                let cost = if refusal.code == ErrorCode::NoQuorum { " for lack of a quorum" } else { "" };
                let says = vec![
                    format!("The change would be refused{cost}: {}.", refusal.message),
                    format!("Next: {}.", refusal.next_step),
                ];
                ResizePlan {
                    accepted: false,
                    refusal: Some(refusal),
                    voters: voters.clone(),
                    data_nodes,
                    says,
                }
            }
        })
    }

    /// The nodes that the best connected voter reaches.
    fn reachable(&self, voters: &BTreeSet<NodeId>, faults: &Faults) -> BTreeSet<NodeId> {
        let reached_by = |from: &NodeId| {
            let running = voters
                .iter()
                .chain(&self.add)
                .chain(&self.data_nodes)
                .copied()
                .filter(|node| !faults.is_down(*node));
            running.filter(|node| !faults.cut.contains(&pair(*from, *node))).collect::<BTreeSet<NodeId>>()
        };
        let sides = voters.iter().filter(|node| !faults.is_down(**node)).map(reached_by);
        sides.max_by_key(|side| (side.intersection(voters).count(), side.len())).unwrap_or_default()
    }

    fn topology_after(
        &self,
        voters: &BTreeSet<NodeId>,
        faults: &Faults,
        facts: &ChangeFacts,
    ) -> Result<Topology, Problem> {
        if !is_majority(voters.iter().copied(), |node| facts.reachable.contains(&node)) {
            let message =
                format!("the voters {} have no majority that could record a change", list(voters.iter()));
            let next_step = "restore a majority first; `quorate recover` continues without lost disks";
            return Err(Problem::not_applied(ErrorCode::NoQuorum, message, next_step));
        }
        let founders: Vec<NodeId> = voters.iter().copied().collect();
        let mut topology = Topology::founding(&founders);
        for node in &self.data_nodes {
            topology = joined(&topology, *node, true, facts)?;
        }
        // The operator accepts each risk that a flag can accept.
        let departure = |node: NodeId| Departure {
            is_lost: faults.destroyed.contains(&node),
            accepts_data_loss: true,
            allows_below_three: true,
        };
        let mut leaving = self.remove.iter().copied();
        for &node in &self.add {
            let old = leaving.next();
            let lacks_place = !topology.has_unclaimed_place();
            let is_data = old.map_or(lacks_place, |old| topology.is_data(old));
            let replacement =
                old.map(|old| TopologyChange::Replace { node: old, with: node, departure: departure(old) });
            topology = joined(&topology, node, is_data, facts)?;
            for step in replacement.into_iter().chain((!is_data).then_some(TopologyChange::Promote(node))) {
                topology = topology.changed(&step, facts)?;
            }
        }
        leaving.try_fold(topology, |topology, node| {
            topology.changed(&TopologyChange::Remove(node, departure(node)), facts)
        })
    }

    fn describe(&self, after: &BTreeSet<NodeId>, reachable: &BTreeSet<NodeId>) -> Vec<String> {
        let (count, running) = (after.len(), after.intersection(reachable).count());
        let majority = count / 2 + 1;
        let mut says = vec![format!(
            "The change keeps the quorum of the voters. They become {}; a majority is {majority}, and {} more may fail.",
            list(after.iter()),
            running.saturating_sub(majority)
        )];
        if count < 3 && self.remove.len() > self.add.len() {
            says.push(
                "Fewer than three voters survive no failure, so the removal needs --below-three.".to_owned(),
            );
        } else if count == 2 && self.add.len() > self.remove.len() {
            says.push(
                "A second node stays a learner until a third node joins, or an operator promotes it."
                    .to_owned(),
            );
        } else if count.is_multiple_of(2) {
            says.push(format!("{count} voters survive no more failures than {}.", count - 1));
        }
        says
    }
}

/// The planner knows no sizes, so it cannot say whether new nodes cure full disks.
const FULL_DISKS_STAY: &str = "The plan assumes that the full disks stay full. It ignores the moves of balanced shards to \
                               the new nodes, which free space and can end NO_SPACE.";

/// The topology once a new node has caught up, as a data node or as a learner.
fn joined(
    topology: &Topology,
    node: NodeId,
    is_data: bool,
    facts: &ChangeFacts,
) -> Result<Topology, Problem> {
    let addresses = NodeAddresses { peer: Some(format!("node-{node}:1")), ..NodeAddresses::default() };
    let add = match is_data {
        true => TopologyChange::AddData { node, addresses, invitation: 1 },
        false => TopologyChange::Add { node, addresses, is_learner: true, invitation: 1 },
    };
    let bind = TopologyChange::Bind { node, disk: DiskId([0; 16]), invitation: 1 };
    let mut next = topology.changed(&add, facts)?.changed(&bind, facts)?;
    if is_data {
        next.nodes.entry(node).and_modify(|record| record.state = NodeState::Data);
    }
    Ok(next)
}

#[cfg(test)]
mod tests {
    use types::{Contract, contract::Replication};

    use super::*;

    fn nodes<T: FromIterator<NodeId>>(numbers: &[u64]) -> T {
        numbers.iter().copied().map(NodeId).collect()
    }

    fn plan(voters: &[u64], add: &[u64], remove: &[u64], faults: &Faults) -> ResizePlan {
        Resize { add: nodes(add), remove: nodes(remove), data_nodes: BTreeSet::new() }
            .plan(&nodes(voters), faults, &[])
            .unwrap()
    }

    /// A leaderless keyspace on some of five nodes.
    fn carts(replicas: u32, faults: &Faults) -> Vec<ShardReplicas> {
        let contract = Contract {
            replication: Replication::Leaderless,
            replicas: Some(replicas),
            ..Contract::default()
        };
        crate::assumed_shards(&[("carts".to_owned(), contract)].into(), &nodes(&[0, 1, 2, 3, 4]), faults)
    }

    #[test]
    fn two_lost_disks_of_five_are_judged_for_each_shard() {
        let (five, faults) =
            (nodes(&[0, 1, 2, 3, 4]), Faults { destroyed: nodes(&[1, 2]), ..Faults::default() });
        let shrink = Resize { add: Vec::new(), remove: nodes(&[1, 2]), data_nodes: BTreeSet::new() };
        let says = shrink.plan(&five, &faults, &carts(3, &faults)).unwrap().says.join(" ");
        assert!(says.contains("needs --accept-data-loss. Keyspace carts"), "{says}");
        let mut moving = carts(5, &faults);
        (moving[0].contract.replication, moving[0].fixed_replicas) = (Replication::Paxos, None);
        assert_eq!(shrink.plan(&five, &faults, &moving).unwrap().says.len(), 1);
        assert!(crate::shard_risks(&moving, &five, &faults, false, false).is_empty());
        moving[0].outgoing = nodes(&[0, 1, 2]);
        assert!(shrink.plan(&five, &faults, &moving).unwrap().says[1].contains("quorate recover"));
        assert!(crate::shard_risks(&moving, &five, &faults, false, false)[1].contains("quorate recover"));
    }

    #[test]
    fn an_eighth_node_and_the_successor_of_a_data_node_are_data_nodes() {
        let resize = Resize { add: nodes(&[8, 9]), remove: nodes(&[7]), data_nodes: nodes(&[7]) };
        let seven = nodes(&[0, 1, 2, 3, 4, 5, 6]);
        let plan = resize.plan(&seven, &Faults::default(), &[]).unwrap();
        assert_eq!((plan.voters, plan.data_nodes), (seven, nodes(&[8, 9])), "{:?}", plan.says);
    }

    #[test]
    fn a_plan_for_a_full_cluster_says_that_it_ignores_the_moves() {
        let (three, full) = (nodes(&[0, 1, 2]), Faults { full: nodes(&[0, 1]), ..Faults::default() });
        let contract = Contract { placement: types::contract::Placement::Balanced, ..Contract::default() };
        let shards =
            [ShardReplicas::settled("big", types::GroupId::of_keyspace(1), contract, nodes(&[0, 1, 2]))];
        let grow = Resize { add: nodes(&[3]), remove: Vec::new(), data_nodes: BTreeSet::new() };
        let says_so =
            |faults| grow.plan(&three, &faults, &shards).unwrap().says.iter().any(|it| it == FULL_DISKS_STAY);
        assert_eq!([full, Faults::default()].map(says_so), [true, false]);
    }

    #[test]
    fn the_risks_name_each_keyspace_that_stops_with_the_voters() {
        let shards = [("default", [0, 1, 2]), ("orders", [2, 3, 4])].map(|(name, set)| {
            ShardReplicas::settled(name, types::GroupId::of_keyspace(1), Contract::default(), nodes(&set))
        });
        let faults = Faults { lost: nodes(&[0, 1]), ..Faults::default() };
        let risks = |has_users| crate::shard_risks(&shards, &nodes(&[0, 1, 2]), &faults, has_users, false);
        assert!(risks(false).is_empty());
        assert!(risks(true)[0].starts_with("Shards of default have no quorum"));
        assert!(risks(true)[1].starts_with("Shards of orders stop even with a quorum"));
    }

    fn code(plan: &ResizePlan) -> Option<ErrorCode> {
        plan.refusal.as_ref().map(|refusal| refusal.code)
    }

    #[test]
    fn a_running_node_is_not_removed_while_the_quorum_needs_it() {
        let down = Faults { lost: nodes(&[1]), ..Faults::default() };
        let mut cut = Faults::default();
        cut.split("0,2/1").unwrap();
        for faults in [down, cut] {
            let refused = plan(&[0, 1, 2], &[], &[2], &faults);
            assert_eq!((code(&refused), refused.voters), (Some(ErrorCode::NoQuorum), nodes(&[0, 1, 2])));
            assert_eq!(plan(&[0, 1, 2], &[3], &[2], &faults).voters, nodes(&[0, 1, 3]));
        }
    }

    #[test]
    fn only_a_destroyed_node_leaves_without_handing_over() {
        let lost = Faults { lost: nodes(&[3]), ..Faults::default() };
        assert_eq!(code(&plan(&[0, 1, 2, 3], &[], &[3], &lost)), Some(ErrorCode::InvalidArgument));
        let destroyed = Faults { destroyed: nodes(&[3]), ..Faults::default() };
        assert_eq!(plan(&[0, 1, 2, 3], &[], &[3], &destroyed).voters, nodes(&[0, 1, 2]));
    }

    #[test]
    fn no_change_is_recorded_without_a_majority() {
        let destroyed = Faults { destroyed: nodes(&[1, 2]), ..Faults::default() };
        assert_eq!(code(&plan(&[0, 1, 2], &[], &[1, 2], &destroyed)), Some(ErrorCode::NoQuorum));
    }

    #[test]
    fn limits_of_the_cluster_and_of_its_keyspaces_apply() {
        let (none, seven) = (Faults::default(), [0, 1, 2, 3, 4, 5, 6]);
        assert!(plan(&[0], &[1, 2], &[], &none).accepted);
        assert!(plan(&[0, 1, 2], &[], &[2], &none).says[1].contains("--below-three"));
        assert!(
            plan(&seven, &[7], &[], &none).voters.len() == seven.len()
                && plan(&seven, &[7], &[0], &none).accepted
        );
        let shrink = Resize { add: Vec::new(), remove: nodes(&[3]), data_nodes: BTreeSet::new() };
        let fixed = shrink.plan(&nodes(&[0, 1, 2, 3]), &none, &carts(4, &none)).unwrap();
        assert!(fixed.says[0].contains("\"carts\" has 4 replicas"), "{:?}", fixed.says);
        assert!(shrink.plan(&nodes(&[0, 1, 2]), &none, &[]).is_err());
    }
}
