//! Durable functions over HTTP. The tests act as the worker.

use base64::{Engine, engine::general_purpose::STANDARD};
use futures_util::future::join;
use reqwest::{Client, Method};
use serde_json::{Value, json};

use crate::{
    joining::until,
    nodes::{accepted, send},
    support::Running,
    watch::node,
};

/// No lease ends during a test.
const LEASE_MS: u64 = 600_000;
const HOUR_MS: u64 = 3_600_000;

/// A function in a keyspace.
#[derive(Clone, Copy)]
struct Function<'a> {
    node: &'a Running,
    keyspace: &'a str,
    name: &'a str,
}

impl Function<'_> {
    fn in_keyspace(&self, path: &str) -> String {
        format!("/v1/keyspaces/{}/{path}", self.keyspace)
    }

    fn path(&self, route: &str) -> String {
        self.in_keyspace(&format!("functions/{}/{route}", self.name))
    }

    async fn get(&self, route: &str) -> Value {
        accepted(self.node, Method::GET, &self.path(route), Value::Null).await
    }

    async fn post(&self, route: &str, body: Value) -> Value {
        accepted(self.node, Method::POST, &self.path(route), body).await
    }

    /// The status and the code of an error.
    async fn refusal(&self, route: &str, body: Value) -> String {
        let method = if body.is_null() { Method::GET } else { Method::POST };
        let (status, problem) = send(self.node, method, &self.path(route), body).await;
        format!("{status} {}", problem["code"].as_str().unwrap_or("success"))
    }

    async fn txn(&self, txn: Value) -> (u16, Value) {
        send(self.node, Method::POST, &self.in_keyspace("txn"), txn).await
    }

    async fn state(&self, id: &str) -> Value {
        self.get(&format!("run?id={id}")).await["run"]["state"].take()
    }

    async fn value(&self, key: &str) -> String {
        let url = self.node.url(&self.in_keyspace(&format!("keys/{key}")));
        reqwest::get(url).await.unwrap().text().await.unwrap()
    }

    async fn jobs(&self, request: Value) -> Value {
        let path = self.in_keyspace(&format!("groups/_runs.{}/work", self.name));
        accepted(self.node, Method::POST, &path, request).await
    }

    /// Takes wakeups until one claims a run, which must be this run. Returns the job and the outcome.
    async fn claim(&self, id: &str) -> (Value, Value) {
        let queue = format!("_runs.{}", self.name);
        let take = json!({"streams": [queue], "max": 1, "lease_ms": LEASE_MS, "wait_ms": 30_000});
        loop {
            let taken = self.jobs(take.clone()).await["jobs"][0].take();
            let woken = STANDARD.decode(taken["value_base64"].as_str().expect("a wakeup comes")).unwrap();
            let job = json!({"id": String::from_utf8(woken).unwrap(), "offset": taken["offset"], "token": taken["token"]});
            let claim =
                json!({"version": 2, "attempt": taken["attempt"], "timestamp_ms": taken["timestamp_ms"]});
            let outcome = self.work(&job, "claim", claim).await;
            if outcome["verdict"] != "ack" {
                assert_eq!(job["id"], id, "{outcome}");
                return (job, outcome);
            }
            self.ack(&job).await;
        }
    }

    async fn work(&self, job: &Value, field: &str, arguments: Value) -> Value {
        let mut operation = job.clone();
        operation[field] = arguments;
        self.post("work", json!({"operations": [operation]})).await["outcomes"][0].take()
    }

    /// Sends the last commit of a job, and finishes the job.
    async fn finish(&self, job: &Value, commit: Value) {
        let outcome = self.work(job, "commit", commit).await;
        assert_eq!(outcome["verdict"], "ack", "{outcome}");
        self.ack(job).await;
    }

    async fn ack(&self, job: &Value) {
        let (queue, offset, token) = (format!("_runs.{}", self.name), &job["offset"], &job["token"]);
        let result =
            json!({"stream": queue, "partition": 0, "offset": offset, "token": token, "action": "ack"});
        assert_eq!(self.jobs(json!({"results": [result]})).await["results"], json!(["applied"]));
    }
}

fn start(function: &str, id: &str) -> Value {
    json!({"start": {"function": function, "run": {"id": id, "input": "\"tea\"", "key": "ann"}}})
}

