//! The etcd API with enforced access control.

use reqwest::Client;
use serde_json::{Value, json};

use crate::{
    etcd_auth::{Door, denied, nobody, with_door},
    support::{Running, start},
};

/// Enforces access control, and returns a client with the cluster's root.
async fn enforce(node: &Running) -> Door {
    let post = |path: &str, body: Value| Client::new().post(node.url(path)).json(&body);
    let user = post("/v1/users", json!({"name": "operator", "roles": ["root"]}));
    user.send().await.unwrap().error_for_status().unwrap();
    let token = post("/v1/tokens", json!({"user": "operator"})).send().await.unwrap();
    let token = token.json::<Value>().await.unwrap()["secret"].as_str().unwrap().to_owned();
    let enable = post("/v1/access/enable", json!({"reject_unknown": true})).bearer_auth(&token);
    enable.send().await.unwrap().error_for_status().unwrap();
    let mut operator = Door::of(node);
    operator.token = Some(token);
    operator
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn etcd_s_root_administers_only_its_keyspace() {
    let directory = tempfile::tempdir().unwrap();
    let node = start(with_door(directory.path())).await.unwrap();
    let anybody = Door::of(&node);
    anybody.enable().await;
    let operator = enforce(&node).await;
    let (root, bob) = (anybody.login("root", "rootpw").await, anybody.login("bob", "bobpw").await);

    for admin in [&root, &operator] {
        assert_eq!(admin.ask("auth/user/list", "{}").await, Ok(json!({"users": ["bob", "root"]})));
        assert_eq!(admin.ask("auth/user/get", r#"{"name":"root"}"#).await, Ok(json!({"roles": ["root"]})));
    }
    let refusal = |words: &str| Err((9, format!("etcdserver: {words}")));
    let other = r#"{"name":"operator","password":"x"}"#;
    assert_eq!(root.ask("auth/user/changepw", other).await, refusal("user name not found"));
    assert_eq!(root.ask("auth/user/add", other).await, refusal("user name already exists"));
    assert_eq!(root.ask("cluster/member/add", r#"{"peerURLs":["http://127.0.0.1:1"]}"#).await, denied());
    for (path, body) in [
        ("maintenance/defragment", "{}"),
        ("maintenance/hash", "{}"),
        ("kv/compaction", r#"{"revision":"1"}"#),
    ] {
        assert_eq!(root.ask(path, body).await.map(drop), Ok(()), "{path}");
        assert_eq!(bob.ask(path, body).await, denied(), "{path}");
    }
    for (path, body) in
        [("maintenance/status", "{}"), ("cluster/member/list", "{}"), ("lease/grant", r#"{"TTL":"60"}"#)]
    {
        assert_eq!(bob.ask(path, body).await.map(drop), Ok(()), "{path}");
        assert_eq!(anybody.ask(path, body).await, nobody(), "{path}");
    }

    let (client, url) = (Client::new(), |path: &str| format!("http://{}{path}", node.ready.etcd.unwrap()));
    let put = client.post(url("/v3/kv/put")).header("Authorization", bob.token.as_ref().unwrap());
    let response = put.body(r#"{"key":"YQ=="}"#).send().await.unwrap();
    let problem = response.headers()["quorate-problem"].to_str().unwrap();
    assert!(problem.contains("bob") && problem.contains("quorate role grant"), "{problem}");
    assert_eq!(client.get(url("/readyz")).send().await.unwrap().status(), 200);
    assert_eq!(client.get(url("/metrics")).send().await.unwrap().status(), 400);
    let metrics = client.get(url("/metrics")).bearer_auth(operator.token.as_ref().unwrap());
    assert_eq!(metrics.send().await.unwrap().status(), 200);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_cluster_s_root_opens_the_keys_to_anonymous() {
    let directory = tempfile::tempdir().unwrap();
    let node = start(with_door(directory.path())).await.unwrap();
    let (anybody, operator) = (Door::of(&node), enforce(&node).await);
    operator.ask("auth/user/add", r#"{"name":"ann","password":"annpw"}"#).await.unwrap();
    operator.ask("auth/user/grant", r#"{"user":"ann","role":"root"}"#).await.unwrap();
    let ann = anybody.login("ann", "annpw").await;
    let is_enabled = async || ann.ask("auth/status", "{}").await.unwrap()["enabled"] == true;
    let put = r#"{"key":"YQ=="}"#;

    assert_eq!(ann.ask("auth/disable", "{}").await, denied());
    assert!(is_enabled().await);
    assert_eq!(anybody.ask("kv/put", put).await, nobody());
    operator.ask("auth/disable", "{}").await.unwrap();
    assert!(!is_enabled().await);
    anybody.ask("kv/put", put).await.unwrap();
    assert_eq!(anybody.ask("auth/user/list", "{}").await, nobody());
    operator.ask("auth/enable", "{}").await.unwrap();
    assert!(is_enabled().await);
    assert_eq!(anybody.ask("kv/put", put).await, nobody());
    node.stop().await;
}
