//! Checkpoints that are slower than the writes.

use node::{CatalogOp, Op};
use stream::Change;
use types::{
    Applied, Contract, ErrorCode, Limits, NodeId,
    contract::{Ack, OnPartition, Read, Replication, Values},
};

use super::streams::{append, change};
use crate::cluster::{Cluster, get, put};

const NODE: NodeId = NodeId(0);

/// A node whose checkpoints take this time, with the keyspace `busy`.
fn node(replication: Replication, checkpoint_ms: u64) -> Cluster {
    let mut cluster = nodes(1, replication);
    cluster.checkpoint_ms.insert(NODE, checkpoint_ms);
    cluster
}

fn nodes(count: u64, replication: Replication) -> Cluster {
    let mut cluster = Cluster::new(count, Limits { overlay_bytes: 512 * 1024, ..Limits::default() });
    cluster.elect();
    let contract = match replication {
        Replication::Leaderless => Contract {
            replication,
            on_partition: OnPartition::Accept,
            ack: Ack::Leader,
            read: Read::Causal,
            values: Values::Register,
            ..Contract::default()
        },
        _ => Contract { replication, ..Contract::default() },
    };
    let token = cluster.ask_keyspace(NODE, "busy", Op::Catalog(CatalogOp::Create(contract)), 5_000);
    cluster.run_ms(1_000);
    cluster.answer(NODE, token).unwrap().as_ref().unwrap();
    cluster
}

/// Writes one new key after the other for some time. Returns the longest wait, in milliseconds.
fn write_for(cluster: &mut Cluster, milliseconds: u64) -> u64 {
    let (end_ms, mut longest_ms) = (cluster.now.mono_ms + milliseconds, 0);
    for number in 0..20_000 {
        let began_ms = cluster.now.mono_ms;
        if began_ms >= end_ms {
            return longest_ms;
        }
        let token =
            cluster.ask_keyspace(NODE, "busy", put(&format!("{end_ms}/{number}"), &"v".repeat(400)), 5_000);
        while cluster.answer(NODE, token).is_none() {
            cluster.run_ms(20);
        }
        cluster.answer(NODE, token).unwrap().as_ref().expect("no write is refused");
        longest_ms = longest_ms.max(cluster.now.mono_ms - began_ms);
    }
    panic!("the writes are not paced");
}

#[test]
fn writes_slow_down_evenly_with_every_engine() {
    for replication in [Replication::Raft, Replication::Paxos, Replication::Leaderless] {
        let mut cluster = node(replication, 6_000);
        let [first_ms, later_ms] = [7_000, 12_000].map(|ms| write_for(&mut cluster, ms));
        assert!(first_ms <= 300 && later_ms <= 60, "{replication:?}: {first_ms} and {later_ms} ms");
    }
}

#[test]
fn writes_slow_down_evenly_behind_a_slow_leader_or_follower() {
    for slow in [NODE, NodeId(1)] {
        let mut cluster = nodes(2, Replication::Raft);
        cluster.run_ms(2_000);
        cluster.checkpoint_ms.insert(slow, 6_000);
        for _ in 0..10 {
            let longest_ms = write_for(&mut cluster, 2_000);
            assert!(longest_ms <= 400, "{longest_ms} ms behind node {slow}");
            let beside = cluster.ask(NODE, put("k", "v"), 5_000);
            assert!(cluster.answer(NODE, beside).is_some_and(Result::is_ok), "another keyspace waits");
        }
    }
}

#[test]
fn writes_continue_behind_a_job_of_a_minute() {
    assert!(write_for(&mut node(Replication::Raft, 60_000), 59_000) <= 1_000);
}

#[test]
fn overload_is_refused_soon_while_reads_and_other_keyspaces_continue() {
    for replication in [Replication::Raft, Replication::Leaderless] {
        let mut cluster = node(replication, 20_000);
        write_for(&mut cluster, 10_000);
        let flood: Vec<_> = (0..500)
            .map(|number| cluster.ask_keyspace(NODE, "busy", put(&format!("{number}"), "v"), 30_000))
            .collect();
        let others =
            [cluster.ask_keyspace(NODE, "busy", get("k"), 5_000), cluster.ask(NODE, put("k", "v"), 5_000)];
        assert!(others.iter().all(|token| cluster.answer(NODE, *token).is_some_and(Result::is_ok)));
        cluster.run_ms(1_500);
        let refused = cluster.answer(NODE, flood[499]).unwrap().as_ref().unwrap_err();
        assert_eq!((refused.code, refused.applied), (ErrorCode::Overloaded, Applied::NotApplied));
        cluster.run_ms(10_000);
        assert!(flood[..64].iter().all(|token| cluster.answer(NODE, *token).is_some_and(Result::is_ok)));
    }
}

#[test]
fn batches_share_their_memory_with_the_rows_of_a_running_checkpoint() {
    // Eight batches fill a memtable. Rows take their place in the first memtable, and in three quarters of the second.
    for (rows, expected) in [(0, 8 + 8), (4, 4 + 4), (8, 2)] {
        let mut cluster = node(Replication::Raft, 60_000);
        cluster.call(NODE, change(Change::Create { stream: "s".into(), contract: Box::default() })).unwrap();
        for number in 0..rows {
            cluster.call(NODE, put(&format!("k{number}"), &"v".repeat(64 * 1024))).unwrap();
        }
        let accepted = (0..30).take_while(|_| cluster.call(NODE, append(64 * 1024)).is_ok()).count();
        assert_eq!(accepted, expected, "after {rows} rows");
    }
}
