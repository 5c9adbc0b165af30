//! Paxos keyspaces: any node decides with a majority, key by key.

use keyspace::{Command, Expect, IdempotencyKey, KeyRange, Outcome, Query, QueryAnswer};
use node::{CatalogOp, Op, Options, ReplyBody, WatchEvent};
use types::{
    Applied, Contract, ErrorCode, Guarantee, Limits, NodeId,
    contract::{Ack, Replication},
    topology::TopologyChange,
};
use wire::{
    PeerBody, PeerMessage,
    message::{PaxosAsk, PaxosKind, WireBallot},
};

use super::keyspaces::{call, call_with, created};
use crate::cluster::{Answer, Cluster, get, put};

const NODES: [NodeId; 3] = [NodeId(0), NodeId(1), NodeId(2)];

fn cluster(limits: Limits) -> Cluster {
    with_keyspace(Cluster::new(3, limits))
}

fn with_keyspace(mut cluster: Cluster) -> Cluster {
    cluster.elect();
    let contract = Contract { replication: Replication::Paxos, ..Contract::default() };
    assert!(created(call(&mut cluster, NodeId(0), "p", Op::Catalog(CatalogOp::Create(contract)))).1);
    cluster.run_ms(400);
    cluster
}

fn put_if(key: &str, value: &str, expect: Expect) -> Op {
    Op::Command(Command::Put { key: key.into(), value: value.into(), expect, lease: None })
}

fn outcome(answer: &Answer) -> Outcome {
    match &answer.as_ref().expect("it is decided").body {
        ReplyBody::Outcome(outcome) => outcome.clone(),
        other => panic!("not the answer to a command: {other:?}"),
    }
}

/// The value and its revision.
fn read(cluster: &mut Cluster, at: NodeId, key: &str) -> Option<(String, u64)> {
    match call(cluster, at, "p", get(key)).expect("it is read").body {
        ReplyBody::Answer(QueryAnswer::Get { row, .. }) => {
            row.map(|row| (String::from_utf8(row.value).expect("tests write text"), row.mod_revision))
        }
        other => panic!("not the answer to a get: {other:?}"),
    }
}

#[test]
fn every_node_decides_by_itself() {
    let mut cluster = cluster(Limits::default());
    for (number, at) in (1..).zip(NODES.iter().cycle().copied().take(7)) {
        let value = format!("v{number}");
        let reply = call(&mut cluster, at, "p", put("k", &value)).expect("it is decided");
        let receipt = reply.receipt;
        assert_eq!((receipt.served_by, receipt.revision), (at, Some(number)));
        assert_eq!((receipt.delivered, receipt.staleness_ms), (Guarantee::Linearizable, Some(0)));
        assert!(receipt.acks.required == 2 && receipt.acks.durable >= 2 && receipt.acks.of == 3);
        for reader in NODES {
            assert_eq!(read(&mut cluster, reader, "k"), Some((value.clone(), number)));
        }
    }
}

#[test]
fn conditions_hold_at_the_moment_of_the_decision() {
    let mut cluster = cluster(Limits::default());
    let first = call(&mut cluster, NodeId(0), "p", put_if("k", "a", Expect::Absent));
    assert_eq!(outcome(&first), Outcome::Put { revision: 1, create_revision: 1, version: 1 });
    let again = call(&mut cluster, NodeId(1), "p", put_if("k", "b", Expect::Absent));
    assert_eq!(outcome(&again), Outcome::Conflict { revision: 1, current: 1 });
    let next = call(&mut cluster, NodeId(2), "p", put_if("k", "c", Expect::Revision(1)));
    assert_eq!(outcome(&next), Outcome::Put { revision: 2, create_revision: 1, version: 2 });
    let delete = || Op::Command(Command::Delete { key: "k".into(), expect: Expect::Anything });
    let deleted = call(&mut cluster, NodeId(0), "p", delete());
    assert_eq!(outcome(&deleted), Outcome::Deleted { revision: 3, existed: true });
    assert_eq!(read(&mut cluster, NodeId(1), "k"), None);
    let anew = call(&mut cluster, NodeId(1), "p", put("k", "d"));
    let expected = Outcome::Put { revision: 4, create_revision: 4, version: 1 };
    assert_eq!(outcome(&anew), expected, "no old revision ever comes back");
}

