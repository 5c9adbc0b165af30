//! The shard's clock: time that has passed stays passed for leases, history and streams, and no lease ends early.

use keyspace::{Command, LeaseCommand, LeaseQuery, Outcome, Query};
use node::{CatalogOp, Op, Options, ReplyBody, shared_keep_alives};
use stream::{Change, ChangeResult, Partition, Refusal, Transactional};
use types::{Contract, ErrorCode, GroupId, LeaseId, Limits, NodeId, Role};

use super::{
    keyspaces::{call, call_with},
    leases::{alive_ms, grant, keep_alive},
};
use crate::cluster::{Cluster, put};

const TTL_MS: u64 = 10_000;
/// Time by which a renewed lease may outlive its last promise after a failover.
const RENEWAL_SLACK_MS: u64 = 5_000;

fn three_nodes() -> (Cluster, NodeId) {
    let mut cluster = Cluster::new(3, Limits::default());
    let leader = cluster.elect();
    (cluster, leader)
}

/// Grants the kind of lease that a Redis key with an expiry has.
fn grant_to_key(cluster: &mut Cluster, at: NodeId) -> LeaseId {
    let (id, until_ms) = (LeaseId(1), cluster.now.wall_ms + TTL_MS);
    let grant = LeaseCommand::GrantToKeys { id, ttl_ms: TTL_MS, until_ms };
    cluster.call(at, Op::Command(Command::Lease(grant))).expect("there is a leader");
    id
}

fn show(id: LeaseId) -> Op {
    Op::Query(Query::Lease(LeaseQuery::Show { id }))
}

fn remaining_ms(cluster: &mut Cluster, id: LeaseId) -> Option<u64> {
    alive_ms(&cluster.call(NodeId(0), show(id)))
}

fn restart(cluster: &mut Cluster, nodes: &[NodeId]) {
    let disks: Vec<_> = nodes.iter().map(|node| (*node, cluster.kill(*node))).collect();
    disks.into_iter().for_each(|(node, files)| cluster.boot(node, files));
    cluster.elect();
}

fn leader_of(cluster: &Cluster, group: GroupId) -> NodeId {
    let leads = |node: &NodeId| {
        cluster.machines[node].node.raft(group).is_some_and(|raft| raft.role() == Role::Leader)
    };
    cluster.machines.keys().copied().find(leads).expect("the group has a leader")
}

/// Kills the leader of a keyspace, and starts it again once another node leads.
fn fail_over(cluster: &mut Cluster, keyspace: &str) {
    let group = cluster.machines[&NodeId(0)].node.keyspace_group(keyspace).expect("it exists");
    let old = leader_of(cluster, group);
    let files = cluster.kill(old);
    cluster.run_ms(1_000);
    leader_of(cluster, group);
    cluster.boot(old, files);
}

fn run_until(cluster: &mut Cluster, mono_ms: u64) {
    cluster.run_ms(mono_ms.checked_sub(cluster.now.mono_ms).expect("the time is ahead"));
}

fn last_index(cluster: &Cluster) -> u64 {
    cluster.machines[&NodeId(0)].node.raft(cluster.group()).expect("it runs").last_index()
}

#[test]
fn leases_that_nobody_renews_end_in_time_however_often_the_leader_changes() {
    let (mut cluster, leader) = three_nodes();
    let ends_ms = cluster.now.mono_ms + TTL_MS;
    let (of_key, held) = (grant_to_key(&mut cluster, leader), grant(&mut cluster, leader, TTL_MS));
    for _ in 0..3 {
        cluster.run_ms(2_000);
        fail_over(&mut cluster, "default");
        let left_ms = ends_ms - cluster.now.mono_ms;
        for id in [of_key, held] {
            let told_ms = remaining_ms(&mut cluster, id).expect("it lives");
            assert!(told_ms.abs_diff(left_ms) <= 100, "{told_ms} ms are reported, and {left_ms} ms are left");
        }
    }
    run_until(&mut cluster, ends_ms - 20);
    assert!(remaining_ms(&mut cluster, of_key).is_some() && remaining_ms(&mut cluster, held).is_some());
    cluster.run_ms(200);
    assert_eq!(remaining_ms(&mut cluster, of_key), None);
    // The holder could not renew during the three elections.
    cluster.run_ms(2_000);
    assert_eq!(remaining_ms(&mut cluster, held), None);
}

