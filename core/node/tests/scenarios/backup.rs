//! Backups: one revision of a shard, whatever is written meanwhile, and the same rows in a cluster of another size.

use keyspace::{
    Command, Expect, LeaseAnswer, LeaseCommand, LeaseQuery, Outcome, Query, QueryAnswer, Restore, Txn, TxnOp,
    restore,
};
use node::{
    Op, ReplyBody, WatchEvent, WatchRequest,
    backup::{ShardView, ViewOutcome},
};
use storage::ReadRows;
use types::{LeaseId, Limits, NodeId, SessionToken};

use crate::cluster::{Cluster, get};

/// Two keys that every transaction changes alike.
fn both() -> Op {
    let add = |key: &str| TxnOp::Increment { key: key.into(), by: 1 };
    Op::from(Txn { then: vec![add("one"), add("other")], ..Txn::default() })
}

/// A shard as a node's checkpoint has it, once the checkpoint has all that the session has seen. `meanwhile` runs until
/// then.
pub fn view(
    cluster: &mut Cluster,
    at: NodeId,
    session: &SessionToken,
    mut meanwhile: impl FnMut(&mut Cluster),
) -> ShardView {
    let mut index = None;
    for _ in 0..100 {
        let now = cluster.now_at(at);
        let machine = cluster.machines.get_mut(&at).expect("it runs");
        match machine.node.view_shard(now, "default", 0, session, index).expect("there is such a shard") {
            ViewOutcome::Now(view) => return *view,
            ViewOutcome::Later(entry) => index = Some(entry),
        }
        meanwhile(cluster);
        cluster.run_ms(20);
    }
    panic!("no checkpoint came");
}

fn read(view: &ShardView) -> Vec<restore::RestoredRow> {
    let mut found = Vec::new();
    let next = restore::rows(&view.rows, view.group, &[], &mut |row| {
        found.push(row);
        true
    });
    assert_eq!(next.expect("it can be read"), None);
    found
}

#[test]
fn a_backup_is_of_one_revision_while_writes_continue() {
    let mut cluster = Cluster::new(3, Limits::default());
    let leader = cluster.elect();
    let mut views = Vec::new();
    for round in 0..12_u64 {
        let mut acknowledged = SessionToken::default();
        let mut written = 0;
        for _ in 0..=round % 3 {
            let reply = cluster.call(leader, both()).expect("it leads");
            acknowledged = reply.receipt.session;
            written += 1;
        }
        let at = NodeId(round % 3);
        let before = views.last().map_or(0, |(_, sum): &(ShardView, u64)| *sum);
        let view = view(&mut cluster, at, &acknowledged, |cluster| {
            cluster.ask(leader, both(), 1_000);
        });
        views.push((view, before + written));
    }
    // Read the views only now: they must contain no later write.
    for (view, acknowledged) in &views {
        let rows = read(view);
        let values: Vec<&[u8]> = rows.iter().map(|row| &row.row.value[..]).collect();
        assert_eq!(values.len(), 2);
        assert_eq!(values[0], values[1], "a transaction is there whole or not at all");
        let sum: u64 = std::str::from_utf8(values[0]).unwrap().parse().unwrap();
        assert!(sum >= *acknowledged, "{sum} of {acknowledged} that were acknowledged before");
        assert_eq!(rows[0].row.mod_revision, view.rows.state(view.group).revision);
    }
}

