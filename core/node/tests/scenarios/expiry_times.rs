//! An expiry is a time of day: an outage counts, leases keep their grace, and one wrong clock expires nothing early.

use keyspace::{Command, Expect, KeyRange, LeaseQuery, Outcome, Query, QueryAnswer};
use node::{Op, ReplyBody};
use types::{ErrorCode, Limits, NodeId};

use super::leases::{alive_ms, grant, keep_alive};
use crate::cluster::{Answer, Cluster, get, programs::replies, programs::run};

const MINUTE_MS: u64 = 60_000;
const MONTH_MS: u64 = 30 * 86_400_000;
/// The most by which an outage may postpone an expiry.
const LATE_MS_MAX: u64 = 1_000;
const AT: NodeId = NodeId(0);

fn started(size: u64) -> Cluster {
    let mut cluster = Cluster::new(size, Limits::default());
    cluster.elect();
    cluster
}

/// Stops all nodes for this time, and returns the next leader.
pub fn outage(cluster: &mut Cluster, outage_ms: u64) -> NodeId {
    let nodes = Vec::from_iter(cluster.machines.keys().copied());
    let disks = Vec::from_iter(nodes.into_iter().map(|node| (node, cluster.kill(node))));
    cluster.now.mono_ms += outage_ms;
    cluster.now.wall_ms += outage_ms;
    disks.into_iter().for_each(|(node, files)| cluster.boot(node, files));
    cluster.elect()
}

/// Checks that the last number in the reply to a command is the time until `ends_ms` on the true clock.
#[track_caller]
fn ends_at(cluster: &mut Cluster, command: &str, ends_ms: u64) {
    let reply = cluster.redis(AT, command);
    let told_ms: i64 = reply.rsplit(':').next().and_then(|it| it.parse().ok()).expect("it is a number");
    let left_ms = (ends_ms - cluster.now.mono_ms).cast_signed();
    let allowed = left_ms - 1..=left_ms + LATE_MS_MAX.cast_signed();
    assert!(allowed.contains(&told_ms), "{command} gives {told_ms}, and {left_ms} ms are left");
}

fn check_outages_count(mut cluster: Cluster) {
    let ends_ms = cluster.now.mono_ms + 2 * MINUTE_MS;
    cluster.redis(AT, "SET brief v PX 6000; SET long v PX 120000; HSET hash brief 1 long 2 plain 3");
    cluster.redis(AT, "HPEXPIRE hash 6000 FIELDS 1 brief; HPEXPIRE hash 120000 FIELDS 1 long");
    let leader = outage(&mut cluster, MINUTE_MS);
    assert_eq!(
        cluster.redis(leader, "EXISTS brief; HEXISTS hash brief; HLEN hash"),
        ":0 :0 :2",
        "an expiry is postponed"
    );
    ends_at(&mut cluster, "PTTL long", ends_ms);
    ends_at(&mut cluster, "HPTTL hash FIELDS 1 long", ends_ms);

    let new_ends_ms = cluster.now.mono_ms + MINUTE_MS;
    cluster.redis(leader, "SET new v PX 60000");
    outage(&mut cluster, 10_000);
    ends_at(&mut cluster, "PTTL new", new_ends_ms);
    cluster.run_ms(new_ends_ms + LATE_MS_MAX - cluster.now.mono_ms);
    let status = cluster.redis_status(AT);
    assert_eq!(status.deadlines, 0, "the leader deletes the keys that nobody reads");
}

#[test]
fn an_outage_of_all_nodes_counts_for_keys_and_fields() {
    for size in [1, 3] {
        check_outages_count(started(size));
    }
}

#[cfg(feature = "planted")]
#[test]
#[should_panic(expected = "an expiry is postponed")]
fn an_outage_that_postpones_expiries_is_noticed() {
    let mut cluster = Cluster::planted(3, Limits::default(), types::Planted::OutagePostponesExpiry);
    cluster.elect();
    check_outages_count(cluster);
}

#[test]
fn a_lease_keeps_its_grace_in_an_outage_that_expires_keys() {
    let mut cluster = started(3);
    let held = grant(&mut cluster, AT, 6_000);
    cluster.redis(AT, "SET brief v PX 6000");
    let leader = outage(&mut cluster, MINUTE_MS);
    cluster.run_ms(2_000);
    assert_eq!(cluster.redis_status(leader).deadlines, 0);
    assert_eq!(alive_ms(&cluster.call(leader, keep_alive(held))), Some(6_000));
}