#[test]
fn a_minority_refuses_at_once_and_the_others_never_pause() {
    let mut cluster = cluster(Limits::default());
    assert!(call(&mut cluster, NodeId(0), "p", put("k", "a")).is_ok());
    cluster.isolate(NodeId(0));
    let begun_ms = cluster.now.mono_ms;
    assert!(call(&mut cluster, NodeId(1), "p", put("k", "b")).is_ok());
    assert!(call(&mut cluster, NodeId(2), "p", put("k", "c")).is_ok());
    assert!(cluster.now.mono_ms - begun_ms <= 100, "nobody waits for a leader");
    let refused = call(&mut cluster, NodeId(0), "p", get("k")).unwrap_err();
    assert_eq!((refused.code, refused.applied), (ErrorCode::NoQuorum, Applied::NotApplied));
    let begun_ms = cluster.now.mono_ms;
    let refused = call(&mut cluster, NodeId(0), "p", get("k")).unwrap_err();
    assert_eq!(refused.code, ErrorCode::NoQuorum);
    assert!(cluster.now.mono_ms - begun_ms <= 600, "it knows already");
    cluster.cut.clear();
    assert_eq!(read(&mut cluster, NodeId(0), "k"), Some(("c".into(), 3)));
}

#[test]
fn a_change_that_was_sent_and_not_confirmed_is_said_to_be_unknown() {
    let mut cluster = cluster(Limits::default());
    assert!(call(&mut cluster, NodeId(0), "p", put("k", "a")).is_ok());
    cluster.isolate(NodeId(0));
    // The last round also got the promise for the next ballot, so the change is sent at once.
    let problem = call(&mut cluster, NodeId(0), "p", put("k", "b")).unwrap_err();
    assert_eq!((problem.code, problem.applied), (ErrorCode::NoQuorum, Applied::Unknown));
    let problem = call(&mut cluster, NodeId(0), "p", put("other", "b")).unwrap_err();
    assert_eq!((problem.code, problem.applied), (ErrorCode::NoQuorum, Applied::NotApplied));
}

/// Registers of keys, deleted ones included, that each node holds.
fn held(cluster: &Cluster) -> Vec<u64> {
    let status = |node: &NodeId| cluster.machines[node].node.status(cluster.now);
    NODES.iter().map(|node| status(node).paxos[0].keys).collect()
}

#[test]
fn deleted_keys_leave_nothing_once_every_node_has_heard_of_it() {
    let mut cluster = cluster(Limits::default());
    let delete = |key: &str| Op::Command(Command::Delete { key: key.into(), expect: Expect::Anything });
    for key in ["a", "b"] {
        assert!(call(&mut cluster, NodeId(0), "p", put(key, "1")).is_ok());
        assert!(call(&mut cluster, NodeId(1), "p", delete(key)).is_ok());
    }
    assert!(call(&mut cluster, NodeId(2), "p", put("kept", "1")).is_ok());
    cluster.run_ms(5_000);
    assert_eq!(held(&cluster), [1, 1, 1]);
    // Revisions continue: a revision of the old key does not match the new key.
    let anew = call(&mut cluster, NodeId(2), "p", put_if("a", "2", Expect::Absent)).expect("it is written");
    assert!(
        matches!(anew.body, ReplyBody::Outcome(Outcome::Put { revision: 3, version: 1, .. })),
        "{anew:?}"
    );

    // A node that is away has an old value: the deletion stays until that node is back.
    cluster.isolate(NodeId(2));
    assert!(call(&mut cluster, NodeId(0), "p", delete("a")).is_ok());
    cluster.run_ms(10_000);
    assert_eq!(held(&cluster)[..2], [2, 2]);
    cluster.cut.clear();
    cluster.run_ms(10_000);
    assert_eq!(held(&cluster), [1, 1, 1]);
    assert_eq!(read(&mut cluster, NodeId(2), "a"), None);
}

