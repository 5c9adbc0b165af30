//! Leases, locks and fences: the counting of time, waiting clients, and the effects of a change of leaders.

use keyspace::{
    Command, Expect, Fence, LeaseAnswer, LeaseCommand, LeaseOutcome, LeaseQuery, LockWait, Outcome, Query,
    QueryAnswer,
};
use node::{
    Acquire, CatalogOp, HeldLock, Input, LockLease, Op, Options, ReplyBody, Request, leave,
    shared_keep_alives,
};
use types::{Applied, Contract, ErrorCode, LeaseId, Limits, NodeId, contract};

use super::keyspaces::call;
use crate::cluster::{Answer, Cluster, get, put};

const TTL_MS: u64 = 1_000;

pub fn grant(cluster: &mut Cluster, at: NodeId, ttl_ms: u64) -> LeaseId {
    let command = LeaseCommand::Grant { id: None, ttl_ms, beside: Vec::new(), owner: None };
    match cluster.call(at, Op::Command(Command::Lease(command))).expect("there is a leader").body {
        ReplyBody::Outcome(Outcome::Lease(LeaseOutcome::Granted { id, .. })) => id,
        other => panic!("{other:?}"),
    }
}

fn put_leased(key: &str, lease: LeaseId) -> Op {
    let (key, value) = (key.as_bytes().to_vec(), b"v".to_vec());
    Op::Command(Command::Put { key, value, expect: Expect::Anything, lease: Some(lease) })
}

pub fn keep_alive(id: LeaseId) -> Op {
    Op::Query(Query::Lease(LeaseQuery::KeepAlive { id }))
}

fn exists(cluster: &mut Cluster, key: &str) -> bool {
    let at = cluster.elect();
    match cluster.call(at, get(key)).expect("there is a leader").body {
        ReplyBody::Answer(QueryAnswer::Get { row, .. }) => row.is_some(),
        other => panic!("{other:?}"),
    }
}

