//! Many waiting clients, and many queues, at one node.

use reqwest::{Client, Method, RequestBuilder};
use serde_json::{Value, json};
use tokio::{net::TcpStream, task::JoinSet};

use crate::{
    joining::until,
    nodes::accepted,
    support::{self, Running},
    watch::node,
};

const KEYSPACE: &str = "/v1/keyspaces/default";

async fn with_connections(connections_max: usize) -> (tempfile::TempDir, Running) {
    let directory = tempfile::tempdir().unwrap();
    let mut config = support::config(directory.path());
    config.http_connections_max = connections_max;
    let node = support::start(config).await.unwrap();
    (directory, node)
}

fn post(node: &Running, path: &str, body: Value) -> RequestBuilder {
    Client::new().post(node.url(&format!("{KEYSPACE}/{path}"))).json(&body)
}

async fn send(node: &Running, method: Method, path: &str, body: Value) -> Value {
    accepted(node, method, &format!("{KEYSPACE}/{path}"), body).await
}

#[tokio::test]
async fn idle_workers_leave_connections_to_the_producers() {
    const WORKERS: usize = 20;
    let (_directory, node) = with_connections(16).await;
    send(&node, Method::PUT, "streams/jobs", json!({})).await;
    let take = json!({"streams": ["jobs"], "max": 1, "wait_ms": 30_000});
    let mut workers =
        JoinSet::from_iter((0..WORKERS).map(|_| post(&node, "groups/g/work", take.clone()).send()));
    for _ in 12..WORKERS {
        let refused = workers.join_next().await.unwrap().unwrap().unwrap();
        assert_eq!(refused.status(), 429);
        assert_eq!(refused.headers()["retry-after"], "1");
    }

    let records = Vec::from_iter((0..12).map(|number| json!({"value": number.to_string()})));
    send(&node, Method::POST, "streams/jobs/records/batch", json!({"records": records})).await;
    for response in workers.join_all().await.into_iter().map(Result::unwrap) {
        if response.status() != 429 {
            assert_eq!(response.json::<Value>().await.unwrap()["jobs"].as_array().unwrap().len(), 1);
        }
    }
    node.stop().await;
}

#[tokio::test]
async fn with_scarce_connections_a_request_gets_what_is_ready_but_does_not_wait() {
    let (_directory, node) = with_connections(16).await;
    send(&node, Method::PUT, "streams/s", json!({})).await;
    let mut idle = Vec::new();
    for _ in 0..12 {
        idle.push(TcpStream::connect(node.http()).await.unwrap());
    }
    for (status, is_closed) in [(429, true), (200, false)] {
        for request in [
            post(&node, "groups/workers/work", json!({"streams": ["s"], "max": 1, "wait_ms": 30_000})),
            post(&node, "groups/readers/poll", json!({"stream": "s", "member": "m", "wait_ms": 30_000})),
            Client::new().get(node.url(&format!("{KEYSPACE}/streams/s/records?from=0&wait_ms=30000"))),
        ] {
            let response = request.send().await.unwrap();
            assert_eq!(response.status(), status, "{}", response.url());
            assert!(!is_closed || response.headers()["connection"] == "close");
        }
        send(&node, Method::POST, "streams/s/records", json!("job")).await;
    }
    drop(idle);
    node.stop().await;
}

#[tokio::test]
async fn watches_leave_connections_to_the_writers() {
    let (_directory, node) = with_connections(16).await;
    let mut watches = Vec::new();
    for _ in 0..20 {
        watches.push(reqwest::get(node.url(&format!("{KEYSPACE}/watch?prefix=k"))).await.unwrap());
    }
    let (mut open, refused): (Vec<_>, Vec<_>) = watches.into_iter().partition(|watch| watch.status() == 200);
    assert!((1..=12).contains(&open.len()), "{} watches are open", open.len());
    assert!(refused.iter().all(|watch| watch.status() == 429 && watch.headers()["connection"] == "close"));

    send(&node, Method::PUT, "keys/k", json!("written")).await;
    for watch in &mut open {
        let mut text = String::new();
        while !text.contains("event: changes") {
            text += &String::from_utf8_lossy(&watch.chunk().await.unwrap().unwrap());
        }
    }
    drop(open);
    node.stop().await;
}

