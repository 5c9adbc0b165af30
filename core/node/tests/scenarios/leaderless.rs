//! Leaderless keyspaces: every node takes writes, on every side of a partition, and copies merge.

use keyspace::{Command, Expect, KeyRange, Outcome, Query, QueryAnswer};
use node::{CatalogOp, Op, Options, ReplyBody};
use types::{
    Applied, Contract, ErrorCode, Guarantee, Limits, NodeId, SessionToken,
    contract::{Ack, Copies, OnPartition, Read, Replication, Values},
};
use values::{Body, Operation, Part, ReadResult};

use super::keyspaces::{call, call_with, created};
use crate::cluster::{Cluster, get, put};

const NODES: [NodeId; 3] = [NodeId(0), NodeId(1), NodeId(2)];

/// The contract of a leaderless keyspace in which every node accepts writes alone.
pub fn accepting(values: Values) -> Contract {
    Contract {
        replication: Replication::Leaderless,
        on_partition: OnPartition::Accept,
        ack: Ack::Leader,
        read: Read::Causal,
        values,
        ..Contract::default()
    }
}

pub fn cluster(limits: Limits) -> Cluster {
    let mut cluster = Cluster::new(3, limits);
    cluster.elect();
    for (name, values) in [("l", Values::Register), ("counts", Values::Counter)] {
        let contract = accepting(values);
        assert!(created(call(&mut cluster, NodeId(0), name, Op::Catalog(CatalogOp::Create(contract)))).1);
    }
    cluster.run_ms(1_000);
    cluster
}

pub fn read(cluster: &mut Cluster, at: NodeId, key: &str) -> Option<String> {
    match call(cluster, at, "l", get(key)).expect("it is read").body {
        ReplyBody::Answer(QueryAnswer::Get { row, .. }) => {
            row.map(|row| String::from_utf8(row.value).expect("tests write text"))
        }
        other => panic!("not the answer to a get: {other:?}"),
    }
}

fn add(by: i64) -> Op {
    let operations = vec![Operation::Add { by }];
    Op::Command(Command::Operate { key: "n".into(), operations, expect: Expect::Anything })
}

fn total(cluster: &mut Cluster, at: NodeId) -> i128 {
    let query = Query::Value { key: "n".into(), part: Part::Whole };
    match call(cluster, at, "counts", Op::Query(query)).expect("it is read").body {
        ReplyBody::Answer(QueryAnswer::Value { row: Some(row), .. }) => match row.shown {
            ReadResult::Value(value) => match value.body() {
                Body::Counter(counter) => counter.get(),
                other => panic!("not a counter: {other:?}"),
            },
            other => panic!("not a value: {other:?}"),
        },
        other => panic!("not a value: {other:?}"),
    }
}

/// Whether all replicas have seen the same changes, and are equal.
pub fn agree(cluster: &Cluster) -> bool {
    let group = cluster.machines[&NodeId(0)].node.keyspace_group("l").expect("it exists");
    let status =
        |node| cluster.machines[node].node.leaderless_replica(group).map(leaderless::Replica::status);
    NODES
        .iter()
        .all(|node| status(node).is_some_and(|own| own.missing.is_empty() && Some(own) == status(&NODES[0])))
}

