//! Checks the placer against a model of nodes whose replicas follow their placements at random speeds. A failure of a
//! random history prints its seed and a shrunk case.

use std::collections::{BTreeMap, BTreeSet};

use node::{
    PlacerStatus,
    api::placer::ObstacleKind,
    placer::{self, COPIES_MAX, PlacedKeyspace, PlacerFacts, PlacerInput},
};
use proptest::{collection::vec, prelude::*};
use types::{
    Contract, GroupId, NodeId, Topology,
    contract::Placement,
    limits::TXN_OPS_MAX,
    topology::{NodeState, ReplicaReport, ReplicaState, ShardPlacement, StorageReport},
};

const DISK_BYTES: u64 = 1_000_000;

#[derive(Default)]
struct Model {
    topology: Topology,
    /// Node `n` is in zone `n % zones`; 0 for no zones.
    zones: u64,
    keyspaces: Vec<(GroupId, Contract)>,
    shards: BTreeMap<GroupId, ShardPlacement>,
    dead: BTreeSet<NodeId>,
    full: BTreeSet<NodeId>,
    /// The capacities of disks that only their replicas fill.
    small: BTreeMap<NodeId, u64>,
    is_held: bool,
    revision: u64,
    /// Decides which shards are slow in each round.
    seed: u64,
}

impl Model {
    fn new(nodes: u64, zones: u64, shards: &[u32]) -> Model {
        let mut model = Model { zones, ..Model::default() };
        model.add_nodes(nodes);
        shards.iter().for_each(|shards| model.create(*shards, 3));
        model
    }

    fn add_nodes(&mut self, count: u64) {
        let first = self.topology.nodes.len() as u64;
        let added = Topology::founding(&Vec::from_iter((first..first + count).map(NodeId)));
        for (node, mut record) in added.nodes {
            record.addresses.zone = node.0.checked_rem(self.zones).map(|zone| format!("z{zone}"));
            self.topology.nodes.insert(node, record);
        }
    }

    fn set_state(&mut self, node: u64, state: NodeState) {
        self.topology.nodes.get_mut(&NodeId(node)).unwrap().state = state;
    }

    fn create(&mut self, shards: u32, replicas: u32) {
        let contract = Contract {
            placement: Placement::Balanced,
            shards,
            replicas: Some(replicas),
            ..Contract::default()
        };
        let group = GroupId::of_keyspace(self.keyspaces.len() as u64 + 1);
        for (shard, members) in (0..).zip(placer::first_members(&self.input(&self.facts()), &contract)) {
            self.shards.insert(group.shard(shard), ShardPlacement::first(&members, members[0].node));
        }
        self.keyspaces.push((group, contract));
    }

    fn facts(&self) -> PlacerFacts {
        let mut facts = PlacerFacts { dead: self.dead.clone(), ..PlacerFacts::default() };
        for (node, record) in &self.topology.nodes {
            if record.state != NodeState::Lost && !self.dead.contains(node) {
                let free_bytes = if self.full.contains(node) { 0 } else { DISK_BYTES };
                facts.reachable.insert(*node);
                facts.storage.insert(
                    *node,
                    StorageReport { capacity_bytes: DISK_BYTES, free_bytes, ..StorageReport::default() },
                );
            }
        }
        for (group, shard) in &self.shards {
            let is_slow =
                (self.seed ^ group.0 ^ (self.revision << 20)).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 62 == 0;
            let targets = copying(shard);
            let is_done = !is_slow
                && targets.iter().all(|node| facts.reachable.contains(node) && !self.full.contains(node));
            for replica in &shard.replicas {
                let Some(disk) = facts.storage.get_mut(&replica.member.node) else { continue };
                disk.replicas.push(ReplicaReport {
                    group: *group,
                    member: replica.member.id,
                    revision: shard.revision,
                    bytes: 10,
                    is_caught_up: !self.full.contains(&replica.member.node)
                        && (is_done || !targets.contains(&replica.member.node)),
                    is_settled: is_done,
                    is_drained: replica.state == ReplicaState::Leaving,
                    is_erased: !is_slow && replica.state == ReplicaState::Erasing,
                });
            }
        }
        for (node, capacity_bytes) in &self.small {
            let disk = facts.storage.get_mut(node).unwrap();
            // A replica takes half as much again as its rows.
            let used_bytes = 15 * disk.replicas.len() as u64;
            (disk.capacity_bytes, disk.required_bytes) = (*capacity_bytes, 100);
            disk.free_bytes = capacity_bytes.saturating_sub(used_bytes);
        }
        facts
    }

