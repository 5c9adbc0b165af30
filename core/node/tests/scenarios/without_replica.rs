//! A node without a replica serves a shard's requests and watches, also through failovers and moves.

use keyspace::{
    Command, KeyRange, Keys, PutLease, PutValue, Query, QueryAnswer, Txn, TxnOp, prefix_range,
    provisional::ProvisionalCommand,
};
use node::{
    Acquire, CatalogOp, Input, LockLease, Op, Options, RedisAnswer, RedisOp, ReplyBody, WatchEvent,
    WatchRequest,
    degrade::{Lookup, LookupAnswer, WriteState},
};
use stream::Change;
use types::{
    Applied, Contract, ErrorCode, FORWARD_SILENCE_MS, Guarantee, Limits, NodeId,
    contract::{Ack, OnPartition, Read, Replication, Values},
    topology::{NodeState, TopologyChange},
};
use wire::{PeerBody, PeerMessage};

use super::{
    keyspaces::{call, call_with},
    moves::{begin_move, move_replica, place},
    streams::{append, batches, change, fetch},
    watches::of_prefix,
};
use crate::cluster::{
    Answer, Cluster, get,
    nodes::{INVITATION, invitation_of},
    programs::{redis_answer, replies, run},
    put,
};

/// Places `default` on three of four nodes. Returns these nodes, the leader first, and the fourth node.
fn placed(cluster: &mut Cluster) -> (Vec<NodeId>, NodeId) {
    let (holders, others) = place(cluster);
    assert!(!cluster.machines[&others[0]].node.has_replica(cluster.group()));
    (holders, others[0])
}

fn four() -> Cluster {
    Cluster::new(4, Limits::default())
}

fn read(cluster: &mut Cluster, at: NodeId, key: &str, level: Read) -> Answer {
    call_with(cluster, at, "default", get(key), Options { read: Some(level), ..Options::default() })
}

fn value(answer: Answer) -> String {
    let ReplyBody::Answer(QueryAnswer::Get { row: Some(row), .. }) = answer.clone().unwrap().body else {
        panic!("no value: {answer:?}")
    };
    String::from_utf8(row.value).unwrap()
}

fn create_stream(cluster: &mut Cluster, at: NodeId) {
    cluster.call(at, change(Change::Create { stream: "s".into(), contract: Box::default() })).unwrap();
}

#[test]
fn reads_of_each_level_name_the_replica_that_served_them() {
    let mut cluster = four();
    let (holders, at) = placed(&mut cluster);
    let written = cluster.call(at, put("a", "1")).unwrap().receipt;
    assert_eq!((written.served_by, written.acks.of), (holders[0], 3));
    for level in [Read::Strong, Read::Causal, Read::Bounded(500), Read::Eventual] {
        let reply = read(&mut cluster, at, "a", level).unwrap();
        assert_eq!((reply.receipt.delivered, reply.receipt.served_by), (level.guarantee(), holders[0]));
        assert_eq!(value(Ok(reply)), "1");
    }
    let unawaited = Options { ack: Some(Ack::None), ..Options::default() };
    assert_eq!(call_with(&mut cluster, at, "default", put("a", "2"), unawaited).unwrap().receipt.acks.of, 3);
    assert_eq!(value(cluster.call(at, get("a"))), "2");
}

/// Runs `during` while no message reaches a node. Returns the answers that the node has missed, with their senders.
fn withhold(
    cluster: &mut Cluster,
    at: NodeId,
    during: impl FnOnce(&mut Cluster),
) -> Vec<(NodeId, PeerMessage)> {
    cluster.sent.clear();
    cluster.cut.extend(cluster.machines.keys().map(|from| (*from, at)));
    during(cluster);
    cluster.cut.clear();
    let is_answer = |message: &PeerMessage| matches!(message.body, Some(PeerBody::ForwardReply(_)));
    let answers = cluster.sent.drain(..).filter(|(_, to, message)| *to == at && is_answer(message));
    answers.map(|(from, _, message)| (from, message)).collect()
}

