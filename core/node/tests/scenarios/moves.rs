//! Replicas of a placed shard: they move, drain, are erased, and return.

use keyspace::{Command, Expect};
use node::{CatalogOp, Op, api::placer::PlacerOp};
use rand_chacha::ChaCha8Rng;
use rand_core::{Rng, SeedableRng};
use storage::{Identity, wal};
use stream::Change;
use types::{
    GroupId, Limits, NodeId,
    topology::{ReplicaState, ShardPlacement},
};

use super::{keyspaces::call, lost, recovery::has_key, streams};
use crate::cluster::{CLUSTER, Cluster, put};

/// The newest placement of the keyspace `default`.
pub fn placement(cluster: &Cluster) -> &ShardPlacement {
    let known = cluster.machines.values().filter_map(|machine| machine.node.placement(cluster.group()));
    known.max_by_key(|placement| placement.revision).expect("the keyspace is placed")
}

pub fn state_on(cluster: &Cluster, node: NodeId) -> Option<ReplicaState> {
    placement(cluster).on(node).map(|replica| replica.state)
}

/// Waits until exactly three nodes run the shard, and all of them vote.
pub fn await_placed(cluster: &mut Cluster) {
    cluster.run_until("the shard has its three voters", |cluster| {
        let placement = placement(cluster);
        let voters: Vec<_> = placement.in_state(ReplicaState::Voter).collect();
        let running = cluster.machines.values().filter_map(|machine| machine.node.raft(cluster.group()));
        let are_final: Vec<bool> =
            running.map(|raft| raft.members().all().eq(voters.iter().copied()) && raft.is_voter()).collect();
        placement.moving.is_none() && placement.replicas.len() == 3 && are_final == [true; 3]
    });
}

fn operate(cluster: &mut Cluster, op: PlacerOp) {
    let at = cluster.elect();
    cluster.call(at, Op::Catalog(CatalogOp::Placer(op))).expect("the placer accepts it");
}

pub fn begin_move(cluster: &mut Cluster, from: NodeId, to: NodeId) {
    operate(cluster, PlacerOp::Move { shard: 0, from, to });
}

pub fn move_replica(cluster: &mut Cluster, from: NodeId, to: NodeId) {
    begin_move(cluster, from, to);
    await_placed(cluster);
    assert_eq!([from, to].map(|node| state_on(cluster, node)), [None, Some(ReplicaState::Voter)]);
}

/// Writes the key `kept`, and converts `default`. Returns the nodes with a replica, the leader first, and the others.
pub fn place(cluster: &mut Cluster) -> (Vec<NodeId>, Vec<NodeId>) {
    let leader = cluster.elect();
    cluster.call(leader, put("kept", "1")).unwrap();
    operate(cluster, PlacerOp::Place { replicas: Some(3) });
    await_placed(cluster);
    let leader = cluster.elect();
    let mut nodes: Vec<NodeId> = cluster.machines.keys().copied().collect();
    nodes.sort_by_key(|node| *node != leader);
    nodes.into_iter().partition(|node| state_on(cluster, *node).is_some())
}

fn restart(cluster: &mut Cluster, node: NodeId) {
    let disk = cluster.kill(node);
    cluster.boot(node, disk);
}

/// Number of the shard's entries in a node's log, and the term of its hard state.
fn logged(cluster: &Cluster, node: NodeId) -> (u64, u64) {
    let log = wal::read(&cluster.machines[&node].files, &Identity { cluster: CLUSTER, node }).unwrap();
    log.groups
        .get(&cluster.group())
        .map_or((0, 0), |log| (log.start.index + log.entries.len() as u64, log.hard_state.term))
}

fn has_nothing(cluster: &Cluster, node: NodeId) -> bool {
    let machine = &cluster.machines[&node];
    logged(cluster, node) == (0, 0)
        && !machine.node.stored_groups().contains(&cluster.group())
        && streams::segments(&machine.files).is_empty()
}

