//! Tests with statuses of made-up nodes.

use planner::Faults;
use quorate_api::status::{StandbyStatus, Status};
use serde_json::{Value, json};
use types::{Contract, NodeId, topology::Conditions};

use crate::{conditions, keyspaces, plan::Cluster, standby, tolerance, warnings};

pub(crate) fn merged(mut base: Value, fields: Value) -> Value {
    base.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    base
}

/// The status of one of `count` nodes, which suspects these nodes.
pub(crate) fn status(node: u64, count: u64, suspected: &[u64], fields: Value) -> Status {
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

pub(crate) fn shard(shard: u32, term: u64, role: &str, leader: u64, keys: u64) -> Value {
    json!({
        "group": 1 + shard, "keyspace": "shop", "shard": shard, "role": role, "term": term, "leader": leader,
        "commit_index": 0, "applied_index": 0, "last_index": 0, "first_index": 0, "revision": 0, "state_hash": "",
        "keys": keys, "bytes": 0, "replicas": [], "voters": [0, 1, 2],
    })
}

#[test]
fn suspicions_and_slow_logs_are_described_in_words() {
    let log = json!({ "sync_us": 80_250, "hand_overs": 3, "last_hand_over_ms": 12_400 });
    let found =
        warnings::of(&[&status(2, 3, &[], json!({ "log": log })), &status(1, 3, &[0], json!({}))], None);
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
fn a_plan_counts_a_silent_link_between_two_followers() {
    let without_leader = |suspected: &[u64]| {
        let leader = status(0, 3, &[], json!({ "groups": [shard(0, 1, "leader", 0, 0)] }));
        let (one, two) = (status(1, 3, suspected, json!({})), status(2, 3, &[], json!({})));
        let cluster =
            Cluster::running(&[&leader, &one, &two], [("shop".to_owned(), Contract::default())].into());
        let mut faults = Faults { lost: [NodeId(0)].into(), ..Faults::default() };
        cluster.add_present(&mut faults);
        let (_, plan) = cluster.plans(&faults).unwrap().planned.remove(0);
        (Vec::from_iter(faults.cut), plan.budget.majority)
    };
    assert_eq!(without_leader(&[]), (vec![], Some(0)));
    assert_eq!(without_leader(&[2]), (vec![(NodeId(1), NodeId(2))], None));
}

/// The standby nodes 3 and 4, with these fields replaced.
fn side(fields: Value) -> StandbyStatus {
    let base = json!({
        "nodes": [3, 4], "switching": false, "time_ms": 43_421_250, "lag_ms": 1_400, "slowest": "shop", "partial": [],
        "from_standby": true, "uncopied": [], "nodes_needed": 1,
    });
    serde_json::from_value(merged(base, fields)).unwrap()
}

/// One of five nodes, whose replica of the meta group has applied this index.
fn member(node: u64, suspected: &[u64], applied_index: u64) -> Status {
    let meta = json!({ "group": types::GroupId::META.0, "keyspace": "meta", "applied_index": applied_index });
    status(node, 5, suspected, json!({ "groups": [merged(shard(0, 1, "follower", 0, 0), meta)] }))
}

#[test]
fn the_newest_node_states_the_time_and_any_node_names_partial_keyspaces() {
    let (new, old) = (member(0, &[], 9), member(3, &[], 7));
    let partial = side(json!({ "time_ms": 5, "lag_ms": 60_000, "partial": ["shop"] }));
    let views = [(&new, Some(side(json!({})))), (&old, Some(partial))];
    let summary = |views: &[_]| standby::summary(&standby::merged(views).unwrap());
    let time = "every write from before 12:03:41.2 UTC (1.4 s ago)";
    assert_eq!(summary(&views[..1]), format!("{time}, with whole transactions"));
    assert_eq!(summary(&views[..]), format!("{time}, but transactions may be partial in keyspace shop"));
    let of_primary = [(&new, Some(side(json!({ "from_standby": false }))))];
    assert!(summary(&of_primary).ends_with("only a standby node can tell whether transactions are whole"));
    assert!(summary(&views[1..]).ends_with("; keyspace shop is the slowest"));
    let incomplete = side(json!({ "time_ms": null, "lag_ms": null }));
    assert_eq!(standby::summary(&incomplete), "no complete copy yet; keyspace shop is the slowest");
}

#[test]
fn a_cut_between_the_sides_has_one_warning_for_each_standby_node() {
    let (primary, far) = (member(0, &[3, 4], 9), member(3, &[0, 1, 2], 7));
    let found = warnings::of(&[&primary, &far], Some(&side(json!({ "lag_ms": 11_000 }))));
    assert_eq!(found.len(), 3, "{found:?}");
    assert!(found.iter().all(|warning| warning.message.contains("writes are not affected")), "{found:?}");
    let alone = warnings::of(&[&far], Some(&side(json!({}))));
    assert!(alone.last().unwrap().message.contains("`quorate recover run --data-dir DIR --lost 0,1,2`"));
}

#[test]
fn a_promotion_is_offered_once_the_voters_have_no_majority() {
    let side = side(json!({ "uncopied": ["flags"] }));
    let says = |down: &[u64]| standby::promotion(&side, &[0, 1, 2].into(), &down.iter().copied().collect());
    assert!(says(&[0, 3, 4]).is_empty());
    assert!(says(&[0, 1, 2])[2].contains("--lost 0,1,2 --accept-data-loss --accept-empty`"));
    assert!(says(&[0, 1])[3].starts_with("Stop node 2 first"));
    assert!(says(&[0, 1, 2, 4])[3].starts_with("The command also gives up the standby node 4"));
    assert_eq!(says(&[0, 1, 2, 3, 4]).len(), 1);
}

#[test]
fn the_time_is_promised_only_to_enough_standby_nodes() {
    let first = |fields: Value, down: &[u64]| {
        let side = side(merged(json!({ "nodes": [3, 4, 5, 6, 7], "nodes_needed": 4 }), fields));
        let down = [0, 1, 2].iter().chain(down).copied().collect();
        (standby::summary(&side), standby::promotion(&side, &[0, 1, 2].into(), &down).remove(0))
    };
    let (summary, enough) = first(json!({}), &[3]);
    assert!(summary.ends_with("; the time needs 4 of the 5 standby nodes"), "{summary}");
    assert!(enough.contains("It keeps every write"), "{enough}");
    assert!(first(json!({}), &[3, 4]).1.contains("can lose any write: the stated time needs 4"));
    assert!(first(json!({ "switching": true }), &[]).1.starts_with("A switch is under way, so only"));
    let (summary, _) = first(json!({ "time_ms": null, "lag_ms": null, "joining": [3, 4] }), &[]);
    assert_eq!(summary, "no complete copy yet; waiting for the first copy of nodes 3, 4");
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
