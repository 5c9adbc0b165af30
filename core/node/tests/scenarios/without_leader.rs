//! No client waits without a response. The cases: requests and watches that come before a node knows its keyspaces,
//! nodes that restart alone, leaders that are lost, and leaders that stop.

use keyspace::{Keys, LeaseQuery, LockWait, Query, QueryAnswer};
use node::{Input, Op, Options, ReplyBody, Request, WatchEvent, WatchRequest};
use types::{
    Applied, ErrorCode, GroupId, Guarantee, Limits, NodeId, Role, contract::Read,
    limits::WATCH_BUFFER_BYTES_MAX,
};

use super::keyspaces::{call, call_with, create, created, meta_leader};
use crate::cluster::{Cluster, get, put};

fn watch(cluster: &mut Cluster, at: NodeId, token: u64, keyspace: &str) {
    let request = WatchRequest {
        keyspace: keyspace.into(),
        keys: Keys::One(b"k".to_vec()),
        shard: None,
        from: None,
        prev: false,
        outline: false,
        session: Default::default(),
        buffer_bytes: WATCH_BUFFER_BYTES_MAX,
    };
    let machine = cluster.machines.get_mut(&at).expect("it runs");
    machine.node.handle(cluster.now, Input::Watch { token, request }).expect("no node fails");
    cluster.settle();
}

/// The last event of a watch: that it began, or why it ended.
fn outcome(cluster: &Cluster, at: NodeId, token: u64) -> Option<Result<(), ErrorCode>> {
    match cluster.machines[&at].watched.get(&token)?.last()? {
        WatchEvent::Ended(problem) => Some(Err(problem.code)),
        _ => Some(Ok(())),
    }
}

fn read(level: Read, session: types::SessionToken) -> Options {
    Options { read: Some(level), session, ..Options::default() }
}

/// A cluster, and a node that is neither the leader of `default` nor of the meta group.
fn cluster() -> (Cluster, NodeId) {
    led(Cluster::new(3, Limits::default()))
}

fn led(mut cluster: Cluster) -> (Cluster, NodeId) {
    let leader = cluster.elect();
    let meta = meta_leader(&cluster);
    let at = (0..3).map(NodeId).find(|node| *node != leader && *node != meta).expect("there are three");
    (cluster, at)
}

/// The keyspace `made` is created while the node is down.
fn misses_a_creation(cluster: &mut Cluster, at: NodeId) {
    let disk = cluster.kill(at);
    created(call(cluster, NodeId((at.0 + 1) % 3), "made", create(60)));
    cluster.boot(at, disk);
}

/// All nodes end, and one starts again.
fn restarts_alone(cluster: &mut Cluster, at: NodeId) {
    let disks: Vec<_> = (0..3).map(NodeId).map(|node| (node, cluster.kill(node))).collect();
    let (_, disk) = disks.into_iter().find(|(node, _)| *node == at).expect("it was one of them");
    cluster.boot(at, disk);
}

pub fn prepare_stop(cluster: &mut Cluster, at: NodeId) {
    let now = cluster.now;
    cluster.machines.get_mut(&at).expect("it runs").node.prepare_stop(now);
    // No time passes: the next leader is elected by messages alone.
    cluster.settle();
}

/// Stops the leader as early as it may, while messages to `late` are delayed. Returns the outcome of a write that `late`
/// forwards to the old leader.
fn write_during_a_stop(cluster: &mut Cluster, late: NodeId) -> Result<(), Applied> {
    let leader = cluster.leader().expect("there is one");
    // The node that holds more of the log becomes the next leader.
    cluster.delayed.insert(late);
    cluster.call(leader, put("k", "1")).expect("two nodes are a majority");
    prepare_stop(cluster, leader);
    let write = cluster.ask(late, put("k", "2"), 5_000);
    if !cluster.machines[&leader].node.may_stop(cluster.now) {
        cluster.delayed.clear();
        cluster.settle();
        assert!(cluster.machines[&leader].node.may_stop(cluster.now));
    }
    cluster.kill(leader);
    cluster.delayed.clear();
    cluster.run_ms(100);
    let answer = cluster.answer(late, write).expect("no election is needed");
    answer.as_ref().map(drop).map_err(|problem| problem.applied)
}

