//! Streams and consumer groups, over HTTP.

use base64::{Engine, engine::general_purpose::STANDARD};
use reqwest::{Client, RequestBuilder};
use serde_json::{Value, json};

use crate::{
    cluster::configs,
    support::Running,
    three::start_all,
    watch::{Events, node},
};

/// A request such as `GET streams`.
fn request(node: &Running, line: &str) -> RequestBuilder {
    let (method, path) = line.split_once(' ').unwrap();
    Client::new().request(method.parse().unwrap(), node.url(&format!("/v1/keyspaces/default/{path}")))
}

async fn expect(status: u16, request: RequestBuilder) -> Value {
    let response = request.send().await.unwrap();
    let (found, url) = (response.status(), response.url().clone());
    let body: Value = response.json().await.unwrap();
    assert_eq!(found, status, "{url}: {body}");
    body
}

async fn send(node: &Running, status: u16, line: &str, body: Value) -> Value {
    expect(status, request(node, line).json(&body)).await
}

async fn get(node: &Running, path: &str) -> Value {
    expect(200, request(node, &format!("GET {path}"))).await
}

/// Creates the stream `s` with the values a, b and c, at the times 10, 20 and 30.
async fn fill(node: &Running, contract: Value) {
    send(node, 201, "PUT streams/s", contract).await;
    let records =
        [("a", 10), ("b", 20), ("c", 30)].map(|(value, ms)| json!({"value": value, "timestamp_ms": ms}));
    send(node, 200, "POST streams/s/records/batch", json!({"records": records})).await;
}

fn values(list: &Value) -> Vec<String> {
    let bytes =
        list.as_array().unwrap().iter().map(|item| STANDARD.decode(item["value_base64"].as_str().unwrap()));
    bytes.map(|bytes| String::from_utf8(bytes.unwrap()).unwrap()).collect()
}

#[tokio::test]
async fn a_contract_is_created_altered_and_deleted_by_its_version() {
    let (_directory, node) = node().await;
    expect(201, request(&node, "PUT streams/s")).await;
    send(&node, 200, "PUT streams/s", json!({"partitions": 1})).await;
    send(&node, 409, "PUT streams/s", json!({"partitions": 2})).await;
    let alter = || request(&node, "PATCH streams/s").json(&json!({"partitions": 2, "retention_s": null}));
    for deduplicated in [false, true] {
        let altered = expect(200, alter().header("if-match", "\"1\"").header("idempotency-key", "k")).await;
        assert_eq!(altered["receipt"]["deduplicated"], deduplicated);
    }
    expect(412, alter().header("if-match", "\"1\"")).await;
    assert_eq!(expect(200, alter()).await["version"], 2);
    assert_eq!(get(&node, "streams").await["streams"][0]["contract"].get("retention_s"), Some(&Value::Null));
    assert_eq!(get(&node, "streams/s").await["partitions"][1]["high_watermark"], 0);
    expect(412, request(&node, "DELETE streams/s").header("if-match", "\"1\"")).await;
    expect(200, request(&node, "DELETE streams/s")).await;
    assert_eq!(expect(404, request(&node, "GET streams/s")).await["code"], "STREAM_NOT_FOUND");
    node.stop().await;
}

#[tokio::test]
async fn reads_start_anywhere_and_invalid_requests_change_nothing() {
    let (_directory, node) = node().await;
    fill(&node, json!({"batch_bytes_max": 1024})).await;
    send(&node, 200, "POST streams/s/trim", json!({"partition": 0, "before": 1})).await;
    let batch = |record| json!({"records": [{"value": "d"}, record]});
    let append = json!({"append": {"stream": "s", "value": "d"}});
    for (status, line, body, detail) in [
        (410, "GET streams/s/records?from=0", json!({}), "starts at 1"),
        (400, "GET streams/s/records?from=4", json!({}), "ends at 3"),
        (400, "GET streams/s/records?partition=1", json!({}), "partition 1"),
        (400, "GET streams/s/records?wait_ms=60001", json!({}), "wait_ms"),
        (400, "POST streams/s/records/batch", batch(json!({"key": "k"})), "records[1].value"),
        (413, "POST streams/s/records/batch", batch(json!({"value": "v".repeat(1024)})), "1024"),
        (400, "POST txn", json!({"then": [{"txn": {"then": [append]}}]}), "outermost"),
        (404, "POST txn", json!({"then": [append, {"append": {"stream": "x", "value": ""}}]}), "\"x\""),
        (400, "PATCH streams/s", json!({"retention": 1}), "unknown field"),
        (422, "PATCH streams/s", json!({"attempts_max": 0}), "attempts_max"),
    ] {
        let problem = send(&node, status, line, body).await;
        assert!(problem["detail"].as_str().unwrap().contains(detail), "{problem}");
    }
    for (from, expected, next) in [
        ("earliest", "bc", 3),
        ("1&max=1", "b", 2),
        ("time:21", "c", 3),
        ("time:31", "", 3),
        ("latest", "", 3),
    ] {
        let page = get(&node, &format!("streams/s/records?from={from}")).await;
        assert_eq!((&*values(&page["records"]).concat(), &page["next"]), (expected, &json!(next)), "{from}");
    }
    node.stop().await;
}

