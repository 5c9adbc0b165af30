//! Exports shards as sections of a backup file over HTTP, and restores them.

use std::{collections::BTreeSet, fs, path::Path};

use backup::{Contents, Damage, Kind, Lease, Row, Section, Sections, Shard, ShardEnd};
use offline::{OfflineError, StoppedCopy};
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
    let is_named = async || {
        let status: Value = json(get(&node, "/v1/status", &[]).await).await;
        status["warnings"].to_string().contains("is being restored")
    };
    let path = "/v1/keyspaces/orders/restore?backup=ab";
    for section in &found {
        let answer: Value = json(send(&node, Method::POST, path, &[], section.bytes.to_vec()).await).await;
        assert!(answer["records"].as_u64() > Some(0), "{answer}");
        assert!(is_named().await);
    }
    let reshard = async || {
        let start = "/v1/keyspaces/orders/reshard/start";
        crate::nodes::send(&node, Method::POST, start, serde_json::json!({"shards": 2})).await
    };
    let (status, refused) = reshard().await;
    assert!(status >= 400 && refused.to_string().contains("orders is unfinished"), "{refused}");
    let end = Section::of(Kind::End, &backup::End::default()).encode();
    assert_eq!(send(&node, Method::POST, path, &[], end.to_vec()).await.status(), StatusCode::OK);
    assert!(!is_named().await);
    let value = get(&node, "/v1/keyspaces/orders/keys/b", &[]).await;
    assert_eq!(value.text().await.unwrap(), "b".repeat(100));
    let (status, started) = reshard().await;
    assert!(status < 300, "{started}");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replacement_deletes_the_runs_of_a_keyspace_whose_keys_are_gone() {
    let (_directory, node) = node().await;
    let function = "/v1/keyspaces/default/functions/order";
    let runs = Vec::from_iter((0..600).map(|id| serde_json::json!({"id": id.to_string()})));
    let start = format!("{function}/start");
    crate::nodes::accepted(&node, Method::POST, &start, serde_json::json!({"runs": runs})).await;
    let has_run = async || get(&node, &format!("{function}/run?id=17"), &[]).await.status() == StatusCode::OK;
    let head = Section::of(Kind::Shard, &Shard { revision: 1, ..Shard::default() }).encode();

    problem(restore(&node, "backup=ab", &head).await, 412, "CONFLICT").await;
    assert_eq!(put(&node, "a", "1".to_owned(), &[]).await.status(), StatusCode::CREATED);
    problem(restore(&node, "backup=ab&replace=true", &head).await, 412, "CONFLICT").await;
    assert!(has_run().await);

    let deleted = send(&node, Method::DELETE, "/v1/keyspaces/default/keys/a", &[], Vec::new()).await;
    assert!(deleted.status().is_success());
    assert_eq!(restore(&node, "backup=ab&replace=true", &head).await.status(), StatusCode::OK);
    assert!(!has_run().await);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_invalid_backup_or_restore_request_is_refused() {
    let (_directory, node) = node().await;
    problem(get(&node, "/v1/keyspaces/other/backup", &[]).await, 404, "KEYSPACE_NOT_FOUND").await;
    problem(get(&node, &format!("{BACKUP}?shard=1"), &[]).await, 400, "INVALID_ARGUMENT").await;
    for query in ["format=1", "format=3", "read=causal"] {
        problem(get(&node, &format!("{BACKUP}?{query}"), &[]).await, 400, "INVALID_ARGUMENT").await;
    }
    problem(send(&node, Method::POST, BACKUP, &[], vec![0; 17]).await, 400, "INVALID_ARGUMENT").await;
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

    // The shard continues from the time in microseconds.
    let in_an_hour_us = std::time::UNIX_EPOCH.elapsed().unwrap().as_micros() as u64 + 3_600_000_000;
    for (revision, version) in [(in_an_hour_us, 1), (1, u64::MAX)] {
        let refused = problem(send_section(rows(revision, version)).await, 400, "INVALID_ARGUMENT").await;
        let number = revision.max(version).to_string();
        assert!(refused["detail"].as_str().unwrap().contains(&number), "{refused}");
        assert_eq!(get(&node, "/v1/keyspaces/default/keys/a", &[]).await.status(), StatusCode::NOT_FOUND);
    }
    let lease = Section::of(
        Kind::Leases,
        &Lease { id: u64::MAX, ttl_ms: 60_000, until_ms: None, guests: 0, owner: None },
    );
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

fn contents_of(bytes: &[u8]) -> Result<Contents, Damage> {
    let (mut sections, mut contents) = (Sections::of_part(), Contents::default());
    sections.push(bytes);
    while let Some(section) = sections.take()? {
        contents.take(&section)?;
    }
    assert!(contents.is_whole());
    Ok(contents)
}

async fn back_up(node: &super::Running, path: &str) -> Result<Contents, Damage> {
    let response = get(node, path, &[]).await;
    assert_eq!(response.status(), StatusCode::OK);
    contents_of(&response.bytes().await.unwrap())
}

async fn change(node: &super::Running, method: Method, path: &str, body: &str) {
    let path = format!("/v1/keyspaces/{path}");
    let response = send(node, method, &path, &[("content-type", "application/json")], body.into()).await;
    assert!(response.status().is_success(), "{path}: {}", response.text().await.unwrap());
}

async fn append_record(node: &super::Running) {
    change(node, Method::PUT, "default/streams/orders", "{}").await;
    change(node, Method::POST, "default/streams/orders/records", r#"{"records": [{"value": "one"}]}"#).await;
}

/// The name and the hash of each file.
fn files_in(directory: &Path) -> BTreeSet<(String, Vec<u8>)> {
    let paths = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    let hash = |path: &Path| ring::digest::digest(&ring::digest::SHA256, &fs::read(path).unwrap());
    let described = |path: std::path::PathBuf| (path.display().to_string(), hash(&path).as_ref().to_vec());
    paths.filter(|path| path.is_file()).map(described).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn streams_are_sent_only_in_format_2_and_a_damaged_block_is_named() {
    let (directory, node) = node().await;
    append_record(&node).await;
    let with_streams = format!("{BACKUP}?format=2");
    let shard = back_up(&node, &with_streams).await.unwrap().keyspaces[0].shards[0];
    assert_eq!((shard.format, shard.streams.offsets, shard.local), (2, 1, None));
    let (segment, _) =
        files_in(directory.path()).into_iter().find(|(path, _)| path.contains("/seg-")).unwrap();
    let mut bytes = fs::read(&segment).unwrap();
    bytes[20] ^= 1;
    fs::write(&segment, bytes).unwrap();
    let reason = back_up(&node, &with_streams).await.unwrap_err().reason;
    assert!(reason.contains("damaged or missing") && reason.contains("seg-"), "{reason}");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_gives_its_own_copy_while_it_runs_and_after_its_stop() {
    let (directory, node) = node().await;
    let leaderless = r#"{"replication": "leaderless", "read": "eventual"}"#;
    change(&node, Method::PUT, "feed", leaderless).await;
    change(&node, Method::PUT, "seats", r#"{"replication": "paxos"}"#).await;
    let keyspaces = ["default", "feed", "seats"];
    for name in keyspaces {
        change(&node, Method::PUT, &format!("{name}/keys/a"), "1").await;
        let contents = back_up(&node, &format!("/v1/keyspaces/{name}/backup?format=2&read=eventual")).await;
        let shard = contents.unwrap().keyspaces[0].shards[0];
        assert_eq!((shard.keys, shard.local.map(|local| local.is_stopped)), (1, Some(false)), "{name}");
    }
    // These writes follow the last requested checkpoint.
    for name in keyspaces {
        change(&node, Method::PUT, &format!("{name}/keys/b"), "2").await;
    }
    append_record(&node).await;
    assert!(matches!(StoppedCopy::open(directory.path()), Err(OfflineError::DataDir(_))));
    node.stop().await;

    let before = files_in(directory.path());
    let copy = StoppedCopy::open(directory.path()).unwrap();
    assert_eq!(copy.keyspaces().iter().map(|found| found.name.as_str()).collect::<Vec<_>>(), keyspaces);
    for name in keyspaces {
        let mut bytes = Vec::new();
        let exported = copy.export_shard(name, 0, &BTreeSet::new(), &mut |section| {
            bytes.extend(section.encode());
            true
        });
        exported.unwrap();
        let shard = contents_of(&bytes).unwrap().keyspaces[0].shards[0];
        assert_eq!((shard.keys, shard.local.map(|local| local.is_stopped)), (2, Some(true)), "{name}");
        assert_eq!(shard.streams.offsets, u64::from(name == "default"));
    }
    let refused = |shard| copy.export_shard("default", shard, &BTreeSet::new(), &mut |_| false);
    assert!(matches!(
        (refused(0), refused(1)),
        (Err(OfflineError::Stopped), Err(OfflineError::NoCopy { .. }))
    ));
    drop(copy);
    assert_eq!(files_in(directory.path()), before);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reported_backup_is_shown_and_has_a_metric() {
    let (_directory, node) = node().await;
    let has_metric = async |seconds: u64| {
        let metrics = get(&node, "/metrics", &[]).await.text().await.unwrap();
        metrics.contains(&format!("\nquorate_last_backup_timestamp_seconds {seconds}\n"))
    };
    assert_eq!(json(get(&node, "/v1/backup/last", &[]).await).await["completed_ms"], Value::Null);
    assert!(has_metric(0).await);
    for _ in 0..2 {
        let reported = json(send(&node, Method::PUT, "/v1/backup/last", &[], Vec::new()).await).await;
        assert_eq!(json(get(&node, "/v1/backup/last", &[]).await).await, reported);
        assert!(has_metric(reported["completed_ms"].as_u64().unwrap() / 1_000).await);
    }
    node.stop().await;
}
