//! Balanced keyspaces on whole nodes: their creation, the operators' orders, and data nodes.

use node::{
    CatalogAnswer, CatalogOp, ContractChange, Op, PlacerOp, PlacerStatus, ReplyBody,
    api::placer::ObstacleKind,
};
use types::{
    Contract, ErrorCode, GroupId, Limits, NodeId, Problem,
    contract::{Placement, Replication, Values},
    topology::{Departure, NodeAddresses, NodeState, TopologyChange},
};

use super::{
    keyspaces::{call, created},
    leaderless::accepting,
    recovery::has_key,
};
use crate::cluster::{
    Cluster,
    nodes::{INVITATION, change_op},
    put,
};

const AT: NodeId = NodeId(0);
const LOST: Departure = Departure { is_lost: true, accepts_data_loss: false, allows_below_three: false };

fn balanced(shards: u32, replicas: Option<u32>) -> Op {
    Op::Catalog(CatalogOp::Create(Contract {
        placement: Placement::Balanced,
        shards,
        replicas,
        ..Contract::default()
    }))
}

fn keys() -> impl Iterator<Item = String> {
    (0..12).map(|number| format!("key-{number}"))
}

/// A cluster with the balanced keyspace `orders`, which has four shards and all [`keys`].
fn with_orders(nodes: u64) -> Cluster {
    let mut cluster = Cluster::new(nodes, Limits::default());
    cluster.elect();
    assert!(created(call(&mut cluster, AT, "orders", balanced(4, None))).1);
    keys().for_each(|key| drop(call(&mut cluster, AT, "orders", put(&key, "1")).unwrap()));
    cluster
}

fn order(cluster: &mut Cluster, name: &str, op: PlacerOp) -> Result<PlacerStatus, Problem> {
    match call(cluster, AT, name, Op::Catalog(CatalogOp::Placer(op)))?.body {
        ReplyBody::Catalog(CatalogAnswer::Placer(answer)) => Ok(answer.status),
        other => panic!("not the placer's answer: {other:?}"),
    }
}

fn status(cluster: &Cluster) -> PlacerStatus {
    cluster.machines[&AT].node.placer_status(cluster.now_at(AT))
}

fn obstacles(cluster: &Cluster) -> Vec<ObstacleKind> {
    status(cluster).obstacles.iter().map(|obstacle| obstacle.kind).collect()
}

/// Waits until the placer rests with these numbers of replicas on the nodes, and reads all keys.
fn await_replicas(cluster: &mut Cluster, counts: &[u32]) {
    cluster.run_until(&format!("the nodes have {counts:?} replicas"), |cluster| {
        let status = status(cluster);
        status.is_settled && status.nodes.iter().map(|node| &node.replicas).eq(counts)
    });
    assert!(keys().all(|key| has_key(cluster, AT, "orders", &key)));
}

fn await_state(cluster: &mut Cluster, node: u64, state: Option<NodeState>) {
    cluster.run_until(&format!("node {node} is {state:?}"), |cluster| {
        cluster.topology().nodes.get(&NodeId(node)).map(|record| record.state) == state
    });
    cluster.run_ms(200);
}

fn add_data_node(cluster: &mut Cluster, node: u64) {
    let addresses = NodeAddresses { peer: Some(format!("node{node}:7500")), ..NodeAddresses::default() };
    cluster
        .change_nodes(AT, TopologyChange::AddData { node: NodeId(node), addresses, invitation: INVITATION })
        .unwrap();
    cluster.boot_applicant(NodeId(node), INVITATION);
    await_state(cluster, node, Some(NodeState::Data));
}

fn removal(node: u64) -> TopologyChange {
    TopologyChange::Remove(NodeId(node), Departure::default())
}

#[test]
fn a_data_node_is_filled_and_leaves_only_when_it_is_empty() {
    let mut cluster = with_orders(3);
    order(&mut cluster, "", PlacerOp::Hold(true)).unwrap();
    add_data_node(&mut cluster, 3);
    assert_eq!(obstacles(&cluster), [ObstacleKind::Held]);
    cluster.disk_free(NodeId(3), 1 << 36);
    cluster.run_ms(3_000);
    order(&mut cluster, "", PlacerOp::Hold(false)).unwrap();
    cluster.run_ms(3_000);
    assert_eq!(obstacles(&cluster), [ObstacleKind::FullTarget]);
    assert_eq!(cluster.machines[&NodeId(3)].node.groups(), [GroupId::META]);
    cluster.disk_free(NodeId(3), 1 << 39);
    await_replicas(&mut cluster, &[3; 4]);
    assert_eq!(cluster.machines[&NodeId(3)].node.groups().len(), 4);

    order(&mut cluster, "", PlacerOp::Hold(true)).unwrap();
    cluster.change_nodes(AT, removal(3)).unwrap();
    cluster.run_ms(5_000);
    let waits = cluster.machines[&AT].node.status(cluster.now_at(AT)).change_waits;
    assert!(waits[0].message.contains("still has 3 of the replicas of orders"), "{waits:?}");
    order(&mut cluster, "", PlacerOp::Hold(false)).unwrap();
    await_replicas(&mut cluster, &[4; 3]);
}