/// Waits until the reads of `sent_ms` are sent again, and withholds the answers to these attempts.
fn withhold_repetitions(cluster: &mut Cluster, at: NodeId, sent_ms: u64) -> Vec<(NodeId, PeerMessage)> {
    cluster.run_ms(sent_ms + FORWARD_SILENCE_MS - 20 - cluster.now.mono_ms);
    withhold(cluster, at, |cluster| cluster.run_ms(60))
}

fn release(cluster: &mut Cluster, at: NodeId, answers: &[(NodeId, PeerMessage)]) {
    answers.iter().for_each(|(from, message)| cluster.inject(*from, at, message.clone()));
    cluster.settle();
}

#[test]
fn a_slow_answer_ends_a_read_that_was_sent_again() {
    let mut cluster = four();
    let (holders, at) = placed(&mut cluster);
    let set = |letter: &str| format!("SET long {}", letter.repeat(1_000_000));
    let read = format!("MGET{}", " long".repeat(9));
    cluster.redis(holders[0], &set("a"));
    let expected = cluster.redis(holders[0], &read);
    let (mut token, sent_ms) = (0, cluster.now.mono_ms);
    let first = withhold(&mut cluster, at, |cluster| token = cluster.ask(at, run(&read), 5_000));
    release(&mut cluster, at, &first[..4]);
    cluster.redis(holders[0], &set("b"));
    let second = withhold_repetitions(&mut cluster, at, sent_ms);
    release(&mut cluster, at, &second[4..]);
    assert!(cluster.answer(at, token).is_none(), "parts of two answers are no answer");
    release(&mut cluster, at, &first[4..]);
    assert!(replies(cluster.answer(at, token).expect("the first answer is complete")) == expected);
    // The cluster fails on a second response.
    release(&mut cluster, at, &second);
}

#[test]
fn the_age_of_a_slow_answer_counts_from_its_own_attempt() {
    let mut cluster = four();
    let (_, at) = placed(&mut cluster);
    cluster.call(at, get("kept")).unwrap();
    let (mut tokens, sent_ms) = ([0; 2], cluster.now.mono_ms);
    let first = withhold(&mut cluster, at, |cluster| {
        tokens = [500, 3_000].map(|bound_ms| {
            let mut request = node::Request::new("default", get("kept"));
            request.options.read = Some(Read::Bounded(bound_ms));
            cluster.ask_request(at, request, 5_000)
        });
    });
    let second = withhold_repetitions(&mut cluster, at, sent_ms);
    release(&mut cluster, at, &first);
    release(&mut cluster, at, &second);
    let [tight, loose] = tokens.map(|token| cluster.answer(at, token).unwrap().clone().unwrap().receipt);
    assert_eq!((tight.delivered, loose.delivered), (Guarantee::Linearizable, Guarantee::Bounded));
    assert!(loose.staleness_ms >= Some(FORWARD_SILENCE_MS));
    assert_eq!(loose.attempts, 2);
}

#[test]
fn a_bounded_read_whose_answer_is_late_becomes_a_strong_read() {
    let mut cluster = four();
    let (_, at) = placed(&mut cluster);
    cluster.call(at, get("kept")).unwrap();
    cluster.delayed.insert(at);
    let tokens = [Read::Bounded(100), Read::Bounded(1_000)].map(|level| {
        let mut request = node::Request::new("default", get("kept"));
        request.options.read = Some(level);
        cluster.ask_request(at, request, 5_000)
    });
    cluster.run_ms(200);
    cluster.delayed.clear();
    cluster.run_ms(100);
    let [tight, loose] = tokens.map(|token| cluster.answer(at, token).unwrap().clone().unwrap().receipt);
    assert_eq!((tight.delivered, loose.delivered), (Guarantee::Linearizable, Guarantee::Bounded));
    assert!(loose.staleness_ms >= Some(200));
}

#[test]
fn without_a_majority_only_weak_reads_succeed() {
    let mut cluster = four();
    let (holders, at) = placed(&mut cluster);
    holders[..2].iter().for_each(|node| drop(cluster.kill(*node)));
    let began_ms = cluster.now.mono_ms;
    let problem = cluster.call(at, put("a", "1")).unwrap_err();
    assert_eq!((problem.code, problem.applied), (ErrorCode::NoQuorum, Applied::NotApplied));
    assert!(cluster.now.mono_ms <= began_ms + node::Timing::default().no_quorum_after_ms + 40);
    assert!(cluster.machines[&at].node.without_leader(cluster.now).contains("default"));
    assert_eq!(value(read(&mut cluster, at, "kept", Read::Eventual)), "1");
    assert_eq!(read(&mut cluster, at, "kept", Read::Bounded(100)).unwrap_err().code, ErrorCode::TooStale);
}