    fn input<'a>(&'a self, facts: &'a PlacerFacts) -> PlacerInput<'a> {
        let keyspaces = self.keyspaces.iter().map(|&(group, contract)| {
            let shards = (0..contract.shards).map(|shard| &self.shards[&group.shard(shard)]).collect();
            PlacedKeyspace { name: "k", group, contract, shards }
        });
        let (topology, keyspaces) = (&self.topology, keyspaces.collect());
        PlacerInput { topology, keyspaces, lead_in: BTreeMap::new(), is_held: self.is_held, facts }
    }

    fn status(&self) -> PlacerStatus {
        placer::status(&self.input(&self.facts()))
    }

    fn obstacles(&self) -> Vec<ObstacleKind> {
        self.status().obstacles.iter().map(|obstacle| obstacle.kind).collect()
    }

    /// Writes one plan, and checks its steps. Returns their number.
    fn step(&mut self) -> usize {
        let facts = self.facts();
        let steps = placer::plan(&self.input(&facts));
        assert!(steps.len() < TXN_OPS_MAX);
        self.revision += 1;
        for (group, next) in &steps {
            let before = self
                .shards
                .insert(*group, ShardPlacement { revision: self.revision, ..next.clone() })
                .unwrap();
            assert!(next.voters().any(|node| node == next.preferred_leader), "{next:?}");
            assert!(next.replicas.is_sorted_by(|one, other| one.member.node < other.member.node), "{next:?}");
            for old in &before.replicas {
                let new = next.on(old.member.node).filter(|new| new.member == old.member);
                match (old.state, new.map(|new| new.state)) {
                    (ReplicaState::Erasing, new) => assert!(new.is_none_or(|state| state == old.state)),
                    (_, Some(ReplicaState::Voter | ReplicaState::Leaving)) => {}
                    (state, new) => {
                        assert!(state == ReplicaState::Leaving && !next.is_changing_voters(), "{next:?}");
                        assert!(new.is_some() || self.topology.is_lost(old.member));
                    }
                }
            }
            for node in next.voters().filter(|node| before.on(*node).is_none()) {
                assert!(facts.reachable.contains(&node) && !self.full.contains(&node) && !self.is_held);
                assert_eq!(self.topology.nodes[&node].state, NodeState::Active);
            }
        }
        steps.len()
    }

    fn settle(&mut self) {
        let ends = (0..2_000).any(|_| self.step() == 0 && self.status().is_settled);
        assert!(ends, "the moves do not end: {:?}", self.status());
    }

    /// Number of replicas that were ever copied.
    fn copies(&self) -> u32 {
        self.shards.values().map(|shard| shard.last_added).sum()
    }

    fn replicas(&self) -> Vec<u32> {
        self.status().nodes.iter().map(|node| node.replicas).collect()
    }

    fn assert_even(&self) {
        let hosts: Vec<NodeId> = self.topology.hosts().map(|host| host.node).collect();
        let zone = |node: NodeId| node.0.checked_rem(self.zones);
        let span = |nodes: &[NodeId]| {
            BTreeSet::from_iter(nodes.iter().map(|node| zone(*node).unwrap_or(node.0))).len()
        };
        let assert_counts = |shards: &[&ShardPlacement]| {
            let count = |node: &NodeId| shards.iter().filter(|shard| shard.on(*node).is_some()).count();
            let counts: Vec<_> = hosts.iter().map(|node| (zone(*node), count(node))).collect();
            let is_even =
                counts.iter().all(|one| counts.iter().all(|other| one.0 != other.0 || one.1 <= other.1 + 1));
            assert!(is_even, "{counts:?}");
        };
        assert_counts(&Vec::from_iter(self.shards.values()));
        for keyspace in self.input(&PlacerFacts::default()).keyspaces {
            assert_counts(&keyspace.shards);
            let leads = |node| keyspace.shards.iter().filter(|shard| shard.preferred_leader == node).count();
            for shard in &keyspace.shards {
                let voters: Vec<NodeId> = shard.voters().filter(|node| hosts.contains(node)).collect();
                assert_eq!(
                    [voters.len(), shard.replicas.len()],
                    [keyspace.contract.replicas.unwrap() as usize; 2]
                );
                assert_eq!(span(&voters), span(&hosts).min(voters.len()), "{shard:?}");
                assert!(voters.iter().all(|node| leads(shard.preferred_leader) <= leads(*node) + 1));
            }
        }
    }
}

