//! Requests that an overloaded server rejects, sent by a client.

use reqwest::{Client, StatusCode};
use serde_json::Value;

use crate::support::{config, start};

const KEY: &str = "/v1/keyspaces/default/keys/k";

#[tokio::test]
async fn a_node_that_is_short_of_memory_refuses_requests_and_keeps_leases() {
    let directory = tempfile::tempdir().unwrap();
    let mut config = config(directory.path());
    // More memory than any machine has.
    config.limits.memory_reserve_bytes = Some(u64::MAX >> 1);
    let node = start(config).await.unwrap();
    let client = Client::new();
    let refused = loop {
        let answer = client.put(node.url(KEY)).body("v").send().await.unwrap();
        // The server checks its memory five times a second.
        if answer.status() != StatusCode::CREATED && answer.status() != StatusCode::OK {
            break answer;
        }
    };
    assert_eq!(refused.status(), StatusCode::TOO_MANY_REQUESTS);
    assert!(refused.headers().contains_key("quorate-retry-after-ms"));
    let problem: Value = refused.json().await.unwrap();
    assert_eq!(
        (problem["code"].as_str(), problem["applied"].as_str()),
        (Some("OVERLOADED"), Some("not_applied"))
    );
    let lease =
        client.post(node.url("/v1/keyspaces/default/leases")).json(&serde_json::json!({"ttl_ms": 60_000}));
    assert!(lease.send().await.unwrap().status().is_success());
    assert!(client.get(node.url("/v1/status")).send().await.unwrap().status().is_success());
    node.stop().await;
}

#[tokio::test]
async fn a_request_says_how_much_it_matters() {
    let directory = tempfile::tempdir().unwrap();
    let node = start(config(directory.path())).await.unwrap();
    for (priority, status) in [("high", 201), ("low", 200), ("normal", 200), ("urgent", 400)] {
        let request = Client::new().put(node.url(KEY)).header("quorate-priority", priority).body("v");
        assert_eq!(request.send().await.unwrap().status().as_u16(), status, "{priority}");
    }
    node.stop().await;
}