#[test]
fn a_replica_that_still_copies_answers_nothing() {
    let mut cluster = four();
    let (holders, at) = placed(&mut cluster);
    create_stream(&mut cluster, at);
    cluster.deaf = Some((at, cluster.group()));
    begin_move(&mut cluster, holders[1], at);
    cluster.run_ms(5_000);
    let node = &cluster.machines[&at].node;
    assert_eq!(node.raft(cluster.group()).map(|raft| raft.applied_index()), Some(0));
    assert!(node.without_leader(cluster.now).is_empty());
    assert_eq!(value(read(&mut cluster, at, "kept", Read::Eventual)), "1");
    cluster.call(at, append(10)).unwrap();
    assert_eq!(batches(&cluster.call(at, fetch(0, 0))).unwrap().len(), 1);
    cluster.watch(at, 1, of_prefix("kept", Some(1)));
    assert_eq!(cluster.changes(at, 1), [(1, "kept".into())]);
}

#[test]
fn a_fetch_waits_at_a_replica_and_fits_into_a_message() {
    let mut cluster = four();
    let (holders, at) = placed(&mut cluster);
    create_stream(&mut cluster, at);
    let token = cluster.ask(at, fetch(0, 4_000), 5_000);
    cluster.run_ms(2_500);
    assert!(cluster.answer(at, token).is_none());
    (0..18).for_each(|_| drop(cluster.call(at, append(500_000)).unwrap()));
    let waited = cluster.answer(at, token).unwrap().clone();
    let local = batches(&cluster.call(holders[0], fetch(0, 0))).unwrap();
    assert!(batches(&waited).unwrap() == local[..1] && waited.unwrap().receipt.attempts == 1);
    assert!(batches(&cluster.call(at, fetch(0, 0))).unwrap() == local[..8]);
}

#[test]
fn an_impossible_position_delays_neither_a_fetch_nor_a_watch() {
    let mut cluster = four();
    let (_, at) = placed(&mut cluster);
    create_stream(&mut cluster, at);
    let (mut options, group) = (Options::default(), cluster.group());
    options.session.see(group, 1 << 40);
    cluster.watch(at, 1, WatchRequest { session: options.session.clone(), ..of_prefix("", None) });
    let fetched = call_with(&mut cluster, at, "default", fetch(0, 0), options).unwrap();
    assert!(fetched.receipt.session.seen(group) < 100);
    cluster.run_ms(100);
    assert!(cluster.started(at, 1).is_some());
}

#[test]
fn a_watch_a_lock_and_a_fetch_outlast_the_moves_of_their_replica() {
    let mut cluster = four();
    let (holders, other) = placed(&mut cluster);
    let at = holders[0];
    create_stream(&mut cluster, at);
    let acquire =
        Acquire { name: "lock".into(), under: LockLease::Ttl(600_000), value: None, keep_place: false };
    let ReplyBody::Acquired(held) = cluster.call(other, Op::Acquire(acquire.clone())).unwrap().body else {
        panic!()
    };
    let [lock, records] = [Op::Acquire(acquire), fetch(0, 50_000)].map(|op| cluster.ask(at, op, 55_000));
    cluster.watch(at, 1, of_prefix("w", None));
    let mut written = Vec::new();
    for (from, to) in [(at, other), (other, at), (at, other)] {
        begin_move(&mut cluster, from, to);
        for _ in 0..50 {
            let revision = cluster.call(at, put("w", "1")).unwrap().receipt.revision.unwrap();
            written.push((revision, "w".to_owned()));
            cluster.run_ms(100);
        }
        assert!(cluster.machines[&from].node.raft(cluster.group()).is_none());
    }
    assert_eq!(cluster.changes(at, 1), written);
    assert!(cluster.answer(at, lock).is_none() && cluster.answer(at, records).is_none());
    cluster.call(at, node::leave(b"lock", held.lease, None).into()).unwrap();
    cluster.call(at, append(1)).unwrap();
    cluster.run_ms(100);
    assert!(
        matches!(&cluster.answer(at, lock).unwrap().as_ref().unwrap().body, ReplyBody::Acquired(next) if next.token > held.token)
    );
    assert_eq!(batches(cluster.answer(at, records).unwrap()).unwrap().len(), 1);
}

