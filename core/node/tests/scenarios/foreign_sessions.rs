//! Session tokens of another cluster: their positions are dropped, and their requests are served.

use keyspace::{Command, Expect, Keys, Terms, entry::encode_entry};
use node::{CatalogOp, Input, Op, Options, WatchEvent, WatchRequest};
use types::{
    Applied, Contract, Entry, ErrorCode, GroupId, GroupWrite, Hlc, Limits, NodeId, SessionToken, WriteBatch,
    WriteSeq,
    contract::{Placement, Read},
    limits::WATCH_BUFFER_BYTES_MAX,
};

use super::{
    keyspaces::{call, call_with, create, created},
    leaderless,
};
use crate::cluster::{Cluster, get, put};

const FOREIGN: u64 = 5_000_000;

fn with(session: &SessionToken) -> Options {
    Options { session: session.clone(), ..Options::default() }
}

/// Creates the keyspace `orders`, and returns a token with an impossible position in `default`.
fn prepare(cluster: &mut Cluster) -> SessionToken {
    let at = cluster.elect();
    created(call(cluster, at, "orders", create(60)));
    cluster.run_ms(1_000);
    [(cluster.group(), FOREIGN)].into_iter().collect()
}

/// The position in `default` that a new client gets with a read of `orders`.
fn inherited(cluster: &mut Cluster, at: NodeId) -> u64 {
    call(cluster, at, "orders", get("unrelated")).expect("it is read").receipt.session.seen(cluster.group())
}

#[test]
fn a_write_stores_the_end_of_the_log_instead_of_an_impossible_position() {
    for mut cluster in
        [Cluster::new(3, Limits::default()), Cluster::new(3, Limits::default()).with_lanes(false)]
    {
        let mut foreign = prepare(&mut cluster);
        foreign.see(GroupId::of_keyspace(1_000), 7);
        foreign.see_hlc(Hlc::at_ms(2 * cluster.now.wall_ms));
        let group = cluster.group();
        let end = cluster.call(NodeId(0), put("k", "v")).expect("it is written").receipt.session.seen(group);
        for at in (0..3).map(NodeId) {
            let receipt = call_with(&mut cluster, at, "orders", put("o", "x"), with(&foreign))
                .expect("it is served")
                .receipt;
            assert_eq!((receipt.session.seen(group), receipt.session.groups()), (end, 2));
            assert_eq!(receipt.session.hlc(), receipt.hlc);
            assert_eq!(inherited(&mut cluster, at), end);
        }
    }
}

#[test]
fn a_write_is_not_stored_while_nobody_can_check_its_positions() {
    let mut cluster = Cluster::new(3, Limits::default());
    let foreign = prepare(&mut cluster);
    cluster.mute = Some(cluster.group());
    let refused = call_with(&mut cluster, NodeId(0), "orders", put("o", "x"), with(&foreign)).unwrap_err();
    assert_eq!((refused.code, refused.applied), (ErrorCode::DeadlineExceeded, Applied::NotApplied));
    assert_eq!(inherited(&mut cluster, NodeId(0)), 0);
}

#[test]
fn a_real_position_that_a_node_lacks_is_kept() {
    let mut cluster = Cluster::new(3, Limits::default());
    prepare(&mut cluster);
    let leader = cluster.leader().expect("it was elected");
    let behind = NodeId((leader.0 + 1) % 3);
    cluster.isolate(behind);
    let session = cluster.call(leader, put("k", "v")).expect("two of three have it").receipt.session;
    cluster.cut.clear();
    call_with(&mut cluster, behind, "orders", put("o", "x"), with(&session)).expect("it is served");
    assert_eq!(inherited(&mut cluster, leader), session.seen(cluster.group()));
}