#[test]
fn both_sides_of_a_partition_take_writes_and_come_together() {
    let mut cluster = cluster(Limits::default());
    let reply = call(&mut cluster, NodeId(2), "l", put("k", "a")).expect("it is written");
    assert_eq!((reply.receipt.served_by, reply.receipt.delivered), (NodeId(2), Guarantee::Causal));
    assert!(reply.receipt.acks.durable == 1 && reply.receipt.acks.of == 3);
    cluster.run_ms(100);
    assert!(NODES.iter().all(|node| read(&mut cluster, *node, "k").as_deref() == Some("a")));

    cluster.isolate(NodeId(0));
    for (at, by) in [(NodeId(0), 5), (NodeId(1), 70), (NodeId(2), 900)] {
        assert!(call(&mut cluster, at, "counts", add(by)).is_ok());
        assert!(call(&mut cluster, at, "l", put(&format!("of {at}"), "b")).is_ok());
    }
    cluster.run_ms(5_000);
    assert_eq!((total(&mut cluster, NodeId(0)), total(&mut cluster, NodeId(1))), (5, 970));
    let delete = Op::Command(Command::Delete { key: "k".into(), expect: Expect::Anything });
    assert!(call(&mut cluster, NodeId(0), "l", delete).is_ok());
    assert_eq!(read(&mut cluster, NodeId(1), "k").as_deref(), Some("a"));

    cluster.cut.clear();
    cluster.run_ms(5_000);
    assert!(agree(&cluster));
    for at in NODES {
        assert_eq!((total(&mut cluster, at), read(&mut cluster, at, "k")), (975, None));
        assert!(NODES.iter().all(|of| read(&mut cluster, at, &format!("of {of}")).is_some()));
    }
}

#[test]
fn a_deletion_removes_exactly_the_increments_that_it_has_seen() {
    let mut cluster = cluster(Limits::default());
    assert!(call(&mut cluster, NodeId(0), "counts", add(100)).is_ok());
    cluster.run_ms(100);
    cluster.isolate(NodeId(0));
    let delete = Op::Command(Command::Delete { key: "n".into(), expect: Expect::Anything });
    assert!(call(&mut cluster, NodeId(1), "counts", delete).is_ok());
    assert!(call(&mut cluster, NodeId(0), "counts", add(1)).is_ok());
    cluster.cut.clear();
    cluster.run_ms(5_000);
    assert_eq!(NODES.map(|at| total(&mut cluster, at)), [1; 3]);
}

#[test]
fn a_register_is_not_incremented() {
    let mut cluster = cluster(Limits::default());
    let problem = call(&mut cluster, NodeId(0), "l", add(1)).expect_err("an increment could be lost");
    assert_eq!((problem.code, problem.applied), (ErrorCode::InvalidArgument, Applied::NotApplied));
    assert!(problem.next_step.contains("values = counter"), "{problem:?}");
    assert_eq!(read(&mut cluster, NodeId(0), "n"), None);
}

#[test]
fn superseded_writes_are_listed_everywhere() {
    let mut cluster = cluster(Limits::default());
    cluster.isolate(NodeId(0));
    assert!(call(&mut cluster, NodeId(0), "l", put("k", "a")).is_ok());
    cluster.run_ms(20);
    assert!(call(&mut cluster, NodeId(1), "l", put("k", "b")).is_ok());
    cluster.cut.clear();
    cluster.run_ms(5_000);
    assert!(agree(&cluster));
    let list =
        |cluster: &mut Cluster, at, name| call(cluster, at, name, Op::Superseded { after: Vec::new() });
    for at in NODES {
        assert_eq!(read(&mut cluster, at, "k").as_deref(), Some("b"));
        let ReplyBody::Superseded(page) = list(&mut cluster, at, "l").expect("it is listed").body else {
            panic!("not a list")
        };
        let [own] = &page.writes[..] else { panic!("not one write: {page:?}") };
        assert_eq!((own.write.key.as_slice(), own.write.value.as_slice()), (&b"k"[..], &b"a"[..]));
        assert_eq!((own.node, own.by_node), (Some(NodeId(0)), Some(NodeId(1))));
        assert_eq!((page.next, page.dropped), (None, 0));
    }
    let refused = list(&mut cluster, NodeId(1), "default").unwrap_err();
    assert_eq!((refused.code, refused.applied), (ErrorCode::InvalidArgument, Applied::NotApplied));
}