/// The values of one field in a list.
fn column(list: &Value, field: &str) -> Value {
    list.as_array().unwrap().iter().map(|item| item[field].clone()).collect()
}

/// A run starts with the user's writes, commits a step once, waits for a signal, and wakes the client of its result.
async fn an_order_completes(order: Function<'_>) {
    let put = json!({"put": {"key": "order/17", "value": "open"}});
    let (status, started) = order.txn(json!({"then": [start("order", "17"), put]})).await;
    assert_eq!(status, 200, "{started}");
    assert_eq!(started["responses"][0], json!({"start": {"created": true}}));
    assert_eq!(started["responses"][1]["put"]["version"], 1, "{started}");
    let absent = json!([{"key": "order/17", "target": "version", "result": "equal", "value": 0}]);
    let (_, skipped) = order.txn(json!({"compares": absent, "then": [start("order", "18")]})).await;
    assert_eq!((&skipped["succeeded"], &skipped["responses"]), (&json!(false), &json!([])), "{skipped}");
    assert_eq!(order.refusal("run?id=18", Value::Null).await, "404 KEY_NOT_FOUND");
    let again = order.post("start", json!({"runs": [{"id": "17", "input": "\"coffee\""}]})).await;
    assert_eq!(column(&again["runs"], "created"), json!([false]));

    let (job, claimed) = order.claim("17").await;
    assert_eq!((&claimed["verdict"], &claimed["run"]["input"]), (&json!("continue"), &json!("\"tea\"")));
    assert_eq!(order.state("17").await, "running");
    let reserve = json!([{"name": "reserve", "kind": "transaction", "value": "1"}]);
    let then = json!([{"increment": {"key": "tea", "by": -1}}]);
    let stale = json!({"sequence": 1, "steps": reserve, "txn": {"compares": absent, "then": then}});
    assert_eq!(order.work(&job, "commit", stale).await["verdict"], "conflict");
    let commit = json!({"sequence": 2, "steps": reserve, "txn": {"then": then}});
    let mut stranger = job.clone();
    stranger["offset"] = json!(99);
    assert_eq!(order.work(&stranger, "commit", commit.clone()).await["problem"]["code"], "FENCED");
    for _ in 0..2 {
        assert_eq!(order.work(&job, "commit", commit.clone()).await["verdict"], "continue");
    }
    assert_eq!(order.value("tea").await, "-1");
    order
        .finish(&job, json!({"after": 2, "sequence": 3, "steps": [{"name": "address", "kind": "wait"}]}))
        .await;
    let waiting = order.get("runs?state=waiting").await;
    assert_eq!(column(&waiting["runs"], "waits_for"), json!(["address"]));
    assert_eq!(order.post("results", json!({"ids": ["17"], "wait_ms": 20})).await["runs"], json!([]));

    let working = async {
        for (value, is_first) in [("\"Oslo\"", true), ("\"Rome\"", false)] {
            let signal = json!({"id": "17", "name": "address", "value": value});
            assert_eq!(order.post("signal", signal).await["changed"], is_first);
        }
        let (job, claimed) = order.claim("17").await;
        assert_eq!(claimed["steps"].as_array().map(Vec::len), Some(2), "{claimed}");
        order.finish(&job, json!({"sequence": 1, "end": true, "result": "\"sent\""})).await;
    };
    let (ended, ()) = join(order.post("results", json!({"ids": ["17"], "wait_ms": 60_000})), working).await;
    assert_eq!(column(&ended["runs"], "result"), json!(["\"sent\""]));
    let shown = order.get("run?id=17").await;
    assert_eq!((&shown["run"]["state"], &shown["run"]["version"]), (&json!("completed"), &json!(2)));
    assert_eq!(column(&shown["steps"], "value"), json!(["\"Oslo\"", "1"]));
    assert_eq!(column(&order.get("runs?key=ann").await["runs"], "id"), json!(["17"]));
}

