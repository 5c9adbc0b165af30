//! The flow control of a queue over HTTP, and its metrics.

use reqwest::{Client, Method};
use serde_json::{Value, json};

use crate::{
    joining::until,
    nodes::{accepted, send},
    support::Running,
    watch::node,
};

const KEYSPACE: &str = "/v1/keyspaces/default";
const GROUP: &str = "/v1/keyspaces/default/groups/senders";
/// No lease and no snooze ends during a test.
const LONG_MS: u64 = 600_000;

async fn create(node: &Running, stream: &str, partitions: u32, records: Value) {
    let path = format!("{KEYSPACE}/streams/{stream}");
    accepted(node, Method::PUT, &path, json!({"groups": ["senders"], "partitions": partitions})).await;
    accepted(node, Method::POST, &format!("{path}/records/batch"), json!({"records": records})).await;
}

/// Creates the stream `hooks` with a job for each key.
async fn create_hooks(node: &Running, keys: &[&str]) {
    create(node, "hooks", 1, keys.iter().map(|key| json!({"key": key, "value": "job"})).collect()).await;
}

async fn set(node: &Running, mut settings: Value) {
    settings["stream"] = json!("hooks");
    accepted(node, Method::PUT, &format!("{GROUP}/flow"), settings).await;
}

async fn get(node: &Running, rest: &str) -> Value {
    accepted(node, Method::GET, &format!("{GROUP}/{rest}"), Value::Null).await
}

async fn post(node: &Running, rest: &str, body: Value) -> Value {
    accepted(node, Method::POST, &format!("{GROUP}/{rest}"), body).await
}

/// Takes all jobs that may start, and sorts them by offset.
async fn take(node: &Running) -> Vec<Value> {
    let taken = post(node, "work", json!({"streams": ["hooks"], "max": 100, "lease_ms": LONG_MS})).await;
    let mut jobs = taken["jobs"].as_array().unwrap().clone();
    jobs.sort_by_key(|job| job["offset"].as_u64());
    jobs
}

/// These fields of each item.
fn fields(items: &Value, names: &[&str]) -> Value {
    let of_item = |item: &Value| -> Value { names.iter().map(|name| item[*name].clone()).collect() };
    items.as_array().unwrap().iter().map(of_item).collect()
}

#[tokio::test]
async fn an_operator_sees_why_each_key_waits() {
    let (_directory, node) = node().await;
    create_hooks(&node, &["busy", "busy", "busy", "held", "held", "later", "later"]).await;
    set(&node, json!({"key_concurrency": 1, "key_breaker": 5})).await;
    set(&node, json!({"key": "held", "paused": true})).await;
    let jobs = take(&node).await;
    assert_eq!(fields(&json!(jobs), &["offset"]), json!([[0], [5]]));
    let snooze = json!({
        "stream": "hooks", "partition": 0, "offset": 5, "token": jobs[1]["token"],
        "action": "snooze", "delay_ms": LONG_MS, "scope": "key",
    });
    assert_eq!(post(&node, "work", json!({"results": [snooze]})).await["results"], json!(["applied"]));
    assert_eq!(take(&node).await, Vec::<Value>::new());

    let all = get(&node, "keys?stream=hooks").await;
    assert_eq!(
        fields(&all["keys"], &["key", "waiting", "running", "reason"]),
        json!([["busy", 2, 1, "concurrency"], ["held", 2, 0, "pause"], ["later", 1, 0, "snooze"]])
    );
    assert_eq!((&all["unlabelled"], &all["keys"][0]["limits"]["key_breaker"]), (&json!(0), &json!(5)));
    let first = get(&node, "keys?stream=hooks&limit=2").await;
    let rest = get(&node, &format!("keys?stream=hooks&after={}", first["next"].as_str().unwrap())).await;
    assert_eq!((fields(&rest["keys"], &["key"]), &rest["next"]), (json!([["later"]]), &Value::Null));
    for (filter, keys) in [
        ("reason=pause", json!([["held"]])),
        ("key=held", json!([["held"]])),
        ("key_base64=YnVzeQ%3D%3D", json!([["busy"]])),
        ("key=hel", json!([])),
        ("key=held&reason=worker", json!([])),
    ] {
        let page = get(&node, &format!("keys?stream=hooks&{filter}")).await;
        assert_eq!(fields(&page["keys"], &["key"]), keys, "{filter}");
    }

    set(&node, json!({"paused": true})).await;
    let flow = get(&node, "queues").await["queues"][0]["flow"].take();
    assert_eq!((&flow["blocked"], &flow["overrides"]), (&json!("pause"), &json!(1)));
    assert_eq!(flow["keys"], json!({"concurrency": 1, "pause": 1, "snooze": 1}));
    let labels = r#"keyspace="default",consumer_group="senders",stream="hooks""#;
    let mut text = String::new();
    until("the metrics of the paused queue", async || {
        text = reqwest::get(node.url("/metrics")).await.unwrap().text().await.unwrap();
        text.contains(&format!("quorate_queue_blocked{{{labels},reason=\"pause\"}} 1\n"))
    })
    .await;
    assert!(text.contains(&format!("quorate_job_keys{{{labels},reason=\"snooze\"}} 1\n")), "{text}");
    assert!(text.contains(&format!("quorate_job_wait_milliseconds{{{labels}}} 0\n")), "{text}");
    assert!(!text.contains("\"later\""), "a key is no label");

    let cancelled = post(&node, "keys/cancel", json!({"stream": "hooks", "key": "busy"})).await;
    assert_eq!(cancelled["cancelled"], 2, "the running job stays");
    set(&node, json!({"paused": false, "unset": ["key_concurrency"]})).await;
    set(&node, json!({"key": "held", "paused": false})).await;
    assert_eq!(fields(&json!(take(&node).await), &["offset"]), json!([[3], [4]]));
    node.stop().await;
}

