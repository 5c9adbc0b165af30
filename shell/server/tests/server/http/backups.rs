//! Exports shards as sections of a backup file over HTTP, and restores them.

use backup::{Contents, Kind, Lease, Row, Section, Sections, Shard, ShardEnd};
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

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_with_numbers_that_no_shard_can_continue_are_refused() {
    let (_directory, node) = node().await;
    let send_section = async |section: Section| restore(&node, "backup=ab", &section.encode()).await;
    let rows = |mod_revision, version| {
        let row = Row { key: b"a".to_vec(), create_revision: 1, mod_revision, version, ..Row::default() };
        Section::of(Kind::Rows, &row)
    };
    let head = Section::of(Kind::Shard, &Shard { revision: 5_000_000_000, ..Shard::default() });
    assert_eq!(send_section(head).await.status(), StatusCode::OK);

    for (revision, version) in [(6_000_000_003, 1), (1, u64::MAX)] {
        let refused = problem(send_section(rows(revision, version)).await, 400, "INVALID_ARGUMENT").await;
        let number = revision.max(version).to_string();
        assert!(refused["detail"].as_str().unwrap().contains(&number), "{refused}");
        assert_eq!(get(&node, "/v1/keyspaces/default/keys/a", &[]).await.status(), StatusCode::NOT_FOUND);
    }
    let lease = Section::of(Kind::Leases, &Lease { id: u64::MAX, ttl_ms: 60_000, until_ms: None });
    problem(send_section(lease).await, 400, "INVALID_ARGUMENT").await;

    assert_eq!(send_section(rows(5_000_000_000, 1)).await.status(), StatusCode::OK);
    assert_eq!(put(&node, "a", "next".to_owned(), &[]).await.status(), StatusCode::OK);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_paxos_keyspace_refuses_revisions_that_would_overflow() {
    let (_directory, node) = node().await;
    let (headers, contract) = ([("content-type", "application/json")], br#"{"replication": "paxos"}"#);
    let created = send(&node, Method::PUT, "/v1/keyspaces/p", &headers, contract.to_vec()).await;
    assert_eq!(created.status(), StatusCode::CREATED);
    let send_section = async |section: Section| {
        send(&node, Method::POST, "/v1/keyspaces/p/restore?backup=ab", &[], section.encode()).await
    };
    assert_eq!(send_section(Section::of(Kind::Shard, &Shard::default())).await.status(), StatusCode::OK);

    let row = Row { key: b"a".to_vec(), mod_revision: u64::MAX, version: 1, ..Row::default() };
    let end = ShardEnd { revision: u64::MAX, ..ShardEnd::default() };
    for section in [Section::of(Kind::Rows, &row), Section::of(Kind::ShardEnd, &end)] {
        problem(send_section(section).await, 400, "INVALID_ARGUMENT").await;
    }
    node.stop().await;
}
