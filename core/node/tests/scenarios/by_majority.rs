//! Leaderless keyspaces with `on_partition = reject`: majorities overlap, and a side without a majority rejects
//! requests.

use keyspace::{KeyRange, Query, QueryAnswer};
use node::{CatalogOp, ContractChange, Op, Options, ReplyBody};
use types::{
    Applied, Contract, ErrorCode, Limits, NodeId,
    contract::{Ack, Copies, OnPartition, Read, Replication},
};

use super::keyspaces::{call, call_with, created};
use crate::cluster::{Cluster, get, put};

fn cluster(ack: Ack) -> Cluster {
    let mut cluster = Cluster::new(3, Limits::default());
    cluster.elect();
    let contract = Contract {
        replication: Replication::Leaderless,
        on_partition: OnPartition::Reject,
        ack,
        read: Read::Causal,
        ..Contract::default()
    };
    assert!(created(call(&mut cluster, NodeId(0), "votes", Op::Catalog(CatalogOp::Create(contract)))).1);
    cluster.run_ms(3_000);
    cluster
}

fn is_there(cluster: &mut Cluster, at: NodeId, key: &str) -> bool {
    let body = call(cluster, at, "votes", get(key)).expect("it is read").body;
    matches!(body, ReplyBody::Answer(QueryAnswer::Get { row: Some(_), .. }))
}

#[test]
fn every_read_finds_every_write_and_a_side_without_a_majority_refuses() {
    let mut cluster = cluster(Ack::Quorum);
    for number in 0..20 {
        let (by, at, key) = (NodeId(number % 3), NodeId((number + 1) % 3), format!("k{number}"));
        let acks = call(&mut cluster, by, "votes", put(&key, "a")).expect("it is written").receipt.acks;
        assert!(acks.required == 2 && acks.durable >= 2, "{acks:?}");
        assert!(is_there(&mut cluster, at, &key), "{key} is read without a session, at another node");
    }

    cluster.isolate(NodeId(0));
    let early = call(&mut cluster, NodeId(0), "votes", put("early", "a")).unwrap_err();
    assert_eq!((early.code, early.applied), (ErrorCode::DeadlineExceeded, Applied::Applied));
    cluster.run_ms(5_000);
    let list =
        Op::Query(Query::Range { range: KeyRange::default(), limit: 9, keys_only: true, descending: false });
    for op in [put("late", "a"), get("k1"), list.clone(), Op::Each(vec![put("late", "a")])] {
        let result = call(&mut cluster, NodeId(0), "votes", op);
        let refused = match result.map(|reply| reply.body) {
            Ok(ReplyBody::Each(mut answers)) => answers.remove(0).unwrap_err(),
            result => result.unwrap_err(),
        };
        assert_eq!((refused.code, refused.applied), (ErrorCode::NoQuorum, Applied::NotApplied));
    }
    let own = Options { copies: Some(Copies::One), ..Options::default() };
    assert!(
        call_with(&mut cluster, NodeId(0), "votes", get("k1"), own).is_ok(),
        "a read of one copy needs no majority"
    );
    let eventual = Options { read: Some(Read::Eventual), ..Options::default() };
    assert!(call_with(&mut cluster, NodeId(0), "votes", list, eventual).is_ok());
    assert!(call(&mut cluster, NodeId(1), "votes", put("meanwhile", "a")).is_ok());

    cluster.cut.clear();
    cluster.run_ms(5_000);
    for at in [0, 1, 2].map(NodeId) {
        assert!(is_there(&mut cluster, at, "early") && is_there(&mut cluster, at, "meanwhile"));
        assert!(!is_there(&mut cluster, at, "late"), "what was refused was not done");
    }
}

