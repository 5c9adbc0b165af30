//! Leases with keys in other shards than their homes: expiries, restored guests, and the earlier cluster version.

use keyspace::{
    Command, Expect, LeaseCommand, Outcome, Query, QueryAnswer, Restore,
    commit::{Age, AttemptId, Part, Step},
    restore::RestoredLease,
};
use node::{CatalogOp, Op, ReplyBody};
use types::{Contract, LeaseId, Limits, NodeId, Sharding};

use super::keyspaces::call;
use crate::cluster::Cluster;

const SHARDS: u32 = 2;

fn sharded() -> Cluster {
    let mut cluster = Cluster::new(3, Limits::default());
    let at = cluster.elect();
    let contract = Contract { shards: SHARDS, ..Contract::default() };
    call(&mut cluster, at, "wide", Op::Catalog(CatalogOp::Create(contract))).unwrap();
    cluster.run_ms(2_000);
    cluster
}

fn run(cluster: &mut Cluster, command: Command) -> ReplyBody {
    call(cluster, NodeId(0), "wide", Op::Command(command)).unwrap().body
}

/// The ID of a lease whose home is shard 0.
fn id(number: u64) -> LeaseId {
    LeaseId(number * u64::from(SHARDS))
}

fn grant(number: u64, ttl_ms: u64) -> Command {
    Command::Lease(LeaseCommand::Grant { id: Some(id(number)), ttl_ms, beside: Vec::new(), owner: None })
}

/// The key of a lease in a shard.
fn key(number: u64, shard: u32) -> Vec<u8> {
    (0..100)
        .map(|suffix| format!("{number}-{suffix}").into_bytes())
        .find(|key| Sharding::xxh3(SHARDS).shard_of(key) == shard)
        .unwrap()
}

fn put(number: u64, shard: u32) -> Command {
    Command::Put {
        key: key(number, shard),
        value: Vec::new(),
        expect: Expect::Anything,
        lease: Some(id(number)),
    }
}

fn exists(cluster: &mut Cluster, number: u64, shard: u32) -> bool {
    let reply = call(cluster, NodeId(1), "wide", Op::Query(Query::Get { key: key(number, shard) })).unwrap();
    matches!(reply.body, ReplyBody::Answer(QueryAnswer::Get { row: Some(_), .. }))
}

#[test]
fn many_leases_with_guests_expire_together() {
    let mut cluster = sharded();
    for number in 1..=150 {
        cluster.ask_keyspace(NodeId(0), "wide", Op::Command(grant(number, 3_000)), 1_000);
    }
    cluster.run_ms(200);
    for number in 1..=150 {
        cluster.ask_keyspace(NodeId(0), "wide", Op::Command(put(number, 1)), 1_000);
    }
    let guest = cluster.machines[&NodeId(0)].node.keyspace_groups("wide").unwrap()[1];
    for (time_ms, keys) in [(2_700, 150), (500, 0)] {
        cluster.run_ms(time_ms);
        assert_eq!(cluster.machines[&NodeId(0)].node.group_state(guest).keys, keys);
    }
}

#[test]
fn an_expiry_waits_for_a_held_key() {
    let mut cluster = sharded();
    run(&mut cluster, grant(1, 300));
    run(&mut cluster, put(1, 0));
    let groups = cluster.machines[&NodeId(0)].node.keyspace_groups("wide").unwrap();
    // No leader runs this attempt, so its part holds the key until the shard asks about it.
    let attempt = AttemptId { group: groups[1], term: 1, boot: 0, number: 1 };
    run(
        &mut cluster,
        Step::Prepare { attempt, age: Age::ZERO, part: Part { command: Some(put(1, 0)), fence: None } }.at(0),
    );
    for (time_ms, keys) in [(400, 1), (600, 0)] {
        cluster.run_ms(time_ms);
        assert_eq!(cluster.machines[&NodeId(0)].node.group_state(groups[0]).keys, keys);
    }
}

#[test]
fn a_restored_guest_registers_again_or_ends() {
    let mut cluster = sharded();
    let step = |restore| Command::Restore { shard: 1, restore };
    run(&mut cluster, step(Restore::Begin { revision: 1_000, replaces: false }));
    let guests =
        [1, 2].map(|number| RestoredLease { id: id(number), ttl_ms: 200, until_ms: None, owner: None });
    run(&mut cluster, step(Restore::Leases(guests.into())));
    for number in [1, 2] {
        assert!(matches!(run(&mut cluster, put(number, 1)), ReplyBody::Outcome(Outcome::Put { .. })));
    }
    // The home may be restored much later than the guests.
    cluster.run_ms(2_000);
    run(&mut cluster, grant(1, 60_000));
    run(&mut cluster, step(Restore::End));
    cluster.run_ms(500);
    assert_eq!([1, 2].map(|number| exists(&mut cluster, number, 1)), [true, false]);
    run(&mut cluster, Command::Lease(LeaseCommand::Revoke { id: id(1) }));
    assert!(!exists(&mut cluster, 1, 1));
}