#[test]
fn superseded_writes_are_listed_although_no_node_has_all_shards() {
    let mut cluster = Cluster::new(3, Limits::default());
    cluster.elect();
    let contract = Contract { replicas: Some(2), shards: 16, ..accepting(Values::Register) };
    created(call(&mut cluster, NodeId(0), "l", Op::Catalog(CatalogOp::Create(contract))));
    cluster.run_ms(1_000);
    let first = cluster.machines[&NodeId(0)].node.keyspace_group("l").expect("it exists");
    let shard_of = |key: &String| contract.sharding().shard_of(key.as_bytes());
    // The writes of shard 5 fill more than a page.
    let keys = || (0..20_000).map(|number| format!("k{number}"));
    let crowded = keys().skip(40).filter(|key| shard_of(key) == 5).take(260);
    let mut keys: Vec<String> = keys().take(40).chain(crowded).collect();
    keys.sort();
    NODES.iter().for_each(|node| cluster.isolate(*node));
    for key in &keys {
        for at in types::placement::holders(first.shard(shard_of(key)), 2, &NODES) {
            assert!(call(&mut cluster, at, "l", put(key, &format!("{:01024}", at.0))).is_ok());
        }
    }
    cluster.cut.clear();
    cluster.run_ms(5_000);
    for at in NODES {
        assert!(matches!(cluster.machines[&at].node.known_superseded("l", &[]), Ok(Err(_))));
        let (mut listed, mut pages, mut next) = (Vec::new(), 0, Some(Vec::new()));
        while let Some(after) = next {
            let body = call(&mut cluster, at, "l", Op::Superseded { after }).expect("it is listed").body;
            let ReplyBody::Superseded(page) = body else { panic!("not a list") };
            listed.extend(page.writes.into_iter().map(|item| String::from_utf8(item.write.key).unwrap()));
            (pages, next) = (pages + 1, page.next);
        }
        listed.sort();
        assert_eq!((&listed, pages), (&keys, 2));
    }
    cluster.isolate(NodeId(0));
    cluster.run_ms(5_000);
    let list = || Op::Superseded { after: Vec::new() };
    assert!(call(&mut cluster, NodeId(1), "l", list()).is_ok());
    assert_eq!(call(&mut cluster, NodeId(0), "l", list()).unwrap_err().code, ErrorCode::Unavailable);
}

#[test]
fn keys_are_listed_and_counted_wherever_one_asks() {
    let mut cluster = cluster(Limits::default());
    for number in [3, 1, 4, 0, 2] {
        assert!(call(&mut cluster, NODES[number % 3], "l", put(&format!("k{number}"), "value")).is_ok());
    }
    cluster.run_ms(300);
    let range = KeyRange { start: b"k1".to_vec(), end: Some(b"k9".to_vec()) };
    let list = |limit, keys_only| {
        Op::Query(Query::Range { range: range.clone(), limit, keys_only, descending: false })
    };
    for at in NODES {
        let reply = call(&mut cluster, at, "l", list(3, false)).expect("it is listed");
        assert_eq!((reply.receipt.delivered, reply.receipt.served_by), (Guarantee::Causal, at));
        assert_eq!((reply.receipt.revision, reply.receipt.staleness_ms), (None, None));
        let ReplyBody::Answer(QueryAnswer::Range { items, next, .. }) = reply.body else {
            panic!("not the answer to a list")
        };
        let keys: Vec<&[u8]> = items.iter().map(|item| item.key.as_slice()).collect();
        assert_eq!((keys, next), (vec![&b"k1"[..], b"k2", b"k3"], Some(b"k4".to_vec())));
        assert!(items.iter().all(|item| item.row.value == b"value"));
        let ReplyBody::Answer(QueryAnswer::Range { items, .. }) =
            call(&mut cluster, at, "l", list(3, true)).expect("it is listed").body
        else {
            panic!("not the answer to a list")
        };
        assert!(items.iter().all(|item| item.row.value.is_empty() && item.value_bytes == 5));
        let count = Op::Query(Query::Count { range: range.clone(), limit: 100 });
        let body = call(&mut cluster, at, "l", count).expect("it is counted").body;
        assert_eq!(body, ReplyBody::Answer(QueryAnswer::Count { revision: 0, count: 4, next: None }));
    }
}

