//! A reader gets each key of one moment, and each record, or an error.

use std::process::Stdio;

use serde_json::{Value, json};
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    process::Child,
};

use crate::cluster::Cluster;

/// Starts a command whose standard streams are pipes.
fn spawn(cluster: &Cluster, line: &str) -> Child {
    let mut command = cluster.binary(&format!("{line} --timeout-ms 30000"));
    command.env("QUORATE_ENDPOINTS", cluster.endpoints.join(","));
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
}

async fn put_all(cluster: &Cluster, keyspace: &str, keys: impl Iterator<Item = String>, value: &str) {
    let puts = Value::from_iter(keys.map(|key| json!({"put": {"key": key, "value": value}})));
    cluster.write("txn.json", &json!({"then": puts}).to_string());
    cluster.run(0, &format!("txn txn.json --keyspace {keyspace}")).await;
}

async fn put_numbers(cluster: &Cluster, stream: &str, count: u32) {
    cluster.write("numbers", &String::from_iter((0..count).map(|number| format!("{number}\n"))));
    cluster.run(0, &format!("stream put {stream} --file numbers")).await;
}

#[tokio::test]
async fn a_list_fails_if_its_moment_is_compacted() {
    let (cluster, _) = Cluster::single(1);
    // The first page exceeds the pipe's buffer, so the command waits before it reads the second page.
    let long = "k".repeat(300);
    put_all(&cluster, "default", (0..1_001).map(|number| format!("{long}{number:04}")), "old").await;
    let mut list = spawn(&cluster, "list");
    list.stdout.as_mut().unwrap().read_u8().await.unwrap();
    let revision = cluster.json(0, "put z new").await["revision"].take();
    cluster.run(0, &format!("compact --revision {revision}")).await;
    let output = list.wait_with_output().await.unwrap();
    assert_eq!(output.status.code(), Some(1));
    assert!(String::from_utf8(output.stderr).unwrap().contains("COMPACTED"));
}

#[tokio::test]
async fn an_export_shows_no_half_transaction() {
    let (cluster, _) = Cluster::single(1);
    for (keyspace, shards) in [("narrow", 1), ("wide", 3)] {
        cluster.run(0, &format!("keyspace create {keyspace} --shards {shards}")).await;
        put_all(&cluster, keyspace, (0..1_001).map(|number| format!("{number:04}")), "0").await;
        let line = format!("export {keyspace} --keyspace {keyspace}");
        let mut export = spawn(&cluster, &line);
        let mut round = 0;
        while export.try_wait().unwrap().is_none() {
            round += 1;
            put_all(&cluster, keyspace, ["0000", "1000"].map(String::from).into_iter(), &round.to_string())
                .await;
        }
        assert!(export.wait().await.unwrap().success());
        let read = |key: &str| std::fs::read(cluster.path(keyspace).join(key)).unwrap();
        assert_eq!(read("0000"), read("1000"));
    }
}

#[tokio::test]
async fn an_agent_lists_one_moment() {
    let (cluster, _) = Cluster::single(1);
    cluster.run(0, "keyspace create wide --shards 3").await;
    put_all(&cluster, "wide", ["a", "b", "c"].map(String::from).into_iter(), "old").await;
    let mut server = spawn(&cluster, "mcp --keyspace wide");
    let (mut input, mut output) =
        (server.stdin.take().unwrap(), BufReader::new(server.stdout.take().unwrap()).lines());
    let mut call = async |method: &str, params: Value| {
        let request = json!({"jsonrpc": "2.0", "id": 1, "method": method, "params": params});
        input.write_all(format!("{request}\n").as_bytes()).await.unwrap();
        if method == "initialize" {
            let ready = json!({"jsonrpc": "2.0", "method": "notifications/initialized"});
            input.write_all(format!("{ready}\n").as_bytes()).await.unwrap();
        }
        serde_json::from_str::<Value>(&output.next_line().await.unwrap().unwrap()).unwrap()["result"].take()
    };
    let client = json!({"name": "test", "version": "1"});
    call("initialize", json!({"protocolVersion": "2025-06-18", "capabilities": {}, "clientInfo": client}))
        .await;
    let (mut keys, mut cursor) = (Vec::new(), Value::Null);
    while keys.is_empty() || !cursor.is_null() {
        let result =
            call("tools/call", json!({"name": "list", "arguments": {"limit": 1, "cursor": cursor}})).await;
        let mut page: Value = serde_json::from_str(result["content"][0]["text"].as_str().unwrap()).unwrap();
        keys.push(page["keys"][0]["key"].take());
        cursor = page["next"].take();
        cluster.run(0, "put --keyspace wide bb new").await;
    }
    assert_eq!(keys, ["a", "b", "c"]);
}

#[tokio::test]
async fn a_group_commits_only_the_records_that_a_pipe_has_passed_on() {
    let (cluster, _) = Cluster::single(1);
    // With `at_most_once`, the poll after the last record that was read has committed its one record.
    for (delivery, committed) in [("at_least_once", 2), ("at_most_once", 3)] {
        cluster.run(0, &format!("stream create {delivery} --delivery {delivery}")).await;
        put_numbers(&cluster, delivery, 500).await;
        let read = format!("stream read {delivery} --group {delivery} --values");
        let mut reader = spawn(&cluster, &read);
        let mut lines = BufReader::new(reader.stdout.take().unwrap()).lines();
        for expected in ["0", "1"] {
            assert_eq!(lines.next_line().await.unwrap().unwrap(), expected);
        }
        drop(lines);
        reader.wait().await.unwrap();
        assert_eq!(cluster.run(0, &format!("{read} --limit 1")).await, format!("{committed}\n"));
    }
}

#[tokio::test]
async fn a_group_stops_at_removed_records_until_it_is_reset() {
    let (cluster, _) = Cluster::single(1);
    cluster.run(0, "keyspace create wide --shards 2").await;
    let run = async |code, line: &str| cluster.run(code, &format!("stream {line} --keyspace wide")).await;
    run(0, "create orders --partitions 2").await;
    let read = "read orders --group billing --values";
    for partition in 0..2 {
        run(0, &format!("put orders first --partition {partition}")).await;
    }
    run(0, read).await;
    for partition in 0..2 {
        for value in ["removed", "kept"] {
            run(0, &format!("put orders {value} --partition {partition}")).await;
        }
        run(0, &format!("trim orders --partition {partition} --before 2")).await;
        let refused = run(1, read).await;
        assert!(refused.contains("COMPACTED") && refused.contains("orders --to earliest"));
        run(0, "reset billing orders --to earliest").await;
        assert_eq!(run(0, read).await, "kept\n");
    }
}

#[tokio::test]
async fn an_offset_from_before_a_restore_skips_no_new_record() {
    let (cluster, _) = Cluster::single(1);
    cluster.run(0, "stream create orders").await;
    put_numbers(&cluster, "orders", 2).await;
    cluster.run(0, "backup night.qbk").await;
    put_numbers(&cluster, "orders", 2).await;
    let mut position = 4;
    for _ in 0..2 {
        cluster.run(0, "restore night.qbk --replace").await;
        put_numbers(&cluster, "orders", 3).await;
        let read = format!("stream read orders --from {position}");
        assert_eq!(cluster.run(0, &format!("{read} --values")).await, "0\n1\n2\n");
        position = cluster.json(0, &read).await["offset"].as_u64().unwrap() + 3;
    }
}