fn write_records(cluster: &mut Cluster, at: NodeId) {
    let contract = Box::new(stream::Contract { segment_bytes: 16 * 1024, ..stream::Contract::default() });
    cluster.call(at, streams::change(Change::Create { stream: "s".into(), contract })).unwrap();
    (0..10).for_each(|_| drop(cluster.call(at, streams::append(4_000)).unwrap()));
    cluster.run_ms(100);
}

#[test]
fn an_erased_replica_frees_its_disk_and_returns_as_another_member() {
    // The first limits let a new replica read the log from its start, and the second require a snapshot.
    for limits in [Limits::default(), lost::limits()] {
        let mut cluster = Cluster::new(4, limits);
        let (holders, others) = place(&mut cluster);
        let (mut from, mut to, group) = (holders[0], others[0], cluster.group());
        write_records(&mut cluster, from);
        let mut members = vec![placement(&cluster).on(from).unwrap().member];
        for round in 0..3 {
            assert!(has_nothing(&cluster, to));
            if round == 2 {
                restart(&mut cluster, to);
                cluster.run_ms(3_000);
            }
            move_replica(&mut cluster, from, to);
            restart(&mut cluster, to);
            cluster.run_ms(3_000);
            let node = &cluster.machines[&to].node;
            assert!(!members.contains(&node.raft(group).unwrap().own()));
            members.push(node.raft(group).unwrap().own());
            assert_eq!(node.group_state(group), cluster.machines[&holders[1]].node.group_state(group));
            assert_eq!(streams::batches(&cluster.call(to, streams::fetch(0, 0))).unwrap().len(), 10);
            (from, to) = (to, from);
        }
    }
}

#[test]
fn a_node_whose_replica_of_meta_differs_erases_nothing() {
    let mut cluster = Cluster::new(4, Limits::default());
    let (holders, others) = place(&mut cluster);
    let (from, group) = (holders[1], cluster.group());
    let disk = cluster.kill(from);
    cluster.run_ms(3_000);
    begin_move(&mut cluster, from, others[0]);
    cluster.run_until("the target votes", |cluster| {
        state_on(cluster, from) == Some(ReplicaState::Leaving) && !placement(cluster).is_changing_voters()
    });
    // Without comparisons, the replica of meta is neither cleared nor rebuilt, and still follows its log.
    cluster.catch_comparisons = true;
    storage::differing::note(&disk, GroupId::META, 1).unwrap();
    cluster.boot(from, disk);
    cluster.run_until("the node has the order to erase", |cluster| {
        let own = cluster.machines[&from].node.placement(group).and_then(|placement| placement.on(from));
        own.is_some_and(|replica| replica.state == ReplicaState::Erasing)
    });
    cluster.run_ms(5_000);
    assert_eq!(cluster.machines[&from].node.group_state(group).keys, 1);
    cluster.catch_comparisons = false;
    await_placed(&mut cluster);
    assert!(has_nothing(&cluster, from));
}

#[test]
fn a_move_ends_whenever_both_of_its_nodes_restart() {
    let mut cluster = Cluster::new(4, lost::limits());
    let (holders, others) = place(&mut cluster);
    let (mut from, mut to) = (holders[0], others[0]);
    cluster.checkpoint_ms = cluster.machines.keys().map(|node| (*node, 60)).collect();
    for after_ms in (0..2_000).step_by(140) {
        begin_move(&mut cluster, from, to);
        cluster.run_ms(after_ms);
        [from, to].into_iter().for_each(|node| restart(&mut cluster, node));
        cluster.run_ms(2_000);
        await_placed(&mut cluster);
        assert!(has_nothing(&cluster, from) && has_key(&mut cluster, to, "default", "kept"), "{after_ms} ms");
        (from, to) = (to, from);
    }
}

