//! Tests with statuses of made-up nodes.

use quorate_api::status::Status;
use serde_json::{Value, json};
use types::{NodeId, topology::Conditions};

use crate::{conditions, keyspaces, tolerance, warnings};

fn merged(mut base: Value, fields: Value) -> Value {
    base.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    base
}

/// The status of one of `count` nodes, which suspects these nodes.
fn status(node: u64, count: u64, suspected: &[u64], fields: Value) -> Status {
    let peer = |node| json!({ "node": node, "silent_ms": 900, "phi": 15.21, "suspected": suspected.contains(&node) });
    let peers: Value = (0..count).filter(|other| *other != node).map(peer).collect();
    let members: Value = (0..count).map(|node| json!({ "node": node })).collect();
    let timing =
        json!({ "tick_ms": 10, "heartbeat_ticks": 5, "election_ticks": 30, "no_quorum_after_ms": 2_500 });
    let base = json!({
        "node": node, "pid": 1, "version": "", "cluster": "", "uptime_ms": 0, "http": "", "ready": true,
        "healthy": true, "pending_requests": 0, "disk_has_space": true, "hlc": "", "hlc_refused": 0, "timing": timing,
        "members": members, "peers": peers, "log": { "hand_overs": 0 }, "groups": [], "leaderless": [], "paxos": [],
    });
    serde_json::from_value(merged(base, fields)).unwrap()
}

fn shard(shard: u32, term: u64, role: &str, leader: u64, keys: u64) -> Value {
    json!({
        "group": 1 + shard, "keyspace": "shop", "shard": shard, "role": role, "term": term, "leader": leader,
        "commit_index": 0, "applied_index": 0, "last_index": 0, "first_index": 0, "revision": 0, "state_hash": "",
        "keys": keys, "bytes": 0, "replicas": [], "voters": [0, 1, 2],
    })
}

#[test]
fn suspicions_and_slow_logs_are_described_in_words() {
    let log = json!({ "sync_us": 80_250, "hand_overs": 3, "last_hand_over_ms": 12_400 });
    let found = warnings::of(&[&status(2, 3, &[], json!({ "log": log })), &status(1, 3, &[0], json!({}))]);
    assert_eq!(
        found.iter().map(|warning| warning.message.as_str()).collect::<Vec<_>>(),
        [
            "node 1 suspects node 0, which has been silent for 900 ms (phi 15.21)",
            "node 2 transferred leadership because its log was slow: 3 groups, the last 12 s ago; \
             a sync takes 80.2 ms now"
        ]
    );
}

#[test]
fn silent_nodes_and_links_reduce_the_tolerance() {
    let node = |node, count, suspected: &[u64]| status(node, count, suspected, json!({}));
    let of = |statuses: &[&Status]| {
        let meta = planner::assumed_meta(&statuses[0].members.iter().map(|it| NodeId(it.node)).collect());
        let found = tolerance(0, &[meta], &conditions::gathered(Conditions::default(), statuses));
        (found.failures, found.says)
    };
    assert_eq!(of(&[&node(0, 5, &[])]).0, Some(2));
    let without_one = "Without node 4, the cluster keeps its majority if any one node fails.";
    assert_eq!(of(&[&node(0, 5, &[4])]), (Some(1), without_one.to_owned()));
    assert_eq!(of(&[&node(0, 3, &[1, 2])]).0, None);
    let bridged = "With 1 silent link, the cluster has a majority, but can lose it with the next failure.";
    assert_eq!(of(&[&node(0, 3, &[1]), &node(2, 3, &[])]), (Some(0), bridged.to_owned()));
}

#[test]
fn each_shard_counts_once_and_in_its_highest_term() {
    let deposed = json!({ "groups": [shard(0, 3, "leader", 0, 5), shard(1, 1, "follower", 2, 7)] });
    let elected = json!({ "groups": [shard(0, 4, "leader", 1, 6), shard(1, 1, "follower", 2, 7)] });
    let (deposed, elected) = (status(0, 3, &[2], deposed), status(1, 3, &[2], elected));
    let summaries = keyspaces::summaries(&[&deposed, &elected]);
    let shop = &summaries["shop"];
    assert_eq!((shop.keys, shop.term, shop.shards_without_leader), (13, Some(4), 1));
    assert_eq!(shop.replicas.iter().map(|replica| replica.leads).collect::<Vec<_>>(), [0, 1, 0]);
}
