//! Requests that wait for a lock or for an election.

use reqwest::{Client, Method};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

use super::{get, json, node, problem, send};

const ELECTION: &str = "/v1/keyspaces/default/elections/job";
const CAMPAIGN: &str = r#"{"ttl_ms": 600000}"#;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn waiting_requests_get_an_error_when_the_node_stops() {
    let (_directory, node) = node().await;
    let token = json(send(&node, Method::POST, ELECTION, &[], CAMPAIGN.into()).await).await["token"].clone();
    let waiter = Client::new().post(node.url(ELECTION)).header("quorate-timeout-ms", "60000").body(CAMPAIGN);
    let waiter = tokio::spawn(waiter.send());
    let part = serde_json::json!({"method": "POST", "path": ELECTION, "text": CAMPAIGN});
    let batch = Client::new().post(node.url("/v1/batch")).header("quorate-timeout-ms", "60000");
    let batch = tokio::spawn(batch.json(&serde_json::json!({"requests": [part]})).send());
    // The server has read the second of two pipelined requests when it responds to the first.
    let mut observer = TcpStream::connect(node.http()).await.unwrap();
    let head = "HTTP/1.1\r\nhost: localhost\r\nquorate-timeout-ms: 60000\r\n\r\n";
    let requests =
        format!("GET /readyz {head}GET {ELECTION}?known_token={token}&known_mod_revision={token} {head}");
    observer.write_all(requests.as_bytes()).await.unwrap();
    observer.read_u8().await.unwrap();
    while json(get(&node, ELECTION, &[]).await).await["waiters"] != 2 {}

    node.stop().await;
    assert_eq!(problem(waiter.await.unwrap().unwrap(), 503, "UNAVAILABLE").await["applied"], "unknown");
    assert_eq!(json(batch.await.unwrap().unwrap()).await["answers"][0]["status"], 503);
    let mut responses = String::new();
    observer.read_to_string(&mut responses).await.unwrap();
    assert!(responses.contains("HTTP/1.1 503") && responses.contains("not_applied"), "{responses}");
}
