//! Exports shards as sections of a backup file over HTTP, and restores them.

use backup::{Contents, Kind, Sections};
use reqwest::{Method, StatusCode};
use serde_json::Value;

use super::{get, json, node, problem, put, send};

const BACKUP: &str = "/v1/keyspaces/default/backup";

async fn restore(node: &super::Running, query: &str, body: &[u8]) -> reqwest::Response {
    let path = format!("/v1/keyspaces/default/restore?{query}");
    send(node, Method::POST, &path, &[], body.to_vec()).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_shard_is_sent_whole_and_comes_back_into_an_empty_keyspace_alone() {
    let (_directory, node) = node().await;
    for key in ["a", "b", "c"] {
        assert_eq!(put(&node, key, key.repeat(100), &[]).await.status(), StatusCode::CREATED);
    }
    let answer = get(&node, BACKUP, &[]).await;
    assert_eq!(answer.status(), StatusCode::OK);
    let bytes = answer.bytes().await.unwrap();
    let (mut sections, mut contents, mut found) = (Sections::of_part(), Contents::default(), Vec::new());
    sections.push(&bytes);
    while let Some(section) = sections.take().unwrap() {
        contents.take(&section).unwrap();
        found.push(section);
    }
    assert_eq!(sections.finish(), Ok(()));
    assert!(contents.is_whole());
    assert_eq!((contents.keys(), contents.bytes()), (3, 303));

    // The keyspace has keys that are not from this backup.
    let (head, rows) =
        (&found[0].bytes, found.iter().find(|found| found.section.kind() == Kind::Rows).unwrap());
    let refused = problem(restore(&node, "backup=ab", head).await, 412, "CONFLICT").await;
    assert!(refused["detail"].as_str().unwrap().contains("contains keys"), "{refused}");
    problem(restore(&node, "backup=ab", &rows.bytes).await, 412, "CONFLICT").await;

    assert_eq!(
        send(&node, Method::PUT, "/v1/keyspaces/orders", &[], Vec::new()).await.status(),
        StatusCode::CREATED
    );
    for section in &found {
        let path = "/v1/keyspaces/orders/restore?backup=ab";
        let answer: Value = json(send(&node, Method::POST, path, &[], section.bytes.to_vec()).await).await;
        assert!(answer["records"].as_u64() > Some(0), "{answer}");
    }
    let value = get(&node, "/v1/keyspaces/orders/keys/b", &[]).await;
    assert_eq!(value.text().await.unwrap(), "b".repeat(100));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_invalid_backup_or_restore_request_is_refused() {
    let (_directory, node) = node().await;
    problem(get(&node, "/v1/keyspaces/other/backup", &[]).await, 404, "KEYSPACE_NOT_FOUND").await;
    problem(get(&node, &format!("{BACKUP}?shard=1"), &[]).await, 400, "INVALID_ARGUMENT").await;
    problem(restore(&node, "", b"").await, 400, "INVALID_ARGUMENT").await;
    for body in [&b""[..], b"not a section of anything at all"] {
        problem(restore(&node, "backup=ab", body).await, 422, "INVALID_ARGUMENT").await;
    }
    node.stop().await;
}
