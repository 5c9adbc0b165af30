//! Five nodes lose two disks. The cluster keeps its majority, but a single shard may not.

use node::{CatalogOp, Op, lost_writes::LostItem, steering::waits::WaitReason};
use types::{
    Applied, Contract, GroupId, Limits, NodeId,
    contract::{Read, Replication},
    topology::{Departure, TopologyChange},
};

use super::{
    keyspaces::{call, created},
    recovery::has_key,
};
use crate::cluster::{Cluster, nodes::invitation_of, put};

const AT: NodeId = NodeId(0);

fn removal(node: NodeId, accepts_data_loss: bool) -> TopologyChange {
    TopologyChange::Remove(node, Departure { is_lost: true, accepts_data_loss, allows_below_three: false })
}

fn new_disk(node: NodeId, accepts_data_loss: bool) -> TopologyChange {
    TopologyChange::ReplaceDisk { node, new_disk: None, accepts_data_loss }
}

fn successor(node: NodeId, accepts_data_loss: bool) -> TopologyChange {
    let departure = Departure { is_lost: true, accepts_data_loss, allows_below_three: false };
    TopologyChange::Replace { node, with: NodeId(node.0 + 2), departure }
}

fn create_carts(cluster: &mut Cluster, at: NodeId) {
    let (replication, read) = (Replication::Leaderless, Read::Causal);
    let contract = Contract { replication, read, replicas: Some(3), shards: 16, ..Contract::default() };
    created(call(cluster, at, "carts", Op::Catalog(CatalogOp::Create(contract))));
}

fn lose(cluster: &mut Cluster, nodes: [u64; 2]) {
    for node in nodes {
        cluster.kill(NodeId(node));
    }
    cluster.run_ms(4_000);
}

/// The message of the only wait, which must be for this silent node.
fn stall(cluster: &mut Cluster, node: u64) -> String {
    cluster.run_ms(3_000);
    let waits = cluster.machines[&AT].node.status(cluster.now).change_waits;
    let stalls: Vec<_> = waits.iter().filter(|wait| wait.reason.is_stalled()).collect();
    let [wait] = stalls[..] else { panic!("{waits:?}") };
    assert_eq!((wait.node, wait.reason), (NodeId(node), WaitReason::Unreachable));
    wait.message.clone()
}

#[test]
fn the_second_disk_of_a_shard_needs_consent_and_is_listed() {
    for command in [removal, new_disk, successor] {
        let mut cluster = Cluster::new(5, Limits::default());
        cluster.elect();
        create_carts(&mut cluster, AT);
        for node in [5, 6] {
            cluster.change_nodes(AT, invitation_of(NodeId(node), true)).unwrap();
        }
        lose(&mut cluster, [3, 4]);
        cluster.change_nodes(AT, command(NodeId(3), false)).expect("each write has another copy");
        assert!(stall(&mut cluster, 4).contains("needed for carts"));
        let refused = cluster.change_nodes(AT, command(NodeId(4), false)).unwrap_err();
        assert!(refused.applied == Applied::NotApplied && refused.message.contains("carts"), "{refused}");
        assert_eq!(cluster.machines[&AT].node.known_lost(), Ok(Vec::new()));

        cluster.change_nodes(AT, command(NodeId(4), true)).unwrap();
        cluster.run_until("both nodes are removed", Cluster::is_settled);
        let listed = cluster.machines[&AT].node.known_lost().unwrap();
        let [LostItem::Recovery(item)] = &listed[..] else { panic!("{listed:?}") };
        assert_eq!((item.keyspace.as_str(), &item.nodes[..]), ("carts", &[NodeId(3), NodeId(4)][..]));
        for key in 0..32 {
            call(&mut cluster, AT, "carts", put(&key.to_string(), "v")).expect("each shard serves");
        }
    }
}

#[test]
fn a_node_that_has_missed_a_keyspace_accepts_no_loss_of_it() {
    let mut cluster = Cluster::new(7, Limits::default());
    cluster.elect();
    lose(&mut cluster, [5, 6]);
    let leader = cluster.machines[&AT].node.raft(GroupId::META).unwrap().leader().unwrap();
    let lagging = NodeId((leader.0 + 1) % 5);
    cluster.deaf = Some((lagging, GroupId::META));
    create_carts(&mut cluster, leader);
    cluster.change_nodes(leader, removal(NodeId(5), false)).unwrap();
    assert_eq!(cluster.machines[&lagging].node.known_keyspace_group("carts"), None);
    let refused = cluster.change_nodes(lagging, removal(NodeId(6), false)).unwrap_err();
    assert!(refused.message.contains("carts"), "{refused}");
}

#[test]
fn a_paxos_move_keeps_the_disks_that_it_needs() {
    let mut cluster = Cluster::new(3, Limits::default());
    cluster.elect();
    let paxos = Contract { replication: Replication::Paxos, ..Contract::default() };
    let group = created(call(&mut cluster, AT, "seats", Op::Catalog(CatalogOp::Create(paxos)))).0.group;
    call(&mut cluster, AT, "seats", put("k", "v")).unwrap();
    cluster.mute = Some(group);
    for node in [3, 4] {
        cluster.add_node(AT, NodeId(node), false);
    }
    cluster.run_ms(10_000);
    let disk = cluster.machines[&NodeId(2)].files.clone();
    lose(&mut cluster, [1, 2]);
    cluster.mute = None;
    cluster.change_nodes(AT, removal(NodeId(1), false)).unwrap();
    let message = stall(&mut cluster, 2);
    assert!(message.contains("seats") && message.contains("quorate recover"), "{message}");
    let refused = cluster.change_nodes(AT, removal(NodeId(2), true)).unwrap_err();
    assert!(refused.message.contains("seats") && refused.next_step.contains("quorate recover"), "{refused}");

    cluster.boot(NodeId(2), disk);
    cluster.run_until("the move ends", Cluster::is_settled);
    assert!(has_key(&mut cluster, AT, "seats", "k"));
    cluster.run_ms(2_000);
    assert_eq!(cluster.machines[&AT].node.status(cluster.now).change_waits, []);
}