#[test]
fn the_lease_of_a_deadline_is_read_and_renewed_after_an_outage() {
    let mut cluster = started(3);
    let ends_ms = cluster.now.mono_ms + 2 * MINUTE_MS;
    cluster.redis(AT, "SET k v PX 120000");
    let id = lease_of(&mut cluster, "k");
    let leader = outage(&mut cluster, MINUTE_MS);
    let told_ms = alive_ms(&cluster.call(leader, Op::Query(Query::Lease(LeaseQuery::Show { id }))));
    assert!(told_ms.expect("it lives").abs_diff(ends_ms - cluster.now.mono_ms) <= LATE_MS_MAX, "{told_ms:?}");
    let ends_ms = cluster.now.mono_ms + 2 * MINUTE_MS;
    assert_eq!(alive_ms(&cluster.call(leader, keep_alive(id))), Some(2 * MINUTE_MS));
    ends_at(&mut cluster, "PTTL k", ends_ms);
}

#[test]
fn one_wrong_clock_expires_no_key_early() {
    // With two nodes, no majority overrules the wrong clock.
    for (size, wrong) in [(2, 0), (2, 1), (3, 0), (3, 1), (3, 2)] {
        let mut cluster = started(size);
        let ends_ms = cluster.now.mono_ms + 2 * MINUTE_MS;
        cluster.redis(AT, "SET k v PX 120000");
        cluster.ahead_ms.insert(NodeId(wrong), MONTH_MS);
        let leader = outage(&mut cluster, MINUTE_MS);
        // The leader answers once it has waited for agreeing clocks.
        assert_eq!(cluster.redis(leader, "EXISTS k"), ":1");
        ends_at(&mut cluster, "PTTL k", ends_ms);
    }
}

#[test]
fn a_clock_that_was_behind_before_an_outage_expires_no_key_early() {
    for size in [2, 3] {
        let mut cluster = started(size);
        let leader = cluster.elect();
        cluster
            .ahead_ms
            .extend((0..size).map(NodeId).filter(|node| *node != leader).map(|node| (node, MONTH_MS)));
        cluster.run_ms(2_000);
        let ends_ms = cluster.now.mono_ms + 2 * MINUTE_MS;
        cluster.redis(leader, "SET k v PX 120000");
        cluster.ahead_ms.insert(leader, MONTH_MS);
        outage(&mut cluster, MINUTE_MS);
        ends_at(&mut cluster, "PTTL k", ends_ms);
    }
}

#[test]
fn a_jump_of_the_only_clock_is_no_outage() {
    let mut cluster = started(1);
    let ends_ms = cluster.now.mono_ms + 2 * MINUTE_MS;
    cluster.redis(AT, "SET k v PX 120000");
    cluster.ahead_ms.insert(AT, MONTH_MS);
    cluster.run_ms(100);
    ends_at(&mut cluster, "PTTL k", ends_ms);
    outage(&mut cluster, MINUTE_MS);
    ends_at(&mut cluster, "PTTL k", ends_ms);
}

#[test]
fn a_list_shows_that_a_field_expires() {
    let mut cluster = started(1);
    cluster.redis(AT, "HSET brief a 1 b 2; HPEXPIRE brief 6000 FIELDS 1 a; HSET plain a 1");
    let body = cluster.call(AT, list()).expect("it is read").body;
    let ReplyBody::Answer(QueryAnswer::Range { items, .. }) = body else { panic!("{body:?}") };
    assert_eq!(Vec::from_iter(items.iter().map(|item| item.expires)), [true, false]);
}

fn list() -> Op {
    Op::Query(Query::Range { range: KeyRange::default(), limit: 10, keys_only: false, descending: false })
}

fn create(key: &str) -> Op {
    Op::Command(Command::Put { key: key.into(), value: Vec::new(), expect: Expect::Absent, lease: None })
}

/// The number of keys that a request has found.
fn found(answer: &Answer) -> usize {
    match &answer.as_ref().expect("it is answered").body {
        ReplyBody::Answer(QueryAnswer::Get { row, .. }) => row.iter().len(),
        ReplyBody::Answer(QueryAnswer::Range { items, .. }) => items.len(),
        ReplyBody::Answer(QueryAnswer::Count { count, .. }) => *count as usize,
        ReplyBody::Outcome(Outcome::Put { .. }) => 0,
        ReplyBody::Outcome(Outcome::Conflict { .. }) => 1,
        other => panic!("{other:?}"),
    }
}

