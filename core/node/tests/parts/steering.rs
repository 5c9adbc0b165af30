//! Checks the changes of a topology and its automatic steps, on examples and on random histories. A failure of a random
//! history prints its seed and a shrunk case.

use std::collections::{BTreeMap, BTreeSet};

use node::steering::{next_step, waits};
use proptest::{collection::vec, prelude::*};
use types::{
    Contract, DiskId, ErrorCode, GroupId, NodeId, Problem, Replica, Topology,
    contract::{Ack, Replication},
    limits::{INVITATION_MS, NODES_MAX, VOTERS_MAX},
    members::is_majority,
    topology::{ChangeFacts, Departure, NodeAddresses, NodeReport, NodeState, TopologyChange},
};

const RUNNING: Departure = Departure { is_lost: false, accepts_data_loss: false, allows_below_three: false };
const LOST: Departure = Departure { is_lost: true, accepts_data_loss: false, allows_below_three: true };

/// A topology, and the surroundings in which it changes.
struct Cluster {
    topology: Topology,
    silent: BTreeSet<NodeId>,
    wall_ms: u64,
}

impl Cluster {
    fn new(founders: u64) -> Cluster {
        let founders: Vec<NodeId> = (0..founders).map(NodeId).collect();
        Cluster { topology: Topology::founding(&founders), silent: BTreeSet::new(), wall_ms: 0 }
    }

    /// The reports of all running nodes, which have completed everything.
    fn reports(&self) -> BTreeMap<NodeId, NodeReport> {
        let report = NodeReport {
            revision: self.topology.revision,
            groups: 2,
            groups_caught_up: 2,
            groups_settled: 2,
            has_handed_over: true,
            is_drained: true,
            ..NodeReport::default()
        };
        let running = self.topology.nodes.iter().filter(|(_, record)| record.state != NodeState::Lost);
        running.filter(|(node, _)| !self.silent.contains(node)).map(|(node, _)| (*node, report)).collect()
    }

    fn facts(&self) -> ChangeFacts {
        let reports = self.reports();
        let reachable = reports.keys().copied().collect();
        ChangeFacts { wall_ms: self.wall_ms, reachable, reports, ..ChangeFacts::default() }
    }

    /// The facts of a cluster with a leaderless keyspace of 64 shards.
    fn facts_with_carts(&self, ack: Ack, replicas: Option<u32>) -> ChangeFacts {
        let contract =
            Contract { replication: Replication::Leaderless, ack, replicas, ..Contract::default() };
        let groups = (0..64).map(|shard| GroupId::of_keyspace(1).shard(shard));
        let shards =
            groups.map(|group| self.topology.shard_replicas("carts", group, contract, replicas, None));
        ChangeFacts { shards: shards.collect(), ..self.facts() }
    }

    /// Writes the row, and reads it again. The revisions are above that of the keyspace in `next`.
    fn commit(&mut self, next: &Topology) {
        if *next != self.topology {
            let read: Topology = serde_json::from_slice(&serde_json::to_vec(next).unwrap()).unwrap();
            self.topology = read.at_revision(self.topology.revision + 10).unwrap();
        }
    }

    fn change(&mut self, change: &TopologyChange) -> Result<(), Problem> {
        let next = self.topology.changed(change, &self.facts())?;
        self.commit(&next);
        Ok(())
    }

    fn join(&mut self, node: u64) {
        self.change(&add(node, false, 7)).unwrap();
        self.change(&bind(node, node as u8, 7)).unwrap();
    }

    /// Names a successor before it joins, since it would otherwise become a data node of a full cluster.
    fn succeed(&mut self, old: u64, node: u64, departure: Departure) {
        for change in [add(node, false, 7), replace(old, node, departure), bind(node, node as u8, 7)] {
            self.change(&change).unwrap();
        }
    }

    fn next(&self, reports: &BTreeMap<NodeId, NodeReport>) -> Option<Topology> {
        next_step(
            &self.topology,
            reports,
            [self.topology.holders(GroupId::of_keyspace(1), None)].iter(),
            [].iter(),
        )
    }