#[test]
fn a_node_that_starts_waits_until_it_knows_its_keyspaces() {
    let (mut cluster, at) = cluster();
    misses_a_creation(&mut cluster, at);
    // It has heard of no leader yet.
    watch(&mut cluster, at, 1, "made");
    watch(&mut cluster, at, 2, "nowhere");
    let asked = cluster.ask_keyspace(at, "made", get("k"), 5_000);
    let nowhere = cluster.ask_keyspace(at, "nowhere", get("k"), 5_000);
    assert_eq!((outcome(&cluster, at, 1), outcome(&cluster, at, 2)), (None, None));
    cluster.run_ms(2_000);
    assert_eq!(outcome(&cluster, at, 1), Some(Ok(())));
    assert!(cluster.answer(at, asked).is_some_and(Result::is_ok));
    assert_eq!(outcome(&cluster, at, 2), Some(Err(ErrorCode::KeyspaceNotFound)));
    let code =
        cluster.answer(at, nowhere).map(|answer| answer.as_ref().map_err(|problem| problem.code).err());
    assert_eq!(code, Some(Some(ErrorCode::KeyspaceNotFound)));
}

#[test]
fn without_a_majority_no_keyspace_is_denied() {
    let (mut cluster, at) = cluster();
    cluster.isolate(at);
    created(call(&mut cluster, NodeId((at.0 + 1) % 3), "made", create(60)));
    cluster.run_ms(1_000);
    watch(&mut cluster, at, 1, "made");
    let refused = call(&mut cluster, at, "made", get("k")).expect_err("it cannot know the keyspace");
    assert_eq!(refused.code, ErrorCode::NoQuorum, "{refused}");
    assert_eq!(outcome(&cluster, at, 1), Some(Err(ErrorCode::NoQuorum)));
    cluster.cut.clear();
    cluster.run_ms(2_000);
    assert!(call(&mut cluster, at, "made", get("k")).is_ok());
}

#[test]
fn a_node_that_restarts_alone_answers_from_what_it_has() {
    let (mut cluster, at) = cluster();
    let written = cluster.call(at, put("k", "v")).expect("there is a leader").receipt.session;
    // The followers learn that the write is committed, and persist the commit index in the pause that follows.
    cluster.run_ms(1_000);
    restarts_alone(&mut cluster, at);
    for (level, session, delivered) in [
        (Read::Eventual, Default::default(), Guarantee::Eventual),
        (Read::Causal, written.clone(), Guarantee::Causal),
    ] {
        let reply =
            call_with(&mut cluster, at, "default", get("k"), read(level, session)).expect("it has it");
        assert_eq!(reply.receipt.delivered, delivered);
        let ReplyBody::Answer(QueryAnswer::Get { row: Some(row), .. }) = reply.body else {
            panic!("the key is there")
        };
        assert_eq!(row.value, b"v");
    }
    // Its clock cannot say how long it was down.
    let bounded = read(Read::Bounded(60_000), Default::default());
    let refused =
        call_with(&mut cluster, at, "default", get("k"), bounded).expect_err("nothing proves its age");
    assert_eq!(refused.code, ErrorCode::TooStale);
    let refused = call(&mut cluster, at, "default", get("k")).expect_err("a strong read needs a majority");
    assert_eq!(refused.code, ErrorCode::NoQuorum);
}

#[test]
fn a_node_says_which_keyspaces_have_no_leader() {
    let (mut cluster, at) = cluster();
    let without_leader = |cluster: &Cluster| cluster.machines[&at].node.without_leader(cluster.now);
    assert!(without_leader(&cluster).is_empty());
    cluster.isolate(at);
    cluster.run_ms(2_400);
    assert!(without_leader(&cluster).is_empty(), "an election may take that long");
    cluster.run_ms(1_000);
    assert!(without_leader(&cluster).contains("default"));
    cluster.cut.clear();
    cluster.run_ms(1_000);
    assert!(without_leader(&cluster).is_empty());
}

/// The longer a request has waited at a leader, the less often it is sent again. Noticing the loss of the leader must
/// not wait for that.
#[test]
fn a_request_that_waits_for_a_lock_hears_that_the_leader_is_lost() {
    let (mut cluster, at) = cluster();
    let next = LockWait::Change { token: 0, mod_revision: 0 };
    let turn = LeaseQuery::Lock { name: b"jobs".to_vec(), wait: next };
    let waiting = cluster.ask(at, Op::Query(Query::Lease(turn)), 200_000);
    cluster.run_ms(70_000);
    assert!(cluster.answer(at, waiting).is_none(), "nobody holds the lock");
    cluster.isolate(at);
    cluster.run_ms(4_000);
    let code =
        cluster.answer(at, waiting).map(|answer| answer.as_ref().map_err(|problem| problem.code).err());
    assert_eq!(code, Some(Some(ErrorCode::NoQuorum)));
}