/// An operator resumes, cancels and deletes runs, and a test ends a sleep.
async fn runs_are_mended(order: Function<'_>) {
    order.post("start", json!({"runs": [{"id": "late"}]})).await;
    let (job, _) = order.claim("late").await;
    order.finish(&job, json!({"sequence": 1, "end": true, "error": "no stock"})).await;
    assert_eq!(column(&order.get("runs?state=failed").await["runs"], "error"), json!(["no stock"]));
    assert_eq!(order.post("resume", json!({"id": "late"})).await["changed"], true);
    assert_eq!(order.refusal("delete", json!({"id": "late"})).await, "409 CONFLICT");
    let (job, _) = order.claim("late").await;
    order
        .finish(
            &job,
            json!({"sequence": 1, "steps": [{"name": "nap", "kind": "sleep", "delay_ms": HOUR_MS}]}),
        )
        .await;
    assert_eq!(order.post("advance", json!({"by_ms": 2 * HOUR_MS})).await["moved"], 1);
    let (job, claimed) = order.claim("late").await;
    assert_eq!(column(&claimed["steps"], "state"), json!(["completed"]), "{claimed}");

    // One commit starts a child, and a run of a third function in its transaction.
    let steps = json!([
        {"name": "note", "kind": "child", "function": "mail"},
        {"name": "bill", "kind": "transaction"},
    ]);
    let commit = json!({"sequence": 1, "steps": steps, "txn": {"then": [start("bill", "late")]}});
    assert_eq!(order.work(&job, "commit", commit).await["verdict"], "continue");
    let (mail, bill) = (Function { name: "mail", ..order }, Function { name: "bill", ..order });
    assert_eq!(bill.state("late").await, "queued");
    assert_eq!(bill.post("cancel", json!({"id": "late"})).await["state"], "cancelled");
    assert_eq!(order.post("cancel", json!({"id": "late"})).await["changed"], true);
    assert_eq!(order.work(&job, "commit", json!({"after": 1, "sequence": 1})).await["stopping"], true);
    order.finish(&job, json!({"after": 1, "sequence": 2, "end": true, "error": "cancelled"})).await;
    assert_eq!(order.state("late").await, "cancelled");
    assert_eq!(mail.state("late~order~note").await, "cancelled");
    assert_eq!(order.refusal("resume", json!({"id": "late"})).await, "409 CONFLICT");
    for is_first in [true, false] {
        assert_eq!(order.post("delete", json!({"id": "late"})).await["changed"], is_first);
    }
    let child = json!({"ids": ["late~order~note"], "wait_ms": 60_000});
    assert_eq!(mail.post("results", child).await["missing"], json!(["late~order~note"]));
}

async fn bad_requests_are_refused(order: Function<'_>) {
    let cases = [
        ("start", json!({"runs": []})),
        ("start", json!({"runs": [{"id": "a~b"}]})),
        ("start", json!({"runs": [{"id": "big", "input": "1".repeat(512 * 1024 + 1)}]})),
        ("signal", json!({"id": "17", "name": ""})),
        ("results", json!({"ids": ["17"], "wait_ms": 60_001})),
        ("work", json!({"operations": []})),
        ("run", Value::Null),
        ("runs?state=lost", Value::Null),
        ("runs?limit=1001", Value::Null),
    ];
    for (route, body) in cases {
        assert_eq!(order.refusal(route, body).await, "400 INVALID_ARGUMENT", "{route}");
    }
    assert_eq!(order.refusal("signal", json!({"id": "none", "name": "paid"})).await, "404 KEY_NOT_FOUND");
    let misnamed = Function { name: "a%20b", ..order };
    assert_eq!(misnamed.refusal("start", json!({"runs": [{"id": "1"}]})).await, "400 INVALID_ARGUMENT");
    let (status, nested) = order.txn(json!({"then": [{"txn": {"then": [start("order", "19")]}}]})).await;
    assert_eq!(status, 400, "{nested}");

    // An operation fails alone.
    let job = json!({"id": "17", "offset": 0, "token": 1});
    let operations = json!([job, {"id": "17", "offset": 0, "token": 1, "claim": {}}]);
    let outcomes = order.post("work", json!({"operations": operations})).await["outcomes"].take();
    assert_eq!(outcomes[0]["problem"]["code"], "INVALID_ARGUMENT", "{outcomes}");
    assert_eq!(outcomes[1]["verdict"], "ack", "{outcomes}");

    accepted(order.node, Method::PUT, &order.in_keyspace("streams/_runs.taken"), json!({"partitions": 2}))
        .await;
    let (status, taken) =
        send(order.node, Method::PUT, &order.in_keyspace("functions/taken"), Value::Null).await;
    assert_eq!((status, &taken["code"]), (409, &json!("CONFLICT")), "{taken}");
}