/// Number of changes that a watch with credit for one change at a time receives, of five.
fn changes_with_little_credit(mut cluster: Cluster) -> usize {
    let (holders, at) = placed(&mut cluster);
    (0..5).for_each(|_| drop(cluster.call(at, put("w", "1")).unwrap()));
    cluster.watch(at, 1, WatchRequest { buffer_bytes: 100, ..of_prefix("w", Some(1)) });
    cluster.run_ms(200);
    assert_eq!(cluster.changes(at, 1).len(), 1);
    cluster.kill(holders[0]);
    (0..5).for_each(|_| cluster.tell(at, Input::WatchCredit { token: 1, bytes: 1_000 }));
    cluster.changes(at, 1).len()
}

#[test]
fn a_watch_keeps_to_its_credit_and_continues_at_another_replica() {
    assert_eq!(changes_with_little_credit(four()), 5);
}

#[test]
fn a_watch_reports_its_progress_and_ends_with_its_history() {
    let mut cluster = four();
    let (_, at) = placed(&mut cluster);
    cluster.watch(at, 1, of_prefix("w", None));
    cluster.call(at, put("a", "1")).unwrap();
    cluster.tell(at, Input::WatchAsk { token: 1 });
    cluster.call(at, put("a", "2")).unwrap();
    cluster.call(at, Op::Command(Command::Compact { revision: 3, shard: None })).unwrap();
    cluster.run_ms(2_500);
    let events = cluster.received(at, 1);
    assert!(
        matches!(
            events,
            [WatchEvent::Started { from: 2, .. }, WatchEvent::Reached(2), WatchEvent::Progress(3)]
        ),
        "{events:?}"
    );
    cluster.watch(at, 2, of_prefix("w", Some(1)));
    assert_eq!(cluster.ended(at, 2).unwrap().code, ErrorCode::Compacted);
}

#[test]
fn a_revision_of_any_length_arrives_whole_also_if_its_replica_dies() {
    let mut cluster = four();
    let (holders, at) = placed(&mut cluster);
    // The keys of the deletion have 28 MB.
    for batch in 0..70 {
        let put = |number| TxnOp::Put {
            key: format!("w{batch:02}{number:03}{}", "-".repeat(4_000)).into(),
            value: PutValue::Given(b"v".into()),
            lease: PutLease::Given(None),
            prev: false,
        };
        let txn = Txn { then: (0..100).map(put).collect(), ..Txn::default() };
        cluster.call(at, Op::Command(Command::Txn(txn))).unwrap();
    }
    let delete = TxnOp::Delete { keys: Keys::Range(prefix_range(b"w")), prev: false };
    let deleted = cluster.call(at, Op::Command(Command::Txn(Txn { then: vec![delete], ..Txn::default() })));
    let from = deleted.unwrap().receipt.revision;
    cluster.call(at, put("w", "later")).unwrap();
    let watch = Input::Watch { token: 1, request: of_prefix("w", from) };
    cluster.machines.get_mut(&at).unwrap().node.handle(cluster.now, watch).unwrap();
    for _ in 0..12 {
        cluster.poll(at);
        cluster.poll(holders[0]);
        cluster.deliver();
    }
    assert!(cluster.started(at, 1).is_some() && cluster.changes(at, 1).is_empty());
    cluster.kill(holders[0]);
    cluster.watch(holders[1], 1, of_prefix("w", from));
    cluster.run_ms(3_000);
    let [remote, local] = [at, holders[1]].map(|node| {
        cluster.tell(node, Input::WatchCredit { token: 1, bytes: 1 << 30 });
        cluster.run_ms(200);
        let changed =
            |event: &WatchEvent| if let WatchEvent::Changed(one) = event { Some(one.clone()) } else { None };
        Vec::from_iter(cluster.received(node, 1).iter().filter_map(changed))
    });
    assert_eq!(Vec::from_iter(remote.iter().map(|revision| revision.events.len())), [7_000, 1]);
    assert!(remote == local);
}