fn lease_of(cluster: &mut Cluster, key: &str) -> types::LeaseId {
    let body = cluster.call(AT, get(key)).expect("it is read").body;
    let ReplyBody::Answer(QueryAnswer::Get { row: Some(row), .. }) = body else { panic!("{body:?}") };
    row.lease.expect("a deadline shows as a lease")
}

/// Lets time pass without a tick, at which the leader would delete due keys.
fn skip_ms(cluster: &mut Cluster, span_ms: u64) {
    cluster.now.mono_ms += span_ms;
    cluster.now.wall_ms += span_ms;
}

#[test]
fn no_request_finds_a_key_between_its_expiry_and_the_next_tick() {
    let count = Op::Query(Query::Count { range: KeyRange::default(), limit: 10 });
    let mut cluster = started(3);
    cluster.redis(AT, "SET k v PX 120000");
    cluster.run_ms(100);
    for at in (0..3).map(NodeId) {
        for op in [get("k"), list(), count.clone(), create("k")] {
            cluster.redis(at, "SET k v PX 5");
            assert_eq!(found(&cluster.call(at, op.clone())), 1, "{op:?} at {at}");
            skip_ms(&mut cluster, 10);
            assert_eq!(found(&cluster.call(at, op.clone())), 0, "{op:?} at {at}");
        }
        cluster.redis(at, "SET k v PX 5");
        let id = lease_of(&mut cluster, "k");
        skip_ms(&mut cluster, 10);
        assert_eq!(alive_ms(&cluster.call(at, keep_alive(id))), None);

        cluster.redis(at, "HSET h brief 1; HPEXPIRE h 5 FIELDS 1 brief");
        skip_ms(&mut cluster, 10);
        assert_eq!(found(&cluster.call(at, get("h"))), 0);
    }
}

#[test]
fn no_request_finds_a_key_that_has_expired_in_an_outage() {
    // With one wrong clock, the leader of two nodes waits for agreeing clocks.
    for (size, ahead_ms) in [(1, 0), (3, 0), (2, MONTH_MS)] {
        let mut cluster = started(size);
        // The leader needs several entries to delete these keys.
        for batch in 0..25 {
            let set = |number| format!("SET {batch}-{number} v PX 6000");
            cluster.redis(AT, &Vec::from_iter((0..100).map(set)).join(";"));
        }
        cluster.redis(AT, "SET last v PX 6000; SET taken v PX 6000");
        let nodes = Vec::from_iter((0..size).map(NodeId));
        let disks = Vec::from_iter(nodes.iter().map(|node| (*node, cluster.kill(*node))));
        skip_ms(&mut cluster, MINUTE_MS);
        cluster.ahead_ms.insert(AT, ahead_ms);
        disks.into_iter().for_each(|(node, files)| cluster.boot(node, files));
        let creation = cluster.ask(AT, create("taken"), 10_000);
        let early = Vec::from_iter(nodes.iter().map(|at| (*at, cluster.ask(*at, get("last"), 10_000))));
        cluster.elect();
        let ask = |at: &NodeId| {
            let range = KeyRange { start: Vec::new(), end: Some(b"m".to_vec()) };
            let list = Op::Query(Query::Range { range, limit: 10, keys_only: true, descending: false });
            (*at, [get("last"), list, run("EXISTS last")].map(|op| cluster.ask(*at, op, 10_000)))
        };
        let late = Vec::from_iter(nodes.iter().map(ask));
        cluster.run_ms(3_000);
        let answer = |at, token| cluster.answer(at, token).expect("it has ended");
        for (at, token) in early.into_iter().chain([(AT, creation)]) {
            assert_eq!(found(answer(at, token)), 0, "request {token} at {at} of {size}");
        }
        for (at, [get, list, exists]) in late {
            assert_eq!([found(answer(at, get)), found(answer(at, list))], [0, 0], "at {at} of {size}");
            assert_eq!(replies(answer(at, exists)), ":0", "at {at} of {size}");
        }
    }
}

#[test]
fn a_full_disk_refuses_only_the_reads_of_expired_keys() {
    let mut cluster = started(1);
    cluster.redis(AT, "SET brief v PX 1000; SET long v PX 120000");
    cluster.disk_free(AT, 0);
    cluster.log_space(AT, false);
    cluster.run_ms(2_000);
    assert_eq!(found(&cluster.call(AT, get("long"))), 1);
    for op in [get("brief"), list()] {
        assert_eq!(cluster.call(AT, op).expect_err("it would show the key").code, ErrorCode::NoSpace);
    }
}
