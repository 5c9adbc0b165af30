//! Listings of keys with a delimiter.

use reqwest::Method;
use serde_json::{Value, json};

use super::{get, json, node, put, send};
use crate::support::Running;

/// The folders and keys of all pages, sorted.
async fn entries(node: &Running, query: &str, limit: usize) -> Vec<String> {
    let (mut found, mut cursor) = (Vec::new(), String::new());
    loop {
        let path = format!("/v1/keyspaces/default/keys?{query}&limit={limit}{cursor}");
        let page = json(get(node, &path, &[]).await).await;
        let before = found.len();
        for (list, field) in [("folders", "prefix"), ("items", "key")] {
            let listed = page[list].as_array().into_iter().flatten();
            found.extend(listed.map(|entry| entry[field].as_str().unwrap().to_owned()));
        }
        assert!(found.len() - before <= limit, "{page}");
        let Some(next) = page["next"].as_str() else { break };
        cursor = format!("&cursor={next}");
    }
    found.sort();
    found
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_folder_is_listed_once_whatever_its_size() {
    let (_directory, node) = node().await;
    // The folder `b/` is larger than one read.
    let puts: Vec<Value> =
        (0..100).map(|n| json!({"put": {"key": format!("b/{n}/x"), "value": ""}})).collect();
    let txn = json!({"then": puts}).to_string().into_bytes();
    json(send(&node, Method::POST, "/v1/keyspaces/default/txn", &[], txn).await).await;
    for key in ["a", "a/", "a/1", "b0", "c::1", "c::2", "%FE/1", "%FE%FE"] {
        assert!(put(&node, key, "v", &[]).await.status().is_success());
    }
    for limit in [1, 2, 1000] {
        let top = ["%FE%FE", "%FE/", "a", "a/", "b/", "b0", "c%3A%3A1", "c%3A%3A2"];
        assert_eq!(entries(&node, "delimiter=/", limit).await, top);
        assert_eq!(entries(&node, "delimiter=/&prefix=a/", limit).await, ["a/", "a/1"]);
        assert_eq!(entries(&node, "delimiter=/&prefix=b/", limit).await.len(), 100);
        assert_eq!(entries(&node, "delimiter=/&start=b&end=b/9", limit).await, ["b/"]);
        assert_eq!(entries(&node, "delimiter=::&prefix=c", limit).await, ["c%3A%3A"]);
        assert_eq!(entries(&node, "delimiter=%FE&prefix=%FE", limit).await, ["%FE%FE", "%FE/1"]);
        assert_eq!(entries(&node, "delimiter=/&revision=1", limit).await, ["b/"]);
    }
    node.stop().await;
}