#[test]
fn reads_and_watches_are_served_and_lose_the_position() {
    let mut cluster = Cluster::new(3, Limits::default());
    let (foreign, group) = (prepare(&mut cluster), cluster.group());
    for at in (0..3).map(NodeId) {
        let causal = Options { read: Some(Read::Causal), ..with(&foreign) };
        let reply = call_with(&mut cluster, at, "default", get("k"), causal).expect("it is read");
        assert!(reply.receipt.session.seen(group) < FOREIGN);
        let request = WatchRequest {
            keyspace: "default".into(),
            keys: Keys::One(b"k".into()),
            shard: None,
            from: None,
            prev: false,
            outline: false,
            session: foreign.clone(),
            buffer_bytes: WATCH_BUFFER_BYTES_MAX,
        };
        let machine = cluster.machines.get_mut(&at).expect("it runs");
        machine.node.handle(cluster.now, Input::Watch { token: 1, request }).expect("no node fails");
        cluster.run_ms(200);
        cluster.call(at, put("k", "v")).expect("it is written");
        let events = &cluster.machines[&at].watched[&1];
        let [WatchEvent::Started { receipt, .. }, WatchEvent::Changed(_), ..] = &events[..] else {
            panic!("the watch is silent: {events:?}")
        };
        assert!(receipt.session.seen(group) < FOREIGN);
    }
}

/// With that group in its token, each causal read of a session that only reads would need the leader.
#[test]
fn a_causal_read_drops_an_unknown_group_and_then_needs_no_leader() {
    let mut cluster = Cluster::new(3, Limits::default());
    prepare(&mut cluster);
    let (at, unknown) = (NodeId(0), GroupId::of_keyspace(1_000));
    let mut session: SessionToken = [(unknown, 7)].into_iter().collect();
    for _ in 0..2 {
        let causal = Options { read: Some(Read::Causal), ..with(&session) };
        session =
            call_with(&mut cluster, at, "default", get("k"), causal).expect("it is read").receipt.session;
        assert_eq!(session.seen(unknown), 0);
        cluster.isolate(at);
    }
}

#[test]
fn a_keyspace_that_has_stored_an_impossible_position_recovers() {
    let mut cluster = Cluster::new(1, Limits::default());
    let (mut seen, at) = (prepare(&mut cluster), NodeId(0));
    seen.see(GroupId::of_keyspace(1_000), 7);
    // Release 0.2.0 wrote such an entry.
    let machine = cluster.machines.get_mut(&at).expect("it runs");
    let group = machine.node.keyspace_group("orders").expect("it exists");
    let raft = machine.node.raft(group).expect("it runs").status();
    let delete = Command::Delete { key: b"o".into(), expect: Expect::Anything };
    let data = encode_entry(&Terms { seen, ..Terms::default() }, &delete).into();
    let entries = vec![Entry { index: raft.last_index + 1, term: raft.term, data }];
    let groups = vec![GroupWrite { group, reset: None, entries, hard_state: None }];
    machine.wal.append(&[WriteBatch { seq: WriteSeq(0), groups }]).expect("the log takes it");
    for _ in 0..2 {
        let files = cluster.kill(at);
        cluster.boot(at, files);
        assert_eq!(inherited(&mut cluster, at), FOREIGN);
        cluster.run_ms(2_000);
        let session = call(&mut cluster, at, "orders", get("unrelated")).expect("it is read").receipt.session;
        let end = cluster.machines[&at].node.group_state(cluster.group()).applied_index;
        assert_eq!((session.seen(cluster.group()), session.groups()), (end, 2));
    }
}

#[test]
fn a_leaderless_keyspace_drops_changes_that_no_replica_has() {
    let mut cluster = leaderless::cluster(Limits::default());
    let real = call(&mut cluster, NodeId(0), "l", put("k", "v")).expect("it is written").receipt.session;
    let (group, vector) = real.vectors().next().expect("the session has seen a change");
    let mut foreign = real.clone();
    foreign.see_vector(group, &"7:5000000".parse().expect("it is a vector"));
    cluster.isolate(NodeId(2));
    let refused = call_with(&mut cluster, NodeId(1), "l", get("k"), with(&foreign)).unwrap_err();
    assert_eq!(refused.code, ErrorCode::TooStale, "the unreachable replica may have the changes");
    cluster.cut.clear();
    let reply = call_with(&mut cluster, NodeId(1), "l", get("k"), with(&foreign)).expect("it is read");
    assert_eq!(&reply.receipt.session.vector(group), vector);
    assert_eq!(reply.receipt.hint.as_deref(), Some(types::receipt::SESSION_DROPPED));
    for (session, says_so) in [(&foreign, true), (&real, false)] {
        let reply =
            call_with(&mut cluster, NodeId(1), "l", put("k", "w"), with(session)).expect("it is written");
        assert_eq!(reply.receipt.hint.is_some(), says_so);
    }
}