#[test]
fn a_node_that_misses_the_conversion_follows_it_later() {
    for lagging in (0..5).map(NodeId) {
        let mut cluster = Cluster::new(5, Limits::default());
        cluster.elect();
        let (at, place) = (NodeId((lagging.0 + 1) % 5), PlacerOp::Place { replicas: Some(3) });
        cluster.deaf = Some((lagging, GroupId::META));
        cluster.run_ms(4_000);
        cluster.call(at, Op::Catalog(CatalogOp::Placer(place))).unwrap();
        cluster.run_ms(4_000);
        cluster.call(at, put("during", "1")).unwrap();
        assert!(!has_nothing(&cluster, lagging));
        cluster.deaf = None;
        await_placed(&mut cluster);
        assert!(has_key(&mut cluster, lagging, "default", "during"));
    }
}

#[test]
fn a_target_that_never_catches_up_is_abandoned() {
    let mut cluster = Cluster::new(4, lost::limits());
    let (holders, others) = place(&mut cluster);
    let (from, to) = (holders[1], others[0]);
    cluster.deaf = Some((to, cluster.group()));
    begin_move(&mut cluster, from, to);
    cluster.run_ms(5_000);
    assert!(cluster.machines[&from].node.raft(cluster.group()).unwrap().is_voter());
    move_replica(&mut cluster, to, from);
    assert!(has_nothing(&cluster, to));
}

#[test]
fn a_replica_leaves_a_disk_that_takes_no_puts() {
    let mut cluster = Cluster::new(4, Limits::default());
    let (holders, others) = place(&mut cluster);
    let (full, group) = (holders[1], cluster.group());
    cluster.disk_free(full, Limits::default().disk_free_bytes_min / 4);
    cluster.call(holders[0], put("refused there", "1")).unwrap();
    cluster.run_ms(500);
    let revision = |node| cluster.machines[&node].node.group_state(group).revision;
    assert!(revision(full) < revision(holders[0]));
    move_replica(&mut cluster, full, others[0]);
    assert!(has_nothing(&cluster, full));
}

#[test]
fn a_target_that_refuses_the_snapshot_is_given_up() {
    let mut cluster = Cluster::new(4, lost::limits());
    let (holders, others) = place(&mut cluster);
    write_records(&mut cluster, holders[0]);
    (0..100).for_each(|key| drop(cluster.call(holders[0], put(&key.to_string(), "1")).unwrap()));
    // This suffices for puts and for the placer's estimate, but not for a snapshot with blocks.
    let (from, to, free_bytes) = (holders[1], others[0], lost::limits().disk_free_bytes_min + (2 << 20));
    let space = node::Input::Space { free_bytes, capacity_bytes: 2 * free_bytes, log_is_full: false };
    cluster.machines.get_mut(&to).unwrap().node.handle(cluster.now, space).unwrap();
    cluster.run_ms(3_000);
    let status = cluster.machines[&from].node.status(cluster.now);
    assert_eq!((status.conditions.full, status.conditions.full_for_appends), ([].into(), [to].into()));

    begin_move(&mut cluster, from, to);
    await_placed(&mut cluster);
    assert_eq!([from, to].map(|node| state_on(&cluster, node)), [Some(ReplicaState::Voter), None]);
    let again = Op::Catalog(CatalogOp::Placer(PlacerOp::Move { shard: 0, from, to }));
    assert_eq!(cluster.call(holders[0], again).unwrap_err().code, types::ErrorCode::NoSpace);

    cluster.log_space(to, true);
    cluster.run_ms(3_000);
    move_replica(&mut cluster, from, to);
}

#[test]
fn a_deposed_leader_lists_its_lost_writes_before_its_erasure() {
    let mut cluster = Cluster::new(4, lost::limits());
    let (_, others) = place(&mut cluster);
    let (mut cluster, old, new) = lost::depose(cluster);
    begin_move(&mut cluster, old, others[0]);
    cluster.run_ms(10_000);
    assert_eq!(state_on(&cluster, old), Some(ReplicaState::Leaving));
    cluster.cut.clear();
    await_placed(&mut cluster);
    let listed: Vec<_> =
        lost::writes(&cluster, new).into_iter().map(|write| (write.key, write.decided)).collect();
    assert_eq!(listed, [(b"a".to_vec(), true), (b"b".to_vec(), true)]);
}