    /// Takes an automatic step. Returns whether a step was due.
    fn step(&mut self) -> bool {
        let Some(next) = self.next(&self.reports()) else { return false };
        self.commit(&next);
        true
    }

    fn settle(&mut self) {
        assert!((0..20).any(|_| !self.step()), "the steps do not end: {:?}", self.topology);
    }

    fn in_state(&self, state: NodeState) -> Vec<u64> {
        self.topology.in_state(state).map(|replica| replica.node.0).collect()
    }

    fn has_majority(&self) -> bool {
        let (voters, reports) = (self.topology.goal_voters(), self.reports());
        is_majority(voters.iter().map(|voter| voter.node), |node| reports.contains_key(&node))
    }
}

fn addresses(number: u64) -> NodeAddresses {
    NodeAddresses { peer: Some(format!("node{number}.example.org:7500")), ..NodeAddresses::default() }
}

fn add(node: u64, is_learner: bool, invitation: u64) -> TopologyChange {
    TopologyChange::Add { node: NodeId(node), addresses: addresses(node), is_learner, invitation }
}

fn bind(node: u64, disk: u8, invitation: u64) -> TopologyChange {
    TopologyChange::Bind { node: NodeId(node), disk: DiskId([disk; 16]), invitation }
}

fn remove(node: u64, departure: Departure) -> TopologyChange {
    TopologyChange::Remove(NodeId(node), departure)
}

fn replace(node: u64, with: u64, departure: Departure) -> TopologyChange {
    TopologyChange::Replace { node: NodeId(node), with: NodeId(with), departure }
}

#[track_caller]
fn assert_refused<T: std::fmt::Debug>(result: Result<T, Problem>, reason: &str) {
    let message = result.unwrap_err().message;
    assert!(message.contains(reason), "{message}");
}

#[test]
fn a_second_voter_waits_for_a_third_voter() {
    let mut cluster = Cluster::new(1);
    cluster.join(1);
    assert!(!cluster.step());
    cluster.join(2);
    cluster.settle();
    assert_eq!((cluster.in_state(NodeState::Active), cluster.topology.generation()), (vec![0, 1, 2], 2));
}

#[test]
fn an_invitation_admits_one_disk_until_it_expires() {
    let mut cluster = Cluster::new(3);
    cluster.change(&add(3, false, 7)).unwrap();
    assert_refused(cluster.change(&bind(3, 1, 8)), "no such invitation");
    cluster.wall_ms = INVITATION_MS;
    assert_refused(cluster.change(&bind(3, 1, 7)), "expired");
    cluster.change(&add(3, false, 8)).unwrap();
    cluster.change(&bind(3, 1, 8)).unwrap();
    assert_refused(cluster.change(&bind(3, 2, 8)), "another disk");
}

#[test]
fn a_removal_that_endangers_data_or_the_quorum_is_refused() {
    let mut cluster = Cluster::new(3);
    assert_refused(cluster.change(&remove(2, RUNNING)), "fewer than three voters");
    assert_refused(cluster.change(&remove(2, LOST)), "its disk is not lost");
    cluster.silent.insert(NodeId(2));
    assert_refused(cluster.change(&remove(2, RUNNING)), "cannot hand over");
    assert_refused(cluster.change(&remove(1, Departure { is_lost: false, ..LOST })), "no majority");
    let facts = cluster.facts_with_carts(Ack::Leader, None);
    assert_refused(cluster.topology.changed(&remove(2, LOST), &facts), "only copy of writes to carts");
    let facts = cluster.facts_with_carts(Ack::Quorum, Some(3));
    assert_refused(cluster.topology.changed(&remove(2, LOST), &facts), "nodes would remain");
    assert_refused(Cluster::new(1).change(&remove(0, RUNNING)), "last voter");
}