#[test]
fn a_data_node_serves_the_other_keyspaces_and_can_take_a_voters_place() {
    let mut cluster = with_orders(3);
    let contracts = [
        ("paxos", Contract { replication: Replication::Paxos, ..Contract::default() }),
        ("merged", accepting(Values::Register)),
        ("shop", serde_json::from_str(r#"{"on_partition":"degrade"}"#).unwrap()),
    ];
    let data = NodeId(3);
    add_data_node(&mut cluster, 3);
    for (name, contract) in contracts {
        let (keyspace, _) = created(call(&mut cluster, data, name, Op::Catalog(CatalogOp::Create(contract))));
        call(&mut cluster, data, name, put("kept", "1")).unwrap();
        cluster.run_ms(500);
        assert!(has_key(&mut cluster, data, name, "kept"), "{name}");
        assert_eq!(
            (keyspace.contract.replicas, cluster.machines[&data].node.group_state(keyspace.group).bytes),
            (Some(3), 0)
        );
    }
    cluster
        .change_nodes(
            AT,
            TopologyChange::Replace { node: NodeId(2), with: data, departure: Departure::default() },
        )
        .unwrap();
    await_replicas(&mut cluster, &[4; 3]);
    cluster.kill(NodeId(1));
    cluster.run_ms(3_000);
    assert!(contracts.iter().all(|(name, _)| has_key(&mut cluster, data, name, "kept")));
}

#[test]
fn an_eighth_node_keeps_data_until_a_voter_leaves() {
    let mut cluster = Cluster::new(7, Limits::default());
    cluster.elect();
    add_data_node(&mut cluster, 7);
    cluster.add_node(AT, NodeId(8), false);
    await_state(&mut cluster, 8, Some(NodeState::Data));
    cluster.change_nodes(AT, removal(6)).unwrap();
    await_state(&mut cluster, 8, Some(NodeState::Active));
    cluster.change_nodes(AT, removal(5)).unwrap();
    await_state(&mut cluster, 5, None);
    assert!(cluster.topology().is_data(NodeId(7)));
    cluster.change_nodes(AT, TopologyChange::Promote(NodeId(7))).unwrap();
    cluster.run_until("all nodes vote", Cluster::is_settled);
}

#[test]
fn a_lost_disk_is_judged_by_each_shard() {
    let mut cluster = with_orders(3);
    [3, 4].into_iter().for_each(|node| add_data_node(&mut cluster, node));
    cluster.run_until("the placer rests", |cluster| status(cluster).is_settled);
    for to in [3, 4].map(NodeId) {
        let replicas = status(&cluster).shards.remove(0).replicas;
        if replicas.iter().all(|replica| replica.node != to) {
            order(&mut cluster, "orders", PlacerOp::Move { shard: 0, from: replicas[0].node, to }).unwrap();
            cluster.run_until("the placer rests", |cluster| status(cluster).is_settled);
        }
    }
    let [disk, _] = [3, 4].map(|node| cluster.kill(NodeId(node)));
    cluster.run_ms(3_000);
    assert_eq!(obstacles(&cluster), [ObstacleKind::NoQuorum]);
    cluster.change_nodes(AT, TopologyChange::Remove(NodeId(4), LOST)).unwrap();
    cluster.run_ms(3_000);
    let refused = cluster.change_nodes(AT, TopologyChange::Remove(NodeId(3), LOST)).unwrap_err();
    assert!(refused.message.contains("too few replicas of orders"), "{refused:?}");
    cluster.boot(NodeId(3), disk);
    await_replicas(&mut cluster, &[3; 4]);
}

#[test]
fn a_new_disk_gets_the_replicas_of_the_lost_disk() {
    let (mut cluster, node) = (with_orders(3), NodeId(2));
    cluster.kill(node);
    cluster.run_ms(3_000);
    cluster
        .change_nodes(AT, TopologyChange::ReplaceDisk { node, new_disk: None, accepts_data_loss: false })
        .unwrap();
    await_replicas(&mut cluster, &[4; 2]);
    assert_eq!(obstacles(&cluster), [ObstacleKind::TooFewNodes]);
    cluster.boot_applicant(node, 0);
    await_replicas(&mut cluster, &[4; 3]);
}

#[test]
fn a_keyspace_of_a_single_voter_is_converted_and_resized() {
    let mut cluster = Cluster::new(1, Limits::default());
    cluster.elect();
    let plain = Contract { shards: 4, ..Contract::default() };
    call(&mut cluster, AT, "orders", Op::Catalog(CatalogOp::Create(plain))).unwrap();
    keys().for_each(|key| drop(call(&mut cluster, AT, "orders", put(&key, "1")).unwrap()));
    let refused = order(&mut cluster, "orders", PlacerOp::Place { replicas: None }).unwrap_err();
    assert!(refused.message.contains("needs 3 nodes"), "{refused:?}");
    (1..4).for_each(|node| add_data_node(&mut cluster, node));
    for (replicas, count) in [(None, 3), (Some(4), 4), (None, 4), (Some(3), 3)] {
        order(&mut cluster, "orders", PlacerOp::Place { replicas }).unwrap();
        await_replicas(&mut cluster, &[count; 4]);
    }

    // A program that does not know the field keeps working, and no alteration converts.
    assert!(!created(call(&mut cluster, AT, "orders", Op::Catalog(CatalogOp::Create(plain)))).1);
    let alter =
        |contract| Op::Catalog(CatalogOp::Alter { to: ContractChange::Whole(contract), version: None });
    let sent = Contract { replicas: Some(3), history_ttl_s: 9, ..plain };
    let ReplyBody::Catalog(CatalogAnswer::Altered { keyspace, .. }) =
        call(&mut cluster, AT, "orders", alter(sent)).unwrap().body
    else {
        panic!("not the answer to an alteration")
    };
    assert_eq!(keyspace.contract, Contract { placement: Placement::Balanced, ..sent });
    let refused = cluster.call(AT, alter(Contract { shards: 1, ..keyspace.contract })).unwrap_err();
    assert!(refused.next_step.contains("keyspace place"), "{refused:?}");
}

#[test]
fn pins_last_until_they_are_removed_and_rows_until_the_deletion() {
    let (mut cluster, from) = (with_orders(4), NodeId(3));
    for shard in status(&cluster).shards {
        let is_free = |node: &NodeId| shard.replicas.iter().all(|replica| replica.node != *node);
        let to = (0..3).map(NodeId).find(is_free).unwrap_or(AT);
        order(&mut cluster, "orders", PlacerOp::Move { shard: shard.shard, from, to }).unwrap();
    }
    order(&mut cluster, "orders", PlacerOp::PreferLeader { shard: None, node: AT }).unwrap();
    await_replicas(&mut cluster, &[4, 4, 4, 0]);
    assert_eq!(status(&cluster).nodes[0].preferred_leaders, 4);
    for op in [
        PlacerOp::Move { shard: 64, from: AT, to: from },
        PlacerOp::Move { shard: 0, from: AT, to: NodeId(9) },
    ] {
        assert_eq!(order(&mut cluster, "orders", op).unwrap_err().code, ErrorCode::InvalidArgument);
    }
    order(&mut cluster, "orders", PlacerOp::Unpin { shard: None }).unwrap();
    await_replicas(&mut cluster, &[3; 4]);
    assert!(status(&cluster).nodes.iter().all(|node| node.preferred_leaders == 1));

    let rows = |cluster: &Cluster| {
        let mut count = 0;
        let scanned = cluster.machines[&AT].node.rows().scan_meta(
            GroupId::META,
            b"placement/",
            Some(b"placement0"),
            &mut |_, _| {
                count += 1;
                true
            },
        );
        scanned.map(|()| count).unwrap()
    };
    assert_eq!(rows(&cluster), 4);
    call(&mut cluster, AT, "orders", Op::Catalog(CatalogOp::Delete { version: None })).unwrap();
    assert_eq!((rows(&cluster), status(&cluster).shards), (0, Vec::new()));
}

#[test]
fn a_creation_and_a_removal_that_exclude_each_other_do_not_both_succeed() {
    for is_creation_first in [true, false] {
        let mut cluster = Cluster::new(4, Limits::default());
        cluster.elect();
        // Both requests read the same rows, since no log takes their writes.
        cluster.slow.extend((0..4).map(NodeId));
        let mut ops = [change_op(removal(3)), balanced(1, Some(4))];
        ops.rotate_left(usize::from(is_creation_first));
        let tokens = ops.map(|op| cluster.ask_keyspace(AT, "wide", op, 5_000));
        cluster.run_ms(40);
        assert!(tokens.iter().all(|token| cluster.answer(AT, *token).is_none()));
        cluster.slow.clear();
        cluster.run_ms(4_000);
        let codes =
            tokens.map(|token| cluster.answer(AT, token).unwrap().as_ref().err().map(|problem| problem.code));
        assert_eq!(codes, [None, Some(ErrorCode::InvalidArgument)]);
    }
}

#[test]
fn a_single_shard_takes_a_preferred_leader_only_once_it_is_placed() {
    let mut cluster = Cluster::new(3, Limits::default());
    cluster.elect();
    let prefer = PlacerOp::PreferLeader { shard: Some(0), node: AT };
    assert_eq!(order(&mut cluster, "default", prefer.clone()).unwrap_err().code, ErrorCode::InvalidArgument);
    order(&mut cluster, "default", PlacerOp::Place { replicas: None }).unwrap();
    assert!(order(&mut cluster, "default", prefer).unwrap().shards[0].is_leader_pinned);
}