#[test]
fn a_leader_that_stops_transfers_all_that_it_leads() {
    let mut cluster = Cluster::new(3, Limits::default());
    let leader = cluster.elect();
    let before = cluster.call(leader, put("k", "1")).expect("it leads").receipt.term;
    prepare_stop(&mut cluster, leader);
    let stopping = &cluster.machines[&leader].node;
    assert!(stopping.may_stop(cluster.now));
    let leads = |group: &GroupId| stopping.raft(*group).is_some_and(|raft| raft.role() == Role::Leader);
    assert!(!stopping.groups().iter().any(leads));
    cluster.kill(leader);
    let at = NodeId((leader.0 + 1) % 3);
    let asked = cluster.ask_request(at, Request::new("default", put("k", "2")), 5_000);
    let reply =
        cluster.answer(at, asked).expect("nobody waits for an election").as_ref().expect("it is written");
    assert_eq!(reply.receipt.term, before + 1);
    // A node that is alone has no peer to transfer leadership to, and stops at once.
    let last = cluster.leader().expect("one of the two leads");
    let other = (0..3).map(NodeId).find(|node| *node != leader && *node != last).expect("there were three");
    cluster.kill(other);
    prepare_stop(&mut cluster, last);
    assert!(cluster.machines[&last].node.may_stop(cluster.now));
}

#[test]
fn a_leader_stops_only_after_its_peers_have_the_outcomes_of_their_writes() {
    let (mut cluster, late) = cluster();
    assert_eq!(write_during_a_stop(&mut cluster, late), Ok(()));
}

#[test]
fn a_peer_that_has_not_got_its_response_keeps_a_former_leader_from_stopping() {
    let (mut cluster, at) = cluster();
    let leader = cluster.leader().expect("there is one");
    cluster.cut.insert((at, leader));
    let write = cluster.ask(at, put("k", "v"), 200);
    cluster.cut.clear();
    prepare_stop(&mut cluster, leader);
    assert_ne!(cluster.leader(), Some(leader));
    assert!(!cluster.machines[&leader].node.may_stop(cluster.now));
    cluster.run_ms(200);
    assert!(cluster.answer(at, write).is_some());
    assert!(cluster.machines[&leader].node.may_stop(cluster.now));
}

#[test]
fn nodes_that_all_stop_do_not_wait_for_each_other() {
    let (mut cluster, _) = cluster();
    (0..3).for_each(|node| prepare_stop(&mut cluster, NodeId(node)));
    assert!(cluster.machines.values().all(|machine| machine.node.may_stop(cluster.now)));
}

#[test]
fn a_paused_peer_delays_a_stop_only_until_it_is_suspected() {
    let (mut cluster, paused) = cluster();
    let leader = cluster.leader().expect("there is one");
    cluster.run_ms(1_000);
    cluster.isolate(paused);
    cluster.call(leader, put("k", "v")).expect("two nodes are a majority");
    prepare_stop(&mut cluster, leader);
    assert!(!cluster.machines[&leader].node.may_stop(cluster.now));
    cluster.run_ms(1_500);
    assert!(cluster.machines[&leader].node.may_stop(cluster.now));
}

#[cfg(feature = "planted")]
mod planted {
    use types::Planted;

    use super::*;

    fn cluster(bug: Planted) -> (Cluster, NodeId) {
        led(Cluster::planted(3, Limits::default(), bug))
    }

    #[test]
    fn a_denied_keyspace_is_noticed() {
        let (mut cluster, at) = cluster(Planted::UnknownIsNotFound);
        misses_a_creation(&mut cluster, at);
        let refused = call(&mut cluster, at, "made", get("k")).expect_err("the bug");
        assert_eq!(refused.code, ErrorCode::KeyspaceNotFound);
    }

    #[test]
    fn silence_without_a_leader_is_noticed() {
        let (mut cluster, at) = cluster(Planted::NoLeaderUnsaid);
        cluster.isolate(at);
        cluster.run_ms(4_000);
        assert!(cluster.machines[&at].node.without_leader(cluster.now).is_empty());
    }

    #[test]
    fn a_commit_that_is_written_late_is_noticed() {
        let (mut cluster, at) = cluster(Planted::CommitWrittenLate);
        cluster.call(at, put("k", "v")).expect("there is a leader");
        cluster.run_ms(1_000);
        restarts_alone(&mut cluster, at);
        let eventual = read(Read::Eventual, Default::default());
        let answer = call_with(&mut cluster, at, "default", get("k"), eventual);
        let found = answer
            .map(|reply| matches!(reply.body, ReplyBody::Answer(QueryAnswer::Get { row: Some(_), .. })));
        assert_ne!(found.ok(), Some(true));
    }

    #[test]
    fn a_stop_before_the_peers_agree_is_noticed() {
        let (mut cluster, late) = cluster(Planted::StopsUnreleased);
        assert_eq!(write_during_a_stop(&mut cluster, late), Err(Applied::Unknown));
    }

    #[test]
    fn a_leader_that_stops_as_such_is_noticed() {
        let (mut cluster, _) = cluster(Planted::StopsAsLeader);
        let leader = cluster.leader().expect("there is one");
        prepare_stop(&mut cluster, leader);
        assert!(!cluster.machines[&leader].node.may_stop(cluster.now));
    }
}