/// Removes a key at revision 4, replaces every disk, and writes the key through a node. Each new disk misses the
/// floor that is sent when it joins, so the last one has no floor.
fn put_after_new_disks(mut cluster: Cluster, through: NodeId) -> Outcome {
    for value in ["a", "b", "c"] {
        assert!(call(&mut cluster, NodeId(0), "p", put("k", value)).is_ok());
    }
    let delete = Op::Command(Command::Delete { key: "k".into(), expect: Expect::Anything });
    assert!(call(&mut cluster, NodeId(0), "p", delete).is_ok());
    cluster.run_ms(5_000);
    assert_eq!(held(&cluster), [0, 0, 0]);
    let group = cluster.machines[&NodeId(0)].node.known_keyspace_group("p").expect("it exists");
    for node in NODES {
        cluster.kill(node);
        cluster.run_ms(4_000);
        cluster.deaf = Some((node, group));
        let change = TopologyChange::ReplaceDisk { node, new_disk: None, accepts_data_loss: false };
        cluster.change_nodes(NodeId((node.0 + 1) % 3), change).expect("a majority remains");
        cluster.boot_applicant(node, 0);
        cluster.run_until("the new disk votes", Cluster::is_settled);
        cluster.run_ms(1_000);
        cluster.deaf = None;
    }
    assert_eq!(read(&mut cluster, through, "k"), None);
    outcome(&call(&mut cluster, through, "p", put("k", "d")))
}

#[test]
fn revisions_of_a_removed_key_do_not_repeat_although_every_disk_is_replaced() {
    for through in NODES {
        let anew = put_after_new_disks(cluster(Limits::default()), through);
        assert_eq!(anew, Outcome::Put { revision: 5, create_revision: 5, version: 1 });
    }
}

#[cfg(feature = "planted")]
#[test]
fn a_proposer_that_knows_only_its_own_floor_is_noticed() {
    let cluster = with_keyspace(Cluster::planted(3, Limits::default(), types::Planted::FloorOfProposerOnly));
    let anew = put_after_new_disks(cluster, NodeId(2));
    assert!(matches!(anew, Outcome::Put { revision: ..5, .. }), "the bug was not noticed: {anew:?}");
}

#[test]
fn everything_is_there_after_a_restart() {
    let limits = Limits { overlay_bytes: 4 * 1024, log_bytes_per_checkpoint: 8 * 1024, ..Limits::default() };
    let mut cluster = cluster(limits);
    for number in 0..60 {
        let (at, key) = (NODES[number % 3], format!("k{}", number % 7));
        assert!(call(&mut cluster, at, "p", put(&key, &format!("{number:0500}"))).is_ok());
    }
    let files = NODES.map(|node| (node, cluster.kill(node)));
    for (node, files) in files {
        cluster.boot(node, files);
    }
    cluster.elect();
    for number in 53..60 {
        let found = read(&mut cluster, NODES[number % 3], &format!("k{}", number % 7));
        assert_eq!(found.map(|(value, _)| value), Some(format!("{number:0500}")));
    }
}

#[test]
fn under_one_idempotency_key_a_change_is_carried_out_once_by_whichever_node() {
    let mut cluster = cluster(Limits::default());
    let key = IdempotencyKey::new(b"charge-1".to_vec()).expect("it is short");
    let once = |value: &str| {
        let Op::Command(command) = put("k", value) else { unreachable!("a put is a command") };
        Op::Once(key.clone(), command)
    };
    let first = call(&mut cluster, NodeId(0), "p", once("a"));
    assert!(call(&mut cluster, NodeId(1), "p", put("k", "b")).is_ok());
    let again = call(&mut cluster, NodeId(2), "p", once("a"));
    assert_eq!(outcome(&again), outcome(&first));
    assert!(again.expect("it is answered").receipt.deduplicated);
    assert_eq!(read(&mut cluster, NodeId(0), "k"), Some(("b".into(), 2)));
    let other = call(&mut cluster, NodeId(2), "p", once("c")).unwrap_err();
    assert_eq!(other.code, ErrorCode::IdempotencyKeyReused);
}