/// The nodes that copy a shard.
fn copying(shard: &ShardPlacement) -> Vec<NodeId> {
    shard
        .voters()
        .filter(|node| shard.earlier_voters().first().is_some_and(|set| !set.contains(node)))
        .collect()
}

#[test]
fn the_placer_is_not_settled_while_a_node_joins() {
    let mut model = Model::new(3, 0, &[12]);
    model.add_nodes(1);
    model.set_state(3, NodeState::Learner);
    assert!(!model.status().is_settled);
    model.topology.nodes.get_mut(&NodeId(3)).unwrap().promotion.is_manual = true;
    assert!(model.status().is_settled);
    model.topology.nodes.get_mut(&NodeId(3)).unwrap().promotion.is_data = true;
    assert!(!model.status().is_settled);
    model.dead.insert(NodeId(3));
    assert!(model.status().is_settled);
}

#[test]
fn a_new_keyspace_needs_no_move() {
    for (nodes, zones, shards) in [(3, 0, 12), (6, 0, 12), (9, 0, 12), (9, 3, 12), (7, 0, 64), (60, 3, 64)] {
        let mut model = Model::new(nodes, zones, &[shards]);
        model.assert_even();
        assert_eq!(model.step(), 0);
        let most = model.status().nodes.iter().map(|node| node.preferred_leaders).max();
        assert_eq!(most, Some(shards.div_ceil(nodes as u32)), "{nodes} nodes");
    }
}

#[test]
fn growth_copies_little_more_than_the_new_nodes_keep() {
    for (nodes, zones, shards) in [(6, 0, &[12][..]), (9, 0, &[12, 5, 1]), (60, 3, &[64; 16])] {
        let mut model = Model::new(3, zones, shards);
        model.add_nodes(nodes - 3);
        model.step();
        assert_eq!(model.replicas()[3..].iter().max(), Some(&COPIES_MAX));
        model.settle();
        model.assert_even();
        let (copies, kept) = (model.copies(), model.replicas()[3..].iter().sum::<u32>());
        println!("{nodes} nodes: {copies} copies for {kept} replicas, in {} plans", model.revision);
        assert!(copies <= kept + kept / 10);
    }
}

#[test]
fn a_dead_node_is_replaced_and_gets_its_own_replicas_back() {
    let mut model = Model::new(4, 0, &[8]);
    model.dead.insert(NodeId(3));
    model.settle();
    assert_eq!((model.replicas(), model.copies()), (vec![8, 8, 8, 0], 6));
    model.dead.clear();
    // The node is heard before it has drained.
    let mut facts = model.facts();
    facts.storage.remove(&NodeId(3));
    model.shards.extend(placer::plan(&model.input(&facts)));
    assert_eq!((model.replicas(), model.copies()), (vec![6; 4], 6));
}

#[test]
fn an_outage_that_no_move_would_help_is_named() {
    let outages = [
        (3, 0, &[2][..], ObstacleKind::TooFewNodes),
        (6, 3, &[2, 5], ObstacleKind::TooFewZones),
        (8, 0, &[0, 1, 2], ObstacleKind::RepairPaused),
        (3, 0, &[1, 2], ObstacleKind::NoQuorum),
        (4, 2, &[], ObstacleKind::VitalZone),
    ];
    for (nodes, zones, dead, kind) in outages {
        let mut model = Model::new(nodes, zones, &[12]);
        assert_eq!(model.obstacles().is_empty(), !dead.is_empty());
        model.dead.extend(dead.iter().copied().map(NodeId));
        model.settle();
        assert!(model.copies() == 0 && model.obstacles().contains(&kind), "{kind:?}: {:?}", model.status());
    }
}