#[test]
fn a_client_that_crosses_a_partition_learns_which_changes_are_missing() {
    let mut cluster = cluster(Limits::default());
    cluster.isolate(NodeId(0));
    let token = call(&mut cluster, NodeId(0), "l", put("post", "a")).expect("it is written").receipt.session;
    assert_eq!(token.to_string().parse::<SessionToken>().as_ref(), Ok(&token));
    let options = Options { session: token, ..Options::default() };
    let refused = call_with(&mut cluster, NodeId(1), "l", get("post"), options.clone()).unwrap_err();
    assert_eq!((refused.code, refused.applied), (ErrorCode::TooStale, Applied::NotApplied));
    let eventual = Options { read: Some(Read::Eventual), ..options.clone() };
    assert!(call_with(&mut cluster, NodeId(1), "l", get("post"), eventual).is_ok());
    let all = Options { ack: Some(Ack::All), ..Options::default() };
    let few = call_with(&mut cluster, NodeId(1), "l", put("reply", "b"), all).unwrap_err();
    assert_eq!((few.code, few.applied), (ErrorCode::DeadlineExceeded, Applied::Applied));
    cluster.cut.clear();
    let reply =
        call_with(&mut cluster, NodeId(1), "l", get("post"), options).expect("it waits for the cause");
    assert_eq!(reply.receipt.delivered, Guarantee::Causal);
}

#[test]
fn reads_merge_as_many_copies_as_they_ask_for() {
    let mut cluster = cluster(Limits::default());
    let asked = |copies, read| Options { copies, read, ..Options::default() };
    let all = Options { ack: Some(Ack::All), ..Options::default() };
    assert!(call_with(&mut cluster, NodeId(0), "l", put("k", "a"), all).is_ok());
    let quorum = asked(Some(Copies::Quorum), Some(Read::Eventual));
    let reply = call_with(&mut cluster, NodeId(1), "l", get("k"), quorum.clone()).expect("it is read");
    assert!(reply.receipt.acks.required == 2 && reply.receipt.acks.got >= 2);

    let recent = asked(None, Some(Read::Bounded(1_000)));
    let reply = call_with(&mut cluster, NodeId(1), "l", get("k"), recent.clone()).expect("it is recent");
    assert!(reply.receipt.staleness_ms.is_some_and(|age_ms| age_ms <= 1_000));

    cluster.isolate(NodeId(0));
    let refused = call_with(&mut cluster, NodeId(0), "l", get("k"), quorum).unwrap_err();
    assert_eq!((refused.code, refused.applied), (ErrorCode::NoQuorum, Applied::NotApplied));
    let refused = call_with(&mut cluster, NodeId(0), "l", get("k"), recent).unwrap_err();
    assert_eq!((refused.code, refused.applied), (ErrorCode::TooStale, Applied::NotApplied));
    let raft = call_with(&mut cluster, NodeId(1), "default", get("k"), asked(Some(Copies::One), None));
    assert_eq!(raft.unwrap_err().code, ErrorCode::InvalidArgument);
}

#[test]
fn operations_are_answered_as_their_request_asks() {
    let mut cluster = cluster(Limits::default());
    for ack in [Ack::Leader, Ack::Quorum, Ack::All] {
        let options = Options { ack: Some(ack), ..Options::default() };
        let reply = call_with(&mut cluster, NodeId(1), "counts", add(1), options).expect("it is added");
        assert!(reply.receipt.acks.durable >= reply.receipt.acks.required);
    }
    assert_eq!(total(&mut cluster, NodeId(1)), 3);
}

#[test]
fn everything_is_there_after_a_restart() {
    let limits = Limits { overlay_bytes: 4 * 1024, log_bytes_per_checkpoint: 8 * 1024, ..Limits::default() };
    let mut cluster = cluster(limits);
    for number in 0..60 {
        let (at, key) = (NODES[number % 3], format!("k{}", number % 7));
        assert!(call(&mut cluster, at, "l", put(&key, &format!("{number:0500}"))).is_ok());
    }
    let files = NODES.map(|node| (node, cluster.kill(node)));
    for (node, files) in files {
        cluster.boot(node, files);
    }
    cluster.elect();
    cluster.run_ms(5_000);
    assert!(agree(&cluster));
    assert_eq!(read(&mut cluster, NodeId(1), "k3"), Some(format!("{:0500}", 59)));
}

