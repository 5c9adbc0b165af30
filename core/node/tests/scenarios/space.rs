//! Disks that get full: refused requests, requests that still work, and messages to a node without room.

use keyspace::{Command, Expect, Keys, Txn, TxnOp};
use node::{CatalogOp, ContractChange, Op};
use types::{Applied, Contract, ErrorCode, Limits, NodeId};
use wire::PeerBody;

use super::catalog::changes;
use crate::cluster::{Answer, Cluster, get, put};

const MIB: u64 = 1 << 20;
/// Too little for puts, and enough for requests that free space.
const RESERVE: u64 = 40 * MIB;

fn delete(key: &str) -> Op {
    Op::Command(Command::Delete { key: key.into(), expect: Expect::Anything })
}

fn refused(answer: Answer) -> String {
    let problem = answer.expect_err("there is no room");
    assert_eq!((problem.code, problem.applied), (ErrorCode::NoSpace, Applied::NotApplied), "{problem:?}");
    problem.message.to_string()
}

fn others(node: NodeId) -> [NodeId; 2] {
    [NodeId((node.0 + 1) % 3), NodeId((node.0 + 2) % 3)]
}

#[test]
fn writes_that_free_space_have_a_reserve() {
    let mut cluster = Cluster::new(3, Limits::default());
    let leader = cluster.elect();
    for key in ["a", "b", "c"] {
        cluster.call(leader, put(key, "v")).expect("there is room");
    }
    (0..3).for_each(|node| cluster.disk_free(NodeId(node), RESERVE));
    cluster.run_ms(100);
    for at in (0..3).map(NodeId) {
        refused(cluster.call(at, put("a", "w")));
    }
    cluster.call(leader, delete("a")).expect("deletes get through");
    let then = vec![TxnOp::delete(Keys::One(b"b".into())), TxnOp::Get { key: b"c".into() }];
    let txn = Txn { compares: Vec::new(), then, otherwise: Vec::new() };
    cluster.call(others(leader)[0], txn.into()).expect("a transaction that only deletes, at any node");
    cluster.call(leader, Op::Command(Command::Compact { revision: 4, shard: None })).expect("compaction");
    let shorter = changes(r#"{"history_ttl_s": 60}"#);
    let alter = CatalogOp::Alter { to: ContractChange::But(shorter), version: None };
    cluster.call(leader, Op::Catalog(alter)).expect("a contract is changed");
    let token =
        cluster.ask_keyspace(leader, "new", Op::Catalog(CatalogOp::Create(Contract::default())), 5_000);
    // A creation first reads the revisions of deleted keyspaces.
    cluster.run_ms(100);
    refused(cluster.answer(leader, token).expect("it does not wait for room").clone());
    cluster.call(leader, get("c")).expect("reads go on");

    (0..3).for_each(|node| cluster.disk_free(NodeId(node), MIB));
    refused(cluster.call(leader, delete("c")));
    (0..3).for_each(|node| cluster.disk_free(NodeId(node), 1 << 40));
    cluster.call(leader, put("c", "w")).expect("there is room again");
}

/// Entries that no majority has room for would hold up every delete behind them.
#[test]
fn a_leader_with_room_refuses_puts_that_a_majority_cannot_take() {
    let mut cluster = Cluster::new(3, Limits::default());
    let leader = cluster.elect();
    cluster.call(leader, put("k", "v")).expect("there is room");
    let [one, other] = others(leader);
    cluster.disk_free(one, RESERVE);
    cluster.call(leader, put("k", "w")).expect("a majority has room");
    cluster.disk_free(other, RESERVE);
    let message = refused(cluster.call(leader, put("k", "x")));
    assert!(message.contains(&one.to_string()) && message.contains(&other.to_string()), "{message}");
    cluster.call(leader, delete("k")).expect("deletes get through");
    cluster.disk_free(other, 1 << 40);
    cluster.call(leader, put("k", "y")).expect("a majority has room again");
}

#[test]
fn a_follower_without_room_is_left_in_peace_and_catches_up_at_once() {
    let limits = Limits {
        overlay_bytes: 8 * 1024,
        log_bytes_per_checkpoint: 16 * 1024,
        log_cache_bytes_max: 16 * 1024,
        ..Limits::default()
    };
    let mut cluster = Cluster::new(3, limits);
    let leader = cluster.elect();
    let [full, _] = others(leader);
    cluster.disk_free(full, 0);
    for number in 0..100 {
        cluster.call(leader, put(&format!("k{number}"), &"x".repeat(2_000))).expect("a majority has room");
    }
    cluster.run_ms(20_000);
    cluster.sent.clear();
    cluster.run_ms(60_000);
    let chunks = cluster
        .sent
        .iter()
        .filter(|(_, to, message)| *to == full && matches!(message.body, Some(PeerBody::SnapshotChunk(_))));
    let chunks = chunks.count();
    assert!((1..20).contains(&chunks), "{chunks} chunks in a minute");
    cluster.disk_free(full, 1 << 40);
    cluster.run_ms(1_000);
    let group = cluster.group();
    let state = |node| cluster.machines[&node].node.group_state(group);
    assert_eq!(state(full), state(leader));
}

#[test]
fn space_of_deleted_keys_is_returned_when_somebody_asks() {
    let mut cluster = Cluster::new(3, Limits { overlay_bytes: 64 * 1024, ..Limits::default() });
    let leader = cluster.elect();
    for number in 0..60 {
        cluster.call(leader, put(&format!("k{number}"), &"x".repeat(50_000))).expect("there is room");
    }
    for number in 0..60 {
        cluster.call(leader, delete(&format!("k{number}"))).expect("it is there");
    }
    cluster
        .call(leader, Op::Command(Command::Compact { revision: 120, shard: None }))
        .expect("it is compacted");
    for node in (0..3).map(NodeId) {
        let now = cluster.now;
        cluster.machines.get_mut(&node).expect("it runs").node.shrink(now);
    }
    cluster.run_ms(1_000);
    assert_eq!(cluster.shrunk.len(), 3);
    for (node, shrunk) in &cluster.shrunk {
        assert!(shrunk.before_bytes > 3 * MIB && shrunk.after_bytes < 2 * MIB, "node {node}: {shrunk:?}");
        assert_eq!(cluster.machines[node].node.status(cluster.now).disk.state_file_bytes, shrunk.after_bytes);
    }
    cluster.call(leader, put("k", "v")).expect("it goes on");
}
