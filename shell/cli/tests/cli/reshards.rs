//! The refusals of a reshard before its copy, and its status.

use std::time::Duration;

use serde_json::json;

use crate::cluster::Cluster;

#[tokio::test]
async fn a_reservation_refuses_a_reshard_unless_it_is_dropped() {
    let (cluster, _) = Cluster::single(1);
    for line in [
        "keyspace create stock --values counter --on-partition degrade",
        "value incr pen 100 --keyspace stock",
        "value reserve pen --node 0 --amount 30 --keyspace stock",
        "keyspace alter stock --on-partition reject",
    ] {
        cluster.run(0, line).await;
    }
    let refusal = cluster.run(1, "keyspace reshard stock --shards 2 --force").await;
    assert!(refusal.contains("1 reservation cannot") && refusal.contains("--drop reservations"), "{refusal}");
    assert!(refusal.contains("next: pass --drop if") && !refusal.contains("disk"), "{refusal}");
    assert!(cluster.run(0, "keyspace reshard stock --status").await.contains("has had no reshard"));
    for action in ["--status", "--cancel"] {
        let unknown = cluster.run(1, &format!("keyspace reshard stokc {action}")).await;
        assert!(unknown.contains("keyspace \"stokc\" does not exist"), "{unknown}");
    }
    assert!(cluster.run(0, "keyspace reshard stock --cancel").await.contains("no reshard of keyspace stock"));
    let plan =
        cluster.run(0, "keyspace reshard stock --shards 2 --drop reservations,streams --dry-run").await;
    assert!(plan.contains("dropped: 1 reservation;") && plan.contains("dropped: 0 streams;"), "{plan}");
    assert!(!plan.contains("leased keys"), "{plan}");
    let done = cluster.run(0, "keyspace reshard stock --shards 2 --drop reservations").await;
    assert!(done.contains("has 2 shards"), "{done}");
    let status = cluster.run(0, "keyspace reshard stock --status").await;
    assert!(status.contains("into 2 shards succeeded") && status.contains("(ended at 2"), "{status}");
}

#[tokio::test]
async fn automatic_idempotency_keys_do_not_count_against_the_limit_of_chosen_keys() {
    let (cluster, _) = Cluster::single_with(1, |config| config.limits.idempotency_keys_max = Some(2));
    for key in ["~auto:first", "~auto:second", "first", "second"] {
        cluster.run(0, &format!("put key value --idempotency-key {key}")).await;
    }
    let plan = cluster.json(0, "keyspace reshard default --shards 2 --dry-run").await;
    assert_eq!(json!([plan["idempotency_keys"], plan["obstacles"]]), json!([4, []]));
    let effects = plan["effects"].to_string();
    assert!(effects.contains("refused: the etcd API") && effects.contains("open and resumed"), "{effects}");
    cluster.run(0, "keyspace reshard default --shards 2").await;
    cluster.run(0, "stream create mail --partitions 4").await;
    let plan = cluster.run(0, "keyspace reshard default --shards 3 --drop streams --dry-run").await;
    assert!(plan.contains("dropped: 1 stream;"), "{plan}");
    assert!(plan.contains("schedules are missing; unfinished runs continue once their workers"), "{plan}");
}

#[tokio::test]
async fn without_a_majority_the_status_fails_within_its_time_limit() {
    let mut cluster = Cluster::new();
    cluster.start(&[0]);
    let status = cluster.run(5, "keyspace reshard default --status --timeout-ms 1000");
    tokio::time::timeout(Duration::from_secs(30), status)
        .await
        .expect("only other actions wait for a minute");
}
