//! Many operations in one request, sent over HTTP: batches and pipelines.

use reqwest::{Client, StatusCode};
use serde_json::{Value, json};

use crate::support::{Running, config, start};

async fn node() -> (tempfile::TempDir, Running) {
    let directory = tempfile::tempdir().unwrap();
    let running = start(config(directory.path())).await.unwrap();
    (directory, running)
}

async fn post(node: &Running, path: &str, document: &Value) -> (StatusCode, Value) {
    let response = Client::new().post(node.url(path)).body(document.to_string()).send().await.unwrap();
    (response.status(), response.json().await.unwrap())
}

async fn batch(node: &Running, requests: Value) -> Value {
    let (status, answered) = post(node, "/v1/batch", &json!({"requests": requests})).await;
    assert_eq!(status, 200, "{answered}");
    answered
}

async fn pipeline(node: &Running, document: Value) -> Value {
    let (status, answered) = post(node, "/v1/keyspaces/default/pipeline", &document).await;
    assert_eq!(status, 200, "{answered}");
    answered
}

/// Writes keys, with one batch for every hundred.
async fn fill(node: &Running, keys: impl Iterator<Item = (String, String)>) {
    let put = |(key, text)| json!({"method": "PUT", "path": format!("/v1/keyspaces/default/keys/{key}"), "text": text});
    let puts: Vec<Value> = keys.map(put).collect();
    for puts in puts.chunks(100) {
        let answered = batch(node, json!(puts)).await;
        let all = answered["answers"].as_array().unwrap();
        assert!(all.len() == puts.len() && all.iter().all(|answer| answer["status"] == 201), "{answered}");
    }
}