#[test]
fn the_rows_for_a_learner_keep_the_rate_of_moves() {
    let mut cluster =
        Cluster::new(4, Limits { move_bytes_per_s: 20_000, snapshot_chunk_bytes: 4_096, ..lost::limits() });
    let (holders, others) = place(&mut cluster);
    // The rate counts compressed bytes.
    let mut random = ChaCha8Rng::seed_from_u64(1);
    for key in 0..100 {
        let mut value = vec![0; 3_000];
        random.fill_bytes(&mut value);
        let put = Command::Put { key: vec![key], value, expect: Expect::Anything, lease: None };
        cluster.call(holders[0], Op::Command(put)).unwrap();
    }
    let begun_ms = cluster.now.mono_ms;
    move_replica(&mut cluster, holders[1], others[0]);
    let took_ms = cluster.now.mono_ms - begun_ms;
    assert!((15_000..22_000).contains(&took_ms), "300 kB took {took_ms} ms");
}

#[test]
fn all_senders_to_a_new_node_share_its_rate() {
    let mut cluster =
        Cluster::new(3, Limits { move_bytes_per_s: 20_000, snapshot_chunk_bytes: 1_024, ..lost::limits() });
    let (at, contract) = (cluster.elect(), types::Contract { shards: 3, ..Default::default() });
    call(&mut cluster, at, "wide", Op::Catalog(CatalogOp::Create(contract))).unwrap();
    let mut random = ChaCha8Rng::seed_from_u64(1);
    for key in 0..200 {
        let mut value = vec![0; 1_500];
        random.fill_bytes(&mut value);
        let put = Command::Put { key: vec![key], value, expect: Expect::Anything, lease: None };
        call(&mut cluster, at, "wide", Op::Command(put)).unwrap();
    }
    let begun_ms = cluster.now.mono_ms;
    cluster.add_node(at, NodeId(3), false);
    cluster.run_until("the node votes", Cluster::is_settled);
    let took_ms = cluster.now.mono_ms - begun_ms;
    assert!((14_000..25_000).contains(&took_ms), "300 kB took {took_ms} ms");
}

/// Whether a restart takes entries from a returned replica, on a disk that has had no checkpoint since the erasure.
fn a_restart_erases_a_returned_replica(mut cluster: Cluster) -> bool {
    let (holders, others) = place(&mut cluster);
    let to = others[0];
    cluster.full.insert(to);
    begin_move(&mut cluster, holders[1], to);
    cluster.run_ms(4_000);
    let before = logged(&cluster, to);
    cluster.isolate(to);
    let disk = cluster.kill(to);
    // The first tick may precede the first poll, which applies the log of the meta group.
    let (mut node, _) = cluster.recover(to, &disk).unwrap();
    let mut outputs = Vec::new();
    node.handle(cluster.now, node::Input::Tick).unwrap();
    node.poll(cluster.now, &mut outputs).unwrap();
    let erases =
        |output: &node::Output| matches!(output, node::Output::Event(node::NodeEvent::ReplicaStopped { .. }));
    assert!(outputs.iter().any(erases), "the checkpoint has the earlier erasure");
    before > (0, 0)
}

#[test]
fn a_returned_replica_waits_for_its_checkpoint() {
    assert!(!a_restart_erases_a_returned_replica(Cluster::new(4, Limits::default())));
}

#[cfg(feature = "planted")]
#[test]
fn a_replica_that_starts_before_its_checkpoint_is_noticed() {
    let bug = types::Planted::StartedBeforeCheckpoint;
    assert!(a_restart_erases_a_returned_replica(Cluster::planted(4, Limits::default(), bug)));
}
