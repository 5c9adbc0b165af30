//! The transactions in a worker's request, and the requests of many workers at one node.

use std::{
    cell::Cell,
    collections::{BTreeMap, BTreeSet},
};

use futures_util::future::join_all;
use reqwest::{Client, Method, RequestBuilder};
use serde_json::{Value, json};

use crate::{
    nodes::{accepted, send},
    support::Running,
    watch::node,
};

const KEYSPACE: &str = "/v1/keyspaces/shop";
const WORK: &str = "/v1/keyspaces/shop/groups/g/work";
/// No lease ends during a test.
const LEASE_MS: u64 = 600_000;

async fn fill(node: &Running, shards: u32, jobs: usize) {
    accepted(node, Method::PUT, KEYSPACE, json!({"shards": shards})).await;
    accepted(node, Method::PUT, &format!("{KEYSPACE}/streams/s"), json!({"partitions": shards})).await;
    for batch in vec![json!({"value": "job"}); jobs].chunks(100) {
        let path = format!("{KEYSPACE}/streams/s/records/batch");
        accepted(node, Method::POST, &path, json!({"records": batch})).await;
    }
}

fn take(max: u64) -> Value {
    json!({"streams": ["s"], "max": max, "lease_ms": LEASE_MS})
}

fn named(job: &Value, field: &str, value: &str) -> Value {
    json!({"stream": "s", "partition": job["partition"], "offset": job["offset"], "token": job["token"], field: value})
}

/// The transaction that counts a job, and finishes it.
fn counting(job: &Value, key: &str) -> Value {
    let then = json!([{"increment": {"key": "sent", "by": 1}}, {"ack": named(job, "group", "g")}]);
    json!({"txn": {"then": then}, "idempotency_key": key})
}

async fn post(request: RequestBuilder, body: &Value) -> Value {
    request.header("quorate-timeout-ms", "30000").json(body).send().await.unwrap().json().await.unwrap()
}

/// Sends a transaction of a worker's request alone, under the same idempotency key.
async fn send_alone(node: &Running, transaction: &Value) -> Value {
    let request = Client::new().post(node.url(&format!("{KEYSPACE}/txn")));
    let key = transaction["idempotency_key"].as_str().unwrap();
    post(request.header("idempotency-key", key), &transaction["txn"]).await
}

/// Sends a worker's request. A node gives its transactions only a second, which a busy machine can exceed. Like a
/// client's worker, this function then sends the transaction alone, and marks its outcome as `late`.
async fn work(client: &Client, node: &Running, request: &Value) -> Value {
    let mut response = post(client.post(node.url(WORK)), request).await;
    assert!(response["jobs"].is_array(), "{response}");
    for (at, transaction) in request["transactions"].as_array().into_iter().flatten().enumerate() {
        let code = response["transactions"][at]["problem"]["code"].as_str();
        if matches!(code, Some("DEADLINE_EXCEEDED" | "NO_QUORUM")) {
            let body = send_alone(node, transaction).await;
            let field = if body["code"].is_null() { "answer" } else { "problem" };
            response["transactions"][at] = json!({field: body, "late": true});
        }
    }
    response
}

async fn count(node: &Running) -> String {
    reqwest::get(node.url(&format!("{KEYSPACE}/keys/sent"))).await.unwrap().text().await.unwrap()
}

async fn running(node: &Running) -> Value {
    accepted(node, Method::GET, &format!("{KEYSPACE}/groups/g/queues"), Value::Null).await["queues"][0]["running"].take()
}

#[tokio::test]
async fn each_transaction_of_a_request_has_its_own_outcome_once() {
    for shards in [1, 3] {
        let (_directory, node) = node().await;
        fill(&node, shards, 6).await;
        let jobs = accepted(&node, Method::POST, WORK, take(5)).await["jobs"].take();
        let mut transactions = Vec::from_iter((0..5).map(|at| counting(&jobs[at], &format!("key-{at}"))));
        transactions[1]["txn"]["then"][1]["ack"]["token"] = json!(0);
        transactions[2]["txn"]["compares"] =
            json!([{"key": "none", "target": "version", "result": "greater", "value": 0}]);
        transactions[3]["txn"]["then"][0]["increment"]["key"] = json!("k".repeat(5_000));
        let mut request = take(1);
        (request["transactions"], request["take_id"]) = (json!(transactions), json!(7));

        let first = work(&Client::new(), &node, &request).await;
        request["repeated"] = json!(true);
        let again = work(&Client::new(), &node, &request).await;
        for response in [&first, &again] {
            let outcomes = response["transactions"].as_array().unwrap().iter();
            let outcomes = outcomes.map(|it| json!([it["answer"]["succeeded"], it["problem"]["code"]]));
            let expected = json!([
                [true, null],
                [null, "FENCED"],
                [false, null],
                [null, "INVALID_ARGUMENT"],
                [true, null]
            ]);
            assert_eq!(Value::from_iter(outcomes), expected, "{response}");
        }
        assert_eq!((first["jobs"].as_array().unwrap().len(), &first["jobs"]), (1, &again["jobs"]));
        let answer = |response: &Value| response["transactions"][4]["answer"]["responses"].clone();
        assert_eq!(answer(&first), answer(&again));

        // The same key also covers the transaction's own request.
        let alone = send_alone(&node, &transactions[4]).await;
        assert_eq!((&alone["responses"], &alone["receipt"]["deduplicated"]), (&answer(&first), &json!(true)));
        assert_eq!((count(&node).await.as_str(), running(&node).await), ("2", json!(4)));
        node.stop().await;
    }
}