#[test]
fn a_lease_ends_although_all_nodes_keep_restarting() {
    for size in [1, 3] {
        let mut cluster = Cluster::new(size, Limits::default());
        let (leader, all) = (cluster.elect(), (0..size).map(NodeId).collect::<Vec<_>>());
        let granted_ms = cluster.now.mono_ms;
        let id = grant_to_key(&mut cluster, leader);
        while remaining_ms(&mut cluster, id).is_some() {
            assert!(cluster.now.mono_ms < granted_ms + 2 * TTL_MS, "it still lives on {size} nodes");
            restart(&mut cluster, &all);
            cluster.run_ms(2_400);
        }
        assert!(cluster.now.mono_ms >= granted_ms + TTL_MS, "it ended early on {size} nodes");
    }
}

#[test]
fn a_renewed_lease_outlives_failovers_as_promised_and_then_ends() {
    for lease_reads in [false, true] {
        let (mut cluster, leader) = three_nodes();
        let contract = Contract { lease_reads, ..Contract::default() };
        call(&mut cluster, leader, "locks", Op::Catalog(CatalogOp::Create(contract))).expect("it is created");
        let [own, shared] = [1, 2].map(|id| {
            let grant = LeaseCommand::Grant {
                id: Some(LeaseId(id)),
                ttl_ms: TTL_MS,
                beside: Vec::new(),
                owner: None,
            };
            call(&mut cluster, leader, "locks", Op::Command(Command::Lease(grant))).expect("it is granted");
            LeaseId(id)
        });
        let mut promised_ms = 0;
        for _ in 0..80 {
            cluster.run_ms(100);
            promised_ms = cluster.now.mono_ms + TTL_MS;
            let options = Options { also_renew: vec![shared], ..Options::default() };
            let answer = call_with(&mut cluster, leader, "locks", keep_alive(own), options);
            let reply = answer.expect("it is renewed");
            assert!(shared_keep_alives::reply_for(shared, &reply).is_some(), "{reply:?}");
        }
        for _ in 0..2 {
            fail_over(&mut cluster, "locks");
            cluster.run_ms(2_000);
        }
        let live = |cluster: &mut Cluster| {
            [own, shared].map(|id| alive_ms(&call(cluster, leader, "locks", show(id))).is_some())
        };
        run_until(&mut cluster, promised_ms - 20);
        assert_eq!(live(&mut cluster), [true; 2]);
        cluster.run_ms(RENEWAL_SLACK_MS);
        assert_eq!(live(&mut cluster), [false; 2]);
    }
}

#[test]
fn a_holder_has_time_to_renew_after_a_long_outage() {
    let (mut cluster, leader) = three_nodes();
    let of_key = grant_to_key(&mut cluster, leader);
    let [live, dead] = [TTL_MS; 2].map(|ttl_ms| grant(&mut cluster, leader, ttl_ms));
    cluster.run_ms(3_000);
    (0..3).for_each(|node| cluster.isolate(NodeId(node)));
    cluster.run_ms(2 * TTL_MS);
    cluster.cut.clear();
    cluster.elect();
    assert_eq!(remaining_ms(&mut cluster, of_key), None, "the expiry of a key has no holder");
    // The time that the holders had left does not depend on the leader that ended the outage.
    fail_over(&mut cluster, "default");
    cluster.run_ms(4_000);
    assert_eq!(alive_ms(&cluster.call(NodeId(0), keep_alive(live))), Some(TTL_MS));
    fail_over(&mut cluster, "default");
    cluster.run_ms(3_000);
    assert!(remaining_ms(&mut cluster, live).is_some());
    assert_eq!(remaining_ms(&mut cluster, dead), None);
}

#[test]
fn a_keep_alive_waits_for_the_log_only_beyond_the_recorded_end() {
    let (mut cluster, leader) = three_nodes();
    let id = grant(&mut cluster, leader, 60_000);
    cluster.run_ms(TTL_MS);
    assert_eq!(alive_ms(&cluster.call(leader, keep_alive(id))), Some(60_000));
    let logged = last_index(&cluster);
    for _ in 0..40 {
        cluster.run_ms(100);
        assert_eq!(alive_ms(&cluster.call(leader, keep_alive(id))), Some(60_000));
    }
    assert_eq!(last_index(&cluster), logged);
    cluster.run_ms(1_000);
    cluster.slow.extend((0..3).map(NodeId));
    let token = cluster.ask(leader, keep_alive(id), 5_000);
    cluster.run_ms(100);
    assert!(cluster.answer(leader, token).is_none(), "no disk has the renewal");
    cluster.slow.clear();
    cluster.settle();
    assert_eq!(alive_ms(cluster.answer(leader, token).expect("it is logged")), Some(60_000));
}