#[test]
fn a_leaving_node_stays_until_the_data_has_moved_and_the_node_is_drained() {
    let mut cluster = Cluster::new(4);
    cluster.change(&remove(3, RUNNING)).unwrap();
    let waits = |cluster: &Cluster, spoil: fn(&mut NodeReport)| {
        let mut reports = cluster.reports();
        reports.values_mut().for_each(spoil);
        cluster.next(&reports).is_none()
    };
    assert!(waits(&cluster, |report| report.has_handed_over = false));
    assert!(waits(&cluster, |report| report.revision -= 1));
    assert!(cluster.step() && !cluster.topology.is_moving);
    assert!(waits(&cluster, |report| report.groups_settled = 1));
    assert!(waits(&cluster, |report| report.is_drained = false));
    assert!(cluster.step() && cluster.topology.is_removed(Replica::founder(NodeId(3))));
}

#[test]
fn a_new_disk_is_bound_under_a_new_id_after_the_lost_disk_is_removed() {
    let (mut cluster, old) = (Cluster::new(3), Replica::founder(NodeId(2)));
    let change = TopologyChange::ReplaceDisk {
        node: old.node,
        new_disk: Some(DiskId([1; 16])),
        accepts_data_loss: false,
    };
    cluster.silent.insert(old.node);
    cluster.change(&change).unwrap();
    assert_refused(cluster.change(&bind(2, 1, 0)), "another disk");
    cluster.settle();
    cluster.change(&bind(2, 1, 0)).unwrap();
    assert_eq!(cluster.topology.changed(&change, &cluster.facts()).unwrap(), cluster.topology);
    cluster.silent.clear();
    cluster.settle();
    assert_eq!(cluster.in_state(NodeState::Active), [0, 1, 2]);
    assert!(cluster.topology.is_removed(old) && cluster.topology.is_lost(old));
}

#[test]
fn two_successors_of_one_node_do_not_exceed_the_limit_of_voters() {
    let mut cluster = Cluster::new(7);
    for node in [7, 8] {
        cluster.succeed(6, node, RUNNING);
    }
    cluster.settle();
    assert_eq!(cluster.in_state(NodeState::Active), [0, 1, 2, 3, 4, 5, 7]);
    assert_refused(cluster.change(&TopologyChange::Promote(NodeId(8))), "which is the limit");
}

#[test]
fn a_cluster_above_the_limit_of_voters_can_replace_a_lost_node() {
    let mut cluster = Cluster::new(9);
    cluster.silent.insert(NodeId(8));
    cluster.succeed(8, 9, LOST);
    cluster.settle();
    assert_eq!(cluster.topology.size(), 9);
}

#[test]
fn a_replaced_learner_leaves() {
    let mut cluster = Cluster::new(3);
    cluster.change(&add(3, true, 7)).unwrap();
    cluster.change(&bind(3, 3, 7)).unwrap();
    cluster.join(4);
    cluster.change(&replace(3, 4, RUNNING)).unwrap();
    cluster.settle();
    assert_eq!(cluster.topology.node_ids().map(|node| node.0).collect::<Vec<_>>(), [0, 1, 2, 4]);
}

#[test]
fn a_lagging_node_does_not_take_a_new_node_for_lost() {
    let mut cluster = Cluster::new(3);
    let facts = ChangeFacts { unknown_from: Some(cluster.topology.next_replica), ..cluster.facts() };
    cluster.join(3);
    cluster.settle();
    assert_eq!(cluster.topology.changed(&remove(3, LOST), &facts).unwrap_err().code, ErrorCode::Unavailable);
}

#[test]
fn a_shard_does_not_move_to_silent_nodes() {
    let mut cluster = Cluster::new(7);
    cluster.silent.extend([5, 6].map(NodeId));
    let facts = cluster.facts_with_carts(Ack::Quorum, Some(3));
    assert_refused(cluster.topology.changed(&remove(0, RUNNING), &facts), "shards of carts would move");
    assert!(cluster.topology.changed(&remove(5, LOST), &facts).is_ok());
}