#[test]
fn a_deletion_of_large_values_sends_few_previous_versions() {
    let mut cluster = four();
    let (_, at) = placed(&mut cluster);
    (0..40).for_each(|key| drop(cluster.call(at, put(&format!("w{key:02}"), &"x".repeat(500_000))).unwrap()));
    cluster.watch(at, 1, of_prefix("w", None));
    cluster.sent.clear();
    let delete = TxnOp::Delete { keys: Keys::Range(prefix_range(b"w")), prev: false };
    cluster.call(at, Op::Command(Command::Txn(Txn { then: vec![delete], ..Txn::default() }))).unwrap();
    cluster.run_ms(200);
    let Some(WatchEvent::Changed(deletion)) = cluster.received(at, 1).get(1) else { panic!("no change") };
    let with_prev = Vec::from_iter(deletion.events.iter().map(|event| event.prev.is_some()));
    assert_eq!(with_prev, Vec::from_iter((0..40).map(|key| key < 4)));
    let to_watch = cluster.sent.iter().filter(|(_, to, _)| *to == at);
    let bytes: usize = to_watch.map(|(.., message)| wire::frame::message_bytes(message).unwrap()).sum();
    assert!((2_000_000..5_000_000).contains(&bytes), "{bytes} bytes");
}

#[test]
fn a_watch_waits_to_begin_until_a_replica_has_its_session() {
    let mut cluster = four();
    let (holders, at) = placed(&mut cluster);
    cluster.slow.extend(&holders[1..]);
    cluster.ask(holders[0], put("a", "1"), 60_000);
    let (mut request, group) = (of_prefix("w", None), cluster.group());
    request.session.see(group, cluster.machines[&holders[0]].node.raft(group).unwrap().last_index());
    cluster.watch(at, 1, request);
    cluster.run_ms(20_000);
    assert!(cluster.received(at, 1).is_empty(), "{:?}", cluster.received(at, 1));
    cluster.slow.clear();
    cluster.run_ms(7_000);
    assert!(cluster.started(at, 1).is_some());
}

/// Whether a leader that reaches no follower answers a strong read.
fn lone_leader_reads(mut cluster: Cluster) -> bool {
    let (holders, at) = placed(&mut cluster);
    cluster.cut.extend(holders[1..].iter().map(|follower| (holders[0], *follower)));
    let token = cluster.ask(at, get("kept"), 5_000);
    cluster.answer(at, token).is_some()
}

#[test]
fn a_node_without_a_replica_confirms_no_leader() {
    assert!(!lone_leader_reads(four()));
}

/// The replies to two increments whose leader dies: the first after its commit, and the second before its arrival.
fn increments_through_a_failover(mut cluster: Cluster) -> [String; 2] {
    let (holders, at) = placed(&mut cluster);
    let tokens = [((holders[0], at), "INCR a"), ((at, holders[0]), "INCR b")].map(|(link, command)| {
        cluster.cut.insert(link);
        cluster.ask(at, run(command), 5_000)
    });
    cluster.kill(holders[0]);
    cluster.run_ms(2_000);
    tokens.map(|token| replies(cluster.answer(at, token).expect("it is answered")))
}

#[test]
fn a_program_runs_once_through_a_failover() {
    assert_eq!(increments_through_a_failover(four()), [":1", ":1"]);
}

#[test]
fn a_blocked_client_waits_at_the_next_leader() {
    let mut cluster = four();
    let (holders, at) = placed(&mut cluster);
    let RedisAnswer::Blocked { wait, ticket } = redis_answer(&cluster.call(at, run("BLPOP q 0"))).clone()
    else {
        panic!()
    };
    let token = cluster.ask(at, Op::Redis(RedisOp::Wait { wait, ticket }), 5_000);
    cluster.kill(holders[0]);
    assert_eq!(cluster.redis(at, "RPUSH q a"), ":1");
    assert_eq!(cluster.answer(at, token).map(redis_answer), Some(&RedisAnswer::Woken));
}