#[tokio::test]
async fn every_node_appends_once_and_wakes_the_readers_of_the_others() {
    let directory = tempfile::tempdir().unwrap();
    let nodes = start_all(&configs(directory.path())).await;
    fill(&nodes[0], json!({})).await;
    let follow = request(&nodes[1], "GET streams/s/records").header("accept", "text/event-stream");
    let mut events = Events::of(follow.header("last-event-id", "2").send().await.unwrap());
    assert_eq!(events.next().await.unwrap().name, "started");
    for offset in 3..6 {
        let append = |node: usize| {
            let append = request(&nodes[node % 3], "POST streams/s/records").body("v");
            expect(200, append.header("quorate-record-key", "%FF").header("idempotency-key", offset))
        };
        let path = format!("streams/s/records?from={offset}&wait_ms=60000");
        let (page, first, again) =
            tokio::join!(get(&nodes[offset % 3], &path), append(offset + 1), append(offset + 2));
        assert_eq!(
            [&first["offset"], &again["offset"], &page["receipt"]["stream"]["offset"]],
            [&json!(offset); 3]
        );
        assert_eq!(page["receipt"]["delivered"], "linearizable");
        assert_eq!(page["records"][0]["key_base64"], "/w==");
        let event = events.next().await.unwrap();
        assert_eq!((event.id, &event.data), (Some(offset as u64), &page["records"][0]));
    }
    expect(200, request(&nodes[2], "DELETE streams/s")).await;
    assert_eq!(events.next().await.unwrap().data["code"], "STREAM_NOT_FOUND");
    futures_util::future::join_all(nodes.map(Running::stop)).await;
}

#[tokio::test]
async fn only_the_poison_record_becomes_a_dead_letter() {
    let (_directory, node) = node().await;
    send(&node, 201, "PUT streams/dead", json!({})).await;
    fill(&node, json!({"attempts_max": 2, "dead_letter": "dead"})).await;
    let mut commits = Vec::new();
    for (expected, attempt, next) in [("abc", 1, 0), ("a", 2, 1), ("b", 2, 1), ("c", 2, 3)] {
        let polled = send(&node, 200, "POST groups/g/poll", json!({"member": "m", "stream": "s"})).await;
        assert_eq!((&*values(&polled["records"]).concat(), &polled["attempt"]), (expected, &json!(attempt)));
        let commit =
            json!({"stream": "s", "partition": 0, "token": polled["token"], "next": next, "retry_in_ms": 0});
        send(&node, 200, "POST groups/g/commit", commit.clone()).await;
        commits.push(commit);
    }
    assert_eq!(send(&node, 412, "POST groups/g/commit", commits.remove(0)).await["code"], "FENCED");
    let dead = get(&node, "streams/dead/records").await;
    assert_eq!(values(&dead["records"]), ["b"]);
    assert_eq!(values(&dead["records"][0]["headers"]), ["s", "0", "1", "g", "2"]);
    node.stop().await;
}

