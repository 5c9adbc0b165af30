//! The history gives way before a disk or a disk quota refuses writes.

use keyspace::{Query, QueryAnswer};
use node::{CatalogOp, ContractChange, Op, ReplyBody};
use stream::Change;
use types::{Contract, ErrorCode, Limits, NodeId};

use super::{
    catalog::changes,
    keyspaces::call,
    streams::{append, change},
};
use crate::cluster::{Cluster, get, put};

const MIB: u64 = 1 << 20;
const VALUE_BYTES: usize = 100_000;

fn limits() -> Limits {
    Limits { overlay_bytes: MIB, disk_free_bytes_min: 64 * MIB, ..Limits::default() }
}

/// Whether the key `k` can still be read at a revision.
fn is_readable(cluster: &mut Cluster, at: NodeId, keyspace: &str, revision: u64) -> bool {
    let query = Query::At { revision, query: Box::new(Query::Get { key: b"k".to_vec() }) };
    let reply = call(cluster, at, keyspace, Op::Query(query)).expect("it is answered");
    matches!(reply.body, ReplyBody::Answer(QueryAnswer::Get { .. }))
}

fn with_quota(bytes: u64) -> (Cluster, NodeId) {
    let mut cluster = Cluster::new(3, limits());
    let leader = cluster.elect();
    let to = ContractChange::But(changes(&format!(r#"{{"disk_quota_bytes": {bytes}}}"#)));
    cluster.call(leader, Op::Catalog(CatalogOp::Alter { to, version: None })).expect("it is altered");
    cluster.run_ms(2_000);
    (cluster, leader)
}

#[test]
fn a_filling_disk_of_any_replica_shortens_the_largest_history() {
    for distance in [0, 1] {
        let mut cluster = Cluster::new(3, limits());
        let leader = cluster.elect();
        call(&mut cluster, leader, "quiet", Op::Catalog(CatalogOp::Create(Contract::default()))).unwrap();
        let mut write = |keyspace, bytes| {
            let reply = call(&mut cluster, leader, keyspace, put("k", &"x".repeat(bytes)));
            reply.expect("there is room").receipt.revision.expect("a write has a revision")
        };
        let quiet = [(); 3].map(|()| write("quiet", VALUE_BYTES));
        let busy = [(); 24].map(|()| write("default", MIB as usize));
        let filling = NodeId((leader.0 + distance) % 3);
        cluster.disk_free(filling, 4 * limits().disk_free_bytes_min);
        cluster.run_ms(2_000);
        assert!(is_readable(&mut cluster, leader, "default", busy[0]), "the disk has space");

        cluster.disk_free(filling, 2 * limits().disk_free_bytes_min);
        cluster.run_ms(2_000);
        assert!(!is_readable(&mut cluster, leader, "default", busy[5]));
        assert!(is_readable(&mut cluster, leader, "default", busy[12]), "a node keeps 16 MiB here");
        assert!(is_readable(&mut cluster, leader, "quiet", quiet[0]));
        cluster.call(leader, put("k", "next")).expect("no put was refused so far");
    }
}

#[test]
fn old_versions_leave_the_disk_quota_to_the_live_keys() {
    let (mut cluster, leader) = with_quota(20 * VALUE_BYTES as u64);
    let value = "x".repeat(VALUE_BYTES);
    for _ in 0..100 {
        cluster.call(leader, put("k", &value)).expect("one key fits");
    }
    assert!(!is_readable(&mut cluster, leader, "default", 50));
    assert!(is_readable(&mut cluster, leader, "default", 95));

    let refusal = (0..30).find_map(|number| {
        cluster.run_ms(3_000);
        Some((number, cluster.call(leader, put(&number.to_string(), &value)).err()?.code))
    });
    assert_eq!(refusal, Some((19, ErrorCode::QuotaExceeded)));
    cluster.call(leader, get("k")).expect("reads continue");
}

#[test]
fn old_versions_give_way_to_appends_between_two_ticks() {
    let (mut cluster, leader) = with_quota(20 * VALUE_BYTES as u64);
    let create = Change::Create { stream: "s".into(), contract: Box::default() };
    cluster.call(leader, change(create)).expect("it is created");
    for _ in 0..15 {
        cluster.call(leader, put("k", &"x".repeat(VALUE_BYTES))).expect("one key fits");
    }
    let began_ms = cluster.now.mono_ms;
    for _ in 0..16 {
        cluster.call(leader, append(VALUE_BYTES)).expect("the key and the records fit");
    }
    assert_eq!(cluster.now.mono_ms, began_ms, "no tick has helped");
}

#[test]
fn old_versions_of_a_redis_collection_leave_the_disk_quota_too() {
    let (mut cluster, leader) = with_quota(40 * VALUE_BYTES as u64);
    for number in 0..100 {
        let value = (number % 10).to_string().repeat(VALUE_BYTES);
        let reply = cluster.redis(leader, &format!("HSET k field {value}"));
        assert_eq!(reply, if number == 0 { ":1" } else { ":0" });
        cluster.run_ms(1_000);
    }
}