/// Whether a former leader says that it has not applied a write: for a write that it never got, for the duplicate of an
/// applied write, and for that duplicate after the shard's return.
fn refusals_after_a_move(mut cluster: Cluster) -> [bool; 3] {
    let (holders, at) = placed(&mut cluster);
    let leader = holders[0];
    let forward = |cluster: &mut Cluster| {
        cluster.ask(at, put("a", "1"), 1_000);
        let mut sent = cluster.sent.iter().map(|(.., message)| message);
        sent.rfind(|message| matches!(message.body, Some(PeerBody::Forward(_)))).unwrap().clone()
    };
    let is_refused = |cluster: &mut Cluster, message: &PeerMessage| {
        cluster.sent.clear();
        cluster.inject(at, leader, message.clone());
        cluster.settle();
        cluster.sent.iter().any(|(.., message)| {
            matches!(&message.body, Some(PeerBody::ForwardReply(reply)) if String::from_utf8_lossy(&reply.reply).contains("not_applied"))
        })
    };
    let applied = forward(&mut cluster);
    cluster.cut.insert((at, leader));
    let late = forward(&mut cluster);
    cluster.cut.clear();
    move_replica(&mut cluster, leader, at);
    let [first, second] = [&late, &applied].map(|message| is_refused(&mut cluster, message));
    move_replica(&mut cluster, at, leader);
    [first, second, is_refused(&mut cluster, &applied)]
}

#[test]
fn an_outdated_route_is_refused_unless_the_write_may_be_applied() {
    assert_eq!(refusals_after_a_move(four()), [true, false, false]);
}

#[cfg(feature = "planted")]
#[test]
fn planted_bugs_are_noticed() {
    use types::Planted;
    let with = |bug| Cluster::planted(4, Limits::default(), bug);
    assert!(lone_leader_reads(with(Planted::RouteConfirmsRead)));
    assert_eq!(refusals_after_a_move(with(Planted::DuplicateRefusedAfterMove)), [true, true, false]);
    assert_eq!(changes_with_little_credit(with(Planted::RemoteWatchSkips)), 1);
    assert_eq!(increments_through_a_failover(with(Planted::ProgramResentUnsearched)), [":2", ":1"]);
}

/// Three voters and a data node, with the keyspace `k`.
fn with_data_node(contract: Contract) -> (Cluster, NodeId) {
    let (mut cluster, node) = (Cluster::new(3, Limits::default()), NodeId(3));
    let leader = cluster.elect();
    let TopologyChange::Add { addresses, invitation, .. } = invitation_of(node, false) else {
        unreachable!()
    };
    cluster.change_nodes(leader, TopologyChange::AddData { node, addresses, invitation }).unwrap();
    cluster.boot_applicant(node, INVITATION);
    cluster.run_until("the node has joined", |cluster| {
        cluster.topology().nodes.get(&node).is_some_and(|record| record.state == NodeState::Data)
    });
    call(&mut cluster, node, "k", Op::Catalog(CatalogOp::Create(contract))).unwrap();
    assert_eq!(cluster.machines[&node].node.groups(), [types::GroupId::META]);
    (cluster, node)
}

#[test]
fn a_data_node_serves_each_kind_of_replication() {
    for replication in [Replication::Raft, Replication::Paxos, Replication::Leaderless] {
        let contract = match replication {
            Replication::Leaderless => super::leaderless::accepting(Values::Register),
            _ => Contract { replication, ..Contract::default() },
        };
        let (mut cluster, at) = with_data_node(Contract { shards: 2, ..contract });
        let session = call(&mut cluster, at, "k", put("a", "1")).unwrap().receipt.session;
        let options = Options { session, ..Options::default() };
        assert_eq!(value(call_with(&mut cluster, at, "k", get("a"), options.clone())), "1");
        if replication != Replication::Paxos {
            let list = Op::Query(Query::Range {
                range: KeyRange::default(),
                limit: 10,
                keys_only: false,
                descending: false,
            });
            let listed = call_with(&mut cluster, at, "k", list, options).unwrap().body;
            assert!(
                matches!(listed, ReplyBody::Answer(QueryAnswer::Range { items, .. }) if items.len() == 1)
            );
        }
        if replication == Replication::Leaderless {
            cluster.isolate(NodeId(0));
            (0..2).for_each(|node| {
                drop(call(&mut cluster, NodeId(node), "k", put("b", &node.to_string())).unwrap())
            });
            cluster.cut.clear();
            cluster.run_ms(5_000);
            let page = call(&mut cluster, at, "k", Op::Superseded { after: Vec::new() }).unwrap().body;
            assert!(matches!(page, ReplyBody::Superseded(page) if page.writes.len() == 1));
        }
    }
}