#[tokio::test]
async fn with_scarce_connections_a_lock_is_granted_in_its_turn_but_nobody_waits() {
    let (_directory, node) = with_connections(16).await;
    let lease = send(&node, Method::POST, "leases", json!({"ttl_ms": 600_000})).await["id"].clone();
    let held = send(&node, Method::POST, "locks/job", json!({"ttl_ms": 600_000})).await;
    let queued = || post(&node, "locks/job", json!({"lease": lease, "keep_place": true}));
    assert_eq!(queued().header("quorate-timeout-ms", "2000").send().await.unwrap().status(), 504);
    let holder = send(&node, Method::GET, "locks/job", Value::Null).await["holder"].clone();
    let (token, revision) = (&holder["token"], &holder["mod_revision"]);
    let election =
        node.url(&format!("{KEYSPACE}/elections/job?known_token={token}&known_mod_revision={revision}"));

    let mut idle = Vec::new();
    for _ in 0..12 {
        idle.push(TcpStream::connect(node.http()).await.unwrap());
    }
    let newcomer = |name: &str| post(&node, &format!("locks/{name}"), json!({"ttl_ms": 600_000}));
    for request in [queued(), newcomer("job"), Client::new().get(&election)] {
        let response = request.send().await.unwrap();
        assert_eq!(response.status(), 429, "{}", response.url());
    }
    let release = format!("locks/job?lease={}", held["lease"].as_str().unwrap());
    send(&node, Method::DELETE, &release, Value::Null).await;
    for request in [queued(), newcomer("free"), Client::new().get(&election)] {
        let response = request.send().await.unwrap();
        assert_eq!(response.status(), 200, "{}", response.url());
    }
    drop(idle);
    node.stop().await;
}

#[tokio::test]
async fn the_metrics_count_every_job_of_more_queues_than_they_have_series() {
    const TENANTS: u64 = 42;
    const GROUPS: u64 = 50;
    let (_directory, node) = node().await;
    let tenants = Vec::from_iter((0..TENANTS).map(|number| format!("tenant-{number}")));
    let groups = Vec::from_iter((0..GROUPS).map(|number| format!("group-{number}")));
    for name in &tenants {
        send(
            &node,
            Method::PUT,
            &format!("streams/{name}"),
            json!({"cleanup": ["consumed"], "groups": groups}),
        )
        .await;
        send(&node, Method::POST, &format!("streams/{name}/records"), json!("job")).await;
    }
    send(&node, Method::PUT, "streams/failed", json!({})).await;
    send(&node, Method::PUT, "streams/payments", json!({"attempts_max": 3, "dead_letter": "failed"})).await;
    send(&node, Method::POST, "streams/payments/records", json!("job")).await;
    let taken =
        send(&node, Method::POST, "groups/payers/work", json!({"streams": ["payments"], "max": 1})).await;
    let token = &taken["jobs"][0]["token"];
    let result =
        json!({"stream": "payments", "partition": 0, "offset": 0, "token": token, "action": "reject"});
    send(&node, Method::POST, "groups/payers/work", json!({"results": [result]})).await;

    // The first count can outlast a scrape.
    let mut text = String::new();
    until("a complete count", async || {
        text = reqwest::get(node.url("/metrics")).await.unwrap().text().await.unwrap();
        text.contains("quorate_consumer_lag_incomplete 0\n")
    })
    .await;
    let waiting = Vec::from_iter(text.lines().filter_map(|line| {
        line.strip_prefix("quorate_jobs{")?.split_once(r#"state="waiting"} "#)?.1.parse::<u64>().ok()
    }));
    assert_eq!((waiting.len(), waiting.iter().sum()), (2_001, TENANTS * GROUPS));
    for series in [
        r#"consumer_group="payers",stream="payments",state="dead"} 1"#,
        r#"consumer_group="(other)",stream="(other)",state="waiting"} 101"#,
    ] {
        assert!(text.contains(&format!("quorate_jobs{{keyspace=\"default\",{series}\n")), "{series}");
    }
    node.stop().await;
}