/// A transaction with a start may use the keys of runs, but the user's own operations in it may not.
async fn runs_outlast_a_deletion_of_all_keys(order: Function<'_>) {
    let txn = json!({"then": [{"delete": {"prefix": ""}}, start("order", "20"), start("order", "17")]});
    let url = order.node.url(&order.in_keyspace("txn"));
    for is_repeated in [false, true] {
        let request = Client::new().post(&url).header("idempotency-key", "clear").json(&txn);
        let sent = request.header("quorate-timeout-ms", "30000").send().await.unwrap();
        let answer: Value = sent.json().await.unwrap();
        assert_eq!(answer["receipt"]["deduplicated"] == true, is_repeated, "{answer}");
        assert_eq!(answer["responses"][0]["delete"]["deleted"], 2, "{answer}");
        assert_eq!(answer["responses"][1]["start"]["created"], true, "{answer}");
        assert_eq!(answer["responses"][2]["start"]["created"], false, "{answer}");
    }
    let keys = accepted(order.node, Method::GET, &order.in_keyspace("keys"), Value::Null).await;
    assert_eq!(keys["items"], json!([]));
    let listed = accepted(order.node, Method::GET, &order.in_keyspace("functions"), Value::Null).await;
    assert_eq!(column(&listed["functions"], "name"), json!(["bill", "mail", "order"]));
    assert_eq!(column(&listed["functions"], "cancelled"), json!([1, 0, 0]));
    assert_eq!(column(&listed["functions"], "completed"), json!([0, 0, 1]));
    assert_eq!(column(&listed["functions"], "queued"), json!([0, 0, 1]));
}

#[tokio::test]
async fn runs_start_continue_and_end_in_one_shard_and_in_several() {
    let (_directory, node) = node().await;
    for (keyspace, shards) in [("shop", 1), ("mall", 3)] {
        accepted(&node, Method::PUT, &format!("/v1/keyspaces/{keyspace}"), json!({"shards": shards})).await;
        let order = Function { node: &node, keyspace, name: "order" };
        an_order_completes(order).await;
        runs_are_mended(order).await;
        bad_requests_are_refused(order).await;
        runs_outlast_a_deletion_of_all_keys(order).await;
    }
    let leaderless = json!({"replication": "leaderless", "read": "eventual"});
    accepted(&node, Method::PUT, "/v1/keyspaces/likes", leaderless).await;
    let order = Function { node: &node, keyspace: "likes", name: "order" };
    assert_eq!(order.refusal("start", json!({"runs": [{"id": "1"}]})).await, "400 INVALID_ARGUMENT");
    let order = Function { keyspace: "none", ..order };
    assert_eq!(order.refusal("runs", Value::Null).await, "404 KEYSPACE_NOT_FOUND");
    node.stop().await;
}

#[tokio::test]
async fn the_sweeper_wakes_a_run_without_a_wakeup_and_the_metrics_count_runs() {
    let (_directory, node) = node().await;
    let order = Function { node: &node, keyspace: "default", name: "order" };
    let queue = order.in_keyspace("functions/order");
    for is_first in [true, false] {
        assert_eq!(accepted(&node, Method::PUT, &queue, Value::Null).await["created"], is_first);
    }
    order.post("start", json!({"runs": [{"id": "failing"}]})).await;
    let (job, _) = order.claim("failing").await;
    order.finish(&job, json!({"sequence": 1, "end": true, "error": "no stock"})).await;
    order.post("start", json!({"runs": [{"id": "lost"}]})).await;
    let wakeup = json!({"stream": "_runs.order", "partition": 0, "offset": 1});
    let cancel = order.in_keyspace("groups/_runs.order/jobs/cancel");
    assert_eq!(accepted(&node, Method::POST, &cancel, wakeup).await["changed"], true);

    accepted(&node, Method::PUT, "/v1/keyspaces/moved", json!({})).await;
    let moved = Function { keyspace: "moved", ..order };
    moved.post("start", json!({"runs": [{"id": "dropped"}]})).await;
    let reshard = json!({"shards": 2, "drop": ["streams"], "force": true});
    accepted(&node, Method::POST, &moved.in_keyspace("reshard/start"), reshard).await;
    until("the reshard has dropped the queue", async || {
        send(&node, Method::GET, &moved.in_keyspace("reshard"), Value::Null).await.1["job"]["phase"] == "done"
    })
    .await;
    let declared = accepted(&node, Method::PUT, &moved.in_keyspace("functions/order"), Value::Null).await;
    assert_eq!(declared["created"], true);
    assert_eq!(moved.claim("dropped").await.1["verdict"], "continue");
    assert_eq!(order.claim("lost").await.1["verdict"], "continue");

    let lines = [
        r#"quorate_runs{keyspace="default",function="order",state="failed"} 1"#,
        r#"quorate_runs_overdue{keyspace="default",function="order"} 0"#,
        r#"quorate_runs_count_partial{keyspace="default",function="order"} 0"#,
        r#"quorate_runs_ended_total{keyspace="default",function="order",state="failed"} 1"#,
        r#"quorate_runs_ended_total{keyspace="default",function="order",state="completed"} 0"#,
    ];
    until("the metrics count the runs", async || {
        let text = reqwest::get(node.url("/metrics")).await.unwrap().text().await.unwrap();
        lines.iter().all(|line| text.lines().any(|found| found == *line))
    })
    .await;
    node.stop().await;
}