#[tokio::test]
async fn each_increment_of_a_request_has_its_own_version_and_revision() {
    for shards in [1, 3] {
        let (_directory, node) = node().await;
        fill(&node, shards, 4).await;
        let jobs = accepted(&node, Method::POST, WORK, take(4)).await["jobs"].take();
        let transactions = Vec::from_iter((0..4).map(|at| counting(&jobs[at], &format!("key-{at}"))));
        let response = work(&Client::new(), &node, &json!({"transactions": transactions})).await;
        let get = json!({"then": [{"get": {"key": "sent"}}]});
        let read = accepted(&node, Method::POST, &format!("{KEYSPACE}/txn"), get).await;
        let stored = &read["responses"][0]["get"]["item"];

        let mut values = BTreeSet::new();
        for (at, transaction) in transactions.iter().enumerate() {
            let responses = &response["transactions"][at]["answer"]["responses"];
            assert_eq!(&send_alone(&node, transaction).await["responses"], responses);
            let increment = &responses[0]["increment"];
            let [value, version, revision] =
                ["value", "version", "mod_revision"].map(|field| increment[field].as_u64().unwrap());
            assert_eq!(version, value, "{response}");
            assert_eq!(stored["mod_revision"], revision + (4 - value), "{response}");
            values.insert(value);
        }
        assert_eq!(values, BTreeSet::from([1, 2, 3, 4]));
        node.stop().await;
    }
}

#[tokio::test]
async fn a_malformed_request_applies_none_of_its_transactions() {
    let (_directory, node) = node().await;
    fill(&node, 1, 1).await;
    let valid = counting(&accepted(&node, Method::POST, WORK, take(1)).await["jobs"][0], "key");
    let without_ack = json!({"txn": {"then": [{"get": {"key": "sent"}}]}, "idempotency_key": "other"});
    let without_key = json!({"txn": valid["txn"]});
    // In a record's key, this byte and 16 further bytes name the owner.
    let with_owner = json!({"txn": valid["txn"], "idempotency_key": "key\u{1}0123456789abcdef"});
    let pairs = [without_ack, without_key, with_owner].map(|invalid| json!([valid, invalid]));
    for transactions in pairs.into_iter().chain([json!(vec![&valid; 129])]) {
        let (status, problem) = send(&node, Method::POST, WORK, json!({"transactions": transactions})).await;
        assert_eq!((status, &problem["applied"]), (400, &json!("not_applied")), "{problem}");
    }
    assert_eq!(running(&node).await, 1);

    // An error of the take does not hide that the transaction may have been applied.
    let (status, problem) =
        send(&node, Method::POST, WORK, json!({"streams": ["none"], "max": 1, "transactions": [valid]}))
            .await;
    assert_eq!((status, &problem["applied"]), (404, &json!("unknown")));
    let alone = send_alone(&node, &valid).await;
    assert_eq!((&alone["receipt"]["deduplicated"], count(&node).await.as_str()), (&json!(true), "1"));
    node.stop().await;
}

#[tokio::test]
async fn busy_workers_share_entries_and_keep_their_own_outcomes() {
    const WORKERS: usize = 40;
    const JOBS: usize = 800;
    let (_directory, node) = node().await;
    fill(&node, 3, JOBS).await;
    let (client, carried) = (Client::new(), Cell::new(0));
    let worker = async |number: usize| {
        let (mut request, mut seen) = (take(1), Vec::new());
        loop {
            let response = work(&client, &node, &request).await;
            let outcome = &response["transactions"][0];
            let has_succeeded = outcome["answer"]["succeeded"] == true;
            carried.set(carried.get() + usize::from(has_succeeded && outcome["late"].is_null()));
            // Some workers also send an outdated result.
            let expected = [json!(["applied"]), json!(["applied", "fenced"])];
            let is_expected = response["results"] == expected[number % 2] || has_succeeded;
            assert!(seen.is_empty() || is_expected, "{response}");
            let [job] = &response["jobs"].as_array().unwrap()[..] else { return seen };
            request = take(1);
            if number.is_multiple_of(4) {
                request["transactions"] =
                    json!([counting(job, &format!("{}-{}", job["partition"], job["offset"]))]);
            } else {
                let mut outdated = named(job, "action", "release");
                outdated["token"] = json!(0);
                request["results"] = json!([named(job, "action", "ack"), outdated][..=number % 2]);
            }
            seen.push([&job["partition"], &job["offset"], &job["token"]].map(|it| it.as_u64().unwrap()));
        }
    };
    let seen = join_all((0..WORKERS).map(worker)).await;

    let jobs = BTreeSet::from_iter(seen.iter().flatten().map(|[partition, offset, _]| (partition, offset)));
    assert_eq!((jobs.len(), seen.iter().flatten().count(), running(&node).await), (JOBS, JOBS, json!(0)));
    assert_eq!(count(&node).await, seen.iter().step_by(4).flatten().count().to_string());
    assert!(carried.get() > 0, "a worker's request decides transactions across shards");
    let mut jobs_of_token = BTreeMap::<u64, usize>::new();
    seen.iter().flatten().for_each(|[.., token]| *jobs_of_token.entry(*token).or_default() += 1);
    assert!(jobs_of_token.len() < JOBS, "the jobs of one entry have the same token");
    node.stop().await;
}