#[test]
fn unsupported_operations_are_refused_with_the_reason() {
    let mut cluster = cluster(Limits::default());
    let only_if =
        |expect| Op::Command(Command::Put { key: "k".into(), value: "v".into(), expect, lease: None });
    let past = Query::At { revision: 1, query: Box::new(Query::Get { key: "k".into() }) };
    for (op, why) in [(only_if(Expect::Absent), "conditions"), (Op::Query(past), "past")] {
        let refused = call(&mut cluster, NodeId(1), "l", op).unwrap_err();
        assert_eq!((refused.code, refused.applied), (ErrorCode::InvalidArgument, Applied::NotApplied));
        assert!(refused.message.contains(why), "{}", refused.message);
    }
    let refused = call(&mut cluster, NodeId(1), "counts", add(i64::MAX)).and(call(
        &mut cluster,
        NodeId(1),
        "counts",
        add(1),
    ));
    let body = refused.expect("it is answered").body;
    assert!(matches!(body, ReplyBody::Outcome(Outcome::OperateRefused { .. })), "{body:?}");
}

#[test]
fn requests_of_single_keys_go_together_and_copies_are_counted() {
    let mut cluster = cluster(Limits::default());
    let delete = |key: &str| Op::Command(Command::Delete { key: key.into(), expect: Expect::Anything });
    let only_new = Op::Command(Command::Put {
        key: "k".into(),
        value: b"c".to_vec(),
        expect: Expect::Absent,
        lease: None,
    });
    let parts = vec![put("k", "a"), put("k", "b"), delete("none"), only_new, put("other", "x"), get("k")];
    let quorum = Options { ack: Some(Ack::Quorum), ..Options::default() };
    let reply =
        call_with(&mut cluster, NodeId(1), "l", Op::Each(parts), quorum).expect("each has its answer");
    let ReplyBody::Each(answers) = reply.body else { panic!("not an answer to each") };
    assert_eq!(answers.iter().map(Result::is_ok).collect::<Vec<_>>(), [true, true, true, false, true, true]);
    // The read was served at once, before the changes were on disk.
    assert!(matches!(answers[5], Ok(ReplyBody::Answer(QueryAnswer::Get { row: None, .. }))));
    assert_eq!(read(&mut cluster, NodeId(1), "k").as_deref(), Some("b"));

    let seen = Options { session: reply.receipt.session, ..Options::default() };
    let counted = call_with(&mut cluster, NodeId(1), "l", Op::Copies(3), seen.clone()).expect("all have it");
    assert_eq!(counted.body, ReplyBody::Copies(3));
    cluster.isolate(NodeId(1));
    let written = call_with(&mut cluster, NodeId(1), "l", put("k", "d"), seen).expect("it is written");
    let seen = Options { session: written.receipt.session, ..Options::default() };
    let counted =
        call_with(&mut cluster, NodeId(1), "l", Op::Copies(2), seen).expect("the count is returned");
    assert_eq!(counted.body, ReplyBody::Copies(1));
    for op in [Op::Each(vec![put("k", "a")]), Op::Copies(2)] {
        assert_eq!(
            call(&mut cluster, NodeId(0), "default", op).unwrap_err().code,
            ErrorCode::InvalidArgument
        );
    }
}