#[tokio::test]
async fn a_disk_quota_refuses_starts_and_signals_while_a_worker_finishes_its_run() {
    let (_directory, node) = node().await;
    accepted(&node, Method::PUT, "/v1/keyspaces/small", json!({"disk_quota_bytes": 4 << 20})).await;
    let order = Function { node: &node, keyspace: "small", name: "order" };
    order.post("start", json!({"runs": [{"id": "first"}]})).await;
    // Each start takes about a hundredth of the quota, and workers may exceed it by a tenth.
    let input = json!("x".repeat(32 << 10)).to_string();
    let mut refusal = String::new();
    for number in 0..1_000 {
        refusal = order.refusal("start", json!({"runs": [{"id": number.to_string(), "input": input}]})).await;
        if refusal != "200 success" {
            break;
        }
    }
    assert!(refusal.ends_with("QUOTA_EXCEEDED"), "{refusal}");
    assert_eq!(order.refusal("signal", json!({"id": "first", "name": "paid"})).await, refusal);
    // A refusal would tell the caller that this run does not exist.
    assert_eq!(order.refusal("start", json!({"runs": [{"id": "0", "input": input}]})).await, "200 success");
    let (job, _) = order.claim("first").await;
    order.finish(&job, json!({"sequence": 1, "end": true})).await;
    assert_eq!(order.state("first").await, "completed");
    for route in ["resume", "cancel", "delete"] {
        assert_eq!(order.refusal(route, json!({"id": "0"})).await, "200 success", "{route}");
    }
    node.stop().await;
}

#[tokio::test]
async fn force_deletes_a_run_that_a_full_quota_keeps_from_ending() {
    for shards in [1, 4] {
        let (_directory, node) = node().await;
        let contract = json!({"quota_bytes": shards * 40_000, "shards": shards});
        accepted(&node, Method::PUT, "/v1/keyspaces/small", contract).await;
        let order = Function { node: &node, keyspace: "small", name: "order" };
        order.post("start", json!({"runs": [{"id": "17"}]})).await;
        let (job, _) = order.claim("17").await;
        for bytes in [10_000, 1_000, 100, 1] {
            for number in 0.. {
                let key = format!("{}{bytes}/{number}", runs::tag_of("17"));
                let put = json!({"put": {"key": key, "value": "x".repeat(bytes)}});
                let (status, problem) = order.txn(json!({"then": [put]})).await;
                if status != 200 {
                    assert_eq!(problem["code"], "QUOTA_EXCEEDED", "{problem}");
                    break;
                }
            }
        }
        let refusal = order.refusal("signal", json!({"id": "17", "name": "paid"})).await;
        assert!(refusal.ends_with("QUOTA_EXCEEDED"), "{refusal}");

        let beyond = json!({"sequence": 1, "end": true, "result": json!("x".repeat(500)).to_string()});
        assert_eq!(order.work(&job, "commit", beyond).await["problem"]["code"], "QUOTA_EXCEEDED");
        assert_eq!(order.refusal("delete", json!({"id": "17"})).await, "409 CONFLICT");
        assert_eq!(order.post("delete", json!({"id": "17", "force": true})).await["changed"], true);
        assert_eq!(order.refusal("run?id=17", Value::Null).await, "404 KEY_NOT_FOUND");
        node.stop().await;
    }
}