#[test]
fn two_disks_are_replaced_at_once_although_a_keyspace_needs_all_nodes() {
    let mut cluster = Cluster::new(5);
    cluster.silent.extend([3, 4].map(NodeId));
    for node in [3, 4].map(NodeId) {
        let change = TopologyChange::ReplaceDisk { node, new_disk: None, accepts_data_loss: false };
        let next = cluster.topology.changed(&change, &cluster.facts_with_carts(Ack::Quorum, Some(5)));
        cluster.commit(&next.unwrap());
    }
    assert_eq!(cluster.in_state(NodeState::Lost), [3, 4]);
}

#[test]
fn a_drain_names_the_silent_holder_that_it_waits_for() {
    let mut cluster = Cluster::new(5);
    cluster.silent.insert(NodeId(4));
    let awaited = |cluster: &Cluster| {
        let waits = waits::of(&cluster.topology, &cluster.facts_with_carts(Ack::Quorum, None));
        Vec::from_iter(waits.iter().map(|wait| (wait.node.0, wait.reason.name())))
    };
    assert_eq!(awaited(&cluster), []);
    cluster.change(&remove(0, RUNNING)).unwrap();
    assert!(cluster.step());
    assert_eq!(awaited(&cluster), [(4, "unreachable")]);
}

#[test]
fn the_cluster_chooses_no_number_twice() {
    let mut cluster = Cluster::new(3);
    for (node, joins) in [(3, false), (4, true), (5, false)] {
        cluster
            .change(&TopologyChange::AddNext { addresses: addresses(9), is_learner: true, invitation: 7 })
            .unwrap();
        assert_eq!(Vec::from_iter(cluster.topology.invitations.keys().copied()), [NodeId(node)]);
        if joins {
            cluster.change(&bind(node, 1, 7)).unwrap();
        }
        cluster.change(&remove(node, RUNNING)).unwrap();
        cluster.settle();
    }
}

#[test]
fn nodes_beyond_the_voters_are_data_nodes_up_to_the_limit() {
    let mut cluster = Cluster::new(3);
    (3..64).for_each(|node| cluster.join(node));
    cluster.settle();
    assert_eq!(cluster.in_state(NodeState::Data), Vec::from_iter(7..64));
    assert_refused(cluster.change(&add(64, false, 7)), "64 nodes");
    cluster.change(&remove(63, RUNNING)).unwrap();
    cluster.settle();
    cluster.change(&add(64, true, 7)).unwrap();
    cluster.change(&replace(7, 64, RUNNING)).unwrap();
    cluster.change(&bind(64, 64, 7)).unwrap();
    cluster.settle();
    assert_eq!(cluster.in_state(NodeState::Data), Vec::from_iter((8..63).chain([64])));
}

#[test]
fn a_removal_can_be_cancelled_until_it_ends() {
    let cancel = TopologyChange::CancelRemoval(NodeId(3));
    let mut cluster = Cluster::new(4);
    for has_moved in [false, true] {
        cluster.change(&remove(3, RUNNING)).unwrap();
        assert!(!has_moved || cluster.step());
        cluster.change(&cancel).unwrap();
        cluster.settle();
        assert_eq!((cluster.in_state(NodeState::Active), cluster.topology.size()), (vec![0, 1, 2, 3], 4));
    }
    cluster.change(&add(4, true, 7)).unwrap();
    cluster.change(&replace(3, 4, RUNNING)).unwrap();
    assert_refused(cluster.change(&cancel), "node 4 is about to take the place");
    [4, 3].into_iter().for_each(|node| cluster.change(&remove(node, RUNNING)).unwrap());
    cluster.silent.insert(NodeId(3));
    assert_refused(cluster.change(&cancel), "cannot be reached");
    cluster.change(&remove(3, LOST)).unwrap();
    assert_refused(cluster.change(&cancel), "declared lost");
    cluster.settle();
    assert_refused(cluster.change(&cancel), "not a member");
}

/// One event of a history: its kind, two nodes, and two flags.
type Event = (u8, u64, u64, bool, bool);

