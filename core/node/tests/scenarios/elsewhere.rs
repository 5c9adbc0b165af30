//! Leaderless keyspaces that only some nodes have copies of: all nodes serve them.

use keyspace::{Command, Expect, Outcome, Query, QueryAnswer};
use node::{CatalogOp, Op, ReplyBody, Request};
use types::{Applied, Contract, ErrorCode, Limits, NodeId, contract::Values, placement::holders};
use values::{Body, Operation, Part, ReadResult};
use wire::PeerBody;

use super::{
    keyspaces::{call, created},
    leaderless::accepting,
    without_leader::prepare_stop,
};
use crate::cluster::Cluster;

const NODES: [NodeId; 3] = [NodeId(0), NodeId(1), NodeId(2)];

/// Creates a keyspace of counters with `copies` copies. Returns the nodes that have a copy, and a node that has none.
fn counters(cluster: &mut Cluster, copies: u32) -> (Vec<NodeId>, NodeId) {
    cluster.elect();
    let contract = Contract { replicas: Some(copies), ..accepting(Values::Counter) };
    assert!(created(call(cluster, NodeId(0), "counts", Op::Catalog(CatalogOp::Create(contract)))).1);
    cluster.run_ms(1_000);
    let group = cluster.machines[&NodeId(0)].node.keyspace_group("counts").expect("it exists");
    let have = holders(group, copies, &NODES);
    for node in NODES {
        assert_eq!(cluster.machines[&node].node.leaderless_replica(group).is_some(), have.contains(&node));
    }
    let without =
        NODES.into_iter().find(|node| !have.contains(node)).expect("there are fewer copies than nodes");
    (have, without)
}

fn add_one() -> Op {
    let operations = vec![Operation::Add { by: 1 }];
    Op::Command(Command::Operate { key: "n".into(), operations, expect: Expect::Anything })
}

fn read() -> Op {
    Op::Query(Query::Value { key: "n".into(), part: Part::Whole })
}

