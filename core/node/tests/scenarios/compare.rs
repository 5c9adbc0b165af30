//! Replicas whose state does not match their log: they are found by comparison, no longer read, and rebuilt.

use std::sync::Arc;

use node::{ComparisonResult, GroupStatus, Op, Options, Request};
use storage::{GroupState, MemFiles, ReadRows, Store, StoreOptions, WriteRows, rows::row_hash};
use types::{ErrorCode, GroupId, Limits, NodeId, contract::Read};

use crate::{
    cluster::{Answer, Cluster, get, put},
    value_of,
};

/// Every change is soon in a checkpoint.
fn cluster(size: u64) -> (Cluster, NodeId) {
    let limits = Limits { log_bytes_per_checkpoint: 1, ..Limits::default() };
    let mut cluster = Cluster::new(size, limits);
    let leader = cluster.elect();
    cluster.call(leader, put("k", "v")).expect("it succeeds");
    cluster.call(leader, put("other", "w")).expect("it succeeds");
    cluster.run_ms(500);
    (cluster, leader)
}

/// Takes a key out of the state on a disk, as a bug might; every checksum is right.
fn damage(files: &MemFiles, group: GroupId) {
    let mut store =
        Store::open(Arc::new(files.clone()), StoreOptions { cache_bytes: 1 << 20 }).expect("it opens");
    let state = store.state(group);
    let meta = store.meta(group, b"k").expect("it can be read").expect("the checkpoint has the key");
    store.delete(group, b"k");
    let state_hash = state.state_hash.wrapping_sub(row_hash(b"k", &meta));
    store.set_state(group, GroupState { state_hash, keys: state.keys - 1, bytes: state.bytes - 2, ..state });
    store.begin_checkpoint().expect("there is a change").run().expect("it is written");
}

fn restart_damaged(cluster: &mut Cluster, node: NodeId) {
    let group = cluster.group();
    let files = cluster.kill(node);
    damage(&files, group);
    cluster.boot(node, files);
}

fn status(cluster: &Cluster, node: NodeId) -> GroupStatus {
    let groups = cluster.machines[&node].node.status(cluster.now).groups;
    groups.into_iter().find(|group| group.keyspace == "default").expect("it runs")
}

fn compared(cluster: &Cluster, node: NodeId) -> ComparisonResult {
    status(cluster, node).compared.expect("the replicas were compared")
}

/// An eventual read from the node's replica, unless the replica is out of service.
fn eventual(cluster: &mut Cluster, at: NodeId) -> Answer {
    let options = Options { read: Some(Read::Eventual), ..Options::default() };
    let request = Request { options, ..Request::new("default", get("k")) };
    let token = cluster.ask_request(at, request, 5_000);
    for _ in 0..251 {
        if let Some(answer) = cluster.answer(at, token) {
            return answer.clone();
        }
        cluster.run_ms(20);
    }
    panic!("no answer by the deadline");
}

#[test]
fn a_replica_that_differs_is_not_read_until_it_is_rebuilt() {
    let (mut cluster, leader) = cluster(3);
    let bad = (0..3).map(NodeId).find(|node| *node != leader).expect("there are three");
    cluster.catch_snapshots = true;
    restart_damaged(&mut cluster, bad);
    assert_eq!(value_of(&eventual(&mut cluster, bad)), None, "nobody knows yet");
    cluster.run_ms(2_000);
    for node in (0..3).map(NodeId) {
        let found = compared(&cluster, node);
        assert_eq!((found.differing, found.majority), (vec![bad], true), "node {node}");
        assert_eq!(status(&cluster, node).differs_at_index.is_some(), node == bad);
    }
    let answer = eventual(&mut cluster, bad);
    assert_eq!(value_of(&answer), Some("v".into()));
    assert_ne!(answer.expect("it succeeds").receipt.served_by, bad);

    let files = cluster.kill(bad);
    cluster.isolate(bad);
    cluster.boot(bad, files);
    assert!(status(&cluster, bad).differs_at_index.is_some(), "a restart forgets nothing");
    cluster.run_ms(4_000);
    let refused = eventual(&mut cluster, bad).expect_err("no other replica can be asked");
    assert_eq!(refused.code, ErrorCode::Unavailable);
    assert!(
        refused.next_step.contains(&format!("quorate node rebuild {bad} --keyspace default")),
        "{refused:?}"
    );

    cluster.cut.clear();
    cluster.catch_snapshots = false;
    cluster.run_ms(4_000);
    let good = status(&cluster, bad);
    assert_eq!((good.differs_at_index, good.rebuilding), (None, false));
    assert_eq!(good.state_hash, status(&cluster, leader).state_hash);
    let answer = eventual(&mut cluster, bad);
    assert_eq!(value_of(&answer), Some("v".into()));
    assert_eq!(answer.expect("it succeeds").receipt.served_by, bad);
    assert!(cluster.machines.values().all(|machine| machine.disconnected.is_empty()));
}

#[test]
fn a_comparison_that_is_lost_after_a_restart_is_repeated() {
    let (mut cluster, leader) = cluster(3);
    let bad = (0..3).map(NodeId).find(|node| *node != leader).expect("there are three");
    cluster.run_ms(6_000);
    let before = compared(&cluster, leader);
    assert_eq!((before.nodes.len(), before.differing.len()), (3, 0));

    cluster.catch_comparisons = true;
    restart_damaged(&mut cluster, bad);
    cluster.run_ms(2_000);
    assert_eq!(value_of(&eventual(&mut cluster, bad)), None, "nobody knows yet");
    cluster.catch_comparisons = false;
    cluster.run_ms(8_000);
    assert_eq!(status(&cluster, leader).applied_index, before.index, "no entry makes a comparison due");
    let answer = eventual(&mut cluster, bad);
    assert_eq!(value_of(&answer), Some("v".into()));
    assert_eq!(answer.expect("it succeeds").receipt.served_by, bad);
}