#[tokio::test]
async fn a_transaction_commits_its_offset_once_and_the_lag_follows() {
    let (_directory, node) = node().await;
    fill(&node, json!({"delivery": "exactly_once"})).await;
    let mut txn = json!({
        "compares": [{"committed_offset": {"group": "g\"", "stream": "s", "partition": 0}, "result": "equal", "value": 0}],
        "then": [
            {"append": {"stream": "s", "value": null}},
            {"delete": {"key": "k"}},
            {"commit_offset": {"group": "g\"", "stream": "s", "partition": 0, "next": 3}},
        ],
    });
    let refusal = send(&node, 400, "POST txn", txn.clone()).await;
    assert!(refusal["detail"].as_str().unwrap().contains("then[2].commit_offset.stream_id"), "{refusal}");
    txn["then"][2]["commit_offset"]["stream_id"] = get(&node, "streams/s/records").await["stream_id"].take();
    let responses =
        json!([{"append": {"partition": 0, "offset": 3}}, {"delete": {"deleted": 0}}, {"commit_offset": {}}]);
    assert_eq!(send(&node, 200, "POST txn", txn.clone()).await["responses"], responses);
    assert_eq!(send(&node, 200, "POST txn", txn).await["succeeded"], false);
    assert_eq!(get(&node, "groups/g%22").await["partitions"][0]["lag"], 1);

    for (status, backwards) in [(409, false), (200, true)] {
        let reset = json!({"offsets": [{"stream": "s", "partition": 0, "next": 2}], "backwards": backwards});
        send(&node, status, "PUT groups/g%22/offsets", reset).await;
    }
    let metrics = reqwest::get(node.url("/metrics")).await.unwrap().text().await.unwrap();
    for line in [r#"records{keyspace="default",consumer_group="g\"",stream="s"} 2"#, "incomplete 0"] {
        assert!(metrics.contains(&format!("quorate_consumer_lag_{line}\n")), "{metrics}");
    }
    assert_eq!(get(&node, "groups").await["groups"][0]["kind"], "native");
    expect(200, request(&node, "DELETE groups/g%22")).await;
    assert_eq!(expect(404, request(&node, "GET groups/g%22")).await["code"], "GROUP_NOT_FOUND");
    node.stop().await;
}

#[tokio::test]
async fn a_tag_keeps_a_change_from_the_item_that_has_replaced_it() {
    let (_directory, node) = node().await;
    send(&node, 201, "PUT streams/s", json!({})).await;
    let due_ms = std::time::UNIX_EPOCH.elapsed().unwrap().as_millis() as u64 + 3_600_000;
    let record = |value: &str| json!({"record": {"value": value, "deliver_at_ms": due_ms}});
    let schedule = |value: &str| json!({"record": {"value": value}, "cron": "@yearly"});
    let mut tags = Vec::new();
    for value in ["shown", "replacement"] {
        send(&node, 200, "PUT streams/s/delayed/d", record(value)).await;
        send(&node, 200, "PUT streams/s/schedules/n", schedule(value)).await;
        let (record, schedule) =
            (get(&node, "streams/s/delayed/d").await, get(&node, "streams/s/schedules/n").await);
        tags.push([record["record"]["tag"].to_string(), schedule["schedule"]["tag"].to_string()]);
    }
    let changes = [
        (0, "PATCH streams/s/delayed/d"),
        (0, "DELETE streams/s/delayed/d"),
        (1, "POST streams/s/schedules/n/pause"),
        (1, "POST streams/s/schedules/n/resume"),
        (1, "POST streams/s/schedules/n/run"),
        (1, "DELETE streams/s/schedules/n"),
    ];
    for (kind, line) in changes {
        let change = |tag: &str| {
            let request = request(&node, line).header("if-match", tag);
            if line.starts_with("PATCH") {
                request.json(&json!({"deliver_at_ms": due_ms + 1}))
            } else {
                request
            }
        };
        expect(400, change("*")).await;
        assert_eq!(expect(412, change(&tags[0][kind])).await["code"], "CONFLICT", "{line}");
        let done = expect(200, change(&tags[1][kind])).await;
        assert!(done["found"] == true || done["appended"]["offset"] == 0, "{line}: {done}");
    }
    let missing = request(&node, "POST streams/s/schedules/n/run").header("if-match", &tags[1][1]);
    assert_eq!(expect(200, missing).await["appended"], Value::Null);
    assert_eq!(values(&get(&node, "streams/s/records").await["records"]), ["replacement"]);
    node.stop().await;
}
