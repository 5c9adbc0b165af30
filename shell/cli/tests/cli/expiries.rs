//! Expiries in restores and exports.

use std::time::Duration;

use crate::cluster::Cluster;

#[tokio::test]
async fn a_restore_brings_no_expired_key_back() {
    let (cluster, _) = Cluster::single(1);
    for line in ["put long v --ttl 1h", "put plain v", "put brief v --ttl 5s", "backup night.qbk"] {
        cluster.run(0, line).await;
    }
    let expiry = cluster.until("list brief --json", "\"count\":0");
    tokio::time::timeout(Duration::from_secs(60), expiry).await.expect("the key expires");
    for (name, shards) in [("same", ""), ("wide", "--shards 2")] {
        cluster.run(0, format!("restore night.qbk --keyspace default --as {name} {shards}").trim_end()).await;
        assert_eq!(cluster.run(0, &format!("list --keyspace {name}")).await, "long\nplain\n");
    }
}

#[tokio::test]
async fn an_export_drops_no_expiry_unless_asked() {
    let (cluster, _) = Cluster::single(1);
    let leaderless = "--replication leaderless --on-partition accept --ack leader --read causal";
    cluster.run(0, &format!("keyspace create loose {leaderless}")).await;
    for name in ["default", "loose"] {
        cluster.run(0, &format!("put --keyspace {name} code v --ttl 1h")).await;
        cluster.run(0, &format!("put --keyspace {name} plain v")).await;
        let refusal = cluster.run(1, &format!("export {name} --keyspace {name}")).await;
        assert!(refusal.contains("not exported: code: it has an expiry"), "{refusal}");
        assert_eq!(["code", "plain"].map(|file| cluster.path(name).join(file).exists()), [false, true]);
        cluster.run(0, &format!("export {name} --keyspace {name} --force --drop-expiries")).await;
        assert!(cluster.path(name).join("code").exists());
    }
}
