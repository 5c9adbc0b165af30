//! Status that nodes report of keyspaces without a leader.

use node::{CatalogOp, LeaderlessStatus, Op, PaxosStatus};
use types::{
    Contract, Limits, NodeId,
    contract::{Ack, OnPartition, Read, Replication},
};

use super::keyspaces::{call, created};
use crate::cluster::{Cluster, get, put};

const NODES: [NodeId; 3] = [NodeId(0), NodeId(1), NodeId(2)];

fn cluster() -> Cluster {
    let mut cluster = Cluster::new(3, Limits::default());
    cluster.elect();
    let leaderless = Contract {
        replication: Replication::Leaderless,
        on_partition: OnPartition::Accept,
        ack: Ack::Leader,
        read: Read::Causal,
        ..Contract::default()
    };
    let paxos = Contract { replication: Replication::Paxos, ..Contract::default() };
    for (name, contract) in [("l", leaderless), ("p", paxos)] {
        assert!(created(call(&mut cluster, NodeId(0), name, Op::Catalog(CatalogOp::Create(contract)))).1);
    }
    cluster.run_ms(1_000);
    cluster
}

fn leaderless(cluster: &Cluster, at: NodeId) -> LeaderlessStatus {
    let status = cluster.machines[&at].node.status(cluster.now);
    status.leaderless.into_iter().next().expect("it runs")
}

fn paxos(cluster: &Cluster, at: NodeId) -> PaxosStatus {
    let status = cluster.machines[&at].node.status(cluster.now);
    status.paxos.into_iter().next().expect("it runs")
}

/// Number of changes that another node lacks, according to node 0.
fn lacks(cluster: &Cluster, node: NodeId) -> u64 {
    let peers = leaderless(cluster, NodeId(0)).peers;
    peers.iter().find(|peer| peer.node == node).expect("it is a member").lacks_changes
}

#[test]
fn copies_of_a_leaderless_keyspace_say_how_far_they_are_and_when_they_came_together() {
    let mut cluster = cluster();
    assert!(call(&mut cluster, NodeId(0), "l", put("k", "a")).is_ok());
    cluster.run_ms(1_000);
    let [zero, one, two] = NODES.map(|node| leaderless(&cluster, node));
    assert_eq!((zero.keyspace.as_str(), zero.keys, zero.changes, zero.behind_changes), ("l", 1, 1, 0));
    assert!(zero.state_hash == one.state_hash && one.state_hash == two.state_hash);

    cluster.isolate(NodeId(0));
    for number in 0..5 {
        assert!(call(&mut cluster, NodeId(0), "l", put(&format!("{number}"), "here")).is_ok());
        assert!(call(&mut cluster, NodeId(1), "l", put(&format!("{number}"), "there")).is_ok());
    }
    cluster.run_ms(4_000);
    let [zero, one, two] = NODES.map(|node| leaderless(&cluster, node));
    assert!(zero.state_hash != one.state_hash && one.state_hash == two.state_hash);
    assert_eq!((lacks(&cluster, NodeId(1)), lacks(&cluster, NodeId(2))), (5, 5));
    assert!(zero.peers.iter().all(|peer| peer.silent_ms.is_some_and(|ms| ms > 3_000)));
    assert!(zero.converging_ms.is_none(), "nobody is there to come together with");

    cluster.cut.clear();
    cluster.run_ms(5_000);
    let after = NODES.map(|node| leaderless(&cluster, node));
    for own in &after {
        assert!(own.state_hash == after[0].state_hash && own.seen == after[0].seen);
        assert!(own.behind_changes == 0 && own.converging_ms.is_none());
        assert!(own.converged_in_ms.is_some_and(|ms| ms <= 2_000), "{own:?}");
    }
}

#[test]
fn copies_of_a_paxos_keyspace_say_what_they_hold_and_whether_they_reach_a_majority() {
    let mut cluster = cluster();
    assert!(call(&mut cluster, NodeId(0), "p", put("k", "a")).is_ok());
    cluster.run_ms(100);
    let [zero, one, two] = NODES.map(|node| paxos(&cluster, node));
    assert!(zero.keys == 1 && zero.majority && one.majority);
    assert!(zero.state_hash == one.state_hash && one.state_hash == two.state_hash);

    cluster.isolate(NodeId(0));
    assert!(call(&mut cluster, NodeId(1), "p", put("k", "b")).is_ok());
    assert!(call(&mut cluster, NodeId(0), "p", get("k")).is_err());
    cluster.run_ms(3_000);
    let [zero, one, two] = NODES.map(|node| paxos(&cluster, node));
    assert!(!zero.majority && one.majority && two.majority);
    assert!(zero.state_hash != one.state_hash && one.state_hash == two.state_hash);

    cluster.cut.clear();
    cluster.run_ms(3_000);
    assert!(paxos(&cluster, NodeId(0)).majority);
    let missed = paxos(&cluster, NodeId(0)).state_hash;
    assert_eq!(missed, zero.state_hash, "a key comes with its next change");
    assert!(call(&mut cluster, NodeId(2), "p", put("k", "c")).is_ok());
    cluster.run_ms(100);
    let [zero, one, _] = NODES.map(|node| paxos(&cluster, node));
    assert_eq!(zero.state_hash, one.state_hash);
}

#[test]
fn hashes_are_the_same_after_a_restart() {
    let mut cluster = cluster();
    for number in 0..20 {
        let put = put(&format!("{number}"), "a");
        assert!(call(&mut cluster, NODES[number % 3], "p", put.clone()).is_ok());
        assert!(call(&mut cluster, NODES[number % 3], "l", put).is_ok());
    }
    cluster.run_ms(1_000);
    let node = NodeId(2);
    let before = (leaderless(&cluster, node).state_hash, paxos(&cluster, node).state_hash);
    let files = cluster.kill(node);
    cluster.boot(node, files);
    cluster.run_ms(1_000);
    assert_eq!((leaderless(&cluster, node).state_hash, paxos(&cluster, node).state_hash), before);
}