/// Result of a keep-alive: how long the lease lives from when the keep-alive was sent.
pub fn alive_ms(answer: &Answer) -> Option<u64> {
    match &answer.as_ref().expect("it was confirmed").body {
        ReplyBody::Answer(QueryAnswer::Lease(LeaseAnswer::Lease { lease, remaining_ms, .. })) => {
            assert_eq!(lease.is_some(), remaining_ms.is_some());
            *remaining_ms
        }
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_follower_shows_a_lease_whose_keys_exceed_a_frame() {
    let mut cluster = Cluster::new(3, Limits::default());
    let leader = cluster.elect();
    let id = grant(&mut cluster, leader, 3_600_000);
    for number in 0..2_100 {
        cluster.call(leader, put_leased(&format!("{number:04000}"), id)).expect("there is a leader");
    }
    let show = || Op::Query(Query::Lease(LeaseQuery::Show { id }));
    assert!(alive_ms(&cluster.call(leader, show())).is_some());
    let shown = cluster.call(NodeId((leader.0 + 1) % 3), show()).unwrap().body;
    let ReplyBody::Answer(QueryAnswer::Lease(LeaseAnswer::Lease { keys, .. })) = shown else { panic!() };
    assert!(keys.into_iter().eq((0..2_100).map(|number| format!("{number:04000}").into_bytes())));
}

fn acquire(name: &str, under: LockLease) -> Op {
    Op::Acquire(Acquire { name: name.into(), under, value: None, keep_place: false })
}

fn acquired(answer: &Answer) -> HeldLock {
    match &answer.as_ref().expect("the lock is held").body {
        ReplyBody::Acquired(acquired) => acquired.clone(),
        other => panic!("{other:?}"),
    }
}

fn fenced(cluster: &mut Cluster, at: NodeId, op: Op, name: &str, token: u64) -> Answer {
    let fence = Some(Fence { name: name.into(), token });
    let request = Request { options: Options { fence, ..Options::default() }, ..Request::new("default", op) };
    let deadline_ms = cluster.now.mono_ms + 5_000;
    let machine = cluster.machines.get_mut(&at).expect("it runs");
    let input = Input::Client { token: 1_000_000 + token, request, deadline_ms };
    machine.node.handle(cluster.now, input).expect("no node fails");
    cluster.settle();
    cluster.run_ms(100);
    cluster
        .machines
        .get_mut(&at)
        .expect("it runs")
        .answers
        .remove(&(1_000_000 + token))
        .expect("it is answered")
}

#[test]
fn a_waiter_skips_a_revision() {
    let mut cluster = Cluster::new(3, Limits::default());
    let [follower, _] = others(cluster.elect());
    let lease = grant(&mut cluster, follower, 60_000);
    let first = acquired(&cluster.call(follower, acquire("job", LockLease::Ttl(TTL_MS))));
    let second = acquired(&cluster.call(follower, acquire("job", LockLease::Lease(lease))));
    assert_eq!(second.token, first.token + 2);
}

fn others(leader: NodeId) -> [NodeId; 2] {
    let others: Vec<NodeId> = (0..3).map(NodeId).filter(|node| *node != leader).collect();
    [others[0], others[1]]
}

#[test]
fn a_lease_ends_with_its_keys_unless_it_is_kept_alive() {
    let mut cluster = Cluster::new(3, Limits::default());
    let leader = cluster.elect();
    let [other, _] = others(leader);
    let (kept, left) = (grant(&mut cluster, other, TTL_MS), grant(&mut cluster, leader, TTL_MS));
    cluster.call(leader, put_leased("kept", kept)).expect("there is a leader");
    cluster.call(leader, put_leased("left", left)).expect("there is a leader");
    for _ in 0..4 {
        cluster.run_ms(TTL_MS / 2);
        let answer = cluster.call(other, keep_alive(kept));
        assert_eq!(alive_ms(&answer), Some(TTL_MS));
    }
    assert!(exists(&mut cluster, "kept") && !exists(&mut cluster, "left"));
    let answer = cluster.call(other, keep_alive(left));
    assert_eq!(alive_ms(&answer), None);
    let refused = cluster.call(other, put_leased("late", left)).expect("it is answered");
    assert!(matches!(refused.body, ReplyBody::Outcome(Outcome::Lease(LeaseOutcome::NotFound { .. }))));
}

/// Sends a keep-alive of `id` that `others` share. Returns the time that the response promises to each of the others.
fn share_keep_alive(cluster: &mut Cluster, at: NodeId, id: LeaseId, others: &[LeaseId]) -> Vec<Option<u64>> {
    let mut request = Request::new("default", keep_alive(id));
    request.options.also_renew = others.to_vec();
    let token = cluster.ask_request(at, request, 1_000);
    cluster.run_ms(50);
    let shared = cluster.answer(at, token).expect("it is answered").as_ref().expect("it was confirmed");
    others.iter().map(|id| alive_ms(&Ok(shared_keep_alives::reply_for(*id, shared)?))).collect()
}

/// Whether a lease that only shares the keep-alives of another lease lives as long as the last response promised.
fn a_shared_lease_lives_as_promised(cluster: &mut Cluster) -> bool {
    let leader = cluster.elect();
    let (own, shared) = (grant(cluster, leader, 60_000), grant(cluster, leader, 2 * TTL_MS));
    cluster.call(leader, put_leased("shared", shared)).expect("there is a leader");
    for at in [leader, others(leader)[0]] {
        cluster.run_ms(TTL_MS / 2);
        assert_eq!(share_keep_alive(cluster, at, own, &[shared]), [Some(2 * TTL_MS)]);
    }
    cluster.run_ms(2 * TTL_MS - 400);
    let lives = exists(cluster, "shared");
    cluster.run_ms(TTL_MS);
    assert!(!exists(cluster, "shared"));
    lives
}

#[test]
fn a_shared_keep_alive_renews_the_other_leases() {
    assert!(a_shared_lease_lives_as_promised(&mut Cluster::new(3, Limits::default())));
}

#[cfg(feature = "planted")]
#[test]
fn a_shared_lease_that_was_not_renewed_is_noticed() {
    let mut cluster = Cluster::planted(3, Limits::default(), types::Planted::SharedLeasesNotRenewed);
    assert!(!a_shared_lease_lives_as_promised(&mut cluster), "the bug was not noticed");
}

#[test]
fn a_shared_keep_alive_reports_only_live_leases_within_its_limit() {
    let mut cluster = Cluster::new(3, Limits::default());
    let leader = cluster.elect();
    let [other, _] = others(leader);
    let [expired, revoked, live] = [TTL_MS, 60_000, 30_000].map(|ttl_ms| grant(&mut cluster, leader, ttl_ms));
    cluster
        .call(leader, Op::Command(Command::Lease(LeaseCommand::Revoke { id: revoked })))
        .expect("it leads");
    cluster.run_ms(2 * TTL_MS);
    let promised = share_keep_alive(&mut cluster, other, expired, &[expired, revoked, LeaseId(0), live]);
    assert_eq!(promised, [None, None, None, Some(30_000)]);
    let too_many = [vec![revoked; shared_keep_alives::LEASES_MAX], vec![live]].concat();
    assert_eq!(share_keep_alive(&mut cluster, other, expired, &too_many).last(), Some(&None));
}

#[test]
fn a_deposed_leader_acknowledges_no_keep_alive() {
    let mut cluster = Cluster::new(3, Limits::default());
    assert!(!the_old_leader_acknowledges(&mut cluster), "a leader that was deposed acknowledged");
}

#[cfg(feature = "planted")]
#[test]
fn a_keep_alive_that_no_majority_confirmed_is_noticed() {
    let mut cluster = Cluster::planted(3, Limits::default(), types::Planted::KeepAliveUnconfirmed);
    assert!(the_old_leader_acknowledges(&mut cluster), "the bug was not noticed");
}

/// Cuts the leader off, asks it to keep a lease alive, and waits until the others have ended the lease.
fn the_old_leader_acknowledges(cluster: &mut Cluster) -> bool {
    let leader = cluster.elect();
    let lease = grant(cluster, leader, 2_000);
    cluster.call(leader, put_leased("key", lease)).expect("there is a leader");
    cluster.run_ms(1_000);
    cluster.isolate(leader);
    let token = cluster.ask(leader, keep_alive(lease), 3_000);
    cluster.run_ms(900);
    let next = cluster
        .machines
        .values()
        .map(|machine| machine.node.status(cluster.now))
        .find(|status| status.node != leader && status.groups[1].role == types::Role::Leader);
    let next = next.expect("the others elected a leader").node;
    let answer = cluster.call(next, get("key")).expect("it leads");
    assert!(matches!(answer.body, ReplyBody::Answer(QueryAnswer::Get { row: Some(_), .. })));
    cluster.run_ms(2_500);
    let answer = cluster.call(next, get("key")).expect("it leads");
    assert!(matches!(answer.body, ReplyBody::Answer(QueryAnswer::Get { row: None, .. })));
    matches!(cluster.answer(leader, token), Some(Ok(_)))
}

#[test]
fn locks_are_had_in_the_order_of_asking() {
    let mut cluster = Cluster::new(3, Limits::default());
    let leader = cluster.elect();
    let [one, two] = others(leader);
    let leases = [leader, one, two].map(|node| grant(&mut cluster, node, 60_000));
    let first = cluster.call(leader, acquire("job", LockLease::Lease(leases[0])));
    let first = acquired(&first);
    let second = cluster.ask(one, acquire("job", LockLease::Lease(leases[1])), 5_000);
    cluster.run_ms(40);
    let third = cluster.ask(two, acquire("job", LockLease::Lease(leases[2])), 5_000);
    cluster.run_ms(500);
    assert!(cluster.answer(one, second).is_none() && cluster.answer(two, third).is_none());
    // Acquiring the lock again under the holder's lease returns the same token.
    let again = cluster.call(two, acquire("job", LockLease::Lease(leases[0])));
    assert_eq!(acquired(&again), first);
    let written = fenced(&mut cluster, one, put("data", "1"), "job", first.token).expect("it is answered");
    assert!(matches!(written.body, ReplyBody::Outcome(Outcome::Put { .. })));
    cluster.call(leader, Op::from(leave(b"job", leases[0], Some(first.token)))).expect("it is released");
    cluster.run_ms(40);
    let held = acquired(cluster.answer(one, second).expect("its turn has come"));
    assert!(held.token > first.token && held.lease == leases[1]);
    let late = fenced(&mut cluster, two, put("data", "2"), "job", first.token).expect("it is answered");
    assert!(
        matches!(late.body, ReplyBody::Outcome(Outcome::Fenced { current: Some(current), .. }) if current == held.token)
    );
    // When the holder's lease ends, the next waiter gets the lock, even across a change of leaders.
    cluster.kill(leader);
    cluster.elect();
    cluster
        .call(one, Op::Command(Command::Lease(LeaseCommand::Revoke { id: leases[1] })))
        .expect("it is revoked");
    cluster.run_ms(400);
    let last = acquired(cluster.answer(two, third).expect("its turn has come"));
    assert!(last.token > held.token);
}

#[test]
fn a_wait_for_a_lock_reports_no_quorum_only_without_a_leader() {
    let mut cluster = Cluster::new(3, Limits::default());
    let leader = cluster.elect();
    acquired(&cluster.call(leader, acquire("job", LockLease::Ttl(60_000))));
    let lease = grant(&mut cluster, leader, 60_000);
    let wait = || acquire("job", LockLease::Lease(lease));
    let failure = |cluster: &Cluster, token| {
        let problem = cluster.answer(leader, token).expect("it has ended").as_ref().expect_err("it is held");
        (problem.code, problem.applied)
    };
    // The deadline comes during the round that confirms the wait, or before the entry into the queue is committed.
    // In both cases, the place is not yet removed.
    for has_entered in [true, false] {
        cluster.delayed = [leader].into();
        let token = cluster.ask(leader, wait(), 100);
        if has_entered {
            cluster.delayed = others(leader).into();
        }
        cluster.run_ms(100);
        assert_eq!(failure(&cluster, token), (ErrorCode::DeadlineExceeded, Applied::Unknown));
        cluster.delayed.clear();
        cluster.run_ms(200);
    }
    let token = cluster.ask(leader, wait(), 5_000);
    cluster.isolate(leader);
    cluster.run_ms(5_000);
    assert_eq!(failure(&cluster, token), (ErrorCode::NoQuorum, Applied::Unknown));
}

#[test]
fn a_waiter_that_gives_up_leaves_the_queue() {
    let mut cluster = Cluster::new(3, Limits::default());
    let leader = cluster.elect();
    let [one, _] = others(leader);
    let holder = acquired(&cluster.call(leader, acquire("job", LockLease::Ttl(10_000))));
    let lease = grant(&mut cluster, one, 60_000);
    for under in [LockLease::Lease(lease), LockLease::Ttl(500)] {
        let token = cluster.ask(one, acquire("job", under), 2_000);
        cluster.run_ms(1_700);
        assert!(cluster.answer(one, token).is_none(), "a lease that waits is kept alive");
        cluster.run_ms(600);
        let problem =
            cluster.answer(one, token).expect("its deadline passed").as_ref().expect_err("it is held");
        assert_eq!(problem.code, ErrorCode::DeadlineExceeded, "{problem:?}");
        let query = Query::Lease(LeaseQuery::Lock { name: b"job".to_vec(), wait: LockWait::No });
        match cluster.call(leader, Op::Query(query)).expect("there is a leader").body {
            ReplyBody::Answer(QueryAnswer::Lease(LeaseAnswer::Lock {
                holder: Some(found), waiters, ..
            })) => {
                assert_eq!((found.token, waiters), (holder.token, 0));
            }
            other => panic!("{other:?}"),
        }
    }
    let answer = cluster.call(one, keep_alive(lease));
    assert_eq!(alive_ms(&answer), Some(60_000));
}

/// The original failure: an acquire reached its deadline while its node was cut off, so the node gave up its place in
/// the queue late. Meanwhile the client had asked another node, under the same lease, and had been granted the lock.
/// The first node then removed the holder's place.
#[test]
fn a_place_that_was_asked_for_again_is_kept() {
    let mut cluster = Cluster::new(3, Limits::default());
    let leader = cluster.elect();
    let [one, two] = others(leader);
    let holder = acquired(&cluster.call(leader, acquire("job", LockLease::Ttl(60_000))));
    let lease = grant(&mut cluster, one, 60_000);
    let late = cluster.ask(one, acquire("job", LockLease::Lease(lease)), 2_000);
    cluster.run_ms(500);
    cluster.isolate(one);
    cluster.run_ms(1_600);
    cluster.answer(one, late).expect("its deadline passed").as_ref().expect_err("another holds it");
    let again = cluster.ask(two, acquire("job", LockLease::Lease(lease)), 5_000);
    cluster.call(leader, Op::from(leave(b"job", holder.lease, Some(holder.token)))).expect("it is released");
    cluster.run_ms(40);
    let held = acquired(cluster.answer(two, again).expect("its turn has come"));
    let before = cluster.machines[&leader].node.group_state(cluster.group()).applied_index;
    cluster.cut.clear();
    cluster.run_ms(1_000);
    let leader = cluster.elect();
    let after = cluster.machines[&leader].node.group_state(cluster.group()).applied_index;
    assert!(after > before, "the place is given up only now");
    let query = Query::Lease(LeaseQuery::Lock { name: b"job".to_vec(), wait: LockWait::No });
    match cluster.call(leader, Op::Query(query)).expect("there is a leader").body {
        ReplyBody::Answer(QueryAnswer::Lease(LeaseAnswer::Lock { holder: Some(found), .. })) => {
            assert_eq!((found.token, found.lease), (held.token, lease));
        }
        other => panic!("{other:?}"),
    }
}

#[test]
fn an_election_is_observed() {
    let mut cluster = Cluster::new(3, Limits::default());
    let leader = cluster.elect();
    let [one, two] = others(leader);
    let wait = |token, mod_revision| {
        let wait = LockWait::Change { token, mod_revision };
        Op::Query(Query::Lease(LeaseQuery::Lock { name: b"chief".to_vec(), wait }))
    };
    let seen = |answer: &Answer| match &answer.as_ref().expect("there is a leader").body {
        ReplyBody::Answer(QueryAnswer::Lease(LeaseAnswer::Lock { holder, .. })) => holder.clone(),
        other => panic!("{other:?}"),
    };
    let observer = cluster.ask(two, wait(0, 0), 5_000);
    let lease = grant(&mut cluster, one, 60_000);
    let campaign = Acquire {
        name: b"chief".to_vec(),
        under: LockLease::Lease(lease),
        value: Some(b"me".to_vec()),
        keep_place: false,
    };
    let won = acquired(&cluster.call(one, Op::Acquire(campaign)));
    cluster.run_ms(40);
    let elected = seen(cluster.answer(two, observer).expect("a leader was elected")).expect("it leads");
    assert_eq!((elected.token, &elected.value[..]), (won.token, &b"me"[..]));
    let observer = cluster.ask(two, wait(elected.token, elected.mod_revision), 5_000);
    cluster.run_ms(200);
    assert!(cluster.answer(two, observer).is_none());
    let proclaim = node::proclaim(b"chief", lease, won.token, b"still me".to_vec());
    cluster.call(one, Op::from(proclaim)).expect("it is written");
    cluster.run_ms(40);
    let proclaimed = seen(cluster.answer(two, observer).expect("the value changed")).expect("it leads");
    assert_eq!((proclaimed.token, &proclaimed.value[..]), (won.token, &b"still me"[..]));
    let observer = cluster.ask(two, wait(proclaimed.token, proclaimed.mod_revision), 5_000);
    cluster.call(one, Op::from(leave(b"chief", lease, Some(won.token)))).expect("it resigns");
    cluster.run_ms(40);
    assert_eq!(seen(cluster.answer(two, observer).expect("it resigned")), None);
}

#[test]
fn a_lock_of_an_api_with_one_shard_needs_a_tag_but_a_lease_does_not() {
    let mut cluster = Cluster::new(3, Limits::default());
    let at = cluster.elect();
    let contract = Contract { shards: 5, ..Contract::default() };
    call(&mut cluster, at, "wide", Op::Catalog(CatalogOp::Create(contract))).expect("it can be kept");
    let ttl_ms = 60_000;
    for tag in ["{a}", "{b}", "{c}"] {
        let name = format!("{tag}/lock");
        let held = call(&mut cluster, NodeId(1), "wide", acquire(&name, LockLease::Ttl(ttl_ms)));
        let held = acquired(&held);
        let key = format!("{tag}/data");
        call(&mut cluster, NodeId(2), "wide", put_leased(&key, held.lease)).expect("they have one tag");
    }
    let refused = call(&mut cluster, NodeId(1), "wide", acquire("lock", LockLease::Ttl(ttl_ms)));
    assert_eq!(refused.expect_err("it has no tag").code, ErrorCode::InvalidArgument);
    let beside = b"{a}".to_vec();
    let grant = Op::Command(Command::Lease(LeaseCommand::Grant { id: None, ttl_ms, beside, owner: None }));
    let ReplyBody::Outcome(Outcome::Lease(LeaseOutcome::Granted { id, .. })) =
        call(&mut cluster, NodeId(1), "wide", grant).expect("there is a leader").body
    else {
        panic!("no lease")
    };
    let elsewhere = (0..).map(|number| format!("key{number}")).find(|key| {
        types::Sharding::xxh3(5).shard_of(key.as_bytes()) != types::Sharding::xxh3(5).shard_of(b"{a}")
    });
    let reply = call(&mut cluster, NodeId(1), "wide", put_leased(&elsewhere.expect("there is one"), id));
    assert!(matches!(reply.unwrap().body, ReplyBody::Outcome(Outcome::Put { .. })));
}

#[test]
fn leader_only_requests_need_a_leader_at_any_read_level() {
    let mut cluster = Cluster::new(3, Limits::default());
    let leader = cluster.elect();
    let contract = Contract { read: contract::Read::Bounded(5_000), ..Contract::default() };
    call(&mut cluster, leader, "near", Op::Catalog(CatalogOp::Create(contract))).expect("it can be kept");
    let grant = Op::Command(Command::Lease(LeaseCommand::Grant {
        id: None,
        ttl_ms: TTL_MS,
        beside: Vec::new(),
        owner: None,
    }));
    let ReplyBody::Outcome(Outcome::Lease(LeaseOutcome::Granted { id, .. })) =
        call(&mut cluster, leader, "near", grant).expect("there is a leader").body
    else {
        panic!("no lease")
    };
    let alone = others(leader)[0];
    cluster.isolate(alone);
    cluster.run_ms(2_000);
    let refused = call(&mut cluster, alone, "near", keep_alive(id)).expect_err("nobody leads it");
    assert_eq!(refused.code, ErrorCode::NoQuorum);
}
