//! The pages of a list show one moment, or fail.

use reqwest::Method;
use serde_json::{Value, json};

use super::{get, json, node, problem, send};
use crate::support::Running;

const KEYS: [&str; 4] = ["a", "b", "c", "d"];

async fn write(node: &Running, keyspace: &str, value: &str) {
    let txn = json!({"then": KEYS.map(|key| json!({"put": {"key": key, "value": value}}))});
    json(send(node, Method::POST, &format!("{keyspace}/txn"), &[], txn.to_string().into()).await).await;
}

async fn page(node: &Running, path: &str) -> Value {
    json(get(node, path, &[]).await).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cursor_keeps_the_moment_of_its_first_page() {
    let (_directory, node) = node().await;
    for shards in [1, 3] {
        let keyspace = format!("/v1/keyspaces/bank{shards}");
        let created =
            send(&node, Method::PUT, &keyspace, &[], json!({"shards": shards}).to_string().into()).await;
        assert!(created.status().is_success());
        for query in ["", "&descending=true", "&delimiter=/", "&snapshot=true"] {
            write(&node, &keyspace, "old").await;
            let list = format!("{keyspace}/keys?limit=1{query}");
            let mut pages = vec![page(&node, &list).await];
            while let Some(next) = pages.last().unwrap()["next"].as_str() {
                write(&node, &keyspace, "newer").await;
                pages.push(page(&node, &format!("{list}&cursor={next}")).await);
            }
            let sizes = Vec::from_iter(pages.iter().map(|page| &page["items"][0]["value_bytes"]));
            assert_eq!(sizes, [&json!("old".len()); KEYS.len()], "{list}");
        }

        let list = format!("{keyspace}/keys?limit=1");
        let rest = format!("{list}&cursor={}", page(&node, &list).await["next"].as_str().unwrap());
        write(&node, &keyspace, "newest").await;
        let now = page(&node, &format!("{list}&snapshot=true")).await;
        let compact = format!("{keyspace}/compact?position={}", now["position"].as_str().unwrap());
        json(send(&node, Method::POST, &compact, &[], Vec::new()).await).await;
        problem(get(&node, &rest, &[]).await, 410, "COMPACTED").await;
        let present = page(&node, &format!("{rest}&snapshot=false")).await;
        assert_eq!(
            (&present["items"][0]["key"], &present["items"][0]["value_bytes"]),
            (&json!("b"), &json!(6))
        );
        for cursor in ["62.", ".1", "62.x", "62.1..2"] {
            problem(get(&node, &format!("{list}&cursor={cursor}"), &[]).await, 400, "INVALID_ARGUMENT").await;
        }
    }
    node.stop().await;
}