#[test]
fn lists_and_counts_include_a_write_that_their_replica_has_missed() {
    let mut cluster = cluster(Ack::Quorum);
    cluster.cut.extend([(NodeId(0), NodeId(2)), (NodeId(2), NodeId(0))]);
    let list = Query::Range { range: KeyRange::default(), limit: 9, keys_only: true, descending: false };
    let count = Query::Count { range: KeyRange::default(), limit: 9 };
    cluster.run_ms(5_000);
    for (before, query) in (0..).zip([list, count]) {
        assert!(call(&mut cluster, NodeId(0), "votes", put(&format!("k{before}"), "a")).is_ok());
        let found = [Some(Read::Eventual), None].map(|read| {
            let options = Options { read, ..Options::default() };
            match call_with(&mut cluster, NodeId(2), "votes", Op::Query(query.clone()), options).unwrap().body
            {
                ReplyBody::Answer(QueryAnswer::Range { items, .. }) => items.len() as u64,
                ReplyBody::Answer(QueryAnswer::Count { count, .. }) => count,
                other => panic!("neither a list nor a count: {other:?}"),
            }
        });
        assert_eq!(found, [before, before + 1]);
    }
}

#[test]
fn a_replica_without_room_lists_its_own_copy() {
    let mut cluster = cluster(Ack::Quorum);
    cluster.disk_free(NodeId(2), 100 << 20);
    cluster.run_ms(100);
    assert!(call(&mut cluster, NodeId(0), "votes", put("k", "a")).is_ok());
    for (at, count) in [(NodeId(1), 1), (NodeId(2), 0)] {
        let op = Op::Query(Query::Count { range: KeyRange::default(), limit: 9 });
        let body = call(&mut cluster, at, "votes", op).expect("it is counted").body;
        assert_eq!(body, ReplyBody::Answer(QueryAnswer::Count { revision: 0, count, next: None }));
    }
}

#[track_caller]
fn refuses(cluster: &mut Cluster, at: NodeId, op: Op, options: Options) {
    let refused = call_with(cluster, at, "votes", op, options).unwrap_err();
    assert_eq!((refused.code, refused.applied), (ErrorCode::NoQuorum, Applied::NotApplied));
}

/// The contract's `ack` can be changed, and each write can request less. Neither may make reads miss a write.
#[test]
fn reads_ask_a_majority_whatever_writes_wait_for() {
    let mut cluster = cluster(Ack::All);
    assert!(call(&mut cluster, NodeId(0), "votes", put("k", "a")).is_ok());
    cluster.isolate(NodeId(2));
    cluster.run_ms(5_000);
    refuses(&mut cluster, NodeId(0), put("k", "b"), Options::default());
    let changes = serde_json::from_str(r#"{"ack":"quorum"}"#).expect("changes of a contract");
    let alter = Op::Catalog(CatalogOp::Alter { to: ContractChange::But(changes), version: None });
    assert!(call(&mut cluster, NodeId(0), "votes", alter).is_ok());
    cluster.run_ms(1_000);
    assert!(call(&mut cluster, NodeId(0), "votes", put("new", "b")).is_ok());

    refuses(&mut cluster, NodeId(2), get("new"), Options::default());
    let own = Options { ack: Some(Ack::Leader), ..Options::default() };
    refuses(&mut cluster, NodeId(2), put("new", "c"), own.clone());
    let acks = call_with(&mut cluster, NodeId(0), "votes", put("new", "c"), own).unwrap().receipt.acks;
    assert!(acks.required == 2 && acks.durable == 2, "{acks:?}");

    cluster.cut.clear();
    cluster.run_ms(2_000);
    assert!(is_there(&mut cluster, NodeId(2), "new"));
}

#[test]
fn a_node_that_starts_alone_knows_that_it_is() {
    let mut cluster = cluster(Ack::Quorum);
    // The entries after the creation make the log record that the keyspace is committed.
    let next = Op::Catalog(CatalogOp::Create(Contract::default()));
    assert!(created(call(&mut cluster, NodeId(0), "next", next)).1);
    cluster.isolate(NodeId(0));
    let files = cluster.kill(NodeId(0));
    cluster.boot(NodeId(0), files);
    cluster.run_ms(20);
    for op in [put("k", "a"), get("k")] {
        refuses(&mut cluster, NodeId(0), op, Options::default());
    }
    cluster.cut.clear();
    cluster.run_ms(2_000);
    assert!(call(&mut cluster, NodeId(0), "votes", put("k", "a")).is_ok());
}
