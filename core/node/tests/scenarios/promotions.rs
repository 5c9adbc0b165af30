//! The statements about a standby side, and the keyspaces without a log in a promotion that follows a switch.

use node::{CatalogOp, Op, StandbyStatus, recovery::Plan};
use types::{
    Contract, Limits, NodeId,
    contract::{Read, Replication},
    topology::{NodeAddresses, TopologyChange},
};

use super::{
    keyspaces::{call, created},
    recovery::{Disks, has_key, recover},
};
use crate::cluster::{Cluster, nodes::INVITATION, put};

const EAST: [NodeId; 3] = [NodeId(0), NodeId(1), NodeId(2)];
const WEST: [NodeId; 3] = [NodeId(3), NodeId(4), NodeId(5)];
const UNCOPIED: [(&str, Replication); 2] = [("feed", Replication::Leaderless), ("flags", Replication::Paxos)];

fn status(cluster: &Cluster, at: NodeId) -> StandbyStatus {
    cluster.machines[&at].node.status(cluster.now).standby.expect("the cluster has standby nodes")
}

fn add_standby(cluster: &mut Cluster, node: NodeId) {
    let addresses = NodeAddresses { peer: Some(format!("node{node}:7500")), ..NodeAddresses::default() };
    let add = TopologyChange::AddStandby { node, addresses, is_data: false, invitation: INVITATION };
    cluster.change_nodes(EAST[0], add).expect("the node is invited");
    cluster.boot_applicant(node, INVITATION);
}

fn await_time(cluster: &mut Cluster, at: NodeId) {
    cluster.run_until("a time is stated", |cluster| {
        cluster.topology().invitations.is_empty() && status(cluster, at).time_ms.is_some()
    });
}

/// A cluster whose primary side has moved to the west. The key `old` is from before that, and `new` from after it.
fn switched() -> Cluster {
    let mut cluster = Cluster::new(3, Limits::default());
    let at = cluster.elect();
    for (name, replication) in UNCOPIED {
        let read = if replication == Replication::Paxos { Contract::default().read } else { Read::Causal };
        let contract = Contract { replication, read, ..Contract::default() };
        created(call(&mut cluster, at, name, Op::Catalog(CatalogOp::Create(contract))));
        call(&mut cluster, at, name, put("old", "1")).expect("it is written");
    }
    cluster.call(at, put("old", "1")).expect("it is written");
    WEST.into_iter().for_each(|node| add_standby(&mut cluster, node));
    await_time(&mut cluster, EAST[0]);
    cluster.change_nodes(EAST[0], TopologyChange::Switch(WEST[0])).expect("the switch begins");
    cluster.run_until("the switch ends", |cluster| {
        cluster
            .machines
            .values()
            .all(|machine| EAST.iter().all(|node| machine.node.topology().is_standby(*node)))
    });
    for (name, _) in UNCOPIED {
        call(&mut cluster, WEST[0], name, put("new", "2")).expect("it is written");
    }
    await_time(&mut cluster, EAST[0]);
    cluster
}

fn emptied(plan: &Plan) -> Vec<&str> {
    plan.keyspaces.iter().filter(|keyspace| keyspace.is_empty).map(|keyspace| &keyspace.name[..]).collect()
}

#[test]
fn a_promotion_after_a_switch_empties_the_keyspaces_without_a_log() {
    let mut cluster = switched();
    assert_eq!(status(&cluster, EAST[0]).uncopied, ["feed", "flags"]);
    let plan = recover(&mut cluster, &EAST);
    assert_eq!(emptied(&plan), ["feed", "flags"]);
    assert!(has_key(&mut cluster, EAST[0], "default", "old"));
    for (name, _) in UNCOPIED {
        call(&mut cluster, EAST[0], name, put("later", "3")).expect("it is written");
    }
    for node in EAST {
        let files = cluster.kill(node);
        cluster.boot(node, files);
        cluster.run_ms(3_000);
        for (name, _) in UNCOPIED {
            let found = ["old", "new", "later"].map(|key| has_key(&mut cluster, node, name, key));
            assert_eq!(found, [false, false, true], "{name} at node {node}");
        }
    }
}

#[test]
fn acceptors_that_return_by_a_switch_do_not_revive_their_old_keys() {
    let mut cluster = switched();
    cluster.change_nodes(WEST[0], TopologyChange::Switch(EAST[0])).expect("the switch begins");
    cluster.settle();
    let plan = recover(&mut cluster, &EAST);
    assert_eq!((plan.is_promotion, emptied(&plan)), (false, vec!["flags"]));
    assert!(!has_key(&mut cluster, EAST[0], "flags", "old"));
    assert!(has_key(&mut cluster, EAST[0], "feed", "new"), "these replicas have followed the other side");
}

#[test]
fn a_plan_of_release_6_is_still_applied_as_it_is() {
    let mut cluster = switched();
    let disks = Disks::stop(&mut cluster);
    let mut plan = disks.plan(&EAST).expect("the voters are lost");
    for keyspace in plan.keyspaces.iter_mut().filter(|keyspace| keyspace.is_empty) {
        (keyspace.is_empty, keyspace.erased) = (false, Vec::new());
        keyspace.risks = vec!["writes that reached no survivor are lost, and deleted keys may return".into()];
    }
    for node in EAST {
        disks.apply(node, &plan).expect("the plan is accepted");
    }
    disks.start(&mut cluster, &EAST);
    assert!(has_key(&mut cluster, EAST[0], "flags", "old"));
}

#[test]
fn no_time_is_stated_while_a_standby_node_makes_its_first_copy() {
    let mut cluster = Cluster::new(3, Limits::default());
    cluster.elect();
    add_standby(&mut cluster, WEST[0]);
    await_time(&mut cluster, EAST[0]);
    assert_eq!(status(&cluster, EAST[0]).nodes_needed, 1);
    cluster.deaf = Some((WEST[1], cluster.group()));
    add_standby(&mut cluster, WEST[1]);
    cluster.run_ms(5_000);
    let stated = status(&cluster, EAST[0]);
    assert_eq!((stated.time_ms, stated.joining), (None, vec![WEST[1]]));
    cluster.deaf = None;
    add_standby(&mut cluster, WEST[2]);
    await_time(&mut cluster, EAST[0]);
    assert_eq!(status(&cluster, EAST[0]).nodes_needed, 2);
}
