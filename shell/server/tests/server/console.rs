//! The server's side of the console: its files, the state of the cluster, and predictions.

use std::time::Duration;

use reqwest::{Client, Method, redirect::Policy};
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};

use crate::{
    cluster::configs,
    support::{Running, config, start},
    three::start_all,
};

/// A generous limit, since elections are slow on a loaded machine.
const STATE_TIMEOUT: Duration = Duration::from_secs(60);

/// The first state of the cluster that meets a condition. Every request must succeed.
async fn cluster_when(node: &Running, is_met: impl Fn(&Value) -> bool) -> Value {
    let mut last = Value::Null;
    let waiting = async {
        while last.is_null() || !is_met(&last) {
            sleep(Duration::from_millis(20)).await;
            let response = reqwest::get(node.url("/v1/cluster")).await.unwrap();
            last = response.error_for_status().unwrap().json().await.unwrap();
        }
    };
    let is_in_time = timeout(STATE_TIMEOUT, waiting).await.is_ok();
    assert!(is_in_time, "{last:#}");
    last
}

async fn plan(node: &Running, faults: Value) -> (u16, Value) {
    let response = Client::new().post(node.url("/v1/plan")).json(&faults).send().await.unwrap();
    (response.status().as_u16(), response.json().await.unwrap())
}

async fn status_of(node: &Running, method: Method, path: &str, headers: &[(&str, &str)]) -> u16 {
    let request = Client::builder().redirect(Policy::none()).build().unwrap().request(method, node.url(path));
    let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
    request.send().await.unwrap().status().as_u16()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_shows_all_nodes_and_keeps_the_last_state_of_silent_ones() {
    let directory = tempfile::tempdir().unwrap();
    let [first, second, third] = start_all(&configs(directory.path())).await;
    assert_eq!(status_of(&third, Method::PUT, "/v1/keyspaces/default/keys/a", &[]).await, 201);

    let whole = cluster_when(&first, |cluster| {
        let third = &cluster["nodes"][2]["status"];
        third["requests"]["total"] == 1
            && third["links"][0]["round_trip_us"].is_u64()
            && cluster["keyspaces"][0]["keys"] == 1
            && cluster["tolerance"]["failures"] == 1
            && cluster["leader"].is_u64()
    })
    .await;
    assert_eq!((&whole["observer"], &whole["gathered"]), (&json!(0), &json!(true)));
    assert_eq!(whole["nodes"][0]["status"]["requests"]["total"], 0, "polls are no requests for data");
    assert_eq!(whole["keyspaces"].as_array().unwrap().len(), 1);
    assert_eq!(whole["keyspaces"][0]["contract"]["replication"], "raft");

    let (_, split) = plan(&first, json!({ "cut": [[0, 1], [2, 0]], "keyspace": "default" })).await;
    let answers = split["keyspaces"][0]["nodes"][0]["answers"].as_array().unwrap();
    let strong = answers.iter().find(|answer| answer["operation"] == "read strong").unwrap();
    assert_eq!(strong["served"], false, "{split}");
    for (faults, status) in [
        (json!({ "lose": [0, 1, 2] }), 422),
        (json!({ "lose": [9] }), 422),
        (json!({ "cut": [[1, 1]] }), 422),
        (json!({ "cut": [[1]] }), 400),
        (json!({ "keyspace": "missing" }), 404),
    ] {
        assert_eq!(plan(&first, faults.clone()).await.0, status, "{faults}");
    }

    third.stop().await;
    let reduced = cluster_when(&first, |cluster| {
        cluster["tolerance"]["failures"] == 0 && cluster["nodes"][2]["silent"] == true
    })
    .await;
    let silent = &reduced["nodes"][2];
    assert!(silent["age_ms"].is_u64() && silent["status"]["requests"]["total"] == 1, "{silent}");
    assert!(reduced["warnings"].to_string().contains("node 0 suspects node 2"), "{reduced}");

    second.stop().await;
    let alone = cluster_when(&first, |cluster| cluster["tolerance"]["failures"].is_null()).await;
    assert_eq!(alone["keyspaces"][0]["keys"], 1);
    assert_eq!(plan(&first, json!({})).await.0, 200, "a prediction needs no majority");
    first.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_files_need_no_login_and_other_sites_can_only_link_to_them() {
    let directory = tempfile::tempdir().unwrap();
    let mut config = config(&directory.path().join("data"));
    let (tokens, token) = (directory.path().join("tokens"), "0123456789abcdef0123456789abcdef");
    std::fs::write(&tokens, token).unwrap();
    config.http_tokens_file = Some(tokens);
    config.allowed_hosts = Some(vec!["db.example".to_owned()]);
    let node = start(config).await.unwrap();

    let page = reqwest::get(node.url("/ui")).await.unwrap().error_for_status().unwrap();
    assert!(page.headers()["content-security-policy"].to_str().unwrap().contains("frame-ancestors 'none'"));
    assert!(page.text().await.unwrap().contains("<html"));
    let foreign = |destination| vec![("sec-fetch-site", "cross-site"), ("sec-fetch-dest", destination)];
    for (path, headers, status) in [
        ("/", vec![("accept", "text/html")], 302),
        ("/", vec![], 404),
        ("/v1/cluster", vec![], 401),
        ("/ui/", foreign("document"), 200),
        ("/ui/", foreign("iframe"), 403),
        ("/ui/main.js", foreign("script"), 403),
        ("/v1/cluster", foreign("document"), 403),
        ("/ui/", vec![("host", "db.example")], 200),
        ("/ui/", vec![("host", "rebound.example"), ("sec-fetch-dest", "document")], 403),
    ] {
        assert_eq!(status_of(&node, Method::GET, path, &headers).await, status, "{path} {headers:?}");
    }
    let bearer = format!("Bearer {token}");
    let own = [("authorization", bearer.as_str()), ("host", "db.example"), ("origin", "https://db.example")];
    assert_eq!(status_of(&node, Method::PUT, "/v1/keyspaces/default/keys/a", &own).await, 201);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_console_can_be_turned_off() {
    let directory = tempfile::tempdir().unwrap();
    let mut config = config(directory.path());
    config.console = false;
    let node = start(config).await.unwrap();
    for path in ["/", "/ui", "/ui/", "/ui/index.html"] {
        assert_eq!(status_of(&node, Method::GET, path, &[("accept", "text/html")]).await, 404, "{path}");
    }
    let single = cluster_when(&node, |cluster| cluster["leader"] == 0).await;
    assert_eq!(single["tolerance"]["failures"], 0);
    node.stop().await;
}