/// Lets an event happen. Returns the change that it requests, if any. `serial` differs for each event.
fn happen(cluster: &mut Cluster, serial: u8, event: Event) -> Option<TopologyChange> {
    let (kind, node, other, flag, allows_below_three) = event;
    let departure = Departure { is_lost: flag, accepts_data_loss: true, allows_below_three };
    let invitation = u64::from(serial);
    match kind {
        2 => {
            return Some(TopologyChange::AddData {
                node: NodeId(node),
                addresses: addresses(node),
                invitation,
            });
        }
        0..=1 => return Some(add(node, flag, invitation)),
        3..=6 => {
            let invitations = &cluster.topology.invitations;
            let (invited, open) = invitations.iter().nth(node as usize % invitations.len().max(1))?;
            return Some(bind(invited.0, serial, open.id));
        }
        7 => {
            let addresses = addresses(100 + other);
            return Some(TopologyChange::AddNext { addresses, is_learner: flag, invitation });
        }
        8 => return Some(TopologyChange::Promote(NodeId(node))),
        9 | 10 => return Some(remove(node, departure)),
        11..=13 => return Some(replace(node, other, departure)),
        14 => {
            let new_disk = Some(DiskId([serial; 16]));
            return Some(TopologyChange::ReplaceDisk {
                node: NodeId(node),
                new_disk,
                accepts_data_loss: flag,
            });
        }
        15 | 16 => {
            cluster.silent = [node, other].into_iter().take(usize::from(kind) - 14).map(NodeId).collect()
        }
        24 | 25 => return Some(TopologyChange::CancelRemoval(NodeId(node))),
        17 => cluster.wall_ms += INVITATION_MS / 2,
        _ => {
            cluster.step();
        }
    }
    None
}

/// Checks the rules that hold from each revision to the next.
fn check_succession(before: &Topology, after: &Topology) {
    assert!((1..=VOTERS_MAX).contains(&after.goal_voters().len()) && after.nodes.len() <= NODES_MAX);
    assert!(after.stages.starts_with(&before.stages), "a group's first members never change");
    assert!((before.generation()..=before.generation() + 1).contains(&after.generation()));
    assert!(after.next_replica >= before.next_replica);
    for (node, record) in &after.nodes {
        assert!(!after.is_data(*node) || before.is_data(*node) || before.replica_of(*node).is_none());
        match before.replica_of(*node) {
            Some(id) => assert_eq!(record.replica, id, "a number is free before it is bound again"),
            None => assert!((before.next_replica..after.next_replica).contains(&record.replica)),
        }
    }
    for (node, record) in before.nodes.iter().filter(|(node, _)| !after.nodes.contains_key(node)) {
        let replica = Replica { node: *node, id: record.replica };
        assert!(matches!(record.state, NodeState::Leaving | NodeState::Lost));
        assert!(!before.is_moving && !before.last_stage().contains(&replica), "a holder is never removed");
        assert_eq!(after.is_lost(replica), record.state == NodeState::Lost);
    }
}

proptest! {
    #[test]
    fn every_history_keeps_the_rules_and_ends(
        founders in 1..=VOTERS_MAX as u64,
        events in vec((0..26_u8, 0..10_u64, 0..10_u64, any::<bool>(), any::<bool>()), 0..200),
    ) {
        let mut cluster = Cluster::new(founders);
        for (serial, event) in (1..=u8::MAX).zip(events) {
            let (before, had_majority) = (cluster.topology.clone(), cluster.has_majority());
            if let Some(change) = happen(&mut cluster, serial, event) {
                let facts = cluster.facts();
                if cluster.change(&change).is_ok() {
                    let repeated = cluster.topology.changed(&change, &facts).ok();
                    prop_assert_eq!(repeated.as_ref(), Some(&cluster.topology), "{:?} is repeated", change);
                }
            }
            check_succession(&before, &cluster.topology);
            if had_majority && cluster.topology != before {
                prop_assert!(cluster.has_majority(), "{:?} lost the majority", event);
            }
        }
        cluster.silent.clear();
        cluster.settle();
        prop_assert!(!cluster.topology.is_moving);
        prop_assert_eq!(cluster.topology.last_stage().to_vec(), cluster.topology.goal_voters());
        prop_assert!(cluster.in_state(NodeState::Leaving).is_empty() && cluster.in_state(NodeState::Lost).is_empty());
    }
}