/// Grows one value by concurrent writes, and returns whether the replicas agree after each round.
fn agreement_on_growing_value<const ROUNDS: usize>(segment_bytes: u64) -> [bool; ROUNDS] {
    let mut cluster = Cluster::new(3, Limits { segment_bytes, ..Limits::default() });
    cluster.elect();
    let contract = accepting(Values::Siblings);
    created(call(&mut cluster, NodeId(0), "l", Op::Catalog(CatalogOp::Create(contract))));
    cluster.run_ms(1_000);
    let mut read = values::Context::default();
    // In each round, all nodes replace the same sibling by a shorter value. The fourth round sends 9.8 MB.
    std::array::from_fn(|round| {
        NODES.iter().for_each(|node| cluster.isolate(*node));
        let outcomes = NODES.map(|node| {
            let value = Some(vec![node.0 as u8; 1_400_000 - 1_000 * round]);
            let operations = vec![Operation::Replace { read: read.clone(), value }];
            let set = Command::Operate { key: "k".into(), operations, expect: Expect::Anything };
            call(&mut cluster, node, "l", Op::Command(set)).expect("it is written").body
        });
        let ReplyBody::Outcome(Outcome::Operated { answers, .. }) = &outcomes[0] else {
            panic!("no outcome")
        };
        let [values::Answer::Beside { written: Some(dot), .. }] = answers[..] else { panic!("{answers:?}") };
        read = values::Context::of(dot);
        cluster.cut.clear();
        cluster.run_ms(1_500);
        let status = cluster.machines[&NodeId(0)].node.status(cluster.now).leaderless.remove(0);
        assert!(status.long_values == 1 && status.longest_value.is_some_and(|(key, _)| key == b"k"));
        assert_eq!(cluster.saw_too_long, !agree(&cluster), "a node reports why replication has stopped");
        agree(&cluster)
    })
}

#[test]
fn a_merged_value_longer_than_a_frame_does_not_stop_replication() {
    assert_eq!(agreement_on_growing_value(16 << 20), [true; 4]);
}

#[test]
fn a_merged_value_longer_than_a_segment_of_the_log_is_replicated() {
    assert_eq!(agreement_on_growing_value(6_307_840), [true; 3]);
}

#[test]
fn a_merged_value_that_nearly_fills_a_segment_of_the_log_is_replicated() {
    assert_eq!(agreement_on_growing_value(7 << 20), [true; 3]);
}

/// Time that a quorum write at node 0 takes.
fn quorum_write_ms(cluster: &mut Cluster) -> u64 {
    let (start_ms, options) = (cluster.now.mono_ms, Options { ack: Some(Ack::Quorum), ..Options::default() });
    let reply = call_with(cluster, NodeId(0), "l", put("last", "a"), options).expect("it is written");
    assert_eq!(reply.receipt.acks.durable, 2);
    cluster.now.mono_ms - start_ms
}

#[test]
fn quorum_writes_continue_soon_after_a_writer_crashed_with_a_change_half_sent() {
    let mut cluster = cluster(Limits::default());
    cluster.cut.insert((NodeId(1), NodeId(2)));
    assert!(call(&mut cluster, NodeId(1), "l", put("half sent", "a")).is_ok());
    cluster.kill(NodeId(1));
    assert_eq!(read(&mut cluster, NodeId(2), "half sent"), None);
    let took_ms = quorum_write_ms(&mut cluster);
    assert!(took_ms <= 200, "{took_ms} ms");
    assert_eq!(read(&mut cluster, NodeId(2), "half sent").as_deref(), Some("a"));
}

#[test]
fn quorum_writes_continue_soon_if_one_node_stops_as_another_returns() {
    let mut cluster = cluster(Limits::default());
    let files = cluster.kill(NodeId(2));
    for at in [NodeId(0), NodeId(1)] {
        assert!(call(&mut cluster, at, "l", put(&format!("of {at}"), "a")).is_ok());
    }
    cluster.run_ms(100);
    cluster.kill(NodeId(1));
    cluster.boot(NodeId(2), files);
    let took_ms = quorum_write_ms(&mut cluster);
    assert!(took_ms <= 300, "{took_ms} ms");
}

#[test]
fn a_node_that_returns_gets_the_changes_that_it_missed_at_once() {
    let mut cluster = cluster(Limits::default());
    cluster.kill(NodeId(1));
    let files = cluster.kill(NodeId(2));
    assert!(call(&mut cluster, NodeId(0), "l", put("missed", "a")).is_ok());
    cluster.run_ms(100);
    cluster.boot(NodeId(2), files);
    let took_ms = quorum_write_ms(&mut cluster);
    assert!(took_ms <= 100, "{took_ms} ms");
}