/// Creates a keyspace on three of the four nodes. Returns its group, and the node without a replica.
fn place(cluster: &mut Cluster) -> (GroupId, NodeId) {
    let (at, contract) =
        (cluster.elect(), Contract { placement: Placement::Balanced, ..Contract::default() });
    call(cluster, at, "placed", Op::Catalog(CatalogOp::Create(contract))).expect("it is created");
    cluster.run_ms(2_000);
    let group = cluster.machines[&at].node.keyspace_group("placed").expect("it exists");
    let outsider = cluster.machines.iter().find(|(_, machine)| machine.node.raft(group).is_none());
    (group, *outsider.expect("one node has no replica").0)
}

/// The position in a group that a reader of each node's replica of `default` gets.
fn frontiers(cluster: &mut Cluster, group: GroupId) -> [u64; 4] {
    [0, 1, 2, 3]
        .map(|node| cluster.call(NodeId(node), get("k")).expect("it is read").receipt.session.seen(group))
}

fn keeps_position_without_replica(mut cluster: Cluster) -> bool {
    let (group, outsider) = place(&mut cluster);
    let cause =
        call(&mut cluster, outsider, "placed", put("cause", "v")).expect("it is written").receipt.session;
    let sent_ms = cluster.now.mono_ms;
    call_with(&mut cluster, outsider, "default", put("effect", "v"), with(&cause)).expect("it is written");
    assert_eq!(cluster.now.mono_ms, sent_ms, "the write waits for no check");
    cluster.run_ms(2_000);
    frontiers(&mut cluster, group) == [cause.seen(group); 4]
}

#[test]
fn a_node_without_a_replica_keeps_a_real_position() {
    assert!(keeps_position_without_replica(Cluster::new(4, Limits::default())));
}

#[cfg(feature = "planted")]
#[test]
fn a_dropped_position_is_noticed() {
    assert!(!keeps_position_without_replica(Cluster::planted(
        4,
        Limits::default(),
        types::Planted::RemotePositionDropped
    )));
}

#[test]
fn the_audit_lowers_an_unchecked_position_and_keeps_the_real_positions_below_it() {
    let mut cluster = Cluster::new(4, Limits::default());
    let (group, outsider) = place(&mut cluster);
    let foreign = [(group, FOREIGN)].into_iter().collect();
    call_with(&mut cluster, outsider, "default", put("k", "v"), with(&foreign)).expect("it is written");
    for _ in 0..2 {
        let cause =
            call(&mut cluster, outsider, "placed", put("cause", "v")).expect("it is written").receipt.session;
        call_with(&mut cluster, outsider, "default", put("effect", "v"), with(&cause))
            .expect("it is written");
        cluster.run_ms(2_000);
        assert_eq!(frontiers(&mut cluster, group), [cause.seen(group); 4]);
    }
}

#[test]
fn an_entry_omits_the_positions_that_an_earlier_entry_covers() {
    let mut cluster = Cluster::new(3, Limits::default());
    prepare(&mut cluster);
    let (at, group) = (NodeId(0), cluster.group());
    let cause = call(&mut cluster, at, "orders", put("cause", "v")).expect("it is written").receipt.session;
    // The second write follows at once, and the third logs the position as committed.
    let are_logged = [0, 0, 2_000, 2_000].map(|pause_ms| {
        cluster.run_ms(pause_ms);
        let reply =
            call_with(&mut cluster, at, "default", put("k", "v"), with(&cause)).expect("it is written");
        let entry = cluster.machines[&at]
            .node
            .raft(group)
            .and_then(|raft| raft.entry(reply.receipt.session.seen(group)));
        keyspace::entry::seen(&entry.expect("it is cached").data).is_some()
    });
    assert_eq!(are_logged, [true, false, true, false]);
}