#[test]
fn unsupported_operations_are_refused_with_the_reason() {
    let mut cluster = cluster(Limits::default());
    let range = Query::Range { range: KeyRange::default(), limit: 10, keys_only: false, descending: false };
    let txn = keyspace::Txn::default();
    let past = Query::At { revision: 1, query: Box::new(Query::Get { key: "k".into() }) };
    let refused = [
        (Op::Query(range), "list or count keys"),
        (Op::Query(Query::Txn(txn)), "transactions"),
        (Op::Query(past), "no history"),
        (Op::Command(Command::Compact { revision: 1, shard: None }), "no history"),
        (put(&"k".repeat(4_001), ""), "limit"),
    ];
    for (op, reason) in refused {
        let problem = call(&mut cluster, NodeId(1), "p", op).unwrap_err();
        assert_eq!((problem.code, problem.applied), (ErrorCode::InvalidArgument, Applied::NotApplied));
        assert!(problem.message.contains(reason), "{problem}");
    }
    let all = Options { ack: Some(Ack::All), ..Options::default() };
    let problem = call_with(&mut cluster, NodeId(1), "p", put("k", "a"), all).unwrap_err();
    assert!(problem.message.contains("ack = all"), "{problem}");
    assert!(cluster.machines.values().all(|machine| machine.disconnected.is_empty()));
}

#[test]
fn a_watch_is_refused() {
    let mut cluster = cluster(Limits::default());
    let request = node::WatchRequest {
        keyspace: "p".into(),
        keys: keyspace::Keys::One(b"k".to_vec()),
        shard: None,
        from: None,
        session: types::SessionToken::default(),
        prev: false,
        outline: false,
        buffer_bytes: 1_024,
    };
    let node = &mut cluster.machines.get_mut(&NodeId(0)).expect("it runs").node;
    node.handle(cluster.now, node::Input::Watch { token: 7, request }).expect("no node fails");
    cluster.settle();
    let [WatchEvent::Ended(problem)] = &cluster.machines[&NodeId(0)].watched[&7][..] else {
        panic!("the watch goes on")
    };
    assert!(problem.message.contains("cannot be watched"), "{problem}");
}

#[test]
fn a_peer_that_breaks_the_protocol_is_disconnected() {
    let mut cluster = cluster(Limits::default());
    let group = cluster.machines[&NodeId(0)].node.keyspace_group("p").expect("it exists").0;
    let ballot = |counter, node| Some(WireBallot { counter, node, boot: 1 });
    let ask = PaxosAsk { kind: PaxosKind::Prepare as i32, key: "k".into(), ..PaxosAsk::default() };
    let wrong = [
        PaxosAsk { kind: 99, ..ask.clone() },
        PaxosAsk { ballot: ballot(1, 2), ..ask.clone() },
        PaxosAsk { ballot: ballot(u64::MAX, 1), ..ask.clone() },
        PaxosAsk { ballot: ballot(1, 1), key: "k".repeat(5_000).into(), ..ask.clone() },
    ];
    for ask in wrong {
        let message = PeerMessage { group, body: Some(PeerBody::PaxosAsk(ask)), ..PeerMessage::default() };
        cluster.inject(NodeId(1), NodeId(0), message);
        cluster.settle();
    }
    assert_eq!(cluster.machines[&NodeId(0)].disconnected.len(), 4);
    assert!(call(&mut cluster, NodeId(0), "p", put("k", "a")).is_ok());
}