fn total(cluster: &mut Cluster, at: NodeId) -> i128 {
    match call(cluster, at, "counts", read()).expect("it is read").body {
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

#[test]
fn every_node_serves_what_one_has() {
    let mut cluster = Cluster::new(3, Limits::default());
    let (have, _) = counters(&mut cluster, 1);
    for at in NODES {
        let receipt = call(&mut cluster, at, "counts", add_one()).expect("it is made").receipt;
        assert_eq!((receipt.served_by, receipt.acks.of, receipt.acks.durable), (have[0], 1, 1));
        let together = Op::Each(vec![add_one(), read()]);
        let ReplyBody::Each(answers) =
            call(&mut cluster, at, "counts", together).expect("both are answered").body
        else {
            panic!("not an answer to several")
        };
        assert!(answers.len() == 2 && answers.iter().all(Result::is_ok), "{answers:?}");
    }
    assert_eq!(NODES.map(|at| total(&mut cluster, at)), [6; 3]);
}

#[test]
fn reads_find_another_copy_and_nobody_waits_for_the_only_one() {
    let mut cluster = Cluster::new(3, Limits::default());
    let (have, without) = counters(&mut cluster, 2);
    assert!(call(&mut cluster, without, "counts", add_one()).is_ok());
    cluster.run_ms(200);
    cluster.kill(have[0]);
    assert_eq!(total(&mut cluster, without), 1);
    assert!(call(&mut cluster, without, "counts", add_one()).is_ok());
    cluster.kill(have[1]);
    let refused = call(&mut cluster, without, "counts", add_one()).expect_err("nobody is left");
    assert_eq!((refused.code, refused.applied), (ErrorCode::Unavailable, Applied::NotApplied), "{refused:?}");
}

#[test]
fn a_stopping_copy_gets_no_new_change_and_waits_for_the_outcomes_of_earlier_ones() {
    let mut cluster = Cluster::new(3, Limits::default());
    let (_, without) = counters(&mut cluster, 2);
    let served_by =
        |cluster: &mut Cluster| call(cluster, without, "counts", add_one()).unwrap().receipt.served_by;
    let stopping = served_by(&mut cluster);
    cluster.cut.insert((without, stopping));
    let lost = cluster.ask_request(without, Request::new("counts", add_one()), 1_000);
    cluster.cut.clear();
    prepare_stop(&mut cluster, stopping);
    assert_ne!(served_by(&mut cluster), stopping);
    assert!(!cluster.machines[&stopping].node.may_stop(cluster.now));
    cluster.run_ms(1_100);
    assert!(cluster.answer(without, lost).is_some());
    assert!(cluster.machines[&stopping].node.may_stop(cluster.now));
}

#[test]
fn the_only_copy_gets_no_change_while_it_stops() {
    let mut cluster = Cluster::new(3, Limits::default());
    let (have, without) = counters(&mut cluster, 1);
    prepare_stop(&mut cluster, have[0]);
    let refused = call(&mut cluster, without, "counts", add_one()).expect_err("its connection may end");
    assert_eq!((refused.code, refused.applied), (ErrorCode::Unavailable, Applied::NotApplied), "{refused:?}");
}

/// The count after one addition whose request arrived several times, the last time after its receiver had restarted.
fn counted_of_one(cluster: &mut Cluster) -> i128 {
    let (have, without) = counters(cluster, 1);
    cluster.copies = 2;
    assert!(call(cluster, without, "counts", add_one()).is_ok());
    cluster.copies = 1;
    let is_ask = |message: &wire::PeerMessage| matches!(message.body, Some(PeerBody::LeaderlessRequest(_)));
    let (from, to, ask) =
        cluster.sent.iter().find(|(_, _, sent)| is_ask(sent)).expect("it was passed on").clone();
    assert_eq!((from, to), (without, have[0]));
    let files = cluster.kill(to);
    cluster.boot(to, files);
    cluster.run_ms(2_000);
    cluster.inject(from, to, ask);
    cluster.run_ms(200);
    total(cluster, without)
}

#[test]
fn a_change_is_made_once_though_its_request_is_repeated() {
    assert_eq!(counted_of_one(&mut Cluster::new(3, Limits::default())), 1);
}

#[cfg(feature = "planted")]
#[test]
fn a_request_that_is_taken_twice_is_noticed() {
    let bug = types::Planted::AskTakenTwice;
    assert_eq!(counted_of_one(&mut Cluster::planted(3, Limits::default(), bug)), 3);
}

#[test]
fn a_value_longer_than_a_frame_is_read_at_a_node_without_a_copy() {
    const SIBLINGS: usize = 7;
    const SIBLING_BYTES: usize = 1_400_000;
    let mut cluster = Cluster::new(3, Limits { segment_bytes: 16 << 20, ..Limits::default() });
    cluster.elect();
    let contract = Contract { replicas: Some(2), ..accepting(Values::Siblings) };
    created(call(&mut cluster, NodeId(0), "long", Op::Catalog(CatalogOp::Create(contract))));
    cluster.run_ms(1_000);
    let group = cluster.machines[&NodeId(0)].node.keyspace_group("long").expect("it exists");
    let have = holders(group, 2, &NODES);
    let without = NODES.into_iter().find(|node| !have.contains(node)).expect("one node has no copy");
    // In each round, both holders replace the same sibling by a shorter value.
    let mut replaced = values::Context::default();
    for round in 1..SIBLINGS {
        NODES.iter().for_each(|node| cluster.isolate(*node));
        let outcomes = [have[0], have[1]].map(|node| {
            let value = Some(vec![node.0 as u8; SIBLING_BYTES - 1_000 * round]);
            let operations = vec![Operation::Replace { read: replaced.clone(), value }];
            let write = Command::Operate { key: "n".into(), operations, expect: Expect::Anything };
            call(&mut cluster, node, "long", Op::Command(write)).expect("it is written").body
        });
        let ReplyBody::Outcome(Outcome::Operated { answers, .. }) = &outcomes[0] else {
            panic!("no outcome")
        };
        let [values::Answer::Beside { written: Some(dot), .. }] = answers[..] else { panic!("{answers:?}") };
        replaced = values::Context::of(dot);
        cluster.cut.clear();
        cluster.run_ms(1_500);
    }
    let at_holder = call(&mut cluster, have[0], "long", read()).expect("it is read").body;
    // The network may repeat a part.
    cluster.copies = 2;
    assert!(call(&mut cluster, without, "long", read()).expect("it is read").body == at_holder);
    let is_part =
        |body: &Option<PeerBody>| matches!(body, Some(PeerBody::LeaderlessResponse(it)) if it.has_more);
    assert_eq!(cluster.sent.iter().filter(|(_, _, message)| is_part(&message.body)).count(), 2);
}
