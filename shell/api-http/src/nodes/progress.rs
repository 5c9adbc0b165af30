//! Whether changes of nodes are under way, and an estimate of their completed part.

use node::steering::next_step;
use types::{
    NodeId, Replica, Topology,
    topology::{ChangeFacts, NodeReport, NodeState},
};

/// The part of a join that copying the data takes. The change of the voters takes the rest.
const COPY_SHARE: f64 = 0.8;
/// The highest estimate for a change that is not complete.
const UNFINISHED_MAX: f64 = 0.99;

/// The progress of the changes in one topology.
pub(super) struct Progress<'a> {
    topology: &'a Topology,
    facts: &'a ChangeFacts,
    /// The topology after the automatic step that is due.
    next: Option<Topology>,
}

impl<'a> Progress<'a> {
    pub(super) fn new(topology: &'a Topology, facts: &'a ChangeFacts) -> Progress<'a> {
        Progress {
            topology,
            facts,
            next: next_step(topology, &facts.reports, std::iter::empty(), std::iter::empty()),
        }
    }

    /// The completed part of the slowest change; `None` if no bound node changes.
    pub(super) fn of_cluster(&self) -> Option<f64> {
        self.topology.node_ids().filter_map(|node| self.of_node(node)).min_by(f64::total_cmp)
    }

    /// The completed part of a node's change; `None` if the node does not change.
    pub(super) fn of_node(&self, node: NodeId) -> Option<f64> {
        let Some(record) = self.topology.nodes.get(&node) else {
            let is_invited =
                self.topology.invitations.get(&node).is_some_and(|open| open.ends_ms > self.facts.wall_ms);
            return is_invited.then_some(0.0);
        };
        let fraction = match record.state {
            NodeState::Data if record.promotion.replaces.is_none() => return None,
            NodeState::Learner if self.is_waiting_learner(node) => return None,
            NodeState::Learner | NodeState::Data => {
                let report = self.facts.reports.get(&node);
                COPY_SHARE * report.map_or(0.0, |report| share(report.groups_caught_up, report.groups))
            }
            NodeState::Active if self.awaits_successor(Replica { node, id: record.replica }) => 0.0,
            NodeState::Active => COPY_SHARE + (1.0 - COPY_SHARE) * self.of_voters()?,
            NodeState::Leaving | NodeState::Lost => self.of_voters().unwrap_or(1.0).min(self.of_shards(node)),
        };
        Some(fraction.min(UNFINISHED_MAX))
    }

    /// The part of an even share of the balanced shards that a node has handed over.
    fn of_shards(&self, node: NodeId) -> f64 {
        let placed = || self.facts.shards.iter().filter(|shard| shard.contract.is_placed());
        let left =
            placed().filter(|shard| shard.all().any(|own| own == node) || shard.former.contains(&node));
        let even =
            placed().map(|shard| shard.current.len()).sum::<usize>().div_ceil(self.topology.nodes.len());
        1.0 - share(left.count() as u32, even as u32).min(1.0)
    }

    /// Whether a voter leaves once a learner, or a node with an open invitation, is promoted.
    fn awaits_successor(&self, voter: Replica) -> bool {
        let open = self.topology.invitations.values().filter(|open| open.ends_ms > self.facts.wall_ms);
        let learners = self.topology.nodes.values().filter(|record| record.state.may_become_voter());
        let mut promotions = open.map(|open| open.promotion).chain(learners.map(|record| record.promotion));
        promotions.any(|promotion| promotion.replaces == Some(voter))
    }

    /// A node's report, if it refers to this topology.
    fn report(&self, node: NodeId) -> Option<&NodeReport> {
        self.facts.reports.get(&node).filter(|report| report.revision == self.topology.revision)
    }

    /// Whether a learner has caught up, and waits for an operator or for a further node.
    fn is_waiting_learner(&self, node: NodeId) -> bool {
        let next = self.next.as_ref().and_then(|next| next.nodes.get(&node));
        self.report(node).is_some_and(NodeReport::is_caught_up)
            && next.is_none_or(|record| record.state == NodeState::Learner)
    }

    /// The completed part of the change of the voters; `None` if all groups have the goal's voters. A voter that cannot
    /// be reached is not awaited.
    fn of_voters(&self) -> Option<f64> {
        if self.topology.revision == 0 {
            return None;
        }
        let goal = self.topology.goal_voters();
        let awaited = goal.iter().filter(|replica| self.facts.reachable.contains(&replica.node));
        let settled = |report: &NodeReport| share(report.groups_settled, report.groups);
        let shares = awaited.map(|replica| self.report(replica.node).map_or(0.0, settled));
        let slowest = shares.min_by(f64::total_cmp).unwrap_or(0.0);
        let has_moved = !self.topology.is_moving && self.topology.last_stage() == goal;
        (slowest < 1.0 || !has_moved).then(|| slowest.midpoint(f64::from(has_moved)))
    }
}

fn share(part: u32, whole: u32) -> f64 {
    f64::from(part) / f64::from(whole.max(1))
}

#[cfg(test)]
mod tests {
    use types::{
        ReplicaId,
        topology::{NodeAddresses, NodeRecord, Promotion},
    };

    use super::*;

    /// The founders, and node 3 as a learner.
    fn with_learner(founders: &[NodeId], is_manual: bool) -> Topology {
        let mut topology = Topology::founding(founders);
        let learner = NodeRecord {
            replica: ReplicaId(4),
            state: NodeState::Learner,
            disk: None,
            addresses: NodeAddresses::default(),
            promotion: Promotion { is_manual, ..Promotion::default() },
        };
        topology.nodes.insert(NodeId(3), learner);
        topology.at_revision(7).unwrap()
    }

    /// All nodes report on this revision, and have caught up in this many of their four groups.
    fn facts(topology: &Topology, revision: u64, groups_caught_up: u32) -> ChangeFacts {
        let report =
            NodeReport { revision, groups: 4, groups_caught_up, groups_settled: 4, ..NodeReport::default() };
        let reports = topology.node_ids().map(|node| (node, report)).collect();
        ChangeFacts { reachable: topology.node_ids().collect(), reports, ..ChangeFacts::default() }
    }

    const THREE: [NodeId; 3] = [NodeId(0), NodeId(1), NodeId(2)];

    #[test]
    fn founders_without_reports_do_not_change() {
        assert_eq!(Progress::new(&Topology::founding(&THREE), &ChangeFacts::default()).of_cluster(), None);
    }

    #[test]
    fn a_learner_changes_until_only_an_operator_or_a_third_node_can_promote_it() {
        let of = |founders: &[NodeId], is_manual, caught_up| {
            let topology = with_learner(founders, is_manual);
            let facts = facts(&topology, 7, caught_up);
            Progress::new(&topology, &facts).of_cluster()
        };
        assert_eq!(of(&THREE, true, 2), Some(COPY_SHARE / 2.0));
        assert_eq!(of(&THREE, false, 4), Some(COPY_SHARE));
        assert_eq!(of(&THREE, true, 4), None);
        assert_eq!(of(&THREE[..1], false, 4), None);
    }

    #[test]
    fn reports_on_an_earlier_topology_complete_nothing() {
        let topology = with_learner(&THREE, true);
        let facts = facts(&topology, 6, 4);
        let progress = Progress::new(&topology, &facts);
        assert!(topology.node_ids().all(|node| progress.of_node(node).is_some_and(|part| part < 1.0)));
    }
}