fn keys(step: &Value) -> Vec<&str> {
    step.as_array().unwrap().iter().map(|read| read["key"].as_str().unwrap()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_request_of_a_batch_is_answered_as_it_would_be_alone() {
    let (_directory, node) = node().await;
    let key = "/v1/keyspaces/default/keys/a";
    let once = json!({"Idempotency-Key": "\"order-17\""});
    let put = json!({"method": "PUT", "path": key, "headers": once, "text": "hello"});
    let first = batch(&node, json!([put])).await;
    let both = batch(
        &node,
        json!([
            put,
            {"method": "GET", "path": key},
            {"method": "PUT", "path": key, "headers": {"If-None-Match": "*"}, "base64": "/w=="},
            {"method": "GET", "path": "/v1/keyspaces/default/keys/none"},
            {"method": "POST", "path": "/v1/keyspaces/default/txn", "json": {"then": [{"get": {"key": "a"}}]}},
            {"method": "GET", "path": "/v1/keyspaces/default/watch"},
            {"method": "GET", "path": "no path"},
            {"method": "GET", "path": key, "text": "a", "base64": ""},
        ]),
    )
    .await;
    let answers = both["answers"].as_array().unwrap();
    assert_eq!(both["calls_saved"], 7);
    let statuses: Vec<u64> = answers.iter().map(|answer| answer["status"].as_u64().unwrap()).collect();
    assert_eq!(statuses, [201, 200, 412, 404, 200, 400, 400, 400], "{both}");
    assert_eq!(answers[0]["json"], first["answers"][0]["json"]);
    assert_eq!(answers[0]["receipt"]["deduplicated"], true);
    assert_eq!((&answers[1]["text"], &answers[1]["headers"]["etag"]), (&json!("hello"), &json!("\"1\"")));
    assert_eq!(answers[2]["json"]["code"], "CONFLICT");
    assert_eq!(answers[3]["receipt"]["delivered"], "linearizable");
    assert_eq!(answers[4]["json"]["responses"][0]["get"]["item"]["value_base64"], "aGVsbG8=");
    for (document, reason) in [
        (json!({}), "missing field `requests`"),
        (json!({"requests": []}), "there must be 1 to 128"),
        (json!({"requests": [{"method": "WATCH", "path": "/"}]}), "requests[0].method"),
    ] {
        let (status, problem) = post(&node, "/v1/batch", &document).await;
        assert_eq!((status.as_u16(), &problem["applied"]), (400, &json!("not_applied")));
        assert!(problem["detail"].as_str().unwrap().contains(reason), "{problem}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_batch_tells_an_excluded_request_from_an_unknown_path() {
    let (_directory, node) = node().await;
    for (method, path, status, reason) in [
        ("GET", "/v1/audit", 400, "a batch cannot contain GET"),
        ("GET", "/v1/events", 400, "a batch cannot contain GET"),
        ("GET", "/v1/backup", 400, "a batch cannot contain GET"),
        ("GET", "/v1/keyspaces/default/collections/a", 400, "a batch cannot contain GET"),
        ("GET", "/v1/keyspaces/default/watch", 400, "a batch cannot contain GET"),
        ("POST", "/v1/keyspaces/default/reshard/start", 400, "a batch cannot contain POST"),
        ("POST", "/v1/batch", 400, "a batch cannot contain POST"),
        ("GET", "/v1/nothing", 404, "the API has no path"),
    ] {
        let answered = batch(&node, json!([{"method": method, "path": path}])).await;
        let (answer, problem) = (&answered["answers"][0], &answered["answers"][0]["json"]);
        assert_eq!(
            (&answer["status"], &problem["applied"]),
            (&json!(status), &json!("not_applied")),
            "{answer}"
        );
        assert!(problem["detail"].as_str().unwrap().contains(&format!("{reason} {path}")), "{answer}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_batch_begins_no_more_than_it_can_answer() {
    let (_directory, node) = node().await;
    let key = "/v1/keyspaces/default/keys/large";
    let put = Client::new().put(node.url(key)).body(vec![b'v'; 1_000_000]);
    assert_eq!(put.send().await.unwrap().status(), 201);
    let answered = batch(&node, json!(vec![json!({"method": "GET", "path": key}); 64])).await;
    let answers = answered["answers"].as_array().unwrap();
    let refused = answers.iter().filter(|answer| answer["status"] == 429).count();
    assert!((16..=31).contains(&refused), "{refused} were refused");
    assert_eq!(answers[63]["json"]["applied"], "not_applied");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_chain_of_fifty_reads_is_one_round_trip() {
    let (_directory, node) = node().await;
    fill(&node, (1..=50).map(|at| (format!("list/{at}"), json!({"next": at + 1}).to_string()))).await;
    let chain = json!({"get": ["list/1"], "follow": [{"pointer": "/next", "prefix": "list/", "times": 49}]});
    let answered = pipeline(&node, chain).await;
    let steps = answered["steps"].as_array().unwrap();
    assert_eq!((steps.len(), &answered["calls_saved"], &answered["next"]), (50, &json!(49), &Value::Null));
    assert_eq!(keys(&steps[49]), ["list/50"]);
    assert!(steps.iter().all(|step| step[0]["receipt"]["delivered"] == "linearizable"));
    let metrics = reqwest::get(node.url("/metrics")).await.unwrap().text().await.unwrap();
    assert!(metrics.contains(r#"quorate_http_calls_saved_total{by="pipeline"} 49"#), "{metrics}");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_feed_its_posts_and_their_authors_are_one_round_trip() {
    let (_directory, node) = node().await;
    let values = [
        ("feed/ann", r#"{"posts": [7, 8, 9]}"#),
        ("post/7", r#"{"author": "bob"}"#),
        ("post/8", r#"{"author": "bob"}"#),
        ("user/bob", "Bob"),
    ];
    fill(&node, values.into_iter().map(|(key, value)| (key.to_owned(), value.to_owned()))).await;
    let answered = pipeline(
        &node,
        json!({"get": ["feed/ann"], "follow": [
            {"pointer": "/posts/*", "prefix": "post/"}, {"pointer": "/author", "prefix": "user/"},
        ]}),
    )
    .await;
    let steps = answered["steps"].as_array().unwrap();
    assert_eq!(keys(&steps[1]), ["post/7", "post/8", "post/9"]);
    assert_eq!((&steps[1][2]["version"], steps[1][2].get("value_base64")), (&json!(0), None));
    assert_eq!((keys(&steps[2]), &steps[2][0]["value_base64"]), (vec!["user/bob"], &json!("Qm9i")));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn results_that_do_not_fit_a_response_are_in_the_next() {
    let (_directory, node) = node().await;
    for at in 0..6 {
        let value = json!({"next": at + 1, "filling": "x".repeat(1_000_000)}).to_string();
        let url = node.url(&format!("/v1/keyspaces/default/keys/{at}"));
        assert_eq!(Client::new().put(url).body(value).send().await.unwrap().status(), 201);
    }
    let first = pipeline(&node, json!({"get": ["0"], "follow": [{"pointer": "/next", "times": 10}]})).await;
    assert_eq!((first["steps"].as_array().unwrap().len(), &first["next"]["get"]), (4, &json!(["4"])));
    let second = pipeline(&node, first["next"].clone()).await;
    let steps: Vec<_> = second["steps"].as_array().unwrap().iter().map(keys).collect();
    assert_eq!((steps, &second["next"]), (vec![vec!["4"], vec!["5"], vec!["6"]], &Value::Null));
    let all = json!({"get": ["0", "1", "2", "3", "4", "5"]});
    let (status, problem) = post(&node, "/v1/keyspaces/default/pipeline", &all).await;
    assert_eq!((status.as_u16(), &problem["next_step"]), (400, &json!("read fewer keys in that step")));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repeated_read_gets_a_hint_and_is_recorded() {
    let (_directory, node) = node().await;
    fill(&node, [("price".to_owned(), "1.08".to_owned())].into_iter()).await;
    let key = node.url("/v1/keyspaces/default/keys/price");
    let mut hints = Vec::new();
    for _ in 0..12 {
        let read = Client::new().get(&key).header("quorate-client", "agent-7").send().await.unwrap();
        let receipt: Value = serde_json::from_slice(read.headers()["quorate-receipt"].as_bytes()).unwrap();
        hints.push(receipt.get("hint").is_some());
    }
    assert_eq!(hints, [vec![false; 9], vec![true; 3]].concat());
    let chain = json!({"get": ["price"], "follow": [{"prefix": "currency/"}]});
    pipeline(&node, chain).await;
    let ledger: Value = reqwest::get(node.url("/v1/ledger")).await.unwrap().json().await.unwrap();
    let client = |name: &str| {
        let mut clients = ledger["clients"].as_array().unwrap().iter();
        clients.find(|client| client["client"] == name).unwrap_or_else(|| panic!("{ledger}")).clone()
    };
    let agent = client("agent-7");
    assert_eq!((&agent["reads"], &agent["repeated_reads"]), (&json!(12), &json!(11)));
    assert_eq!(agent["most_repeated"][0]["read"], "default/price");
    assert_eq!(client("127.0.0.1")["calls_saved"], 1);
    node.stop().await;
}