#[test]
fn a_renewal_without_disk_space_is_refused_and_still_keeps_the_lease() {
    let mut cluster = Cluster::new(1, Limits::default());
    let leader = cluster.elect();
    let id = grant(&mut cluster, leader, 2_000);
    cluster.log_space(leader, false);
    for _ in 0..3 {
        cluster.run_ms(1_000);
        let refused = cluster.call(leader, keep_alive(id)).expect_err("it cannot be logged");
        assert_eq!(refused.code, ErrorCode::NoSpace);
    }
    cluster.log_space(leader, true);
    cluster.run_ms(1_000);
    assert_eq!(alive_ms(&cluster.call(leader, keep_alive(id))), Some(2_000));
}

#[test]
fn a_shard_in_which_nothing_ages_writes_no_entries() {
    let (mut cluster, leader) = three_nodes();
    let id = grant(&mut cluster, leader, 60_000);
    cluster.call(leader, Op::Command(Command::Lease(LeaseCommand::Revoke { id }))).expect("it is revoked");
    let before = last_index(&cluster);
    cluster.run_ms(2 * TTL_MS);
    fail_over(&mut cluster, "default");
    cluster.run_ms(2_000);
    assert_eq!(last_index(&cluster), before + 1, "only the new term has an entry");
}

#[test]
fn history_keeps_its_age_when_the_leader_changes() {
    let (mut cluster, leader) = three_nodes();
    let contract = Contract { history_ttl_s: 10, ..Contract::default() };
    call(&mut cluster, leader, "short", Op::Catalog(CatalogOp::Create(contract))).expect("it is created");
    for value in ["1", "2"] {
        call(&mut cluster, leader, "short", put("k", value)).expect("it is written");
    }
    let old_ms = cluster.now.mono_ms + 10_000;
    let records = |cluster: &Cluster| {
        let node = &cluster.machines[&leader].node;
        node.history_records(node.keyspace_group("short").expect("it exists")).expect("it can be read")
    };
    for _ in 0..3 {
        cluster.run_ms(2_000);
        fail_over(&mut cluster, "short");
    }
    run_until(&mut cluster, old_ms - 20);
    assert_eq!(records(&cluster), (2, 1));
    cluster.run_ms(1_500);
    assert_eq!(records(&cluster), (0, 0));
}

fn change_streams(cluster: &mut Cluster, change: Change) -> Result<ChangeResult, Refusal> {
    match cluster
        .call(NodeId(0), Op::Command(Command::Stream(change.into())))
        .expect("there is a leader")
        .body
    {
        ReplyBody::Outcome(Outcome::Stream { result, .. }) => result,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_transaction_of_streams_times_out_however_often_the_leader_changes() {
    let (mut cluster, _) = three_nodes();
    let create = Change::Create { stream: "s".into(), contract: Box::default() };
    change_streams(&mut cluster, create).expect("it is created");
    let ends_ms = cluster.now.mono_ms + TTL_MS;
    let [early, late] = ["early", "late"].map(|id| {
        let init = Change::InitTransactions { id: id.into(), timeout_ms: TTL_MS, current: None };
        let Ok(ChangeResult::Producer(producer)) = change_streams(&mut cluster, init) else {
            panic!("no producer")
        };
        let by = Transactional { id: id.into(), producer, connection: 0 };
        let join = Change::Join { by: by.clone(), partitions: vec![Partition::new("s", 0)] };
        change_streams(&mut cluster, join).expect("it is open");
        Change::End { by, commit: true, bumps: true }
    });
    for _ in 0..3 {
        cluster.run_ms(2_000);
        fail_over(&mut cluster, "default");
    }
    run_until(&mut cluster, ends_ms - 20);
    change_streams(&mut cluster, early).expect("it has time left");
    cluster.run_ms(200);
    change_streams(&mut cluster, late).expect_err("it has timed out");
}
