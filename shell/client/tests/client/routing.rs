//! Calls in a keyspace with `hash = slots` go to the leaders of their shards.

use futures_util::future::join_all;
use quorate::txn;
use serde_json::json;

use crate::{joining::until, nodes::cluster, support::Running};

/// The number of requests other than `GET` that each node has answered.
async fn writes(nodes: &[Running]) -> Vec<u64> {
    let mut counts = Vec::new();
    for node in nodes {
        let metrics = reqwest::get(node.url("/metrics")).await.unwrap().text().await.unwrap();
        let lines = metrics
            .lines()
            .filter(|line| line.starts_with("quorate_http_requests_total") && !line.contains("GET"));
        counts.push(lines.map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap()).sum());
    }
    counts
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn puts_and_batched_transactions_reach_only_the_leader_of_their_shard() {
    let directory = tempfile::tempdir().unwrap();
    let (nodes, client) = cluster(directory.path()).await;
    let contract = [("shards", json!(4)), ("hash", json!("slots"))];
    until("the keyspace exists", async || client.create_keyspace("jobs", contract.clone()).await.is_ok())
        .await;
    let jobs = client.keyspace("jobs");
    // Each key is in another shard.
    for key in ["{a}/1", "{b}/1", "{c}/1", "{d}/1"] {
        until("the client has learned the leader", async || {
            let (before, mut leader) = (writes(&nodes).await, 0);
            for _ in 0..20 {
                let Ok(written) = jobs.put(key, "0").await else { return false };
                leader = written.receipt.served_by as usize;
            }
            let increments = (0..20).map(|_| jobs.transact([], [txn::increment(key, 1)], []).into_future());
            assert!(join_all(increments).await.iter().all(Result::is_ok));
            let after = writes(&nodes).await;
            (0..3).all(|node| (after[node] > before[node]) == (node == leader))
        })
        .await;
    }
    for node in nodes {
        node.stop().await;
    }
}