#[tokio::test]
async fn a_change_keeps_the_other_settings_and_the_bytes_of_a_key() {
    let (_directory, node) = node().await;
    create_hooks(&node, &["a"]).await;
    let rate = json!({"jobs": 30, "per_s": 60});
    set(&node, json!({"concurrency": 9, "key_rate": rate, "key_order": true})).await;
    set(&node, json!({"key_breaker": 3, "unset": ["concurrency"]})).await;
    set(&node, json!({"key_base64": "/w==", "key_order": false})).await;
    let flow = get(&node, "flow?stream=hooks").await;
    assert_eq!(
        fields(&json!([flow]), &["fair", "concurrency", "key_rate", "key_order", "key_breaker"]),
        json!([[true, null, rate, true, 3]])
    );
    assert_eq!(
        fields(&flow["overrides"], &["key", "key_base64", "key_order", "key_rate"]),
        json!([[null, "/w==", false, null]])
    );
    set(&node, json!({"key_base64": "/w==", "unset": ["key_order"]})).await;
    assert_eq!(get(&node, "flow?stream=hooks").await["overrides"], json!([]));
    node.stop().await;
}

#[tokio::test]
async fn a_key_is_found_and_cancelled_in_each_partition() {
    let (_directory, node) = node().await;
    let records = [(0, "z"), (1, "a"), (1, "m"), (3, "m"), (3, "gone")];
    let records = records.map(|(partition, key)| json!({"partition": partition, "key": key, "value": "job"}));
    create(&node, "hooks", 4, json!(records)).await;
    assert_eq!(get(&node, "keys?stream=hooks").await["unlabelled"], 5);
    // A call works for about a second, which a busy machine can exceed.
    let (mut cancelled, mut request) = (0, json!({"stream": "hooks", "key": "gone"}));
    loop {
        let step = post(&node, "keys/cancel", request.clone()).await;
        cancelled += step["cancelled"].as_u64().unwrap();
        let Some(next) = step.get("next") else { break };
        request["after"] = next.clone();
    }
    assert_eq!(cancelled, 1);
    let page = get(&node, "keys?stream=hooks&key=m").await;
    assert_eq!(fields(&page["keys"], &["partition", "key"]), json!([[1, "m"], [3, "m"]]));
    node.stop().await;
}

#[tokio::test]
async fn bad_requests_change_nothing() {
    let (_directory, node) = node().await;
    create_hooks(&node, &["a"]).await;
    create(&node, "wide", 2, json!([{"value": "job"}])).await;
    let refused = async |method: Method, rest: &str, body: Value, code: &str| {
        let (_, problem) = send(&node, method, &format!("{GROUP}/{rest}"), body.clone()).await;
        assert_eq!(problem["code"], code, "{rest} {body}: {problem}");
        assert_eq!(problem["applied"], "not_applied", "{rest} {body}");
    };
    for mut body in [
        json!({}),
        json!({"concurrency": 0}),
        json!({"concurrency": null}),
        json!({"rate": {"jobs": 1, "per_s": 0}}),
        json!({"rate": "10/s"}),
        json!({"key_order": true, "key_concurrency": 2}),
        json!({"fair": false, "key_breaker": 1}),
        json!({"key": "a", "concurrency": 1}),
        json!({"key": "a", "key_base64": "YQ==", "paused": true}),
        json!({"key_base64": "?", "paused": true}),
        json!({"concurrency": 1, "unset": ["concurrency"]}),
        json!({"unset": ["fair"]}),
    ] {
        body["stream"] = json!("hooks");
        refused(Method::PUT, "flow", body, "INVALID_ARGUMENT").await;
    }
    refused(Method::PUT, "flow", json!({"stream": "wide", "key_concurrency": 1}), "CONFLICT").await;
    refused(Method::POST, "keys/cancel", json!({"stream": "hooks"}), "INVALID_ARGUMENT").await;
    let ack =
        json!({"stream": "hooks", "partition": 0, "offset": 0, "token": 1, "action": "ack", "scope": "key"});
    refused(Method::POST, "work", json!({"results": [ack]}), "INVALID_ARGUMENT").await;
    for query in ["reason=slow", "limit=101", "after=0.f", "after=x"] {
        refused(Method::GET, &format!("keys?stream=hooks&{query}"), Value::Null, "INVALID_ARGUMENT").await;
    }
    let keyed =
        Client::new().post(node.url(&format!("{GROUP}/keys/cancel"))).header("idempotency-key", "once");
    assert_eq!(keyed.json(&json!({"stream": "hooks", "key": "a"})).send().await.unwrap().status(), 400);

    let flow = get(&node, "flow?stream=hooks").await;
    assert_eq!(
        fields(&json!([flow]), &["fair", "concurrency", "key_order", "overrides"]),
        json!([[true, null, false, []]])
    );
    assert_eq!(take(&node).await.len(), 1);
    node.stop().await;
}