#[test]
fn a_data_node_looks_up_the_provisional_writes_of_voters() {
    let (mut cluster, at) =
        with_data_node(Contract { on_partition: OnPartition::Degrade, ..Contract::default() });
    call(&mut cluster, at, "k", put("a", "1")).unwrap();
    cluster.isolate(NodeId(0));
    cluster.run_ms(12_000);
    let options = Options { may_degrade: true, ..Options::default() };
    let body = call_with(&mut cluster, NodeId(0), "k", put("a", "2"), options.clone()).unwrap().body;
    let ReplyBody::Provisional(accepted) = body else { panic!("{body:?}") };
    call_with(&mut cluster, at, "k", put("a", "3"), options).unwrap();
    cluster.cut.clear();
    cluster.run_ms(5_000);
    let mut look_up = |at, lookup: &Lookup| match call(&mut cluster, at, "k", Op::Provisional(lookup.clone()))
        .unwrap()
        .body
    {
        ReplyBody::Lookup(answer) => *answer,
        other => panic!("{other:?}"),
    };
    let write = Lookup::Write(accepted.id);
    assert!(matches!(look_up(at, &write), LookupAnswer::Write(WriteState::Decided(_, Some(_)))));
    for lookup in
        [write, Lookup::Decisions { shard: 0, after: 0 }, Lookup::Differences { shard: 0, after: 0 }]
    {
        assert_eq!(look_up(at, &lookup), look_up(NodeId(1), &lookup));
    }
}

#[test]
fn a_data_node_holds_no_reservation() {
    let contract =
        Contract { on_partition: OnPartition::Degrade, values: Values::Counter, ..Contract::default() };
    let (mut cluster, at) = with_data_node(contract);
    let release = Op::Command(Command::Provisional(ProvisionalCommand::Release { key: "n".into() }));
    let problem = call(&mut cluster, at, "k", release).unwrap_err();
    assert_eq!((problem.code, problem.applied), (ErrorCode::Unavailable, Applied::NotApplied));
}

#[test]
fn a_data_node_keeps_a_position_in_an_unplaced_keyspace() {
    let (mut cluster, at) = with_data_node(Contract::default());
    let session = cluster.call(at, put("cause", "v")).unwrap().receipt.session;
    let cause = session.seen(cluster.group());
    call_with(&mut cluster, at, "k", put("effect", "v"), Options { session, ..Options::default() }).unwrap();
    let reader = call(&mut cluster, NodeId(0), "k", get("effect")).unwrap().receipt.session;
    assert_eq!(reader.seen(cluster.group()), cause);
}

#[test]
fn a_promoted_data_node_forwards_until_it_has_its_copy() {
    let (mut cluster, at) = with_data_node(Contract::default());
    let group = cluster.group();
    cluster.call(at, put("kept", "1")).unwrap();
    create_stream(&mut cluster, at);
    cluster.run_ms(2_000);
    cluster.deaf = Some((at, group));
    cluster.change_nodes(NodeId(0), TopologyChange::Promote(at)).unwrap();
    cluster.run_ms(5_000);
    assert_eq!(cluster.machines[&at].node.raft(group).map(|raft| raft.applied_index()), Some(0));
    cluster.call(at, append(10)).unwrap();
    assert_eq!(batches(&cluster.call(at, fetch(0, 0))).unwrap().len(), 1);
    cluster.watch(at, 1, of_prefix("kept", Some(1)));
    assert_eq!(cluster.changes(at, 1), [(1, "kept".into())]);
    cluster.deaf = None;
    cluster.run_until("all nodes vote", Cluster::is_settled);
    assert_eq!(read(&mut cluster, at, "kept", Read::Eventual).unwrap().receipt.served_by, at);
}