#[test]
fn a_move_to_a_failed_target_is_taken_back() {
    for kind in [ObstacleKind::DeadTarget, ObstacleKind::FullTarget, ObstacleKind::Held] {
        let mut model = Model::new(3, 0, &[4]);
        model.add_nodes(1);
        model.step();
        match kind {
            ObstacleKind::DeadTarget => model.dead = [NodeId(3)].into(),
            ObstacleKind::FullTarget => model.full = [NodeId(3)].into(),
            _ => {
                model.is_held = true;
                model.set_state(3, NodeState::Lost);
            }
        }
        assert!(model.obstacles().contains(&kind), "{kind:?}");
        model.step();
        model.is_held = false;
        model.settle();
        assert_eq!((model.replicas(), model.copies()), (vec![4, 4, 4, 0], COPIES_MAX), "{kind:?}");
    }
}

#[test]
fn a_filling_disk_gives_up_replicas_and_gets_none_back() {
    for (zones, capacity_bytes) in
        [0, 3].into_iter().flat_map(|zones| (100..320).step_by(7).map(move |bytes| (zones, bytes)))
    {
        let mut model = Model::new(6, zones, &[24]);
        model.small.insert(NodeId(0), capacity_bytes);
        model.settle();
        let (kept, fitting) = (model.replicas()[0], ((capacity_bytes - 100) * 9 / 10 / 15).min(12) as u32);
        assert_eq!(kept, fitting, "{capacity_bytes} bytes");
        let mut own = model.shards.values().filter_map(|shard| shard.on(NodeId(0)));
        assert!(
            own.all(|replica| model.topology.disk_of(replica.member) == replica.member),
            "{capacity_bytes} bytes"
        );
        assert!(!model.obstacles().contains(&ObstacleKind::VitalZone));
    }
}

#[test]
fn a_departure_names_the_full_target() {
    let mut model = Model::new(4, 0, &[8]);
    model.set_state(0, NodeState::Leaving);
    assert_eq!(model.status().nodes[0].obstacle, None);
    model.full.insert(NodeId(3));
    model.settle();
    assert!(model.status().nodes[0].obstacle.as_ref().unwrap().starts_with("node 3 is too full"));
}

#[test]
fn a_removal_warns_if_the_replicas_fit_nowhere() {
    let model = Model::new(4, 0, &[8]);
    let mut facts = model.facts();
    assert!(placer::removal_warnings(&model.input(&facts), NodeId(0)).is_empty());
    let disk = facts.storage.get_mut(&NodeId(3)).unwrap();
    (disk.capacity_bytes, disk.required_bytes) = (640 << 20, 160 << 20);
    disk.free_bytes = 110 << 20;
    let [warning] = &placer::removal_warnings(&model.input(&facts), NodeId(0))[..] else {
        panic!("not one warning")
    };
    assert!(warning.contains("node 3 is too full"), "{warning}");
}

proptest! {
    #[test]
    fn every_history_settles_evenly(
        (nodes, zones, seed) in (3..10_u64, 0..5_u64, any::<u64>()),
        events in vec((0..14_u8, 0..60_u32, 0..5_u32), 0..40),
    ) {
        let mut model = Model { seed, ..Model::new(nodes, zones, &[7]) };
        for (kind, number, extra) in events {
            let hosts: Vec<NodeId> = model.topology.hosts().map(|host| host.node).collect();
            let (node, replicas) = (hosts[number as usize % hosts.len()], (3 + extra).min(hosts.len() as u32));
            let has_spare = model.keyspaces.iter().all(|(_, contract)| contract.replicas < Some(hosts.len() as u32));
            match kind {
                0 => model.add_nodes(u64::from(extra)),
                1 => model.create(1 + number % 16, replicas),
                2 => model.keyspaces[0].1.replicas = Some(replicas),
                3 if has_spare => model.set_state(node.0, NodeState::Leaving),
                4 if has_spare && model.topology.in_state(NodeState::Lost).count() == 0 => {
                    model.set_state(node.0, NodeState::Lost)
                }
                5 => model.dead = &model.dead ^ &BTreeSet::from([node]),
                6 => model.full = &model.full ^ &BTreeSet::from([node]),
                7 => model.is_held = extra == 0,
                _ => (0..=extra).for_each(|_| { model.step(); }),
            }
        }
        (model.dead, model.full, model.is_held) = Default::default();
        model.settle();
        model.assert_even();
    }
}