#[test]
fn restored_data_is_unchanged_and_its_leases_expire_on_time() {
    let mut from = Cluster::new(3, Limits::default());
    let leader = from.elect();
    let grant = |id: u64| {
        let beside = Vec::new();
        Op::Command(Command::Lease(LeaseCommand::Grant {
            id: Some(LeaseId(id)),
            ttl_ms: 60_000,
            beside,
            owner: None,
        }))
    };
    let put = |key: &str, lease: Option<u64>| {
        // Long enough to be stored apart from its row.
        let (key, value, expect) = (key.into(), key.repeat(100).into(), Expect::Anything);
        Op::Command(Command::Put { key, value, expect, lease: lease.map(LeaseId) })
    };
    for op in [
        grant(1),
        grant(2),
        put("kept", None),
        put("short", Some(1)),
        put("long", Some(2)),
        put("kept", None),
    ] {
        from.call(leader, op).expect("it leads");
    }
    let view = view(&mut from, leader, &SessionToken::default(), |_| {});
    let rows = read(&view);

    for size in [1, 3] {
        let mut to = Cluster::new(size, Limits { overlay_bytes: 2_000, ..Limits::default() });
        let leader = to.elect();
        let request = WatchRequest { from: Some(1), ..watch_all() };
        let machine = to.machines.get_mut(&leader).unwrap();
        machine.node.handle(to.now, node::Input::Watch { token: 9, request }).unwrap();
        to.settle();
        let lease =
            |id| restore::RestoredLease { id: LeaseId(id), ttl_ms: 60_000, until_ms: None, owner: None };
        let time = |id, remaining_ms| restore::LeaseTime { id: LeaseId(id), remaining_ms };
        let mut steps = vec![
            Restore::Begin { revision: 1_000, replaces: false },
            Restore::Leases(vec![lease(1), lease(2)]),
        ];
        steps.extend(rows.iter().map(|row| Restore::Rows(vec![row.clone()])));
        steps.push(Restore::Times(vec![time(1, 400), time(2, 30_000)]));
        for restore in steps {
            let reply =
                to.call(leader, Op::Command(Command::Restore { shard: 0, restore })).expect("it leads");
            assert!(matches!(reply.body, ReplyBody::Outcome(Outcome::Restored { .. })), "{reply:?}");
        }
        let row = |to: &mut Cluster, key: &str| match to.call(leader, get(key)).expect("it leads").body {
            ReplyBody::Answer(QueryAnswer::Get { row, .. }) => row,
            other => panic!("{other:?}"),
        };
        for restored in &rows {
            let key = std::str::from_utf8(&restored.key).unwrap();
            assert_eq!(row(&mut to, key).as_ref(), Some(&restored.row), "{key} in {size}");
        }
        let show = Op::Query(Query::Lease(LeaseQuery::Show { id: LeaseId(2) }));
        let ReplyBody::Answer(QueryAnswer::Lease(LeaseAnswer::Lease { remaining_ms, .. })) =
            to.call(leader, show).expect("it leads").body
        else {
            panic!("a lease was asked for");
        };
        assert!(remaining_ms.is_some_and(|left| (29_000..=30_000).contains(&left)), "{remaining_ms:?}");
        to.run_ms(1_000);
        assert_eq!(row(&mut to, "short"), None, "its lease had 400 ms left");
        assert!(row(&mut to, "long").is_some() && row(&mut to, "kept").is_some());

        // Conditions on revisions that clients know still hold, and new revisions are above all that clients can have
        // seen.
        let known = rows.iter().find(|row| row.key == b"kept").unwrap().row.mod_revision;
        let change = Command::Put {
            key: b"kept".into(),
            value: b"new".into(),
            expect: Expect::Revision(known),
            lease: None,
        };
        let reply = to.call(leader, Op::Command(change)).expect("it leads");
        assert!(
            matches!(reply.body, ReplyBody::Outcome(Outcome::Put { revision: 1_001.., version: 3, .. })),
            "{reply:?}"
        );
        let events = &to.machines[&leader].watched[&9];
        assert!(
            matches!(events.last(), Some(WatchEvent::Ended(_))),
            "what came back has no history: {events:?}"
        );
        for machine in to.machines.values() {
            let group = to.group();
            machine.node.scrub(group).expect("every value has its place");
        }
    }
}

fn watch_all() -> WatchRequest {
    WatchRequest {
        keyspace: "default".to_owned(),
        keys: keyspace::Keys::Range(keyspace::KeyRange::default()),
        shard: None,
        from: None,
        prev: false,
        outline: false,
        session: SessionToken::default(),
        buffer_bytes: 10_000,
    }
}