#[test]
fn a_leader_that_differs_lets_another_lead() {
    let (mut cluster, leader) = cluster(3);
    let bad = (0..3).map(NodeId).find(|node| *node != leader).expect("there are three");
    cluster.catch_comparisons = true;
    cluster.catch_snapshots = true;
    restart_damaged(&mut cluster, bad);
    cluster.run_ms(1_000);
    cluster
        .machines
        .get_mut(&leader)
        .expect("it runs")
        .node
        .transfer_leadership("default", bad)
        .expect("it leads");
    cluster.run_ms(1_000);
    assert_eq!(cluster.leader(), Some(bad));
    assert_eq!(value_of(&cluster.call(bad, get("k"))), None, "nobody knows yet");
    cluster.catch_comparisons = false;
    cluster.run_ms(6_000);
    assert_ne!(cluster.leader(), Some(bad));
    for node in (0..3).map(NodeId) {
        assert_eq!(value_of(&cluster.call(node, get("k"))), Some("v".into()), "node {node}");
    }
    let next = cluster.leader().expect("another leads");
    cluster
        .machines
        .get_mut(&next)
        .expect("it runs")
        .node
        .transfer_leadership("default", bad)
        .expect("it leads");
    cluster.run_ms(2_000);
    assert_ne!(cluster.leader(), Some(bad), "it takes over no lead");
    cluster.catch_snapshots = false;
    cluster.run_ms(3_000);
    assert_eq!(status(&cluster, bad).differs_at_index, None);
}

#[test]
fn without_a_majority_the_difference_is_reported_and_all_continue() {
    let (mut cluster, leader) = cluster(2);
    let bad = NodeId(1 - leader.0);
    restart_damaged(&mut cluster, bad);
    cluster.elect();
    cluster.run_ms(3_000);
    for node in [leader, bad] {
        let found = compared(&cluster, node);
        assert_eq!((found.majority, found.nodes.len(), found.differing.len()), (false, 2, 0));
        assert_eq!(status(&cluster, node).differs_at_index, None);
    }
    assert!(cluster.call(bad, put("k", "again")).is_ok());
    // An operator who knows the correct replica orders the rebuild of the other.
    cluster.machines.get_mut(&bad).expect("it runs").node.rebuild("default").expect("there is another");
    cluster.run_ms(8_000);
    assert_eq!(status(&cluster, bad).state_hash, status(&cluster, leader).state_hash);
    assert!(compared(&cluster, bad).majority && !status(&cluster, bad).rebuilding);
}

#[test]
fn a_replica_that_missed_a_move_reports_no_difference() {
    let (mut cluster, leader) = cluster(3);
    cluster.run_ms(6_000);
    let behind = NodeId((leader.0 + 1) % 3);
    let index = compared(&cluster, behind).index + 10;
    // Node 7 has become a voter in an entry that this replica lacks.
    let hashes =
        [leader.0, 7].into_iter().flat_map(|node| node.to_le_bytes().into_iter().chain([5; 16])).collect();
    let body = Some(wire::PeerBody::Compare(wire::message::Compare { index, hashes, collected: true }));
    let message = wire::PeerMessage { group: cluster.group().0, body, ..Default::default() };
    cluster.inject(leader, behind, message);
    assert_eq!(status(&cluster, behind).compared, None);
}

#[test]
fn equal_replicas_are_compared_while_they_change() {
    let (mut cluster, leader) = cluster(3);
    cluster.run_ms(6_000);
    let first = compared(&cluster, leader);
    assert_eq!((first.nodes.len(), first.differing.len(), first.majority), (3, 0, true));
    assert_eq!(first.index, status(&cluster, leader).applied_index);
    cluster.sent.clear();
    cluster.run_ms(20_000);
    assert!(cluster.sent.is_empty(), "nothing changed, and nothing is said: {:?}", cluster.sent);
    cluster.call(leader, Op::from(keyspace::Txn::default())).expect("it succeeds");
    cluster.call(leader, put("k", "new")).expect("it succeeds");
    cluster.run_ms(6_000);
    assert!(compared(&cluster, leader).index > first.index);
    let bytes: usize = cluster.sent.iter().map(|(_, _, message)| prost::Message::encoded_len(message)).sum();
    assert!(bytes < 1_000, "{bytes} bytes");
}

#[test]
fn a_good_replica_can_be_rebuilt_under_writes() {
    let (mut cluster, leader) = cluster(3);
    cluster.run_ms(6_000);
    cluster.machines.get_mut(&leader).expect("it runs").node.rebuild("default").expect("there are others");
    for number in 0..100 {
        cluster.call(NodeId(number % 3), put("k", &number.to_string())).expect("it succeeds");
        cluster.run_ms(40);
    }
    cluster.run_ms(2_000);
    let rebuilt = status(&cluster, leader);
    assert!(!rebuilt.rebuilding && rebuilt.first_index > 3, "{rebuilt:?}");
    assert_eq!(value_of(&eventual(&mut cluster, leader)), Some("99".into()));
    assert!(cluster.machines.values().all(|machine| machine.disconnected.is_empty()));
    let machine = cluster.machines.get_mut(&leader).expect("it runs");
    assert_eq!(machine.node.rebuild("nowhere").expect_err("there is none").code, ErrorCode::KeyspaceNotFound);
}
