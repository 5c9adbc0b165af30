//! Three nodes with several lanes, under concurrent writes, strong reads and keep-alives.

use std::time::{Duration, Instant};

use futures_util::future::join_all;
use reqwest::Client;

use crate::{cluster::configs, support::Running, three::start_all};

const CLIENTS: usize = 48;
/// Minimum number of writes of each client.
const WRITES_MIN: u64 = 10;
/// A generous limit for a loaded machine.
const PATIENCE: Duration = Duration::from_secs(120);

/// The sum of a counter over all nodes and labels.
async fn total(nodes: &[Running], name: &str) -> u64 {
    let mut total = 0;
    for node in nodes {
        let text = reqwest::get(node.url("/metrics")).await.unwrap().text().await.unwrap();
        let lines = text.lines().filter(|line| line.starts_with(name));
        total += lines.map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap()).sum::<u64>();
    }
    total
}

/// Writes a number at one node, and reads it at another. Requests may fail during an election.
async fn write_and_read(client: &Client, nodes: &[Running], own: usize, number: u64) {
    let url = |node: usize| nodes[node % 3].url(&format!("/v1/keyspaces/wide/keys/k{own}"));
    let put = client.put(url(own)).body(number.to_string()).send().await.unwrap();
    let read = client.get(url(own + 1)).send().await.unwrap();
    if put.status().is_success() && !read.status().is_server_error() {
        assert_eq!(read.text().await.unwrap(), number.to_string(), "client {own}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn reads_with_shared_proofs_see_the_writes_that_lanes_applied() {
    let directory = tempfile::tempdir().unwrap();
    let mut configs = configs(directory.path());
    configs.iter_mut().for_each(|config| config.limits.lanes = Some(3));
    let (nodes, client) = (start_all(&configs).await, Client::new());
    let create = client.put(nodes[0].url("/v1/keyspaces/wide")).header("quorate-timeout-ms", "30000");
    assert_eq!(create.json(&serde_json::json!({"shards": 4})).send().await.unwrap().status(), 201);

    let end = Instant::now() + PATIENCE;
    for number in 1.. {
        join_all((0..CLIENTS).map(|own| write_and_read(&client, &nodes, own, number))).await;
        let on_lanes = total(&nodes, "quorate_lane_entries_total").await;
        let shared = total(&nodes, "quorate_reads_with_shared_proof_total").await;
        if number >= WRITES_MIN && on_lanes > 0 && shared > 0 {
            break;
        }
        assert!(Instant::now() < end, "{on_lanes} entries on lanes, {shared} reads with a shared proof");
    }

    // Without a majority no proof comes, and each read gets its own error.
    let [first, second, third] = nodes;
    tokio::join!(second.stop(), third.stop());
    let read = async |own: usize| {
        let read = client.get(first.url(&format!("/v1/keyspaces/wide/keys/k{own}")));
        let response = read.header("quorate-timeout-ms", "10000").send().await.unwrap();
        response.json::<serde_json::Value>().await.unwrap()
    };
    for problem in join_all((0..CLIENTS).map(read)).await {
        assert_eq!(problem["code"], "NO_QUORUM", "{problem}");
    }
    first.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn shared_keep_alives_get_the_answers_for_their_own_leases() {
    let directory = tempfile::tempdir().unwrap();
    let (nodes, client) = (start_all(&configs(directory.path())).await, Client::new());
    let url = |node: usize, path: &str| nodes[node % 3].url(&format!("/v1/keyspaces/default/leases{path}"));
    let ttl_ms = |own: usize| 3_600_000 + own;
    let is_revoked = |own: usize| own.is_multiple_of(8);
    let mut ids = Vec::new();
    for own in 0..CLIENTS {
        let grant = client.post(url(own, "")).header("quorate-timeout-ms", "30000");
        let grant = grant.header("idempotency-key", format!("grant-{own}"));
        let granted = grant.json(&serde_json::json!({"ttl_ms": ttl_ms(own)})).send().await.unwrap();
        let id = granted.json::<serde_json::Value>().await.unwrap()["id"].as_str().unwrap().to_owned();
        if is_revoked(own) {
            let revoke = client.delete(url(own, &format!("/{id}"))).header("quorate-timeout-ms", "30000");
            let revoke = revoke.header("idempotency-key", format!("revoke-{own}"));
            assert_eq!(revoke.send().await.unwrap().status(), 200);
        }
        ids.push(id);
    }

    let keep_alive = async |own: usize| {
        let request = client.post(url(own, &format!("/{}/keepalive", ids[own])));
        let response = request.header("quorate-timeout-ms", "30000").send().await.unwrap();
        // Requests may fail during an election.
        if response.status().is_server_error() {
            return;
        }
        let answer = response.json::<serde_json::Value>().await.unwrap();
        if is_revoked(own) {
            assert_eq!(answer["code"], "LEASE_NOT_FOUND", "{answer}");
        } else {
            assert_eq!(answer["id"], ids[own], "{answer}");
            assert_eq!(answer["remaining_ms"], ttl_ms(own), "{answer}");
            assert_eq!(answer["receipt"]["delivered"], "linearizable", "{answer}");
        }
    };
    let (end, mut sharing) = (Instant::now() + PATIENCE, 0);
    // At least two nodes are followers, whose shared keep-alives are forwarded.
    while sharing < nodes.len() {
        assert!(Instant::now() < end, "only {sharing} nodes shared keep-alives");
        join_all((0..CLIENTS).map(keep_alive)).await;
        let shared =
            join_all(nodes.chunks(1).map(|node| total(node, "quorate_shared_keep_alives_total"))).await;
        sharing = shared.iter().filter(|shared| **shared > 0).count();
    }
    join_all(nodes.map(Running::stop)).await;
}
